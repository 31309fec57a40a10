//! The memory that a pool borrows.

use crate::{
    config::ConfigError,
    membership::{BroadcastSlot, MemberSlot},
    net::{NOWHERE, SocketAddr},
    pool::{Queues, stream_slot::StreamSlot, user_events},
    serf::{EVENTS, EventSlot, IntentSlot, SeenSlot},
    time::Instant,
    wire::{envelope, lzw, push_pull},
};

/// All memory of one pool. The lengths of the slices are its limits, and each field says what happens when it is full.
/// A static with `EMPTY` slots lies in .bss.
#[derive(Debug)]
pub struct PoolRegions<'m> {
    /// The known members including ourselves, at most 65,534. When full, a new member replaces the one that has been
    /// dead for longest. If there is none, a new server replaces a random non-server, and other new members are
    /// refused. Each push/pull may also replace one random member, so that the table is a changing sample of the
    /// cluster.
    pub members: &'m mut [MemberSlot],
    /// The index of members by name. Its length must be a power of two, and at least twice that of `members`.
    pub index: &'m mut [u16],
    /// Names and tags of members. When full, the tags of non-servers are left out. If that is not enough, new members
    /// are refused.
    pub text: &'m mut [u8],
    /// Queued gossip. When full, the message that was sent most often is dropped.
    pub broadcasts: &'m mut [BroadcastSlot],
    /// The bytes of the queued gossip, at least [`OUTBOX_MIN`].
    pub outbox: &'m mut [u8],
    /// Packets for single addresses, and host names of seeds. When full, the packet is dropped.
    pub mail: &'m mut [u8],
    /// Work for the next poll. When full, the packet or event is dropped, or the join is refused.
    pub queues: &'m mut Queues,
    /// Pings that we send for other members. When full, a request is answered with a nack at once.
    pub relays: &'m mut [RelaySlot],
    /// User events and queries that were seen; each kind uses half of the slots. When full, the earliest is forgotten.
    /// From then on, all that are not later than the forgotten one count as old.
    pub seen: &'m mut [SeenSlot],
    /// Recent user events. When full, the oldest one that was delivered is dropped. If there is none, the oldest one is
    /// dropped.
    pub events: &'m mut [EventSlot],
    /// The names and payloads of recent user events, at most 512 bytes for each. When full, events are dropped in the
    /// same order. An event that is longer than this region is lost.
    pub event_text: &'m mut [u8],
    /// Intents about members that are not known yet. When full, the earliest is forgotten. From then on, all that are
    /// not later than the forgotten one count as old.
    pub intents: &'m mut [IntentSlot],
    /// TCP streams that are open at once. When all are in use, new ones are refused.
    pub streams: &'m mut [StreamSlot],
    /// For decompressing (LZW) the push/pull that is being read, at least [`INFLATE_MIN`] bytes. A second push/pull has
    /// to wait, by back-pressure.
    pub inflate: &'m mut [u8],
    /// For decompressing (LZW) a datagram and for its plaintext, at least [`DATAGRAM_MIN`] bytes.
    pub datagram: &'m mut [u8],
    /// Records of the push/pull that is being read. They are used only after its end has been checked. When this is
    /// half full, only servers and known members are accepted. If the whole cluster fits into `members`, further
    /// push/pulls soon fetch the others.
    pub stage: &'m mut [u8],
    /// Our own state for push/pulls, in two halves. Members that do not fit are left out. We ourselves are the last to
    /// be left out.
    pub image: &'m mut [u8],
    /// For compression, [`DEFLATE`] bytes. Empty: nothing is compressed.
    pub deflate: &'m mut [u8],
}

/// Minimum length of `outbox`. The longest alive message fits.
pub const OUTBOX_MIN: usize = 768;
/// Minimum length of `event_text`. The longest event that agents send by default fits.
pub const EVENT_TEXT_MIN: usize = if EVENTS { user_events::EVENT_LIMIT + 8 } else { 0 };
/// Minimum length of `inflate`.
pub const INFLATE_MIN: usize = lzw::INFLATER_MEMORY + push_pull::RECORD;
/// Minimum length of `datagram`. All datagrams of senders that follow the protocol fit.
pub const DATAGRAM_MIN: usize = envelope::scratch_for(envelope::MAX_PLAIN);
/// Length of `deflate`, if it is used.
#[cfg(feature = "compress")]
pub const DEFLATE: usize = lzw::DEFLATE_MEMORY;
/// Length of `deflate`. This build cannot compress.
#[cfg(not(feature = "compress"))]
pub const DEFLATE: usize = 0;
/// Minimum length of `image`. A state that contains only ourselves fits into each half, also during a leave, if we have
/// the tags of a client and a name of 64 bytes. Longer tags or names need more.
pub const IMAGE_MIN: usize = 2 * 544;

impl PoolRegions<'_> {
    /// Checks all lengths at the start, so that no later code has to.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        const LEAST: [(&str, usize); 14] = [
            ("members", 2),
            ("index", 4),
            ("text", 768),
            ("broadcasts", 1),
            ("outbox", OUTBOX_MIN),
            ("mail", 256),
            ("seen", 2),
            ("events", 1),
            ("event_text", EVENT_TEXT_MIN),
            ("streams", 1),
            ("inflate", INFLATE_MIN),
            ("datagram", DATAGRAM_MIN),
            ("stage", push_pull::RECORD),
            ("image", IMAGE_MIN),
        ];
        // Slots have numbers of 16 bits, and the last number means "no slot". Too many slots are therefore an error,
        // like none at all.
        let numbered = |len: usize| if len < usize::from(u16::MAX) { len } else { 0 };
        let index = self.index.len();
        let lens = [
            numbered(self.members.len()),
            if index >= 2 * self.members.len() && index.is_power_of_two() { index } else { 0 },
            self.text.len(),
            numbered(self.broadcasts.len()),
            self.outbox.len(),
            self.mail.len(),
            self.seen.len(),
            self.events.len(),
            self.event_text.len(),
            numbered(self.streams.len()),
            self.inflate.len(),
            self.datagram.len(),
            self.stage.len(),
            self.image.len(),
        ];
        let wrong = LEAST.iter().zip(&lens).find(|((_, least), len)| *len < least);
        wrong.map_or(Ok(()), |((region, ..), _)| Err(ConfigError::Region(region)))
    }
}

/// Memory for a ping that we send for another member.
#[derive(Clone, Copy, Debug)]
pub struct RelaySlot {
    pub(crate) used: bool,
    pub(crate) nack: bool,
    /// The address of the requester belongs to a known member.
    pub(crate) known: bool,
    /// The sequence numbers of our ping and of the request.
    pub(crate) ours: u32,
    pub(crate) theirs: u32,
    pub(crate) to: SocketAddr,
    pub(crate) deadline: Instant,
}

impl RelaySlot {
    /// A free slot; all zero bits.
    pub const EMPTY: RelaySlot =
        RelaySlot { used: false, nack: false, known: false, ours: 0, theirs: 0, to: NOWHERE, deadline: Instant::ZERO };
}
