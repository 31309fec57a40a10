//! The sizes of embassy-net's tables that the driver depends on. No other file names the crate in which they are set.

/// How many neighbours the network stack remembers: machines in its own network to which it has sent something. It looks
/// up only one forgotten neighbour a second, which is too slow for the pings of a pool with more members than this.
///
/// It is 32, or what `SMOLTCP_IFACE_NEIGHBOR_CACHE_COUNT` says when the firmware is built. Each takes 40 bytes there and
/// 8 here.
pub const NEIGHBOURS: usize = smoltcp::config::IFACE_NEIGHBOR_CACHE_COUNT;

// embassy-net must be made of the crate whose sizes are set above. If this line does not compile, it is made of another
// one, or of another version. It would then have room for 8 neighbours, whatever is set here.
const _: fn(embassy_net::IpAddress) -> smoltcp::wire::IpAddress = |address| address;
