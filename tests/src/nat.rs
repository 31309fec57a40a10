//! Boards behind a Linux router with NAT, in network namespaces without a route to other networks.
//!
//! ```text
//! boards ── LAN ── router ── uplink ── port forward ── servers on loopback
//! 192.168.1.N      198.51.100.200      198.51.100.N
//! ```
//!
//! The LAN and the uplink are [`Switch`]es, to which the namespaces are connected by TAP devices. So a board's own TCP
//! stack talks to the server's, and loss and delay need no `netem`, which some kernels lack.
//!
//! Needs root, `/dev/net/tun`, and `ip`, `nft` and `unshare`.

use std::{
    fs::{self, File},
    net::{IpAddr, Ipv4Addr, UdpSocket},
    process::Command,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use serde_json::{Value, json};
use smoltcp::{
    phy::{Device as _, Medium, RxToken as _, TunTapInterface, TxToken as _},
    time::Instant,
};

use crate::{
    Result,
    cli::output,
    cluster::{Builder, Cluster},
    ether::{Conditions, Port, Switch},
    hosts,
    http::text,
    process::Process,
    qemu::{Board, Model, Network},
    subject::Program,
};

/// The router's address in the LAN, whose prefix has 24 bits.
pub const GATEWAY: Ipv4Addr = private(254);
/// The router's public address.
pub const SOURCE: Ipv4Addr = public(200);
/// The servers' port for boards, as in the manual. The datacenter is a namespace of its own, so it is free.
pub const BOARD_PORT: u16 = 8304;
/// For a heartbeat deadline, for several failed connections on a bad link, and for emulators on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(300);
/// Longest time that a frame waits for a TAP device.
const POLL_INTERVAL: Duration = Duration::from_millis(4);

/// The address of a host in the LAN.
pub const fn private(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 168, 1, host)
}

/// The address of a host on the uplink.
pub const fn public(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(198, 51, 100, host)
}

/// Runs `test` in the datacenter of a new [`Nat`]. Nothing can be downloaded there, so firmware must be built before.
pub fn in_datacenter(test: impl FnOnce(&Nat) -> Result<()> + Send) -> Result<()> {
    Program::Lictor.program()?;
    let nat = Nat::new(1)?;
    nat.datacenter.inside(|| test(&nat))
}

/// A secure cluster that tells its boards to call the [`BOARD_PORT`] of the first `count` [`public`] addresses.
pub fn cluster_with_addresses<'a>(count: u8) -> Builder<'a> {
    let addresses: Vec<String> = (1..=count).map(|host| format!("{}:{BOARD_PORT}", public(host))).collect();
    let settings = json!({"lictor": {"board_port": BOARD_PORT, "board_addresses": addresses}});
    Cluster::secure().settings(settings).timeout(TIMEOUT)
}

/// Returns the image of a remote board that is `host` in its LAN. `settings` have at least its name.
pub fn provision(cluster: &Cluster, host: u8, mut settings: Value, flags: &[&str]) -> Result<Vec<u8>> {
    settings["network"] = json!({"address": format!("{}/24", private(host)), "gateway": GATEWAY});
    let file = format!("{}.json", text(&settings, "name"));
    fs::write(cluster.path(&file), settings.to_string())?;
    cluster.provision(&file, &[&["-remote", "-heartbeat=10s"], flags].concat())
}

/// Starts board `number` in a LAN.
pub fn start_board(lan: &Switch, model: &'static Model, number: u8, image: &[u8]) -> Result<Board> {
    Ok(Board::start_with_page(model, number, Network::Cable(lan.plug()?.1), image))
}

/// A network namespace. It lasts while this value or a process in it does.
pub struct Namespace(Arc<File>);

impl Namespace {
    fn new() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let holder = hosts::hold("namespace", &["--net"], "ip link set lo up", folder.path(), hosts::LIFE)?;
        Namespace::of(&holder)
    }

    /// Returns that of a process.
    pub fn of(process: &Process) -> Result<Self> {
        Ok(Namespace(Arc::new(File::open(format!("/proc/{}/ns/net", process.id()))?)))
    }

    /// Runs `work` here. Its threads and processes stay here.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        hosts::inside(&self.0, work)
    }

    /// Runs a script here, and returns what it prints. All its commands must succeed.
    pub fn shell(&self, script: &str) -> Result<String> {
        self.inside(|| output(Command::new("sh").args(["-ec", script])))
    }

    /// Sets one of this namespace's kernel parameters below `net`.
    fn set(&self, parameter: &str, value: u64) -> Result<()> {
        self.inside(|| Ok(fs::write(format!("/proc/sys/net/{parameter}"), value.to_string())?))
    }

    /// Makes it forward from `lan` to `wan`, with NAT.
    fn be_router(&self) -> Result<()> {
        self.shell(
            "nft 'table ip router {
                counter connections {}
                chain firewall { type filter hook forward priority 0; ct state invalid drop; iifname wan ct state new drop; }
                chain own { type filter hook input priority 0; policy drop; }
                chain source { type nat hook postrouting priority 100; oifname wan counter name connections masquerade; }
            }'",
        )?;
        self.set("ipv4/ip_forward", 1)?;
        // Otherwise, a board's next segment would restore a forgotten mapping.
        self.set("netfilter/nf_conntrack_tcp_loose", 0)
    }

    /// Connects a new interface to `switch`.
    pub fn plug(&self, name: &'static str, address: Ipv4Addr, switch: &Switch) -> Result<Port> {
        let mac = mac(address);
        self.shell(&format!(
            "ip tuntap add {name} mode tap; ip link set {name} address {mac} up; ip address add {address}/24 dev {name}"
        ))?;
        let ((port, cable), owner, (tell, opened)) = (switch.plug()?, Arc::downgrade(&self.0), mpsc::channel());
        cable.set_read_timeout(Some(POLL_INTERVAL))?;
        let relay = move || {
            // It cannot be moved between threads.
            let mut tap = match TunTapInterface::new(name, Medium::Ethernet) {
                Ok(tap) => tap,
                Err(error) => return tell.send(Err(error)),
            };
            tell.send(Ok(()))?;
            while owner.strong_count() > 0 {
                pass_frames(&mut tap, &cable);
            }
            Ok(())
        };
        self.inside(|| Ok(thread::spawn(relay)))?;
        opened.recv()??;
        Ok(port)
    }
}

/// The router, and the networks on both sides. It silently drops all that boards have not begun.
pub struct Nat {
    /// Where the servers run, and whatever talks to them directly.
    pub datacenter: Namespace,
    /// The boards' network. It has no DHCP.
    pub lan: Switch,
    /// The router, with the interfaces `lan` and `wan`, and the nftables table `router`.
    pub router: Namespace,
    uplink: Switch,
    uplink_ports: [Port; 2],
}

/// One more LAN with the same private addresses, behind a router of its own.
pub struct Branch {
    /// The boards' network. It has no DHCP.
    pub lan: Switch,
    router: Namespace,
}

impl Branch {
    /// Drops all that passes its router, or no longer.
    pub fn set_cut(&self, is_cut: bool) -> Result<()> {
        let cut = "nft 'table ip outage { chain uplink { type filter hook forward priority 0; policy drop; }; }'";
        self.router.shell(if is_cut { cut } else { "nft delete table ip outage" }).map(drop)
    }
}

impl Nat {
    /// Sets the networks up. `seed` decides which frames a bad uplink loses.
    ///
    /// # Errors
    /// This process may not make namespaces, or a program is missing.
    pub fn new(seed: u64) -> Result<Self> {
        let (datacenter, router) = (Namespace::new()?, Namespace::new()?);
        let (lan, uplink, edge) = (Switch::new(seed), Switch::new(seed), public(254));
        router.plug("lan", GATEWAY, &lan)?;
        let uplink_ports = [router.plug("wan", SOURCE, &uplink)?, datacenter.plug("wan", edge, &uplink)?];
        // Like a cellular link, the uplink needs no ARP.
        datacenter.shell(&format!(
            "ip neighbour add {SOURCE} lladdr {} dev wan
             nft 'table ip edge {{ chain ports {{ type nat hook prerouting priority -100; }}; }}'",
            mac(SOURCE)
        ))?;
        datacenter.set("ipv4/conf/wan/route_localnet", 1)?;
        router.be_router()?;
        Ok(Nat { datacenter, lan, router, uplink, uplink_ports })
    }

    /// Forwards the TCP ports of a [`public`] address to a loopback address in the datacenter.
    pub fn forward(&self, from: Ipv4Addr, to: IpAddr) -> Result<()> {
        self.router.shell(&format!("ip neighbour add {from} lladdr {} dev wan", mac(public(254))))?;
        self.datacenter
            .shell(&format!("nft add rule edge ports ip daddr {from} ip protocol tcp dnat to {to}"))
            .map(drop)
    }

    /// Gives the datacenter the address `server`, and a route to all of 192.168.0.0/16, as a VPN does. Boards can then gossip. Only
    /// connections to the [`BOARD_PORT`] still have NAT, but the firewall tracks all.
    pub fn route_between_sites(&self, server: Ipv4Addr) -> Result<()> {
        self.datacenter.shell(&format!(
            "ip address add {server}/24 dev wan; ip route add 192.168.0.0/16 via {SOURCE} src {server}"
        ))?;
        let rules = format!(
            "nft insert rule router firewall ct state new accept
             nft insert rule router source meta l4proto udp accept
             nft insert rule router source tcp dport != {BOARD_PORT} accept"
        );
        self.router.shell(&rules).map(drop)
    }

    /// Adds a router with the public address `source`. It reaches `server`, which must be [forwarded](Nat::forward).
    pub fn branch(&self, source: Ipv4Addr, server: Ipv4Addr) -> Result<Branch> {
        let router = Namespace::new()?;
        let lan = Switch::new(0);
        router.plug("lan", GATEWAY, &lan)?;
        router.plug("wan", source, &self.uplink)?;
        router.shell(&format!("ip neighbour add {server} lladdr {} dev wan", mac(public(254))))?;
        self.datacenter.shell(&format!("ip neighbour add {source} lladdr {} dev wan", mac(source)))?;
        router.be_router()?;
        Ok(Branch { lan, router })
    }

    /// Adds a Linux machine to the LAN.
    pub fn machine(&self, address: Ipv4Addr) -> Result<Namespace> {
        let machine = Namespace::new()?;
        machine.plug("lan", address, &self.lan)?;
        machine.shell(&format!("ip route add default via {GATEWAY}"))?;
        Ok(machine)
    }

    /// Drops all that boards send, except to this TCP port.
    pub fn allow_only(&self, port: u16) -> Result<()> {
        let rule = "nft add rule router firewall iifname lan";
        self.router.shell(&format!("{rule} tcp dport {port} accept; {rule} drop")).map(drop)
    }

    /// Forgets each mapping that is idle for this long after its next packet.
    pub fn forget_after(&self, idle: Duration) -> Result<()> {
        self.router.set("netfilter/nf_conntrack_tcp_timeout_established", idle.as_secs())
    }

    /// Sets the conditions of the uplink, for each direction.
    pub fn set_uplink(&self, conditions: Conditions) {
        self.uplink_ports.iter().for_each(|port| self.uplink.set(*port, conditions));
    }

    /// The number of mappings that the router has made so far, for any protocol.
    pub fn mappings(&self) -> Result<u64> {
        let listed = self.router.shell("nft list counter router connections")?;
        Ok(listed.split_whitespace().skip_while(|word| *word != "packets").nth(1).ok_or("no counter")?.parse()?)
    }
}

fn mac(address: Ipv4Addr) -> String {
    format!("02:00:00:00:01:{:02x}", address.octets()[3])
}

/// Passes waiting frames from `tap` to `cable`, and waits for one in the other direction.
fn pass_frames(tap: &mut TunTapInterface, cable: &UdpSocket) {
    while let Some((frame, _)) = tap.receive(Instant::ZERO) {
        // The switch may be gone.
        let _ = frame.consume(|frame| cable.send(frame));
    }
    let mut frame = [0; 2048];
    if let (Ok(len @ 1..), Some(room)) = (cable.recv(&mut frame), tap.transmit(Instant::ZERO)) {
        room.consume(len, |room| room.copy_from_slice(&frame[..len]));
    }
}
