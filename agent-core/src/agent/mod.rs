//! The entry point of an agent. The driver passes in received bytes, the time and commands, and gets back what it has
//! to do.
//!
//! [`Agent`] only dispatches; the protocols are implemented elsewhere. [`Pool`] does gossip, [`crate::local`] and
//! [`crate::checks`] handle services and checks, [`crate::rpc`] calls servers, and [`crate::dns`] answers DNS queries.
//!
//! ```text
//! handle_timeout · handle_datagram · handle_accept · handle_stream · fill_stream · handle_resolved · handle_check · command
//!        └────────► Pool (by StreamId, Port, Ticket)     └────────► streams ─► session (RPC), checks
//! poll_output ◄──── DNS answers · outputs for streams · checks for the host · events · the pool's work · Wait
//! ```

mod calls;
#[cfg_attr(not(feature = "channel"), path = "channel_disabled.rs")]
mod channel;
mod checks;
mod commands;
mod contact;
mod control;
mod dns;
#[cfg_attr(not(feature = "watch"), path = "extra_meta_disabled.rs")]
mod extra_meta;
mod gossip;
mod memory;
#[cfg(feature = "ordering")]
mod ordering;
mod outputs;
mod problem;
mod remote;
#[cfg(feature = "channel")]
mod remote_start;
mod start;
mod streams;
#[cfg(test)]
mod tests;
mod timers;
mod turns;
#[cfg(feature = "watch")]
mod watch;
#[cfg(not(feature = "watch"))]
#[path = "watch_disabled.rs"]
mod watch;

use core::mem::MaybeUninit;

#[doc(hidden)]
pub use crate::api::ClusterProblem as Trouble; // its old name
pub use crate::api::{
    Asked, CheckId, ClusterProblem, Command, CommandError, Event, HostCheck, JoinError, Outcome, Output, Port, Purpose,
    Reason, StreamId, StreamInput, SyncProblem, Target, Ticket,
};
pub use crate::rpc::ChannelMode;
#[cfg(feature = "channel")]
pub use channel::ChannelSlot;
pub use control::Request;
pub use dns::{Endpoint, FindError, Finder, LookUpSlot, QuerySlot};
pub use memory::{Memory, REQUEST_MIN, Regions, WATCH_MIN};
#[doc(hidden)]
pub use memory::{at_least, given};
pub use remote::{HEARTBEAT_SECS, LOOK_UP_TIMEOUT};
#[cfg(feature = "channel")]
pub use remote_start::{REMOTE_CONNECTIONS, RemoteMemory};
pub use start::{OUTAGE_KEY, START_KEY, WIFI_KEY};
pub use streams::ConnectionSlot;

use crate::{
    api::Owner,
    checks::http,
    config::{Config, ConfigError},
    health::Health,
    local::{CheckJob, HTTP, Local, TCP, sync::Sync},
    net::{IpAddr, Network, SocketAddr},
    pool::{Member, Pool, PoolStats},
    rand::Rng,
    rpc::{ANSWER, Servers, Session},
    serf::coordinate::COORDINATES,
    time::Instant,
};
use calls::{COORDINATE, NodeSettings, record_limit};
use channel::Channel;
use control::Control;
use dns::DnsTables;
use extra_meta::ExtraMeta;
use gossip::{GOSSIP, Gossip};
use problem::Problem;
use remote::Remote;
use start::Reports;
use streams::{Streams, Usage};
use turns::Turns;
use watch::Watch;

/// Counters since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stats {
    /// Counters of the gossip pool.
    pub pool: PoolStats,
    /// Calls to servers that were answered.
    pub calls: u32,
    /// Calls to servers that failed.
    pub calls_failed: u32,
    /// Check runs postponed because no connection slot was free.
    pub checks_postponed: u32,
    /// DNS queries dropped because no slot was free.
    pub queries_dropped: u32,
}

/// An agent: gossip in one LAN pool, local services and checks, DNS, and calls to servers. It owns no socket, no clock
/// and no heap, and it borrows the memory that grows with the cluster.
///
/// After every input, which is a call of a `handle_*` method or of [`Agent::command`], call [`Agent::poll_output`]
/// until it returns [`Output::Wait`]. The [front page](crate) has an example.
#[cfg_attr(target_pointer_width = "32", repr(C))] // hot fields first, for Thumb's short load offsets
pub struct Agent<'m> {
    config: &'m Config<'m>,
    /// `None`: the agent is remote, and its pool only stores its own name and address.
    gossip: Option<&'static Gossip>,
    node: NodeSettings<'m>,
    /// The latest time that was passed in.
    now: Instant,
    coordinate_due: Instant,
    /// No call is started before this time, because the last attempt found no server.
    call_after: Instant,
    last_ticket: u32,
    turns: Turns,
    remote: Remote,
    streams: Streams<'m>,
    dns: DnsTables<'m>,
    sync: Sync,
    watch: Watch<'m>,
    rng: Rng,
    servers: Servers,
    local: Local<'m>,
    pool: Pool<'m>,
    session: Session<'m>,
    stats: Stats,
    channel: Channel,
    problem: Problem,
    control: Control<'m>,
    reports: Reports,
    extra_meta: ExtraMeta,
    #[cfg(feature = "ordering")]
    write_order: Option<ordering::WriteOrder>,
}

impl<'m> Agent<'m> {
    /// Creates an agent that does not know any other member. `seed` must be fresh entropy at every start, because the
    /// same seed leads to the same random numbers.
    ///
    /// # Errors
    /// [`ConfigError`] says which setting or memory region is not valid.
    pub fn new(config: &'m Config<'m>, mem: Regions<'m>, seed: [u8; 32], now: Instant) -> Result<Self, ConfigError> {
        Agent::check(config, &mem)?;
        let mut agent = Agent::assemble(config, mem, &seed, now);
        agent.gossip = Some(GOSSIP);
        agent.pool.begin()?;
        Ok(agent)
    }

    /// Like [`Agent::new`], but creates the agent in `place`. An agent has some 3 KB, which may be too much for a small
    /// stack.
    ///
    /// # Errors
    /// As for [`Agent::new`].
    pub fn new_in<'p>(
        place: &'p mut MaybeUninit<Self>,
        config: &'m Config<'m>,
        mem: Regions<'m>,
        seed: [u8; 32],
        now: Instant,
    ) -> Result<&'p mut Self, ConfigError> {
        Agent::check(config, &mem)?;
        let agent = Agent::assemble_in(place, config, mem, &seed, now);
        agent.gossip = Some(GOSSIP);
        agent.pool.begin()?;
        Ok(agent)
    }

    fn check(config: &Config<'_>, mem: &Regions<'_>) -> Result<(), ConfigError> {
        Agent::check_calls(config, mem)?;
        Pool::check(&config.pool, &mem.pool)
    }

    /// Checks what does not concern gossip.
    fn check_calls(config: &Config<'_>, mem: &Regions<'_>) -> Result<(), ConfigError> {
        mem.check()?;
        if config.datacenter.is_empty() {
            return Err(ConfigError::Setting("datacenter missing"));
        }
        if record_limit(config, mem.request) < 256 {
            return Err(ConfigError::Region("request"));
        }
        Ok(())
    }

    #[inline(never)] // keeps this frame off the caller's stack
    fn assemble_in<'p>(
        place: &'p mut MaybeUninit<Self>,
        config: &'m Config<'m>,
        mem: Regions<'m>,
        seed: &[u8; 32],
        now: Instant,
    ) -> &'p mut Self {
        place.write(Agent::assemble(config, mem, seed, now))
    }

    /// Creates an agent from arguments that [`Agent::check`] has accepted.
    fn assemble(config: &'m Config<'m>, mem: Regions<'m>, seed: &[u8; 32], now: Instant) -> Self {
        let Regions { pool, local, connections, request, queries, look_ups, watch } = mem;
        connections.fill(ConnectionSlot::EMPTY);
        queries.fill(QuerySlot::EMPTY);
        look_ups.fill(LookUpSlot::EMPTY);
        let mut own_seed = *seed;
        // The agent and its pool use different random sequences from the same entropy.
        own_seed.iter_mut().for_each(|byte| *byte ^= 0x5a);
        let mut rng = Rng::from_seed(&own_seed);
        let record_limit = record_limit(config, request);
        Agent {
            pool: Pool::assemble(&config.pool, pool, seed, now),
            local: Local::new(local, record_limit, config.check_update_interval),
            sync: Sync::new(now, config.sync_interval),
            servers: Servers::new(now, &mut rng),
            session: Session::new(request, ANSWER),
            streams: Streams::new(connections),
            dns: DnsTables::new(queries, look_ups),
            watch: Watch::new(watch, now),
            now,
            coordinate_due: if COORDINATES { now + COORDINATE + rng.up_to(COORDINATE) } else { Instant::END },
            call_after: now,
            last_ticket: 0,
            turns: Turns::FIRST,
            gossip: None,
            remote: Remote::UNUSED,
            stats: Stats::default(),
            channel: Channel::OFF,
            problem: Problem::NONE,
            control: Control::IDLE,
            reports: Reports::EMPTY,
            extra_meta: ExtraMeta::NONE,
            #[cfg(feature = "ordering")]
            write_order: None,
            node: NodeSettings::new(config),
            config,
            rng,
        }
    }

    /// Replaces the node's metadata in the catalog, which is at first that of the configuration.
    pub fn set_meta(&mut self, now: Instant, meta: &'m [(&'m str, &'m str)]) {
        self.node.meta = meta;
        self.sync.on_moved(now, &mut self.local);
    }

    /// Replaces the ACL tokens of later calls, which are at first those of the configuration: `node` for calls about
    /// the node itself, `default` for services and checks without a token of their own. Refused calls are tried again.
    pub fn set_tokens(&mut self, now: Instant, node: &'m str, default: &'m str) {
        self.node.token = node;
        self.node.default_token = default;
        self.channel.end_fallback();
        self.sync.on_tokens(now);
    }

    /// Ends the wait after a failed sync with the catalog. For an application that knows that somebody looks for what was
    /// just registered.
    pub fn end_sync_pause(&mut self, now: Instant) {
        self.sync.end_pause(now);
        self.settle(now);
    }

    /// Sets whether the output of checks is discarded. The change takes effect with the next run of each check.
    pub fn discard_output(&mut self, discard: bool) {
        self.local.discards_output = discard;
    }

    /// Does what is due at `now`. It does no harm to call this early or often.
    pub fn handle_timeout(&mut self, now: Instant) {
        if let Some(gossip) = self.gossip() {
            (gossip.handle_timeout)(&mut self.pool, now);
        }
        self.on_problem_time(now);
        self.step_handshake(now);
        self.settle(now);
    }

    /// Handles a datagram. Gossip is decrypted in place. Invalid datagrams are dropped and counted.
    pub fn handle_datagram(&mut self, now: Instant, port: Port, from: SocketAddr, data: &mut [u8]) {
        match port {
            _ if self.is_remote() => {}
            Port::Gossip => self.pool.handle_datagram(now, from, data),
            Port::Dns => self.dns.take(now, from, data),
        }
        if core::mem::take(&mut self.pool.is_woken) {
            self.on_wake_up();
        }
        self.settle(now);
    }

    /// Handles an incoming connection. `None`: the driver must close it.
    pub fn handle_accept(&mut self, now: Instant, port: Port, from: SocketAddr) -> Option<StreamId> {
        self.now = now;
        match port {
            Port::Gossip => (self.gossip()?.handle_accept)(&mut self.pool, now, from),
            // DNS over TCP is only needed for long answers, and ours are always short.
            Port::Dns => None,
        }
    }

    /// Handles an event of a stream, and returns the number of bytes taken. If not all bytes were taken, offer the rest
    /// again after [`Output::Resume`].
    pub fn handle_stream(&mut self, now: Instant, id: StreamId, input: StreamInput<'_>) -> usize {
        if id.owner == Owner::Pool {
            let taken = self.gossip().map_or(0, |gossip| (gossip.handle_stream)(&mut self.pool, now, id, input));
            self.settle(now);
            return taken;
        }
        if let Some(slot) = self.streams.find(id) {
            match self.streams.get(slot).map(|entry| entry.usage) {
                Some(Usage::Rpc) => self.on_rpc_input(now, slot, input),
                Some(Usage::Check) if TCP => self.on_check_input(now, slot, input),
                Some(Usage::Watch) => self.on_watch_input(now, slot, input),
                Some(Usage::Check | Usage::Free | Usage::Closing) | None => {}
            }
        }
        self.settle(now);
        match input {
            StreamInput::Data(data) => data.len(),
            StreamInput::Open | StreamInput::Eof | StreamInput::Failed => 0,
        }
    }

    /// See [`Pool::explain`].
    pub fn explain(&mut self, id: StreamId, why: JoinError) {
        self.pool.explain(id, why);
    }

    /// Writes the next bytes to send on a stream into `out`, and returns their number. 0: there is nothing to send.
    pub fn fill_stream(&mut self, now: Instant, id: StreamId, out: &mut [u8]) -> usize {
        if id.owner == Owner::Pool {
            let filled = self.gossip().map_or(0, |gossip| (gossip.fill_stream)(&mut self.pool, now, id, out));
            self.settle(now);
            return filled;
        }
        let Some(slot) = self.streams.find(id) else { return 0 };
        let Some(entry) = self.streams.get_mut(slot) else { return 0 };
        match entry.usage {
            Usage::Rpc => self.session.fill(out),
            Usage::Watch => self.watch.fill(out),
            Usage::Check => match self.local.check_at(entry.index.into()).map(|check| check.job()) {
                // If another check has been registered in this slot meanwhile, its request must not be sent here.
                Some(CheckJob::Http(job))
                    if HTTP && self.local.generation_of(entry.index.into()) == entry.check_generation =>
                {
                    let filled = http::fill(&job, entry.sent as usize, out);
                    entry.sent += filled as u32;
                    filled
                }
                _ => 0,
            },
            Usage::Free | Usage::Closing => 0,
        }
    }

    /// Reports the result of an address look-up. An empty list means that there is no address.
    pub fn handle_resolved(&mut self, now: Instant, ticket: Ticket, addresses: &[IpAddr]) {
        if let Some(gossip) = self.gossip() {
            (gossip.handle_resolved)(&mut self.pool, now, ticket, addresses);
        }
        self.settle(now);
    }

    /// Reports the result of a check that the host ran, or the new state of a check that is never run
    /// ([`CheckKind::Static`](crate::local::CheckKind::Static)).
    pub fn handle_check(&mut self, now: Instant, id: CheckId, health: Health, output: &str) {
        let index = usize::from(id.slot);
        if self.local.live_check(index).is_some_and(|slot| slot.generation == id.generation) {
            self.check_run(now, index).on_host_report(health, output);
        }
        self.settle(now);
    }

    /// All members in any status. The local member comes first.
    pub fn members(&self) -> impl Iterator<Item = Member<'_>> {
        self.pool.members()
    }

    /// The gossip pool, for reading.
    pub fn pool(&self) -> &Pool<'m> {
        &self.pool
    }

    /// See [`Pool::ping`].
    pub fn ping(&mut self, name: &str) {
        self.pool.ping(name);
    }

    /// See [`Pool::suspect`].
    pub fn suspect(&mut self, now: Instant, name: &str) {
        self.pool.suspect(now, name);
    }

    /// See [`Pool::hold_keys`].
    pub fn hold_keys(&mut self) {
        self.pool.hold_keys();
    }

    /// See [`Pool::freeze_keys`].
    #[cfg(feature = "watch")]
    pub fn freeze_keys(&mut self) {
        self.pool.freeze_keys();
    }

    /// See [`Pool::admit_only`].
    pub fn admit_only(&mut self, networks: &'m [Network]) {
        self.pool.admit_only(networks);
    }

    /// See [`Pool::keys_kept`].
    pub fn keys_kept(&mut self, kept: Result<(), &str>) {
        self.pool.keys_kept(kept);
    }

    /// The services and checks, for reading.
    pub fn local(&self) -> &Local<'m> {
        &self.local
    }

    /// Lends memory for an index of the services and checks. With it, a change takes about the same time however many of
    /// them there are. It is worth its memory from some hundred entries on.
    ///
    /// # Errors
    /// [`ConfigError::Region`]: something has been registered already, or a table has more than
    /// [`LocalIndex::SLOTS`](crate::local::LocalIndex::SLOTS) slots.
    #[cfg(feature = "index")]
    pub fn index_local(&mut self, memory: &'m mut crate::local::LocalIndex) -> Result<(), ConfigError> {
        self.local.use_index(memory).then_some(()).ok_or(ConfigError::Region("index"))
    }

    /// Takes one of the [`Local::reaped_services`] from before a restart, so that the servers still learn why it is gone. Call
    /// this before the first sync, and after registering the services.
    #[cfg(feature = "reasons")]
    pub fn restore_reaped(&mut self, id: &str) {
        if self.channel.is_off() {
            self.local.restore_reaped(id);
        }
    }

    /// Tells the servers that a service which is not registered here is no longer wanted, so that it does not count as lost.
    /// For example, its definition was deleted while the agent was stopped.
    #[cfg(feature = "reasons")]
    pub fn retire_service(&mut self, now: Instant, id: &str) {
        if self.channel.is_off() {
            self.local.retire(id);
            self.settle(now);
        }
    }

    /// Whether the agent itself has deregistered a service since the last call, because a check was critical for longer
    /// than its `deregister_critical_after`.
    pub fn take_reaped(&mut self) -> bool {
        core::mem::take(&mut self.local.reaped)
    }

    /// The ID of the check called `name`, for [`Agent::handle_check`]. It is valid until the check is registered again.
    pub fn check_id(&mut self, name: &str) -> Option<CheckId> {
        let index = self.local.check_index(name)?;
        let generation = self.local.live_check(index)?.generation;
        Some(CheckId { slot: index as u16, generation })
    }

    /// Makes the next run of the check called `name` begin at `latest`, unless it begins earlier anyway. For a check
    /// whose state is older than its registration, for example because the application has stored it over a restart.
    /// The run after that one begins at a random point of the interval. Checks that never run, and TTL checks, stay as
    /// they are.
    pub fn run_check_by(&mut self, now: Instant, name: &str, latest: Instant) {
        if let Some(index) = self.local.check_index(name) {
            self.local.hasten(index, latest);
            self.settle(now);
        }
    }

    /// Like [`Agent::run_check_by`], for all checks that have not run yet. Otherwise, a first run may be a whole interval away.
    pub fn run_new_checks_by(&mut self, now: Instant, latest: Instant) {
        self.local.hasten_first_runs(latest);
        self.settle(now);
    }

    /// Makes the TTL check called `name` expire now. For a report that the application has stored over a restart. Its
    /// service is deregistered no sooner than without this call, because its owner may still report in time. Other checks,
    /// and expired ones, stay as they are.
    pub fn expire_ttl(&mut self, now: Instant, name: &str) {
        let Some(index) = self.local.check_index(name) else { return };
        let expiry = self.local.check_at(index).and_then(|check| check.expires_at());
        let Some(regular_expiry) = expiry.filter(|expiry| *expiry > now) else { return };
        self.local.schedule(index, now);
        self.settle(now);
        self.local.count_critical_from(index, regular_expiry);
    }

    /// Makes the check called `name` a warning after this many failed runs in a row, until there are enough of them for
    /// its `failures_before_critical`. 0 turns that off, and so does a new registration of the check. An unknown name
    /// has no effect.
    pub fn set_failures_before_warning(&mut self, name: &str, failures: u8) {
        if let Some(check) = self.local.check_index(name).and_then(|index| self.local.live_check(index)) {
            check.failures_before_warning = failures;
        }
    }

    /// Counters.
    pub fn stats(&self) -> Stats {
        Stats { pool: self.pool.stats(), queries_dropped: self.dns.dropped, ..self.stats }
    }

    /// Called after every input: does what is due, and starts the next calls.
    fn settle(&mut self, now: Instant) {
        self.now = self.now.max(now);
        let now = self.now;
        self.dns.on_timeout(now);
        while let Some(index) = self.local.due_check(now) {
            self.on_check_due(now, index);
        }
        if TCP {
            self.close_orphans();
            self.connect_checks(now);
        }
        let arrival = self.session.on_timeout(now);
        self.on_arrival(now, arrival);
        #[cfg(feature = "ordering")]
        self.withdraw_outdated_write(now);
        if self.is_remote() {
            self.next_heartbeat(now);
        }
        self.next_call(now);
        self.next_watch(now);
    }
}
