//! Creates a pool: checks its settings and its memory, and puts its parts together.

use super::{
    MemberStatus, Pool, PoolRegions, RelaySlot, StreamSlot, conflicts, join, leave,
    own_record::{self, encode_tags},
    periodic, probe, push_pull_merge, push_pull_receive, push_pull_send, rate_limits,
    stats::PoolStats,
    transmit, user_events,
};
use crate::{
    api::Ticket,
    config::{ConfigError, PoolConfig},
    membership::{
        awareness::Awareness,
        broadcast::Broadcasts,
        keyring::Keyring,
        members::{Eviction, Members, Record},
        slot::{MemberId, State},
    },
    memory::{ByteQueue, CompactingArena},
    rand::Rng,
    serf::{
        clock::Clock,
        coordinate::Vivaldi,
        recent_events::Recent,
        seen::{Intents, Seen},
    },
    time::Instant,
    wire::{crypt::Nonces, gossip, tags::MAX_META},
};

impl<'m> Pool<'m> {
    /// Creates a pool whose only member is this one.
    ///
    /// `seed` must be fresh entropy at every start, because the same seed leads to the same random numbers.
    ///
    /// # Errors
    /// [`ConfigError`] says which setting or memory region is not valid.
    pub fn new(
        config: &'m PoolConfig<'m>,
        mem: PoolRegions<'m>,
        seed: &[u8; 32],
        now: Instant,
    ) -> Result<Self, ConfigError> {
        Pool::check(config, &mem)?;
        let mut pool = Pool::assemble(config, mem, seed, now);
        pool.begin()?;
        Ok(pool)
    }

    /// Checks the settings and the memory. [`Pool::begin`] makes one more check.
    #[inline(never)] // keeps this frame off the caller's stack
    pub(crate) fn check(config: &PoolConfig<'_>, mem: &PoolRegions<'_>) -> Result<(), ConfigError> {
        mem.check()?;
        if config.name.is_empty() || config.name.len() > gossip::MAX_NAME {
            return Err(ConfigError::Name);
        }
        if config.label.len() > transmit::MAX_LABEL {
            return Err(ConfigError::Label);
        }
        if config.advertise.ip().is_unspecified() || config.advertise.port() == 0 {
            return Err(ConfigError::Advertise);
        }
        Keyring::new(config.keys).ok_or(ConfigError::Keys)?;
        encode_tags(config.tags, &mut [0; MAX_META]).ok_or(ConfigError::Tags)?;
        Ok(())
    }

    /// Completes a pool that [`Pool::assemble`] has created. Fails if our own record does not fit into the image of our
    /// state.
    pub(crate) fn begin(&mut self) -> Result<(), ConfigError> {
        self.build_image(true);
        self.announce_self();
        if self.image_len(true) == 0 { Err(ConfigError::Region("image")) } else { Ok(()) }
    }

    /// Creates a pool from arguments that [`Pool::check`] has accepted. The caller must call [`Pool::begin`] next.
    ///
    /// This function returns the pool itself and not a `Result`, and keeps it in no variable. Otherwise the pool would
    /// first be built on the stack, which is small on devices, and then copied. Inlining lets its temporaries share the
    /// stack with those of the agent around it.
    #[inline]
    pub(crate) fn assemble(config: &'m PoolConfig<'m>, mem: PoolRegions<'m>, seed: &[u8; 32], now: Instant) -> Self {
        let keyring = Keyring::new(config.keys).unwrap_or_default();
        let mut rng = Rng::from_seed(seed);
        let mut members = Members::new(mem.members, mem.index, mem.text, &mut rng);
        let mut meta = [0; MAX_META];
        let meta = encode_tags(config.tags, &mut meta).unwrap_or_default();
        let vsn = [1, 5, 2, 2, 5, config.delegate_version];
        let record = Record { name: config.name, address: config.advertise, meta, vsn };
        let own = members
            .insert(&record, Eviction::Gone, now, &mut rng)
            .expect("the smallest text region holds the largest record");
        debug_assert_eq!(own, MemberId::SELF);
        members.set_state(own, State::Alive, now);
        let slot = members.get_mut(own);
        slot.incarnation = config.incarnation.max(1);
        slot.set_status(MemberStatus::Alive);
        let half = mem.seen.len() / 2;
        let (events_seen, queries_seen) = mem.seen.split_at_mut(half);
        let (event_clock, query_clock) = (Clock::after(config.clocks.event), Clock::after(config.clocks.query));
        mem.queues.clear();
        mem.relays.fill(RelaySlot::EMPTY);
        mem.streams.iter_mut().for_each(|slot| *slot = StreamSlot::EMPTY);
        let probe = probe::Probe::new(now + rng.up_to(config.timing.probe_interval));
        let periodic = periodic::Timers::new(&config.timing, now, &mut rng);
        let newcomers = rate_limits::TokenBucket::joins(members.capacity(), now);
        let passing_on = rate_limits::TokenBucket::passing_on(members.capacity(), now);
        Pool {
            config,
            nonces: Nonces::new(seed, config.epoch, config.name, config.advertise),
            keyring,
            members,
            queue: Broadcasts::new(mem.broadcasts),
            outbox: CompactingArena::new(mem.outbox),
            mail: ByteQueue::new(mem.mail),
            queues: mem.queues,
            lagged: false,
            is_woken: false,
            keys_changed: false,
            holds_keys: false,
            #[cfg(feature = "watch")]
            has_frozen_keys: false,
            requested_keys: None,
            delivered: None,
            reaped: None,
            relays: mem.relays,
            streams: mem.streams,
            reading: push_pull_receive::Reading::IDLE,
            merging: None,
            inflate: mem.inflate,
            datagram: mem.datagram,
            stage: mem.stage,
            image: mem.image,
            images: [push_pull_send::Image::NONE; 2],
            deflate: mem.deflate,
            awareness: Awareness::new(config.timing.awareness_max),
            probe,
            periodic,
            join: join::Joins::new(now),
            leave: leave::Leave::No,
            leaving: (Ticket(0), Instant::END),
            moved: own_record::Moved::NEVER,
            clock: Clock::after(config.clocks.member),
            event_clock,
            query_clock,
            // Use the times of the clocks, because the clocks have rejected impossible times from a damaged file.
            events_seen: Seen::new(events_seen, event_clock.time() - 1),
            queries_seen: Seen::new(queries_seen, query_clock.time() - 1),
            recent: Recent::new(mem.events, mem.event_text),
            gathering: user_events::Gathering::NONE,
            intents: Intents::new(mem.intents),
            vivaldi: Vivaldi::new(),
            places: &mut [],
            networks: &[],
            told_size: 0,
            source: push_pull_merge::Source::Gossip,
            spoken_to: None,
            last_reports: conflicts::Last::NONE,
            complaints: rate_limits::TokenBucket::new(rate_limits::COMPLAINTS, now),
            answers: rate_limits::TokenBucket::new(rate_limits::ANSWERS, now),
            newcomers,
            passing_on,
            last_seq: 0,
            last_ticket: 0,
            stats: PoolStats::default(),
            rng,
        }
    }
}
