//! Anti-entropy: what differs from the catalog, and which call comes next (rpc.md §7).
//!
//! ```text
//! rest ──due──► services ──► checks ──► node ──► push … push ──► rest        full sync
//!   └──a change───────────────────────► node ──► push … push ──► rest        partial sync
//! ```
//!
//! A sync is one round: it visits each slot once, and goes on after a call that has failed. What changes behind it waits
//! for the next round, so no entry can hold back another one.
//!
//! While the reply to a read arrives, the digest of each record is compared with that of our entry, so no copy of the
//! catalog is stored. The agent sends the calls and reports the results with [`Sync::on_reply`] or
//! [`Sync::on_failure`]. Only one call is under way at a time.

use super::{
    CHECK, Key, Local, NEVER, SERVICE, SPARE, id_key, log_lines,
    register::RESERVED,
    slot::{alone, flag, text},
};
use crate::{
    api::SyncProblem,
    rand::Rng,
    rpc_error::ErrorKind,
    time::{Duration, Instant},
    wire::{
        msgpack::Writer,
        rpc::{
            Item, Method, node_digest,
            request::{self, NodeFields},
        },
    },
};

/// Wait after a failure: 15 s, plus a random time of up to 15 s times [`scale`].
const RETRY: Duration = Duration::from_secs(15);
/// The same for the first call without an answer since a sync has succeeded: usually a packet was lost, or one server is
/// down. If all servers are down or overloaded, this adds only one call per agent.
const FIRST_RETRY: Duration = Duration::from_millis(1500);
/// The same while the servers answer that they cannot write, which usually ends with an election.
const UNAVAILABLE_RETRY: Duration = Duration::from_secs(5);
/// Longest wait for a full sync after a server joined: 3 s times [`scale`].
const SERVER_JOINED: Duration = Duration::from_secs(3);

/// A key after those of all slots.
const LAST: Key = Key::MAX;

/// One call of anti-entropy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    /// Reads this node's services from the catalog.
    Services,
    /// Reads this node's checks from the catalog.
    Checks,
    /// Registers only the node's own fields.
    Node,
    /// Registers a service with its checks, or one check.
    Push(Key),
    /// Removes a service or check.
    Drop(Key),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Rest,
    Services,
    Checks,
    Node,
    /// The slots from this key on have not had their turn.
    Push(Key),
}

/// Our node as it should be in the catalog, and the tokens for the calls that register it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity<'a> {
    pub(crate) node: request::Node<'a>,
    /// The node metadata that `node` lacks.
    pub(crate) more_meta: &'a [(&'a str, &'a str)],
    pub(crate) datacenter: &'a str,
    /// Token for calls about the node itself.
    pub(crate) token: &'a str,
    /// Token for services and checks that have none of their own.
    pub(crate) default_token: &'a str,
}

impl<'a> Identity<'a> {
    /// Our datacenter with `token`, or with the node's token if `token` is empty.
    pub(crate) fn scope<'t>(&self, token: &'t str) -> request::Scope<'t>
    where
        'a: 't,
    {
        request::Scope { datacenter: self.datacenter, token: if token.is_empty() { self.token } else { token } }
    }

    /// The scope for a service or check: our datacenter with `token`, or with the default token if `token` is empty.
    fn scope_of<'t>(&self, token: &'t str) -> request::Scope<'t>
    where
        'a: 't,
    {
        request::Scope { datacenter: self.datacenter, token: if token.is_empty() { self.default_token } else { token } }
    }
}

/// The state of anti-entropy.
#[derive(Debug)]
pub(crate) struct Sync {
    /// Least time between full syncs. A random time of up to the same length times [`scale`] is added to it.
    every: Duration,
    step: Step,
    full_due: Instant,
    /// After a failure, no call is made before this time.
    not_before: Instant,
    /// [`FIRST_RETRY`] is used up.
    has_retried: bool,
    /// A call of the sync under way has failed, so its end does not end the problem.
    has_failed: bool,
    /// Why the servers have refused an entry in the sync under way. Its flags do not show that if it has changed since.
    refusal: Option<SyncProblem>,
    /// The catalog has the current fields of our node.
    node_in_sync: bool,
    /// The catalog has an old address or old metadata of our node. A read cannot tell, because addresses are not
    /// compared.
    moved: bool,
    /// The address or metadata changed after the call under way had begun, so that call carries the old fields.
    moved_since: bool,
    /// The full sync under way has seen our node.
    node_seen: bool,
    /// The catalog has been read since the start. Only then do partial syncs make sense.
    started: bool,
    /// The servers are too old for Catalog.NodeServiceList.
    old_servers: bool,
    /// The sync under way is a full one.
    full: bool,
    /// The sync under way has removed an entry from the catalog, and its slot is free again. If there was no slot for
    /// other entries that must be removed, the next full sync follows at once.
    dropped: bool,
    /// The low bits of the index at which the catalog has created our node, or 0 until a server has sent it.
    create_index: u32,
    /// A follower may answer the next reads. If it lags behind, it still lists the entries of a deleted node.
    allows_stale: bool,
    /// A denial suggests that the catalog has lost the node with all its entries, so a full sync must follow.
    may_be_lost: bool,
    /// Such a full sync does not begin before this time, because it might get the same reply again.
    repair_after: Instant,
    /// When entries that the server refused are tried again.
    held_until: Instant,
    /// Why the servers last refused a call for lack of rights.
    denial: SyncProblem,
    /// The servers have refused the node's own fields for lack of rights.
    node_denied: bool,
    /// Why the last sync has left the catalog out of date.
    problem: Option<SyncProblem>,
}

/// Factor for random waits, by which large clusters spread their load: 1 up to 128 members, and 1 more for every
/// doubling.
pub(crate) fn scale(members: usize) -> u64 {
    match members {
        0..=128 => 1,
        _ => u64::from((members - 1).ilog2() + 1 - 7) + 1,
    }
}

/// A random time of up to `span` times [`scale`].
#[inline(never)] // has 64-bit products and three callers
fn some_of(span: Duration, rng: &mut Rng, members: usize) -> Duration {
    rng.up_to(span.saturating_mul(scale(members)))
}

/// When to try again after a failure at `now`.
fn retry_at(now: Instant, least: Duration, rng: &mut Rng, members: usize) -> Instant {
    now + least + some_of(least, rng, members)
}

impl Sync {
    /// The first full sync is due at `now`.
    pub(crate) fn new(now: Instant, every: Duration) -> Self {
        Sync {
            every,
            step: Step::Rest,
            full_due: now,
            not_before: now,
            has_retried: false,
            has_failed: false,
            refusal: None,
            node_in_sync: false,
            moved: false,
            moved_since: false,
            node_seen: false,
            started: false,
            old_servers: false,
            full: false,
            dropped: false,
            create_index: 0,
            allows_stale: true,
            may_be_lost: false,
            repair_after: Instant::ZERO,
            held_until: NEVER,
            denial: SyncProblem::Denied,
            node_denied: false,
            problem: None,
        }
    }

    /// Why the last sync that has ended has left the catalog out of date.
    pub(crate) fn problem(&self) -> Option<SyncProblem> {
        self.problem
    }

    /// Whether the catalog has been read since the start.
    pub(crate) fn has_started(&self) -> bool {
        self.started
    }

    /// Notes why a call has failed.
    pub(crate) fn set_problem(&mut self, problem: SyncProblem) {
        self.problem = Some(problem);
    }

    /// When [`Sync::next`] has a call to make.
    pub(crate) fn due(&self, local: &Local<'_>, now: Instant) -> Instant {
        let at_once = self.step != Step::Rest || (self.started && local.dirty);
        let wanted = if at_once { now } else { self.held_until.min(self.full_due) };
        wanted.max(self.not_before)
    }

    /// A server joined or became the leader. Its catalog may differ from what we have read, so a full sync follows
    /// soon.
    pub(crate) fn on_server_joined(&mut self, now: Instant, rng: &mut Rng, members: usize) {
        let wait = some_of(SERVER_JOINED, rng, members);
        self.full_due = self.full_due.min(now + wait);
        self.not_before = self.not_before.min(now + wait);
    }

    /// The next full sync begins at `latest`, unless it begins earlier anyway.
    pub(crate) fn hasten(&mut self, latest: Instant) {
        self.full_due = self.full_due.min(latest);
    }

    /// The application asks for a full sync now.
    pub(crate) fn on_command(&mut self, now: Instant) {
        self.full_due = now;
        self.not_before = now;
        // If a full sync is under way, it began too early to count for this one, which must still follow.
        self.full = false;
    }

    /// Takes the `CreateIndex` of our node from the reply to a registration, before [`Sync::on_reply`]. If it is another one
    /// than before, the node was deleted or restored in between (rpc.md §7). It is 0 if the server sends none.
    pub(crate) fn on_create_index(&mut self, index: u32, local: &mut Local<'_>) {
        if index == 0 || index == self.create_index {
            return;
        }
        let is_first = core::mem::replace(&mut self.create_index, index) == 0;
        // The first index cannot be compared, so it counts as another one, unless this sync began with a read.
        if !is_first || !self.full {
            self.allows_stale = false;
            (local.revived, local.dirty) = (true, true);
        }
    }

    /// The next call need not wait any longer after a failure.
    pub(crate) fn end_pause(&mut self, now: Instant) {
        self.not_before = self.not_before.min(now);
    }

    /// We have other tokens: what was refused may be allowed now.
    pub(crate) fn on_tokens(&mut self, now: Instant) {
        self.held_until = self.held_until.min(now);
        self.on_command(now);
    }

    /// We have another address, or other metadata.
    pub(crate) fn on_moved(&mut self, now: Instant, local: &mut Local<'_>) {
        self.moved = true;
        self.moved_since = true;
        self.node_in_sync = false;
        self.not_before = now;
        local.dirty = true;
    }

    /// Returns the call to make now, if there is one.
    pub(crate) fn next(&mut self, now: Instant, rng: &mut Rng, members: usize, local: &mut Local<'_>) -> Option<Call> {
        if now < self.due(local, now) {
            return None;
        }
        if self.step == Step::Rest {
            self.full = !self.started || self.full_due <= now || local.revived;
            self.step = if self.full { Step::Services } else { Step::Node };
            (self.has_failed, self.refusal) = (false, None);
            if self.held_until <= now {
                self.held_until = NEVER;
                local.clear_flags(flag::HELD);
            }
            if self.full {
                if core::mem::take(&mut self.may_be_lost) {
                    self.repair_after = now + RETRY;
                }
                self.node_seen = false;
                self.dropped = false;
                local.revived = false;
                local.strays_left = false;
                local.clear_flags(flag::SEEN);
            }
            local.dirty = false;
        }
        let from = match self.step {
            Step::Services => return Some(Call::Services),
            Step::Checks => return Some(Call::Checks),
            // The node's fields come first, because its metadata decides who may see its services.
            Step::Node if !self.node_in_sync => {
                self.moved_since = false;
                return Some(Call::Node);
            }
            Step::Node | Step::Rest => SERVICE,
            Step::Push(from) => from,
        };
        // The removal of a service may have failed in this round. The next round repeats it before those of checks.
        #[cfg(feature = "reasons")]
        let from = if self.has_failed { local.skip_removals_of_checks(from) } else { from };
        if let Some(key) = local.next_pending(from) {
            self.step = Step::Push(key + 1);
            return Some(if local.flags_of(key) & flag::DELETED == 0 { Call::Push(key) } else { Call::Drop(key) });
        }
        if from != LAST && !local.spare.is_empty() {
            self.step = Step::Push(LAST);
            return Some(Call::Drop(SPARE | local.spare_kind));
        }
        self.finish(now, rng, members, local);
        None
    }

    fn finish(&mut self, now: Instant, rng: &mut Rng, members: usize, local: &mut Local<'_>) {
        self.step = Step::Rest;
        self.has_retried &= self.has_failed;
        if self.node_denied || local.has_denied() {
            self.problem = Some(self.denial);
        } else if local.has_marked(flag::HELD) {
            self.problem = Some(SyncProblem::Rejected);
        } else if !self.has_failed {
            self.problem = self.refusal;
        }
        if self.full {
            self.full_due = now + self.every + some_of(self.every, rng, members);
        }
        if self.may_be_lost {
            self.hasten(self.repair_after);
        }
        if local.strays_left && self.dropped {
            self.full_due = now;
        }
    }

    /// Makes no call before `until`, because one has failed. The next round repeats that call.
    fn pause(&mut self, until: Instant, local: &mut Local<'_>) {
        self.not_before = until;
        self.has_failed = true;
        local.dirty = true;
        self.step = match self.step {
            Step::Push(_) => return,
            // Changes do not wait for a read that keeps failing. The servers say if a service is missing after all.
            Step::Services | Step::Checks if self.started => {
                local.change_flags(flag::USED, 0, flag::SEEN);
                Step::Node
            }
            // If the servers reject the node, its name may belong to another one, which must not get our services.
            Step::Services | Step::Checks | Step::Node | Step::Rest => Step::Rest,
        };
        local.revived |= self.full;
    }

    /// The least wait after a failure: [`FIRST_RETRY`] once, and then `later`.
    fn backoff(&mut self, later: Duration) -> Duration {
        if core::mem::replace(&mut self.has_retried, true) { later } else { FIRST_RETRY }
    }

    /// Method of `call`.
    pub(crate) fn method(&self, call: Call) -> Method {
        match call {
            Call::Services if self.old_servers => Method::NodeServices,
            Call::Services => Method::NodeServiceList,
            Call::Checks => Method::NodeChecks,
            Call::Node | Call::Push(_) => Method::Register,
            Call::Drop(_) => Method::Deregister,
        }
    }

    /// Writes the arguments of `call` and marks the entries that they carry.
    pub(crate) fn emit(&self, w: &mut Writer<'_>, call: Call, us: &Identity<'_>, local: &mut Local<'_>) {
        match call {
            Call::Services | Call::Checks => request::of_node_with(w, &us.scope(""), us.node.name, self.allows_stale),
            Call::Node | Call::Push(_) => {
                let key = if let Call::Push(key) = call { key } else { SPARE };
                local.mark_sent(key);
                let service = local.slots.get(key).filter(|_| key & CHECK == 0).map(|slot| alone(local.record(slot)));
                let scope = if key == SPARE { us.scope("") } else { us.scope_of(local.token_of(key)) };
                let service = service.unwrap_or_default();
                let register = |w: &mut Writer<'_>, fields| {
                    let checks = &mut local.sent_checks();
                    request::register_with(w, &scope, &us.node, us.more_meta, fields, service, checks);
                };
                let fields = if call == Call::Node {
                    NodeFields::Replace
                } else if Writer::measure(|w| register(w, NodeFields::IfMissing)) <= w.room() {
                    NodeFields::IfMissing
                } else {
                    NodeFields::Omit
                };
                register(w, fields);
            }
            Call::Drop(key) => {
                let id = match local.slots.get(key) {
                    Some(slot) => text(local.record(slot), id_key(key)),
                    None => local.spare.as_str(),
                };
                #[cfg(feature = "reasons")]
                if let Some(reason) = local.reason_of(key) {
                    return request::deregister_because(w, &us.scope(local.token_of(key)), us.node.name, id, reason);
                }
                let removal =
                    if key & CHECK == 0 { request::Removal::Service(id) } else { request::Removal::Check(id) };
                request::deregister(w, &us.scope(local.token_of(key)), us.node.name, removal);
            }
        }
    }

    /// Takes a record of the catalog while the reply to a read arrives.
    pub(crate) fn on_item(&mut self, item: &Item<'_>, us: &Identity<'_>, local: &mut Local<'_>) {
        match *item {
            Item::Node(_, digest) => {
                self.node_seen = true;
                let mut ours = node_digest(us.node.id, us.node.tagged_addresses, us.node.meta);
                ours.fields = ours.fields.wrapping_add(node_digest("", &[], us.more_meta).fields);
                self.node_in_sync = digest == ours && !self.moved;
                self.node_denied &= !self.node_in_sync;
            }
            Item::Record(record, digest) => {
                let (id, kind) = (&record.node, if self.step == Step::Checks { CHECK } else { 0 });
                // An id that is longer than we allow was not registered by us.
                if id.is_whole() && !id.is_empty() && id.as_str() != RESERVED[usize::from(kind != 0)] {
                    local.see(kind, id.as_str(), digest, self.started);
                }
            }
            Item::Instance(_) | Item::Value(_) | Item::Entry(_) => {}
        }
    }

    /// The call was answered; `error` is the server's, empty on success.
    pub(crate) fn on_reply(
        &mut self,
        now: Instant,
        rng: &mut Rng,
        members: usize,
        call: Call,
        error: &str,
        local: &mut Local<'_>,
    ) {
        log_lines::reply(local, call, error);
        let kind = ErrorKind::of(error);
        if kind.is_passing() {
            if kind == ErrorKind::LeaderUnreachable {
                self.set_problem(SyncProblem::NoServer);
            }
            let least = self.backoff(UNAVAILABLE_RETRY);
            return self.pause(retry_at(now, least, rng, members), local);
        }
        // If permission is denied, retries at every step would only load the servers. The next full sync tries once.
        let denied = kind.is_denied();
        if denied {
            self.denial = if kind == ErrorKind::UnknownToken { SyncProblem::TokenRefused } else { SyncProblem::Denied };
        }
        let done = error.is_empty() || (denied && !matches!(call, Call::Services | Call::Checks));
        match call {
            Call::Services if kind == ErrorKind::UnknownMethod && !self.old_servers => self.old_servers = true,
            Call::Services | Call::Checks | Call::Node if !done => {
                self.problem = Some(if denied { self.denial } else { SyncProblem::Rejected });
                self.pause(retry_at(now, RETRY, rng, members), local);
            }
            Call::Services => {
                self.node_in_sync &= self.node_seen;
                self.step = Step::Checks;
            }
            Call::Checks => {
                local.forget_unseen();
                self.started = true;
                self.allows_stale = true;
                self.step = Step::Node;
            }
            Call::Node => {
                (self.node_in_sync, self.node_denied) = (!self.moved_since, denied);
                // If the server refused, the catalog still has the old address. The next full sync sends it again.
                self.moved = self.moved_since || (denied && self.moved);
                self.step = Step::Push(SERVICE);
            }
            Call::Push(key) if done => {
                if denied {
                    // A service's token is also denied if the catalog has lost the node.
                    self.may_be_lost |= !self.node_denied && local.flags_of(key) & flag::DENIED == 0;
                    self.refusal = Some(self.denial);
                } else {
                    local.change(key, 0, flag::SEEN);
                }
                local.on_pushed(denied);
            }
            Call::Drop(key) if (key | CHECK) == (SPARE | CHECK) => {
                // Forget the entry even if the server refused: the next full sync finds it if it is still there.
                self.dropped |= error.is_empty();
                local.spare.clear();
            }
            // The next full sync tries again, and must still know the reason.
            #[cfg(feature = "reasons")]
            Call::Drop(key) if denied && local.must_keep_removal(key) => local.change(key, 0, flag::IN_SYNC),
            // A write that was given up may still register the entry. Only a removal that the leader accepts takes its place.
            #[cfg(feature = "ordering")]
            Call::Drop(key)
                if kind == ErrorKind::UnknownEntry
                    && local.flags_of(key) & flag::DELETED != 0
                    && !local.token_of(key).is_empty() =>
            {
                local.repeat_removal(key);
                local.dirty = true;
            }
            Call::Drop(key) if done || kind == ErrorKind::UnknownEntry => {
                // An entry that was registered again in the meantime stays, and is out of sync.
                local.change(key, flag::SEEN, 0);
                if local.flags_of(key) & flag::DELETED != 0 {
                    self.dropped |= !denied;
                    if denied && !local.token_of(key).is_empty() {
                        // A full sync finds it in the catalog, and removes it with the node's token.
                        (local.revived, local.dirty) = (true, true);
                        #[cfg(feature = "reasons")]
                        if local.reason_of(key).is_some() {
                            self.has_failed = true;
                            return local.forget_token(key);
                        }
                    }
                    local.free(key);
                }
            }
            // The catalog has lost the service, and perhaps the whole node. A full sync finds that out.
            Call::Push(key) if kind == ErrorKind::MissingService && local.renew_service(key) => {
                (local.revived, local.dirty) = (true, true);
            }
            // Its service is denied. A check that is held would be missing in the call that registers the service later.
            Call::Push(key) if kind == ErrorKind::MissingService && key & CHECK != 0 => local.on_pushed(true),
            Call::Push(key) | Call::Drop(key) => {
                self.refusal.get_or_insert(SyncProblem::Rejected);
                self.held_until = self.held_until.min(retry_at(now, RETRY, rng, members));
                local.change(key, 0, flag::HELD);
            }
        }
    }

    /// The agent has withdrawn the call. The next one need not wait.
    #[cfg(feature = "ordering")]
    pub(crate) fn on_withdrawn(&mut self, now: Instant, local: &mut Local<'_>) {
        self.pause(now, local);
    }

    /// The call could not be made, or was not answered.
    pub(crate) fn on_failure(&mut self, now: Instant, rng: &mut Rng, members: usize, local: &mut Local<'_>) {
        let least = self.backoff(RETRY);
        self.pause(retry_at(now, least, rng, members), local);
    }
}
