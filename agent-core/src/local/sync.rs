//! Anti-entropy: what differs from the catalog, and which call comes next (rpc.md §7).
//!
//! ```text
//! rest ──due──► services ──► checks ──► push … push ──► rest        full sync
//!   └──a change──────────────────────► push … push ──► rest        partial sync
//! ```
//!
//! While the reply to a read arrives, the digest of each record is compared with that of our entry, so no copy of the
//! catalog is stored. The agent sends the calls and reports the results with [`Sync::on_reply`] or
//! [`Sync::on_failure`]. Only one call is under way at a time.

use super::{
    CHECK, Key, Local, NEVER, SPARE, id_key, log_lines,
    register::RESERVED,
    slot::{alone, field, flag, text, token},
};
use crate::{
    api::SyncProblem,
    rand::Rng,
    rpc_error::ErrorKind,
    time::{Duration, Instant},
    wire::{
        msgpack::Writer,
        rpc::{Digest, Item, Method, node_digest, record_digest, request},
    },
};

/// Wait after a failure: 15 s, plus a random time of up to 15 s times [`scale`].
const RETRY: Duration = Duration::from_secs(15);
/// The same for the first call without an answer since a sync has succeeded: usually a packet was lost, or one server is
/// down. If all servers are down or overloaded, this adds only one call per agent.
const FIRST_RETRY: Duration = Duration::from_millis(1500);
/// Longest wait for a full sync after a server joined: 3 s times [`scale`].
const SERVER_JOINED: Duration = Duration::from_secs(3);

/// The msgpack value `true`.
const TRUE: &[u8] = &[0xc3];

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
    Push,
}

/// Our node as it should be in the catalog, and the tokens for the calls that register it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity<'a> {
    pub(crate) node: request::Node<'a>,
    /// One more pair of node metadata, unless its value is empty.
    pub(crate) start: (&'a str, &'a str),
    pub(crate) datacenter: &'a str,
    /// Token for calls about the node itself.
    pub(crate) token: &'a str,
    /// Token for services and checks that have none of their own.
    pub(crate) default_token: &'a str,
}

impl<'a> Identity<'a> {
    /// The node metadata that `node` lacks.
    pub(crate) fn more_meta(&self) -> &[(&'a str, &'a str)] {
        if self.start.1.is_empty() { &[] } else { core::slice::from_ref(&self.start) }
    }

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
    /// The catalog has the current fields of our node.
    node_in_sync: bool,
    /// The catalog has an old address or old metadata of our node. A read cannot tell, because addresses are not
    /// compared.
    moved: bool,
    /// The address or metadata changed after the call under way had begun, so that call carries the old fields.
    moved_since: bool,
    /// The full sync under way has seen our node.
    node_seen: bool,
    /// A full sync has succeeded since the start. Only then do partial syncs make sense.
    started: bool,
    /// The servers are too old for Catalog.NodeServiceList.
    old_servers: bool,
    /// The sync under way is a full one.
    full: bool,
    /// The sync under way has removed an entry from the catalog, and its slot is free again. If there was no slot for
    /// other entries that must be removed, the next full sync follows at once.
    dropped: bool,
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
fn retry_at(now: Instant, rng: &mut Rng, members: usize) -> Instant {
    now + RETRY + some_of(RETRY, rng, members)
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
            node_in_sync: false,
            moved: false,
            moved_since: false,
            node_seen: false,
            started: false,
            old_servers: false,
            full: false,
            dropped: false,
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

    /// Notes why a call has got no answer.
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
            self.step = if self.full { Step::Services } else { Step::Push };
            if self.held_until <= now {
                self.held_until = NEVER;
                local.clear_flags(flag::HELD);
            }
            if self.full {
                self.node_seen = false;
                self.dropped = false;
                local.revived = false;
                local.strays_left = false;
                local.clear_flags(flag::SEEN);
            }
            local.dirty = false;
        }
        match self.step {
            Step::Services => return Some(Call::Services),
            Step::Checks => return Some(Call::Checks),
            Step::Push | Step::Rest => {}
        }
        // Send the node's fields first, so that the next calls need not carry them.
        if !self.node_in_sync {
            self.moved_since = false;
            return Some(Call::Node);
        }
        let next = local.next_push();
        if next.is_none() {
            self.finish(now, rng, members, local);
        }
        next
    }

    fn finish(&mut self, now: Instant, rng: &mut Rng, members: usize, local: &mut Local<'_>) {
        self.step = Step::Rest;
        self.has_retried = false;
        self.problem = match self.node_denied || local.has_denied() {
            true => Some(self.denial),
            false => local.has_marked(flag::HELD).then_some(SyncProblem::Rejected),
        };
        if self.full {
            self.full_due = now + self.every + some_of(self.every, rng, members);
            self.started = true;
        }
        if local.strays_left && self.dropped {
            self.full_due = now;
        }
    }

    /// No call works at present: repeats the whole sync later.
    fn retry_later(&mut self, now: Instant, rng: &mut Rng, members: usize, local: &mut Local<'_>) {
        self.step = Step::Rest;
        local.revived |= self.full;
        self.not_before = retry_at(now, rng, members);
        local.dirty = true;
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
            Call::Services | Call::Checks => request::of_node(w, &us.scope(""), us.node.name),
            Call::Node | Call::Push(_) => {
                let key = if let Call::Push(key) = call { key } else { SPARE };
                local.mark_sent(key);
                let service = local.slots.get(key).filter(|_| key & CHECK == 0).map(|slot| alone(local.record(slot)));
                let scope = if key == SPARE { us.scope("") } else { us.scope_of(local.token_of(key)) };
                let service = service.unwrap_or_default();
                let checks = &mut local.sent_checks();
                request::register_with(w, &scope, &us.node, us.more_meta(), self.node_in_sync, service, checks);
            }
            Call::Drop(key) => {
                let id = match local.slots.get(key) {
                    Some(slot) => text(local.record(slot), id_key(key)),
                    None => local.spare.as_str(),
                };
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
                ours.fields = ours.fields.wrapping_add(node_digest("", &[], us.more_meta()).fields);
                self.node_in_sync = digest == ours && !self.moved;
                self.node_denied &= !self.node_in_sync;
            }
            Item::Record(record, digest) => {
                let (id, kind) = (&record.node, if self.step == Step::Checks { CHECK } else { 0 });
                // An id that is longer than we allow was not registered by us.
                if id.is_whole() && !id.is_empty() && id.as_str() != RESERVED[usize::from(kind != 0)] {
                    local.see(kind, id.as_str(), digest);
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
        if kind == ErrorKind::Later {
            return self.retry_later(now, rng, members, local);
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
                self.retry_later(now, rng, members, local);
            }
            Call::Services => {
                self.node_in_sync &= self.node_seen;
                self.step = Step::Checks;
            }
            Call::Checks => {
                local.forget_unseen();
                self.step = Step::Push;
            }
            Call::Node => {
                (self.node_in_sync, self.node_denied) = (!self.moved_since, denied);
                // If the server refused, the catalog still has the old address. The next full sync sends it again.
                self.moved = self.moved_since || (denied && self.moved);
            }
            Call::Push(_) if done => {
                // If the node's fields changed while this call was under way, it carried the old ones.
                self.node_in_sync |= error.is_empty() && !self.moved;
                local.on_pushed(denied);
            }
            Call::Drop(key) if (key | CHECK) == (SPARE | CHECK) => {
                // Forget the entry even if the server refused: the next full sync finds it if it is still there.
                self.dropped |= error.is_empty();
                local.spare.clear();
            }
            Call::Drop(key) if done || kind == ErrorKind::UnknownEntry => {
                // An entry that was registered again in the meantime stays, and is out of sync.
                if local.slots.get(key).is_some_and(|slot| slot.flags & flag::DELETED != 0) {
                    self.dropped |= !denied;
                    if denied && !local.token_of(key).is_empty() {
                        // A full sync finds it in the catalog, and removes it with the node's token.
                        (local.revived, local.dirty) = (true, true);
                    }
                    local.free(key);
                }
            }
            // The catalog has lost the service: register it again with its checks. If that has just been tried, they
            // wait.
            Call::Push(key) if kind == ErrorKind::MissingService && local.renew_service(key) => {}
            Call::Push(key) | Call::Drop(key) => {
                self.held_until = retry_at(now, rng, members);
                if let Some(slot) = local.slots.get_mut(key) {
                    slot.flags |= flag::HELD;
                }
            }
        }
    }

    /// The call could not be made, or was not answered.
    pub(crate) fn on_failure(&mut self, now: Instant, rng: &mut Rng, members: usize, local: &mut Local<'_>) {
        self.retry_later(now, rng, members, local);
        if !core::mem::replace(&mut self.has_retried, true) {
            self.not_before = now + FIRST_RETRY + some_of(FIRST_RETRY, rng, members);
        }
    }
}

impl Local<'_> {
    fn clear_flags(&mut self, flags: u16) {
        self.change_flags(flags, flags, 0);
    }

    /// Changes the flags of all slots that have one of the flags `of`.
    fn change_flags(&mut self, of: u16, clear: u16, set: u16) {
        for mut from in [0, CHECK] {
            while let Some(key) = self.slots.marked(from, of) {
                if let Some(slot) = self.slots.get_mut(key) {
                    slot.flags = (slot.flags & !clear) | set;
                }
                from = key + 1;
            }
        }
    }

    /// Marks the service of the check `key` as missing in the catalog. Returns false if it has just been sent, or if
    /// there is none.
    fn renew_service(&mut self, key: Key) -> bool {
        let Some(check) = self.slots.get(key).filter(|slot| key & CHECK != 0 && slot.flags & flag::STALE == 0) else {
            return false;
        };
        let Some(service) = check.service.checked_sub(1).and_then(|service| self.slots.get_mut(service)) else {
            return false;
        };
        service.flags &= !flag::IN_SYNC;
        true
    }

    /// Takes the digest of the record that the catalog has for the service or check `id`.
    fn see(&mut self, kind: Key, id: &str, digest: Digest) {
        let Some(key) = self.find(kind, id) else { return self.add_stray(kind, id) };
        let Some(slot) = self.slots.get(key) else { return };
        let record = self.record(slot);
        let ours = record_digest(record);
        let overrides = field(record, "EnableTagOverride").is_some_and(|value| value.rest().starts_with(TRUE));
        let same = match ours.apart == digest.apart {
            true => ours.fields == digest.fields,
            // Another client changed the tags, and may have left out other fields. This counts as in sync, because our
            // record would restore the old tags.
            false if overrides && slot.flags & flag::IN_SYNC != 0 => true,
            // Other tags may stay if overriding is enabled, and a deferred output may differ.
            false => (overrides || slot.flags & flag::DEFERRED != 0) && ours.fields == digest.fields,
        };
        let same = same && slot.is_live() && slot.flags & flag::STALE == 0;
        let seen = flag::SEEN | if same { flag::IN_SYNC } else { 0 };
        if let Some(slot) = self.slots.get_mut(key) {
            slot.flags = (slot.flags & !flag::IN_SYNC) | seen;
            if same && slot.flags & flag::DENIED != 0 {
                // For example, a check has the state again that the catalog has.
                slot.flags &= !flag::DENIED;
                self.changed = true;
            }
        }
    }

    /// Both reads are done: entries that they did not contain are not in the catalog.
    fn forget_unseen(&mut self) {
        for &kind in &[0, CHECK] {
            for key in self.slots.keys(kind) {
                let Some(slot) = self.slots.get_mut(key) else { break };
                if slot.flags & flag::SEEN != 0 {
                    continue;
                }
                slot.flags &= !flag::IN_SYNC;
                if slot.flags & flag::DELETED != 0 {
                    self.free(key);
                }
            }
        }
    }

    fn next_push(&self) -> Option<Call> {
        let flags_of = |key| self.slots.get(key).map_or(0, |slot| slot.flags);
        // If the server refused a service, it would refuse its checks as well.
        let is_possible = |&key: &Key| {
            self.slots.get(key).is_some_and(|slot| slot.service == 0 || flags_of(slot.service - 1) & flag::HELD == 0)
        };
        let check = || self.slots.all_marked(CHECK, flag::PENDING).find(is_possible);
        match self.slots.marked(0, flag::PENDING).or_else(check) {
            Some(key) if flags_of(key) & flag::DELETED != 0 => Some(Call::Drop(key)),
            Some(key) => Some(Call::Push(key)),
            None => (!self.spare.is_empty()).then_some(Call::Drop(SPARE | self.spare_kind)),
        }
    }

    /// Marks the entries that a call for `key` carries. An entry that changes in the meantime loses its mark, so that
    /// the call's success does not count for it. A call for a service also carries those of its checks that have the
    /// same token and fit. Its other checks follow in calls of their own, because the catalog copies a service's name
    /// and tags into a check only when the check is registered.
    fn mark_sent(&mut self, key: Key) {
        self.clear_flags(flag::SENT);
        let mut room = self.mark(key, self.record_limit);
        let mut after = None;
        while let Some(check) = self.slots.check_of(key + 1, after) {
            after = Some(check);
            let Some(slot) = self.slots.get_mut(check).filter(|slot| slot.is_live()) else { continue };
            slot.flags = (slot.flags | flag::STALE) & !flag::IN_SYNC;
            if slot.flags & flag::HELD == 0 && self.token_of(check) == self.token_of(key) {
                room = self.mark(check, room);
            }
        }
        self.next_due = None;
    }

    /// Marks an entry as sent if there is `room` for its record. Returns the room that is left.
    fn mark(&mut self, key: Key, room: usize) -> usize {
        let Some(slot) = self.slots.get(key) else { return room };
        let len = alone(self.record(slot)).len();
        match (room.checked_sub(len), self.slots.get_mut(key)) {
            (Some(left), Some(slot)) => {
                slot.flags = (slot.flags | flag::SENT) & !flag::DEFERRED;
                left
            }
            _ => room,
        }
    }

    /// The token of an entry. A check without a token uses that of its service, unless it is a separate one: somebody
    /// else may have registered it, and must not write anything about the service in the name of its owner.
    fn token_of(&self, key: Key) -> &str {
        let Some(slot) = self.slots.get(key) else { return "" };
        match (token(self.arena.get(slot.at)), slot.service.checked_sub(1)) {
            ("", Some(service)) if slot.flags & flag::SERVICE_TOKEN != 0 => self.token_of(service),
            (own, _) => own,
        }
    }

    /// Records of the checks that are marked as sent.
    fn sent_checks(&self) -> impl Iterator<Item = &[u8]> {
        self.slots.all_marked(CHECK, flag::SENT).filter_map(|key| Some(alone(self.record(self.slots.get(key)?))))
    }

    /// The call under way is done. If its token lacked the right, its entries wait for the next full sync.
    fn on_pushed(&mut self, denied: bool) {
        self.changed = true;
        let result = flag::IN_SYNC | if denied { flag::DENIED } else { 0 };
        self.change_flags(flag::SENT, flag::SENT | flag::STALE | flag::DENIED, result);
    }
}
