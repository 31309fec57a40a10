//! The DNS servers that a lease can name. Those that work get their answers from dnsmasq.

use std::{
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    sync::{Arc, Weak},
    thread,
    time::Duration,
};

use agent_tests::Result;

use super::machine::Machine;

const PORT: u16 = 53;
/// Response codes (RFC 1035 §4.1.1).
const SERVFAIL: u8 = 2;
const REFUSED: u8 = 5;
/// How often a mock checks whether its test has ended, and how long it waits for dnsmasq.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// How a DNS server behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameServer {
    /// It is dnsmasq.
    Good,
    /// Its host is off, and does not answer ARP.
    NoHost,
    /// Its host drops the queries.
    Silent,
    /// Its host answers with ICMP that the port is closed.
    Closed,
    /// It answers after this many seconds.
    Slow(u64),
    /// It answers REFUSED.
    Refusing,
    /// It answers SERVFAIL.
    Failing,
}

/// A mock. It ends when this is dropped.
pub struct Mock {
    _socket: Arc<UdpSocket>,
}

impl NameServer {
    /// Makes `address` behave so on `machine`, whose dnsmasq is at `dnsmasq`. A good server needs nothing.
    pub fn start(self, machine: &Machine, address: Ipv4Addr, dnsmasq: Ipv4Addr) -> Result<Option<Mock>> {
        if matches!(self, NameServer::Good | NameServer::NoHost) {
            return Ok(None);
        }
        machine.run(&format!("ip address replace {address}/24 dev lan"))?;
        if self == NameServer::Closed {
            return Ok(None);
        }
        machine.network.inside(|| {
            let socket = Arc::new(UdpSocket::bind((address, PORT))?);
            socket.set_read_timeout(Some(READ_TIMEOUT))?;
            let weak = Arc::downgrade(&socket);
            thread::spawn(move || self.serve(&weak, dnsmasq));
            Ok(Some(Mock { _socket: socket }))
        })
    }

    fn serve(self, socket: &Weak<UdpSocket>, dnsmasq: Ipv4Addr) {
        let mut bytes = [0; 512];
        while let Some(socket) = socket.upgrade() {
            let Ok((len, client)) = socket.recv_from(&mut bytes) else { continue };
            let query = bytes[..len].to_vec();
            // A client repeats a query whose answer is lost.
            thread::spawn(move || self.answer(&socket, query, client, dnsmasq).is_ok());
        }
    }

    fn answer(self, socket: &UdpSocket, query: Vec<u8>, client: SocketAddr, dnsmasq: Ipv4Addr) -> Result<()> {
        let response = match self {
            NameServer::Refusing => error_response(query, REFUSED)?,
            NameServer::Failing => error_response(query, SERVFAIL)?,
            NameServer::Slow(seconds) => {
                thread::sleep(Duration::from_secs(seconds));
                forward(&query, dnsmasq)?
            }
            _ => return Ok(()),
        };
        socket.send_to(&response, client)?;
        Ok(())
    }
}

fn error_response(mut query: Vec<u8>, code: u8) -> Result<Vec<u8>> {
    // A response, with recursion desired and available.
    query.get_mut(2..4).ok_or("the query has no header")?.copy_from_slice(&[0x81, 0x80 | code]);
    Ok(query)
}

fn forward(query: &[u8], dnsmasq: Ipv4Addr) -> Result<Vec<u8>> {
    let socket = UdpSocket::bind((dnsmasq, 0))?;
    socket.set_read_timeout(Some(READ_TIMEOUT))?;
    socket.send_to(query, (dnsmasq, PORT))?;
    let mut bytes = [0; 512];
    let len = socket.recv(&mut bytes)?;
    Ok(bytes[..len].to_vec())
}
