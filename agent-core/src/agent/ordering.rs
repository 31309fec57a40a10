//! Keeps outdated writes out of the catalog (rpc.md §7 "Late writes").
//!
//! Each write has a number, so that the leader refuses one that a later one has overtaken. That lets the agent withdraw a write that
//! is held up, if its entry has changed since. Otherwise, it would bring a status back that is long over.

use core::num::NonZeroU32;

use super::Agent;
use crate::{
    api::Member,
    local::{CheckSlot, CheckType, sync::Call},
    rpc::{Candidate, Task},
    time::{Duration, Instant},
};

/// A write counts as held up after this time. It doubles with each withdrawal in a row, so that a slow link still carries a write.
const FIRST_PATIENCE: Duration = Duration::from_secs(1);

/// See [`Agent::order_writes`].
#[derive(Clone, Copy)]
pub(super) struct WriteOrder {
    run: NonZeroU32,
    compares_numbers: fn(&Member<'_>) -> bool,
    /// The write under way.
    write: Option<Write>,
    patience: Duration,
}

#[derive(Clone, Copy)]
struct Write {
    call: Call,
    /// How many entries were marked as sent when it began.
    entries: usize,
    held_up_at: Instant,
}

impl Agent<'_> {
    /// Numbers the writes to the catalog, so that servers drop one that arrives after a later one (rpc.md §7). `run` must be a new
    /// random number at every start. If `compares_numbers` is true for all live servers, the agent also withdraws a write that is
    /// held up and outdated. The driver must then reset the closed connection. It has no effect on an agent that uses the channel.
    pub fn order_writes(&mut self, run: NonZeroU32, compares_numbers: fn(&Member<'_>) -> bool) {
        self.write_order = Some(WriteOrder { run, compares_numbers, write: None, patience: FIRST_PATIENCE });
    }

    /// Says that the host only presumes its next result of the check `id`. A healthy one then counts like an initial status: it has no
    /// output, and the first sync does not let it replace a result in the catalog.
    pub fn presume_next_result(&mut self, id: &str) {
        let check = self.local.check_index(id).and_then(|index| self.local.live_check(index));
        if let Some(check) = check.filter(|check| check.check_type == CheckType::Host) {
            check.hops = CheckSlot::PRESUMES;
        }
    }

    /// The upper half of the `Sequence` of a call for `task`, if that has one.
    pub(super) fn run_of(&self, task: Task) -> Option<u64> {
        let is_write = matches!(task, Task::Sync(Call::Node | Call::Push(_) | Call::Drop(_)));
        self.write_order.filter(|_| is_write && self.channel.is_off()).map(|order| u64::from(order.run.get()) << 32)
    }

    /// Notes a call of anti-entropy that has just begun.
    pub(super) fn follow_write(&mut self, now: Instant, call: Call) {
        if self.run_of(Task::Sync(call)).is_some()
            && let Some(order) = &mut self.write_order
        {
            order.write = Some(Write { call, entries: self.local.count_sent(), held_up_at: now + order.patience });
        }
    }

    /// When the write under way will count as held up.
    pub(super) fn withdrawal_due(&self) -> Instant {
        let write = self.write_order.and_then(|order| order.write);
        write.map(|write| write.held_up_at).filter(|time| *time > self.now).unwrap_or(Instant::END)
    }

    /// Gives up the write under way if it is held up and outdated. Anti-entropy then sends the current state on a new connection.
    pub(super) fn withdraw_outdated_write(&mut self, now: Instant) {
        let Some(order) = &mut self.write_order else { return };
        let Some(write) = order.write else { return };
        if self.session.task() != Some(Task::Sync(write.call)) {
            (order.write, order.patience) = (None, FIRST_PATIENCE);
            return;
        }
        if now < write.held_up_at || !self.local.has_outdated(write.call, write.entries) {
            return;
        }
        order.write = None;
        let is_live_server = |member: &Member<'_>| Candidate::of(member, self.config.datacenter).is_some();
        if !self.pool.members().filter(is_live_server).all(|server| (order.compares_numbers)(&server)) {
            return;
        }
        order.patience = order.patience.saturating_mul(2);
        self.servers.on_failure(self.session.server.address);
        self.session.close();
        self.drop_connection();
        self.sync.on_withdrawn(now, &mut self.local);
    }
}
