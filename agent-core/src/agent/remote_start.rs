//! Creates a remote agent, and has the memory for one that never gossips.

use core::mem::MaybeUninit;

use super::{
    Agent, ChannelMode, ConnectionSlot, HEARTBEAT_SECS, LookUpSlot, Memory, REQUEST_MIN, Regions, remote::Remote,
};
use crate::{
    config::{Config, ConfigError},
    local::{CheckSlot, LocalRegions, ServiceSlot, TCP, parse_target, sync::Sync},
    membership::MemberSlot,
    pool::{PoolRegions, Queues},
    time::{Duration, Instant},
    wire::gossip::MAX_NAME,
};

/// Number of TCP sockets that the driver of a remote agent needs: one for the server, and with the feature `tcp` one for
/// checks.
pub const REMOTE_CONNECTIONS: usize = 1 + TCP as usize;

/// Least time between two full syncs. They can be rare, because the leader requests one if the node is lost or restored.
const SYNC_INTERVAL: Duration = Duration::from_secs(20 * 60);
/// Bytes for the agent's own record in the member table: the longest name, an empty list of tags, and a header.
const OWN_RECORD: usize = MAX_NAME + 8;

impl<'m> Agent<'m> {
    /// Creates a remote agent in `place`. It listens on no port, and sends a heartbeat every `heartbeat_secs` on one
    /// outbound connection, so it works behind NAT and firewalls. It needs Lictor's servers, since 0.2.
    ///
    /// The seeds of `config` are the servers' addresses, each as `HOST:PORT` of their RPC port or `board_port`. Call
    /// [`Agent::use_channel`] with one slot and [`Agent::add_entropy`] next. It never calls in plain text.
    ///
    /// Services, checks, watches and the [`Finder`](super::Finder) work as usual. It answers no DNS queries, its only
    /// member is itself, and commands that need gossip are refused. [`Agent::poll_output`] takes an empty buffer.
    ///
    /// If firmware calls no other constructor, gossip and the DNS server are not linked. [`RemoteMemory`] also saves
    /// their RAM.
    ///
    /// # Errors
    /// [`ConfigError`] says which setting or memory region is not valid. `config` needs a token and seeds, and no gossip
    /// keys or tags. `heartbeat_secs` must be within [`HEARTBEAT_SECS`].
    pub fn new_remote_in<'p>(
        place: &'p mut MaybeUninit<Self>,
        config: &'m Config<'m>,
        mem: Regions<'m>,
        seed: [u8; 32],
        now: Instant,
        heartbeat_secs: u16,
    ) -> Result<&'p mut Self, ConfigError> {
        Agent::check_calls(config, &mem)?;
        check(config, &mem.pool, heartbeat_secs)?;
        let agent = Agent::assemble_in(place, config, mem, &seed, now);
        agent.remote = Remote::new(now, Duration::from_secs(heartbeat_secs.into()), agent.rng.next_u32());
        agent.sync = Sync::new(now, config.sync_interval.max(SYNC_INTERVAL));
        agent.coordinate_due = Instant::END;
        agent.set_channel_mode(now, ChannelMode::Required);
        agent.poll_watched_keys(now);
        Ok(agent)
    }
}

fn check(config: &Config<'_>, mem: &PoolRegions<'_>, heartbeat_secs: u16) -> Result<(), ConfigError> {
    let pool = &config.pool;
    let has_index = mem.index.len() >= 2 && mem.index.len().is_power_of_two();
    Err(if mem.members.is_empty() || !has_index || mem.text.len() < OWN_RECORD {
        ConfigError::Region("members")
    } else if !(1..=MAX_NAME).contains(&pool.name.len()) {
        ConfigError::Name
    } else if config.token.is_empty() || !config.sync || !pool.keys.is_empty() || !pool.tags.is_empty() {
        ConfigError::Setting("a remote board needs a token, and no gossip key or tags")
    } else if pool.seeds.is_empty() || pool.seeds.iter().any(|seed| parse_target(seed).is_none()) {
        ConfigError::Setting("a remote board needs its servers as HOST:PORT")
    } else if !HEARTBEAT_SECS.contains(&heartbeat_secs) {
        ConfigError::Setting("heartbeat must be 10 to 900 s")
    } else {
        return Ok(());
    })
}

/// The memory of an agent that is always [remote](Agent::new_remote_in). It is all zero bits, so that a static is in .bss.
///
/// The parameters are those of [`lictor_memory!`](crate::lictor_memory): the numbers of services and checks, and the bytes
/// of their texts, of a watch and of a request.
pub struct RemoteMemory<
    const SERVICES: usize,
    const CHECKS: usize,
    const TEXT: usize,
    const WATCH: usize = 0,
    const REQUEST: usize = REQUEST_MIN,
> {
    member: [MemberSlot; 1],
    index: [u16; 2],
    own_record: [u8; OWN_RECORD],
    queues: Queues,
    services: [ServiceSlot; SERVICES],
    checks: [CheckSlot; CHECKS],
    text: [u8; TEXT],
    connections: [ConnectionSlot; REMOTE_CONNECTIONS],
    request: [u8; REQUEST],
    look_up: [LookUpSlot; 1],
    watch: [u8; WATCH],
}

impl<const S: usize, const C: usize, const T: usize, const W: usize, const R: usize> RemoteMemory<S, C, T, W, R> {
    /// Unused memory.
    pub const EMPTY: Self = RemoteMemory {
        member: [MemberSlot::EMPTY],
        index: [0; _],
        own_record: [0; _],
        queues: Queues::EMPTY,
        services: [ServiceSlot::EMPTY; _],
        checks: [CheckSlot::EMPTY; _],
        text: [0; _],
        connections: [ConnectionSlot::EMPTY; _],
        request: [0; _],
        look_up: [LookUpSlot::EMPTY],
        watch: [0; _],
    };
}

impl<const S: usize, const C: usize, const T: usize, const W: usize, const R: usize> Memory
    for RemoteMemory<S, C, T, W, R>
{
    fn lend(&mut self) -> Regions<'_> {
        Regions {
            pool: PoolRegions {
                members: &mut self.member,
                index: &mut self.index,
                text: &mut self.own_record,
                queues: &mut self.queues,
                broadcasts: &mut [],
                outbox: &mut [],
                mail: &mut [],
                relays: &mut [],
                seen: &mut [],
                events: &mut [],
                event_text: &mut [],
                intents: &mut [],
                streams: &mut [],
                inflate: &mut [],
                datagram: &mut [],
                stage: &mut [],
                image: &mut [],
                deflate: &mut [],
            },
            local: LocalRegions { services: &mut self.services, checks: &mut self.checks, text: &mut self.text },
            connections: &mut self.connections,
            request: &mut self.request,
            queries: &mut [],
            look_ups: &mut self.look_up,
            watch: &mut self.watch,
        }
    }
}
