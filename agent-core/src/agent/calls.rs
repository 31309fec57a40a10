//! Calls to servers: which call comes next, its connection and its answer.

use super::{
    Agent, StreamInput,
    streams::{StreamOutput, Usage},
};
use crate::{
    config::Config,
    local::{
        Local,
        sync::{Identity, Sync},
    },
    net::IpAddr,
    pool::Member,
    rpc::{Arrival, Task, rpc_address},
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
                let us = identity(self.config, &self.node, self.pool.own_address().ip());
                let (sync, local, dns, watch) = (&mut self.sync, &mut self.local, &mut self.dns, &mut self.watch);
                self.session.on_data(now, data, &mut |task, item, _| match task {
                    Task::Sync(_) => sync.on_item(item, &us, local),
                    Task::LookUp(index) => dns.on_item(index, item),
                    Task::Watch => watch.on_polled_item(item),
                    Task::Coordinate => {}
                })
            }
            StreamInput::Eof | StreamInput::Failed => self.session.on_end(),
        };
        match (input, self.session.stream) {
            (StreamInput::Failed, _) => self.streams.forget(slot),
            (_, None) => self.streams.close(slot),
            (_, Some(_)) => {}
        }
        self.on_arrival(now, arrival);
    }

    pub(super) fn on_arrival(&mut self, now: Instant, arrival: Arrival) {
        let members = self.pool.size();
        match arrival {
            Arrival::Nothing => {}
            Arrival::Closed => self.drop_connection(),
            Arrival::Again => self.connect(now),
            Arrival::Answered(task) => {
                self.stats.calls = self.stats.calls.wrapping_add(1);
                let error = self.session.error();
                match task {
                    Task::Sync(call) => {
                        self.sync.on_reply(now, &mut self.rng, members, call, error, &mut self.local);
                    }
                    Task::LookUp(index) => self.dns.on_end(now, index, Some(error)),
                    Task::Watch => self.on_poll_end(now, true),
                    Task::Coordinate => {}
                }
                self.dns.unblock();
            }
            Arrival::Failed(task) => {
                self.stats.calls_failed = self.stats.calls_failed.wrapping_add(1);
                if matches!(task, Task::Sync(_)) {
                    warn!(
                        "the catalog is not up to date: the server {} does not answer",
                        crate::wire::ip::text(self.session.server.ip()).as_str()
                    );
                }
                self.servers.on_failure(self.session.server);
                self.drop_connection();
                self.on_call_lost(now, task);
            }
        }
    }

    /// The call for `task` has failed.
    fn on_call_lost(&mut self, now: Instant, task: Task) {
        match task {
            Task::Sync(_) => self.sync.on_failure(now, &mut self.rng, self.pool.size(), &mut self.local),
            Task::LookUp(index) => self.dns.on_end(now, index, None),
            Task::Watch => self.on_poll_end(now, false),
            Task::Coordinate => {}
        }
        self.dns.unblock();
    }

    /// Closes the connection to the server.
    pub(super) fn drop_connection(&mut self) {
        if let Some(slot) = self.streams.of_rpc() {
            self.streams.close(slot);
        }
    }

    /// Whether this agent calls servers and is not leaving.
    pub(super) fn may_call(&self) -> bool {
        self.config.sync && !self.pool.is_leaving()
    }

    pub(super) fn has_server(&self) -> bool {
        let callable = |member: Member<'_>| rpc_address(&member, self.config.datacenter).is_some();
        self.session.is_open() || self.pool.members().any(callable)
    }

    /// Starts the next call if no other call is in progress.
    pub(super) fn next_call(&mut self, now: Instant) {
        if !self.session.is_free() || !self.may_call() || now < self.call_after {
            return;
        }
        if !self.has_server() {
            self.call_after = now + NO_SERVER;
            return;
        }
        let members = self.pool.size();
        if let Some(call) = self.sync.next(now, &mut self.rng, members, &mut self.local) {
            let us = identity(self.config, &self.node, self.pool.own_address().ip());
            let method = self.sync.method(call);
            self.call(Task::Sync(call), method, &|w, sync, local| sync.emit(w, call, &us, local));
        } else if COORDINATES && now >= self.coordinate_due {
            let interval = COORDINATE.max(Duration::from_secs(members as u64 / COORDINATES_PER_SECOND));
            self.coordinate_due = now + interval + self.rng.up_to(interval);
            let coordinate = *self.pool.coordinate();
            let (scope, name) =
                (identity(self.config, &self.node, self.pool.own_address().ip()).scope(""), self.config.pool.name);
            self.call(Task::Coordinate, Method::CoordinateUpdate, &|w, _, _| {
                request::coordinate(w, &scope, name, &coordinate);
            });
        }
    }

    /// Writes a call, and sends it or opens a connection for it.
    pub(super) fn call(&mut self, task: Task, method: Method, emit: &dyn Fn(&mut Writer<'_>, &Sync, &mut Local<'_>)) {
        let now = self.now;
        let (seq, buffer) = self.session.request_buffer();
        let mut w = Writer::new(buffer);
        request::header(&mut w, seq, method);
        emit(&mut w, &self.sync, &mut self.local);
        // The call should always fit: the length of records is checked when they are registered (see `overhead`), and
        // all other calls are short.
        let Some(len) = w.finish() else { return self.on_call_lost(now, task) };
        self.session.begin(now, task, len);
        match self.session.stream {
            Some(slot) if self.session.is_open() => self.streams.queue(slot, StreamOutput::Writable),
            _ => self.connect(now),
        }
    }

    /// Opens a connection for the call that is waiting.
    pub(super) fn connect(&mut self, now: Instant) {
        self.drop_connection();
        let server = self.servers.choose(now, &mut self.rng, self.config.datacenter, self.pool.members());
        let slot = server.and_then(|_| self.streams.open(Usage::Rpc, 0));
        match (server, slot) {
            (Some(server), Some(slot)) => {
                self.session.connecting(now, server, slot);
                self.streams.queue(slot, StreamOutput::Connect);
            }
            _ => {
                self.call_after = now + NO_SERVER;
                if let Arrival::Failed(task) = self.session.close() {
                    self.on_call_lost(now, task);
                }
            }
        }
    }
}

/// The catalog entry of this node.
pub(super) fn identity<'a>(config: &'a Config<'_>, node: &NodeSettings<'a>, ip: IpAddr) -> Identity<'a> {
    Identity {
        node: request::Node {
            id: config.node_id,
            name: config.pool.name,
            address: ip,
            tagged_addresses: config.tagged_addresses,
            meta: node.meta,
        },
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
    let us = identity(config, &NodeSettings::new(config), config.pool.advertise.ip());
    let fixed = Writer::measure(|w| {
        request::header(w, u64::MAX, Method::Register);
        request::register(w, &us.scope(""), &us.node, false, &[], &mut core::iter::empty());
    });
    // The address may become longer, and a service may have a token of its own.
    fixed + 48 + 64
}
