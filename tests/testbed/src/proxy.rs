//! A network between agents that tests can cut, without privileges.
//!
//! Every server has a second address, on which only this proxy listens, and advertises that one. What server A sends
//! to server B's second address is passed on to B *from A's second address*, because this is the address that B knows.
//! The same applies to datagrams, connections and answers. If two servers are cut off from each other, datagrams
//! between them are lost, and connections carry no data until the cut ends. New connections are only opened then, as
//! with a cable that is unplugged.

use std::{
    collections::BTreeMap,
    io::{Read, Write},
    net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket},
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use rustix::net::{AddressFamily, SocketFlags, SocketType};

use crate::{Result, ports::Network};

/// Added to a host's number for its second address.
const BESIDE: u8 = 100;
/// How often an idle thread checks whether the proxy has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Size of a buffer that holds any datagram of gossip.
const DATAGRAM: usize = 65_536;

/// The network between some hosts. Dropping it ends the network.
#[derive(Debug)]
pub struct Proxy {
    network: Network,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    cut: Mutex<Cut>,
    changed: Condvar,
    ended: AtomicBool,
    /// The gossip port on the second address of each host.
    gossip: Mutex<BTreeMap<u8, Arc<UdpSocket>>>,
    /// All data that was passed on since [`Proxy::record`] was called.
    record: Mutex<Option<Vec<u8>>>,
}

#[derive(Debug, Default)]
enum Cut {
    #[default]
    Nothing,
    Part(Vec<u8>),
    PartAndGossip(Vec<u8>),
    Mute(Vec<u8>),
}

impl Cut {
    fn stops(&self, from: u8, to: u8) -> bool {
        let separates = |side: &[u8]| side.contains(&from) != side.contains(&to);
        match self {
            // The answers to a connection of an unknown host always pass.
            _ if to == 0 => false,
            Cut::Nothing => false,
            Cut::Part(side) => separates(side),
            Cut::PartAndGossip(side) => from == 0 || separates(side),
            Cut::Mute(side) => side.contains(&from) && separates(side),
        }
    }
}

impl Shared {
    fn ended(&self) -> bool {
        self.ended.load(Ordering::Relaxed)
    }

    fn note(&self, bytes: &[u8]) {
        if let Some(record) = &mut *lock(&self.record) {
            record.extend_from_slice(bytes);
        }
    }

    /// Waits until `from` reaches `to`. Returns false if the proxy has ended.
    fn wait(&self, from: u8, to: u8) -> bool {
        let cut = lock(&self.cut);
        let waiting = |cut: &mut Cut| cut.stops(from, to) && !self.ended();
        drop(self.changed.wait_while(cut, waiting).unwrap_or_else(PoisonError::into_inner));
        !self.ended()
    }

    /// Like [`Shared::wait`], for what `source` has sent. Returns false if its sender resets the connection during the cut: with an
    /// unplugged cable, the bytes would wait in the sender's kernel, which discards them then.
    fn passes(&self, source: &TcpStream, from: u8, to: u8) -> bool {
        let is_held = lock(&self.cut).stops(from, to);
        self.wait(from, to) && !(is_held && source.peer_addr().is_err())
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Relaxed);
        self.heal();
    }
}

impl Proxy {
    /// A proxy for a network, without any host.
    pub fn new(network: Network) -> Self {
        Proxy { network, shared: Arc::default() }
    }

    /// Listens on the second address of a host.
    ///
    /// # Errors
    ///
    /// When that address is not free.
    pub fn add(&self, host: u8) -> Result<()> {
        let network = self.network;
        let socket = Arc::new(UdpSocket::bind((self.address(host), network.ports.serf_lan))?);
        socket.set_read_timeout(Some(POLL_INTERVAL))?;
        lock(&self.shared.gossip).insert(host, socket.clone());
        let shared = Arc::clone(&self.shared);
        thread::spawn(move || datagrams(network, host, &socket, &shared));
        for port in [network.ports.serf_lan, network.ports.server] {
            let listener = TcpListener::bind((self.address(host), port))?;
            let shared = Arc::clone(&self.shared);
            thread::spawn(move || connections(network, host, &listener, &shared));
        }
        Ok(())
    }

    /// The address that host `host` advertises.
    pub fn address(&self, host: u8) -> IpAddr {
        self.network.address(host + BESIDE)
    }

    /// Stores all data that is passed on from now on.
    pub fn record(&self) {
        *lock(&self.shared.record) = Some(Vec::new());
    }

    /// Returns whether the stored data contains `text`, and its size in bytes.
    pub fn has_carried(&self, text: &str) -> (bool, usize) {
        let record = lock(&self.shared.record);
        let kept = record.as_deref().unwrap_or_default();
        (kept.windows(text.len()).any(|part| part == text.as_bytes()), kept.len())
    }

    /// Cuts the network into two parts: `side`, and the other hosts.
    pub fn part(&self, side: &[u8]) {
        self.cut(Cut::Part(side.to_vec()));
    }

    /// Like [`Proxy::part`], and cuts all gossip connections, so that members cannot probe the other part over TCP.
    pub fn part_gossip_too(&self, side: &[u8]) {
        self.cut(Cut::PartAndGossip(side.to_vec()));
    }

    /// Cuts only one direction: `side` receives everything, but nothing that it sends arrives. Gossip connections that
    /// it opens are an exception, because the proxy cannot see who has opened them.
    pub fn mute(&self, side: &[u8]) {
        self.cut(Cut::Mute(side.to_vec()));
    }

    /// Ends all cuts.
    pub fn heal(&self) {
        self.cut(Cut::Nothing);
    }

    fn cut(&self, cut: Cut) {
        *lock(&self.shared.cut) = cut;
        self.shared.changed.notify_all();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The number of the host with this address, or 0 if there is none. Agents open gossip connections without choosing a
/// source address, so these seem to come from host 0. [`Proxy::part`] treats this host as one that is not in `side`,
/// and [`Proxy::mute`] never cuts it off.
fn host_of(network: Network, address: IpAddr) -> u8 {
    (1..BESIDE).find(|host| network.address(*host) == address).unwrap_or(0)
}

/// Passes on the datagrams that arrive at the second address of `to`.
fn datagrams(network: Network, to: u8, listener: &UdpSocket, shared: &Shared) {
    let mut buffer = vec![0; DATAGRAM];
    let target = SocketAddr::from((network.address(to), network.ports.serf_lan));
    while !shared.ended() {
        let Ok((bytes, source)) = listener.recv_from(&mut buffer) else { continue };
        let from = host_of(network, source.ip());
        if lock(&shared.cut).stops(from, to) {
            continue;
        }
        let socket = lock(&shared.gossip).get(&from).cloned();
        if let Some(socket) = socket {
            shared.note(&buffer[..bytes]);
            // While nobody listens, the datagram is lost, as in any network.
            let _ = socket.send_to(&buffer[..bytes], target);
        }
    }
}

fn connections(network: Network, to: u8, listener: &TcpListener, shared: &Arc<Shared>) {
    // Nothing connects after the proxy has ended, so this thread ends with the program.
    while let Ok((stream, source)) = listener.accept() {
        if shared.ended() {
            return;
        }
        let (from, Ok(address)) = (host_of(network, source.ip()), listener.local_addr()) else { continue };
        let shared = Arc::clone(shared);
        thread::spawn(move || {
            let target = SocketAddr::from((network.address(to), address.port()));
            if shared.passes(&stream, from, to)
                && shared.wait(to, from)
                && let Ok(onward) =
                    connect(Some(from).filter(|from| *from > 0).map(|from| network.address(from + BESIDE)), target)
            {
                carry(stream, onward, (from, to), &shared);
            }
        });
    }
}

/// Opens a connection to `target`, with `from` as its source address.
///
/// # Errors
///
/// The system's error.
pub fn connect(from: Option<IpAddr>, target: SocketAddr) -> Result<TcpStream> {
    let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    if let Some(from) = from {
        rustix::net::bind(&socket, &SocketAddr::from((from, 0)))?;
    }
    rustix::net::connect(&socket, &target)?;
    Ok(TcpStream::from(socket))
}

fn carry(one: TcpStream, other: TcpStream, (from, to): (u8, u8), shared: &Arc<Shared>) {
    let (Ok(one_too), Ok(other_too)) = (one.try_clone(), other.try_clone()) else { return };
    let back = Arc::clone(shared);
    let answers = thread::spawn(move || copy(&other_too, &one_too, to, from, &back));
    copy(&one, &other, from, to, shared);
    let _ = answers.join();
}

fn copy(mut source: &TcpStream, mut target: &TcpStream, from: u8, to: u8, shared: &Shared) {
    let mut buffer = [0; 16 * 1024];
    let ended = loop {
        match source.read(&mut buffer) {
            Ok(0) => break Shutdown::Write,
            Ok(bytes) => {
                shared.note(&buffer[..bytes]);
                if !shared.passes(source, from, to) || target.write_all(&buffer[..bytes]).is_err() {
                    break Shutdown::Both;
                }
            }
            Err(_) => break Shutdown::Both,
        }
    };
    // The end of a connection waits for the end of a cut, as its bytes do. An error on one side ends both sides, but a
    // sender that has finished still gets its answer, as in the transfer of a snapshot.
    if shared.wait(from, to) {
        let _ = target.shutdown(ended);
        if ended == Shutdown::Both {
            let _ = source.shutdown(ended);
        }
    }
}
