//! The connection to a server and the call on it.

use super::{Candidate, Task, tunnel::Tunnel};
use crate::{
    time::{Duration, Instant},
    wire::{
        channel::Refusal,
        rpc::{Item, Reply, heartbeat::INTERRUPT},
    },
};

/// Longest wait for an answer, 15 s: a server holds a call for up to 7 s while there is no leader.
pub(crate) const ANSWER: Duration = Duration::from_secs(15);
/// Longest wait for a connection, 10 s as in Consul.
pub(crate) const DIAL: Duration = Duration::from_secs(10);
/// Time until an unused connection is closed, 127 s as in Consul.
const UNUSED: Duration = Duration::from_secs(127);

/// State of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Closed,
    Connecting,
    Open,
}

/// Whether the server holds back its reply to the call, which is a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hold {
    No,
    Held,
    /// [`INTERRUPT`] has been appended to the call.
    Interrupted,
}

/// The result of received bytes or of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// Nothing yet.
    Nothing,
    /// The call is answered.
    Answered(Task),
    /// The call failed, and the connection is given up.
    Failed(Task, Failure),
    /// The server has refused the channel. The connection is given up, and the call still waits.
    Refused(Refusal),
    /// The connection was closed while no call was using it.
    Closed,
    /// The call must be made again on a new connection: the old one was stale.
    Again,
}

/// Why a call has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// There was no connection, or no valid answer in time.
    NoAnswer,
    /// The server closed a new connection without the channel before it sent a byte. So does one that demands TLS.
    HungUp,
    /// The server refused the channel.
    Refused(Refusal),
}

/// The connection to a server and the call on it. There is at most one of each.
pub(crate) struct Session<'m> {
    request: &'m mut [u8],
    /// Longest wait for an answer.
    patience: Duration,
    len: usize,
    sent: usize,
    state: State,
    hold: Hold,
    task: Option<Task>,
    /// Time by which the connection must be open or the answer complete, or at which an unused connection is closed.
    deadline: Instant,
    /// The connection has not carried a whole call yet.
    fresh: bool,
    answered: bool,
    reply: Reply,
    seq: u32,
    /// Slot of the connection's stream.
    pub(crate) stream: Option<u16>,
    pub(crate) server: Candidate,
    /// The last connection was opened for the encrypted channel. Nothing is then sent except through `tunnel`.
    pub(crate) is_encrypted: bool,
    tunnel: Option<&'m mut Tunnel>,
}

impl<'m> Session<'m> {
    /// A session without a connection. `request` is the buffer for one call, and `patience` the longest wait for an
    /// answer.
    pub(crate) fn new(request: &'m mut [u8], patience: Duration) -> Self {
        Session {
            request,
            patience,
            len: 0,
            sent: 0,
            state: State::Closed,
            hold: Hold::No,
            task: None,
            deadline: Instant::ZERO,
            fresh: true,
            answered: false,
            reply: Reply::new(),
            seq: 0,
            stream: None,
            server: Candidate::NONE,
            is_encrypted: false,
            tunnel: None,
        }
    }

    /// Lends the memory for the encrypted channel. There must be no connection.
    #[cfg(feature = "channel")]
    pub(crate) fn lend(&mut self, tunnel: Option<&'m mut Tunnel>) {
        self.tunnel = tunnel;
        self.disconnect();
    }

    /// The encrypted channel, if there is memory for it.
    pub(crate) fn tunnel(&self) -> Option<&Tunnel> {
        self.tunnel.as_deref()
    }

    /// Whether the channel's handshake waits for [`Self::step`].
    #[cfg(feature = "channel")]
    pub(crate) fn needs_step(&self) -> bool {
        self.tunnel().is_some_and(Tunnel::needs_step)
    }

    /// Does the next step of the channel's handshake.
    #[cfg(feature = "channel")]
    pub(crate) fn step(&mut self, secrets: &super::Secrets<'_>) -> Arrival {
        if self.tunnel.as_mut().is_some_and(|tunnel| tunnel.step(secrets)) { Arrival::Nothing } else { self.close() }
    }

    /// True when a call may be made.
    pub(crate) fn is_free(&self) -> bool {
        self.task.is_none()
    }

    /// The call under way.
    #[cfg(feature = "ordering")]
    pub(crate) fn task(&self) -> Option<Task> {
        self.task
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state == State::Open
    }

    /// When [`Self::on_timeout`] must be called, or [`Instant::END`].
    pub(crate) fn due(&self) -> Instant {
        if self.state == State::Closed { Instant::END } else { self.deadline }
    }

    /// The number of the next call, and the buffer to write it to.
    pub(crate) fn request_buffer(&mut self) -> (u64, &mut [u8]) {
        self.seq = self.seq.wrapping_add(1);
        (self.seq.into(), self.request)
    }

    /// Begins the call for `task`, whose `len` bytes are in the buffer of [`Self::request_buffer`]. They are sent once
    /// the connection is open.
    pub(crate) fn begin(&mut self, now: Instant, task: Task, len: usize) {
        debug_assert!(self.task.is_none());
        self.task = Some(task);
        self.len = len;
        self.sent = 0;
        self.answered = false;
        self.reply = Reply::new();
        self.deadline = now + if self.state == State::Open { self.patience } else { DIAL };
    }

    /// The server will hold back its reply to the call that has just begun, for at most `wait`.
    pub(crate) fn hold(&mut self, wait: Duration) {
        self.hold = Hold::Held;
        self.deadline += wait;
    }

    /// Whether the call can be [interrupted](Self::interrupt).
    pub(crate) fn is_held(&self) -> bool {
        self.hold == Hold::Held
    }

    /// Requests the reply to a held call. Returns the stream that has bytes to send now.
    pub(crate) fn interrupt(&mut self, now: Instant) -> Option<u16> {
        if !self.is_held() {
            return None;
        }
        self.hold = Hold::Interrupted;
        self.deadline = self.deadline.min(now + self.patience);
        *self.request.get_mut(self.len)? = INTERRUPT;
        self.len += 1;
        self.stream
    }

    /// A connection to `server` on stream slot `stream` is being opened, until `deadline`.
    pub(crate) fn connecting(&mut self, deadline: Instant, server: Candidate, is_encrypted: bool, stream: u16) {
        self.is_encrypted = is_encrypted;
        if let Some(tunnel) = &mut self.tunnel {
            tunnel.reset(is_encrypted);
        }
        self.answered = false;
        self.state = State::Connecting;
        self.stream = Some(stream);
        self.server = server;
        self.fresh = true;
        self.sent = 0;
        self.deadline = deadline;
    }

    /// The connection is open.
    pub(crate) fn on_open(&mut self, now: Instant) {
        self.state = State::Open;
        self.deadline = now + self.patience;
    }

    /// Writes the next bytes of the call to `out`, and returns their number.
    pub(crate) fn fill(&mut self, out: &mut [u8]) -> usize {
        if self.task.is_none() || self.state != State::Open {
            return 0;
        }
        let mut rest = self.request.get(self.sent..self.len).unwrap_or(&[]);
        if self.is_encrypted {
            let filled = self.tunnel.as_mut().map_or(0, |tunnel| tunnel.fill(&mut rest, out));
            self.sent = self.len - rest.len();
            return filled;
        }
        let taken = rest.len().min(out.len());
        out[..taken].copy_from_slice(&rest[..taken]);
        self.sent += taken;
        taken
    }

    /// Takes bytes from the server. `on` gets every record, and the buffer of the call, which it may overwrite.
    pub(crate) fn on_data(
        &mut self,
        now: Instant,
        mut data: &[u8],
        on: &mut dyn FnMut(Task, &Item<'_>, &mut [u8]),
    ) -> Arrival {
        let Some(task) = self.task else { return self.close() };
        self.answered = true;
        if core::mem::replace(&mut self.hold, Hold::No) == Hold::Interrupted && self.sent < self.len {
            // The reply has come before the interruption was sent.
            self.len -= 1;
        }
        let is_sent = self.sent >= self.len;
        let has_surplus = loop {
            let plain = match &mut self.tunnel {
                Some(tunnel) if self.is_encrypted => tunnel.read(&mut data, is_sent),
                None if self.is_encrypted => Err(Failure::NoAnswer),
                _ => Ok(Some(core::mem::take(&mut data))),
            };
            let plain = match plain {
                Ok(Some(plain)) => plain,
                Ok(None) => return Arrival::Nothing,
                Err(Failure::Refused(refusal)) => {
                    self.disconnect();
                    return Arrival::Refused(refusal);
                }
                Err(_) => return self.close(),
            };
            let Ok(taken) = self.reply.feed(plain, &mut |item| on(task, item, &mut *self.request)) else {
                return self.close();
            };
            if self.reply.is_done() {
                break taken < plain.len() || !data.is_empty();
            }
            if data.is_empty() {
                return Arrival::Nothing;
            }
        };
        // Surplus bytes, another call's number, or an answer before the call was sent: the peer is not a Consul server.
        if has_surplus || self.reply.seq() != u64::from(self.seq) || !is_sent {
            return self.close();
        }
        self.task = None;
        self.fresh = false;
        self.deadline = now + UNUSED;
        Arrival::Answered(task)
    }

    /// The server's error for the last answered call. It is empty if the call succeeded.
    pub(crate) fn error(&self) -> &str {
        self.reply.error()
    }

    /// The first `len` bytes of the call's buffer, which `on` of [`Self::on_data`] may have overwritten.
    #[cfg(feature = "watch")]
    pub(crate) fn kept(&self, len: usize) -> &[u8] {
        self.request.get(..len).unwrap_or(self.request)
    }

    /// The call's buffer, for a session that makes no calls.
    #[cfg(feature = "watch")]
    pub(crate) fn memory(&mut self) -> &mut [u8] {
        self.request
    }

    /// `Index` of the last answer, `Changed` if the call was a heartbeat, or `Request` if it was a poll.
    pub(crate) fn index(&self) -> u64 {
        self.reply.index()
    }

    /// The connection broke, or the server closed it.
    pub(crate) fn on_end(&mut self) -> Arrival {
        let stale = !self.fresh && !self.answered && self.task.is_some();
        if !stale {
            let has_hung_up = self.is_open() && !self.answered && !self.is_encrypted;
            return self.fail(if has_hung_up { Failure::HungUp } else { Failure::NoAnswer });
        }
        // The server closed it between two calls, e.g. at a restart. All our calls may be repeated without harm.
        self.disconnect();
        Arrival::Again
    }

    /// The deadline has passed.
    pub(crate) fn on_timeout(&mut self, now: Instant) -> Arrival {
        if self.due() <= now { self.close() } else { Arrival::Nothing }
    }

    /// Gives up the connection and the call on it.
    pub(crate) fn close(&mut self) -> Arrival {
        self.fail(Failure::NoAnswer)
    }

    /// Like [`Self::close`], with the reason.
    pub(crate) fn fail(&mut self, failure: Failure) -> Arrival {
        self.disconnect();
        match self.task.take() {
            Some(task) => Arrival::Failed(task, failure),
            None => Arrival::Closed,
        }
    }

    /// Gives up the connection, and keeps the call.
    fn disconnect(&mut self) {
        self.state = State::Closed;
        self.hold = Hold::No;
        self.stream = None;
        if let Some(tunnel) = &mut self.tunnel {
            tunnel.reset(false);
        }
    }
}
