//! Results of look-ups, stored while one query is answered.

use std::{net::IpAddr, ops::ControlFlow, sync::Arc};

use agent_base::time::unix_now;
use agent_core::{
    checks::Health,
    dns::{Address, Directory, Found, Instance, Kind, Lookup, Pairs},
    rand::Rng,
};

/// An instance or node. It has the fields of [`Instance`], but owns its data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// Node name.
    pub node: String,
    /// Service name. It is empty for a node.
    pub service: String,
    /// Datacenter. If it is empty, it is the one that the query has asked for.
    pub datacenter: String,
    /// The node's address.
    pub address: HostAddress,
    /// The service's own address.
    pub service_address: HostAddress,
    /// Port.
    pub port: u16,
    /// SRV weight while passing and while warning.
    pub weights: (u16, u16),
    /// Status of its worst check.
    pub health: Health,
    /// TTL in seconds that overrides the settings.
    pub ttl: Option<u32>,
    /// Node metadata.
    pub meta: Vec<(String, String)>,
    /// Whether the row comes from the cache, because no server answered.
    pub stale: bool,
    /// Whether this is the row before it once more, with the address in the other IP family. Only questions for
    /// addresses need it.
    pub is_other_family: bool,
}

impl Row {
    /// Returns the row as the core needs it.
    pub fn instance(&self) -> Instance<'_> {
        Instance {
            node: &self.node,
            service: &self.service,
            datacenter: &self.datacenter,
            address: self.address.as_core(),
            service_address: self.service_address.as_core(),
            port: self.port,
            weights: self.weights,
            health: self.health,
            ttl: self.ttl,
            meta: self,
        }
    }
}

impl Pairs for Row {
    fn each(&self, visit: &mut dyn FnMut(&str, &str)) {
        self.meta.iter().for_each(|(key, value)| visit(key, value));
    }
}

/// An address as it was registered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum HostAddress {
    /// Not given.
    #[default]
    None,
    /// An IP address.
    Ip(IpAddr),
    /// A host name.
    Name(String),
}

impl From<String> for HostAddress {
    fn from(text: String) -> Self {
        match text.parse() {
            // An IPv4 address may be written as an IPv4-mapped IPv6 address.
            Ok(ip) => HostAddress::Ip(IpAddr::to_canonical(&ip)),
            Err(_) if text.is_empty() => HostAddress::None,
            Err(_) => HostAddress::Name(text),
        }
    }
}

impl HostAddress {
    fn as_core(&self) -> Address<'_> {
        match self {
            HostAddress::None => Address::None,
            HostAddress::Ip(ip) => Address::Ip(*ip),
            HostAddress::Name(name) => Address::Name(name),
        }
    }
}

/// The results of look-ups for one query.
#[derive(Debug, Default)]
pub struct Known {
    results: Vec<(Lookup, Option<Drawn>)>,
    /// Whether no more look-ups are allowed. Then names that are still unknown count as names that do not exist.
    pub is_all: bool,
}

/// The rows that one query gets, in its own random order.
#[derive(Debug)]
struct Drawn {
    rows: Arc<[Row]>,
    order: Vec<usize>,
}

impl Known {
    /// Stores a result. `None` means that there is no such name. `asks_address` is true if the query is for addresses.
    pub fn learn(&mut self, lookup: Lookup, rows: Option<Arc<[Row]>>, asks_address: bool, rng: &mut Rng) {
        let drawn = rows.map(|rows| {
            // Other records contain an instance once, with its main address.
            let needs_all = asks_address || lookup.kind() == Kind::Node;
            let mut order: Vec<usize> = (0..rows.len()).filter(|&at| needs_all || !rows[at].is_other_family).collect();
            // The results of a prepared query must keep their order.
            if lookup.kind() != Kind::Query {
                for last in (1..order.len()).rev() {
                    order.swap(last, rng.below(last + 1));
                }
            }
            Drawn { rows, order }
        });
        self.results.push((lookup, drawn));
    }
}

impl Directory for Known {
    fn find(&self, lookup: &Lookup, visit: &mut dyn FnMut(Instance<'_>) -> ControlFlow<()>) -> Found {
        let Some((_, drawn)) = self.results.iter().find(|(known, _)| known == lookup) else {
            return if self.is_all { Found::No } else { Found::Ask };
        };
        let Some(Drawn { rows, order }) = drawn else { return Found::No };
        for &at in order {
            if visit(rows[at].instance()).is_break() {
                break;
            }
        }
        Found::Yes
    }

    fn may_be_stale(&self) -> bool {
        self.is_stale()
    }

    fn is_stale(&self) -> bool {
        self.results.iter().filter_map(|(_, drawn)| drawn.as_ref()).any(|drawn| drawn.rows.iter().any(|row| row.stale))
    }

    fn serial(&self) -> u32 {
        // These are the seconds since 1970. They wrap around in 2106, which serial numbers may do (RFC 1982).
        unix_now().as_secs() as u32
    }
}
