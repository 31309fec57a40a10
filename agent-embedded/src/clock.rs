//! Converts times and addresses between embassy and the core.

use core::{pin::pin, task::Context};

use agent_core::{
    net::{self, IpAddr, SocketAddr},
    time::Instant,
};
use embassy_net::{IpAddress, IpEndpoint};

/// The current time for the agent. It is near zero when the board starts.
pub fn now() -> Instant {
    Instant::from_micros(embassy_time::Instant::now().as_micros())
}

/// Has the task woken at `at`, unless that is [`Instant::END`].
pub(crate) fn wake_at(at: Instant, cx: &mut Context<'_>) {
    if at < Instant::END {
        let _ = pin!(embassy_time::Timer::at(embassy_time::Instant::from_micros(at.as_micros()))).poll(cx);
    }
}

/// Converts an address to embassy-net's type. Returns `None` for IPv6, which these boards do not support.
pub(crate) fn endpoint(address: SocketAddr) -> Option<IpEndpoint> {
    net::v4(address.ip()).map(|ip| IpEndpoint::new(IpAddress::Ipv4(ip), address.port()))
}

/// Converts an address to the core's type. Returns `None` for IPv6, which other parts of the firmware may use.
pub(crate) fn socket_addr(endpoint: IpEndpoint) -> Option<SocketAddr> {
    ip_addr(endpoint.addr).map(|ip| SocketAddr::new(ip, endpoint.port))
}

/// Converts an address to that of IPv4. Returns `None` for IPv6.
#[cfg(feature = "host-names")]
pub(crate) fn v4(endpoint: IpEndpoint) -> Option<core::net::SocketAddrV4> {
    ip_addr(endpoint.addr).and_then(net::v4).map(|ip| core::net::SocketAddrV4::new(ip, endpoint.port))
}

/// Converts an IP address to the core's type. Returns `None` for IPv6.
#[allow(irrefutable_let_patterns, reason = "IPv6 is a feature of the stack that any crate of the firmware can ask for")]
pub(crate) fn ip_addr(address: IpAddress) -> Option<IpAddr> {
    if let IpAddress::Ipv4(ip) = address { Some(IpAddr::V4(ip)) } else { None }
}
