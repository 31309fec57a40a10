//! Probe rounds, which detect failed members (gossip.md §7.4). A round starts with a direct ping. If that fails, other
//! members ping the target, and we ping it over TCP. If that fails too, the target becomes a suspect.

use heapless::Vec;

use super::{Next, Pool, stats::count, transmit::Packet};
use crate::{
    api::Reason,
    membership::{
        MemberSlot,
        slot::{MemberId, State},
    },
    net::SocketAddr,
    serf::coordinate::{COORDINATES, median_of_three},
    time::{Duration, Instant},
    wire::{
        coordinate::Coordinate,
        gossip::{Ack, Claim, IndirectPing},
    },
};

/// The current probe round, and when the next one starts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    /// Position in the probe order.
    ring: usize,
    next: Instant,
    round: Option<Round>,
}

#[derive(Clone, Copy, Debug)]
struct Round {
    target: MemberId,
    seq: u32,
    started: Instant,
    /// When to stop waiting for a direct ack and ask other members; [`Instant::END`] after that.
    direct: Instant,
    /// When to repeat the ping, in case it or its ack was lost.
    again: Instant,
    /// The ping was repeated, so it is not known which of the pings an ack belongs to.
    repeated: bool,
    end: Instant,
    nacks_wanted: u8,
    nacks: u8,
    acked: bool,
    /// The target has answered the TCP ping.
    reached_by_tcp: bool,
}

impl Probe {
    pub fn new(first: Instant) -> Self {
        Probe { ring: 0, next: first, round: None }
    }
}

/// The sequence number of a ping that is a wake-up. A probe that happens to have it costs a board one call.
pub(super) const WAKE_UP: u32 = u32::MAX;

impl Pool<'_> {
    /// Makes a board ask the servers for an operator's request (channel.md §9). This is a [ping](Pool::ping), which all
    /// other members merely answer.
    pub fn wake(&mut self, name: &str) {
        if let Some(member) = self.other_member(name) {
            self.send(Packet::Ping { member, seq: WAKE_UP });
        }
    }

    /// Sends one ping to a member, apart from the probes. Its ack causes no event: the caller can see that a datagram
    /// arrives from the member's address. Does nothing if the member is unknown, is gone, or is this one.
    pub fn ping(&mut self, name: &str) {
        if let Some(member) = self.other_member(name) {
            let seq = self.next_seq();
            self.send(Packet::Ping { member, seq });
        }
    }

    /// Suspects a member as if its probe had failed, and tells it so. It fails unless it refutes that in time. Does
    /// nothing if the member is unknown, is gone, or is this one.
    pub fn suspect(&mut self, now: Instant, name: &str) {
        if let Some(member) = self.other_member(name) {
            let (incarnation, from) = (self.members.get(member).incarnation, self.config.name);
            self.on_suspect(now, &Claim { node: name, incarnation, from });
            self.ping(name);
        }
    }

    fn other_member(&self, name: &str) -> Option<MemberId> {
        self.members.find(name).filter(|&id| id != MemberId::SELF && !self.members.get(id).state.is_gone())
    }

    pub(super) fn probe_deadline(&self, next: &mut Next) {
        self.relays.iter().filter(|slot| slot.used).for_each(|slot| next.at(slot.deadline, Reason::Probe));
        if let Some(round) = &self.probe.round {
            next.at(round.again, Reason::Probe);
            next.at(self.probe_due(), Reason::Probe);
        } else if !self.is_alone() {
            // If there is nobody to probe, there is no reason to wake up.
            next.at(self.probe.next, Reason::Probe);
        }
    }

    pub(super) fn on_probe_time(&mut self, now: Instant) {
        self.on_relay_time(now);
        self.ask_others(now);
        self.ping_again(now);
        self.end_round(now);
        if self.probe.round.is_none() && self.probe.next <= now {
            self.begin_round(now);
        }
    }

    fn begin_round(&mut self, now: Instant) {
        let timing = &self.config.timing;
        let patience = timing.probe_interval.saturating_mul(u64::from(self.awareness.score()) + 1);
        self.probe.next = now + timing.probe_interval;
        let Some(target) = self.next_target(now) else { return };
        let seq = self.next_seq();
        self.probe.round = Some(Round {
            target,
            seq,
            started: now,
            direct: now + timing.probe_timeout,
            // This is half of the time in which an ack counts as direct. Acks usually take far less unless a packet was
            // lost.
            again: now + timing.probe_timeout / 2,
            repeated: false,
            end: now + patience,
            nacks_wanted: 0,
            nacks: 0,
            acked: false,
            reached_by_tcp: false,
        });
        self.send(Packet::Ping { member: target, seq });
    }

    /// The next member to probe, in probe order. At the end of the order, members that died long ago are forgotten, and
    /// the order is shuffled.
    fn next_target(&mut self, now: Instant) -> Option<MemberId> {
        let mut wrapped = false;
        loop {
            match self.members.in_ring(self.probe.ring) {
                None if wrapped => return None,
                None => {
                    wrapped = true;
                    self.probe.ring = 0;
                    self.forget_long_dead(now);
                    self.members.shuffle(&mut self.rng);
                }
                Some(id) => {
                    self.probe.ring += 1;
                    let state = self.members.get(id).state;
                    if id != MemberId::SELF && matches!(state, State::Alive | State::Suspect) {
                        return Some(id);
                    }
                }
            }
        }
    }

    /// The slot before the current target in the probe order. `None` at the start of the order.
    pub(super) fn previous_target(&self) -> Option<MemberId> {
        self.members.in_ring(self.probe.ring.wrapping_sub(2))
    }

    /// When the current round stops waiting for an answer. [`Instant::END`] if there is no round.
    pub(super) fn probe_due(&self) -> Instant {
        self.probe.round.as_ref().map_or(Instant::END, |round| round.direct.min(round.end))
    }

    /// Repeats the ping in a round that has no ack yet. memberlist does not do this and relies on other members and TCP
    /// instead. But where many packets are lost, a second ping is more likely to succeed: only two packets have to
    /// arrive, instead of four or more for an indirect ping or a TCP connection.
    fn ping_again(&mut self, now: Instant) {
        let Some(round) = self.probe.round.as_mut().filter(|round| round.again <= now) else { return };
        // Double the time between pings, because a round may last for seconds when our health score is bad.
        round.again = now + now.saturating_since(round.started);
        if !round.acked && round.end > now {
            round.repeated = true;
            let packet = Packet::Ping { member: round.target, seq: round.seq };
            self.send(packet);
        }
    }

    /// Asks other members to ping the target, and pings it over TCP, if the direct ping has failed.
    fn ask_others(&mut self, now: Instant) {
        let Some(round) = self.probe.round.as_mut().filter(|round| round.direct <= now) else { return };
        round.direct = Instant::END;
        let (member, seq, end) = (round.target, round.seq, round.end);
        let mut name = [0; crate::wire::gossip::MAX_NAME];
        let node = copy_name(self.members.name(member), &mut name);
        let slot = self.members.get(member);
        let (target, by_tcp) = (slot.address(), slot.vsn[1] >= 3);
        let (source, source_node) = self.return_address();
        let helps = |id: MemberId, slot: &MemberSlot| id != member && slot.state == State::Alive;
        // One helper is a server: on a guest Wi-Fi or in a VLAN, we may reach nobody else.
        let helpers = self.config.timing.indirect_checks;
        let server = self.choose(helpers.min(1), Vec::new(), &|id, slot| slot.is_server() && helps(id, slot));
        for helper in self.choose(helpers, server, &helps) {
            let slot = self.members.get(helper);
            let (to, nack) = (slot.address(), slot.vsn[1] >= 4);
            if let Some(round) = &mut self.probe.round {
                round.nacks_wanted += u8::from(nack);
            }
            self.send_written(to, true, &|w| IndirectPing { node, target, seq, nack, source, source_node }.emit(w));
        }
        if by_tcp {
            self.dial_ping(now, target, member, seq, end);
        }
    }

    fn end_round(&mut self, now: Instant) {
        let Some(round) = self.probe.round.take_if(|round| round.end <= now) else { return };
        if round.acked {
            return;
        }
        let target = self.members.get(round.target);
        if !matches!(target.state, State::Alive | State::Suspect) {
            return;
        }
        if round.reached_by_tcp {
            self.awareness.change(-1);
            count(&mut self.stats.udp_broken);
            warn!("{} answers over TCP but not over UDP: is its UDP port blocked?", self.members.name(round.target));
            return;
        }
        let missing = round.nacks_wanted.saturating_sub(round.nacks);
        self.awareness.change(if round.nacks_wanted > 0 { missing as i8 } else { 1 });
        count(&mut self.stats.suspected);
        let incarnation = target.incarnation;
        let mut name = [0; crate::wire::gossip::MAX_NAME];
        let node = copy_name(self.members.name(round.target), &mut name);
        let from = self.config.name;
        self.on_suspect(now, &Claim { node, incarnation, from });
    }

    pub(super) fn on_probe_ack(&mut self, now: Instant, from: SocketAddr, ack: &Ack<'_>) {
        let Some(round) = self.probe.round.as_mut().filter(|round| round.seq == ack.seq && !round.acked) else {
            return;
        };
        round.acked = true;
        let (target, direct, started) = (round.target, round.direct != Instant::END, round.started);
        round.direct = Instant::END;
        // With a bad health score, we give other members more time to answer. But after an answer, the next probe must
        // not be delayed. The round must not end before now, because that would count as a late timer.
        round.end = round.end.min(now.max(started + self.config.timing.probe_interval));
        round.again = round.end;
        let timed = direct && !round.repeated;
        self.awareness.change(-1);
        let slot = self.members.get_mut(target);
        if slot.reached(direct || slot.address() == from) {
            self.on_one_way(target);
        }
        // The round trip is known only if there was a single ping and its ack came directly.
        if COORDINATES && timed {
            let rtt = u32::try_from(now.saturating_since(started).as_micros()).unwrap_or(u32::MAX);
            match Coordinate::parse(ack.payload) {
                Ok(Some(other)) => {
                    if let Some(place) = self.places.get_mut(usize::from(target.0)) {
                        *place = Some(other);
                    }
                    let median = median_of_three(&mut self.members.get_mut(target).rtt, rtt);
                    self.vivaldi.update(&mut self.rng, &other, f64::from(median) / 1e6);
                }
                Ok(None) => {}
                Err(_) => count(&mut self.stats.coordinates_refused),
            }
        }
    }

    pub(super) fn on_nack(&mut self, now: Instant, seq: u32) {
        if let Some(round) = self.probe.round.as_mut().filter(|round| round.seq == seq && now <= round.end) {
            round.nacks = round.nacks.saturating_add(1);
        }
    }

    /// Extends the current round by `late`, because this process did not run for that long.
    pub(super) fn delay_probe(&mut self, late: Duration) {
        if let Some(round) = &mut self.probe.round {
            round.started += late;
            round.direct += late;
            round.end += late;
            round.again += late;
        }
    }

    /// Detects timers that come late: this process was stopped, or got no processor time. Answers may have been missed
    /// meanwhile, so a timeout says nothing about other members. All timeouts are extended by the lost time, and our
    /// own health score gets worse.
    pub(super) fn on_lateness(&mut self, now: Instant) {
        // Only look at timers that treat a missing answer as a failure, because those do harm when they are late.
        let late = now.saturating_since(self.probe_due().min(self.periodic.suspicion));
        if late < self.config.timing.probe_timeout {
            return;
        }
        count(&mut self.stats.late);
        warn!("timers came {} ms late: this process stood still, or its host is overloaded", late.as_millis());
        self.awareness.change(1);
        self.delay_probe(late);
        self.delay_suspicions(now, late);
        self.periodic.suspicion += late;
    }

    /// Lets all suspicions begin `by` later, but not after `now`.
    pub(super) fn delay_suspicions(&mut self, now: Instant, by: Duration) {
        for at in 1..self.members.high() {
            let slot = self.members.get_mut(MemberId(at));
            if slot.state == State::Suspect {
                slot.changed = now.min(slot.changed + by);
            }
        }
    }

    /// Ends the current round if its target is the member in the slot `id`, which is being removed.
    pub(super) fn forget_probe(&mut self, id: MemberId) {
        if self.probe.round.as_ref().is_some_and(|round| round.target == id) {
            self.probe.round = None;
        }
    }

    /// Notes that the target of the round `seq` has answered the TCP ping.
    pub(super) fn on_tcp_pong(&mut self, seq: u32) {
        if let Some(round) = self.probe.round.as_mut().filter(|round| round.seq == seq) {
            round.reached_by_tcp = true;
        }
    }
}

/// Copies a name out of the member table, so that the table can change while the name is used.
pub(super) fn copy_name<'b>(name: &str, out: &'b mut [u8; crate::wire::gossip::MAX_NAME]) -> &'b str {
    let len = name.len().min(out.len());
    out[..len].copy_from_slice(&name.as_bytes()[..len]);
    core::str::from_utf8(&out[..len]).unwrap_or("")
}
