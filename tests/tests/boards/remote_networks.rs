//! Remote boards behind a real NAT router: emulated ones, and the library for C with its port for Linux.

use std::{collections::BTreeSet, fs, net::Ipv4Addr, path::Path, process::Command, time::Duration};

use agent_tests::{
    Result,
    c_device::{Device, source},
    cluster::Cluster,
    dns::{self, Record, RecordType},
    ether::Conditions,
    http::{list, text},
    nat::{GATEWAY, Namespace, Nat, SOURCE, private, public},
    pico::{self, Pico},
    process::Process,
    qemu::{Board, LM3S6965EVB, Network},
    releases::{Fault, Owner, faulty_firmware},
    subject::Program,
    wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

use super::c_library::compile;

/// For several failed connections on a bad link, and for an emulator on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);
/// A silent board is critical after its heartbeat interval of 10 s and another minute.
const DEADLINE: Duration = Duration::from_secs(70);
/// The datacenter is a namespace of its own, so the port is free.
const BOARD_PORT: u16 = 8304;

/// The name and the host number of a board.
type Host = (&'static str, u8);
const QEMU: Host = ("oven", 10);
const C: Host = ("kitchen", 11);
const PICO: Host = ("pico", 12);

struct Site<'a> {
    nat: &'a Nat,
    cluster: Cluster,
}

/// A board in QEMU, and one in C.
struct Boards {
    qemu: Board,
    c: Device,
    _machine: Namespace,
}

/// Runs `test` in the datacenter. Nothing can be downloaded there, so all programs must be built before.
fn with_site(servers: u8, test: impl FnOnce(&mut Site<'_>) -> Result<()> + Send) {
    Program::Lictor.program().unwrap();
    let nat = Nat::new(1).unwrap();
    let run = || {
        let addresses: Vec<String> = (1..=servers).map(|host| format!("{}:{BOARD_PORT}", public(host))).collect();
        let settings = json!({"lictor": {"board_port": BOARD_PORT, "board_addresses": addresses}});
        let mut cluster = Cluster::secure().servers(servers).settings(settings).start()?;
        (1..=servers).try_for_each(|host| nat.forward(public(host), cluster.network.address(host)))?;
        test(&mut Site { nat: &nat, cluster })
    };
    nat.datacenter.inside(run).unwrap();
}

/// Like [`with_site`], with two healthy boards. `prepare` runs before they start, and returns their seeds. Without any,
/// they get the servers' `board_addresses`.
fn with_boards(
    servers: u8,
    prepare: impl FnOnce(&Site<'_>) -> Result<Vec<String>> + Send,
    test: impl FnOnce(&mut Site<'_>, &mut Boards) -> Result<()> + Send,
) {
    LM3S6965EVB.firmware();
    let program = compile(&[source("trial.c"), source("trial_posix.c")], &["posix.c", "sockets.c"]).unwrap();
    with_site(servers, |site| {
        let (seeds, machine) = (prepare(site)?, site.nat.machine(private(C.1))?);
        let launch = |input: &Path, log: &Path| {
            let mut trial = Command::new(program.path().join("program"));
            trial.arg(input).arg(private(C.1).to_string());
            machine.inside(|| Process::start("the trial", trial, log))
        };
        let c = Device::start(&launch, &site.provision(C, &seeds, &["-watch-key=order"])?, &[])?;
        let cable = Network::Cable(site.nat.lan.plug()?.1);
        let qemu = Board::start_with_page(&LM3S6965EVB, QEMU.1, cable, &site.provision(QEMU, &seeds, &[])?);
        wait::until("both boards in DNS", TIMEOUT, || site.resolves(&[QEMU, C]))?;
        test(site, &mut Boards { qemu, c, _machine: machine })
    });
}

impl Site<'_> {
    fn provision(&self, (name, host): Host, seeds: &[String], flags: &[&str]) -> Result<Vec<u8>> {
        let network = json!({"address": format!("{}/24", private(host)), "gateway": GATEWAY});
        let file = format!("{name}.json");
        fs::write(self.cluster.path(&file), json!({"name": name, "network": network, "seeds": seeds}).to_string())?;
        self.cluster.provision(&file, &[&["-remote", "-heartbeat=10s"], flags].concat())
    }

    /// The public address of the first server's RPC port.
    fn rpc_address(&self) -> String {
        format!("{}:{}", public(1), self.cluster.network.ports.server)
    }

    /// Checks that DNS has exactly these boards, at their own addresses.
    fn resolves(&self, boards: &[Host]) -> Result<()> {
        let records = dns::ask(self.cluster.servers[0].dns(), "thermo.service.consul", RecordType::A)?.records;
        let found: BTreeSet<Ipv4Addr> =
            records.into_iter().filter_map(|record| if let Record::A(ip) = record { Some(ip) } else { None }).collect();
        wait::check(found == boards.iter().map(|(_, host)| private(*host)).collect(), || format!("DNS has {found:?}"))
    }

    fn liveness(&self, (name, _): Host) -> Result<Value> {
        let checks = self.cluster.get(&format!("/v1/health/node/{name}"))?;
        Ok(list(&checks).iter().find(|check| check["CheckID"] == "serfHealth").ok_or("no serfHealth")?.clone())
    }

    /// Makes the checks of both boards fail and recover. The one in C is told so by the key that it watches.
    fn follows_checks(&self, boards: &mut Boards) -> Result<()> {
        for (tenths, order, status) in [(452, "break", "critical"), (215, "pass", "passing")] {
            boards.qemu.set_sensor(tenths);
            self.cluster.request("PUT", "/v1/kv/order", order)?;
            wait::until(status, TIMEOUT, || {
                self.cluster.shows_check(QEMU.0, "temperature", status)?;
                self.cluster.shows_check(C.0, "sensor", status)
            })?;
        }
        wait::until("both boards in DNS", TIMEOUT, || self.resolves(&[QEMU, C]))
    }

    fn stays_healthy(&self, span: Duration) -> Result<()> {
        wait::holds("both boards in DNS", span, || self.resolves(&[QEMU, C]))
    }
}

#[test]
fn two_boards_work_behind_one_nat() {
    let prepare = |site: &Site<'_>| Ok(vec![site.rpc_address()]);
    with_boards(1, prepare, |site, boards| {
        for board in [QEMU, C] {
            let check = site.liveness(board)?;
            wait::check(text(&check, "Notes").contains(&SOURCE.to_string()), || check.to_string())?;
        }
        site.follows_checks(boards)?;
        wait::until("a healthy cluster", TIMEOUT, || site.cluster.manage(&["status", "-check"]))?;
        let members = site.cluster.get("/v1/agent/members")?;
        wait::check(list(&members).len() == 1, || members.to_string())
    });
}

#[test]
#[ignore = "it waits for a heartbeat deadline"]
fn one_outbound_port_is_enough_and_only_the_dead_board_turns_critical() {
    let prepare = |site: &Site<'_>| {
        site.nat.allow_only(BOARD_PORT)?;
        // The firewall drops connections to the first one.
        Ok(vec![site.rpc_address(), format!("{}:{BOARD_PORT}", public(1))])
    };
    with_boards(1, prepare, |site, boards| {
        let broker = json!({"Node": "broker", "Address": "127.0.0.9", "Service": {"Service": "mqtt", "Port": 1883}});
        site.cluster.request("PUT", "/v1/catalog/register", &broker.to_string())?;
        site.cluster.request("PUT", "/v1/kv/order", "find")?;
        boards.c.says("found once at 127.0.0.9:1883 (0)")?;
        site.follows_checks(boards)?;

        let before = (site.liveness(C)?, site.nat.mappings()?);
        boards.qemu.power_off();
        wait::until("the dead board to leave DNS", DEADLINE + Duration::from_secs(15), || site.resolves(&[C]))?;
        // The other one has kept its connection, and has caused no write.
        let after = (site.liveness(C)?, site.nat.mappings()?);
        wait::check(before == after, || format!("{before:?}, then {after:?}"))?;
        boards.qemu.power_on();
        wait::until("its return", TIMEOUT, || site.resolves(&[QEMU, C]))
    });
}

#[test]
#[ignore = "it waits for two heartbeat deadlines"]
fn boards_stay_healthy_if_the_nat_forgets_its_mappings_between_heartbeats() {
    let prepare = |_: &Site<'_>| Ok(Vec::new());
    with_boards(3, prepare, |site, boards| {
        let before = site.nat.mappings()?;
        site.nat.forget_after(Duration::from_secs(4))?;
        site.stays_healthy(DEADLINE * 2)?;
        // Each board needs a new connection within each deadline, and at most one for each heartbeat.
        let made = site.nat.mappings()? - before;
        wait::check((4..=28).contains(&made), || format!("{made} new mappings"))?;
        let status = site.cluster.manage(&["status"])?;
        wait::check(status.contains("sooner than its heartbeat of 10 s"), || status.clone())?;
        for _ in 0..3 {
            site.cluster.manage(&["device", "identify", QEMU.0])?;
        }
        site.follows_checks(boards)
    });
}

#[test]
#[ignore = "it waits for two heartbeat deadlines"]
fn boards_register_and_stay_healthy_with_30_percent_loss_and_600_ms_delay() {
    let prepare = |site: &Site<'_>| {
        let delay = Duration::from_millis(600);
        site.nat.set_uplink(Conditions { loss_per_mille: 300, delay, ..Conditions::default() });
        Ok(Vec::new())
    };
    with_boards(1, prepare, |site, boards| {
        site.stays_healthy(DEADLINE * 2)?;
        site.follows_checks(boards)
    });
}

#[test]
#[ignore = "an emulated Pico takes minutes"]
fn an_ota_update_and_a_rollback_pass_through_the_nat() {
    pico::install().unwrap();
    let (firmware, owner) = (faulty_firmware(), Owner::new().unwrap());
    with_site(1, |site| {
        site.nat.allow_only(BOARD_PORT)?;
        let image = site.provision(PICO, &[], &[&format!("-update-key={}", BASE64_STANDARD.encode(owner.keys[0]))])?;
        let _board = Pico::start_with_image(firmware, PICO.1, site.nat.lan.plug()?.1, &image)?;
        let runs = |release: &str| {
            wait::until(&format!("release {release}"), TIMEOUT, || {
                let node = site.cluster.get(&format!("/v1/catalog/node/{}", PICO.0))?;
                wait::check(node["Node"]["Meta"]["release"] == release, || node.to_string())?;
                site.resolves(&[PICO])
            })
        };
        let update = |number, fault| {
            let file = owner.sign_with(fault, number)?;
            site.cluster.manage(&["device", "update", "-watch=5s", &file.display().to_string()])
        };
        runs("0")?;
        update(1, Fault::None)?;
        runs("1")?;
        let error = update(2, Fault::Panics).err().ok_or("the release was kept")?.to_string();
        wait::check(error.contains("release 1 again"), || error.clone())?;
        runs("1")
    });
}
