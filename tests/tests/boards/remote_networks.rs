//! Remote boards behind a real NAT router: emulated ones, and the library for C with its port for Linux.

use std::{path::Path, process::Command, time::Duration};

use agent_tests::{
    Result,
    c_device::{Device, source},
    cli::{has, is_refused},
    cluster::Cluster,
    dns,
    ether::Conditions,
    http::{list, text},
    nat::{self, BOARD_PORT, Namespace, Nat, SOURCE, TIMEOUT, private, public},
    pico::{self, Pico},
    process::Process,
    qemu::{Board, LM3S6965EVB},
    releases::{Fault, Owner, faulty_firmware},
    wait,
};
use serde_json::json;

use super::c_library::compile;

/// A silent board is critical after its heartbeat interval of 10 s and another minute.
const DEADLINE: Duration = Duration::from_secs(70);

/// The name and the host number of a board.
type Host = (&'static str, u8);
const QEMU: Host = ("oven", 10);
const C: Host = ("kitchen", 11);
const PICO: Host = ("pico", 12);

/// A board in QEMU, and one in C.
struct Boards {
    qemu: Board,
    c: Device,
    _machine: Namespace,
}

/// Starts a cluster in the datacenter. Each server has a public address.
fn start_cluster(nat: &Nat, servers: u8) -> Result<Cluster> {
    let cluster = nat::cluster_with_addresses(servers).servers(servers).start()?;
    cluster.servers.iter().try_for_each(|server| nat.forward(public(server.host), server.address()))?;
    Ok(cluster)
}

/// Runs `test` with two healthy boards. `prepare` runs before they start, and returns their seeds. Without any, they get
/// the servers' `board_addresses`.
fn with_boards(
    servers: u8,
    prepare: impl FnOnce(&Nat, &Cluster) -> Result<Vec<String>> + Send,
    test: impl FnOnce(&Nat, &Cluster, &mut Boards) -> Result<()> + Send,
) -> Result<()> {
    LM3S6965EVB.firmware();
    let program = compile(&[source("trial.c"), source("trial_posix.c")], &["posix.c", "sockets.c"])?;
    nat::in_datacenter(|nat| {
        let cluster = start_cluster(nat, servers)?;
        let (seeds, machine) = (prepare(nat, &cluster)?, nat.machine(private(C.1))?);
        let launch = |input: &Path, log: &Path| {
            let mut trial = Command::new(program.path().join("program"));
            trial.arg(input).arg(private(C.1).to_string());
            machine.inside(|| Process::start("the trial", trial, log))
        };
        let c = Device::start(&launch, &provision(&cluster, C, &seeds, &["-watch-key=order"])?, &[])?;
        let qemu = nat::start_board(&nat.lan, &LM3S6965EVB, QEMU.1, &provision(&cluster, QEMU, &seeds, &[])?)?;
        wait::until("both boards in DNS", TIMEOUT, || resolves(&cluster, &[QEMU, C]))?;
        test(nat, &cluster, &mut Boards { qemu, c, _machine: machine })
    })
}

fn provision(cluster: &Cluster, (name, host): Host, seeds: &[String], flags: &[&str]) -> Result<Vec<u8>> {
    nat::provision(cluster, host, json!({"name": name, "seeds": seeds}), flags)
}

/// The public address of the first server's RPC port.
fn rpc_address(cluster: &Cluster) -> String {
    format!("{}:{}", public(1), cluster.network.ports.server)
}

/// Checks that DNS has exactly these boards, at their own addresses.
fn resolves(cluster: &Cluster, boards: &[Host]) -> Result<()> {
    let addresses: Vec<_> = boards.iter().map(|(_, host)| private(*host)).collect();
    dns::resolves(cluster.server().dns(), "thermo.service.consul", &addresses)
}

/// Makes the checks of both boards fail and recover. The one in C is told so by the key that it watches.
fn follows_checks(cluster: &Cluster, boards: &mut Boards) -> Result<()> {
    for (tenths, order, status) in [(452, "break", "critical"), (215, "pass", "passing")] {
        boards.qemu.set_sensor(tenths);
        cluster.request("PUT", "/v1/kv/order", order)?;
        wait::until(status, TIMEOUT, || {
            cluster.shows_check(QEMU.0, "temperature", status)?;
            cluster.shows_check(C.0, "sensor", status)
        })?;
    }
    wait::until("both boards in DNS", TIMEOUT, || resolves(cluster, &[QEMU, C]))
}

#[test]
fn two_boards_work_behind_one_nat() -> Result<()> {
    let prepare = |_: &Nat, cluster: &Cluster| Ok(vec![rpc_address(cluster)]);
    with_boards(1, prepare, |_, cluster, boards| {
        for (name, _) in [QEMU, C] {
            has(text(&cluster.node(name).check("serfHealth")?, "Notes"), &SOURCE.to_string())?;
        }
        follows_checks(cluster, boards)?;
        wait::until("a healthy cluster", TIMEOUT, || cluster.manage("status -check"))?;
        let members = cluster.get("/v1/agent/members")?;
        wait::check(list(&members).len() == 1, || members.to_string())
    })
}

#[test]
#[ignore = "it waits for a heartbeat deadline"]
fn one_outbound_port_is_enough_and_only_the_dead_board_turns_critical() -> Result<()> {
    let prepare = |nat: &Nat, cluster: &Cluster| {
        nat.allow_only(BOARD_PORT)?;
        // The firewall drops connections to the first one.
        Ok(vec![rpc_address(cluster), format!("{}:{BOARD_PORT}", public(1))])
    };
    with_boards(1, prepare, |nat, cluster, boards| {
        let broker = json!({"Node": "broker", "Address": "127.0.0.9", "Service": {"Service": "mqtt", "Port": 1883}});
        cluster.put("/v1/catalog/register", &broker)?;
        cluster.request("PUT", "/v1/kv/order", "find")?;
        boards.c.says("found once at 127.0.0.9:1883 (0)")?;
        follows_checks(cluster, boards)?;

        let before = (cluster.node(C.0).check("serfHealth")?, nat.mappings()?);
        boards.qemu.power_off();
        wait::until("the dead board to leave DNS", DEADLINE + Duration::from_secs(15), || resolves(cluster, &[C]))?;
        // The other one has kept its connection, and has caused no write.
        let after = (cluster.node(C.0).check("serfHealth")?, nat.mappings()?);
        wait::check(before == after, || format!("{before:?}, then {after:?}"))?;
        boards.qemu.power_on();
        wait::until("its return", TIMEOUT, || resolves(cluster, &[QEMU, C]))
    })
}

#[test]
#[ignore = "it waits for two heartbeat deadlines"]
fn boards_stay_healthy_if_the_nat_forgets_its_mappings_between_heartbeats() -> Result<()> {
    let prepare = |_: &Nat, _: &Cluster| Ok(Vec::new());
    with_boards(3, prepare, |nat, cluster, boards| {
        let before = nat.mappings()?;
        nat.forget_after(Duration::from_secs(4))?;
        wait::holds("both boards in DNS", DEADLINE * 2, || resolves(cluster, &[QEMU, C]))?;
        // Each board needs a new connection within each deadline, and at most one for each heartbeat.
        let made = nat.mappings()? - before;
        wait::check((4..=28).contains(&made), || format!("{made} new mappings"))?;
        has(&cluster.manage("status")?, "sooner than its heartbeat of 10 s")?;
        for _ in 0..3 {
            cluster.manage(&["device", "identify", QEMU.0])?;
        }
        follows_checks(cluster, boards)
    })
}

#[test]
#[ignore = "it waits for two heartbeat deadlines"]
fn boards_register_and_stay_healthy_with_30_percent_loss_and_600_ms_delay() -> Result<()> {
    let prepare = |nat: &Nat, _: &Cluster| {
        let delay = Duration::from_millis(600);
        nat.set_uplink(Conditions { loss_per_mille: 300, delay, ..Conditions::default() });
        Ok(Vec::new())
    };
    with_boards(1, prepare, |_, cluster, boards| {
        wait::holds("both boards in DNS", DEADLINE * 2, || resolves(cluster, &[QEMU, C]))?;
        follows_checks(cluster, boards)
    })
}

#[test]
#[ignore = "an emulated Pico takes minutes"]
fn an_ota_update_and_a_rollback_pass_through_the_nat() -> Result<()> {
    pico::install()?;
    let (firmware, owner) = (faulty_firmware(), Owner::new()?);
    nat::in_datacenter(|nat| {
        let cluster = start_cluster(nat, 1)?;
        nat.allow_only(BOARD_PORT)?;
        let image = provision(&cluster, PICO, &[], &[&owner.key_flag()])?;
        let _board = Pico::start_with_image(firmware, PICO.1, nat.lan.plug()?.1, &image)?;
        let runs = |release: &str| {
            wait::until(&format!("release {release}"), TIMEOUT, || {
                let running = cluster.node(PICO.0).meta("release")?;
                wait::check(running == release, || running)?;
                resolves(&cluster, &[PICO])
            })
        };
        let update = |number, fault| {
            let file = owner.sign_with(fault, number)?;
            cluster.manage(&["device", "update", "-watch=5s", &file.display().to_string()])
        };
        runs("0")?;
        update(1, Fault::None)?;
        runs("1")?;
        is_refused(update(2, Fault::Panics), "release 1 again")?;
        runs("1")
    })
}
