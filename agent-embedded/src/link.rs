//! The agent, and the state that it shares with the driver's futures.

use core::cell::{Cell, RefCell};

#[cfg(feature = "channel")]
use agent_core::agent::ChannelMode;
use agent_core::{
    agent::{Agent, Command, CommandError, Finder, StreamId, StreamInput, Ticket},
    checks::Health,
    net::SocketAddr,
    time::{Duration, Instant},
};
use embassy_sync::{blocking_mutex::raw::NoopRawMutex, mutex::Mutex, signal::Signal};
use heapless::Vec;

use crate::{clock::now, control::Requests, names::Names, place::Guards, provision::Ports, recovery::Recovery};

/// Number of connections that can wait for a socket. Any further ones fail at once.
const WAITING: usize = 4;
/// Sockets that can carry a stream.
pub(crate) const SLOTS: usize = crate::tcp::LISTENERS + crate::tcp::DIALERS;

/// How late the driver's main loop may run before it counts as stuck. It can be late because the executor also runs
/// other tasks.
const GRACE: Duration = Duration::from_secs(5);

/// The handle by which the firmware's tasks use a [started](crate::start) agent. It is `Copy`, and valid in every task
/// of the executor.
pub type Handle = &'static Link<'static>;

/// An agent, shared by the driver's futures and the firmware.
///
/// It is not `Sync`: all tasks that use it must run on the same executor.
#[cfg_attr(target_pointer_width = "32", repr(C))] // hot fields first, for Thumb's short load offsets
pub struct Link<'m> {
    agent: RefCell<&'m mut Agent<'m>>,
    /// Wakes the main loop, which then asks the agent for work.
    pub(crate) kick: Signal<NoopRawMutex, ()>,
    /// Latest time at which the main loop runs again; `None`: only when something happens.
    pub(crate) returns: Cell<Option<Instant>>,
    /// The ports on which the driver listens.
    pub(crate) ports: Cell<Ports>,
    pub(crate) slots: [Slot; SLOTS],
    /// Connections that wait for a socket.
    pub(crate) jobs: RefCell<Vec<Job, WAITING>>,
    /// Names to look up.
    pub(crate) names: Names,
    pub(crate) recovery: RefCell<Recovery>,
    /// Signals that the state to be saved may have changed.
    #[cfg(feature = "persist")]
    pub(crate) state_changed: Signal<NoopRawMutex, ()>,
    #[cfg(feature = "usage")]
    pub(crate) meter: crate::usage::Meter<'m>,
    guards: Option<&'m Guards>,
    /// Receives the values that are read for OTA updates.
    #[cfg(feature = "update")]
    pub(crate) inbox: Cell<Option<&'m crate::update::Inbox>>,
    /// The node metadata of the board, followed by that of the settings.
    #[cfg(feature = "update")]
    pub(crate) meta: Cell<&'m [(&'m str, &'m str)]>,
    /// If set, RPC uses TLS.
    #[cfg(feature = "tls")]
    pub(crate) secure: Cell<Option<&'m crate::Secure>>,
    pub(crate) counters: Cell<Counters>,
    pub(crate) requests: Requests,
    /// One search at a time, because the agent may have memory for only one look-up.
    pub(crate) finder: Mutex<NoopRawMutex, Finder>,
}

/// Counters of the driver. The agent's own counters are in its `stats`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Datagrams not sent because a socket's queue was full.
    pub dropped: u32,
    /// Datagrams not sent because there was no route, the address was IPv6, or the queue was too short for them.
    pub unsendable: u32,
    /// Times a socket was emptied because a datagram's next hop did not answer. With [`Paced`](crate::Paced), that is rare.
    pub stuck: u32,
    /// Connections refused because too many waited for a socket.
    pub refused: u32,
    /// Records written to flash (see `persist`).
    pub kept: u32,
    /// Records that could not be written to flash.
    pub not_kept: u32,
    /// Times the network gave us another address.
    pub moved: u32,
    /// Times another machine was seen with our address, at most once in ten seconds. Counted with [`Link::tap`].
    pub twins: u32,
}

/// The stream on one socket, as the main loop sees it.
#[derive(Default)]
pub(crate) struct Slot {
    pub(crate) id: Cell<Option<StreamId>>,
    /// It has a socket that makes connections. A remote board has fewer sockets than slots.
    pub(crate) is_dialer: Cell<bool>,
    /// A stream for RPC, whose first byte is still to be sent.
    pub(crate) is_rpc: Cell<bool>,
    /// The agent has bytes to send.
    pub(crate) writable: Cell<bool>,
    /// The agent did not take all that was offered.
    pub(crate) stalled: Cell<bool>,
    /// The agent has closed the stream.
    pub(crate) close: Cell<bool>,
    /// Any of the above has changed.
    #[cfg(feature = "tls")]
    pub(crate) changed: Signal<NoopRawMutex, ()>,
}

/// A connection to make.
pub(crate) struct Job {
    pub(crate) id: StreamId,
    pub(crate) to: SocketAddr,
    pub(crate) is_rpc: bool,
    pub(crate) deadline: Instant,
}

impl<'m> Link<'m> {
    /// Wraps an agent, which stays where it was created: see [`Agent::new_in`]. [`start`](crate::start) does both.
    pub fn new(agent: &'m mut Agent<'m>) -> Self {
        Self::guarded(agent, None)
    }

    pub(crate) fn guarded(agent: &'m mut Agent<'m>, guards: Option<&'m Guards>) -> Self {
        agent.report_start(now(), true);
        Link {
            agent: RefCell::new(agent),
            kick: Signal::new(),
            slots: core::array::from_fn(|_| Slot::default()),
            jobs: RefCell::new(Vec::new()),
            names: Names::new(),
            recovery: RefCell::new(Recovery::NEW),
            counters: Cell::default(),
            requests: Requests::default(),
            finder: Mutex::new(Finder::new()),
            #[cfg(feature = "persist")]
            state_changed: Signal::new(),
            #[cfg(feature = "usage")]
            meter: Default::default(),
            #[cfg(feature = "update")]
            meta: Cell::default(),
            ports: Cell::default(),
            returns: Cell::new(Some(now())),
            guards,
            #[cfg(feature = "update")]
            inbox: Cell::new(None),
            #[cfg(feature = "tls")]
            secure: Cell::new(None),
        }
    }

    /// Uses TLS for RPC. A task must run [`tls::run`](crate::tls::run) for `secure`. Call this before the agent runs.
    /// There is only one such connection, so that watched keys are [polled](Agent::poll_watched_keys). A remote board
    /// keeps the encrypted channel, and logs a warning.
    #[cfg(feature = "tls")]
    pub fn secure(&self, secure: &'m crate::Secure) {
        if self.with_agent(Agent::is_remote) {
            crate::fmt::log!(warn, "a remote board uses the encrypted channel, not its TLS credentials");
            return;
        }
        self.secure.set(Some(secure));
        self.input(|agent, now| {
            agent.poll_watched_keys(now);
            agent.trust_rpc_connections();
        });
        #[cfg(feature = "channel")]
        self.set_channel_mode(ChannelMode::Off);
    }

    /// Starts the [encrypted channel](agent_core::wire::channel) to Lictor's servers, whose key is the token of the settings.
    /// With the feature `channel`, a [started](crate::start) agent calls no server before this call.
    ///
    /// `entropy` must be fresh at every start, and other bytes than [`Board::seed`](crate::Board::seed): see
    /// [`Agent::add_entropy`]. With `None`, the channel waits for [`Link::add_entropy`].
    ///
    /// `is_required` is [`MoreSettings::require_channel`](crate::provision::MoreSettings::require_channel). If it is `false`,
    /// the board calls in plain text where a server lacks the channel or refuses the token. A board with TLS keeps TLS.
    ///
    /// # Panics
    /// As [`Link::command`].
    #[cfg(feature = "channel")]
    pub fn use_channel(&self, entropy: Option<&[u8; 32]>, is_required: bool) {
        #[cfg(feature = "tls")]
        if self.secure.get().is_some() {
            return;
        }
        self.set_channel_mode(if is_required { ChannelMode::Required } else { ChannelMode::Preferred });
        if let Some(entropy) = entropy {
            self.add_entropy(entropy);
        }
    }

    /// Adds entropy for the encrypted channel, as [`Agent::add_entropy`] says. This is for chips that gather it slowly.
    ///
    /// # Panics
    /// As [`Link::command`].
    #[cfg(feature = "channel")]
    pub fn add_entropy(&self, entropy: &[u8]) {
        self.input(|agent, now| agent.add_entropy(now, entropy));
    }

    #[cfg(feature = "channel")]
    fn set_channel_mode(&self, mode: ChannelMode) {
        self.input(|agent, now| agent.set_channel_mode(now, mode));
    }

    /// Gives the agent a command. If the command takes time, [`Host::event`](crate::Host::event) reports its end.
    ///
    /// # Errors
    /// The agent's refusal; nothing was changed.
    ///
    /// # Panics
    /// When called from within [`Link::with_agent`] or a method of [`Host`](crate::Host).
    #[inline(always)] // see [`Agent::command`]
    pub fn command(&self, command: Command<'_>) -> Result<Ticket, CommandError> {
        let adds_checks = matches!(command, Command::Register(_) | Command::RegisterCheck(_));
        let done = self.agent.borrow_mut().command(now(), command);
        if adds_checks {
            self.run_new_checks_soon();
        }
        self.kick.signal(());
        done
    }

    #[inline(never)] // [`Link::command`] is copied into each caller
    fn run_new_checks_soon(&self) {
        /// Time enough for DHCP, and less than the servers wait for a first result.
        const FIRST_RUN: agent_core::time::Duration = agent_core::time::Duration::from_secs(20);
        let now = now();
        self.agent.borrow_mut().run_new_checks_by(now, now + FIRST_RUN);
    }

    /// Makes a refused registration a problem that the cluster shows, as [`Agent::mark_incomplete`] says.
    ///
    /// # Panics
    /// As [`Link::command`].
    pub fn mark_incomplete(&self) {
        self.input(|agent, _| agent.mark_incomplete());
    }

    /// Watches a second key, as [`Agent::watch_second`] says.
    ///
    /// # Errors
    /// The agent has no memory to watch keys.
    ///
    /// # Panics
    /// As [`Link::command`].
    pub fn watch_second(&self, key: &'m str) -> Result<(), CommandError> {
        self.input(|agent, now| agent.watch_second(now, key))
    }

    /// Gives read access to the agent: members, services, counters.
    ///
    /// # Panics
    /// When called from within a method of [`Host`](crate::Host).
    pub fn with_agent<R>(&self, f: impl FnOnce(&Agent<'m>) -> R) -> R {
        f(&self.agent.borrow())
    }

    /// Reports on a TTL check. The result is valid until the next report or the end of the TTL.
    ///
    /// # Errors
    /// `Unknown`: no TTL check has this id.
    ///
    /// # Panics
    /// As [`Link::command`].
    pub fn report(&self, check: &str, health: Health, output: &str) -> Result<(), CommandError> {
        self.command(Command::UpdateTtl { id: check, health, output }).map(drop)
    }

    /// Whether a watchdog may be fed. This is `true` while
    ///
    /// - the driver's main loop runs in time, with a tolerance of 5 s: it is not stuck in one of the firmware's checks,
    ///   in an event handler or in the network stack; and
    /// - the guard words around the agent's memory have the values that [`start`](crate::start) gave them: neither the
    ///   stack nor a stray pointer has damaged it; and
    /// - the agent's clock has not reached its end. Without the feature `coordinates`, it does so two years after the
    ///   board's start.
    ///
    /// The result says nothing about the network: an agent without a cable is healthy. Call this from a task of the
    /// same executor. If that executor stops, the task no longer feeds the watchdog either.
    pub fn healthy(&self) -> bool {
        self.is_healthy(now())
    }

    fn is_healthy(&self, now: Instant) -> bool {
        let in_time = now < Instant::END && self.returns.get().is_none_or(|at| now <= at + GRACE);
        in_time && self.guards.is_none_or(Guards::are_whole)
    }

    /// The driver's counters since the start.
    pub fn counters(&self) -> Counters {
        self.counters.get()
    }

    /// Passes something to the agent, and wakes the main loop to do the work that follows.
    pub(crate) fn input<R>(&self, f: impl FnOnce(&mut Agent<'m>, Instant) -> R) -> R {
        let result = f(&mut self.agent.borrow_mut(), now());
        self.kick.signal(());
        result
    }

    /// Passes what happened on a stream to the agent; returns the bytes taken. It is not inlined, because it is called
    /// from many places.
    #[inline(never)]
    pub(crate) fn stream(&self, id: StreamId, input: StreamInput<'_>) -> usize {
        self.input(|agent, now| agent.handle_stream(now, id, input))
    }

    /// Like `input`, but for the main loop itself, which need not be woken.
    pub(crate) fn with<R>(&self, f: impl FnOnce(&mut Agent<'m>) -> R) -> R {
        f(&mut self.agent.borrow_mut())
    }

    pub(crate) fn count(&self, f: impl FnOnce(&mut Counters)) {
        let mut counters = self.counters.get();
        f(&mut counters);
        self.counters.set(counters);
    }

    /// Queues a connection; `false` when too many wait.
    pub(crate) fn queue(&self, job: Job) -> bool {
        self.jobs.borrow_mut().push(job).is_ok()
    }

    /// Whether a new connection would get a socket without waiting for another one to end.
    pub(crate) fn has_free_socket(&self) -> bool {
        let free = self.slots.iter().filter(|slot| slot.is_dialer.get() && slot.id.get().is_none());
        free.count() > self.jobs.borrow().len() + self.names.connections()
    }

    /// Takes the oldest waiting connection.
    pub(crate) fn take_job(&self) -> Option<Job> {
        let mut jobs = self.jobs.borrow_mut();
        (!jobs.is_empty()).then(|| jobs.remove(0))
    }

    /// Changes the slot of the stream `id`. The sockets are polled after the agent, so they see the change at once. A
    /// stream that still waits for a socket has no slot, and there is nothing to change unless it is closed.
    pub(crate) fn touch(&self, id: StreamId, change: impl FnOnce(&Slot)) {
        if let Some(slot) = self.slots.iter().find(|slot| slot.id.get() == Some(id)) {
            change(slot);
            #[cfg(feature = "tls")]
            slot.changed.signal(());
        }
    }

    /// The agent has closed the stream `id`.
    pub(crate) fn close(&self, id: StreamId) {
        self.jobs.borrow_mut().retain(|job| job.id != id);
        self.names.forget(id);
        self.touch(id, |slot| slot.close.set(true));
    }
}

impl Slot {
    /// Begins a new stream.
    pub(crate) fn open(&self, id: StreamId, is_rpc: bool) {
        self.is_rpc.set(is_rpc);
        self.writable.set(false);
        self.stalled.set(false);
        #[cfg(feature = "tls")]
        self.changed.reset();
        self.id.set(Some(id));
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use core::sync::atomic::{AtomicU32, Ordering};
    use std::boxed::Box;

    use super::*;
    use crate::{identity::Identity, provision::Settings};

    agent_core::lictor_memory! {
        struct Memory { members: 4, services: 1, checks: 1, connections: 2, queries: 1 }
    }

    fn leak<T>(value: T) -> &'static mut T {
        Box::leak(Box::new(value))
    }

    /// An agent whose driver does not run.
    pub(crate) fn idle(guards: Option<&'static Guards>) -> Link<'static> {
        let identity: &Identity<'_> =
            leak(Identity::new(leak(Settings::default()), [2; 6], [10, 0, 2, 15].into()).unwrap());
        let config = leak(identity.config(leak(identity.tags()), leak(identity.seeds())));
        let memory = leak(Memory::new()).regions();
        Link::guarded(leak(Agent::new(config, memory, [7; 32], Instant::ZERO).unwrap()), guards)
    }

    #[test]
    fn is_healthy_while_the_main_loop_runs_and_memory_is_undamaged() {
        static WORDS: [AtomicU32; 2] = [const { AtomicU32::new(0) }; 2];
        let link = idle(Some(leak(Guards::set(WORDS.each_ref()))));
        let at = Instant::from_micros(60_000_000);
        link.returns.set(Some(at));
        assert!(link.is_healthy(at + GRACE));
        assert!(!link.is_healthy(at + GRACE + Duration::from_millis(1)), "it is stuck");
        link.returns.set(None);
        assert!(link.is_healthy(at + Duration::from_secs(3600)), "it waits for something to happen");
        assert!(!link.is_healthy(Instant::END));
        for word in &WORDS {
            let whole = word.fetch_xor(1, Ordering::Relaxed);
            assert!(!link.healthy(), "something ran into its memory");
            word.store(whole, Ordering::Relaxed);
            assert!(link.healthy());
        }
    }
}
