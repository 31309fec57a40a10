//! Moves bytes between the agent and the port, with the lock held. It never blocks, and never calls a callback.

use core::ffi::{c_int, c_uint};

use agent_core::{
    agent::{Agent, Command, Event, Output, Port, Purpose, Request, StreamId, StreamInput, Target},
    checks::Health,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    pool::MAX_DATAGRAM,
    time::{Duration, Instant},
};
use agent_embedded::{recovery::Action, report::StartReason, resolver::Need};
use heapless::Vec;

#[cfg(feature = "ota")]
use crate::ota;
use crate::{
    board_check::BoardCheck,
    control::{IdentifyFn, RestartFn},
    find::Found,
    logging,
    names::Names,
    port::{self, Interest, READ, Socket},
    recovery::Network,
    shared::{Callback, CheckFn, Shared},
    store::Store,
    stream::Stream,
    watches::{self, ValueFn},
};

/// Three connections of gossip, one for calls, one for the watch, and one for checks.
pub const STREAMS: usize = 6;
/// `LICTOR_SOCKETS`.
const SOCKETS: usize = 3 + STREAMS;
/// The key of the check in which the library reports about the board. Other checks have 0, or the number of a probe.
pub const BOARD_KEY: u32 = u32::MAX;
/// Time between two looks at the network's address.
const FOLLOW: Duration = Duration::from_secs(1);
/// The longest wait. The port's clock must be read before it wraps around, and updates look at the time every second.
const LONGEST_WAIT: Duration = Duration::from_secs(if cfg!(feature = "ota") { 1 } else { 60 });

/// What only the task in `lictor_poll` uses.
pub struct Poller {
    /// A datagram, a value for the callback of the watch, or the name of the check that runs.
    pub packet: &'static mut [u8; MAX_DATAGRAM],
    pub streams: &'static mut [Option<Stream>; STREAMS],
    pub store: &'static mut Store,
    pub names: &'static mut Names,
    /// `None` on a remote device.
    pub sockets: Option<Sockets>,
    /// The network's address when it was last read. `None`: the agent's address is fixed.
    pub address: Option<Ipv4Addr>,
    pub address_due: Instant,
    /// The network had no address when it was last read.
    pub lacks_address: bool,
    pub reason: StartReason<'static>,
    pub board_check: BoardCheck,
    /// The socket that was read last, so that a flood on one does not starve the others.
    pub turn: usize,
    /// The last attempt to open a socket has failed, which was logged.
    pub lacks_socket: bool,
    /// Two members had the same name, which was logged.
    pub has_conflict: bool,
}

/// The sockets that are always open.
pub struct Sockets {
    pub gossip: Socket,
    pub dns: Socket,
    pub listener: Socket,
}

impl Sockets {
    fn of(&self, port: Port) -> &Socket {
        if port == Port::Gossip { &self.gossip } else { &self.dns }
    }
}

/// Work that has to be done without the lock.
pub enum Next {
    /// The name of the check is in `packet`, and has this length.
    Check(usize, Callback<CheckFn>),
    /// The value is in `packet`, and has this length.
    Value(Option<usize>, Callback<ValueFn>),
    Found(Found),
    Restart(Callback<RestartFn>),
    /// For so many seconds.
    Identify(c_uint, Callback<IdentifyFn>),
    Resolve(Instant),
    Save(Instant),
    /// Nothing is due for so many milliseconds.
    Wait(c_int),
    Left,
}

impl Poller {
    /// Works until there is nothing to do, or until it has passed `budget` inputs to the agent.
    pub fn work(&mut self, shared: &mut Shared, budget: &mut u8) -> Next {
        let now = shared.clock.now();
        self.follow(shared.agent, now);
        #[cfg(feature = "ota")]
        // SAFETY: the lock is held.
        unsafe {
            if let Some(restart) = ota::work(shared.agent, now) {
                return Next::Restart(restart);
            }
            // A restart would roll the release back.
            shared.agent.allow_restart(shared.restart.is_some() && !ota::is_on_trial());
        }
        shared.agent.handle_timeout(now);
        // The caller comes back after each callback.
        let Some(left) = budget.checked_sub(1) else { return Next::Wait(0) };
        *budget = left;
        loop {
            let now = shared.clock.now();
            let until = match self.drain(shared, now) {
                Ok(until) => until,
                Err(next) => return next,
            };
            self.recover(shared.agent, now);
            match (shared.agent.take_request(), shared.restart, shared.identify) {
                (Some(Request::Restart), Some(callback), _) => return Next::Restart(callback),
                (Some(Request::Identify(span)), _, Some(callback)) => {
                    return Next::Identify(span.as_secs() as c_uint, callback);
                }
                _ => {}
            }
            if self.store.due <= now {
                return Next::Save(now);
            }
            if *budget == 0 {
                return Next::Wait(0);
            }
            *budget -= 1;
            if shared.searches.due() <= now {
                match shared.searches.step(shared.agent, now) {
                    Some(found) => return Next::Found(found),
                    None => continue,
                }
            }
            // Inputs come last, because only they can be ready all the time.
            if self.names.due() <= now {
                return Next::Resolve(now);
            }
            if self.take_input(shared.agent, now) {
                continue;
            }
            let own = [self.store.due, self.names.due(), shared.searches.due(), self.address_due, now + LONGEST_WAIT];
            let streams = self.streams.iter().flatten().map(|stream| stream.until);
            let micros = streams.chain(own).fold(until, Instant::min).saturating_since(now).as_micros() as u32;
            return Next::Wait(micros.div_ceil(1000) as c_int);
        }
    }

    /// What the sockets wait for.
    pub fn interests(&self) -> Vec<Interest, SOCKETS> {
        let own = self.sockets.iter().flat_map(|Sockets { gossip, dns, listener }| [gossip, dns, listener]);
        own.map(|socket| socket.interest(READ))
            .chain(self.streams.iter().flatten().filter_map(Stream::interest))
            .collect()
    }

    /// Passes on the result of a look-up.
    pub fn on_resolved(
        &mut self,
        agent: &mut Agent<'_>,
        now: Instant,
        name: &str,
        need: Need,
        found: Option<Ipv4Addr>,
    ) {
        if found.is_none() {
            logging::warn(&["DNS has no address for ", name]);
        }
        // SAFETY: the lock is held.
        let address = unsafe { Network::locked() }.recovery.end_look_up(name, need, found);
        match (need.stream(), address) {
            (Some(id), Some(to)) => {
                self.connect(
                    agent,
                    now,
                    id,
                    SocketAddr::new(IpAddr::V4(*to.ip()), to.port()),
                    false,
                    need.deadline(now),
                );
            }
            _ => give_address(agent, now, need, found),
        }
    }

    /// Begins a look-up; `false` if that is impossible.
    fn look_up(&mut self, now: Instant, name: &str, need: Need) -> bool {
        // SAFETY: the lock is held.
        let look_up = unsafe { Network::locked() }.recovery.begin_look_up(now, name, need);
        self.names.ask(name, need, look_up)
    }

    /// Helps the device back to its servers. The agent sends the report of an outage when it next wakes.
    fn recover(&mut self, agent: &mut Agent<'_>, now: Instant) {
        // SAFETY: the lock is held.
        match unsafe { Network::locked() }.step(agent, !self.lacks_address) {
            Some(Action::RenewLease) => port::renew_lease(),
            Some(Action::Save) => self.store.on_event(now, false),
            _ => {}
        }
    }

    /// Tells the agent if the network's address has changed, and logs the first conflict of names.
    fn follow(&mut self, agent: &mut Agent<'_>, now: Instant) {
        if now < self.address_due {
            return;
        }
        self.address_due = now + FOLLOW;
        if agent.pool().stats().conflicts > 0 && !core::mem::replace(&mut self.has_conflict, true) {
            logging::warn(&["two members have the same name, perhaps this one: `lictor status` shows their addresses"]);
        }
        let address = port::address();
        self.lacks_address = address.is_none();
        if let Some(new) = address.filter(|new| Some(*new) != self.address) {
            self.address = Some(new);
            let port = agent.pool().local().address.port();
            // The agent refuses this only while it leaves, when no member needs our address any more.
            let _ = agent.command(now, Command::SetAddress(SocketAddr::new(IpAddr::V4(new), port)));
        }
    }

    /// Does the agent's work. Returns when more is due, or the work that needs the lock released.
    #[inline(never)] // keeps this frame off the caller's stack
    fn drain(&mut self, shared: &mut Shared, now: Instant) -> Result<Instant, Next> {
        let agent = &mut *shared.agent;
        loop {
            match agent.poll_output(self.packet) {
                Output::Transmit { port, to, len } => {
                    if let Some(sockets) = &self.sockets {
                        sockets.of(port).send_to(&self.packet[..len], to);
                    }
                }
                Output::Connect { id, to: Target::Address(to), purpose, timeout } => {
                    let is_rpc = purpose == Purpose::Rpc;
                    self.connect(agent, now, id, to, is_rpc, now + timeout);
                }
                Output::Connect { id, to: Target::Name(name, port), purpose, .. } => {
                    let need = Need::of(id, port, purpose);
                    if !self.look_up(now, name, need) {
                        give_address(agent, now, need, None);
                    }
                }
                Output::Resolve { ticket, name } => {
                    if !self.look_up(now, name, Need::Seed(ticket)) {
                        give_address(agent, now, Need::Seed(ticket), None);
                    }
                }
                Output::Writable { id } => self.change(id, |stream| stream.is_writable = true),
                Output::Resume { id } => self.change(id, |stream| stream.is_stalled = false),
                Output::Close { id } => {
                    self.names.forget(id);
                    self.change(id, |stream| stream.close(now));
                }
                Output::RunCheck { id, check, .. } if check.key == BOARD_KEY => {
                    self.board_check.run(agent, now, id, self.store.writes());
                }
                Output::RunCheck { id, check, .. } => match shared.checks.get(id.index()) {
                    Some(Some(callback)) => return Err(Next::Check(self.keep(check.id.as_bytes()), *callback)),
                    // It is a probe in the page of settings.
                    _ => agent.handle_check(now, id, Health::Critical, "the firmware has no lictor_check with this ID"),
                },
                #[cfg(feature = "ota")]
                Output::Event(Event::Watched { key, value, octets })
                    // SAFETY: the lock is held.
                    if unsafe { ota::on_value(key, value, octets) } =>
                {
                    // That has taken long, and a driver without interrupts must now get its turn at the network.
                    return Err(Next::Wait(0));
                }
                Output::Event(Event::Watched { key, value, octets }) => match (value, shared.watches.on_value(key)) {
                    (Some(_), _) if octets as usize > watches::VALUE => {
                        logging::error(&["the value of ", key, " has more than 512 bytes, and is ignored"]);
                    }
                    (_, Some(watcher)) => return Err(Next::Value(value.map(|value| self.keep(value)), watcher)),
                    (_, None) => {}
                },
                Output::Event(Event::Finished { ticket, .. }) if Some(ticket) == shared.leave => {
                    return Err(Next::Left);
                }
                Output::Event(event) => {
                    logging::event(&event);
                    self.store.on_event(now, matches!(event, Event::Keys));
                }
                Output::Wait { until, .. } => return Ok(until.unwrap_or(Instant::END)),
            }
        }
    }

    /// Passes one input to the agent, if there is one.
    #[inline(never)] // keeps this frame off the caller's stack
    fn take_input(&mut self, agent: &mut Agent<'_>, now: Instant) -> bool {
        (0..SOCKETS).any(|_| {
            self.turn = (self.turn + 1) % SOCKETS;
            match self.turn {
                0 => self.receive(agent, now, Port::Gossip),
                1 => self.receive(agent, now, Port::Dns),
                2 => self.accept(agent, now),
                turn => {
                    let slot = &mut self.streams[turn - 3];
                    slot.as_mut().map_or(Some(false), |stream| stream.step(agent, now)).unwrap_or_else(|| {
                        *slot = None;
                        true
                    })
                }
            }
        })
    }

    fn receive(&mut self, agent: &mut Agent<'_>, now: Instant, port: Port) -> bool {
        let Some(sockets) = &self.sockets else { return false };
        let Some((len, from)) = sockets.of(port).receive_from(self.packet) else { return false };
        agent.handle_datagram(now, port, from, &mut self.packet[..len]);
        true
    }

    /// A connection for which there is no room is closed. The other member tries again later.
    fn accept(&mut self, agent: &mut Agent<'_>, now: Instant) -> bool {
        let Some((socket, from)) = self.sockets.as_ref().and_then(|it| it.listener.accept()) else { return false };
        if let Some(slot) = self.streams.iter_mut().find(|slot| slot.is_none())
            && let Some(id) = agent.handle_accept(now, Port::Gossip, from)
        {
            fill(slot, id, socket);
        }
        true
    }

    fn connect(
        &mut self,
        agent: &mut Agent<'_>,
        now: Instant,
        id: StreamId,
        to: SocketAddr,
        rpc: bool,
        until: Instant,
    ) {
        if let Some(slot) = self.streams.iter_mut().find(|slot| slot.is_none())
            && let Some(socket) = Socket::connect(to)
        {
            fill(slot, id, socket).dial(rpc, until);
            self.lacks_socket = false;
            return;
        }
        if !core::mem::replace(&mut self.lacks_socket, true) {
            logging::warn(&["a connection cannot be opened: there is no free socket, or no route"]);
        }
        agent.handle_stream(now, id, StreamInput::Failed);
    }

    fn change(&mut self, id: StreamId, change: impl FnOnce(&mut Stream)) {
        if let Some(stream) = self.streams.iter_mut().flatten().find(|stream| stream.id == id) {
            change(stream);
        }
    }

    /// Copies a value and a zero to `packet`, and returns its length.
    fn keep(&mut self, value: &[u8]) -> usize {
        let len = value.len().min(MAX_DATAGRAM - 1);
        self.packet[..len].copy_from_slice(&value[..len]);
        self.packet[len] = 0;
        len
    }
}

/// Ends a look-up after which there is no connection to open.
fn give_address(agent: &mut Agent<'_>, now: Instant, need: Need, found: Option<Ipv4Addr>) {
    if let Need::Seed(ticket) = need {
        agent.handle_resolved(now, ticket, found.map(IpAddr::V4).as_slice());
    } else if let Some(id) = need.stream() {
        agent.handle_stream(now, id, StreamInput::Failed);
    }
}

#[inline(never)] // keeps the new stream off the caller's stack
fn fill(slot: &mut Option<Stream>, id: StreamId, socket: Socket) -> &mut Stream {
    slot.insert(Stream::new(id, socket))
}
