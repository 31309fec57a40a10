//! HTTPS: the same server behind TLS.

use std::{io, net::SocketAddr};

use agent_base::connect::Stream;
use agent_rpc::{
    connections::Clients,
    tls::{self, Security},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{
    Api, Audience, Listener, connection,
    listener::{prepare, survive},
};

/// Consul's answer to clients that do not use TLS.
const PLAIN: &[u8] = b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// Like [`serve`](super::serve), but over TLS and with the certificates of `security`.
///
/// # Errors
/// The listener failed.
pub async fn serve_secured(listener: impl Into<Listener>, security: Security, api: Api) -> io::Result<()> {
    let clients = Clients::default();
    let listener = listener.into();
    loop {
        let security = security.clone();
        match &listener {
            Listener::Tcp(listener) => match listener.accept().await {
                Ok((stream, from)) => {
                    let most = api.options.current().http_max_conns_per_client;
                    // Close surplus connections without an answer, because that would need TLS first.
                    let Some(counted) = clients.admit(from.ip(), most) else { continue };
                    let served = Api { peer: Some(from.ip()), ..api.clone() };
                    tokio::spawn(async move {
                        prepare(&stream);
                        if let Some(stream) = of_network(stream, from, &security, served.options.audience).await {
                            connection::serve(Box::new(stream) as Box<dyn Stream>, served).await;
                        }
                        drop(counted);
                    });
                }
                Err(error) => survive(error).await?,
            },
            Listener::Unix(listener) => match listener.accept().await {
                Ok((stream, _)) => {
                    let served = api.clone();
                    tokio::spawn(async move {
                        match security.in_web_time(security.accept_web(stream)).await {
                            Ok(stream) => connection::serve(Box::new(stream) as Box<dyn Stream>, served).await,
                            Err(error) => log::debug!("http: TLS handshake error from a socket file: {error}"),
                        }
                    });
                }
                Err(error) => survive(error).await?,
            },
        }
    }
}

/// Opens the TLS connection. If that fails, logs the reason and returns `None`.
async fn of_network(
    mut stream: TcpStream,
    from: SocketAddr,
    security: &Security,
    audience: Audience,
) -> Option<impl AsyncRead + AsyncWrite + Send + Unpin> {
    let opened = async {
        let mut first = [0];
        // If the stream has ended, TLS will notice that too.
        if stream.peek(&mut first).await? > 0 && first[0].is_ascii_uppercase() {
            stream.write_all(PLAIN).await?;
            tls::part(&mut stream).await;
            return Err(io::Error::other("it speaks HTTP without TLS: begin the address with https://"));
        }
        match audience {
            Audience::Programs => security.accept_web(stream).await,
            Audience::Lan => security.accept_browser(stream).await,
        }
    };
    // Box it, because its memory is not needed after the handshake.
    let opened = Box::pin(security.in_web_time(opened)).await;
    opened.map_err(|error| security.turned_away("agent.http", from, "TLS handshake error", &error)).ok()
}
