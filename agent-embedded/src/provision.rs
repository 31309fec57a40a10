//! The settings in which boards differ: name, network, keys, seeds. They have a flash page of their own.
//!
//! All boards can therefore run the same firmware image. To set up a board, only this page is written, with a
//! programmer or with QEMU's loader; nothing is compiled. The page is read in place; names and keys stay in flash.
//!
//! | offset | bytes | meaning |
//! |---|---|---|
//! | 0 | 4 | `lctr` |
//! | 4 | 4 | CRC-32 (IEEE) of all that follows, little endian |
//! | 8 | 1 | format version: 9, or an older one, see below |
//! | 9 | 1 | kind of content; 1: settings of a board. The meaning of a number never changes |
//! | 10 | 2 | length of the body in bytes, little endian |
//! | 12 | … | body: [`Settings`] in postcard's format, then `serf_only` |
//! |   | 4 | ports of gossip and of DNS, little endian. A remote board: 0, and its heartbeat interval in seconds |
//! |   | 1 | `low_bandwidth` |
//! |   | … | name of the Wi-Fi network and its password, each after a byte with its length |
//! |   | … | [`MoreSettings`]: two letters of the country, or zeros; the number of update keys, and 32 bytes for each |
//! |   | 1 | `require_channel` of [`MoreSettings`] |
//! |   | … | `second_wifi` of [`MoreSettings`], in the form of the first network |
//! |   | … | [`NodeMeta`], if there is any |
//! |   | … | what to register: [`Registration`](crate::registration::Registration)s, to the end |
//!
//! Pages of older format versions can still be read. Format 8 has no second Wi-Fi network, and format 7 no remote boards and
//! no node metadata. Format 6 has no `require_channel`, format 5 no [`MoreSettings`],
//! format 4 no Wi-Fi network, and format 3 no `low_bandwidth`. Format 2 ends before the ports, and format 1 before
//! `serf_only`. Settings are written in the oldest of the formats 5 to 9 that can hold them, so that older firmware can
//! read them.
//!
//! Postcard's format does not describe itself, so fields are never moved. A new field needs a new format version. It
//! comes after all others except the registrations, and has a default for pages of older versions.

mod body;
mod meta;
mod more;

use core::net::Ipv4Addr;

use agent_core::agent::HEARTBEAT_SECS;
use heapless::Vec;
use serde::Serialize;

use crate::flash_page::{self, Damage};
pub use meta::NodeMeta;
pub use more::{MoreSettings, UPDATE_KEYS};

/// Bytes before the body.
pub const HEADER: usize = flash_page::HEADER;
/// Largest image: one flash page of the smallest board.
pub const MAX_IMAGE: usize = 1024;

/// The newest format of settings that this code reads. Without the feature `channel`, it refuses settings that require the
/// encrypted channel, because it would call in plain text.
pub const FORMAT: u8 = if cfg!(any(test, feature = "channel")) { VERSION_SECOND_WIFI } else { VERSION_MORE };

/// Returns the format of the settings in a page, or `None` if it has other content. Firmware reads them if its [`FORMAT`] is
/// at least as high. The page may still be damaged.
pub fn format_of(page: &[u8]) -> Option<u8> {
    flash_page::open(page, MAGIC).map(|page| page.version)
}

/// Bytes of the longest name or password of a Wi-Fi network.
const MAX_WIFI: usize = 64;
/// Bytes of the longest encoded [`Wifi`].
const ENCODED_WIFI: usize = 2 * (1 + MAX_WIFI);

const MAGIC: [u8; 4] = *b"lctr";
/// The first version that says whether the pool is plain Serf's.
const VERSION_SERF_ONLY: u8 = 2;
/// The first version with ports and registrations.
const VERSION_PORTS: u8 = 3;
/// The first version with `low_bandwidth`.
const VERSION_LOW_BANDWIDTH: u8 = 4;
/// The first version with a Wi-Fi network.
const VERSION_WIFI: u8 = 5;
/// The first version with [`MoreSettings`].
const VERSION_MORE: u8 = 6;
/// The first version that can require the encrypted channel.
const VERSION_CHANNEL: u8 = 7;
/// The first version with remote boards and [`NodeMeta`].
const VERSION_REMOTE: u8 = 8;
/// The first version with a second Wi-Fi network.
const VERSION_SECOND_WIFI: u8 = 9;
const KIND_SETTINGS: u8 = 1;

/// The settings in which boards differ. There is no `Debug`, because they contain secrets.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct Settings<'a> {
    /// Node name; empty: made from the MAC address.
    pub node_name: &'a str,
    /// Node id, a UUID; empty: made from the MAC address and, if there is one, the node name.
    pub node_id: &'a str,
    /// Datacenter.
    pub datacenter: &'a str,
    /// Where the board's own address comes from.
    pub network: Network,
    /// Address and port at which other members reach the board's gossip port; `None`: its own address and
    /// [`Ports::gossip`].
    pub advertise: Option<([u8; 4], u16)>,
    /// Members to join: `host`, `host:port`, `ip` or `ip:port`. For a [remote](Ports::remote) board: the servers, each
    /// with its RPC port or `board_port`.
    pub seeds: Vec<&'a str, 4>,
    /// Gossip keys of 16, 24 or 32 bytes; the first one encrypts. Empty: no encryption.
    pub keys: Vec<&'a [u8], 4>,
    /// Token of the board's RPCs; empty: none.
    pub token: &'a str,
    /// Whether the board is a member of a plain Serf pool. It then uses no catalog and no RPC, and has none of Consul's
    /// tags. Exists since format 2; `false` in older pages.
    #[serde(skip)] // after the body of format 1, see `encode`
    pub serf_only: bool,
    /// The ports on which the board listens. Exists since format 3; [`Ports::default`] in older pages.
    #[serde(skip)]
    pub ports: Ports,
    /// Whether the agent sends rarely, for links that are charged by the byte: see
    /// [`LOW_BANDWIDTH`](agent_core::config::LOW_BANDWIDTH). Exists since format 4; `false` in older pages.
    #[serde(skip)]
    pub low_bandwidth: bool,
    /// For boards with a radio: the network to join. Exists since format 5; empty in older pages.
    #[serde(skip)]
    pub wifi: Wifi<'a>,
    /// Services and checks to register at the start, besides those of the firmware: encoded
    /// [`Registration`](crate::registration::Registration)s. Exists since format 3; empty in older pages. Since format 8,
    /// it may begin with the [node metadata](Settings::node_meta).
    #[serde(skip)]
    pub registrations: &'a [u8],
}

/// A Wi-Fi network. `Debug` leaves out its password.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Wifi<'a> {
    /// Its name (SSID); empty: none.
    pub name: &'a str,
    /// Its password; empty: the network is open.
    pub password: &'a str,
}

impl Wifi<'_> {
    /// Writes the name and the password, each after its length, and returns the bytes written. `None`: one is too long.
    fn encode(self, out: &mut [u8]) -> Option<usize> {
        if self.name.len().max(self.password.len()) > MAX_WIFI {
            return None;
        }
        Some(postcard::to_slice(&(self.name, self.password), out).ok()?.len())
    }
}

impl core::fmt::Debug for Wifi<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Wifi").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The ports on which a board listens, or the mark of a [remote](Ports::remote) board, which listens on none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    /// Gossip, UDP and TCP.
    pub gossip: u16,
    /// DNS, UDP.
    pub dns: u16,
}

impl Ports {
    /// Makes a board remote: it does not gossip, and sends a heartbeat to a server every `heartbeat_secs`. Its settings need
    /// a token and seeds, and no gossip keys. Exists since format 8. `None`: the interval is not within [`HEARTBEAT_SECS`].
    ///
    /// The mode is stored here, as port 0 and the interval, because all firmware passes [`Settings`] to its agent. So none
    /// can overlook it, and gossip without a key.
    pub fn remote(heartbeat_secs: u16) -> Option<Self> {
        HEARTBEAT_SECS.contains(&heartbeat_secs).then_some(Ports { gossip: 0, dns: heartbeat_secs })
    }

    /// The heartbeat interval of a [remote](Self::remote) board. `None`: the board gossips.
    pub fn heartbeat_secs(self) -> Option<u16> {
        (Ports::remote(self.dns) == Some(self)).then_some(self.dns)
    }
}

impl Default for Ports {
    /// Consul's default ports.
    fn default() -> Self {
        Ports { gossip: 8301, dns: 8600 }
    }
}

/// Where a board's address comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Network {
    /// From DHCP.
    Dhcp,
    /// From these settings.
    Static {
        /// The board's address.
        address: [u8; 4],
        /// Length of the network prefix.
        prefix: u8,
        /// Router, if there is one.
        gateway: Option<[u8; 4]>,
        /// Name server, if there is one.
        dns: Option<[u8; 4]>,
    },
}

impl Network {
    /// Whether the network stack accepts these settings. smoltcp panics if its own address is a multicast address.
    fn is_possible(&self) -> bool {
        match *self {
            Network::Dhcp => true,
            Network::Static { address, prefix, .. } => {
                let address = Ipv4Addr::from(address);
                prefix <= 32 && !address.is_multicast() && !address.is_broadcast() && !address.is_unspecified()
            }
        }
    }
}

#[cfg(feature = "net")]
impl From<Network> for embassy_net::Config {
    fn from(network: Network) -> Self {
        match network {
            Network::Dhcp => embassy_net::Config::dhcpv4(Default::default()),
            Network::Static { address, prefix, gateway, dns } => {
                embassy_net::Config::ipv4_static(embassy_net::StaticConfigV4 {
                    address: embassy_net::Ipv4Cidr::new(address.into(), prefix.min(32)),
                    gateway: gateway.map(Into::into),
                    dns_servers: dns.map(Into::into).into_iter().collect(),
                })
            }
        }
    }
}

#[cfg(feature = "net")]
impl Settings<'_> {
    /// The configuration for `embassy_net::new`. Unlike that from [`Settings::network`] alone, it sends the board's
    /// [name](crate::identity::host_name) with DHCP. `mac` is that of [`Board`](crate::Board).
    pub fn stack_config(&self, mac: [u8; 6]) -> embassy_net::Config {
        let mut config = embassy_net::Config::from(self.network);
        if let embassy_net::ConfigV4::Dhcp(dhcp) = &mut config.ipv4 {
            dhcp.hostname = Some(crate::identity::host_name(self.node_name, mac));
        }
        config
    }
}

impl Default for Settings<'_> {
    fn default() -> Self {
        Settings {
            node_name: "",
            node_id: "",
            datacenter: "dc1",
            network: Network::Dhcp,
            advertise: None,
            seeds: Vec::new(),
            keys: Vec::new(),
            token: "",
            serf_only: false,
            ports: Ports::default(),
            low_bandwidth: false,
            wifi: Wifi::default(),
            registrations: &[],
        }
    }
}

/// Why settings cannot be read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The flash is erased: no settings have been written yet.
    Blank,
    /// The page has other content.
    NotSettings,
    /// The page has this format version, which the firmware does not know.
    Version(u8),
    /// The format is known, but the page has this other kind of content.
    Kind(u8),
    /// According to its header, the body has this length, which is more than the page has.
    Length(u16),
    /// The page was damaged or only half written.
    Checksum,
    /// The checksum is right, but the body is malformed: a faulty program has written it.
    Body,
    /// The board's own address is not one that a board can have, or its prefix has more than 32 bits.
    Address,
    /// Encoding: the buffer is too small for these settings.
    TooLong,
}

impl Error {
    /// What is wrong and what to do, without the numbers that `Display` adds, because `core::fmt` takes much flash.
    pub const fn as_str(self) -> &'static str {
        match self {
            Error::Blank => "the settings page is blank: write settings to it",
            Error::NotSettings => "the settings page holds something else: is its address right?",
            Error::Version(_) => {
                "settings of a newer format than this firmware reads: update it, with the feature `channel`"
            }
            Error::Kind(_) => "another kind of content where settings belong",
            Error::Length(_) => "settings longer than their page",
            Error::Checksum => "settings are damaged: write them again",
            Error::Body => "settings have a right checksum and wrong content: written by a faulty program?",
            Error::Address => "the static address in the settings is no address of a board: correct it",
            Error::TooLong => "settings do not fit: shorten names or drop seeds",
        }
    }
}

impl core::fmt::Display for Error {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Error::Version(found) => {
                write!(f, "settings of format {found}, this firmware reads 1 to {FORMAT}: update it")
            }
            Error::Kind(found) => write!(f, "content of kind {found} where settings ({KIND_SETTINGS}) belong"),
            Error::Length(promised) => write!(f, "settings of {promised} bytes do not fit their page"),
            other => f.write_str(other.as_str()),
        }
    }
}

impl core::error::Error for Error {}

impl<'a> Settings<'a> {
    /// Reads the settings from a page, which may be longer than they are. Borrows names and keys from it.
    ///
    /// # Errors
    /// What is wrong with the page.
    pub fn decode(page: &'a [u8]) -> Result<Self, Error> {
        decode(page).map(|(settings, _)| settings)
    }

    /// Whether they are those of a [remote](Ports::remote) board.
    pub fn is_remote(&self) -> bool {
        self.ports.heartbeat_secs().is_some()
    }

    /// The node metadata, which the agent registers besides that of the firmware.
    pub fn node_meta(&self) -> NodeMeta<'a> {
        NodeMeta::split(self.registrations).0
    }

    /// Writes the settings as an image for the page and returns its length.
    ///
    /// # Errors
    /// [`Error::TooLong`] when `out` is too small; its content is then undefined.
    pub fn encode(&self, out: &mut [u8]) -> Result<usize, Error> {
        self.encode_with(&MoreSettings::default(), out)
    }

    /// Writes the settings with `more` of them, as [`encode`](Self::encode) does.
    ///
    /// # Errors
    /// [`Error::TooLong`] when `out` is too small, or when there are more than [`UPDATE_KEYS`] update keys.
    pub fn encode_with(&self, more: &MoreSettings<'_>, out: &mut [u8]) -> Result<usize, Error> {
        let rest = out.get_mut(HEADER..).ok_or(Error::TooLong)?;
        let body = postcard::to_slice(&(self, self.serf_only), &mut *rest).map_err(|_| Error::TooLong)?.len();
        let [a, b] = self.ports.gossip.to_le_bytes();
        let [c, d] = self.ports.dns.to_le_bytes();
        let mut wifi = [0; ENCODED_WIFI];
        let wifi_len = self.wifi.encode(&mut wifi).ok_or(Error::TooLong)?;
        let more = MoreSettings { require_channel: more.require_channel || self.is_remote(), ..*more };
        let mut extra = [0; more::MOST];
        let version = match more {
            _ if more.second_wifi != Wifi::default() => VERSION_SECOND_WIFI,
            _ if self.is_remote() || self.node_meta() != NodeMeta::default() => VERSION_REMOTE,
            MoreSettings { require_channel: true, .. } => VERSION_CHANNEL,
            MoreSettings { country: None, update_keys: [], .. } => VERSION_WIFI,
            _ => VERSION_MORE,
        };
        let extra = more.encode(version, &mut extra).ok_or(Error::TooLong)?;
        let mut end = body;
        for bytes in [&[a, b, c, d, self.low_bandwidth.into()][..], &wifi[..wifi_len], extra, self.registrations] {
            rest.get_mut(end..end + bytes.len()).ok_or(Error::TooLong)?.copy_from_slice(bytes);
            end += bytes.len();
        }
        flash_page::seal(out, MAGIC, version, KIND_SETTINGS, end).ok_or(Error::TooLong)
    }
}

/// Reads all settings from a page.
fn decode(page: &[u8]) -> Result<(Settings<'_>, MoreSettings<'_>), Error> {
    let is_blank = page.len() >= HEADER && page.starts_with(&[0xff; 4]);
    let page = flash_page::open(page, MAGIC).ok_or(if is_blank { Error::Blank } else { Error::NotSettings })?;
    if !(1..=FORMAT).contains(&page.version) {
        return Err(Error::Version(page.version));
    }
    if page.kind != KIND_SETTINGS {
        return Err(Error::Kind(page.kind));
    }
    let body = page.body().map_err(|damage| match damage {
        Damage::Length => Error::Length(page.length),
        Damage::Checksum => Error::Checksum,
    })?;
    let (settings, more) = body::read(page.version, body).ok_or(Error::Body)?;
    if settings.is_remote() && (page.version < VERSION_REMOTE || !more.require_channel) {
        return Err(Error::Body);
    }
    if !settings.node_meta().is_valid() {
        return Err(Error::Body);
    }
    if settings.network.is_possible() { Ok((settings, more)) } else { Err(Error::Address) }
}

#[cfg(test)]
mod tests {
    use agent_core::{
        agent::{Agent, Output},
        time::Instant,
        wire::crc,
    };
    use proptest::prelude::*;

    use super::*;
    use crate::identity::Identity;

    fn sample() -> Settings<'static> {
        let mut settings = Settings {
            node_name: "board-7",
            network: Network::Static { address: [10, 0, 2, 15], prefix: 24, gateway: Some([10, 0, 2, 2]), dns: None },
            advertise: Some(([127, 0, 0, 1], 8311)),
            serf_only: true,
            ports: Ports { gossip: 7301, dns: 53 },
            low_bandwidth: true,
            wifi: Wifi { name: "barn", password: "twelve hens" },
            registrations: &[1, 2, 3],
            ..Settings::default()
        };
        settings.seeds.push("127.0.0.11:8301").unwrap();
        settings.keys.push(&[7; 16]).unwrap();
        settings
    }

    fn image() -> ([u8; MAX_IMAGE], usize) {
        let mut page = [0xff; MAX_IMAGE];
        let second_wifi = Wifi { name: "stable", password: "seven goats" };
        let more = MoreSettings { country: Some(*b"DE"), update_keys: &[[1; 32]], require_channel: true, second_wifi };
        let len = sample().encode_with(&more, &mut page).unwrap();
        (page, len)
    }

    #[test]
    fn settings_are_read_back_from_a_longer_page() {
        let (page, _) = image();
        assert!(Settings::decode(&page) == Ok(sample()));
    }

    #[test]
    fn format_1_stays() {
        // Written by the first version; must stay readable forever.
        let page = b"lctr\x4e\x0c\x84\xfa\x01\x01\x33\x00\x01a\x00\x03dc1\x00\x01\x7f\x00\x00\x01\xf7\x40\x01\x0f127.0.0.11:8301\x01\x10\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x00";
        let settings = Settings::decode(page).ok().unwrap();
        assert_eq!(settings.node_name, "a");
        assert_eq!(settings.advertise, Some(([127, 0, 0, 1], 8311)));
        assert_eq!(settings.seeds, ["127.0.0.11:8301"]);
        assert_eq!(settings.keys, [&[7; 16][..]]);
        assert!(!settings.serf_only);
    }

    #[test]
    fn format_2_stays() {
        // As above, in a plain Serf pool.
        let page = b"lctr\xfb_\x5c\x16\x02\x014\x00\x01a\x00\x03dc1\x00\x01\x7f\x00\x00\x01\xf7@\x01\x0f127.0.0.11:8301\x01\x10\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x00\x01";
        let settings = Settings::decode(page).ok().unwrap();
        assert_eq!((settings.node_name, settings.serf_only), ("a", true));
        assert_eq!((settings.seeds.as_slice(), settings.ports), (&["127.0.0.11:8301"][..], Ports::default()));
    }

    #[test]
    fn format_3_stays() {
        // With other ports, and something to register.
        let page = b"lctr\xfb\xf47Z\x03\x01\x13\x00\x01a\x00\x03dc1\x00\x00\x00\x00\x00\x00\x85\x1c5\x00\x07\x08";
        let settings = Settings::decode(page).ok().unwrap();
        assert_eq!((settings.node_name, settings.serf_only), ("a", false));
        assert_eq!((settings.ports, settings.registrations), (Ports { gossip: 7301, dns: 53 }, &[7, 8][..]));
        assert!(!settings.low_bandwidth);
    }

    #[test]
    fn format_4_stays() {
        // As above, with `low_bandwidth`.
        let page = b"lctr\x95\x128!\x04\x01\x14\x00\x01a\x00\x03dc1\x00\x00\x00\x00\x00\x00\x85\x1c5\x00\x01\x07\x08";
        let settings = Settings::decode(page).ok().unwrap();
        assert_eq!((settings.ports.dns, settings.low_bandwidth, settings.registrations), (53, true, &[7, 8][..]));
        assert_eq!(settings.wifi.name, "");
    }

    #[test]
    fn format_5_stays() {
        // As above, with a Wi-Fi network.
        let page = b"lctr\xb6`\x95\xeb\x05\x01\x1e\x00\x01a\x00\x03dc1\x00\x00\x00\x00\x00\x00\x85\x1c5\x00\x01\x04barn\x04hens\x07\x08";
        let settings = Settings::decode(page).ok().unwrap();
        assert_eq!((settings.low_bandwidth, settings.registrations), (true, &[7, 8][..]));
        assert_eq!((settings.wifi.name, settings.wifi.password), ("barn", "hens"));
        let mut written = [0; MAX_IMAGE];
        let len = settings.encode(&mut written).unwrap();
        assert_eq!(written[..len], page[..]);
    }

    #[test]
    fn format_6_stays() {
        // As above, with a country and two update keys.
        let page = b"lctr\x96\xf9\xa2\xab\x06\x01a\x00\x01a\x00\x03dc1\x00\x00\x00\x00\x00\x00\x85\x1c5\x00\x01\x04barn\x04hensDE\x02aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaabbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb\x07\x08";
        let (settings, more) = (Settings::decode(page).ok().unwrap(), MoreSettings::decode(page).ok().unwrap());
        assert_eq!((settings.wifi.name, settings.registrations), ("barn", &[7, 8][..]));
        assert_eq!((more.country, more.update_keys), (Some(*b"DE"), &[[b'a'; 32], [b'b'; 32]][..]));
        let mut written = [0; MAX_IMAGE];
        let len = settings.encode_with(&more, &mut written).unwrap();
        assert_eq!(written[..len], page[..]);
        // Without them, older firmware can read the settings.
        settings.encode(&mut written).unwrap();
        assert_eq!(written[8], 5);
        assert!(MoreSettings::decode(&written) == Ok(MoreSettings::default()));
    }

    #[test]
    fn format_7_stays() {
        // As above, with a token and one update key. The channel is required.
        let page = b"lctrR\xa1\xb6\x8f\x07\x01H\x00\x01a\x00\x03dc1\x00\x00\x00\x00\x06secret\x00\x85\x1c5\x00\x01\x04barn\x04hensDE\x01aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\x01\x07\x08";
        let (settings, more) = (Settings::decode(page).ok().unwrap(), MoreSettings::decode(page).ok().unwrap());
        assert_eq!((settings.token, settings.wifi.name, settings.registrations), ("secret", "barn", &[7, 8][..]));
        assert_eq!((more.country, more.update_keys, more.require_channel), (Some(*b"DE"), &[[b'a'; 32]][..], true));
        let mut written = [0; MAX_IMAGE];
        let len = settings.encode_with(&more, &mut written).unwrap();
        assert_eq!((&written[..len], format_of(page)), (&page[..], Some(7)));
        // Unless the channel is required, older firmware can read the settings.
        settings.encode_with(&MoreSettings { require_channel: false, ..more }, &mut written).unwrap();
        assert_eq!(format_of(&written), Some(6));
    }

    #[test]
    fn format_8_stays() {
        // A remote board.
        let page = b"lctr\xc6l\xe8x\x08\x01-\x00\x01a\x00\x03dc1\x00\x00\x01\x0eb.example:8304\x00\x06secret\x00\x00\x00\x1e\x00\x00\x00\x00\x00\x00\x00\x01";
        let settings = Settings::decode(page).ok().unwrap();
        assert_eq!((settings.ports.heartbeat_secs(), settings.seeds[0]), (Some(30), "b.example:8304"));
        assert!(MoreSettings::decode(page).unwrap().require_channel);
        let mut written = [0; MAX_IMAGE];
        let len = settings.encode(&mut written).unwrap();
        assert_eq!(written[..len], page[..]);
        assert_eq!(Settings::decode(&sealed(7, &page[HEADER..])).err(), Some(Error::Body));
    }

    #[test]
    fn format_8_with_node_metadata_stays() {
        let page = b"lctr\x165=\x18\x08\x01/\x00\x01a\x00\x03dc1\x00\x00\x00\x00\x00\x00\x85\x1c5\x00\x00\x00\x00\x00\x00\x00\x00\x02\x13\x05floor\x00\x04room\x06K\xc3\xbcche\x07\x08";
        let settings = Settings::decode(page).ok().unwrap();
        let pairs = [("floor", ""), ("room", "Küche")];
        assert!(settings.node_meta().eq(pairs) && !MoreSettings::decode(page).unwrap().require_channel);
        assert_eq!(NodeMeta::split(settings.registrations).1, [7, 8]);
        let (mut record, mut written) = ([0; 23], [0; MAX_IMAGE]);
        NodeMeta::encode(&pairs, &mut record).unwrap()[..2].copy_from_slice(&[7, 8]);
        let len = Settings { registrations: &record, ..settings }.encode(&mut written).unwrap();
        assert_eq!(written[..len], page[..]);
    }

    #[test]
    fn format_9_stays() {
        // Two Wi-Fi networks, node metadata, and something to register.
        let page = b"lctrO\x3d\xfd\xd6\x09\x01\x3c\x00\x01a\x00\x03dc1\x00\x00\x00\x00\x00\x00\x85\x1c5\x00\x00\x04barn\x04hens\x00\x00\x00\x00\x06stable\x05goats\x02\x0b\x04room\x05attic\x07\x08";
        let (settings, more) = (Settings::decode(page).ok().unwrap(), MoreSettings::decode(page).unwrap());
        assert_eq!(settings.wifi, Wifi { name: "barn", password: "hens" });
        assert_eq!(more.second_wifi, Wifi { name: "stable", password: "goats" });
        assert!(settings.node_meta().eq([("room", "attic")]) && !format!("{more:?}").contains("goats"));
        assert_eq!(NodeMeta::split(settings.registrations).1, [7, 8]);
        let mut written = [0; MAX_IMAGE];
        let len = settings.encode_with(&more, &mut written).unwrap();
        assert_eq!(written[..len], page[..]);
        // Without the second network, older firmware can read the settings.
        settings.encode(&mut written).unwrap();
        assert_eq!(format_of(&written), Some(8));
    }

    #[test]
    fn node_metadata_has_limits() {
        let (long, mut room) = ("x".repeat(NodeMeta::MAX_TEXT), [0; 128]);
        assert!(NodeMeta::encode(&[("", &long)], &mut room).is_some());
        assert!(NodeMeta::encode(&[("a", &long)], &mut room).is_none());
        assert!(NodeMeta::encode(&[("a", "b"); NodeMeta::MAX_PAIRS + 1], &mut room).is_none());
        assert!(NodeMeta::encode(&[("a", "b")], &mut room[..5]).is_none());
        for registrations in [&b"\x02\x02\x01a"[..], b"\x02\x03\x01\xff\x00", b"\x02\x0a\0\0\0\0\0\0\0\0\0\0"] {
            let len = Settings { registrations, ..Settings::default() }.encode(&mut room).unwrap();
            assert_eq!(Settings::decode(&room[..len]).err(), Some(Error::Body));
        }
    }

    #[test]
    fn every_damaged_bit_and_every_truncation_is_detected() {
        let (page, len) = image();
        for cut in 0..len {
            assert!(Settings::decode(&page[..cut]).is_err(), "{cut} bytes");
        }
        for bit in 0..len * 8 {
            let mut damaged = page;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Settings::decode(&damaged).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn errors_name_the_reason() {
        let (mut page, _) = image();
        let error = |page: &[u8]| Settings::decode(page).err().unwrap();
        assert_eq!(error(&[0xff; 64]), Error::Blank);
        assert_eq!(error(&[0; 64]), Error::NotSettings);
        for version in [0, FORMAT + 1] {
            page[8] = version;
            assert_eq!(error(&page), Error::Version(version));
        }
        page[8] = FORMAT;
        page[11] = 0xff;
        assert!(matches!(error(&page), Error::Length(_)));
        assert_eq!(sample().encode(&mut [0; 40]), Err(Error::TooLong));
        let more = MoreSettings { update_keys: &[[1; 32]; 3], ..MoreSettings::default() };
        assert_eq!(sample().encode_with(&more, &mut page), Err(Error::TooLong));
        let wifi = Wifi { name: "barn", password: &"hen".repeat(22) };
        assert_eq!(Settings { wifi, ..sample() }.encode(&mut page), Err(Error::TooLong));
        for (address, prefix) in [([224, 0, 0, 1], 24), ([255; 4], 24), ([0; 4], 24), ([10, 0, 2, 15], 33)] {
            let network = Network::Static { address, prefix, gateway: None, dns: None };
            let len = Settings { network, ..sample() }.encode(&mut page).unwrap();
            assert_eq!(error(&page[..len]), Error::Address);
        }
    }

    /// An image with a right header and checksum around `body`.
    fn sealed(version: u8, body: &[u8]) -> std::vec::Vec<u8> {
        let length = u16::try_from(body.len()).unwrap().to_le_bytes();
        let summed = [&[version, KIND_SETTINGS, length[0], length[1]], body].concat();
        [&MAGIC[..], &crc::checksum(&summed).to_le_bytes(), &summed].concat()
    }

    proptest! {
        /// Any page is refused or accepted without a panic, and accepted settings can be written again.
        #[test]
        fn any_page_is_survived(page: std::vec::Vec<u8>, body: std::vec::Vec<u8>, version in 0..=FORMAT + 1) {
            for page in [page, sealed(version, &body)] {
                if let Ok(all) = decode(&page) {
                    let mut written = [0; MAX_IMAGE];
                    let len = all.0.encode_with(&all.1, &mut written).unwrap();
                    prop_assert!(decode(&written[..len]) == Ok(all));
                }
            }
        }

        /// A valid page that was changed and got a right checksum again. The body alone must then decide whether it is
        /// accepted. An identity made from it either works or is refused with a reason.
        #[test]
        fn odd_settings_are_survived(changes in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 0..6)) {
            let (page, len) = image();
            let mut body = page[HEADER..len].to_vec();
            for (place, byte) in changes {
                let place = place.index(body.len());
                body[place] = byte;
            }
            let page = sealed(FORMAT, &body);
            if let Ok(settings) = Settings::decode(&page) {
                start(&settings);
            }
        }
    }

    agent_core::lictor_memory! {
        struct Memory { members: 4, services: 1, checks: 1, connections: 2, queries: 1 }
    }

    /// Starts an agent with these settings, as a board does. The settings may be refused.
    fn start(settings: &Settings<'_>) {
        let Ok(identity) = Identity::new(settings, [2, 0, 0, 0, 0, 1], Ipv4Addr::new(10, 0, 2, 15)) else { return };
        let tags = identity.tags();
        let mut memory = std::boxed::Box::new(Memory::new());
        let seeds = identity.seeds();
        let config = identity.config(&tags, &seeds);
        let agent = Agent::new(&config, memory.regions(), [7; 32], Instant::ZERO);
        if let Ok(mut agent) = agent {
            agent.handle_timeout(Instant::ZERO);
            let mut out = [0; agent_core::pool::MAX_DATAGRAM];
            let ends = (0..1000).any(|_| matches!(agent.poll_output(&mut out), Output::Wait { .. }));
            assert!(ends, "work without end");
        }
    }
}
