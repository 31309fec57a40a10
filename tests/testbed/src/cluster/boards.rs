//! The boards of a cluster, and the router behind which they may be.

use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    sync::{Mutex, MutexGuard, PoisonError},
};

use agent_embedded::provision::Settings;

use super::{Cluster, KEY, KEY_BYTES, builder::Origin};
use crate::{
    Result,
    ether::{Conditions, Port, Switch},
    gateway::Gateway,
    ports,
    qemu::{Board, Forward, Model, Network},
};

/// The port on which boards answer DNS queries.
const BOARD_DNS: u16 = 8600;
/// Decides which frames are lost, if a test asks for losses.
const SWITCH_SEED: u64 = 3;

/// A network for boards, with DHCP and a way to the agents. It knows a board by the last byte of its MAC address.
pub struct Router {
    /// Its DHCP, DNS and routing.
    pub gateway: Gateway,
    /// Its Ethernet switch.
    pub switch: Switch,
    ports: Mutex<BTreeMap<u8, Port>>,
}

impl Router {
    pub(super) fn start(network: &ports::Network) -> Result<Self> {
        let switch = Switch::new(SWITCH_SEED);
        Ok(Router { gateway: Gateway::new(&switch, network)?, switch, ports: Mutex::default() })
    }

    /// Returns a cable for board `number`, which any emulator can take.
    pub fn plug(&self, number: u8) -> Result<UdpSocket> {
        let (port, cable) = self.switch.plug()?;
        self.ports().insert(number, port);
        Ok(cable)
    }

    /// Starts board `number` in QEMU, with these bytes in its settings page.
    pub fn start_board(&self, model: &'static Model, number: u8, image: &[u8]) -> Result<Board> {
        Ok(Board::start_with_page(model, number, Network::Cable(self.plug(number)?), image))
    }

    /// Cuts the cable of board `number`, disturbs it, or repairs it.
    pub fn set_cable(&self, number: u8, conditions: Conditions) -> Result<()> {
        self.switch.set(*self.ports().get(&number).ok_or("that board has no cable")?, conditions);
        Ok(())
    }

    /// The address that board `number` leases.
    pub fn address_of(&self, number: u8) -> Ipv4Addr {
        self.gateway.address_of(number)
    }

    /// The DNS port of board `number`.
    pub fn dns_of(&self, number: u8) -> SocketAddr {
        (self.address_of(number), BOARD_DNS).into()
    }

    fn ports(&self) -> MutexGuard<'_, BTreeMap<u8, Port>> {
        self.ports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Cluster {
    /// Its router. Panics if the builder has added none.
    #[track_caller]
    pub fn router(&self) -> &Router {
        self.router.as_ref().expect("add `router()` to the builder")
    }

    /// Starts a board in QEMU, and does not wait for it. It runs until the test drops it.
    pub fn add_board(&self, model: &'static Model, name: &str) -> Result<Board> {
        match self.plan.origin {
            Origin::Test => self.add_board_with_settings(model, self.board_settings(name)),
            Origin::ClusterCreate | Origin::Setup => self.add_board_with_flags(model, name, &[]),
        }
    }

    /// Like [`Cluster::add_board`] in a secure cluster, with more `flags` for `device provision`.
    pub fn add_board_with_flags(&self, model: &'static Model, name: &str, flags: &[&str]) -> Result<Board> {
        let host = self.next_host();
        if let Some(router) = &self.router {
            return router.start_board(model, host, &self.provision(name, flags)?);
        }
        let advertise = format!("-advertise={}:{}", self.connect(host)?, self.network.ports.serf_lan);
        let image = self.provision(name, &[flags, &[&advertise]].concat())?;
        Ok(Board::start_with_page(model, host, Network::Forward(Forward::new(&self.network, host)), &image))
    }

    /// Like [`Cluster::add_board`] in a plain cluster, with changed [`Cluster::board_settings`].
    pub fn add_board_with_settings(&self, model: &'static Model, mut settings: Settings<'_>) -> Result<Board> {
        let host = self.next_host();
        if let Some(router) = &self.router {
            return Ok(Board::start_model(model, host, Network::Cable(router.plug(host)?), &settings));
        }
        settings.advertise = Some((v4(self.connect(host)?).octets(), self.network.ports.serf_lan));
        Ok(Board::start_model(model, host, Network::Forward(Forward::new(&self.network, host)), &settings))
    }

    /// The settings with which a board joins a plain cluster. Its seeds are the first servers.
    pub fn board_settings<'a>(&'a self, name: &'a str) -> Settings<'a> {
        let mut settings = Settings { node_name: name, ..Settings::default() };
        settings.seeds.extend(self.seeds.iter().map(String::as_str).take(settings.seeds.capacity()));
        if self.plan.settings["encrypt"] == KEY {
            settings.keys.extend([KEY_BYTES.as_slice()]);
        }
        settings
    }

    /// Runs `device provision -cluster` with more `flags` for the board `name`. Returns the image, which is also in the
    /// file `NAME.img`.
    pub fn provision(&self, name: &str, flags: &[&str]) -> Result<Vec<u8>> {
        let file = format!("{name}.img");
        self.run(&[&["device", "provision", "-cluster=cluster", &format!("-out={file}")], flags, &[name]].concat())?;
        Ok(fs::read(self.path(&file))?)
    }

    /// The address under which the cluster knows one of its boards.
    pub fn address_of(&self, board: &Board) -> Ipv4Addr {
        let behind_router = self.router.as_ref().map(|router| router.address_of(board.number()));
        behind_router.unwrap_or_else(|| v4(self.advertised(board.number())))
    }

    /// The DNS port of one of its boards.
    pub fn dns_of(&self, board: &Board) -> SocketAddr {
        let behind_router = self.router.as_ref().map(|router| router.dns_of(board.number()));
        behind_router.unwrap_or((self.network.address(board.number()), self.network.ports.dns).into())
    }
}

fn v4(address: IpAddr) -> Ipv4Addr {
    let IpAddr::V4(address) = address else { unreachable!("loopback networks are 127.0.0.0/8") };
    address
}
