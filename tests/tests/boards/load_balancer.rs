//! Remote boards behind NAT reach three servers through HAProxy, with the settings of the manual.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, TcpStream},
    process::Command,
    time::Duration,
};

use agent_tests::{
    Result,
    cli::{has, output},
    cluster::{Agent, Cluster},
    dns,
    http::{list, text},
    nat::{self, BOARD_PORT, Nat, TIMEOUT, private, public},
    pages::blocks,
    peers::root,
    process::Process,
    qemu::{Board, LM3S6965EVB},
    receiver::Receiver,
    wait,
};
use serde_json::json;

/// A silent board is critical 70 s after its last heartbeat, or after an election.
const PAST_DEADLINE: Duration = Duration::from_secs(100);
const BALANCER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 99);
const HOSTS: [u8; 2] = [10, 11];

/// What happens to a server that has a board.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    Partition,
    /// A follower receives Raft's messages, but its own connections to port 8300 are dropped.
    BlockedCalls,
    /// Only its kernel still answers.
    Hang,
}

#[test]
fn boards_leave_a_server_without_a_leader_with_source() -> Result<()> {
    in_datacenter("source", Failure::Partition)
}

#[test]
fn boards_leave_a_server_that_cannot_call_its_leader_with_leastconn() -> Result<()> {
    in_datacenter("leastconn", Failure::BlockedCalls)
}

#[test]
fn boards_leave_a_hung_server_with_roundrobin() -> Result<()> {
    in_datacenter("roundrobin", Failure::Hang)
}

#[test]
fn boards_leave_a_hung_server_with_source() -> Result<()> {
    in_datacenter("source", Failure::Hang)
}

fn in_datacenter(method: &str, failure: Failure) -> Result<()> {
    LM3S6965EVB.firmware();
    nat::in_datacenter(|nat| fail_a_server(nat, method, failure))
}

fn fail_a_server(nat: &Nat, method: &str, failure: Failure) -> Result<()> {
    let mut cluster = nat::cluster_with_addresses(1).servers(3).alerts("2s").start()?;
    let addresses = [1, 2, 3].map(|host| cluster.network.address(host));
    let _balancer = start_balancer(&cluster, method, addresses)?;
    nat.forward(public(1), BALANCER.into())?;
    let _boards = HOSTS.into_iter().map(|host| start_board(nat, &cluster, host)).collect::<Result<Vec<_>>>()?;
    wait::until("all boards in DNS", TIMEOUT, || cluster.servers.iter().try_for_each(resolves))?;

    let connections =
        output(Command::new("ss").args(["-Htn", "state", "established", &format!("sport = :{BOARD_PORT}")]))?;
    let has_board = |address: &IpAddr| connections.contains(&format!("{address}:{BOARD_PORT}"));
    let leader = cluster.servers[cluster.leader()?].rpc();
    let can_fail = |address: &IpAddr| failure != Failure::BlockedCalls || *address != leader.ip();
    let lost = addresses.iter().position(|it| has_board(it) && can_fail(it)).ok_or("no such server has a board")?;
    let (address, other, third) = (addresses[lost], (lost + 1) % 3, (lost + 2) % 3);
    let peers = format!("{{ {}, {} }}", addresses[other], addresses[third]);
    let outgoing = format!("ip saddr {address} ip daddr {peers}");
    match failure {
        Failure::Partition => filter(&format!("{outgoing} drop; ip saddr {peers} ip daddr {address} drop;"))?,
        Failure::BlockedCalls => filter(&format!("{outgoing} tcp dport {} drop;", leader.port()))?,
        Failure::Hang => cluster.servers[lost].pause()?,
    }
    wait::until("an answer of the others", TIMEOUT, || resolves(&cluster.servers[other]))?;
    wait::holds("all boards in DNS", PAST_DEADLINE, || resolves(&cluster.servers[other]))?;
    let name = &cluster.servers[lost].name;
    wait::until("an alert for the server", TIMEOUT, || has_alert(&cluster.receiver, name))?;
    if failure == Failure::BlockedCalls {
        has(&cluster.servers[other].cli().run("status")?, &format!("{name}: its board port is closed"))?;
    }

    if failure == Failure::Hang {
        cluster.servers[lost].resume()?;
    } else {
        wait::check(TcpStream::connect((address, BOARD_PORT)).is_err(), || "the port is open".into())?;
        output(Command::new("nft").arg("delete table ip cut"))?;
    }
    wait::until("the port to open again", TIMEOUT, || Ok(TcpStream::connect((address, BOARD_PORT))?))?;
    let log = cluster.servers[other].log();
    let has_logged_checks = log.contains("handshake not finished") || log.contains("unknown version");
    wait::check(!has_logged_checks, || format!("the balancer's checks are logged: {log}"))
}

fn filter(rules: &str) -> Result<()> {
    let table = format!("table ip cut {{ chain cut {{ type filter hook input priority 0; {rules} }}; }}");
    output(Command::new("nft").arg(table)).map(drop)
}

fn has_alert(receiver: &Receiver, node: &str) -> Result<()> {
    let messages = receiver.messages();
    let mut alerts = messages.iter().flat_map(|message| list(&message["alerts"]));
    wait::check(alerts.any(|alert| text(alert, "node") == node), || format!("{messages:?}"))
}

fn start_balancer(cluster: &Cluster, method: &str, servers: [IpAddr; 3]) -> Result<Process> {
    let page = fs::read_to_string(root().join("docs/remote-boards.md"))?;
    let block = blocks(&page).into_iter().find(|block| block.language.as_deref() == Some("haproxy"));
    let mut config = block.ok_or("the manual has no settings for HAProxy")?.text;
    let own = (1..).zip(servers).map(|(number, address)| (format!("10.0.0.{number}:"), format!("{address}:")));
    let changes = [("bind :", format!("bind {BALANCER}:")), ("balance roundrobin", format!("balance {method}"))];
    for (printed, used) in own.chain(changes.map(|(printed, used)| (printed.to_owned(), used))) {
        wait::check(config.contains(&printed), || format!("the manual lacks {printed:?}"))?;
        config = config.replace(&printed, &used);
    }
    fs::write(cluster.path("haproxy.cfg"), config)?;
    let mut haproxy = Command::new("/usr/sbin/haproxy");
    haproxy.args(["-db", "-n", "100", "-f"]).arg(cluster.path("haproxy.cfg"));
    let mut process = Process::start("haproxy", haproxy, &cluster.path("haproxy.log"))?;
    wait::until("HAProxy to listen", TIMEOUT, || {
        process.check_running()?;
        Ok(TcpStream::connect((BALANCER, BOARD_PORT))?)
    })?;
    Ok(process)
}

fn start_board(nat: &Nat, cluster: &Cluster, host: u8) -> Result<Board> {
    let image = nat::provision(cluster, host, json!({"name": format!("board-{host}")}), &[])?;
    nat::start_board(&nat.lan, &LM3S6965EVB, host, &image)
}

fn resolves(server: &Agent) -> Result<()> {
    dns::resolves(server.dns(), "thermo.service.consul", &HOSTS.map(private))
}
