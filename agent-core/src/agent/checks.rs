//! Runs the checks that are due, on connections of the agent or on the host. Also removes services that stay critical;
//! `local/state.rs` says when.

use super::{
    Agent, Owner, StreamId, StreamInput,
    streams::{StreamOutput, Usage},
};
use crate::{
    checks::{CheckRun, Work},
    local::{CheckJob, HTTP, TCP},
    time::Instant,
};

impl<'m> Agent<'m> {
    /// Answers an [`Output::Connect`](super::Output::Connect) of a check for which the driver has no free socket. The run
    /// does not count, and is tried again after 100 ms. `id` is not valid any more. Any other stream is left as it is.
    pub fn postpone_check(&mut self, now: Instant, id: StreamId) {
        let Some(slot) = self.streams.find(id).filter(|_| id.owner == Owner::Agent) else { return };
        let Some(entry) = self.streams.get(slot).filter(|entry| entry.usage == Usage::Check) else { return };
        let index = usize::from(entry.index);
        self.streams.forget(slot);
        self.stats.checks_postponed = self.stats.checks_postponed.wrapping_add(1);
        self.local.put_back(now, index);
    }

    /// Gives the free connection slots to the checks that wait for one.
    pub(super) fn connect_checks(&mut self, now: Instant) {
        while self.connection_due() <= now
            && let Some(index) = self.local.next_queued()
            && let Some(slot) = self.streams.open(Usage::Check, index as u16)
        {
            if let Some(entry) = self.streams.get_mut(slot) {
                entry.check_generation = self.local.generation_of(index);
            }
            self.streams.queue(slot, StreamOutput::Connect);
            self.check_run(now, index).started();
        }
    }

    /// When [`Agent::connect_checks`] has something to do.
    pub(super) fn connection_due(&self) -> Instant {
        let due = self.local.queue_due();
        if TCP && due != Instant::END && self.has_slot_for_check() { due } else { Instant::END }
    }

    /// Whether a connection slot is free, besides those that are reserved for calls to servers and for the watch.
    fn has_slot_for_check(&self) -> bool {
        let reserved = usize::from(self.session.stream.is_none()) + usize::from(self.watch.lacks_connection());
        self.streams.has_more_free_than(if self.config.sync { reserved } else { 0 })
    }

    /// The check in slot `index`, with all that its runs use and change.
    pub(super) fn check_run(&mut self, now: Instant, index: usize) -> CheckRun<'_, 'm> {
        CheckRun { now, rng: &mut self.rng, local: &mut self.local, index }
    }

    /// Closes the connections of checks that were removed or registered again. Their answers are not needed any more.
    pub(super) fn close_orphans(&mut self) {
        for slot in 0..self.streams.len() {
            let Some(entry) = self.streams.get(slot).filter(|entry| entry.usage == Usage::Check) else { continue };
            let index = usize::from(entry.index);
            if !self.local.is_running(index) || self.local.generation_of(index) != entry.check_generation {
                self.streams.close(slot);
            }
        }
    }

    /// Starts or ends a run of the check in slot `index`.
    pub(super) fn on_check_due(&mut self, now: Instant, index: usize) {
        // If the run of an HTTP check has to end now, the status of the response may have arrived already.
        let slot = if HTTP { self.streams.of_check(index as u16) } else { None };
        let verdict = slot.and_then(|slot| self.streams.get(slot)?.response.verdict());
        match self.check_run(now, index).on_due(verdict) {
            Work::None => {}
            Work::Stop => {
                if let Some(slot) = self.streams.of_check(index as u16) {
                    self.streams.close(slot);
                }
            }
            Work::Deregister => {
                if let Some(service) = self.local.service_of(index) {
                    self.local.remove(service as u16);
                    #[cfg(feature = "reasons")]
                    if self.channel.is_off() {
                        self.local.note_critical(service as u16);
                    }
                    self.local.reaped = true;
                }
            }
            Work::Connect => {
                if !self.has_slot_for_check() {
                    self.stats.checks_postponed = self.stats.checks_postponed.wrapping_add(1);
                }
                self.local.enqueue(index);
            }
        }
    }

    /// Passes an event of the connection in `slot` to the check that it belongs to.
    pub(super) fn on_check_input(&mut self, now: Instant, slot: u16, input: StreamInput<'_>) {
        let Some(entry) = self.streams.get_mut(slot) else { return };
        let mut run = CheckRun { now, rng: &mut self.rng, local: &mut self.local, index: entry.index.into() };
        let current = run.local.is_running(run.index) && run.local.generation_of(run.index) == entry.check_generation;
        let is_http =
            HTTP && run.local.check_at(run.index).is_some_and(|check| matches!(check.job(), CheckJob::Http(_)));
        let failed = input == StreamInput::Failed;
        let mut over = !current || failed;
        if current {
            match (input, is_http) {
                (StreamInput::Open, true) => {
                    entry.opened = true;
                    self.streams.queue(slot, StreamOutput::Writable);
                }
                (StreamInput::Open, false) => {
                    run.on_tcp_open();
                    over = true;
                }
                (StreamInput::Data(data), true) => over = run.on_http_data(&mut entry.response, data),
                (StreamInput::Eof | StreamInput::Failed, true) => {
                    run.on_http_end(&entry.response, entry.opened);
                    over = true;
                }
                (StreamInput::Failed, false) => run.on_tcp_failed(),
                (StreamInput::Data(_) | StreamInput::Eof, false) => {}
            }
        }
        match (over, failed) {
            (_, true) => self.streams.forget(slot),
            (true, false) => self.streams.close(slot),
            (false, false) => {}
        }
    }
}
