//! One static with everything that an agent needs, and functions that start an agent in it.

use core::{
    mem::MaybeUninit,
    net::Ipv4Addr,
    pin::Pin,
    sync::atomic::{AtomicU32, Ordering},
};

#[cfg(feature = "channel")]
use agent_core::agent::ChannelSlot;
use agent_core::{
    agent::{Agent, Memory, Regions},
    config::{Config, ConfigError},
};
use embassy_net::Stack;
use heapless::Vec;

#[cfg(feature = "services")]
use crate::registration::register_all;
#[cfg(feature = "channel")]
use crate::remote::{self, RemoteBuffers};
use crate::{
    clock::now,
    driver::{Buffers, Host, run},
    fmt::log,
    identity::{self, Identity, SavedState, Seeds, Tags},
    link::{Handle, Link},
    provision::{NodeMeta, Settings},
    sizes::NEIGHBOURS,
};

/// Number of connections that use the encrypted channel: one for calls, and one for a watch.
#[cfg(feature = "channel")]
const CHANNELS: usize = if cfg!(feature = "watch") { 2 } else { 1 };

/// The node metadata of the settings, after up to four pairs of the firmware.
type Meta = Vec<(&'static str, &'static str), { 4 + NodeMeta::MAX_PAIRS }>;

/// Memory for one agent and its driver. `M` sets the sizes of its tables. It is all zero bits, so that a static is in
/// .bss:
///
/// ```
/// use agent_embedded::Place;
/// use static_cell::ConstStaticCell;
///
/// agent_core::lictor_memory! {
///     struct Memory { members: 32, services: 4, checks: 8, connections: 2, queries: 1 }
/// }
/// static LICTOR: ConstStaticCell<Place<Memory>> = ConstStaticCell::new(Place::new(Memory::new()));
/// ```
#[repr(C)] // keeps the guard words at both ends
pub struct Place<M, B = Buffers> {
    before: AtomicU32,
    memory: M,
    buffers: B,
    identity: MaybeUninit<Identity<'static>>,
    tags: MaybeUninit<Tags<'static>>,
    seeds: MaybeUninit<Seeds<'static>>,
    config: MaybeUninit<Config<'static>>,
    meta: MaybeUninit<Meta>,
    agent: MaybeUninit<Agent<'static>>,
    link: MaybeUninit<Link<'static>>,
    #[cfg(feature = "channel")]
    channel: MaybeUninit<[ChannelSlot; CHANNELS]>,
    guards: MaybeUninit<Guards>,
    behind: AtomicU32,
}

impl<M> Place<M> {
    /// A place for an agent with the tables of `memory`.
    pub const fn new(memory: M) -> Self {
        Place::with_buffers(memory, Buffers::EMPTY)
    }
}

#[cfg(feature = "channel")]
impl<M> Place<M, RemoteBuffers> {
    /// A place for [`start_remote`]. `memory` is usually a [`RemoteMemory`](agent_core::agent::RemoteMemory).
    pub const fn without_gossip(memory: M) -> Self {
        Place::with_buffers(memory, RemoteBuffers::EMPTY)
    }
}

impl<M, B> Place<M, B> {
    const fn with_buffers(memory: M, buffers: B) -> Self {
        Place {
            before: AtomicU32::new(0),
            memory,
            buffers,
            // Zeroed, not uninitialized: with undefined bytes, the whole static would be in .data, which takes flash as
            // well as RAM.
            identity: MaybeUninit::zeroed(),
            tags: MaybeUninit::zeroed(),
            seeds: MaybeUninit::zeroed(),
            config: MaybeUninit::zeroed(),
            meta: MaybeUninit::zeroed(),
            agent: MaybeUninit::zeroed(),
            link: MaybeUninit::zeroed(),
            #[cfg(feature = "channel")]
            channel: MaybeUninit::zeroed(),
            guards: MaybeUninit::zeroed(),
            behind: AtomicU32::new(0),
        }
    }
}

/// The guard words at both ends of a [`Place`].
pub(crate) struct Guards([&'static AtomicU32; 2]);

/// A value that is not written there by accident: it is neither an address in RAM or flash, nor a small number, nor the
/// pattern that marks unused stack.
const GUARD: u32 = 0x6c69_a51f;

impl Guards {
    pub(crate) fn set(words: [&'static AtomicU32; 2]) -> Self {
        words.iter().for_each(|word| word.store(GUARD, Ordering::Relaxed));
        Guards(words)
    }

    pub(crate) fn are_whole(&self) -> bool {
        self.0.iter().all(|word| word.load(Ordering::Relaxed) == GUARD)
    }
}

/// What only the board itself knows.
#[derive(Clone, Copy, Debug, Default)]
pub struct Board {
    /// The MAC address. Boards without a name are named after it.
    pub mac: [u8; 6],
    /// Fresh entropy from the chip at every start. `None` if the chip has no source of it; encryption is then
    /// impossible.
    pub seed: Option<[u8; 32]>,
    /// Node metadata for the catalog, such as the firmware's version; see [`report`](crate::report). With more than
    /// four pairs, [those of the settings](Settings::node_meta) may not fit, which the log then says.
    pub meta: &'static [(&'static str, &'static str)],
}

/// Why an agent did not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartError {
    /// The network stack has no address yet: wait for `Stack::wait_config_up` first.
    NoAddress,
    /// No identity can be made from the settings.
    Identity(identity::Error),
    /// Encryption needs a seed.
    NoEntropy,
    /// A setting or the size of a table is invalid.
    Config(ConfigError),
}

impl StartError {
    /// The error as text, for logs without formatting.
    pub const fn as_str(self) -> &'static str {
        match self {
            StartError::NoAddress => "the network stack has no address yet",
            StartError::Identity(why) => why.as_str(),
            StartError::NoEntropy => "encryption needs a seed from a source of entropy",
            StartError::Config(ConfigError::Region(region)) => region,
            StartError::Config(ConfigError::Setting(what)) => what,
            StartError::Config(_) => "name, tags, keys or address of the agent cannot work",
        }
    }
}

impl core::fmt::Display for StartError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            StartError::Config(why) => why.fmt(f),
            _ => f.write_str(self.as_str()),
        }
    }
}

impl core::error::Error for StartError {}

/// Creates an agent with these settings. The network stack must already have its address. Returns the handle for the
/// firmware's tasks, and the runner, which one task must run. The settings decide whether it gossips, or is
/// [remote](crate::provision::Ports::remote).
///
/// # Errors
/// The reason why the agent cannot start. There is then no agent until the board restarts.
pub fn start<M: Memory>(
    place: &'static mut Place<M>,
    stack: Stack<'static>,
    settings: &'static Settings<'static>,
    board: &Board,
) -> Result<(Handle, Runner), StartError> {
    resume(place, stack, settings, board, &SavedState::default())
}

/// Like [`start`], but continues with the state that an earlier run has saved (see `persist`).
///
/// # Errors
/// As [`start`].
pub fn resume<M: Memory>(
    place: &'static mut Place<M>,
    stack: Stack<'static>,
    settings: &'static Settings<'static>,
    board: &Board,
    saved: &SavedState,
) -> Result<(Handle, Runner), StartError> {
    let create: Create = |place, config, memory, seed, heartbeat_secs| match heartbeat_secs {
        #[cfg(feature = "channel")]
        Some(secs) => Agent::new_remote_in(place, config, memory, seed, now(), secs),
        _ => Agent::new_in(place, config, memory, seed, now()),
    };
    launch(place, stack, settings, board, saved, create)
}

/// Like [`start`], for firmware that is always [remote](crate::provision::Ports::remote). Gossip and the DNS server are not
/// linked, and take no RAM.
///
/// # Errors
/// As [`start`]. Settings of a gossiping board are refused.
#[cfg(feature = "channel")]
pub fn start_remote<M: Memory>(
    place: &'static mut Place<M, RemoteBuffers>,
    stack: Stack<'static>,
    settings: &'static Settings<'static>,
    board: &Board,
) -> Result<(Handle, Runner<RemoteBuffers>), StartError> {
    resume_remote(place, stack, settings, board, &SavedState::default())
}

/// Like [`start_remote`], but continues with the state that an earlier run has saved (see `persist`). That has the last good
/// address of its server, for when no DNS server answers.
///
/// # Errors
/// As [`start_remote`].
#[cfg(feature = "channel")]
pub fn resume_remote<M: Memory>(
    place: &'static mut Place<M, RemoteBuffers>,
    stack: Stack<'static>,
    settings: &'static Settings<'static>,
    board: &Board,
    saved: &SavedState,
) -> Result<(Handle, Runner<RemoteBuffers>), StartError> {
    let create: Create = |place, config, memory, seed, heartbeat_secs| match heartbeat_secs {
        Some(secs) => Agent::new_remote_in(place, config, memory, seed, now(), secs),
        None => Err(ConfigError::Setting("this firmware cannot gossip: provision the board with -remote")),
    };
    launch(place, stack, settings, board, saved, create)
}

/// Calls a constructor of [`Agent`]. The last argument is the heartbeat interval of the settings, in seconds.
type Create = fn(
    &'static mut MaybeUninit<Agent<'static>>,
    &'static Config<'static>,
    Regions<'static>,
    [u8; 32],
    Option<u16>,
) -> Result<&'static mut Agent<'static>, ConfigError>;

fn launch<M: Memory, B>(
    place: &'static mut Place<M, B>,
    stack: Stack<'static>,
    settings: &'static Settings<'static>,
    board: &Board,
    saved: &SavedState,
    create: Create,
) -> Result<(Handle, Runner<B>), StartError> {
    let Place { before, memory, buffers, identity, tags, seeds, config, agent, link, guards, behind, .. } = place;
    let guards = guards.write(Guards::set([before, behind]));
    let parts = Parts { identity, tags, seeds, config, agent, link, guards };
    let link = make(parts, memory.lend(), stack, settings, board, saved, create)?;
    add_meta(link, &mut place.meta, board, settings);
    #[cfg(feature = "channel")]
    lend_channel(link, &mut place.channel);
    Ok((link, Runner { stack, link, buffers }))
}

/// Adds the node metadata of the settings. In the configuration, it would take room from the records of services and checks.
#[inline(never)] // keeps this frame off the caller's stack
fn add_meta(link: Handle, place: &'static mut MaybeUninit<Meta>, board: &Board, settings: &Settings<'static>) {
    let all = place.write(Meta::new());
    let mut fits = all.extend_from_slice(board.meta).is_ok();
    for pair in settings.node_meta() {
        if fits && board.meta.iter().all(|(key, _)| *key != pair.0) {
            fits = all.push(pair).is_ok();
        }
        if all.last() != Some(&pair) {
            log!(error, "settings: the node metadata {} does not fit, or is the firmware's", pair.0);
            link.mark_incomplete();
        }
    }
    let all: &'static Meta = all;
    #[cfg(feature = "update")]
    link.meta.set(all);
    if all.len() > board.meta.len() {
        link.input(|agent, now| agent.set_meta(now, all));
    }
}

/// Lends the memory for the encrypted channel. The agent then requires it, so that firmware that forgets
/// [`Link::use_channel`] makes no calls, instead of ignoring its settings.
#[cfg(feature = "channel")]
#[inline(never)] // keeps this frame off the caller's stack
fn lend_channel(link: Handle, slots: &'static mut MaybeUninit<[ChannelSlot; CHANNELS]>) {
    let slots = slots.write([ChannelSlot::EMPTY; CHANNELS]);
    link.input(|agent, now| agent.use_channel(now, slots));
}

/// The places that [`configure`] fills.
type Spaces = (
    &'static mut MaybeUninit<Identity<'static>>,
    &'static mut MaybeUninit<Tags<'static>>,
    &'static mut MaybeUninit<Seeds<'static>>,
    &'static mut MaybeUninit<Config<'static>>,
);

/// The places that [`make`] fills.
struct Parts {
    identity: &'static mut MaybeUninit<Identity<'static>>,
    tags: &'static mut MaybeUninit<Tags<'static>>,
    seeds: &'static mut MaybeUninit<Seeds<'static>>,
    config: &'static mut MaybeUninit<Config<'static>>,
    agent: &'static mut MaybeUninit<Agent<'static>>,
    link: &'static mut MaybeUninit<Link<'static>>,
    guards: &'static Guards,
}

/// Does the work of [`resume`] for memory of any size. It is not inlined: its temporary values would otherwise stay on
/// the stack as long as the caller runs.
#[inline(never)]
fn make(
    parts: Parts,
    memory: Regions<'static>,
    stack: Stack<'static>,
    settings: &'static Settings<'static>,
    board: &Board,
    saved: &SavedState,
    create: Create,
) -> Result<Handle, StartError> {
    let Parts { identity, tags, seeds, config, agent, link, guards } = parts;
    if memory.pool.members.len() > NEIGHBOURS {
        log!(warn, "the network stack remembers only {} neighbours: SMOLTCP_IFACE_NEIGHBOR_CACHE_COUNT", NEIGHBOURS);
    }
    let own = stack.config_v4().ok_or(StartError::NoAddress)?.address.address();
    let config = configure((identity, tags, seeds, config), settings, board, own, saved)?;
    let is_plain = config.pool.keys.is_empty() && !settings.is_remote();
    let seed = board.seed.or(is_plain.then_some([0; 32])).ok_or(StartError::NoEntropy)?;
    let agent = create(agent, config, memory, seed, settings.ports.heartbeat_secs()).map_err(StartError::Config)?;
    agent.publish_sync_problems();
    let link = wrap(link, agent, guards);
    link.ports.set(settings.ports);
    link.with(|agent| link.recovery.borrow_mut().resume(agent, saved));
    register(link, settings.registrations);
    Ok(link)
}

/// Registers the services and checks of the settings. The log names those that the agent refuses; the others are not
/// affected.
#[cfg(feature = "services")]
#[inline(never)]
fn register(link: Handle, registrations: &'static [u8]) {
    let refuse = |name: &str, why: &str| {
        log!(error, "settings: {} was refused: {}", name, why);
        link.mark_incomplete();
    };
    register_all(registrations, |command| link.command(command), refuse);
}

#[cfg(not(feature = "services"))]
fn register(link: Handle, registrations: &'static [u8]) {
    if !NodeMeta::split(registrations).1.is_empty() {
        log!(error, "settings: this firmware was built without services of the settings; none is registered");
        link.mark_incomplete();
    }
}

/// Creates the configuration, and everything that it borrows, in their places.
#[inline(never)] // its stack frame must be gone before `Agent::new_in` needs one
fn configure(
    (identity, tags, seeds, config): Spaces,
    settings: &'static Settings<'static>,
    board: &Board,
    own: Ipv4Addr,
    saved: &SavedState,
) -> Result<&'static Config<'static>, StartError> {
    let identity = identity.write(Identity::new(settings, board.mac, own).map_err(StartError::Identity)?);
    identity.resume(saved);
    let identity: &'static Identity<'static> = identity;
    let tags: &'static Tags<'static> = tags.write(identity.tags());
    let seeds: &'static Seeds<'static> = seeds.write(identity.seeds());
    let config: &'static mut _ = config.write(identity.config(tags, seeds));
    config.meta = board.meta;
    Ok(config)
}

/// Creates the link in its place.
#[inline(never)] // keeps this frame off the caller's stack
fn wrap(
    link: &'static mut MaybeUninit<Link<'static>>,
    agent: &'static mut Agent<'static>,
    guards: &'static Guards,
) -> Handle {
    link.write(Link::guarded(agent, Some(guards)))
}

/// The driver of a started agent, for a task of its own.
pub struct Runner<B: 'static = Buffers> {
    stack: Stack<'static>,
    link: Handle,
    buffers: &'static mut B,
}

impl Runner {
    /// Runs the agent forever.
    ///
    /// # Panics
    /// When the stack has no room for [`SOCKETS`](crate::SOCKETS) sockets.
    pub async fn run(self, host: &mut impl Host) -> ! {
        run(self.stack, self.link, self.buffers, host).await
    }
}

#[cfg(feature = "channel")]
impl Runner<RemoteBuffers> {
    /// Runs the agent of [`start_remote`] forever.
    ///
    /// # Panics
    /// When the stack has no room for [`REMOTE_SOCKETS`](crate::REMOTE_SOCKETS) sockets.
    pub async fn run_remote(self, host: &mut impl Host) -> ! {
        remote::run(self.stack, self.link, &mut self.buffers.tcp, &mut self.buffers.names, host).await
    }
}

/// Creates a future inside its task, for boards with little stack. A future is first created on the stack. Without this
/// function, that part of the stack (2.2 KB for [`Runner::run`]) stays in use as long as the future runs.
///
/// ```no_run
/// use core::pin::pin;
///
/// async fn agent(runner: agent_embedded::Runner, mut host: impl agent_embedded::Host) {
///     agent_embedded::init_in_place(pin!(None), || runner.run(&mut host)).await
/// }
/// ```
///
/// # Panics
/// If `place` is not empty.
#[inline(never)]
pub fn init_in_place<F>(mut place: Pin<&mut Option<F>>, make: impl FnOnce() -> F) -> Pin<&mut F> {
    let future = make();
    // Without this, firmware would have the code that drops such a future.
    assert!(place.is_none(), "the place is empty");
    place.set(Some(future));
    place.as_pin_mut().expect("it was just set")
}
