//! Divides the memory that the firmware lends.
#![expect(clippy::zero_repeat_side_effects, reason = "`Fixed` has no members")]

use core::mem::MaybeUninit;

use agent_core::{
    agent::{Agent, ChannelSlot, Regions},
    config::Config,
    local::{CheckSlot, ServiceSlot},
    membership::MemberSlot,
    pool::MAX_DATAGRAM,
};
use agent_embedded::{
    identity::{Identity, Seeds, Tags},
    provision::Settings,
};

use crate::{
    config::Plan,
    driver::{Poller, STREAMS},
    error::{Error, Result},
    logging,
    shared::{Callback, CheckFn, Shared},
    store::Store,
    stream::Stream,
};

/// With updates, the memory for watched keys is static. Its bytes go to their metadata, in the agent and in its calls.
const WATCH: usize = if cfg!(feature = "ota") { 0 } else { 128 + crate::watches::VALUE };
const REQUEST: usize = if cfg!(feature = "ota") { 1280 + 320 } else { 1280 };

agent_core::lictor_memory! {
    /// The regions of the agent whose size is the same for all firmware.
    pub struct Fixed { members: 0, services: 0, checks: 0, connections: 3, queries: 2, names: 0, request: REQUEST, watch: WATCH }
}

/// Places for everything whose size is the same for all firmware.
pub struct Block {
    pub fixed: MaybeUninit<Fixed>,
    pub configuration: Configuration,
    pub agent: MaybeUninit<Agent<'static>>,
    /// One for calls, and one for the watch.
    pub channels: MaybeUninit<[ChannelSlot; 2]>,
    pub store: MaybeUninit<Store>,
    pub driver: Driver,
}

/// Places for the agent's configuration, and for what that borrows.
pub struct Configuration {
    pub settings: MaybeUninit<Settings<'static>>,
    pub identity: MaybeUninit<Identity<'static>>,
    pub tags: MaybeUninit<Tags<'static>>,
    pub seeds: MaybeUninit<Seeds<'static>>,
    pub meta: MaybeUninit<[(&'static str, &'static str); 2]>,
    pub config: MaybeUninit<Config<'static>>,
}

/// Places for the parts of the driver.
pub struct Driver {
    pub packet: MaybeUninit<[u8; MAX_DATAGRAM]>,
    pub streams: MaybeUninit<[Option<Stream>; STREAMS]>,
    pub poller: MaybeUninit<Poller>,
    pub shared: MaybeUninit<Shared>,
}

/// Bytes for the texts of a service, a check and a member, as in `lictor_memory!`.
const SERVICE_TEXT: usize = 256;
const CHECK_TEXT: usize = 320;
const MEMBER_TEXT: usize = 192;
const SERVICE: usize = size_of::<ServiceSlot>() + SERVICE_TEXT;
const CHECK: usize = size_of::<CheckSlot>() + size_of::<Option<Callback<CheckFn>>>() + CHECK_TEXT;
/// The index has up to four entries for each member.
const MEMBER: usize = size_of::<MemberSlot>() + 4 * size_of::<u16>() + MEMBER_TEXT;
const PAIR: usize = size_of::<(&str, &str)>();
/// Bytes that aligning the block and five tables can waste.
const PADDING: usize = 6 * 8;
/// The device, and three servers.
const FEWEST_MEMBERS: usize = 4;
const MOST_MEMBERS: usize = 16_384;

// The promises of `LICTOR_MEMORY` and `LICTOR_ENTRY_MEMORY`, for every target that is built. The texts of
// `lictor_config` may have 640 bytes together. Longer ones take the room of a member.
const _: () = assert!(needed(640, 2, 4 + 1) <= 34_848 + 440 * size_of::<usize>());
const _: () = assert!(MEMBER <= 272);
const _: () = assert!(SERVICE <= 448 && CHECK <= 448);

/// Bytes for everything except the members.
const fn needed(texts: usize, services: usize, checks: usize) -> usize {
    PADDING + size_of::<Block>() + texts + services * SERVICE + checks * CHECK
}

/// The rest of the lent memory.
pub struct Lent {
    rest: &'static mut [MaybeUninit<u8>],
    /// How many members fit. They get all that is left.
    pub members: usize,
}

impl Lent {
    /// Checks that `memory` is enough for everything that is taken from it for `plan`.
    pub fn new(memory: &'static mut [MaybeUninit<u8>], plan: &Plan<'_>) -> Result<Self> {
        let Settings { node_name, node_id, datacenter, token, seeds, keys, .. } = &plan.settings;
        let texts = [node_name, node_id, datacenter, token, &plan.board, &plan.firmware].into_iter().chain(seeds);
        let texts = texts.map(|text| text.len()).chain(keys.iter().map(|key| key.len())).sum();
        let meta: usize = plan.settings.node_meta().map(|(key, value)| key.len() + value.len() + PAIR).sum();
        // Its table also has the two pairs of the firmware, and needs alignment.
        let meta = if meta > 0 { meta + 3 * PAIR } else { 0 };
        let needed = needed(texts, plan.services, plan.checks) + meta;
        match (needed + FEWEST_MEMBERS * MEMBER).saturating_sub(memory.len()) {
            0 => Ok(Lent { members: ((memory.len() - needed) / MEMBER).min(MOST_MEMBERS), rest: memory }),
            missing => {
                let missing = logging::number(missing);
                Err(Error::Full.log(&["the memory needs ", missing.as_str(), " more bytes: see LICTOR_MEMORY"]))
            }
        }
    }

    pub fn block(&mut self) -> &'static mut Block {
        // SAFETY: all of a block's fields may be uninitialized.
        unsafe { self.places::<Block>(1)[0].assume_init_mut() }
    }

    pub fn copy(&mut self, bytes: &[u8]) -> &'static mut [u8] {
        self.places(bytes.len()).write_copy_of_slice(bytes)
    }

    pub fn text(&mut self, text: &str) -> &'static mut str {
        // SAFETY: it is a copy of a text.
        unsafe { str::from_utf8_unchecked_mut(self.copy(text.as_bytes())) }
    }

    pub fn table<T>(&mut self, count: usize, empty: impl Fn() -> T) -> &'static mut [T] {
        let places = self.places(count);
        places.iter_mut().for_each(|place| _ = place.write(empty()));
        // SAFETY: all were written.
        unsafe { places.assume_init_mut() }
    }

    #[inline(never)] // keeps this frame off the caller's stack
    pub fn regions(&mut self, fixed: &'static mut MaybeUninit<Fixed>, plan: &Plan<'_>) -> Regions<'static> {
        // SAFETY: `lictor_memory!` promises that a new struct has only zero bits. This way it is never on the stack.
        let fixed = unsafe {
            fixed.as_mut_ptr().write_bytes(0, 1);
            fixed.assume_init_mut()
        };
        let mut regions = fixed.regions();
        regions.local.services = self.table(plan.services, || ServiceSlot::EMPTY);
        regions.local.checks = self.table(plan.checks, || CheckSlot::EMPTY);
        regions.local.text = self.table(plan.services * SERVICE_TEXT + plan.checks * CHECK_TEXT, || 0);
        regions.pool.members = self.table(self.members, || MemberSlot::EMPTY);
        regions.pool.index = self.table((2 * self.members).next_power_of_two(), || 0);
        regions.pool.text = self.table(self.members * MEMBER_TEXT, || 0);
        #[cfg(feature = "ota")]
        // SAFETY: only the start of an agent lends memory.
        unsafe {
            crate::ota::add_memory(&mut regions);
        }
        regions
    }

    /// # Panics
    /// If more is taken than [`Lent::new`] has counted.
    fn places<T>(&mut self, count: usize) -> &'static mut [MaybeUninit<T>] {
        const { assert!(align_of::<T>() <= 8, "see PADDING") };
        let rest = core::mem::take(&mut self.rest);
        let skip = rest.as_ptr().addr().wrapping_neg() % align_of::<T>();
        let (taken, rest) = rest.split_at_mut(skip + count * size_of::<T>());
        self.rest = rest;
        // SAFETY: it is aligned, long enough, and given out only once.
        unsafe { core::slice::from_raw_parts_mut(taken.as_mut_ptr().add(skip).cast(), count) }
    }
}
