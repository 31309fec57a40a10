//! Sends packets. They are built at a poll, filled up with queued gossip, compressed, and given a checksum and
//! encryption.

use super::{Pool, stats::count};
use crate::{
    membership::slot::MemberId,
    memory::QueuedBytes,
    net::SocketAddr,
    serf::coordinate::COORDINATES,
    wire::{
        crc, crypt,
        envelope::{self, BUDGET},
        gossip::{Ack, Claim, Ping, SUSPECT, emit_bare_ack, emit_nack},
        msgpack::Writer,
    },
};

/// Maximum length of a label in bytes.
pub const MAX_LABEL: usize = 64;
/// Length of a buffer that is enough for every datagram with all its layers.
pub const MAX_DATAGRAM: usize = envelope::MAX_DATAGRAM + 2 + MAX_LABEL + crypt::OVERHEAD;

/// A packet to build at the next poll.
#[derive(Clone, Copy, Debug)]
pub(super) enum Packet {
    /// An ack. With `direct`, it contains our coordinate. Unless the address is `known`, it is a bare ack, see
    /// [`super::rate_limits`].
    Ack { to: SocketAddr, seq: u32, direct: bool, known: bool },
    /// A nack: the member that we were asked to ping does not answer.
    Nack { to: SocketAddr, seq: u32, known: bool },
    /// A ping to a member. If the member is a suspect, the packet also contains the suspect message about it. A
    /// ping to a server may contain [`super::reminders`].
    Ping { member: MemberId, seq: u32 },
    /// Queued gossip for a member.
    Gossip { member: MemberId },
    /// A message that has already been written. If `filled` is set, gossip is added.
    Mail { to: SocketAddr, mail: QueuedBytes, filled: bool },
}

impl<'m> Pool<'m> {
    pub(super) fn send(&mut self, packet: Packet) {
        if self.queues.packets.push_back(packet).is_err() {
            count(&mut self.stats.packets_dropped);
            if let Packet::Mail { mail, .. } = packet {
                self.mail.free(mail);
            }
        }
    }

    /// Writes a message now, to be sent to one address at the next poll.
    pub(super) fn send_written(&mut self, to: SocketAddr, filled: bool, emit: &dyn Fn(&mut Writer<'_>)) {
        let len = Writer::measure(emit);
        let Some(mail) = (len <= BUDGET).then(|| self.mail.put(len)).flatten() else {
            count(&mut self.stats.packets_dropped);
            return;
        };
        emit(&mut Writer::new(self.mail.get_mut(mail)));
        self.send(Packet::Mail { to, mail, filled });
    }

    /// The address for answers to our pings, and our name, by which others recognize us as a known member (see
    /// [`super::rate_limits`]).
    pub(super) fn return_address(&self) -> (Option<SocketAddr>, &'m str) {
        (self.config.advertise_in_pings.then_some(self.own_address()), self.config.name)
    }

    /// Builds the next queued packet into `buf`.
    pub(super) fn next_packet(&mut self, buf: &mut [u8]) -> Option<(SocketAddr, usize)> {
        while let Some(packet) = self.queues.packets.pop_front() {
            let built = self.build(packet, buf);
            if let Packet::Mail { mail, .. } = packet {
                self.mail.free(mail);
            }
            if let Some(built) = built {
                count(&mut self.stats.datagrams_out);
                return Some(built);
            }
        }
        None
    }

    fn build(&mut self, packet: Packet, buf: &mut [u8]) -> Option<(SocketAddr, usize)> {
        let body = self.body_start();
        // Leave room for the header of a compound packet with one message. The messages are moved to their final place
        // when their number is known.
        let first = body + crc::HEADER + 2 + 2;
        let mut writer = Writer::new(buf.get_mut(first..)?);
        let (mut checked, mut filled) = (false, true);
        let to = match packet {
            Packet::Ack { to, seq, known: false, .. } => {
                filled = false;
                emit_bare_ack(&mut writer, seq);
                to
            }
            Packet::Ack { to, seq, direct, .. } => {
                let mut payload = [0; crate::wire::coordinate::PAYLOAD];
                let mut coordinate = Writer::new(&mut payload);
                if COORDINATES && direct {
                    self.vivaldi.coordinate().emit(&mut coordinate);
                }
                let len = coordinate.len();
                Ack { seq, payload: &payload[..len] }.emit(&mut writer);
                to
            }
            Packet::Nack { to, seq, known } => {
                filled = known;
                emit_nack(&mut writer, seq);
                to
            }
            Packet::Ping { member, seq } => {
                let slot = self.members.get(member);
                let (source, source_node) = self.return_address();
                Ping { node: self.members.name(member), seq, source, source_node }.emit(&mut writer);
                if slot.state == crate::membership::slot::State::Suspect {
                    checked = slot.vsn[1] >= 5;
                    filled = false;
                }
                slot.address()
            }
            Packet::Gossip { member } => {
                let slot = self.members.get(member);
                checked = slot.vsn[1] >= 5;
                slot.address()
            }
            Packet::Mail { to, mail, filled: fill } => {
                filled = fill;
                writer.bytes(self.mail.get(mail));
                to
            }
        };
        let first_len = writer.finish()?;
        let (mut parts, mut lens, mut end) =
            (usize::from(first_len > 0), [0u16; envelope::MAX_PARTS], first + first_len);
        lens[0] = first_len as u16;
        if let Packet::Ping { member, .. } = packet
            && !filled
        {
            // Tell a suspect in the same packet that it is suspected, so that it can refute at once (gossip.md §7.4).
            let slot = self.members.get(member);
            let claim =
                Claim { node: self.members.name(member), incarnation: slot.incarnation, from: self.config.name };
            let mut writer = Writer::new(buf.get_mut(end..)?);
            claim.emit(&mut writer, SUSPECT);
            let len = writer.finish()?;
            (lens[1], parts, end) = (len as u16, 2, end + len);
        }
        if filled {
            let mut room = BUDGET
                .saturating_sub(first_len + 2 + self.encryption_overhead() + self.label_len())
                .min(buf.len().saturating_sub(end + crypt::TAG));
            if let Packet::Ping { member, .. } = packet
                && self.reminds(member)
            {
                let mut next = Some(MemberId::SELF);
                while let Some(id) = next {
                    // Each message also takes two bytes for its length. One that does not fit is left out.
                    let mut writer = Writer::new(buf.get_mut(end..end + room.saturating_sub(2))?);
                    self.members.alive(id).emit(&mut writer);
                    if let Some(len) = writer.finish() {
                        (lens[parts], parts, end, room) = (len as u16, parts + 1, end + len, room - len - 2);
                    }
                    next = self.last_answered().filter(|_| id == MemberId::SELF);
                }
            }
            let limit = self.transmit_limit();
            let (parts, end) = (&mut parts, &mut end);
            let (lens, buf) = (&mut lens, &mut *buf);
            self.queue.fill(&mut self.outbox, room, envelope::MAX_PARTS - *parts, limit, &mut |message| {
                buf[*end..*end + message.len()].copy_from_slice(message);
                lens[*parts] = message.len() as u16;
                *parts += 1;
                *end += message.len();
            });
        }
        let start = body + crc::HEADER;
        let len = match parts {
            0 => return None,
            1 => {
                buf.copy_within(first..end, start);
                end - first
            }
            _ => {
                let head = 2 + 2 * parts;
                buf.copy_within(first..end, start + head);
                buf[start] = envelope::COMPOUND;
                buf[start + 1] = parts as u8;
                for (i, len) in lens[..parts].iter().enumerate() {
                    buf[start + 2 + 2 * i..start + 4 + 2 * i].copy_from_slice(&len.to_be_bytes());
                }
                head + end - first
            }
        };
        let len = self.compress_packet(buf, start, len);
        self.seal_packet(buf, start, len, checked).map(|len| (to, len))
    }

    /// Where the content of a packet starts: after label, version and nonce. The content is the message, or a checksum
    /// and the message.
    pub(super) fn body_start(&self) -> usize {
        let nonce = if self.encrypts() { 1 + crypt::NONCE } else { 0 };
        self.label_len() + nonce
    }

    /// Length of the label header in bytes.
    pub(super) fn label_len(&self) -> usize {
        if self.config.label.is_empty() { 0 } else { 2 + self.config.label.len() }
    }

    /// Whether we encrypt what we send.
    pub(super) fn encrypts(&self) -> bool {
        self.config.verify_outgoing && self.keyring.primary().is_some()
    }

    fn encryption_overhead(&self) -> usize {
        if self.encrypts() { crypt::OVERHEAD } else { 0 }
    }

    /// Compresses the `len` bytes at `start` in place if that makes them shorter. Returns the new length.
    #[cfg(feature = "compress")]
    fn compress_packet(&mut self, buf: &mut [u8], start: usize, len: usize) -> usize {
        use crate::wire::lzw;
        // Shorter packets never get smaller, and they are the most frequent ones.
        const WORTH_TRYING: usize = 96;
        if self.deflate.len() < lzw::DEFLATE_MEMORY || len < WORTH_TRYING || self.datagram.len() < len {
            return len;
        }
        // `datagram` is not in use, because nothing is received during a poll.
        let Some(packed) = lzw::deflate(&buf[start..start + len], true, self.deflate, &mut self.datagram[..len]) else {
            return len;
        };
        let packed = &self.datagram[..packed];
        let emit = |w: &mut Writer<'_>| emit_compressed(w, packed);
        let total = Writer::measure(emit);
        if total < len {
            emit(&mut Writer::new(&mut buf[start..start + total]));
            total
        } else {
            len
        }
    }

    #[cfg(not(feature = "compress"))]
    fn compress_packet(&mut self, _: &mut [u8], _: usize, len: usize) -> usize {
        len
    }

    /// Adds checksum, encryption and label to the `len` bytes at `start`. Returns the length of the datagram, which
    /// starts at the first byte of `buf`.
    fn seal_packet(&mut self, buf: &mut [u8], start: usize, len: usize, checked: bool) -> Option<usize> {
        let body = self.body_start();
        let len = if checked {
            let sum = crc::checksum(&buf[start..start + len]);
            buf[body] = envelope::CRC;
            buf[body + 1..body + crc::HEADER].copy_from_slice(&sum.to_be_bytes());
            len + crc::HEADER
        } else {
            buf.copy_within(start..start + len, body);
            len
        };
        let label_len = self.label_len();
        let label = self.config.label.as_bytes();
        if label_len > 0 {
            buf[0] = envelope::LABEL;
            buf[1] = label.len() as u8;
            buf[2..label_len].copy_from_slice(label);
        }
        match self.keyring.primary().filter(|_| self.config.verify_outgoing) {
            Some(key) => {
                let sealed = crypt::seal(key, self.nonces.fresh(), label, &mut buf[label_len..], len)?;
                Some(label_len + sealed)
            }
            None => Some(label_len + len),
        }
    }
}

/// Writes compressed bytes with their header.
#[cfg(feature = "compress")]
pub(super) fn emit_compressed(w: &mut Writer<'_>, packed: &[u8]) {
    w.byte(envelope::COMPRESS);
    w.map(2);
    w.text("Algo");
    w.uint(0);
    w.text("Buf");
    w.raw(packed);
}
