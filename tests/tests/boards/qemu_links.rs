//! An emulated board is among real agents, on links that fail. It recovers from each fault.

use std::{
    net::{TcpListener, UdpSocket},
    time::{Duration, Instant},
};

use agent_tests::{
    Result,
    cluster::{Cluster, Role, SETTLE_TIMEOUT, Status},
    ether::Conditions,
    http::{list, text},
    qemu::{Board, LM3S6965EVB},
    subject::Program,
    wait,
};
use serde_json::json;

const BOARD: &str = "board-links";
/// A board must be back this long after the end of a fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Length of every fault. In such a small pool, a real agent declares a silent member failed in half this time.
const FAULT_TIME: Duration = Duration::from_secs(12);

/// Two real servers and a board behind a switch and a router.
struct Site {
    cluster: Cluster,
    board: Board,
}

impl Site {
    fn start() -> Result<Self> {
        let first = json!({"leave_on_terminate": true, "autopilot": {"server_stabilization_time": "200ms"}});
        let builder = Cluster::plain().program(Program::Consul).encrypted().router();
        let cluster = builder.settings_of(|_, _| first.clone()).start()?;
        let site = Site { board: cluster.add_board(&LM3S6965EVB, BOARD)?, cluster };
        site.is_back("the start", Instant::now())?;
        Ok(site)
    }

    /// Waits until the running server sees the board alive, at its address, with its service and a passing check.
    fn is_back(&self, what: &str, since: Instant) -> Result<()> {
        let server = self.cluster.server();
        let address = self.cluster.address_of(&self.board).to_string();
        wait::until(&format!("the board after {what}"), RECOVERY_TIMEOUT.saturating_sub(since.elapsed()), || {
            server.sees(BOARD, Status::Alive)?;
            server.shows_check(BOARD, "serfHealth", "passing")?;
            server.shows_check(BOARD, "temperature", "passing")?;
            let row = server.shows_service(BOARD, "thermo")?;
            wait::check(text(&row, "Address") == address, || format!("{row} is not at {address}"))
        })?;
        println!("{what}: back after {:.1} s", since.elapsed().as_secs_f32());
        Ok(())
    }

    /// Sets the conditions in both directions for the length of a fault, and then restores the usual ones.
    fn disturb(&self, what: &str, conditions: Conditions) -> Result<()> {
        self.set_links(conditions)?;
        self.endure(FAULT_TIME)?;
        self.set_links(Conditions::default())?;
        self.is_back(what, Instant::now())
    }

    fn set_links(&self, conditions: Conditions) -> Result<()> {
        let router = self.cluster.router();
        router.switch.set(router.gateway.port(), conditions);
        router.set_cable(self.board.number(), conditions)
    }

    /// Lets the time of a fault pass, and checks that the board does not stop.
    fn endure(&self, time: Duration) -> Result<()> {
        wait::holds("a board that does not stop", time, || {
            let stopped = ["panic at", "fault at", "agent board-links up"].map(|text| self.board.count_logged(text));
            wait::check(stopped == [0, 0, 1], || self.board.log())
        })
    }
}

fn cable_out_and_back(site: &Site) -> Result<()> {
    site.cluster.router().set_cable(site.board.number(), Conditions { cut: true, ..Conditions::default() })?;
    site.cluster.node(BOARD).wait_for_status(Status::Failed)?;
    site.cluster.router().set_cable(site.board.number(), Conditions::default())?;
    site.is_back("a cut cable", Instant::now())
}

fn another_address(site: &Site) -> Result<()> {
    let old = site.cluster.address_of(&site.board);
    site.cluster.router().gateway.renumber(site.board.number(), 90);
    wait::check(site.cluster.address_of(&site.board) != old, || "the same address".into())?;
    // The board learns of its new address when it renews its lease.
    site.board.wait_for("another address", RECOVERY_TIMEOUT);
    site.is_back("another address", Instant::now())?;
    wait::check(site.board.count_logged("another address") == 1, || site.board.log())
}

fn another_router(site: &Site) -> Result<()> {
    site.cluster.router().gateway.set_router(125);
    let start = Instant::now();
    // The lease is renewed after half of its 20 s, and then it names the new router.
    site.endure(Duration::from_secs(12))?;
    site.is_back("another router", start)
}

/// Another machine uses the board's address and gets its traffic. The board logs that.
fn a_twin(site: &Site) -> Result<()> {
    let (_, cable) = site.cluster.router().switch.plug()?;
    let seen = site.board.lines();
    let address = site.cluster.address_of(&site.board).octets();
    announce(&cable, address)?;
    site.cluster.router().gateway.steal(true);
    site.board.wait_for_new(seen, "also uses our address", RECOVERY_TIMEOUT);
    site.endure(FAULT_TIME)?;
    site.cluster.router().gateway.steal(false);
    site.is_back("a twin", Instant::now())
}

/// A gratuitous ARP message from 02:00:00:00:00:77.
fn announce(cable: &UdpSocket, address: [u8; 4]) -> Result<()> {
    let twin = [2, 0, 0, 0, 0, 0x77];
    let head = [0, 1, 8, 0, 6, 4, 0, 1];
    let frame = [&[0xff; 6][..], &twin, &[8, 6], &head, &twin, &address, &[0; 6], &address].concat();
    cable.send(&frame)?;
    Ok(())
}

/// The old server is gone for good, and another one has the data.
fn other_servers(site: &mut Site) -> Result<()> {
    let mut second = site.cluster.start_agent(Program::Consul, Role::Server(1), &json!({"bootstrap_expect": 0}))?;
    second.ready()?;
    wait::until("two voters", SETTLE_TIMEOUT, || {
        let raft = second.http.get("/v1/operator/raft/configuration")?;
        let voters = list(&raft["Servers"]).iter().filter(|server| server["Voter"] == true).count();
        wait::check(voters == 2, || raft.to_string())
    })?;
    site.board.wait_for(&format!("member {} alive", second.name), SETTLE_TIMEOUT);
    site.cluster.servers[0].terminate()?;
    site.cluster.servers.push(second);
    site.is_back("other servers", Instant::now())
}

/// The only server in the board's settings is gone. After a power cut, the board starts with the members that it has
/// stored.
fn power_without_its_seed(site: &mut Site) -> Result<()> {
    let server = site.cluster.server();
    let address = server.ipv4();
    // The board stores the servers after its gossip keys, whose list ends with a zero. So these bytes are only found if
    // the server is the first one.
    let kept = [&[0][..], &address.octets(), &server.gossip().port().to_le_bytes()].concat();
    // The list alone is written only once an hour, but an event causes a write at once.
    server.cli().run("event -name=written")?;
    wait::until("the new server in flash", SETTLE_TIMEOUT, || {
        wait::check(site.board.flash().windows(kept.len()).any(|bytes| bytes == kept), || "it is not there".into())
    })?;
    site.board.power_off();
    // Listen at the address of the old server. A board that only had its settings would connect here first.
    let seed = TcpListener::bind(site.cluster.servers[0].gossip())?;
    seed.set_nonblocking(true)?;
    let seen = site.board.lines();
    site.board.power_on();
    site.board.wait_for_new(seen, &format!("member {} alive", server.name), RECOVERY_TIMEOUT);
    wait::check(seed.accept().is_err(), || "it asked the seed of its settings first".into())?;
    site.is_back("power without its seed", Instant::now())
}

#[test]
fn is_back_after_every_fault() -> Result<()> {
    let mut site = Site::start()?;
    cable_out_and_back(&site)?;
    let stack = site.board.stack_high_water();
    site.disturb("30 % loss", Conditions { loss_per_mille: 300, twice_per_mille: 50, ..Conditions::default() })?;
    let second = Duration::from_secs(1);
    site.disturb("2 s round trips", Conditions { delay: second, ..Conditions::default() })?;
    site.cluster.router().gateway.set_mtu(576);
    site.disturb("an MTU of 576", Conditions { mtu: 576, ..Conditions::default() })?;
    site.cluster.router().gateway.set_mtu(1500);
    another_router(&site)?;
    another_address(&site)?;
    a_twin(&site)?;
    other_servers(&mut site)?;
    // Faults must leave nothing on the stack. An interrupt may come at a deeper place than before.
    let grown = site.board.stack_high_water() - stack;
    wait::check(grown <= 256, || format!("the stack has grown by {grown} bytes since the first fault"))?;
    site.board.note_stack()?;
    power_without_its_seed(&mut site)
}
