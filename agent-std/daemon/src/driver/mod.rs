//! The driver: a loop that connects one of the core's state machines to sockets, a clock and processes.
//!
//! ```text
//!   UDP socket ──datagram──┐                       ┌── Transmit ──> UDP socket
//!   streams, look-ups,     │   ┌──────────────┐    ├── Connect, Writable, Resume, Close ──> streams (tcp.rs)
//!   checks ──bounded──> handle_*  Machine  poll_output ── Resolve, RunCheck ──> tasks
//!   Handle ──bounded──> jobs   └──────────────┘    ├── Event ──> subscribers
//!   timer ─────────────────┘                       └── Wait ──> timer
//! ```
//!
//! One task owns the machine and runs [`run`], so there are no locks. Other tasks use a [`Handle`] to send a job,
//! which runs inside the loop and has access to the machine. The loop itself never waits for a socket. Datagrams are
//! sent at once, or dropped and counted. Each stream has its own task, with at most one piece of data in flight in
//! each direction.
//!
//! `machine.rs` defines what a machine is, `handle.rs` contains the [`Handle`], `tcp.rs` copies the bytes of a stream,
//! and `host_checks.rs` runs scripts.

mod handle;
mod heap;
mod host_checks;
mod machine;
mod notice;
mod tcp;
#[cfg(test)]
pub mod tests;

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use agent_base::{bind, dial, sync::lock};
use agent_base::{log_seldom, metrics::Count, number::AtomicU64};
use agent_core::{
    agent::{CheckId, Event, HostCheck, JoinError, Output, Port, Purpose, StreamId, StreamInput, Target, Ticket},
    checks::Health,
    time,
};
use heap::UNTOUCHED;
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    sync::{broadcast, mpsc},
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};

pub use handle::{CommandFailed, Handle, Inbox, Stopped, channel};
pub use heap::{AgentHeap, PoolHeap, PoolSizes};
pub use host_checks::Tail;
pub use host_checks::{HostJob, Script, Scripts};
pub use machine::{AgentKind, Machine, MachineJob, MachineKind, PoolKind, QueryAnswer, Waiter};
pub use notice::Notice;
pub use tcp::{BoxWire, Destination, Dial, PlainDial, Why};

/// Size of the largest UDP datagram in bytes.
const MAX_DATAGRAM: usize = 65_535;
/// Maximum number of datagrams that are handled before other inputs get their turn.
const BURST: usize = 64;
/// Maximum number of inputs in the loop's queue. Senders wait while it is full.
const INPUTS: usize = 256;
/// Maximum number of bytes of a stream that are in flight in one direction.
const PIECE: usize = 16 * 1024;
/// Timeout of an address look-up. After that, the machine gets an empty result.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// When the loop ends, streams get this long to send what was already written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The sockets of a loop.
pub struct Sockets {
    /// Gossip datagrams.
    pub udp: UdpSocket,
    /// Listener for gossip streams. If it is `None`, no peer can connect.
    pub tcp: Option<TcpListener>,
}

/// What the loop needs from the rest of the program.
#[derive(Clone)]
pub struct Host {
    /// Opens connections.
    pub dial: Arc<dyn Dial>,
    /// The scripts of checks, by the key in their registration.
    pub scripts: Scripts,
}

/// The driver's clock: microseconds since `origin`.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Instant,
}

impl Clock {
    /// Creates a clock that is at zero now.
    pub fn start() -> Self {
        Clock { origin: Instant::now() }
    }

    /// Returns the current time.
    pub fn now(&self) -> time::Instant {
        time::Instant::from_micros(u64::try_from(self.origin.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    fn at(&self, instant: time::Instant) -> Instant {
        self.origin + Duration::from_micros(instant.as_micros())
    }
}

/// Runs `machine` until no handle is left. `clock` must be the clock that the machine was created with.
pub async fn run<K: MachineKind>(
    mut machine: K::Machine<'_>,
    clock: Clock,
    sockets: Sockets,
    host: Host,
    inbox: Inbox<K>,
) {
    let Inbox { mut jobs, notices, unsent, senders } = inbox;
    let (sender, mut inputs) = mpsc::channel(INPUTS);
    let mut io = Io {
        clock,
        is_dual_stack: sockets.udp.local_addr().is_ok_and(bind::is_dual_stack),
        udp: sockets.udp,
        host,
        streams: HashMap::new(),
        waiters: HashMap::new(),
        inputs: sender,
        tasks: JoinSet::new(),
        notices,
        unsent,
        senders,
    };
    if let Some(listener) = sockets.tcp {
        io.tasks.spawn(tcp::accept(listener, Port::Gossip, io.inputs.clone()));
    }
    let mut room = vec![0; UNTOUCHED.max(2 * MAX_DATAGRAM)];
    let (out, datagram) = room.split_at_mut(MAX_DATAGRAM);
    loop {
        let until = drain(&mut machine, &mut io, out);
        let wake = async {
            match until {
                Some(until) => sleep_until(io.clock.at(until)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            job = jobs.recv() => {
                let Some(job) = job else { break };
                if let Some(waiter) = job(&mut machine, io.clock.now()) {
                    io.waiters.insert(waiter.ticket, waiter);
                }
            }
            Some(input) = inputs.recv() => take(&mut machine, &mut io, input),
            readable = io.udp.readable() => match readable {
                Ok(()) => receive(&mut machine, &mut io, datagram, out),
                Err(error) => {
                    log_seldom!(warn, "gossip socket: {error}");
                }
            },
            () = wake => machine.handle_timeout(io.clock.now()),
        }
        while io.tasks.try_join_next().is_some() {}
    }
    // Streams may still send what was already written, such as a leave message. Everything else ends here.
    let Io { streams, mut tasks, inputs: sender, .. } = io;
    drop((streams, sender, inputs));
    let _ = timeout(FLUSH_TIMEOUT, async { while tasks.join_next().await.is_some() {} }).await;
}

/// The state of the loop, except for the machine.
struct Io {
    clock: Clock,
    udp: UdpSocket,
    is_dual_stack: bool,
    host: Host,
    streams: HashMap<StreamId, Stream>,
    waiters: HashMap<Ticket, Waiter>,
    inputs: mpsc::Sender<Input>,
    tasks: JoinSet<()>,
    notices: broadcast::Sender<Notice>,
    unsent: Arc<AtomicU64>,
    senders: handle::Senders,
}

/// The loop's side of a stream. [`tcp::pump`] is the socket's side.
struct Stream {
    orders: mpsc::Sender<Order>,
    /// Bytes that the machine has not consumed yet, and the offset at which they begin.
    pending: Option<(Vec<u8>, usize)>,
    /// Whether the machine has bytes to send.
    writable: bool,
    /// Whether the socket's side can take more bytes.
    room: bool,
}

/// An input for the machine.
enum Input {
    Accepted(Port, SocketAddr, TcpStream),
    Opened(StreamId),
    Data(StreamId, Vec<u8>),
    Eof(StreamId),
    /// The stream has failed. If it could not be opened, this contains the reason.
    Failed(StreamId, Option<JoinError>),
    Room(StreamId),
    Resolved(Ticket, Vec<IpAddr>),
    Checked(CheckId, Health, String),
}

/// An order for the task of a stream. If the sender is dropped, the task sends what it has and closes the stream.
enum Order {
    Write(Vec<u8>),
    /// Read the next piece.
    More,
}

/// Carries out all outputs of the machine. Returns the time at which it wants to be woken.
fn drain<M: Machine>(machine: &mut M, io: &mut Io, out: &mut [u8]) -> Option<time::Instant> {
    loop {
        match machine.poll_output(out) {
            Output::Transmit { to, len, .. } => {
                // Gossip tolerates lost datagrams, so errors such as an unreachable network or a full buffer are only
                // counted.
                let to = if io.is_dual_stack { bind::mapped(to) } else { to };
                match out.get(..len).map(|data| io.udp.try_send_to(data, to)) {
                    Some(Ok(sent)) => Count::GossipUdpSent.add(sent as u64),
                    _ => {
                        io.unsent.fetch_add(1, Ordering::Relaxed);
                    }
                }
            }
            Output::Connect { id, to, purpose, timeout } => io.connect(id, to, purpose, timeout),
            Output::Writable { id } => {
                if let Some(stream) = io.streams.get_mut(&id) {
                    stream.writable = true;
                }
                fill(machine, io, id);
            }
            Output::Resume { id } => {
                if let Some((data, at)) = io.streams.get_mut(&id).and_then(|stream| stream.pending.take()) {
                    feed(machine, io, id, data, at);
                }
            }
            Output::Close { id } => drop(io.streams.remove(&id)),
            Output::Resolve { ticket, name } => io.resolve(ticket, name),
            Output::RunCheck { id, check, timeout } => io.run_check(id, check, timeout),
            Output::Event(Event::Finished { ticket, outcome }) => {
                if let Some(waiter) = io.waiters.remove(&ticket) {
                    // The caller may have been cancelled.
                    let _ = waiter.outcome.send(outcome);
                }
            }
            Output::Event(Event::Answer { ticket, from, payload }) => {
                if let Some(answers) = io.waiters.get(&ticket).and_then(|waiter| waiter.answers.as_ref()) {
                    let _ = answers.send(QueryAnswer { from: from.into(), payload: payload.map(<[u8]>::to_vec) });
                }
            }
            Output::Event(event) => {
                if let Some(notice) = Notice::new(&event) {
                    // There may be no subscriber.
                    let _ = io.notices.send(notice);
                }
            }
            Output::Wait { until, .. } => return until,
        }
    }
}

/// Handles the datagrams that have arrived, at most [`BURST`] of them.
fn receive<M: Machine>(machine: &mut M, io: &mut Io, datagram: &mut [u8], out: &mut [u8]) {
    for _ in 0..BURST {
        match io.udp.try_recv_from(datagram) {
            Ok((len, from)) => {
                Count::GossipUdpReceived.add(len as u64);
                if let Some(senders) = &mut *lock(&io.senders) {
                    senders.insert(plain(from));
                }
                machine.handle_datagram(io.clock.now(), Port::Gossip, plain(from), &mut datagram[..len]);
                // The queues of a machine only have room for the outputs of one input.
                let _ = drain(machine, io, out);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
            // Some systems report here that a member has closed its port (ICMP). The socket itself still works.
            Err(_) => {}
        }
    }
}

/// Returns the address by which members know each other. A socket that is bound to `[::]` reports IPv4 addresses as
/// IPv4-mapped IPv6 addresses.
fn plain(from: SocketAddr) -> SocketAddr {
    SocketAddr::new(from.ip().to_canonical(), from.port())
}

fn take<M: Machine>(machine: &mut M, io: &mut Io, input: Input) {
    let now = io.clock.now();
    match input {
        Input::Accepted(port, from, socket) => match machine.handle_accept(now, port, plain(from)) {
            Some(id) => io.spawn_stream(id, async { Ok(Box::new(socket) as BoxWire) }, false),
            // The machine has counted the refusal.
            None => drop(socket),
        },
        Input::Opened(id) => {
            if let Some(stream) = io.streams.get_mut(&id) {
                stream.room = true;
                let _ = machine.handle_stream(now, id, StreamInput::Open);
                fill(machine, io, id);
            }
        }
        Input::Data(id, data) => feed(machine, io, id, data, 0),
        Input::Eof(id) => {
            if io.streams.contains_key(&id) {
                let _ = machine.handle_stream(now, id, StreamInput::Eof);
            }
        }
        Input::Failed(id, why) => {
            if io.streams.remove(&id).is_some() {
                if let Some(why) = why {
                    machine.explain(id, why);
                }
                let _ = machine.handle_stream(now, id, StreamInput::Failed);
            }
        }
        Input::Room(id) => {
            if let Some(stream) = io.streams.get_mut(&id) {
                stream.room = true;
                fill(machine, io, id);
            }
        }
        Input::Resolved(ticket, addresses) => machine.handle_resolved(now, ticket, &addresses),
        Input::Checked(id, health, output) => machine.handle_check(now, id, health, &output),
    }
}

/// Offers bytes of a stream to the machine. Those that it does not consume wait for [`Output::Resume`], and the socket
/// is not read until then.
fn feed<M: Machine>(machine: &mut M, io: &mut Io, id: StreamId, data: Vec<u8>, at: usize) {
    if !io.streams.contains_key(&id) {
        return;
    }
    let rest = data.get(at..).unwrap_or(&[]);
    let taken = machine.handle_stream(io.clock.now(), id, StreamInput::Data(rest));
    let Some(stream) = io.streams.get_mut(&id) else { return };
    if taken < rest.len() {
        stream.pending = Some((data, at + taken));
    } else {
        // This fails only if the task has ended, and then the task reports `Failed` itself. The channel is never
        // full, because each piece leads to one order.
        let _ = stream.orders.try_send(Order::More);
    }
}

/// Passes the next bytes to the socket's side if it can take them.
fn fill<M: Machine>(machine: &mut M, io: &mut Io, id: StreamId) {
    let Some(stream) = io.streams.get_mut(&id).filter(|stream| stream.writable && stream.room) else { return };
    let mut piece = vec![0; PIECE];
    let len = machine.fill_stream(io.clock.now(), id, &mut piece).min(PIECE);
    if len == 0 {
        stream.writable = false;
        return;
    }
    piece.truncate(len);
    stream.room = false;
    let _ = stream.orders.try_send(Order::Write(piece));
}

/// Shuffles the addresses, because the machine tries only the first ones of a long list.
fn mixed(mut addresses: Vec<IpAddr>) -> Vec<IpAddr> {
    let order = RandomState::new();
    addresses.sort_by_cached_key(|address| order.hash_one(address));
    addresses
}

impl Io {
    fn connect(&mut self, id: StreamId, to: Target<'_>, purpose: Purpose<'_>, limit: time::Duration) {
        let to = Destination::from(to);
        let dialled = self.host.dial.dial(to.clone(), Why::from(purpose));
        let limit = Duration::from_micros(limit.as_micros());
        let open = async move {
            match timeout(limit, dialled).await {
                Ok(Ok(wire)) => Ok(wire),
                Ok(Err(error)) => {
                    log::debug!("connecting to {to}: {error}");
                    Err(error)
                }
                Err(late) => {
                    log::debug!("connecting to {to}: no answer in {limit:?}");
                    Err(late.into())
                }
            }
        };
        self.spawn_stream(id, open, true);
    }

    fn spawn_stream(
        &mut self,
        id: StreamId,
        open: impl Future<Output = io::Result<BoxWire>> + Send + 'static,
        announce: bool,
    ) {
        // At most one `Write` and one `More` are queued at the same time.
        let (orders, receiver) = mpsc::channel(2);
        let stream = Stream { orders, pending: None, writable: false, room: !announce };
        self.streams.insert(id, stream);
        self.tasks.spawn(tcp::pump(id, open, announce, receiver, self.inputs.clone()));
    }

    fn resolve(&mut self, ticket: Ticket, name: &str) {
        let (name, inputs) = (name.to_string(), self.inputs.clone());
        let uses_ipv6 = !self.is_dual_stack && self.udp.local_addr().is_ok_and(|own| own.is_ipv6());
        self.tasks.spawn(async move {
            let found = dial::resolve(&name, 0, Instant::now() + RESOLVE_TIMEOUT).await;
            let found = found.inspect_err(|error| log::debug!("{error}")).unwrap_or_default();
            let mut found = mixed(found.iter().map(SocketAddr::ip).collect());
            // Each address may be another member, so a join contacts all in turn instead of racing them. Begin with the
            // family that gossip uses, because the other one may be silent.
            found.sort_by_key(|address| address.is_ipv6() != uses_ipv6);
            let _ = inputs.send(Input::Resolved(ticket, found)).await;
        });
    }

    fn run_check(&mut self, id: CheckId, check: HostCheck<'_>, limit: time::Duration) {
        let job = self.host.scripts.get(check.key);
        let inputs = self.inputs.clone();
        let limit = Duration::from_micros(limit.as_micros());
        self.tasks.spawn(async move {
            let (health, output) = match job {
                Some((job, turns)) => match turns.try_acquire_owned() {
                    Ok(turn) => job.run(limit, turn).await,
                    Err(_) => (Health::Critical, "The last run was told to end and has not".to_string()),
                },
                None => (Health::Critical, "what this check does is not known".to_string()),
            };
            let _ = inputs.send(Input::Checked(id, health, output)).await;
        });
    }
}
