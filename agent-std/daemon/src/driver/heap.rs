//! Heap memory for the core's state machines. A machine borrows it, so keep the heap in the task that owns the
//! machine.

use agent_core::{
    agent::{ConnectionSlot, Regions},
    local::{CheckSlot, LocalIndex, LocalRegions, ServiceSlot},
    membership::{BroadcastSlot, MemberSlot},
    pool::{DATAGRAM_MIN, DEFLATE, INFLATE_MIN, PoolRegions, Queues, RelaySlot, StreamSlot},
    serf::{EventSlot, IntentSlot, SeenSlot},
};
use zerocopy::FromZeros;

/// Capacity of a gossip pool.
#[derive(Clone, Copy, Debug)]
pub struct PoolSizes {
    /// Maximum number of members, from 2 to 65,534.
    pub members: usize,
    /// Maximum number of open streams.
    pub streams: usize,
}

impl Default for PoolSizes {
    /// 16,384 members, which is more than Consul datacenters have in practice. This reserves about 45 MB of address
    /// space. An empty table takes no memory, and each member takes 1.4 KB.
    fn default() -> Self {
        PoolSizes { members: 16_384, streams: 256 }
    }
}

/// Minimum size of a buffer that should take no memory until it is written to: 1 MiB. For large allocations, the
/// allocator asks the system for new pages, which are zero already. A smaller allocation may reuse freed memory, which
/// has to be cleared. In glibc, the limit between them is 128 KiB at first. It rises to the size of the largest
/// allocation with its own pages that was freed.
pub(super) const UNTOUCHED: usize = 1024 * 1024;
/// Bytes per member for its name and tags. Those of a server have about 300 bytes.
const TEXT_PER_MEMBER: usize = 320;
/// Bytes per member in a push/pull message: its name, its tags and the names of the fields.
const IMAGE_PER_MEMBER: usize = 640;
/// Maximum number of queued broadcasts. Each one leaves the queue after a few rounds of gossip.
const BROADCASTS: usize = 4096;
/// Average size of a broadcast in bytes.
const BYTES_PER_BROADCAST: usize = 512;
/// Number of events and queries that are remembered to detect duplicates. Serf remembers those of the last 512 Lamport
/// times.
const SEEN: usize = 1024;
/// Maximum number of recent events. Serf stores the events of the last 512 Lamport times.
const EVENTS: usize = 512;
/// Memory for an event in bytes. This is Serf's default for its maximum size.
const BYTES_PER_EVENT: usize = 512;

/// Defines the memory of a pool: the struct, how it is allocated and how it is lent. All three come from one list, with
/// the name, type and initial content of each region.
macro_rules! pool_heap {
    (|$members:ident, $streams:ident| $($region:ident: $type:ty = $content:expr,)*) => {
        /// The memory of one pool.
        pub struct PoolHeap {
            $($region: Box<$type>,)*
        }

        impl PoolHeap {
            /// Allocates all memory for `sizes` at once.
            pub fn new(sizes: PoolSizes) -> Self {
                let $members = sizes.members.clamp(2, usize::from(u16::MAX) - 1);
                let $streams = sizes.streams.clamp(1, usize::from(u16::MAX) - 1);
                PoolHeap { $($region: $content,)* }
            }

            /// Lends all of the memory.
            pub fn regions(&mut self) -> PoolRegions<'_> {
                PoolRegions { $($region: &mut self.$region,)* }
            }
        }
    };
}

pool_heap! { |members, streams|
    members: [MemberSlot] = zeroed(members),
    index: [u16] = slots((2 * members).next_power_of_two(), 0),
    text: [u8] = slots((members * TEXT_PER_MEMBER).max(1024), 0),
    broadcasts: [BroadcastSlot] = zeroed(BROADCASTS),
    outbox: [u8] = slots(BROADCASTS * BYTES_PER_BROADCAST, 0),
    mail: [u8] = slots(256 * 1024, 0),
    queues: Queues = Box::new(Queues::EMPTY),
    relays: [RelaySlot] = slots(256, RelaySlot::EMPTY),
    seen: [SeenSlot] = slots(SEEN, SeenSlot::EMPTY),
    events: [EventSlot] = slots(EVENTS, EventSlot::EMPTY),
    event_text: [u8] = slots(EVENTS * BYTES_PER_EVENT, 0),
    intents: [IntentSlot] = slots(256, IntentSlot::EMPTY),
    streams: [StreamSlot] = slots(streams, StreamSlot::EMPTY),
    inflate: [u8] = slots(INFLATE_MIN.max(UNTOUCHED), 0),
    datagram: [u8] = slots(DATAGRAM_MIN.max(UNTOUCHED), 0),
    stage: [u8] = slots((members * IMAGE_PER_MEMBER).max(16 * 1024), 0),
    image: [u8] = slots((2 * members * IMAGE_PER_MEMBER).max(16 * 1024), 0),
    deflate: [u8] = slots(DEFLATE.max(UNTOUCHED), 0),
}

/// Maximum number of services on this agent: 4,096.
const SERVICES: usize = LocalIndex::SLOTS;
/// Maximum number of checks on this agent.
const CHECKS: usize = LocalIndex::SLOTS;
/// Size of the memory for registrations and the outputs of checks: 68 MiB. If each check has 4 KiB of output, all
/// checks together fill a quarter of it. Only the part in use takes memory.
const LOCAL_TEXT: usize = 68 << 20;
/// Maximum number of connections for RPCs and checks at the same time.
const CONNECTIONS: usize = 64;
/// Maximum size of an RPC request: 64 KiB. The largest requests register a service with all its checks.
const REQUEST: usize = 64 * 1024;

/// The memory of an agent. It has no slots for DNS queries, because [`agent_api::dns`] answers them.
pub struct AgentHeap {
    pool: PoolHeap,
    services: Box<[ServiceSlot]>,
    checks: Box<[CheckSlot]>,
    text: Box<[u8]>,
    index: Box<LocalIndex>,
    connections: Box<[ConnectionSlot]>,
    request: Box<[u8]>,
}

impl AgentHeap {
    /// Allocates the memory for an agent whose gossip pool has these sizes.
    pub fn new(sizes: PoolSizes) -> Self {
        AgentHeap {
            pool: PoolHeap::new(sizes),
            services: zeroed(SERVICES),
            checks: zeroed(CHECKS),
            text: slots(LOCAL_TEXT, 0),
            index: LocalIndex::new_box_zeroed().expect("the system has no memory left"),
            connections: slots(CONNECTIONS, ConnectionSlot::EMPTY),
            request: slots(REQUEST, 0),
        }
    }

    /// Lends all of the memory: what an agent needs, and the index of its services and checks.
    pub fn regions(&mut self) -> (Regions<'_>, &mut LocalIndex) {
        let regions = Regions {
            pool: self.pool.regions(),
            local: LocalRegions { services: &mut self.services, checks: &mut self.checks, text: &mut self.text },
            connections: &mut self.connections,
            request: &mut self.request,
            queries: &mut [],
            look_ups: &mut [],
            watch: &mut [],
        };
        (regions, &mut self.index)
    }
}

/// Allocates empty slots. Their pages take no memory until something is written to them.
fn zeroed<T: FromZeros>(len: usize) -> Box<[T]> {
    T::new_vec_zeroed(len).expect("the system has no memory left").into_boxed_slice()
}

fn slots<T: Clone>(len: usize, empty: T) -> Box<[T]> {
    vec![empty; len].into_boxed_slice()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zeroed_slot_is_an_empty_one() {
        fn same<T: FromZeros + std::fmt::Debug>(empty: T) {
            assert_eq!(format!("{:?}", zeroed::<T>(1)[0]), format!("{empty:?}"));
        }
        same(MemberSlot::EMPTY);
        same(BroadcastSlot::EMPTY);
        same(ServiceSlot::EMPTY);
        same(CheckSlot::EMPTY);
    }
}
