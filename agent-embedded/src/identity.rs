//! A board's settings and MAC address, turned into the agent's configuration.
//!
//! The agent borrows its configuration, which borrows its tags, which borrow the name and id made here. In firmware
//! each is put into a static of its own.
//!
//! ```
//! use agent_core::{agent::Agent, time::Instant};
//! use agent_embedded::{identity::Identity, provision::Settings};
//!
//! agent_core::lictor_memory! {
//!     struct Memory { members: 8, services: 1, checks: 1, connections: 2, queries: 1 }
//! }
//!
//! let settings = Settings::default();
//! let identity = Identity::new(&settings, [2, 0, 0, 0xab, 0xcd, 0xef], [192, 0, 2, 7].into())?;
//! let tags = identity.tags();
//! let seeds = identity.seeds();
//! let config = identity.config(&tags, &seeds);
//! let mut memory = Memory::new();
//! // The seed comes from the chip's random number generator.
//! let agent = Agent::new(&config, memory.regions(), [7; 32], Instant::ZERO)?;
//! assert_eq!(identity.name(), "board-abcdef");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use core::net::{Ipv4Addr, SocketAddrV4};

use agent_core::{
    config::{Config, PoolConfig},
    dns::Rules,
    net::{IpAddr, SocketAddr},
    time::Duration,
    wire::{crc, crypt::Key, push_pull::Clocks, rpc::Text},
};
use heapless::{CapacityError, String, Vec, string::StringView};

use crate::provision::{Ports, Settings};

/// The tags of a member of a Consul LAN (gossip.md §10.2).
pub type Tags<'a> = [(&'a str, &'a str); 9];

/// Members to join: servers of an earlier run, then those of the settings.
pub type Seeds<'a> = Vec<&'a str, { SERVERS + 4 }>;

/// Maximum number of servers that are remembered.
pub const SERVERS: usize = 3;

/// State that an earlier run has saved. The default is that of a first run.
#[derive(Clone, Debug, Default)]
pub struct SavedState {
    /// Number of this start, counted from 1; 0: starts are not counted.
    pub epoch: u64,
    /// Incarnation to begin with.
    pub incarnation: u32,
    /// Lamport times up to which events and queries have been handled.
    pub clocks: Clocks,
    /// The keyring after rotations; empty: that of the settings is valid.
    pub keys: Vec<Key, 4>,
    /// Addresses of servers.
    pub servers: Vec<SocketAddrV4, SERVERS>,
}

/// The old name of [`SavedState`].
#[doc(hidden)]
pub use SavedState as Kept;

/// The identity of a board.
pub struct Identity<'a> {
    settings: &'a Settings<'a>,
    name: String<64>,
    id: String<36>,
    keys: Vec<Key, 4>,
    advertise: SocketAddr,
    epoch: u64,
    incarnation: u32,
    clocks: Clocks,
    servers: Vec<String<ADDRESS>, SERVERS>,
}

/// Length of `255.255.255.255:65535`.
const ADDRESS: usize = 21;

/// Why no identity can be made from the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The name has more than 64 bytes.
    NameTooLong,
    /// The id is no UUID. A server would leave such a node out of its catalog.
    Id,
    /// The datacenter is empty.
    Datacenter,
    /// A gossip key does not have 16, 24 or 32 bytes.
    Key,
    /// Other members cannot reach the advertised address.
    Advertise,
    /// Gossip and DNS cannot use these ports, or they are those of a remote board and there is no token.
    Ports,
}

impl core::fmt::Display for Error {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Error {
    /// The error as text, for logs without formatting.
    pub const fn as_str(self) -> &'static str {
        match self {
            Error::NameTooLong => "the node name in the settings has more than 64 bytes",
            Error::Id => "the node id in the settings is not a UUID of 36 characters",
            Error::Datacenter => "the datacenter in the settings is empty",
            Error::Advertise => "the advertised address in the settings must be one that others can reach",
            Error::Ports => "the ports of gossip and DNS in the settings must be two, and not 0",
            Error::Key => "a gossip key in the settings has not 16, 24 or 32 bytes",
        }
    }
}

impl core::error::Error for Error {}

/// Appends two hexadecimal digits for every byte.
pub(crate) fn push_hex(text: &mut StringView, bytes: &[u8]) -> Result<(), CapacityError> {
    const DIGITS: [u8; 16] = *b"0123456789abcdef";
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(DIGITS[usize::from(digit)])).try_for_each(|digit| text.push(digit))
}

/// The name of a board whose settings have the name `given`. `None`: that is too long.
fn node_name(given: &str, mac: [u8; 6]) -> Option<String<64>> {
    let mut name = String::new();
    match given {
        "" => name.push_str("board-").and_then(|()| push_hex(&mut name, &mac[3..])),
        given => name.push_str(given),
    }
    .ok()
    .map(|()| name)
}

/// The name that a board sends with DHCP: the first 32 bytes of its node name, with `-` for all but letters and digits.
/// `given` is the name in its settings.
pub fn host_name(given: &str, mac: [u8; 6]) -> String<32> {
    let mut host = String::new();
    for byte in node_name(given, mac).unwrap_or_default().bytes() {
        // The rest of a longer name is dropped.
        let _ = host.push(if byte.is_ascii_alphanumeric() { byte.into() } else { '-' });
    }
    host
}

/// Whether a server accepts `id` as a UUID: 32 hexadecimal digits in five groups.
fn is_uuid(id: &str) -> bool {
    let fits = |(at, byte): (usize, u8)| match at {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    };
    id.len() == 36 && id.bytes().enumerate().all(fits)
}

/// Writes an address in the form of a seed. It does not use `core::fmt`, which would take more flash than this module.
fn text_of(address: &SocketAddrV4) -> String<ADDRESS> {
    let mut text = Text::<ADDRESS>::new("");
    for (place, byte) in address.ip().octets().into_iter().enumerate() {
        text.push(if place == 0 { b"" } else { b"." });
        text.push_number(byte.into());
    }
    text.push(b":");
    text.push_number(address.port().into());
    // Both texts have the same capacity.
    String::try_from(text.as_str()).unwrap_or_default()
}

impl<'a> Identity<'a> {
    /// Creates the identity of the board that has the MAC address `mac` and, on its own network, the IP address
    /// `address`.
    ///
    /// # Errors
    /// Settings that cannot work.
    pub fn new(settings: &'a Settings<'a>, mac: [u8; 6], address: Ipv4Addr) -> Result<Self, Error> {
        let name = node_name(settings.node_name, mac).ok_or(Error::NameTooLong)?;
        let mut id = String::new();
        match settings.node_id {
            // A UUID of version 8, whose content is ours to choose. A MAC address should be unique. If a chip has none,
            // or a manufacturer has used one twice, the configured name still distinguishes two boards.
            "" => {
                let named = match settings.node_name {
                    "" => *b"lict",
                    given => crc::checksum(given.as_bytes()).to_be_bytes(),
                };
                push_hex(&mut id, &named)
                    .and_then(|()| id.push_str("-6f72-8000-8000-"))
                    .and_then(|()| push_hex(&mut id, &mac))
            }
            given => id.push_str(given),
        }
        .map_err(|_| Error::Id)?;
        if !is_uuid(&id) {
            return Err(Error::Id);
        }
        if settings.datacenter.is_empty() {
            return Err(Error::Datacenter);
        }
        let mut keys = Vec::new();
        for bytes in &settings.keys {
            let key = Key::new(bytes).ok_or(Error::Key)?;
            keys.push(key).map_err(|_| Error::Key)?;
        }
        let Ports { gossip, dns } = settings.ports;
        let is_remote = settings.is_remote() && !settings.token.is_empty();
        if !is_remote && (gossip == 0 || dns == 0 || gossip == dns) {
            return Err(Error::Ports);
        }
        let advertise = match settings.advertise {
            Some((ip, port)) if ip == [0; 4] || port == 0 => return Err(Error::Advertise),
            // With port 0, `Agent::new` refuses to gossip.
            Some((ip, _)) if is_remote => SocketAddr::new(IpAddr::V4(ip.into()), 0),
            Some((ip, port)) => SocketAddr::new(IpAddr::V4(ip.into()), port),
            None => SocketAddr::new(IpAddr::V4(address), gossip),
        };
        Ok(Identity {
            settings,
            name,
            id,
            keys,
            advertise,
            epoch: 0,
            incarnation: 0,
            clocks: Clocks::default(),
            servers: Vec::new(),
        })
    }

    /// Restores the state of an earlier run.
    pub fn resume(&mut self, saved: &SavedState) {
        (self.epoch, self.incarnation, self.clocks) = (saved.epoch, saved.incarnation, saved.clocks);
        // If the settings have no key, the board does not encrypt, whatever was saved.
        if !saved.keys.is_empty() && !self.keys.is_empty() {
            self.keys = saved.keys.clone();
        }
        if !self.settings.is_remote() {
            self.servers = saved.servers.iter().map(text_of).collect();
        }
    }

    /// The node name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The members to join.
    pub fn seeds(&self) -> Seeds<'_> {
        self.servers.iter().map(String::as_str).chain(self.settings.seeds.iter().copied()).collect()
    }

    /// The tags of a client of Consul 1.8.7, and Lictor's version. A missing `segment` means the default one. `build` has
    /// no revision, because servers of Lictor 0.1.0 recognise a board by that.
    pub fn tags(&self) -> Tags<'_> {
        [
            ("acls", "0"),
            ("build", "1.8.7"),
            ("dc", self.settings.datacenter),
            ("id", &self.id),
            (agent_core::wire::tags::BOARD_VERSION, agent_core::VERSION),
            ("role", "node"),
            ("vsn", "2"),
            ("vsn_max", "3"),
            ("vsn_min", "2"),
        ]
    }

    /// The agent's configuration. It has Consul's LAN timing, or that for low bandwidth if the settings ask for it, and
    /// encrypts everything if there is a key. The agent registers in the catalog, unless the settings say that the pool
    /// is plain Serf's; a member of such a pool has no tags. That of a [remote](Ports::remote) board is only valid for
    /// `Agent::new_remote_in`.
    #[inline(never)] // if inlined, each of its fields is copied by code of its own
    pub fn config<'b>(&'b self, tags: &'b Tags<'b>, seeds: &'b [&'b str]) -> Config<'b> {
        let settings = self.settings;
        let pool = PoolConfig {
            keys: &self.keys,
            seeds,
            clocks: self.clocks,
            incarnation: self.incarnation,
            epoch: self.epoch,
            // Without this setting, the agent advertises the stack's address, from which its packets come anyway.
            advertise_in_pings: settings.advertise.is_some(),
            retry_join: Duration::from_secs(5),
            // Serf 0.9 supports the versions 2 to 5. Consul 1.8.7 contains an older Serf.
            delegate_version: if settings.serf_only { 5 } else { 4 },
            consul_rules: !settings.serf_only,
            ..PoolConfig::lan(
                &self.name,
                self.advertise,
                if settings.serf_only || settings.is_remote() { &[] } else { tags },
            )
        };
        let mut config = Config {
            pool,
            node_id: &self.id,
            datacenter: settings.datacenter,
            domain: "consul",
            token: settings.token,
            meta: &[],
            tagged_addresses: &[],
            check_update_interval: Duration::from_secs(300),
            sync_interval: Duration::from_secs(60),
            sync: !settings.serf_only,
            dns: Rules::new("consul", settings.datacenter),
        };
        if settings.low_bandwidth {
            config.set_low_bandwidth();
        }
        config
    }
}

#[cfg(test)]
mod tests {
    use agent_core::config::Timing;

    use super::*;

    const MAC: [u8; 6] = [2, 0, 0, 0xab, 0, 7];
    const OWN: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 15);

    #[test]
    fn a_board_without_settings_is_named_after_its_mac() {
        let settings = Settings::default();
        let identity = Identity::new(&settings, MAC, OWN).unwrap();
        assert_eq!(identity.name(), "board-ab0007");
        let tags = identity.tags();
        assert!(tags.contains(&("id", "6c696374-6f72-8000-8000-020000ab0007")));
        assert!(tags.is_sorted());
        let config = identity.config(&tags, &[]);
        assert_eq!(config.pool.advertise, "10.0.2.15:8301".parse().unwrap());
        assert!(config.pool.keys.is_empty());
    }

    #[test]
    fn names_distinguish_boards_with_the_same_mac() {
        let id = |name| {
            let settings = Settings { node_name: name, ..Settings::default() };
            Identity::new(&settings, MAC, OWN).unwrap().id
        };
        let [north, south] = [id("north"), id("south")];
        assert!(north != south && north == id("north") && north.ends_with("-6f72-8000-8000-020000ab0007"), "{north}");
    }

    #[test]
    fn saved_state_comes_before_the_settings() {
        let mut settings = Settings::default();
        settings.seeds.push("seed").unwrap();
        settings.keys.push(&[1; 16]).unwrap();
        let rotated = Key::new(&[2; 32]).unwrap();
        let servers = [SocketAddrV4::new(Ipv4Addr::new(255, 0, 10, 1), 65535)].into();
        let saved = SavedState { epoch: 3, incarnation: 9, keys: [rotated].into(), servers, ..SavedState::default() };
        let mut identity = Identity::new(&settings, MAC, OWN).unwrap();
        identity.resume(&saved);
        let (tags, seeds) = (identity.tags(), identity.seeds());
        assert_eq!(seeds, ["255.0.10.1:65535", "seed"]);
        let pool = identity.config(&tags, &seeds).pool;
        assert_eq!((pool.epoch, pool.incarnation, pool.keys), (3, 9, &[rotated][..]));

        let open = Settings::default();
        let mut identity = Identity::new(&open, MAC, OWN).unwrap();
        identity.resume(&saved);
        assert!(identity.config(&tags, &seeds).pool.keys.is_empty(), "settings without encryption stay so");
    }

    #[test]
    fn settings_override_defaults() {
        let mut settings =
            Settings { node_name: "north", advertise: Some(([127, 0, 0, 1], 99)), ..Settings::default() };
        settings.keys.push(&[1; 16]).unwrap();
        let identity = Identity::new(&settings, MAC, OWN).unwrap();
        let tags = identity.tags();
        let config = identity.config(&tags, &[]);
        assert_eq!((config.pool.name, config.pool.keys.len()), ("north", 1));
        assert_eq!(config.pool.advertise, "127.0.0.1:99".parse().unwrap());
    }

    #[test]
    fn a_member_of_a_plain_serf_pool_has_no_consul_settings() {
        let settings = Settings { serf_only: true, ..Settings::default() };
        let identity = Identity::new(&settings, MAC, OWN).unwrap();
        let tags = identity.tags();
        let config = identity.config(&tags, &[]);
        assert!(config.pool.tags.is_empty() && !config.pool.consul_rules && !config.sync);
        assert_eq!(config.pool.delegate_version, 5);
    }

    #[test]
    fn low_bandwidth_selects_its_timing() {
        let timing = |low_bandwidth| {
            let settings = Settings { low_bandwidth, ..Settings::default() };
            let identity = Identity::new(&settings, MAC, OWN).unwrap();
            identity.config(&identity.tags(), &[]).pool.timing
        };
        assert_eq!([timing(false), timing(true)], [Timing::lan(), Timing::low_bandwidth()]);
    }

    #[test]
    fn impossible_settings_are_refused_with_a_reason() {
        let error = |settings: Settings<'_>| Identity::new(&settings, MAC, OWN).err().unwrap();
        let long = "x".repeat(65);
        assert_eq!(error(Settings { node_name: &long, ..Settings::default() }), Error::NameTooLong);
        for node_id in ["7", "6c696374-6f72-8000-8000-020000ab000g", "6c696374+6f72+8000+8000+020000ab0007"] {
            assert_eq!(error(Settings { node_id, ..Settings::default() }), Error::Id);
        }
        assert_eq!(error(Settings { datacenter: "", ..Settings::default() }), Error::Datacenter);
        let mut settings = Settings::default();
        settings.keys.push(&[1; 15]).unwrap();
        assert_eq!(error(settings), Error::Key);
        for advertise in [([0; 4], 8301), ([10, 0, 0, 1], 0)] {
            assert_eq!(error(Settings { advertise: Some(advertise), ..Settings::default() }), Error::Advertise);
        }
        for (gossip, dns) in [(0, 53), (53, 0), (53, 53)] {
            assert_eq!(error(Settings { ports: Ports { gossip, dns }, ..Settings::default() }), Error::Ports);
        }
    }
}
