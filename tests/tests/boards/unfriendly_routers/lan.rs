//! The boards' network: its router, and a machine with dnsmasq for DHCP and DNS.

use std::{fs, net::Ipv4Addr, ops::RangeInclusive};

use agent_tests::{
    Result,
    nat::{GATEWAY, Nat, public},
};

use super::{
    machine::Machine,
    name_servers::{Mock, NameServer},
};

/// The address of Lictor's server.
pub const SERVER: Ipv4Addr = public(100);
/// Its name in the internet.
pub const NAME: &str = "boards.example.com";
/// The domain in which it is also `pi`.
pub const DOMAIN: &str = "home.example";

/// The host number of the machine with dnsmasq. The other DNS servers have the next three.
const SERVICES: u8 = 2;
/// The host numbers of the router. It only has the second one in case a lease lists two routers.
pub const ROUTER: u8 = GATEWAY.octets()[3];
pub const SECOND_ROUTER: u8 = 253;

const DNSMASQ: &str = "dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --bind-interfaces";

/// What the DHCP server hands out, and what DNS answers.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The third byte of the addresses in 192.168.0.0/16.
    pub subnet: u8,
    /// The host numbers of leases.
    pub pool: RangeInclusive<u8>,
    /// How long a lease lasts, in dnsmasq's notation.
    pub lease_time: &'static str,
    /// Whether dnsmasq refuses a lease that it does not know. Otherwise it ignores such a request.
    pub is_authoritative: bool,
    /// Host numbers.
    pub routers: Vec<u8>,
    pub name_servers: Vec<NameServer>,
    /// One more value of `--dhcp-option`.
    pub option: Option<String>,
    /// The host name in the boards' settings.
    pub seed: &'static str,
    /// The addresses of [`NAME`]. dnsmasq rotates them.
    pub addresses: Vec<Ipv4Addr>,
}

impl Plan {
    /// A network in which everything works.
    pub fn friendly() -> Self {
        Plan {
            subnet: 1,
            pool: 50..=99,
            lease_time: "12h",
            is_authoritative: true,
            routers: vec![ROUTER],
            name_servers: vec![NameServer::Good],
            option: None,
            seed: NAME,
            addresses: vec![SERVER],
        }
    }

    pub fn address(&self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(192, 168, self.subnet, host)
    }

    /// Whether a lease can have this address.
    pub fn leases(&self, address: Ipv4Addr) -> bool {
        (self.address(*self.pool.start())..=self.address(*self.pool.end())).contains(&address)
    }

    fn list(&self, hosts: impl Iterator<Item = u8>) -> String {
        hosts.map(|host| self.address(host).to_string()).collect::<Vec<_>>().join(",")
    }

    /// The host number of each DNS server.
    fn name_server_hosts(&self) -> impl Iterator<Item = u8> {
        let places = self.name_servers.iter().zip(SERVICES + 1..);
        places.map(|(server, host)| if *server == NameServer::Good { SERVICES } else { host })
    }
}

pub struct Lan<'a> {
    pub nat: &'a Nat,
    pub plan: Plan,
    mocks: Vec<Mock>,
    pub services: Machine,
}

impl<'a> Lan<'a> {
    /// Starts the network with DHCP and DNS.
    pub fn start(nat: &'a Nat, plan: Plan) -> Result<Self> {
        nat.route_between_sites(SERVER)?;
        let mut lan = Lan { nat, plan, mocks: Vec::new(), services: Machine::new(nat, SERVICES)? };
        lan.start_all()?;
        Ok(lan)
    }

    /// Replaces the router and its services with ones that have other MAC addresses and no leases. The boards are behind a
    /// switch, so their links stay up.
    pub fn replace_router(&mut self, plan: Plan) -> Result<()> {
        self.plan = plan;
        self.mocks.clear();
        self.stop_dhcp();
        self.nat.router.shell("ip link set lan address 02:00:00:00:02:01")?;
        self.services.run("ip link set lan address 02:00:00:00:02:02; rm leases")?;
        self.start_all()
    }

    /// Starts the DHCP server with the current plan. It keeps its leases.
    pub fn start_dhcp(&mut self) -> Result<()> {
        let plan = &self.plan;
        let pool = plan.list([*plan.pool.start(), *plan.pool.end()].into_iter());
        let mut options = vec![
            format!("--dhcp-leasefile={}", self.services.path("leases").display()),
            format!("--dhcp-range={pool},{}", plan.lease_time),
            format!("--dhcp-option=option:router,{}", plan.list(plan.routers.iter().copied())),
            format!("--dhcp-option=option:dns-server,{}", plan.list(plan.name_server_hosts())),
        ];
        options.extend(plan.option.iter().map(|option| format!("--dhcp-option={option}")));
        options.extend(plan.is_authoritative.then(|| "--dhcp-authoritative".to_owned()));
        let dnsmasq = format!("{DNSMASQ} --port=0 --interface=lan --no-ping {}", options.join(" "));
        self.services.start("dhcp", &dnsmasq, "IP range")
    }

    pub fn stop_dhcp(&mut self) {
        self.services.stop("dhcp");
    }

    /// Starts the [good](NameServer::Good) DNS server.
    pub fn start_dns(&mut self) -> Result<()> {
        let records = self.plan.addresses.iter().map(|address| format!("--host-record={NAME},{address}"));
        let dnsmasq = format!(
            "{DNSMASQ} --listen-address={} --local=/#/ --host-record=pi.{DOMAIN},{SERVER} {}",
            self.plan.address(SERVICES),
            records.collect::<Vec<_>>().join(" ")
        );
        self.services.start("dns", &dnsmasq, "cleared cache")
    }

    pub fn stop_dns(&mut self) {
        self.services.stop("dns");
    }

    /// Makes the router drop the packets that match an expression of nftables.
    pub fn block(&self, packets: &str) -> Result<()> {
        let chain = "chain blocked { type filter hook forward priority -10; }";
        self.nat
            .router
            .shell(&format!("nft 'table ip faults {{ {chain}; }}'; nft add rule faults blocked {packets} drop"))?;
        Ok(())
    }

    pub fn unblock(&self) -> Result<()> {
        self.nat.router.shell("nft delete table ip faults").map(drop)
    }

    pub fn ping(&self, address: Ipv4Addr) -> Result<()> {
        self.services.run(&format!("ping -c 1 -w 10 {address}")).map(drop)
    }

    /// The address of the lease that has this host name.
    pub fn lease_of(&self, name: &str) -> Result<Ipv4Addr> {
        let leases = fs::read_to_string(self.services.path("leases"))?;
        // A line has the end of the lease, the MAC address, the IP address and the name.
        let line = leases.lines().find(|line| line.split(' ').nth(3) == Some(name));
        let address = line.and_then(|line| line.split(' ').nth(2));
        Ok(address.ok_or_else(|| format!("no lease has the name {name}: {leases}"))?.parse()?)
    }

    fn start_all(&mut self) -> Result<()> {
        let [router, second, services] = [ROUTER, SECOND_ROUTER, SERVICES].map(|host| self.plan.address(host));
        self.nat.router.shell(&format!(
            "ip -4 address flush dev lan; ip address add {router}/24 dev lan; ip address add {second}/24 dev lan"
        ))?;
        self.services.run(&format!("ip -4 address flush dev lan; ip address add {services}/24 dev lan"))?;
        for (server, host) in self.plan.name_servers.iter().zip(self.plan.name_server_hosts()) {
            self.mocks.extend(server.start(&self.services, self.plan.address(host), services)?);
        }
        self.start_dns()?;
        self.start_dhcp()
    }
}
