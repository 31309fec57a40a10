//! Each stream has its own task, which opens it, copies bytes in both directions and closes it.

use std::{fmt, io, net::SocketAddr, pin::Pin, time::Duration};

use agent_base::{connect::accept_failed, dial, metrics::Count};
use agent_core::agent::{JoinError, Port, Purpose, StreamId, Target};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split},
    net::TcpListener,
    sync::mpsc,
    time::{Instant, timeout},
};

use super::{Input, Order, PIECE};

/// A closed stream gets this long to send what was already written.
const LINGER_TIMEOUT: Duration = Duration::from_secs(10);
/// First byte of a connection for RPC without multiplexing (rpc.md §1).
const RPC_PLAIN: u8 = 0;

/// Any byte stream: TCP, TLS, or a pipe inside the process.
pub trait Wire: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Wire for T {}

/// A boxed connection.
pub type BoxWire = Box<dyn Wire>;

/// The destination of a connection. It is the same as [`Target`], but owns its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// An address.
    Address(SocketAddr),
    /// A name to look up, and a port.
    Name(String, u16),
}

impl From<Target<'_>> for Destination {
    fn from(target: Target<'_>) -> Self {
        match target {
            Target::Address(address) => Destination::Address(address),
            Target::Name(name, port) => Destination::Name(name.into(), port),
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Destination::Address(address) => address.fmt(f),
            Destination::Name(name, port) => write!(f, "{name}:{port}"),
        }
    }
}

/// The purpose of a connection. It is the same as [`Purpose`], but owns its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Why {
    /// Gossip: never TLS.
    Gossip,
    /// RPC to a server: TLS if it is configured, then the byte that selects the protocol.
    Rpc,
    /// A check, with the server name if it uses TLS.
    Check(Option<String>),
}

impl From<Purpose<'_>> for Why {
    fn from(purpose: Purpose<'_>) -> Self {
        match purpose {
            Purpose::Gossip => Why::Gossip,
            Purpose::Rpc => Why::Rpc,
            Purpose::Check { tls, .. } => Why::Check(tls.map(Into::into)),
        }
    }
}

/// Opens connections. The loop sets the time limit and drops the future when it has passed.
pub trait Dial: Send + Sync + 'static {
    /// Connects to `to`. For RPC, this also sends the byte that selects the protocol. The machine sends all other
    /// bytes.
    fn dial(&self, to: Destination, why: Why) -> Pin<Box<dyn Future<Output = io::Result<BoxWire>> + Send>>;
}

/// Connections without TLS.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlainDial;

impl Dial for PlainDial {
    fn dial(&self, to: Destination, why: Why) -> Pin<Box<dyn Future<Output = io::Result<BoxWire>> + Send>> {
        Box::pin(async move {
            if matches!(why, Why::Check(Some(_))) {
                return Err(io::Error::new(io::ErrorKind::Unsupported, "this agent was set up without TLS"));
            }
            let mut stream = match to {
                Destination::Address(address) => dial::tcp_to(address, None).await?,
                Destination::Name(..) => dial::tcp(&to.to_string(), Instant::now() + dial::TIMEOUT).await?,
            };
            if why == Why::Rpc {
                stream.write_u8(RPC_PLAIN).await?;
            }
            Ok(Box::new(stream) as BoxWire)
        })
    }
}

/// Accepts connections and passes them to the loop until it ends.
pub(super) async fn accept(listener: TcpListener, port: Port, inputs: mpsc::Sender<Input>) {
    loop {
        match listener.accept().await {
            Ok((socket, from)) => {
                // The messages are small and need answers, so do not wait until a segment is full.
                let _ = socket.set_nodelay(true);
                if inputs.send(Input::Accepted(port, from, socket)).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                accept_failed("gossip", &error).await;
            }
        }
    }
}

/// Drives one stream until either side ends it. At most one piece is in flight in each direction: the next one is
/// read after [`Order::More`], and [`Input::Room`] asks for the next one to write.
pub(super) async fn pump(
    id: StreamId,
    open: impl Future<Output = io::Result<BoxWire>>,
    announce: bool,
    mut orders: mpsc::Receiver<Order>,
    inputs: mpsc::Sender<Input>,
) {
    let opened = tokio::select! {
        opened = open => opened,
        // No order can arrive before the stream is open, so the loop has closed the stream.
        _ = orders.recv() => return,
    };
    let why = match opened {
        Ok(wire) => {
            if announce && inputs.send(Input::Opened(id)).await.is_err() {
                return;
            }
            if transfer(id, wire, orders, &inputs).await.is_ok() {
                return;
            }
            None
        }
        Err(error) => Some(match error.kind() {
            io::ErrorKind::ConnectionRefused => JoinError::ConnectionRefused,
            io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => JoinError::Unreachable,
            _ => JoinError::NoAnswer,
        }),
    };
    let _ = inputs.send(Input::Failed(id, why)).await;
}

/// Copies bytes in both directions. Returns `Ok` if the loop closed the stream, and an error if the connection broke.
async fn transfer(
    id: StreamId,
    wire: BoxWire,
    mut orders: mpsc::Receiver<Order>,
    inputs: &mpsc::Sender<Input>,
) -> io::Result<()> {
    let (mut reader, mut writer) = split(wire);
    let mut writing: Vec<u8> = Vec::new();
    let mut written = 0;
    let mut may_read = true;
    loop {
        let mut piece = Vec::new();
        tokio::select! {
            order = orders.recv() => match order {
                Some(Order::Write(bytes)) => {
                    Count::GossipTcpSent.add(bytes.len() as u64);
                    (writing, written) = (bytes, 0);
                }
                Some(Order::More) => may_read = true,
                None => {
                    let goodbye = async {
                        writer.write_all(writing.get(written..).unwrap_or(&[])).await?;
                        writer.shutdown().await
                    };
                    // The loop has removed the stream already, so it does not need to know about an error.
                    let _ = timeout(LINGER_TIMEOUT, goodbye).await;
                    return Ok(());
                }
            },
            read = async {
                piece.reserve(PIECE);
                (&mut reader).take(PIECE as u64).read_buf(&mut piece).await
            }, if may_read => {
                may_read = false;
                let input = if read? == 0 { Input::Eof(id) } else { Input::Data(id, piece) };
                if inputs.send(input).await.is_err() {
                    return Ok(());
                }
            }
            wrote = writer.write(&writing[written..]), if written < writing.len() => {
                written += wrote?;
                if written == writing.len() {
                    // Some streams (TLS) buffer bytes until they are flushed.
                    writer.flush().await?;
                    if inputs.send(Input::Room(id)).await.is_err() {
                        return Ok(());
                    }
                }
            }
        }
    }
}
