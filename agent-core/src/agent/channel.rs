//! Whether a connection to a server uses the encrypted channel, and when its handshake computes (channel.md §5).

use super::{Agent, streams::StreamOutput};
use crate::{
    rpc::{Candidate, ChannelMode, Secrets, Tunnel},
    time::{Duration, Instant},
    wire::channel::{Refusal, hash},
};

/// 20 ms: the pause after a curve multiplication, in which the driver serves the datagrams that arrived during it.
const PAUSE: Duration = Duration::from_millis(20);

/// Memory for the encrypted channel of one connection: some 650 bytes.
pub struct ChannelSlot(Tunnel);

impl ChannelSlot {
    /// A slot that is not in use.
    pub const EMPTY: Self = ChannelSlot(Tunnel::Unused);
}

/// What the connections of an agent have in common.
pub(super) struct Channel {
    mode: ChannelMode,
    /// A server has accepted the token.
    has_worked: bool,
    /// The last refusal, and until when calls go in plain text because of it.
    fallback: Option<(Refusal, Instant)>,
    /// The earliest time for the next curve multiplication. `None`: one has just ended, at a time that is not known yet.
    next_step: Option<Instant>,
    /// Number of handshake steps so far. It makes each ephemeral key different.
    steps: u64,
    entropy: Option<[u8; 32]>,
}

impl Channel {
    pub(super) const OFF: Self = Channel {
        mode: ChannelMode::Off,
        has_worked: false,
        fallback: None,
        next_step: Some(Instant::ZERO),
        steps: 0,
        entropy: None,
    };

    /// The mode for the next connection.
    pub(super) fn mode(&self, now: Instant, token: &str) -> ChannelMode {
        let falls_back = token.is_empty() || self.fallback.is_some_and(|(_, until)| now < until);
        if self.mode == ChannelMode::Preferred && falls_back { ChannelMode::Off } else { self.mode }
    }

    /// Whether no connection uses it. Servers refuse new fields in calls through the channel.
    #[cfg(feature = "reasons")]
    pub(super) fn is_off(&self) -> bool {
        self.mode == ChannelMode::Off
    }

    /// Whether a handshake can start.
    pub(super) fn has_entropy(&self) -> bool {
        self.entropy.is_some()
    }

    /// A server has refused the channel. Returns whether calls go in plain text now, and until `until`.
    pub(super) fn on_refusal(&mut self, refusal: Refusal, until: Instant) -> bool {
        // A server that is behind is no reason to reveal a token that others have accepted.
        let falls_back = self.mode == ChannelMode::Preferred && !(self.has_worked && refusal == Refusal::NotReady);
        if falls_back {
            self.fallback = Some((refusal, until));
        }
        falls_back
    }

    /// Plain text does not help, so the next connection tries the channel. Returns the refusal that led to plain text.
    pub(super) fn end_fallback(&mut self) -> Option<Refusal> {
        self.fallback.take().map(|(refusal, _)| refusal)
    }
}

impl<'m> Agent<'m> {
    /// Lends the memory for the [encrypted channel](crate::wire::channel), and [requires](ChannelMode::Required) it from
    /// now on. Its key is the node's ACL token. No handshake starts before [`Agent::add_entropy`].
    ///
    /// The first slot is for calls. A watch needs a second one; without it, watched keys are
    /// [polled](Agent::poll_watched_keys). Without any slot, the agent makes no calls.
    ///
    /// The driver needs no change: these connections have the purpose [`Gossip`](super::Purpose::Gossip), because the
    /// core writes all their bytes. A handshake computes twice, each time in [`Agent::handle_timeout`]. Each takes two
    /// million instructions on a Cortex-M4, and twelve million on a Cortex-M0+.
    pub fn use_channel(&mut self, now: Instant, slots: &'m mut [ChannelSlot]) {
        self.close_sessions(now);
        self.channel.mode = ChannelMode::Required;
        let mut tunnels = slots.iter_mut().map(|slot| &mut slot.0);
        self.session.lend(tunnels.next());
        match (tunnels.next(), self.watch.session()) {
            (Some(tunnel), Some(session)) => session.lend(Some(tunnel)),
            _ => self.poll_watched_keys(now),
        }
        self.settle(now);
    }

    /// Sets which connections use the channel, after [`Agent::use_channel`]. A change closes the open ones. A remote
    /// agent always requires the channel.
    pub fn set_channel_mode(&mut self, now: Instant, mode: ChannelMode) {
        let mode = if self.is_remote() { ChannelMode::Required } else { mode };
        if mode != self.channel.mode {
            self.close_sessions(now);
            (self.channel.mode, self.call_after) = (mode, now);
        }
        self.settle(now);
    }

    /// Adds entropy for the channel's ephemeral keys. It is mixed with all that was added before.
    ///
    /// The first call must pass bytes that no other start of this board has, and that nobody can guess. A count of starts
    /// is not enough, because flash gets erased. If they repeat, a recorded answer of a server makes the board repeat its
    /// AES-GCM nonces. Do not pass the seed of [`Agent::new`]: peers can observe parts of it.
    pub fn add_entropy(&mut self, now: Instant, entropy: &[u8]) {
        let known = self.channel.entropy.unwrap_or_default();
        self.channel.entropy = Some(hash(&[&known, entropy]));
        self.call_after = now;
        self.settle(now);
    }
}

impl Agent<'_> {
    /// Whether the current connection for calls uses the encrypted channel, and a server has accepted it.
    pub fn has_channel(&self) -> bool {
        self.session.tunnel().is_some_and(Tunnel::is_open)
    }

    /// Whether a new connection to `server` uses the channel.
    pub(super) fn encrypts(&self, now: Instant, server: &Candidate) -> bool {
        server.has_channel && self.channel.mode(now, self.node.token) != ChannelMode::Off
    }

    /// Whether an open connection in plain text should be replaced, because the next one would use the channel.
    pub(super) fn may_upgrade(&mut self, now: Instant) -> bool {
        self.channel.mode(now, self.node.token) == ChannelMode::Preferred
            && self.choose_server(now).is_some_and(|server| server.has_channel)
    }

    /// When [`Agent::step_handshake`] has something to do.
    pub(super) fn handshake_due(&mut self) -> Instant {
        let waits = self.session.needs_step() || self.watch.session().is_some_and(|session| session.needs_step());
        match self.channel.next_step {
            None => self.now,
            Some(at) if waits && self.channel.has_entropy() => at,
            Some(_) => Instant::END,
        }
    }

    /// Does at most one curve multiplication.
    #[inline(never)] // keeps this frame off the caller's stack
    pub(super) fn step_handshake(&mut self, now: Instant) {
        let channel = &mut self.channel;
        let (Some(entropy), true) = (&channel.entropy, *channel.next_step.get_or_insert(now + PAUSE) <= now) else {
            return;
        };
        let is_watch = !self.session.needs_step();
        let session = if is_watch { self.watch.session() } else { Some(&mut self.session) };
        let Some(session) = session.filter(|session| session.needs_step()) else { return };
        (channel.steps, channel.next_step) = (channel.steps + 1, None);
        let (datacenter, node_id) = (self.config.datacenter, self.config.node_id);
        let secrets = Secrets { token: self.node.token, datacenter, node_id, entropy, number: channel.steps };
        let arrival = session.step(&secrets);
        if let Some(slot) = session.stream.filter(|_| session.is_open()) {
            self.streams.queue(slot, StreamOutput::Writable);
        }
        if session.tunnel().is_some_and(Tunnel::is_open) {
            (channel.has_worked, channel.fallback) = (true, None);
        }
        if is_watch { self.on_watch_arrival(now, arrival) } else { self.on_arrival(now, arrival) }
    }

    /// Closes both connections. The calls on them are repeated on new ones.
    fn close_sessions(&mut self, now: Instant) {
        if self.session.stream.is_some() {
            let arrival = self.session.close();
            self.on_arrival(now, arrival);
            self.sync.end_pause(now);
        }
        if let Some(session) = self.watch.session().filter(|session| session.stream.is_some()) {
            let arrival = session.close();
            self.on_watch_arrival(now, arrival);
        }
    }
}
