//! IP and socket addresses. With the feature `ipv6` these are the types of [`core::net`]. Without it, for boards whose
//! network stack supports only IPv4, they are types with the same names and methods, and a socket address takes 8 bytes
//! instead of 32. An IPv6 address of a member, node or check target then counts as no address.

#[cfg(feature = "ipv6")]
pub use core::net::{IpAddr, SocketAddr};
pub use core::net::{Ipv4Addr, Ipv6Addr};

#[cfg(not(feature = "ipv6"))]
pub use only_v4::{IpAddr, SocketAddr};

/// The address with only zero bits. It means that there is none.
pub(crate) const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// Length of the longest address in bytes.
pub(crate) const LONGEST: usize = if cfg!(feature = "ipv6") { 16 } else { 4 };

/// The address as IPv4, or `None` if it is IPv6.
pub const fn v4(ip: IpAddr) -> Option<Ipv4Addr> {
    match ip {
        IpAddr::V4(ip) => Some(ip),
        #[cfg(feature = "ipv6")]
        IpAddr::V6(_) => None,
    }
}

/// Converts 4 or 16 bytes to an address. An IPv4 address that is mapped into IPv6 becomes a plain IPv4 address. `None`:
/// the length is wrong, or this build has no IPv6.
pub fn from_bytes(bytes: &[u8]) -> Option<IpAddr> {
    const MAPPED: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff];
    match <[u8; 4]>::try_from(bytes.strip_prefix(MAPPED).unwrap_or(bytes)) {
        Ok(v4) => Some(v4.into()),
        #[cfg(feature = "ipv6")]
        Err(_) => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
        #[cfg(not(feature = "ipv6"))]
        Err(_) => None,
    }
}

/// The old name of [`from_bytes`].
#[doc(hidden)]
pub use from_bytes as from_octets;

/// Calls `look` with the 4 or 16 bytes of an address.
pub(crate) fn with_bytes<R>(ip: IpAddr, look: impl FnOnce(&[u8]) -> R) -> R {
    match ip {
        IpAddr::V4(ip) => look(&ip.octets()),
        #[cfg(feature = "ipv6")]
        IpAddr::V6(ip) => look(&ip.octets()),
    }
}

/// The 16 bytes of an address. IPv4 is mapped into IPv6.
pub(crate) fn mapped(ip: IpAddr) -> [u8; 16] {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        #[cfg(feature = "ipv6")]
        IpAddr::V6(ip) => ip.octets(),
    }
}

/// All addresses that begin with the same bits, e.g. `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    /// Any of these addresses.
    pub address: IpAddr,
    /// Number of shared bits. A number above the length of an address counts as its length.
    pub prefix: u8,
}

impl Network {
    /// Whether `ip` is one of these addresses. An IPv4 address is never in an IPv6 network.
    pub fn contains(&self, ip: IpAddr) -> bool {
        with_bytes(self.address, |ours| {
            with_bytes(ip, |theirs| {
                let mut bits = usize::from(self.prefix);
                ours.len() == theirs.len()
                    && ours.iter().zip(theirs).all(|(ours, theirs)| {
                        let count = bits.min(8);
                        bits -= count;
                        // A shift by all eight bits leaves nothing to compare.
                        u16::from(ours ^ theirs) >> (8 - count) == 0
                    })
            })
        })
    }
}

#[cfg(not(feature = "ipv6"))]
mod only_v4 {
    use core::{
        fmt,
        net::{AddrParseError, Ipv4Addr, SocketAddrV4},
        str::FromStr,
    };

    /// Like [`core::net::IpAddr`], but only for IPv4.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum IpAddr {
        /// An IPv4 address.
        V4(Ipv4Addr),
    }

    impl IpAddr {
        /// Always true.
        pub const fn is_ipv4(&self) -> bool {
            true
        }

        /// Always false.
        pub const fn is_ipv6(&self) -> bool {
            false
        }

        /// Whether this is the unspecified address, `0.0.0.0`.
        pub const fn is_unspecified(&self) -> bool {
            let IpAddr::V4(ip) = self;
            ip.is_unspecified()
        }

        /// Whether this is a loopback address.
        pub const fn is_loopback(&self) -> bool {
            let IpAddr::V4(ip) = self;
            ip.is_loopback()
        }
    }

    impl<T: Into<Ipv4Addr>> From<T> for IpAddr {
        fn from(ip: T) -> Self {
            IpAddr::V4(ip.into())
        }
    }

    impl FromStr for IpAddr {
        type Err = AddrParseError;
        fn from_str(text: &str) -> Result<Self, AddrParseError> {
            text.parse().map(IpAddr::V4)
        }
    }

    impl fmt::Display for IpAddr {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            let IpAddr::V4(ip) = self;
            ip.fmt(f)
        }
    }

    /// Like [`core::net::SocketAddr`], but only for IPv4.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    #[repr(C, align(4))] // copying whole words takes less flash
    pub struct SocketAddr {
        ip: IpAddr,
        port: u16,
    }

    impl SocketAddr {
        /// An address and a port.
        pub const fn new(ip: IpAddr, port: u16) -> Self {
            SocketAddr { ip, port }
        }

        /// The address.
        pub const fn ip(&self) -> IpAddr {
            self.ip
        }

        /// The port.
        pub const fn port(&self) -> u16 {
            self.port
        }

        /// Always false.
        pub const fn is_ipv6(&self) -> bool {
            false
        }

        /// Changes the port.
        pub const fn set_port(&mut self, port: u16) {
            self.port = port;
        }
    }

    impl<I: Into<IpAddr>> From<(I, u16)> for SocketAddr {
        fn from((ip, port): (I, u16)) -> Self {
            SocketAddr { ip: ip.into(), port }
        }
    }

    impl From<SocketAddrV4> for SocketAddr {
        fn from(address: SocketAddrV4) -> Self {
            (*address.ip(), address.port()).into()
        }
    }

    impl FromStr for SocketAddr {
        type Err = AddrParseError;
        fn from_str(text: &str) -> Result<Self, AddrParseError> {
            text.parse::<SocketAddrV4>().map(Into::into)
        }
    }

    impl fmt::Display for SocketAddr {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "{}:{}", self.ip, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_addresses_with_its_prefix() {
        let network = |text: &str, prefix| Network { address: text.parse().unwrap(), prefix };
        for (network, ip, is_in) in [
            (network("10.1.0.0", 16), "10.1.255.1", true),
            (network("10.1.0.0", 16), "10.2.0.1", false),
            (network("10.1.2.3", 20), "10.1.15.255", true),
            (network("10.1.2.3", 20), "10.1.16.0", false),
            (network("10.1.2.3", 32), "10.1.2.3", true),
            (network("10.1.2.3", 32), "10.1.2.2", false),
            (network("10.1.2.3", 0), "192.0.2.1", true),
            #[cfg(feature = "ipv6")]
            (network("2001:db8::", 33), "2001:db8:7fff::1", true),
            #[cfg(feature = "ipv6")]
            (network("2001:db8::", 33), "2001:db8:8000::1", false),
            #[cfg(feature = "ipv6")]
            (network("::", 0), "10.1.2.3", false),
        ] {
            assert_eq!(network.contains(ip.parse().unwrap()), is_in, "{network:?} {ip}");
        }
    }
}
