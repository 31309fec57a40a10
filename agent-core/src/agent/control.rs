//! An operator's requests to a board: restart, identify and logs (channel.md §9).
//!
//! ```text
//! wake-up ─► Board.Poll ─► a request ─► Board.Poll with the answer ─► the next request, or none
//! ```
//!
//! Anybody with the gossip key can send a wake-up, so it only makes the board ask. The servers check the operator's token,
//! and the board only obeys a reply on a connection that authenticates the server.
//!
//! The same call carries the report of a crash (channel.md §12). Older servers refuse that field, so it gets a call of its own.

use super::{Agent, calls::identity};
use crate::{
    crash::CrashMemory,
    log_ring::LogRing,
    rpc::Task,
    time::{Duration, Instant},
    wire::{
        entries::{Entries, keys},
        msgpack::Writer,
        rpc::control::{CRASH_STORED, DONE, IDENTIFY, LOGS, POLL, RESTART, UNAUTHENTICATED, UNSUPPORTED, unpack},
    },
};

/// Least time between the end of a poll and the next one, which limits what a flood of wake-ups costs.
const PAUSE: Duration = Duration::from_millis(500);
/// Seconds until a crash report is sent for the second time. The leader has usually stored it by then.
const FIRST_REPEAT_SECS: u16 = 2;
/// That time doubles up to about an hour, so that servers which never store reports cost little traffic.
const LAST_REPEAT_SECS: u16 = 4096;

/// What an operator wants the firmware to do: see [`Agent::take_request`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// Restart now. The next start should report the reason `requested`.
    Restart,
    /// Blink an LED for this long.
    Identify(Duration),
}

/// [`LogRing::emit`]. Firmware without a ring does not refer to it, so it is not linked.
type EmitLog = fn(&LogRing, &mut Writer<'_>, u32);

pub(super) struct Control<'m> {
    /// A wake-up or a request has arrived since the last poll began.
    is_woken: bool,
    /// The call under way is an answer, which must not be repeated on another connection.
    pub(super) is_answering: bool,
    /// The board restarts when the call under way has ended.
    restarts: bool,
    can_restart: bool,
    can_identify: bool,
    has_tls: bool,
    not_before: Instant,
    /// The request that waits for its turn, or 0. It ends with its connection, and the leader then repeats it.
    pub(super) unanswered: u64,
    request: Option<Request>,
    log: Option<(&'m LogRing, EmitLog)>,
    /// The crash report that no server has stored yet.
    crash: Option<&'m CrashMemory>,
    /// When it is sent, and the time from then until the next attempt.
    crash_due: Instant,
    crash_repeat_secs: u16,
}

impl<'m> Control<'m> {
    pub(super) const IDLE: Self = Control {
        is_woken: false,
        is_answering: false,
        restarts: false,
        can_restart: false,
        can_identify: false,
        has_tls: false,
        not_before: Instant::ZERO,
        unanswered: 0,
        request: None,
        log: None,
        crash: None,
        crash_due: Instant::ZERO,
        crash_repeat_secs: 0,
    };

    /// When the next poll is made.
    pub(super) fn due(&self) -> Instant {
        match self.crash {
            _ if self.is_woken => self.not_before,
            Some(_) => self.crash_due,
            None => Instant::END,
        }
    }

    /// Returns the crash report, unless the poll that begins now is for an operator.
    fn crash_to_send(&mut self, now: Instant) -> Option<&'m CrashMemory> {
        let crash = self.crash.filter(|_| !self.is_woken)?;
        self.crash_due = now + Duration::from_secs(self.crash_repeat_secs.into());
        self.crash_repeat_secs = (2 * self.crash_repeat_secs).min(LAST_REPEAT_SECS);
        Some(crash)
    }
}

impl<'m> Agent<'m> {
    /// Sets whether the firmware carries out [`Request::Restart`]. If not, the operator is told so.
    pub fn allow_restart(&mut self, is_allowed: bool) {
        self.control.can_restart = is_allowed;
    }

    /// Sets whether the firmware carries out [`Request::Identify`]. If not, the operator is told so.
    pub fn allow_identify(&mut self, is_allowed: bool) {
        self.control.can_identify = is_allowed;
    }

    /// Lets `lictor device logs` read this ring, which must have been [resumed](LogRing::resume).
    pub fn use_log_ring(&mut self, ring: &'m LogRing) {
        ring.name(self.rng.next_u32() | 1);
        self.control.log = Some((ring, LogRing::emit));
    }

    /// Sends the report in `memory` to the servers if there is one, and clears it once they have stored it. Consul's servers never
    /// do that.
    pub fn report_crash(&mut self, memory: &'m CrashMemory) {
        // The time and the number of the start help boards without entropy, whose seed is always the same.
        let random = self.rng.next_u32() ^ self.now.as_micros() as u32 ^ (self.config.pool.epoch as u32) << 1;
        self.control.crash = memory.prepare(random).then_some(memory);
        self.control.crash_repeat_secs = FIRST_REPEAT_SECS;
    }

    /// Declares that the driver makes all connections for [`Purpose::Rpc`](super::Purpose::Rpc) through TLS, and verifies
    /// the server. Otherwise, a board with a token only obeys requests that come through the encrypted channel.
    pub fn trust_rpc_connections(&mut self) {
        self.control.has_tls = true;
    }

    /// Returns a request that the firmware has to carry out now. Call it whenever [`Agent::poll_output`] has returned
    /// [`Output::Wait`](super::Output::Wait). Each request is returned once.
    pub fn take_request(&mut self) -> Option<Request> {
        self.control.request.take()
    }

    /// See [`Pool::wake`](crate::pool::Pool::wake).
    pub fn wake_board(&mut self, name: &str) {
        self.pool.wake(name);
    }

    /// The leader may have a request for this agent.
    pub(super) fn on_wake_up(&mut self) {
        self.control.is_woken = !self.reports.start.is_empty();
    }

    /// Asks for a request, and answers the one that is `answered` unless that is 0.
    #[inline(never)]
    fn poll_requests(&mut self, answered: u64, status: u8) {
        let crash = self.control.crash_to_send(self.now);
        (self.control.is_woken, self.control.is_answering) = (false, answered != 0);
        let us = identity(self.config, &self.node, &[], self.pool.own_address().ip());
        let (start, (action, from)) = (self.reports.start, unpack(answered));
        let log = self.control.log.filter(|_| action == LOGS && status == DONE);
        self.call_named(Task::Poll, POLL, &|w, _, _| {
            let keys = keys!("Answered", "Datacenter", "Log", "Node", "Start", "Status", "Token");
            let mut entries = Entries::and(w, keys, crash.is_some().into());
            let value = entries.uint(answered).text(us.datacenter).value();
            match log {
                Some((ring, emit)) => emit(ring, value, from),
                None => value.nil(),
            }
            entries.text(us.node.name).text(start.as_str()).uint(status.into()).text(us.token);
            if let Some(crash) = crash {
                w.text("Crash");
                crash.emit(w);
            }
        });
    }

    /// A poll has ended. `request` is that of its reply: 0 if there is none, or no reply.
    pub(super) fn on_polled(&mut self, now: Instant, request: u64) {
        let control = &mut self.control;
        (control.is_answering, control.not_before) = (false, now + PAUSE);
        if core::mem::take(&mut control.restarts) {
            control.request = Some(Request::Restart);
            return;
        }
        if request == CRASH_STORED {
            if let Some(crash) = control.crash.take() {
                crash.clear();
            }
            return;
        }
        if request == 0 {
            return;
        }
        (control.unanswered, control.is_woken, control.not_before) = (request, true, now);
        // The leader sends a restart only once, so it does not wait for a turn.
        if unpack(request).0 == RESTART && control.can_restart {
            self.call_for_requests();
        }
    }

    /// Carries out the request that this connection has brought, if there is one, and asks for the next one.
    pub(super) fn call_for_requests(&mut self) {
        let control = &mut self.control;
        let request = core::mem::take(&mut control.unanswered);
        // Without a token, a board has no way to tell a server from somebody who pretends to be one.
        let is_authentic = self.session.is_encrypted || control.has_tls || self.node.token.is_empty();
        let status = match unpack(request) {
            _ if request == 0 => DONE,
            _ if !is_authentic => UNAUTHENTICATED,
            (RESTART, _) if control.can_restart => {
                info!("restarting, as an operator has requested");
                control.restarts = true;
                DONE
            }
            (IDENTIFY, secs) if control.can_identify => {
                info!("blinking for {} s, as an operator has requested", secs);
                control.request = Some(Request::Identify(Duration::from_secs(u64::from(secs as u16))));
                DONE
            }
            (LOGS, _) if control.log.is_some() => DONE,
            _ => UNSUPPORTED,
        };
        self.poll_requests(request, status);
    }
}
