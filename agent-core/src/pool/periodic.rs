//! Periodic work: gossip rounds, push/pulls, reaping and reconnecting (gossip.md §7.6, §9.8).

use heapless::Vec;

use super::{Event, MemberChange, MemberStatus, Next, Pool, stream_slot::Role, transmit::Packet};
use crate::{
    api::Reason,
    config::Timing,
    membership::{
        MemberSlot,
        slot::{MemberId, State},
        suspicion::log10_milli,
    },
    rand::Rng,
    time::{Duration, Instant},
};

/// Minimum of the logarithm in [`Pool::transmit_limit`]: a small pool sends as if it had 100 members.
const LEAST_TENS: u32 = 3;
/// Others declare a member failed after at least this time without an answer. With the timing of a LAN, the shortest
/// suspicion takes four seconds, and it begins after a failed probe.
const SHORTEST_OUTAGE: Duration = Duration::from_secs(4);
/// The interval between push/pulls is divided by this while we catch up. That gives half a second on a LAN.
const CATCH_UP: u32 = 64;

/// When each kind of periodic work is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timers {
    /// The next gossip round. It takes place only if there are queued messages.
    gossip: Instant,
    pub push_pull: Instant,
    /// The next push/pull is for [`Pool::catch_up`].
    is_catching_up: bool,
    reap: Instant,
    reconnect: Instant,
    /// When a suspicion has to be looked at next, or [`Instant::END`].
    pub suspicion: Instant,
    /// The server that got gossip last.
    told: MemberId,
    /// When the last datagram arrived, or when the last join succeeded.
    pub heard: Instant,
}

impl Timers {
    pub fn new(timing: &Timing, now: Instant, rng: &mut Rng) -> Self {
        Timers {
            gossip: now + rng.up_to(timing.gossip_interval),
            // A join includes a push/pull, so the next one is due an interval later.
            push_pull: now + timing.push_pull_interval + rng.up_to(timing.push_pull_interval),
            is_catching_up: false,
            reap: now + timing.reap_interval,
            reconnect: now + timing.reconnect_interval,
            suspicion: Instant::END,
            told: MemberId::SELF,
            heard: now,
        }
    }
}

impl Pool<'_> {
    pub(super) fn periodic_deadline(&self, next: &mut Next) {
        // Dead members also get gossip, so that they can refute. But if all other members are dead, do not wake up five
        // times a second for them. They get gossip when there is another reason to wake up, and during a leave.
        if (!self.is_alone() || self.is_spreading_leave()) && !self.queue.is_empty() {
            next.at(self.periodic.gossip, Reason::Gossip);
        }
        if !self.is_alone() && !self.is_leaving() {
            next.at(self.periodic.push_pull, Reason::Stream);
        }
        next.at(self.periodic.suspicion, Reason::Suspicion);
        if self.members.gone() > 0 {
            next.at(self.periodic.reap, Reason::Reap);
            next.at(self.periodic.reconnect, Reason::Reap);
        }
    }

    pub(super) fn on_periodic_time(&mut self, now: Instant) {
        // If nothing is queued, the timer does not move. So the next message is sent at once.
        if self.periodic.gossip <= now && !self.queue.is_empty() {
            self.gossip(now);
            self.periodic.gossip = now + self.config.timing.gossip_interval;
        }
        if self.periodic.push_pull <= now {
            self.periodic.push_pull = now + self.push_pull_interval();
            if !self.is_leaving() {
                // Choose a server until a server knows us. Servers choose another server every other time: in a cluster
                // with many devices, they would otherwise hardly ever exchange their complete tables.
                // To catch up, we also choose a server, because only its table is sure to be complete.
                let is_catching_up = core::mem::take(&mut self.periodic.is_catching_up);
                let wanted = is_catching_up || !self.join.met_server || (self.is_server() && self.rng.below(2) == 0);
                let server = self.config.consul_rules && wanted && self.members.servers() > 0;
                if let Some(other) = self.random_alive(server).or_else(|| self.random_suspect()) {
                    let address = self.members.get(other).address();
                    // When a link returns, the pings that have waited for it can take all streams of a board, just
                    // when it has to learn that it was declared failed.
                    if !self.dial_exchange(now, address, Role::PushPull, false, None) {
                        self.catch_up(now);
                    }
                }
            }
        }
        if self.periodic.reap <= now {
            self.periodic.reap = now + self.config.timing.reap_interval;
            self.reap(now);
        }
        if self.periodic.reconnect <= now {
            self.periodic.reconnect = now + self.config.timing.reconnect_interval;
            self.reconnect(now);
        }
    }

    /// Starts a push/pull soon, because the last one found no free stream, or had members that did not fit into the
    /// stage. A board's stage takes only a few, and nobody gossips about members that have joined long ago.
    pub(super) fn catch_up(&mut self, now: Instant) {
        self.periodic.is_catching_up = true;
        self.periodic.push_pull = now + self.config.timing.push_pull_interval / CATCH_UP;
    }

    /// Notes that a datagram has arrived. After a long silence, others may have declared us failed. We would not hear
    /// of it, because the gossip about it has ended. So we start a push/pull soon, and do not wait for the next regular
    /// one. Many members of a large cluster may have been cut off together, so the time is random.
    pub(super) fn note_heard(&mut self, now: Instant) {
        let silence = now.saturating_since(core::mem::replace(&mut self.periodic.heard, now));
        // We send a ping in every probe interval, so at least its answer would have arrived.
        if silence >= self.config.timing.probe_interval.max(SHORTEST_OUTAGE) + self.config.timing.probe_timeout {
            let soon = now + self.rng.up_to(self.push_pull_interval() / 16);
            self.periodic.push_pull = self.periodic.push_pull.min(soon);
            // No suspect could answer meanwhile, so each gets its whole time again.
            self.delay_suspicions(now, silence);
        }
    }

    /// A random live member. With `server`, a random live server.
    pub(super) fn random_alive(&mut self, server: bool) -> Option<MemberId> {
        self.members.random(&mut self.rng, &mut |_, slot| slot.state == State::Alive && (!server || slot.is_server()))
    }

    /// A random suspect. After an outage of our own link, all members can be suspects.
    fn random_suspect(&mut self) -> Option<MemberId> {
        self.members.random(&mut self.rng, &mut |_, slot| slot.state == State::Suspect)
    }

    /// Adds random members that `wanted` accepts to `chosen`, until there are `count`.
    pub(super) fn choose(
        &mut self,
        count: u8,
        mut chosen: Vec<MemberId, 8>,
        wanted: &dyn Fn(MemberId, &MemberSlot) -> bool,
    ) -> Vec<MemberId, 8> {
        while chosen.len() < count.into() {
            let other = self.members.random(&mut self.rng, &mut |id, slot| wanted(id, slot) && !chosen.contains(&id));
            let Some(Ok(())) = other.map(|other| chosen.push(other)) else { break };
        }
        chosen
    }

    /// Whether this agent is a Consul server.
    pub(super) fn is_server(&self) -> bool {
        self.members.get(MemberId::SELF).is_server()
    }

    /// How often each broadcast is transmitted (gossip.md §7.6).
    ///
    /// The chance that a broadcast misses one of n members is about n × e^-limit. With 4 transmissions among 9 members,
    /// which is what memberlist's formula gives, some events in a hundred have to wait for the next push/pull. So a
    /// small pool transmits as often as one with 100 members, which costs little.
    pub(super) fn transmit_limit(&self) -> u8 {
        let tens = log10_milli(self.size() + 1).div_ceil(1000).clamp(LEAST_TENS, 16) as u8;
        self.config.timing.retransmit_mult.saturating_mul(tens)
    }

    /// Time between push/pulls. Above 32 members it grows with the cluster, by the factor ⌈log₂ n − 5⌉ + 1.
    ///
    /// Between servers it is at most doubled. There are few of them, and if a server has missed a change, the change is
    /// missing in the catalog until the server's next push/pull with another one.
    fn push_pull_interval(&self) -> Duration {
        let n = self.size();
        let factor = if n > 32 { n.next_power_of_two().trailing_zeros() - 5 + 1 } else { 1 };
        let among_servers = self.config.consul_rules && self.is_server() && self.members.servers() > 0;
        let most = if among_servers { 2 } else { u32::MAX };
        self.config.timing.push_pull_interval.saturating_mul(factor.min(most).into())
    }

    fn gossip(&mut self, now: Instant) {
        let mut chosen = Vec::new();
        // If tables are partial, most members do not pass on news about members that they do not know. Servers know all
        // members. So devices with a full table tell a server in each round, and servers tell each other.
        let count = self.config.timing.gossip_nodes;
        let to_server = count > 0 && (self.members.is_full() || self.is_server()) && self.members.servers() > 0;
        if to_server {
            chosen.extend(self.next_server());
        }
        // If all others seem dead, our own link may have been down, for any time. A leave cannot wait for a reconnect.
        let to_all = self.is_spreading_leave() && self.is_alone();
        let to_the_dead = self.config.timing.gossip_to_the_dead;
        let listens = |_: MemberId, slot: &MemberSlot| match slot.state {
            State::Alive | State::Suspect => true,
            State::Dead => to_all || now.saturating_since(slot.changed) <= to_the_dead,
            State::Left | State::Free => false,
        };
        for member in self.choose(count, chosen, &listens) {
            self.send(Packet::Gossip { member });
        }
    }

    /// The live server after the one that got gossip last. Servers take turns. If they were chosen at random, one of
    /// three servers would miss the news of one device in twenty, although each message is sent a dozen times. It would
    /// only get this news by its next push/pull with another server.
    fn next_server(&mut self) -> Option<MemberId> {
        let (told, high) = (self.periodic.told.0, self.members.high());
        let server = (told + 1..high).chain(1..high.min(told + 1)).map(MemberId).find(|&id| {
            let slot = self.members.get(id);
            slot.is_server() && slot.state == State::Alive
        })?;
        self.periodic.told = server;
        Some(server)
    }

    /// memberlist forgets dead members after a while, although serf still remembers them. Here both use one table. So
    /// this only marks the members for which an alive message with any incarnation is accepted again.
    pub(super) fn forget_long_dead(&mut self, now: Instant) {
        for at in 1..self.members.high() {
            let slot = self.members.get_mut(MemberId(at));
            let dead_for = now.saturating_since(slot.changed);
            if slot.state.is_gone() && dead_for > self.config.timing.gossip_to_the_dead {
                slot.incarnation = 0;
            }
        }
    }

    fn reap(&mut self, now: Instant) {
        let timing = &self.config.timing;
        for at in 1..self.members.high() {
            let slot = self.members.get(MemberId(at));
            let limit = match slot.status() {
                _ if !slot.state.is_gone() => continue,
                MemberStatus::Left => timing.tombstone_timeout,
                MemberStatus::Failed => self.own_timeout(MemberId(at)).unwrap_or(timing.reconnect_timeout),
                MemberStatus::Alive | MemberStatus::Leaving => continue,
            };
            if now.saturating_since(slot.changed) > limit {
                self.tell(Event::Member(MemberChange::Reaped, MemberId(at)));
            }
        }
    }

    /// How long a failed client wants to be remembered. Newer versions of Consul can set this
    /// (`advertise_reconnect_timeout`).
    fn own_timeout(&self, member: MemberId) -> Option<Duration> {
        self.config.consul_rules.then(|| self.members.view(member).tag("rc_tm").and_then(parse_go_duration))?
    }

    /// Tries to reach a failed member at its last address. The more members have failed, the more often it tries.
    fn reconnect(&mut self, now: Instant) {
        let failed = |slot: &MemberSlot| slot.state.is_gone() && slot.status() == MemberStatus::Failed;
        let count = self.members.ids().filter(|&id| failed(self.members.get(id))).count();
        let alive = (self.members.len() - self.members.gone()).max(1);
        if count == 0 || self.is_leaving() || self.rng.below(alive) >= count {
            return;
        }
        if let Some(other) = self.members.random(&mut self.rng, &mut |_, slot| failed(slot)) {
            let address = self.members.get(other).address();
            self.dial_exchange(now, address, Role::Reconnect, true, None);
        }
    }
}

/// Parses a duration in Go's format, such as `72h0m0s` or `1m30.5s`, as whole seconds. Durations below a second have
/// other units. They are not accepted, because they would make no sense here.
fn parse_go_duration(text: &str) -> Option<Duration> {
    let (mut total, mut number, mut whole) = (0u32, None, true);
    for byte in text.bytes() {
        let unit = match byte {
            b'0'..=b'9' if whole => {
                number = Some(number.unwrap_or(0u32).checked_mul(10)?.checked_add(u32::from(byte - b'0'))?);
                continue;
            }
            b'0'..=b'9' | b'.' => {
                whole = false;
                continue;
            }
            b'h' => 3600,
            b'm' => 60,
            b's' => 1,
            _ => return None,
        };
        total = total.checked_add(number.take()?.checked_mul(unit)?)?;
        whole = true;
    }
    (total > 0 && number.is_none() && whole).then(|| Duration::from_secs(total.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_of_go() {
        for (text, seconds) in [("72h0m0s", 259_200), ("1m30.5s", 90), ("15s", 15), ("1h", 3600)] {
            assert_eq!(parse_go_duration(text), Some(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["", "0s", "-1h0m0s", "500ms", "72", "h", "9999999h0m0s", "1d", "1µs", "1..h2", "1h."] {
            assert_eq!(parse_go_duration(text), None, "{text}");
        }
    }
}
