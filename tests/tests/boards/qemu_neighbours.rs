//! Hosts in a board's own network that are switched off. The gateway never asks for a board's MAC address, like a router
//! that keeps its ARP entries, so a board that forgets its router has to ask itself.

use std::{
    cell::Cell,
    fs,
    net::{Ipv4Addr, TcpListener},
    time::Duration,
};

use agent_tests::{
    Result,
    cluster::Cluster,
    qemu::{LM3S6965EVB, MPS2_AN386, RISCV32_VIRT},
    wait,
};
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(90);
/// A board forgets a neighbour after a minute.
const FORGOTTEN: Duration = Duration::from_secs(65);
/// The boards that run checks.
const CHECKERS: [&str; 2] = ["remote", "member"];

#[test]
fn dead_neighbours_cost_only_their_own_checks() -> Result<()> {
    let cluster = Cluster::secure().router().start()?;
    let router = cluster.router();
    router.gateway.set_lease(Duration::from_secs(3600));
    // The printer is a member too. The two scanners are never on.
    let [printer, first_scanner, second_scanner] = [3, 8, 9].map(|number| router.address_of(number));
    let check =
        |id: &str, host: Ipv4Addr| json!({ "id": id, "name": id, "tcp": format!("{host}:8301"), "interval": "2s" });
    let listener = TcpListener::bind((cluster.network.address(2), 0))?;
    listener.set_nonblocking(true)?;
    let server = listener.local_addr()?.to_string();
    let healthy = json!({ "id": "healthy", "name": "healthy", "tcp": server, "interval": "1s" });
    let checks = [check("printer", printer), check("first", first_scanner), check("second", second_scanner), healthy];
    let provision = |name: &str, flags: &[&str]| {
        let file = format!("{name}.json");
        fs::write(cluster.path(&file), json!({ "name": name, "checks": checks }).to_string())?;
        cluster.provision(&file, flags)
    };
    let _remote = router.start_board(&MPS2_AN386, 1, &provision("remote", &["-remote", "-heartbeat=10s"])?)?;
    let _member = router.start_board(&RISCV32_VIRT, 2, &provision("member", &[])?)?;
    let mut printer_board = router.start_board(&LM3S6965EVB, 3, &cluster.provision("printer", &[])?)?;

    let all_show =
        |check: &str, status: &str| CHECKERS.iter().try_for_each(|it| cluster.shows_check(it, check, status));
    let runs = Cell::new(0);
    let all_is_well = || {
        runs.set(runs.get() + listener.incoming().map_while(std::io::Result::ok).count());
        all_show("serfHealth", "passing")?;
        all_show("healthy", "passing")
    };
    wait::until("the printer", TIMEOUT, || all_show("printer", "passing"))?;
    wait::until("the healthy host", TIMEOUT, all_is_well)?;

    printer_board.power_off();
    wait::holds("health while the printer is still known", FORGOTTEN, all_is_well)?;
    router.switch.start_recording();
    runs.set(0);
    wait::holds("health after it is forgotten", FORGOTTEN, all_is_well)?;
    all_show("printer", "critical")?;
    println!("{} runs of the healthy check", runs.get());
    assert!(runs.get() >= 20, "the healthy check has run {} times", runs.get());
    // Each board asks twice in 30 s, so the recording has up to three such pairs.
    for scanner in [first_scanner, second_scanner] {
        let broadcasts = router.switch.count_arp_broadcasts(scanner);
        assert!((1..=6 * CHECKERS.len()).contains(&broadcasts), "{broadcasts} broadcasts for {scanner}");
    }

    printer_board.power_on();
    wait::until("the printer's return", TIMEOUT, || all_show("printer", "passing"))?;
    all_is_well()
}
