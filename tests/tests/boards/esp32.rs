//! The firmware of the ESP32 boards with a network, in the secure cluster. The radio is not emulated: see `tests/esp32/radio.py`.

mod crashes;

use std::{fs, time::Duration};

use agent_embedded::provision::Wifi;
use agent_tests::{
    Result,
    cli::{Outcome, has},
    cluster::{Cluster, Status},
    esp32::{self, Esp32, Model, Tools},
    ether::Conditions,
    firmware,
    hardware::{
        self, Emulated,
        ota::{NUMBER, Site, WIFI, place_of_fault, wait_for_answer},
    },
    http::text,
    pages::has_lines,
    releases::Fault,
    wait,
};

const NODE: &str = "esp-1";
/// The machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Waits until exactly `count` lines of the board's log contain `text`.
fn has_logged(board: &Esp32, text: &str, count: usize) -> Result<()> {
    wait::until(&format!("{count} lines with {text:?}"), TIMEOUT, || {
        let now = board.log.count(text);
        wait::check(now == count, || format!("there are {now}"))
    })
}

fn start_site() -> Result<Site> {
    Site::start(Cluster::secure().slow_boards(), NODE, &["temperature", "board", "pin"])
}

fn follows_its_access_point_and_is_updated_despite_a_power_cut(model: Model) -> Result<()> {
    let elf = firmware::built(model.name, &[]);
    let tools = Tools::install_or_skip()?;
    let site = start_site()?;
    let access_point = Wifi { password: "another horse", ..WIFI };
    let image = site.provision_on_wifi(&[])?;
    let mut board = Esp32::start(&tools, model, &[elf], access_point, NUMBER, site.cable()?, &image)?;
    board.log.wait_for("cannot join the Wi-Fi network: the password is wrong", TIMEOUT);
    board.set_password(WIFI.password)?;
    site.is_healthy_with(&[("release", "0"), ("secured_by", "channel")])?;
    site.cluster.sees(NODE, Status::Alive)?;
    site.is_found()?;
    let own_dns = site.cluster.router().dns_of(NUMBER);
    wait_for_answer(own_dns, &[site.address()], TIMEOUT)?;

    let seen = board.log.lines();
    board.set_access_point(false)?;
    board.log.wait_for_new(seen, "the Wi-Fi network is gone", TIMEOUT);
    board.log.wait_for_new(seen, "cannot join the Wi-Fi network: it is not in reach", TIMEOUT);
    board.set_access_point(true)?;
    board.log.wait_for_new(seen, "on the Wi-Fi network", TIMEOUT);
    wait_for_answer(own_dns, &[site.address()], TIMEOUT)?;
    site.is_healthy_with(&[("reset", "power-on")])?;
    assert_eq!(board.log.count("starts release"), 1, "it has restarted");
    let logs = ["device", "logs", &format!("-elf={}", elf.display()), NODE];
    let log = wait::until("the board's log", TIMEOUT, || site.cluster.manage(&logs))?;
    has(&log, "the Wi-Fi network is gone")?;

    let release = site.owner.sign_default(model.name, 1)?;
    board.cut_power_after(fs::metadata(&release)?.len() / 4)?;
    site.roll_out(&release)?;
    // The second slot begins at 0x200000.
    has_logged(&board, "the power fails during a write, at 0x2", 1)?;
    has_logged(&board, "starts release 0 in slot 0, reset: power-on", 2)?;
    site.is_healthy_with(&[("release", "1"), ("reset", "software")])?;

    // Its watched key arrives during a download. The board reads the key every 5 s, but a fast machine downloads in
    // 3 s. Each chunk needs several round trips, so with this delay the download would take minutes on any machine.
    let router = site.cluster.router();
    let port = router.gateway.port();
    let fast = router.switch.conditions(port);
    router.switch.set(port, Conditions { delay: Duration::from_millis(100), ..fast });
    let seen = board.log.lines();
    let release = site.owner.sign(model.name, 2, elf.parent().unwrap())?;
    std::thread::scope(|scope| -> Result<()> {
        let rollout = scope.spawn(|| site.roll_out(&release).map_err(|error| error.to_string()));
        wait::until("the download", TIMEOUT, || {
            let meta = &site.cluster.get(&format!("/v1/catalog/node/{NODE}"))?["Node"]["Meta"];
            wait::check(text(meta, "update").starts_with("2 loading"), || meta.to_string())
        })?;
        site.cluster.manage(&["kv", "put", "thermo/message", "during"])?;
        board.log.wait_for_new(seen, "bytes: during", TIMEOUT);
        assert_eq!(board.log.count("trying release 2"), 0, "the key has only arrived after the download");
        router.switch.set(port, fast);
        Ok(rollout.join().unwrap().map(drop)?)
    })?;

    let seen = board.log.lines();
    board.power_cycle()?;
    board.log.wait_for_new(seen, "starts release 2 in slot 0, reset: power-on", TIMEOUT);
    site.is_healthy_with(&[("release", "2"), ("reset", "power-on")])
}

#[test]
fn a_gossiping_c3_follows_its_access_point_and_is_updated_despite_a_power_cut() -> Result<()> {
    follows_its_access_point_and_is_updated_despite_a_power_cut(esp32::C3)
}

#[test]
fn a_gossiping_c6_follows_its_access_point_and_is_updated_despite_a_power_cut() -> Result<()> {
    follows_its_access_point_and_is_updated_despite_a_power_cut(esp32::C6)
}

fn rolls_back_a_release_that_panics_and_one_that_hangs(model: Model) -> Result<()> {
    let programs = [firmware::built(model.name, &[]), firmware::built(model.name, &["--faulty"])];
    let tools = Tools::install_or_skip()?;
    let site = start_site()?;
    let image = site.provision_on_wifi(&["-remote"])?;
    let board = Esp32::start(&tools, model, &programs, WIFI, NUMBER, site.cable()?, &image)?;
    site.is_healthy_with(&[("release", "0"), ("secured_by", "remote")])?;
    let members = site.cluster.get("/v1/agent/members")?.to_string();
    assert!(members.contains("server-1"), "{members}");
    assert!(!members.contains(NODE), "{members}");
    site.is_found()?;

    let panic = format!("{}: panic", place_of_fault("a fault of this release")?);
    for (number, fault, reset, crash) in
        [(1, Fault::Panics, "software", panic.as_str()), (2, Fault::Hangs, "watchdog", "shared::faults::hang: hang")]
    {
        let release = site.owner.sign_faulty(model.name, fault, number)?;
        let failed = Outcome::of(site.lictor()?.command("device update -watch=5s").arg(release))?;
        assert_ne!(failed.code, 0, "{failed:?}");
        has(&failed.text(), "It has release 0 again")?;
        let backtrace = format!("Release {number} has crashed on {NODE} in {crash}\n… shared::faults::spoil…");
        has_lines(&failed.text(), &backtrace)?;
        // The update has kept the ELF file.
        site.shows_crashes(&[NODE], &format!("{crash}, release {number}, once, …\n… shared::faults::spoil…"))?;
        has_logged(&board, &format!("starts release {number} in slot 1"), 1)?;
        site.is_healthy_with(&[("release", "0"), ("update", &format!("{number} returned")), ("reset", reset)])?;
    }
    site.cluster.manage(&["device", "restart", NODE])?;
    wait::until("the reason of the restart", TIMEOUT, || has(&site.cluster.manage("device list")?, "requested"))?;
    has_logged(&board, "a fault of this release", 1)?;
    site.is_found()
}

#[test]
fn a_remote_c3_rolls_back_a_release_that_panics_and_one_that_hangs() -> Result<()> {
    rolls_back_a_release_that_panics_and_one_that_hangs(esp32::C3)
}

#[test]
fn a_remote_c6_rolls_back_a_release_that_panics_and_one_that_hangs() -> Result<()> {
    rolls_back_a_release_that_panics_and_one_that_hangs(esp32::C6)
}

#[test]
fn a_c3_passes_the_hardware_test() -> Result<()> {
    let tools = Tools::install_or_skip()?;
    let site = start_site()?;
    let report = hardware::run(&mut Emulated::Esp32(tools, esp32::C3, None), &site.cluster)?;
    println!("{report}");
    assert_eq!(report.passed(), 9);
    Ok(())
}
