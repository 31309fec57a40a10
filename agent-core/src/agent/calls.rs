//! Calls to servers: their connection and their answers. `turns.rs` decides whose call comes next.

use super::{
    Agent, StreamInput, SyncProblem,
    streams::{StreamOutput, Usage},
};
use crate::{
    config::Config,
    local::{
        Local,
        sync::{Call, Identity, Sync},
    },
    net::IpAddr,
    rpc::{Arrival, Candidate, ChannelMode, Failure, Task},
    rpc_error::ErrorKind,
    serf::coordinate::COORDINATES,
    time::{Duration, Instant},
    wire::{
        msgpack::Writer,
        rpc::{Method, request},
    },
};

/// If there is no server, or no free connection slot, the next call is tried after this time.
const NO_SERVER: Duration = Duration::from_secs(1);
/// Minimum interval of coordinate updates. A random time of up to the same length is added.
pub(super) const COORDINATE: Duration = Duration::from_secs(15);
/// In a large cluster the interval grows, so that the servers get at most 64 updates per second.
const COORDINATES_PER_SECOND: u64 = 64;

/// Writes the arguments of a call.
type Emit<'a> = &'a dyn Fn(&mut Writer<'_>, &Sync, &mut Local<'_>);

/// What the configuration says about this node, with all later changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeSettings<'m> {
    /// See [`Agent::set_meta`].
    pub meta: &'m [(&'m str, &'m str)],
    /// See [`Agent::set_tokens`].
    pub token: &'m str,
    pub default_token: &'m str,
}

impl<'m> NodeSettings<'m> {
    pub fn new(config: &Config<'m>) -> Self {
        NodeSettings { meta: config.meta, token: config.token, default_token: config.token }
    }
}

impl Agent<'_> {
    pub(super) fn on_rpc_input(&mut self, now: Instant, slot: u16, input: StreamInput<'_>) {
        if self.session.stream != Some(slot) {
            return self.streams.close(slot);
        }
        let arrival = match input {
            StreamInput::Open => {
                self.session.on_open(now);
                self.streams.queue(slot, StreamOutput::Writable);
                Arrival::Nothing
            }
            StreamInput::Data(data) => {
                let meta = self.extra_meta.with(self.node.meta);
                let node = NodeSettings { meta: &meta, ..self.node };
                let reports = self.reports.pairs();
                let us = identity(self.config, &node, &reports, self.pool.own_address().ip());
                let (sync, local, dns, watch) = (&mut self.sync, &mut self.local, &mut self.dns, &mut self.watch);
                self.session.on_data(now, data, &mut |task, item, _| match task {
                    Task::Sync(_) => sync.on_item(item, &us, local),
                    Task::LookUp(index) => dns.on_item(index, item),
                    Task::Watch => watch.on_polled_item(item),
                    Task::Coordinate | Task::Heartbeat | Task::Poll => {}
                })
            }
            StreamInput::Eof | StreamInput::Failed => {
                let was_idle = self.session.is_free();
                let arrival = if self.control.is_answering { self.session.close() } else { self.session.on_end() };
                // A server closes the channel when the token is no longer valid. The next sync finds that out.
                if self.session.is_encrypted && !self.is_remote() && (was_idle || matches!(arrival, Arrival::Again)) {
                    self.sync.on_server_joined(now, &mut self.rng, self.pool.size());
                }
                arrival
            }
        };
        match (input, self.session.stream) {
            (StreamInput::Failed, _) => self.streams.forget(slot),
            (_, None) => self.streams.close(slot),
            (_, Some(_)) => {}
        }
        self.on_arrival(now, arrival);
    }

    pub(super) fn on_arrival(&mut self, now: Instant, arrival: Arrival) {
        if self.is_remote() && self.on_remote_arrival(now, arrival) {
            return;
        }
        match arrival {
            Arrival::Nothing => {}
            Arrival::Closed => self.drop_connection(),
            Arrival::Again => self.connect(now),
            Arrival::Refused(refusal) if self.channel.on_refusal(refusal, now + self.config.sync_interval) => {
                self.connect(now);
            }
            Arrival::Refused(refusal) => {
                let arrival = self.session.fail(Failure::Refused(refusal));
                self.on_arrival(now, arrival);
            }
            Arrival::Answered(task) => {
                self.stats.calls = self.stats.calls.wrapping_add(1);
                let error = self.session.error();
                match task {
                    Task::Sync(call) => self.on_sync_reply(now, call),
                    Task::LookUp(index) => self.dns.on_end(now, index, Some(error)),
                    Task::Watch => self.on_poll_end(now, true),
                    Task::Poll => self.on_polled(now, self.session.index()),
                    Task::Coordinate | Task::Heartbeat => {}
                }
            }
            Arrival::Failed(task, failure) => {
                self.stats.calls_failed = self.stats.calls_failed.wrapping_add(1);
                let problem = self.explain_failure(failure);
                if matches!(task, Task::Sync(_)) {
                    self.sync.set_problem(problem);
                    self.note_problem(now, Some(problem));
                    warn!(
                        "the catalog is not up to date: the server {} {}",
                        crate::wire::ip::text(self.session.server.address.ip()).as_str(),
                        match problem {
                            SyncProblem::NoServer => "does not answer",
                            SyncProblem::TokenRefused => "refuses the token",
                            _ => "refuses the connection",
                        }
                    );
                }
                if self.session.is_encrypted {
                    // Each handshake computes for a long time, so DNS queries must not cause one after the other.
                    self.call_after = now + NO_SERVER;
                }
                self.servers.on_failure(self.session.server.address);
                self.drop_connection();
                self.on_call_lost(now, task);
            }
        }
    }

    fn on_sync_reply(&mut self, now: Instant, call: Call) {
        if matches!(call, Call::Node | Call::Push(_)) {
            self.sync.on_create_index(self.session.index() as u32, &mut self.local);
        }
        let error = self.session.error();
        self.sync.on_reply(now, &mut self.rng, self.pool.size(), call, error, &mut self.local);
        // The server may be cut off from the others. A remote agent leaves it when a heartbeat fails.
        if matches!(ErrorKind::of(error), ErrorKind::NoLeader | ErrorKind::LeaderUnreachable) && !self.is_remote() {
            self.servers.on_failure(self.session.server.address);
            self.session.close();
            self.drop_connection();
        }
    }

    /// The call for `task` has failed.
    pub(super) fn on_call_lost(&mut self, now: Instant, task: Task) {
        match task {
            Task::Sync(_) => self.sync.on_failure(now, &mut self.rng, self.pool.size(), &mut self.local),
            Task::LookUp(index) => self.dns.on_end(now, index, None),
            Task::Watch => self.on_poll_end(now, false),
            Task::Poll => self.on_polled(now, 0),
            Task::Coordinate | Task::Heartbeat => {}
        }
    }

    /// Closes the connection to the server.
    pub(super) fn drop_connection(&mut self) {
        self.control.unanswered = 0;
        if let Some(slot) = self.streams.of_rpc() {
            self.streams.close(slot);
        }
    }

    /// Whether this agent calls servers and is not leaving.
    pub(super) fn may_call(&self) -> bool {
        if self.is_remote() { self.remote.may_call() } else { self.config.sync && !self.pool.is_leaving() }
    }

    pub(super) fn has_server(&self) -> bool {
        if self.is_remote() {
            return self.remote.may_call();
        }
        let backs_off = self.session.is_encrypted && !self.session.is_open() && self.now < self.call_after;
        !backs_off && self.missing_server().is_none()
    }

    /// A live server of our datacenter, with the encrypted channel if one has it. A remote agent knows none.
    pub(super) fn known_server(&self) -> Option<Candidate> {
        (self.gossip()?.best_candidate)(self)
    }

    pub(super) fn best_candidate(&self) -> Option<Candidate> {
        let wants_channel = self.channel.mode(self.now, self.node.token) != ChannelMode::Off;
        let mut best = None;
        for server in self.pool.members().filter_map(|member| Candidate::of(&member, self.config.datacenter)) {
            best = Some(server);
            if server.has_channel || !wants_channel {
                break;
            }
        }
        best
    }

    /// The server for the next connection.
    pub(super) fn choose_server(&mut self, now: Instant) -> Option<Candidate> {
        match self.gossip() {
            Some(gossip) => (gossip.choose_member)(self, now),
            // Its address is `remote_target`, which may be a host name.
            None => Some(Candidate { has_channel: true, ..Candidate::NONE }),
        }
    }

    pub(super) fn choose_member(&mut self, now: Instant) -> Option<Candidate> {
        let mode = self.channel.mode(now, self.node.token);
        self.servers.choose(now, &mut self.rng, self.config.datacenter, mode, self.pool.members())
    }

    /// Delays all calls if there is no server. Otherwise notes how the last sync has ended.
    pub(super) fn look_for_server(&mut self, now: Instant) {
        if !self.session.is_free() || !self.may_call() || now < self.call_after {
            return;
        }
        if let Some(problem) = self.missing_server() {
            self.call_after = now + NO_SERVER;
            self.note_problem(now, Some(problem));
        } else if now < self.sync.due(&self.local, now) {
            self.note_problem(now, self.sync.problem());
        }
    }

    /// Makes the next call of anti-entropy, or ends its round.
    pub(super) fn call_for_sync(&mut self, now: Instant) {
        let Some(call) = self.sync.next(now, &mut self.rng, self.pool.size(), &mut self.local) else {
            return self.note_problem(now, self.sync.problem());
        };
        let (extra, reports) = (self.extra_meta, self.reports);
        let (meta, reports) = (extra.with(self.node.meta), reports.pairs());
        let node = NodeSettings { meta: &meta, ..self.node };
        let mut us = identity(self.config, &node, &reports, self.pool.own_address().ip());
        if self.is_remote() && call != Call::Node {
            // Only a heartbeat can create a remote board's node, so the metadata would be useless traffic.
            (us.node.meta, us.more_meta) = (&[], &[]);
        }
        let method = self.sync.method(call);
        self.call(Task::Sync(call), method, &|w, sync, local| sync.emit(w, call, &us, local));
        #[cfg(feature = "ordering")]
        self.follow_write(now, call);
    }

    pub(super) fn send_coordinate(&mut self, now: Instant) {
        if !COORDINATES {
            return;
        }
        let interval = COORDINATE.max(Duration::from_secs(self.pool.size() as u64 / COORDINATES_PER_SECOND));
        self.coordinate_due = now + interval + self.rng.up_to(interval);
        let coordinate = *self.pool.coordinate();
        let (scope, name) =
            (identity(self.config, &self.node, &[], self.pool.own_address().ip()).scope(""), self.config.pool.name);
        self.call(Task::Coordinate, Method::CoordinateUpdate, &|w, _, _| {
            request::coordinate(w, &scope, name, &coordinate);
        });
    }

    /// Writes a call, and sends it or opens a connection for it.
    pub(super) fn call(&mut self, task: Task, method: Method, emit: Emit<'_>) {
        self.call_named(task, method.name(), emit);
    }

    /// Like [`Agent::call`], also for the methods that only Lictor has.
    pub(super) fn call_named(&mut self, task: Task, method: &str, emit: Emit<'_>) {
        let now = self.now;
        #[cfg(feature = "ordering")]
        let run = self.run_of(task);
        let (seq, buffer) = self.session.request_buffer();
        let mut w = Writer::new(buffer);
        request::header_named(&mut w, seq, method);
        #[cfg(feature = "ordering")]
        let arguments = w.len();
        emit(&mut w, &self.sync, &mut self.local);
        #[cfg(feature = "ordering")]
        if let Some(run) = run {
            request::add_sequence(&mut w, arguments, run | seq);
        }
        // The call should always fit: the length of records is checked when they are registered (see `overhead`), and
        // all other calls are short. Only the reports about the network have no room of their own.
        let Some(len) = w.finish() else {
            self.reports.forget_one();
            return self.on_call_lost(now, task);
        };
        self.session.begin(now, task, len);
        let is_usable = self.session.is_open() && (self.session.is_encrypted || !self.may_upgrade(now));
        match self.session.stream {
            Some(slot) if is_usable => self.streams.queue(slot, StreamOutput::Writable),
            _ => self.connect(now),
        }
    }

    /// Opens a connection for the call that is waiting.
    pub(super) fn connect(&mut self, now: Instant) {
        self.drop_connection();
        let server = self.choose_server(now);
        let slot = server.and_then(|_| self.streams.open(Usage::Rpc, 0));
        match (server, slot) {
            (Some(server), Some(slot)) => {
                self.session.connecting(now + self.dial_timeout(), server, self.encrypts(now, &server), slot);
                self.streams.queue(slot, StreamOutput::Connect);
            }
            _ => {
                self.call_after = now + NO_SERVER;
                if let Arrival::Failed(task, _) = self.session.close() {
                    self.on_call_lost(now, task);
                }
            }
        }
    }
}

/// The catalog entry of this node. `more_meta` is the node metadata that `node` lacks.
#[inline(never)] // has four callers
pub(super) fn identity<'a>(
    config: &'a Config<'_>,
    node: &NodeSettings<'a>,
    more_meta: &'a [(&'a str, &'a str)],
    ip: IpAddr,
) -> Identity<'a> {
    Identity {
        node: request::Node {
            id: config.node_id,
            name: config.pool.name,
            address: ip,
            tagged_addresses: config.tagged_addresses,
            meta: node.meta,
        },
        more_meta,
        datacenter: config.datacenter,
        token: node.token,
        default_token: node.default_token,
    }
}

/// Maximum length of a service or check record, so that a call with it fits into `request`.
pub(super) fn record_limit(config: &Config<'_>, request: &[u8]) -> usize {
    request.len().saturating_sub(overhead(config))
}

/// Maximum length of a call without its service or check record.
fn overhead(config: &Config<'_>) -> usize {
    // The reports are only sent in calls without a record.
    let us = identity(config, &NodeSettings::new(config), &[], config.pool.advertise.ip());
    let fixed = Writer::measure(|w| {
        request::header(w, u64::MAX, Method::Register);
        request::register(w, &us.scope(""), &us.node, false, &[], &mut core::iter::empty());
    });
    // The address may become longer, and a service may have a token of its own.
    fixed + 48 + 64
}
