//! A connection to a server that ends with a reset if its last call has no answer. Otherwise, the kernel would still deliver
//! a write that the agent has given up (rpc.md §7 "Late writes"). Other connections end normally, because Consul logs each reset.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use agent_base::dial;
use agent_rpc::tls::Security;
use socket2::{SockRef, Socket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::driver::BoxWire;

/// First byte of a connection for calls without multiplexing.
const RPC_PLAIN: u8 = 0;

pub(super) struct RpcWire {
    wire: BoxWire,
    /// The socket below `wire`, which may be TLS.
    socket: Socket,
    awaits_answer: bool,
}

impl RpcWire {
    pub async fn open(server: SocketAddr, security: &Security) -> io::Result<Self> {
        let stream = dial::tcp_to(server, None).await?;
        let socket = SockRef::from(&stream).try_clone()?;
        let wire = Box::new(security.open(None, stream, RPC_PLAIN).await?);
        Ok(RpcWire { wire, socket, awaits_answer: false })
    }
}

impl AsyncRead for RpcWire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.wire).poll_read(context, buffer))?;
        self.awaits_answer = false;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for RpcWire {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.awaits_answer = true;
        Pin::new(&mut self.wire).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.wire).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.awaits_answer { Poll::Ready(Ok(())) } else { Pin::new(&mut self.wire).poll_shutdown(context) }
    }
}

impl Drop for RpcWire {
    fn drop(&mut self) {
        if self.awaits_answer {
            // This only fails if the connection is broken already.
            let _ = self.socket.set_linger(Some(Duration::ZERO));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    #[tokio::test]
    async fn only_a_call_without_an_answer_ends_with_a_reset() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (is_answered, end) in [(true, Ok(0)), (false, Err(io::ErrorKind::ConnectionReset))] {
            let mut wire = RpcWire::open(listener.local_addr().unwrap(), &Security::default()).await.unwrap();
            let (mut server, _) = listener.accept().await.unwrap();
            wire.write_u8(1).await.unwrap();
            wire.flush().await.unwrap();
            server.read_exact(&mut [0; 2]).await.unwrap();
            if is_answered {
                server.write_u8(2).await.unwrap();
                wire.read_u8().await.unwrap();
            }
            wire.shutdown().await.unwrap();
            drop(wire);
            assert_eq!(server.read(&mut [0]).await.map_err(|error| error.kind()), end);
        }
    }
}
