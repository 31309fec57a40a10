//! Receives datagrams: removes their layers, then calls one function per message.

use super::{Pool, memory::RelaySlot, probe::WAKE_UP, stats::count, transmit::Packet};
use crate::{
    net::SocketAddr,
    time::{Duration, Instant},
    wire::{
        Error, crypt, envelope,
        gossip::{self, Ack, IndirectPing, Message, Ping},
    },
};

impl Pool<'_> {
    #[inline(never)] // keeps this frame off the caller's stack
    pub(super) fn receive(&mut self, now: Instant, from: SocketAddr, data: &mut [u8]) {
        count(&mut self.stats.datagrams_in);
        let Ok((label, payload)) = envelope::label(data) else { return count(&mut self.stats.malformed) };
        if label != self.config.label.as_bytes() {
            return count(&mut self.stats.foreign_label);
        }
        let plain = match self.keyring.keys() {
            [] => payload,
            keys => {
                // Without `verify_incoming`, plaintext is accepted too. It cannot be mistaken for encrypted data,
                // because that has an authentication tag.
                let opened = crypt::open(keys, &[label], payload).map(|(_, plain)| plain.len());
                match opened {
                    Some(len) => &mut payload[1 + crypt::NONCE..1 + crypt::NONCE + len],
                    None if !self.config.verify_incoming => payload,
                    None => return self.on_foreign_key(now, from),
                }
            }
        };
        self.note_heard(now);
        // Take the buffer out of the pool, because it may contain the messages that are being handled.
        let scratch = core::mem::take(&mut self.datagram);
        let walked = envelope::walk(plain, scratch, &mut |message| {
            if self.on_message(now, from, message).is_err() {
                count(&mut self.stats.malformed);
            }
        });
        self.datagram = scratch;
        if walked.is_err() {
            count(&mut self.stats.malformed);
        }
    }

    fn on_message(&mut self, now: Instant, from: SocketAddr, message: &[u8]) -> Result<(), Error> {
        // Use the parsed message by reference. Moving it takes half a kilobyte of code on boards.
        match &gossip::parse(message) {
            Ok(Message::Ping(ping)) => self.on_ping(from, ping),
            Ok(Message::IndirectPing(ping)) => self.on_indirect_ping(now, from, ping),
            Ok(Message::Ack(ack)) => self.on_ack(now, from, ack),
            Ok(Message::Nack { seq }) => self.on_nack(now, *seq),
            Ok(Message::Suspect(claim)) => self.on_suspect(now, claim),
            // Ignore alive messages if the sender's address is not allowed for members.
            Ok(Message::Alive(_)) if !self.is_within(from.ip()) => count(&mut self.stats.not_admitted),
            Ok(Message::Alive(alive)) => self.on_alive(now, alive),
            Ok(Message::Dead(claim)) if self.checks_verdicts() => self.on_verdict(now, claim),
            Ok(Message::Dead(claim)) => self.on_dead(now, claim),
            Ok(Message::User(inner)) => return self.on_serf_message(now, inner),
            Err(error) => return Err(*error),
        }
        Ok(())
    }

    fn on_ping(&mut self, from: SocketAddr, ping: &Ping<'_>) {
        // Sequence numbers are never 0, so this ping has none. Do not answer it: an ack would be longer than the ping,
        // whose source address may be forged.
        if ping.seq == 0 {
            return count(&mut self.stats.malformed);
        }
        // A ping for another name is meant for an agent that had our address before. It must not be answered.
        if ping.node.is_empty() || ping.node == self.config.name {
            self.is_woken |= ping.seq == WAKE_UP;
            let to = ping.source.unwrap_or(from);
            self.send(Packet::Ack { to, seq: ping.seq, direct: true, known: self.is_at(ping.source_node, to) });
        }
    }

    fn on_indirect_ping(&mut self, now: Instant, from: SocketAddr, ask: &IndirectPing<'_>) {
        let (seq, to) = (self.next_seq(), ask.source.unwrap_or(from));
        let known = self.is_at(ask.source_node, to);
        let patience = self.config.timing.probe_timeout;
        let Some(slot) = self.relays.iter_mut().find(|slot| !slot.used) else {
            count(&mut self.stats.relays_refused);
            // Send the nack immediately. Without one, the requester would raise its own health score.
            if ask.nack {
                self.send(Packet::Nack { to, seq: ask.seq, known });
            }
            return;
        };
        *slot = RelaySlot {
            used: true,
            nack: ask.nack,
            known,
            ours: seq,
            theirs: ask.seq,
            to,
            deadline: now + if ask.nack { before_nack(patience) } else { patience },
        };
        let target = self.with_port(ask.target);
        // If the target is unknown, leave out our address. This keeps the ping shorter than the request, and the ack
        // still arrives.
        let known = self.is_at(ask.node, target);
        let (source, source_node) = if known { self.return_address() } else { (None, "") };
        let node = ask.node;
        self.send_written(target, known, &|w| Ping { node, seq, source, source_node }.emit(w));
    }

    fn on_ack(&mut self, now: Instant, from: SocketAddr, ack: &Ack<'_>) {
        if let Some(slot) = self.relays.iter_mut().find(|slot| slot.used && slot.ours == ack.seq) {
            slot.used = false;
            let packet = Packet::Ack { to: slot.to, seq: slot.theirs, direct: false, known: slot.known };
            self.send(packet);
            return;
        }
        if self.checks_verdicts() {
            self.on_last_ping_ack(now, ack.seq);
        }
        self.on_probe_ack(now, from, ack);
    }

    /// Sends nacks for pings of other members that have not been answered in time.
    pub(super) fn on_relay_time(&mut self, now: Instant) {
        let patience = self.config.timing.probe_timeout;
        for at in 0..self.relays.len() {
            let slot = &mut self.relays[at];
            if !slot.used || slot.deadline > now {
                continue;
            }
            // If an ack still arrives after the nack, it is passed on. So keep the slot for a while.
            slot.used = slot.nack;
            if core::mem::take(&mut slot.nack) {
                slot.deadline += patience - before_nack(patience);
                let packet = Packet::Nack { to: slot.to, seq: slot.theirs, known: slot.known };
                self.send(packet);
            }
        }
    }

    /// Replaces port 0, which stands for the port that we use ourselves (gossip.md §7.1).
    pub(super) fn with_port(&self, address: SocketAddr) -> SocketAddr {
        match address.port() {
            0 => SocketAddr::new(address.ip(), self.own_address().port()),
            _ => address,
        }
    }
}

/// How long to wait for an ack before we send a nack to the member that asked us to ping. memberlist waits for the
/// whole probe timeout, so that its nacks arrive after the end of the round. Each dead member then worsens the health
/// score of all members that probe it.
fn before_nack(probe_timeout: Duration) -> Duration {
    probe_timeout - probe_timeout / 4
}
