//! DNS over TCP (RFC 7766). A length of two bytes precedes each message, and queries are answered one after the
//! other.

mod connections;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::atomic::Ordering,
    time::Duration,
};

use agent_base::{connect::accept_failed, long_work::GivingWay};
use agent_core::dns::Transport;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::timeout,
};

use self::connections::{Connections, OpenConnection};
use super::{Shared, Source, resolve, servfail};

/// Maximum time until a client has sent its next query, and until a reply is sent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8);

/// Maximum length of a query in bytes. Valid ones are much shorter, because a name has at most 255 bytes.
const MAX_QUERY: usize = 4096;

/// Accepts connections until the future is dropped. This also closes them.
pub(super) async fn accept<S: Source>(shared: Shared<S>, listener: TcpListener) {
    let (open, mut tasks) = (Connections::default(), JoinSet::new());
    loop {
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                accept_failed("dns", &error).await;
                continue;
            }
        };
        while tasks.try_join_next().is_some() {}
        if !shared.settings.borrow().admits(from.ip()) {
            continue;
        }
        let Some(counted) = open.admit(from.ip()) else {
            log::debug!("dns: {} has too many open queries over TCP", from.ip());
            continue;
        };
        let shared = shared.clone();
        tasks.spawn(async move {
            if let Err(error) = serve(shared, stream, from.ip(), counted).await {
                log::debug!("dns: connection from {}: {error}", SocketAddr::ip(&from));
            }
        });
    }
}

async fn serve<S: Source>(
    mut shared: Shared<S>,
    mut stream: TcpStream,
    from: IpAddr,
    mut counted: OpenConnection,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut query = Vec::new();
    loop {
        let received = tokio::select! {
            received = timeout(IDLE_TIMEOUT, receive(&mut stream, &mut query)) => received,
            () = counted.lost() => return Ok(()),
        };
        match received {
            Ok(Ok(true)) => counted.set_silent(false),
            Ok(Ok(false)) | Err(_) => return Ok(()),
            Ok(Err(error)) => return Err(error),
        }
        shared.stats.queries.fetch_add(1, Ordering::Relaxed);
        let settings = shared.settings.borrow_and_update().clone();
        let measured = agent_base::metrics::dns_query(&query);
        let reply = match shared.slots.clone().try_acquire_owned() {
            Ok(_slot) => {
                let reply = resolve(&*shared.source, &settings, &shared.stats, &query, Transport::Tcp, from);
                GivingWay::new(Box::pin(reply)).await
            }
            Err(_) => {
                shared.stats.busy.fetch_add(1, Ordering::Relaxed);
                servfail(&settings, &query, Vec::new())
            }
        };
        drop(measured);
        // There is no reply to a message that is not DNS. Close the connection.
        let Some(reply) = reply else { return Ok(()) };
        let length = u16::try_from(reply.len()).map_err(io::Error::other)?;
        let framed = [&length.to_be_bytes()[..], &reply].concat();
        timeout(IDLE_TIMEOUT, stream.write_all(&framed)).await??;
        counted.set_silent(true);
    }
}

/// Reads one message. Returns `false` at the end of the stream.
async fn receive(stream: &mut TcpStream, query: &mut Vec<u8>) -> io::Result<bool> {
    let mut length = [0; 2];
    match stream.read_exact(&mut length).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
        result => result?,
    };
    let length = usize::from(u16::from_be_bytes(length));
    if length > MAX_QUERY {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "query too long"));
    }
    query.resize(length, 0);
    stream.read_exact(query).await?;
    Ok(true)
}
