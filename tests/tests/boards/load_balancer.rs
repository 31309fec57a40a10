//! Remote boards behind NAT reach three servers through HAProxy, with the settings of the manual.

use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream},
    process::Command,
    time::Duration,
};

use agent_tests::{
    Result,
    c_device::run,
    cluster::{Agent, Cluster},
    dns::{self, Record, RecordType},
    http::{list, text},
    nat::{GATEWAY, Nat, private, public},
    pages::blocks,
    peers::root,
    process::Process,
    qemu::{Board, LM3S6965EVB, Network},
    receiver::Receiver,
    subject::Program,
    wait,
};
use rustix::process::Signal;
use serde_json::json;

/// For an emulator on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);
/// A silent board is critical 70 s after its last heartbeat, or after an election.
const PAST_DEADLINE: Duration = Duration::from_secs(100);
/// That of the manual. The datacenter is a namespace of its own, so it is free.
const BOARD_PORT: u16 = 8304;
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
fn boards_leave_a_server_without_a_leader_with_source() {
    in_datacenter("source", Failure::Partition);
}

#[test]
fn boards_leave_a_server_that_cannot_call_its_leader_with_leastconn() {
    in_datacenter("leastconn", Failure::BlockedCalls);
}

#[test]
fn boards_leave_a_hung_server_with_roundrobin() {
    in_datacenter("roundrobin", Failure::Hang);
}

#[test]
fn boards_leave_a_hung_server_with_source() {
    in_datacenter("source", Failure::Hang);
}

/// Nothing can be downloaded there, so all programs are built before.
fn in_datacenter(method: &str, failure: Failure) {
    Program::Lictor.program().unwrap();
    LM3S6965EVB.firmware();
    let nat = Nat::new(1).unwrap();
    nat.datacenter.inside(|| fail_a_server(&nat, method, failure)).unwrap();
}

fn fail_a_server(nat: &Nat, method: &str, failure: Failure) -> Result<()> {
    let receiver = Receiver::start()?;
    let lictor = json!({
        "board_port": BOARD_PORT,
        "board_addresses": [format!("{}:{BOARD_PORT}", public(1))],
        "notify": {"url": receiver.url("/"), "after": "2s"},
    });
    let mut cluster = Cluster::secure().servers(3).settings(json!({"lictor": lictor})).start()?;
    let addresses = [1, 2, 3].map(|host| cluster.network.address(host));
    let _balancer = start_balancer(&cluster, method, addresses)?;
    nat.forward(public(1), BALANCER.into())?;
    let _boards = HOSTS.into_iter().map(|host| start_board(nat, &cluster, host)).collect::<Result<Vec<_>>>()?;
    wait::until("all boards in DNS", TIMEOUT, || cluster.servers.iter().try_for_each(resolves))?;

    let connections =
        run(Command::new("ss").args(["-Htn", "state", "established", &format!("sport = :{BOARD_PORT}")]))?;
    let has_board = |address: &IpAddr| connections.contains(&format!("{address}:{BOARD_PORT}"));
    let leader: SocketAddr = serde_json::from_value(cluster.get("/v1/status/leader")?)?;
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
    wait::until("an alert for the server", TIMEOUT, || has_alert(&receiver, name))?;
    if failure == Failure::BlockedCalls {
        let api = format!("-http-addr={}:{}", addresses[other], cluster.network.ports.http);
        let status = cluster.manage(&["status", &api])?;
        wait::check(status.contains(&format!("{name}: its board port is closed")), || status.clone())?;
    }

    if failure == Failure::Hang {
        cluster.servers[lost].resume()?;
    } else {
        wait::check(TcpStream::connect((address, BOARD_PORT)).is_err(), || "the port is open".into())?;
        run(Command::new("nft").arg("delete table ip cut"))?;
    }
    wait::until("the port to open again", TIMEOUT, || Ok(TcpStream::connect((address, BOARD_PORT))?))?;
    let log = cluster.servers[other].log();
    let has_logged_checks = log.contains("handshake not finished") || log.contains("unknown version");
    wait::check(!has_logged_checks, || format!("the balancer's checks are logged: {log}"))
}

fn filter(rules: &str) -> Result<()> {
    let table = format!("table ip cut {{ chain cut {{ type filter hook input priority 0; {rules} }}; }}");
    run(Command::new("nft").arg(table)).map(drop)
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
    let network = json!({"address": format!("{}/24", private(host)), "gateway": GATEWAY});
    let file = format!("board-{host}.json");
    fs::write(cluster.path(&file), json!({"name": format!("board-{host}"), "network": network}).to_string())?;
    let image = cluster.provision(&file, &["-remote", "-heartbeat=10s"])?;
    Ok(Board::start_with_page(&LM3S6965EVB, host, Network::Cable(nat.lan.plug()?.1), &image))
}

fn resolves(server: &Agent) -> Result<()> {
    let records = dns::ask(server.dns(), "thermo.service.consul", RecordType::A)?.records;
    let found: BTreeSet<Ipv4Addr> =
        records.into_iter().filter_map(|record| if let Record::A(ip) = record { Some(ip) } else { None }).collect();
    wait::check(found == HOSTS.map(private).into(), || format!("DNS has {found:?}"))
}
