//! Orders for releases: the download, the trial and the confirmation.

use core::time::Duration;

use ed25519_compact::sha512;

use super::{OrderBytes, Phase, Step, Updater};
use crate::{
    fmt::log,
    update::{CHUNK, ImageId, Order, Refusal, Status, annex::Probation, storage::Storage, verdict::Verdict},
};

/// Timeout of one chunk. The agent repeats a read that fails every 15 to 30 s, also one that ACLs forbid.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(180);
/// After these times, a release whose chunks were missing or damaged is loaded again.
const BACKOFF: [Duration; 3] = [Duration::from_secs(60), Duration::from_secs(600), Duration::from_secs(3600)];

impl<F: Storage> Updater<F> {
    /// `None`: the board is on trial, and the order is for something else.
    pub(super) fn on_release_order(&mut self, now: Duration, order: &Order<'_>) -> Option<Step> {
        if self.tries_settings() || self.is_on_trial() && order.attempt != self.attempt {
            return None;
        }
        self.attempt = order.attempt;
        let verdict = self.situation().judge(order);
        Some(self.on_verdict(now, order, verdict))
    }

    #[inline(never)] // its buffers must not be on the stack while a signature is verified
    fn on_verdict(&mut self, now: Duration, order: &Order<'_>, verdict: Verdict) -> Step {
        let (release, format, bytes) = (order.ticket.release(), order.ticket.settings_format(), order.encode());
        match (verdict, &self.phase) {
            (Verdict::Nothing, _) if self.is_on_trial() => Step::Wait,
            (Verdict::Nothing, _) => self.report(Status::Idle),
            (Verdict::Returned, _) => self.report(self.after_trial(release)),
            (Verdict::Refused(why), _) => self.report(Status::Refused(release, why)),
            (Verdict::Keep(next_key), _) => {
                // If the flash is worn out, the trial ends without a confirmation.
                if !self.slots.keep(next_key, Some(ImageId::of(order.ticket))) {
                    return Step::Wait;
                }
                log!(info, "release {} stays", release);
                // A release may only fail when it starts as the confirmed one. That must show while the rollout watches, and
                // while the other slot still has the previous release. Without the count of crashes, it would not help.
                let step = self.report(Status::Idle);
                if self.reset.is_some() { Step::Restart(None) } else { step }
            }
            (Verdict::Try, _) if format < self.settings_format => {
                self.report(Status::Refused(release, Refusal::CannotReadSettings))
            }
            (Verdict::Try, Phase::Loaded { order: loaded }) if has_ticket(loaded, order) && self.is_restart_delayed => {
                self.status = Status::Waiting(release);
                Step::Wait
            }
            (Verdict::Try, Phase::Loaded { order: loaded }) if has_ticket(loaded, order) => {
                self.slots.end_loading(format);
                let probation = if self.reset.is_some() { Probation::Offered } else { Probation::Over };
                match self.slots.begin_trial(release, order.attempt, probation) {
                    Some(register) => {
                        log!(info, "trying release {}", release);
                        Step::Restart(Some(register))
                    }
                    None => self.report(Status::Damaged(release)),
                }
            }
            // The same order arrives again after each failed download.
            (Verdict::Try, Phase::Backoff { order: failed, .. }) if *failed == bytes => Step::Wait,
            (Verdict::Try, _) => self.load(now, bytes, 0),
        }
    }

    /// Reads the order again if the release has only waited for the firmware.
    pub(super) fn end_waiting(&mut self, now: Duration) -> Step {
        let Status::Waiting(release) = self.status else { return Step::Wait };
        self.status = Status::Loading(release);
        self.listen(now)
    }

    /// Begins a download, after so many `failures` with this order.
    pub(super) fn load(&mut self, now: Duration, order: OrderBytes, failures: usize) -> Step {
        let Some(Order { ticket, .. }) = Order::read(&order) else { return self.report(Status::Idle) };
        if !self.slots.begin_loading(ticket.settings_format()) {
            return self.back_off(now, order, ticket.release(), failures);
        }
        self.status = Status::Loading(ticket.release());
        self.unread = None;
        self.phase = Phase::Loading { order, at: 0, hash: sha512::Hash::new(), failures, timeout: now + CHUNK_TIMEOUT };
        Step::Watch
    }

    /// Writes the next chunk. `None`: it is missing, or has not arrived in time.
    pub(super) fn on_chunk(&mut self, now: Duration, chunk: Option<&[u8]>) -> Step {
        let Phase::Loading { order, at, hash, failures, timeout } = &mut self.phase else { return Step::Wait };
        let (order, failures) = (*order, *failures);
        let Some(Order { ticket, .. }) = Order::read(&order) else { return self.report(Status::Idle) };
        let image = ticket.image(1 - self.slot);
        let Some(chunk) = chunk.filter(|chunk| chunk.len() == CHUNK.min((image.len - *at) as usize)) else {
            log!(error, "chunk {} cannot be read, is missing, or has another length", *at as usize / CHUNK);
            return self.back_off(now, order, ticket.release(), failures);
        };
        if !self.slots.write_chunk(*at, chunk, hash) {
            return self.back_off(now, order, ticket.release(), failures);
        }
        *at += chunk.len() as u32;
        *timeout = now + CHUNK_TIMEOUT;
        if *at < image.len {
            return Step::Watch;
        }
        if hash.finalize().first_chunk() != Some(&image.hash) {
            log!(error, "the image has another hash than its manifest says");
            return self.back_off(now, order, ticket.release(), failures);
        }
        self.phase = Phase::Loaded { order };
        self.listen(now)
    }

    fn back_off(&mut self, now: Duration, order: OrderBytes, release: u32, failures: usize) -> Step {
        self.status = Status::Damaged(release);
        self.was_denied = self.is_denied;
        self.phase =
            Phase::Backoff { order, failures: failures + 1, retry: BACKOFF.get(failures).map(|wait| now + *wait) };
        self.listen(now)
    }
}

/// Whether the release of an earlier order is that of `order`, whatever their attempts are.
fn has_ticket(earlier: &OrderBytes, order: &Order<'_>) -> bool {
    earlier.ends_with(order.ticket.bytes())
}
