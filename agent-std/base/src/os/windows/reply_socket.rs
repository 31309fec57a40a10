//! A UDP socket on Windows. If it is bound to all addresses, the system chooses the address of replies.

use std::{io, net::SocketAddr};

use tokio::net::UdpSocket;

/// How many sockets can share a port.
pub const MAX_SHARING: usize = 1;

/// A socket that replies. It cannot choose its address.
#[derive(Debug)]
pub struct ReplySocket(UdpSocket);

/// The address of this machine that a query was sent to. The system does not say it here.
#[derive(Clone, Copy, Debug)]
pub struct QueriedAddress;

impl ReplySocket {
    /// Opens a port.
    ///
    /// # Errors
    /// The system's error.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::opened(crate::bind::udp(address)?)
    }

    /// Uses a socket that is bound already.
    ///
    /// # Errors
    /// The system's error.
    pub fn opened(socket: std::net::UdpSocket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        UdpSocket::from_std(socket).map(ReplySocket)
    }

    /// The address that the socket is bound to.
    ///
    /// # Errors
    /// The system's error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Receives the next query. Returns its length in `buf`, and the client's address.
    ///
    /// # Errors
    /// The system's error.
    pub async fn receive(&self, buf: &mut [u8]) -> io::Result<(usize, SocketAddr, QueriedAddress)> {
        let (len, from) = self.0.recv_from(buf).await?;
        Ok((len, from, QueriedAddress))
    }

    /// Sends a reply.
    ///
    /// # Errors
    /// The system's error. It is [`io::ErrorKind::WouldBlock`] if sending is not possible at once.
    pub fn try_send(&self, reply: &[u8], to: SocketAddr, _asked: QueriedAddress) -> io::Result<()> {
        self.0.try_send_to(reply, to).map(drop)
    }
}
