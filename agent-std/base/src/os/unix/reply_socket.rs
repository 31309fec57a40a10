//! A UDP socket that replies from the address that was asked.
//!
//! If a socket is bound to all addresses, the system sends replies from the address nearest to the client. Resolvers
//! drop a reply from another address than the one they asked. Such a socket therefore reads the destination address
//! of each query and sends the reply from there.

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::SocketAddr,
    os::fd::AsRawFd,
};

use nix::{
    cmsg_space,
    errno::Errno,
    libc::{in_pktinfo, in6_pktinfo},
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
        sockopt::{Ipv4PacketInfo, Ipv6RecvPacketInfo},
    },
};
use tokio::{io::Interest, net::UdpSocket};

/// How many sockets can share a port.
pub const MAX_SHARING: usize = usize::MAX;

/// A socket that can share its port with others.
pub struct ReplySocket {
    udp: UdpSocket,
    /// Whether the socket is bound to all addresses.
    is_any: bool,
}

/// The address of this machine that a query was sent to.
#[derive(Clone, Copy, Debug)]
pub enum QueriedAddress {
    /// The address that the socket is bound to.
    Own,
    V4(in_pktinfo),
    V6(in6_pktinfo),
}

impl ReplySocket {
    /// Opens a port.
    ///
    /// # Errors
    /// The system's error.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let domain = socket2::Domain::for_address(address);
        let socket = socket2::Socket::new(domain, socket2::Type::DGRAM, Some(socket2::Protocol::UDP))?;
        match socket.set_reuse_port(true) {
            // Linux before 3.9, as in older network storage. One socket needs no sharing.
            Err(error) if error.raw_os_error() == Some(Errno::ENOPROTOOPT as i32) => {}
            shares => shares?,
        }
        crate::bind::prepare(&socket, address)?;
        socket.bind(&address.into())?;
        Self::opened(socket.into())
    }

    /// Uses a socket that is bound already.
    ///
    /// # Errors
    /// The system's error.
    pub fn opened(socket: std::net::UdpSocket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let address = socket.local_addr()?;
        let is_any = address.ip().is_unspecified();
        match address {
            SocketAddr::V4(_) if is_any => setsockopt(&socket, Ipv4PacketInfo, &true)?,
            SocketAddr::V6(_) if is_any => setsockopt(&socket, Ipv6RecvPacketInfo, &true)?,
            _ => {}
        }
        Ok(ReplySocket { udp: UdpSocket::from_std(socket)?, is_any })
    }

    /// The address that the socket is bound to.
    ///
    /// # Errors
    /// The system's error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }

    /// Receives the next query. Returns its length in `buf`, the client's address, and the address that was asked.
    ///
    /// # Errors
    /// The system's error.
    pub async fn receive(&self, buf: &mut [u8]) -> io::Result<(usize, SocketAddr, QueriedAddress)> {
        if !self.is_any {
            let (len, from) = self.udp.recv_from(buf).await?;
            return Ok((len, from, QueriedAddress::Own));
        }
        let receive = || {
            let (mut parts, mut room) = ([IoSliceMut::new(buf)], cmsg_space!(in6_pktinfo));
            let fd = self.udp.as_raw_fd();
            let query = recvmsg::<SockaddrStorage>(fd, &mut parts, Some(&mut room), MsgFlags::empty())?;
            let from = query.address.as_ref().and_then(socket_addr).ok_or(io::ErrorKind::InvalidData)?;
            let asked = query.cmsgs()?.find_map(|said| match said {
                ControlMessageOwned::Ipv4PacketInfo(info) => {
                    // macOS only says where the query went, and not which address replies have.
                    let own = if cfg!(target_os = "linux") { info.ipi_spec_dst } else { info.ipi_addr };
                    Some(QueriedAddress::V4(in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: own, ..info }))
                }
                ControlMessageOwned::Ipv6PacketInfo(info) => {
                    Some(QueriedAddress::V6(in6_pktinfo { ipi6_ifindex: 0, ..info }))
                }
                _ => None,
            });
            Ok((query.bytes, from, asked.unwrap_or(QueriedAddress::Own)))
        };
        self.udp.async_io(Interest::READABLE, receive).await
    }

    /// Sends a reply from the address that was asked.
    ///
    /// # Errors
    /// The system's error. It is [`io::ErrorKind::WouldBlock`] if sending is not possible at once.
    pub fn try_send(&self, reply: &[u8], to: SocketAddr, asked: QueriedAddress) -> io::Result<()> {
        let from = match &asked {
            QueriedAddress::Own => return self.udp.try_send_to(reply, to).map(drop),
            QueriedAddress::V4(info) => ControlMessage::Ipv4PacketInfo(info),
            QueriedAddress::V6(info) => ControlMessage::Ipv6PacketInfo(info),
        };
        let send = || {
            let (parts, to) = ([IoSlice::new(reply)], SockaddrStorage::from(to));
            Ok(sendmsg(self.udp.as_raw_fd(), &parts, &[from], MsgFlags::empty(), Some(&to)).map(drop)?)
        };
        self.udp.try_io(Interest::WRITABLE, send)
    }
}

fn socket_addr(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|address| SocketAddr::V4((*address).into()));
    v4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::V6((*address).into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_address_that_was_asked_answers() {
        for (any, asked) in [("0.0.0.0", "127.0.0.9"), ("::", "127.0.0.9"), ("127.0.0.9", "127.0.0.9")] {
            let socket = ReplySocket::bind(SocketAddr::new(any.parse().unwrap(), 0)).unwrap();
            let asked = SocketAddr::new(asked.parse().unwrap(), socket.local_addr().unwrap().port());
            let asker = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            asker.send_to(b"who", asked).await.unwrap();
            let mut buf = [0; 16];
            let (len, from, to) = socket.receive(&mut buf).await.unwrap();
            assert_eq!((&buf[..len], from.port()), (&b"who"[..], asker.local_addr().unwrap().port()));
            socket.try_send(b"me", from, to).unwrap();
            assert_eq!(asker.recv_from(&mut buf).await.unwrap(), (2, asked), "bound to {any}");
        }
    }
}
