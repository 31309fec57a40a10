//! A remote agent: it does not gossip, and sends heartbeats on its one connection to a server (channel.md §7).
//!
//! ```text
//! connect ─► heartbeat ─► other calls ─► heartbeat, held by the server ─┬─ interval over, key changed ─┐
//!    ▲                        ▲                                         └─ interrupted for another call ┤
//!    └─ any failure           └─────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! The first call on each connection is a heartbeat. So nothing is registered with servers that would not monitor it.

use core::ops::RangeInclusive;

use super::{Agent, CommandError, Outcome, SyncProblem, Target, Ticket, streams::StreamOutput};
use crate::{
    hash::hash,
    local::parse_target,
    net::NOWHERE,
    pool::MemberStatus,
    rpc::{ANSWER, Arrival, DIAL, Failure, Task},
    rpc_error::ErrorKind,
    time::{Duration, Instant},
    wire::{
        msgpack::Writer,
        rpc::heartbeat::{CHANGED_KEYS, CHANGED_NODE, CHANGED_REQUEST, Heartbeat},
    },
};

/// The heartbeat intervals that servers accept, in seconds.
pub const HEARTBEAT_SECS: RangeInclusive<u16> = 10..=900;
/// How long a driver may look up the host name of a server. A remote agent adds this to the timeout of its connection, so that
/// a slow DNS server does not use it up.
pub const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(20);

/// How long the connection stays free after a reply, before a heartbeat occupies it. Calls come in series, such as the
/// chunks of an OTA update, and interrupting a heartbeat costs a round trip.
const LINGER: Duration = Duration::from_secs(1);
/// Longest time from the reply to another call until the next heartbeat. None is held while the connection is busy, and
/// only their replies announce changed keys and operators' requests.
const WHILE_BUSY: Duration = Duration::from_secs(1);
/// The leader waits at least this long for a heartbeat that is overdue. Until then, the agent retries quickly.
const GRACE: Duration = Duration::from_secs(60);
/// The wait before the next address is tried, and the jitter that is added to it.
const QUICK_RETRY: [Duration; 2] = [Duration::from_millis(500), Duration::from_millis(4500)];
/// The same after [`GRACE`], whenever all addresses have failed.
const SLOW_RETRY: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(15)];
/// The ticket of a leave. It is in the range of the pool, which issues none here.
pub(super) const LEAVE_TICKET: Ticket = Ticket(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Leave {
    No,
    /// The next heartbeat announces it.
    Wanted,
    Sent,
    /// The application has not received the outcome yet.
    Confirmed,
    TimedOut,
    Done,
}

/// The state of the heartbeats.
pub(super) struct Remote {
    /// The leader has accepted a heartbeat on the current connection.
    pub(super) is_accepted: bool,
    leave: Leave,
    boot: u32,
    /// Number of failed connections. With `boot`, it selects the seed.
    failures: u32,
    /// Hash of the arguments of the last heartbeat.
    last_sent: u32,
    interval: Duration,
    /// The next heartbeat is sent at this time, even if other calls wait.
    due: Instant,
    /// It is sent at this time if none does.
    idle_at: Instant,
    /// When quick retries end, or when a leave times out.
    give_up_at: Instant,
}

impl Remote {
    pub(super) const UNUSED: Self = Remote {
        is_accepted: false,
        leave: Leave::No,
        boot: 0,
        failures: 0,
        last_sent: 0,
        interval: Duration::ZERO,
        due: Instant::ZERO,
        idle_at: Instant::ZERO,
        give_up_at: Instant::ZERO,
    };

    #[cfg(feature = "channel")]
    pub(super) fn new(now: Instant, interval: Duration, boot: u32) -> Self {
        Remote { interval, boot, give_up_at: now + GRACE, ..Remote::UNUSED }
    }

    /// Whether calls other than heartbeats may be made.
    pub(super) fn may_call(&self) -> bool {
        self.is_accepted && self.leave == Leave::No
    }

    pub(super) fn leave(&mut self, now: Instant) -> Result<Ticket, CommandError> {
        if self.leave != Leave::No {
            return Err(CommandError::Leaving);
        }
        self.leave = Leave::Wanted;
        self.give_up_at = now + ANSWER;
        Ok(LEAVE_TICKET)
    }

    /// Returns the outcome of a leave, once.
    pub(super) fn take_outcome(&mut self) -> Option<Outcome> {
        let outcome = match self.leave {
            Leave::Confirmed => Outcome::Ok,
            Leave::TimedOut => Outcome::Failed("no server answers"),
            Leave::No | Leave::Wanted | Leave::Sent | Leave::Done => return None,
        };
        self.leave = Leave::Done;
        Some(outcome)
    }

    pub(super) fn has_begun_to_leave(&self) -> bool {
        self.leave != Leave::No
    }

    fn is_leaving(&self) -> bool {
        matches!(self.leave, Leave::Wanted | Leave::Sent)
    }
}

impl Agent<'_> {
    /// Whether this agent sends heartbeats instead of gossiping.
    pub fn is_remote(&self) -> bool {
        self.gossip().is_none()
    }

    /// The time between two heartbeats. `None`: this agent gossips.
    pub fn heartbeat_interval(&self) -> Option<Duration> {
        self.is_remote().then_some(self.remote.interval)
    }

    /// Whether another member is alive or, for a remote agent, the leader has accepted its last heartbeat.
    pub fn is_connected(&self) -> bool {
        self.remote.is_accepted || self.members().skip(1).any(|other| other.status == MemberStatus::Alive)
    }

    /// The server for the next connection.
    pub(super) fn remote_target(&self) -> Target<'_> {
        // The constructor has checked all seeds.
        parse_target(self.current_seed()).unwrap_or(Target::Address(NOWHERE))
    }

    /// The timeout of the next connection to a server.
    pub(super) fn dial_timeout(&self) -> Duration {
        let has_name = self.is_remote() && matches!(self.remote_target(), Target::Name(..));
        if has_name { DIAL + LOOK_UP_TIMEOUT } else { DIAL }
    }

    /// Boards begin with a random seed, which spreads them over the servers.
    fn current_seed(&self) -> &str {
        let seeds = self.config.pool.seeds;
        let turn = self.remote.boot.wrapping_add(self.remote.failures) as usize;
        seeds.get(turn % seeds.len().max(1)).copied().unwrap_or_default()
    }

    /// When anti-entropy, a watch or a request needs the connection.
    fn other_call_due(&self) -> Instant {
        self.sync.due(&self.local, self.now).min(self.watch.poll_due()).min(self.control.due())
    }

    /// When [`Agent::next_heartbeat`] has something to do.
    pub(super) fn heartbeat_due(&self) -> Instant {
        let remote = &self.remote;
        let other = if remote.is_leaving() { self.now } else { self.other_call_due() };
        let due = match remote.leave {
            Leave::Confirmed | Leave::TimedOut | Leave::Done => Instant::END,
            _ if self.session.is_held() => other,
            _ if !self.session.is_free() => Instant::END,
            _ if !remote.may_call() => self.call_after,
            _ if other <= self.now => remote.due,
            _ => remote.due.min(remote.idle_at),
        };
        if remote.is_leaving() { due.min(remote.give_up_at) } else { due }
    }

    /// Sends a heartbeat or interrupts the one that is held, if that is due.
    pub(super) fn next_heartbeat(&mut self, now: Instant) {
        if now < self.heartbeat_due() {
            return;
        }
        if self.remote.is_leaving() && now >= self.remote.give_up_at {
            self.end_leave(Leave::TimedOut);
        } else if self.session.is_held() {
            self.interrupt_heartbeat();
        } else if self.channel.has_entropy() && self.session.tunnel().is_some() {
            self.send_heartbeat(now);
        } else {
            self.call_after = now + LINGER;
            self.note_problem(now, Some(SyncProblem::NoChannel));
        }
    }

    /// Makes the server reply to a heartbeat that it holds, so that the connection becomes free.
    pub(super) fn interrupt_heartbeat(&mut self) {
        if let Some(slot) = self.session.interrupt(self.now) {
            self.streams.queue(slot, StreamOutput::Writable);
        }
    }

    #[inline(never)] // keeps this frame off the caller's stack
    fn send_heartbeat(&mut self, now: Instant) {
        let waits = self.remote.may_call() && self.other_call_due() > now;
        let problem = self.sync.problem().or(self.problem.is_incomplete.then_some(SyncProblem::Incomplete));
        if self.sync.problem().is_some() {
            // Nothing tells us when a missing permission is granted, so retry as often as a member does.
            self.sync.hasten(now + self.config.sync_interval);
        }
        let remote = &mut self.remote;
        let heartbeat = Heartbeat {
            node: self.config.pool.name,
            id: self.config.node_id,
            address: self.pool.own_address().ip(),
            boot: remote.boot,
            interval_secs: remote.interval.as_secs(),
            keys: self.watch.current_keys(),
            problem: problem.map_or("", SyncProblem::as_str),
            is_leaving: remote.is_leaving(),
            waits,
        };
        // `REQUEST_MIN` and the limits of names and keys leave room for all of this.
        let (seq, buffer) = self.session.request_buffer();
        let mut w = Writer::new(buffer);
        heartbeat.emit(&mut w);
        let len = w.finish().unwrap_or(0);
        let sum = hash(remote.boot, &buffer[..len]);
        let mut w = Writer::new(buffer);
        Heartbeat::emit_header(&mut w, seq);
        match core::mem::replace(&mut remote.last_sent, sum) == sum && remote.is_accepted {
            true => Heartbeat::emit_unchanged(&mut w),
            false => heartbeat.emit(&mut w),
        }
        let len = w.finish().unwrap_or(0);
        remote.due = now + remote.interval;
        if remote.is_leaving() {
            remote.leave = Leave::Sent;
        }
        self.session.begin(now, Task::Heartbeat, len);
        if waits {
            self.session.hold(remote.interval);
        }
        match self.session.stream {
            Some(slot) => self.streams.queue(slot, StreamOutput::Writable),
            None => self.connect(now),
        }
    }

    /// Returns whether there is nothing more to do about `arrival`. Replies are also handled as in any other agent.
    pub(super) fn on_remote_arrival(&mut self, now: Instant, arrival: Arrival) -> bool {
        let problem = match arrival {
            Arrival::Nothing => return true,
            Arrival::Answered(task) if task != Task::Heartbeat || self.session.error().is_empty() => {
                self.remote.idle_at = now + LINGER;
                if task == Task::Heartbeat {
                    self.on_heartbeat_accepted(now);
                } else {
                    self.remote.due = self.remote.due.min(now + WHILE_BUSY);
                }
                return false;
            }
            Arrival::Answered(_) => {
                error!("heartbeat refused: {}", self.session.error());
                match ErrorKind::of(self.session.error()) {
                    ErrorKind::UnknownToken => SyncProblem::TokenRefused,
                    ErrorKind::Denied => SyncProblem::Denied,
                    kind if kind.is_passing() => SyncProblem::NoServer,
                    _ => SyncProblem::Rejected,
                }
            }
            Arrival::Refused(refusal) => self.explain_failure(Failure::Refused(refusal)),
            Arrival::Failed(..) | Arrival::Closed | Arrival::Again => SyncProblem::NoServer,
        };
        // No call is repeated as it is, because a heartbeat must come first.
        if let (Arrival::Failed(task, _), _) | (_, Arrival::Failed(task, _)) = (arrival, self.session.close()) {
            self.stats.calls_failed = self.stats.calls_failed.wrapping_add(1);
            self.on_call_lost(now, task);
        }
        self.try_next_seed(now, problem);
        true
    }

    fn on_heartbeat_accepted(&mut self, now: Instant) {
        if self.remote.leave == Leave::Sent {
            return self.end_leave(Leave::Confirmed);
        }
        if !core::mem::replace(&mut self.remote.is_accepted, true) {
            info!("connected to {}", self.current_seed());
            self.note_problem(now, self.sync.problem());
            self.sync.end_pause(now);
            self.watch.end_pause(now);
        }
        let changed = self.session.index();
        let is_set = |bit: u8| changed & u64::from(bit) != 0;
        if is_set(CHANGED_NODE) {
            self.sync.on_command(now);
        }
        if is_set(CHANGED_REQUEST) {
            self.on_wake_up();
        }
        self.watch.on_changed(now, CHANGED_KEYS.map(is_set));
    }

    fn try_next_seed(&mut self, now: Instant, problem: SyncProblem) {
        error!("no connection to {}: {}", self.current_seed(), problem.as_str());
        self.drop_connection();
        self.note_problem(now, Some(problem));
        let remote = &mut self.remote;
        if remote.may_call() {
            remote.give_up_at = now + GRACE;
        }
        remote.is_accepted = false;
        remote.failures = remote.failures.wrapping_add(1);
        let ends_round = (remote.failures as usize).is_multiple_of(self.config.pool.seeds.len());
        let [least, jitter] = if ends_round && now >= remote.give_up_at { SLOW_RETRY } else { QUICK_RETRY };
        self.call_after = now + least + self.rng.up_to(jitter);
    }

    fn end_leave(&mut self, how: Leave) {
        self.remote.leave = how;
        self.remote.is_accepted = false;
        self.session.close();
        self.drop_connection();
    }
}
