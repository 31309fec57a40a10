//! The `.local` names of boards and services, and their limits.
//!
//! | name | records |
//! | --- | --- |
//! | `oven.local` | the address of the board |
//! | `thermo.local` | the addresses of the boards with a healthy instance |
//! | `oven._thermo._tcp.local` | the port of a healthy instance (RFC 6763) |

use std::{collections::BTreeMap, net::Ipv4Addr};

use agent_base::text::one_line;

use super::wire::Name;

/// The first boards in the alphabet are announced. A browser for their service gets about 40 datagrams from each server.
pub const MAX_BOARDS: usize = 2000;
/// Maximum number of instances of one board.
pub const MAX_SERVICES: usize = 8;
/// Maximum number of addresses of a service. They fit into the 512 bytes of an ordinary DNS client.
pub const MAX_ADDRESSES: usize = 16;
/// Maximum length of a name in bytes. A label has 63, and the type of a service begins with an underscore.
const MAX_LABEL: usize = 62;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Board {
    pub address: Ipv4Addr,
    pub services: Vec<Service>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// In lower case.
    pub name: String,
    /// 0 if it has none.
    pub port: u16,
    pub is_udp: bool,
    pub is_healthy: bool,
}

/// What a name stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    Board(Ipv4Addr),
    /// It stays while no instance is healthy, so that another host's claim is not forgotten.
    Service(Vec<Ipv4Addr>),
    Instance(Instance),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// Such as `_thermo._tcp.local`.
    pub service_type: Name,
    /// The name of its board.
    pub host: Name,
    pub address: Ipv4Addr,
    pub port: u16,
}

#[derive(Clone, Debug, Default)]
pub struct Directory {
    pub entries: BTreeMap<Name, Entry>,
    /// The boards and services that are past a limit, or whose names are no labels. They are written for users.
    pub left_out: Vec<String>,
}

impl Entry {
    /// Whether the name leads to this host alone, which may then answer for it.
    pub fn is_only_at(&self, host: Ipv4Addr) -> bool {
        self.addresses() == [host]
    }

    pub fn addresses(&self) -> &[Ipv4Addr] {
        match self {
            Entry::Board(address) | Entry::Instance(Instance { address, .. }) => std::slice::from_ref(address),
            Entry::Service(addresses) => addresses,
        }
    }
}

impl Directory {
    /// `boards` are in the order of their names, which are in lower case. A board's name replaces that of a service.
    pub fn new<'a>(boards: impl Iterator<Item = (&'a str, &'a Board)>) -> Self {
        let mut directory = Directory::default();
        let mut count = 0;
        for (name, board) in boards {
            if count == MAX_BOARDS || !is_label(name) {
                directory.left_out.push(shown(name));
                continue;
            }
            count += 1;
            directory.entries.insert(host_name(name), Entry::Board(board.address));
            for (position, service) in board.services.iter().enumerate() {
                if position >= MAX_SERVICES || !is_label(&service.name) {
                    directory.left_out.push(format!("{} on {name}", shown(&service.name)));
                    continue;
                }
                directory.add_address(board, service);
                if service.is_healthy && service.port != 0 {
                    directory.add_instance(name, board, service);
                }
            }
        }
        directory
    }

    fn add_address(&mut self, board: &Board, service: &Service) {
        let entry = self.entries.entry(host_name(&service.name)).or_insert(Entry::Service(Vec::new()));
        if let Entry::Service(addresses) = entry
            && service.is_healthy
            && addresses.len() < MAX_ADDRESSES
            && !addresses.contains(&board.address)
        {
            addresses.push(board.address);
        }
    }

    fn add_instance(&mut self, name: &str, board: &Board, service: &Service) {
        let mut label = name.to_owned();
        if board.services.iter().filter(|other| other.name == service.name).count() > 1 {
            let port = format!(" ({})", service.port);
            label.truncate(MAX_LABEL - port.len());
            label += &port;
        }
        let protocol = if service.is_udp { "udp" } else { "tcp" };
        let service_type: Name = format!("_{}._{protocol}.local", service.name).into();
        let instance = Instance { service_type, host: host_name(name), address: board.address, port: service.port };
        self.entries.insert(format!("{label}.{}", instance.service_type).into(), Entry::Instance(instance));
    }
}

pub fn host_name(label: &str) -> Name {
    format!("{label}.local").into()
}

fn is_label(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (1..=MAX_LABEL).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// A board may register any text as a name.
fn shown(name: &str) -> String {
    one_line(&name[..name.floor_char_boundary(MAX_LABEL)])
}
