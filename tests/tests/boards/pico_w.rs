//! A Pico W, emulated, joins a Wi-Fi network and then a cluster.
//!
//! The emulation does not run in real time, and its model of the Wi-Fi chip only does what the chip's driver expects.

use std::{fs, io::Write as _, os::unix::net::UnixStream, process::Stdio, time::Duration};

use agent_embedded::provision::{Settings, Wifi};
use agent_tests::{
    Result,
    cli::output,
    cluster::{Cluster, KEY, Node, Status},
    firmware,
    hardware::{
        PICO_PIN,
        ota::{NUMBER, SERVICE, Site, WIFI},
    },
    pico::{self, Pico},
    subject::{self, Program},
    wait,
};
use serde_json::json;

/// A board is a member some seconds after its start. The limit is higher, because the machine may also be compiling.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const NAME: &str = "pico-w-5";
const CHECKS: &[&str] = &["temperature", "board", "pin"];

fn start_site(program: Program) -> Result<Site> {
    Site::start(Cluster::plain().program(program).encrypted(), NAME, CHECKS)
}

fn settings(site: &Site) -> Settings<'_> {
    Settings { wifi: WIFI, ..site.cluster.board_settings(NAME) }
}

/// Starts the board near an access point for `wifi`.
fn start_near(site: &Site, wifi: Wifi<'static>, image: &[u8]) -> Result<Pico> {
    let firmware = firmware::built(pico::WIFI_NAME, &[]);
    Pico::start_on_wifi(firmware, (wifi.name, wifi.password), NUMBER, site.cable()?, image)
}

/// Starts the board with settings for this cluster.
fn start_board(site: &Site) -> Result<Pico> {
    start_near(site, WIFI, &pico::image(&settings(site), &[])?)
}

/// The board's node, with the time that a change of its status may take.
fn member(site: &Site) -> Node<'_> {
    site.node().within(START_TIMEOUT)
}

/// The board is alive, and its service is found.
fn is_well(site: &Site) -> Result<()> {
    member(site).wait_for_status(Status::Alive)?;
    site.is_healthy()?;
    site.is_found()
}

#[test]
fn a_board_on_wifi_is_a_member_of_an_encrypted_cluster() -> Result<()> {
    let _turn = pico::take_turn()?;
    let site = start_site(Program::Consul)?;
    let mut board = start_board(&site)?;
    is_well(&site)?;
    site.node().wait_for_output("board", "rssi=-50")?;

    board.set_celsius(105)?;
    site.node().wait_for_check("temperature", "critical")?;
    board.set_celsius(35)?;
    site.node().wait_for_check("temperature", "passing")?;
    board.set_pin(PICO_PIN, false)?;
    site.node().wait_for_check("pin", "critical")?;
    site.cluster.server().wait_for_dns(SERVICE, &[])?;
    board.set_pin(PICO_PIN, true)?;
    is_well(&site)?;

    // The access point is off for a while. The radio then refuses commands that need it, and the driver would panic.
    board.set_link(false)?;
    member(&site).wait_for_status(Status::Failed)?;
    board.set_link(true)?;
    is_well(&site)?;
    wait::check(board.log.count("starting the radio") == 1, || "it has restarted".to_owned())?;

    let span = agent_tests::watch_time(Duration::from_secs(10), Duration::from_secs(600));
    wait::holds("the board's good standing", span, || site.cluster.sees(NAME, Status::Alive))
}

/// Whatever hangs starts again without anybody who pulls the plug.
#[test]
fn a_board_whose_radio_hangs_recovers() -> Result<()> {
    let _turn = pico::take_turn()?;
    let site = start_site(Program::Lictor)?;
    // This one also finds the cluster by itself.
    site.cluster.router().gateway.announce(site.cluster.server().gossip());
    let open = Wifi { name: "guests", password: "" };
    let without_seeds = Settings { wifi: open, seeds: [].into(), ..settings(&site) };
    let mut board = start_near(&site, open, &pico::image(&without_seeds, &[])?)?;
    is_well(&site)?;

    // The radio has a link, but nothing arrives.
    board.hang_card()?;
    member(&site).wait_for_status(Status::Failed)?;
    board.skip(Duration::from_secs(3 * 60))?;
    board.log.wait_for("joining the Wi-Fi network again", START_TIMEOUT);
    is_well(&site)?;
    wait::check(board.log.count("starting the radio") == 1, || "it has restarted".to_owned())?;

    // The network has been gone for so long that the radio may be the reason.
    board.set_link(false)?;
    member(&site).wait_for_status(Status::Failed)?;
    board.skip(Duration::from_secs(16 * 60))?;
    board.log.wait_for_new(board.log.lines(), "starting the radio", START_TIMEOUT);
    board.set_link(true)?;
    is_well(&site)?;
    site.node().wait_for_output("board", "reset=watchdog")?;

    // The firmware hangs, and then the radio does not answer while its driver starts.
    board.set_mute(true)?;
    let lines = board.log.lines();
    UnixStream::connect(board.serial_path())?.write_all(b"hang\n")?;
    board.log.wait_for_new(lines, "starting the radio", START_TIMEOUT);
    let lines = board.log.lines();
    board.log.wait_for_new(lines, "starting the radio", START_TIMEOUT);
    board.set_mute(false)?;
    is_well(&site)
}

/// After a power failure, boards start before their access point, and some radios never find it.
#[test]
fn a_board_that_starts_without_its_network_joins_later() -> Result<()> {
    let _turn = pico::take_turn()?;
    let site = start_site(Program::Lictor)?;
    let mut board = start_board(&site)?;
    board.set_link(false)?;
    board.log.wait_for("no address yet", START_TIMEOUT);
    let lines = board.log.lines();
    board.skip(Duration::from_secs(16 * 60))?;
    board.log.wait_for_new(lines, "starting the radio", START_TIMEOUT);
    // It does not restart all the time from now on.
    board.log.wait_for_new(board.log.lines(), "no address yet", START_TIMEOUT);
    let lines = board.log.lines();
    board.skip(Duration::from_secs(50 * 60))?;
    board.log.wait_for_new(lines, "no address yet", START_TIMEOUT);
    wait::check(board.log.count("starting the radio") == 2, || "it restarts too often".to_owned())?;
    board.skip(Duration::from_secs(10 * 60))?;
    board.log.wait_for_new(lines, "starting the radio", START_TIMEOUT);
    board.set_link(true)?;
    is_well(&site)
}

/// The catalog says why the firmware has restarted, and its log has the details.
#[test]
fn a_board_reports_its_panic_and_its_fault_after_the_restart() -> Result<()> {
    let _turn = pico::take_turn()?;
    let site = start_site(Program::Lictor)?;
    let mut board = start_board(&site)?;
    let has_started = |board: &Pico, count| {
        let is_done = || wait::check(board.log.count("starting the radio") == count, || board.log.text());
        wait::until("the restart", START_TIMEOUT, is_done)?;
        is_well(&site)
    };
    has_started(&board, 1)?;
    UnixStream::connect(board.serial_path())?.write_all(b"panic\n")?;
    has_started(&board, 2)?;
    site.node().wait_for_output("board", "reset=panic commands.rs:")?;
    board.fault()?;
    has_started(&board, 3)?;
    site.node().wait_for_output("board", "reset=panic 0x100")?;
    site.cluster.run(&["device", "restart", NAME])?;
    site.node().wait_for_output("board", "reset=requested")?;

    // The command finds the decoder beside its own program.
    subject::built("agent-log", "lictor-defmt")?;
    let elf = format!("-elf={}", firmware::built(pico::WIFI_NAME, &[]).display());
    let log = output(&mut site.cluster.command(&["device", "logs", &elf, NAME]))?;
    let found = ["src/commands.rs:", "as the serial port asked", "hard fault at 0x100"].map(|text| log.find(text));
    wait::check(found[0].is_some() && found.is_sorted(), || log)
}

/// A blank board accepts settings with a Wi-Fi network on its serial port. They survive a power cut.
#[test]
fn a_blank_board_is_given_a_wifi_network_by_its_port() -> Result<()> {
    let _turn = pico::take_turn()?;
    let site = start_site(Program::Lictor)?;
    let mut board = start_near(&site, WIFI, &[])?;
    board.log.wait_for("waiting for settings on the serial port", START_TIMEOUT);

    let settings = json!({ "name": NAME, "seeds": [site.cluster.server().gossip()], "wifi": WIFI.name });
    fs::write(site.cluster.path("board.json"), settings.to_string())?;
    fs::write(site.cluster.path("key"), KEY)?;
    fs::write(site.cluster.path("password"), WIFI.password)?;
    let mut provision = site.cluster.command("device provision -encrypt-file=key -wifi-password-file=password");
    output(provision.arg(format!("-port={}", board.serial_path().display())).arg("board.json"))?;

    is_well(&site)?;
    board.power_off_until_failed(member(&site))?;
    is_well(&site)
}

/// The owner of a key sends the board new firmware and new settings.
#[test]
fn firmware_and_settings_from_afar_stay_if_the_board_is_a_member() -> Result<()> {
    let _turn = pico::take_turn()?;
    let site = start_site(Program::Consul)?;
    let mut board = start_near(&site, WIFI, &pico::image(&settings(&site), &site.owner.keys)?)?;
    is_well(&site)?;
    // It also watches a key of its own.
    site.cluster.request("PUT", "/v1/kv/thermo/message", "hello")?;
    board.log.wait_for("thermo/message has 5 bytes: hello", START_TIMEOUT);

    site.roll_out(&site.owner.sign_default(pico::WIFI_NAME, 1)?)?;
    is_well(&site)?;

    fs::write(site.cluster.path("gossip"), KEY)?;
    let configure = |settings: &Settings<'_>| -> Result<_> {
        fs::write(site.cluster.path("image"), pico::image(settings, &site.owner.keys)?)?;
        let mut command = site.lictor()?.command("device configure -watch=5s -encrypt-file=gossip");
        command.args([&site.owner.private_key_flag(), &format!("-node={NAME}"), "image"]);
        Ok(command)
    };
    // With a wrong password, the board never comes back. So it takes the old one.
    let lines = board.log.lines();
    let wrong = Settings { wifi: Wifi { password: "wrong horse", ..WIFI }, ..settings(&site) };
    let sent = configure(&wrong)?.stderr(Stdio::piped()).spawn()?;
    board.log.wait_for_new(lines, "trying new settings", START_TIMEOUT);
    board.log.wait_for_new(lines, "starting the radio", START_TIMEOUT);
    member(&site).wait_for_status(Status::Failed)?;
    board.skip(Duration::from_secs(11 * 60))?;
    let ended = sent.wait_with_output()?;
    let errors = String::from_utf8_lossy(&ended.stderr).into_owned();
    wait::check(ended.status.code() == Some(1) && errors.contains("It has its old settings again"), || errors)?;
    is_well(&site)?;

    // The new name is kept, and survives a power cut.
    output(&mut configure(&Settings { node_name: "hall", ..settings(&site) })?)?;
    let hall = site.cluster.node("hall").within(START_TIMEOUT);
    hall.wait_for_status(Status::Alive)?;
    board.power_off_until_failed(hall)?;
    hall.wait_for_status(Status::Alive)
}

/// The board joins the cluster of `cluster create`, and takes an OTA update. A listener sees no token, call or firmware.
#[test]
fn a_board_in_the_secure_cluster_is_updated_through_the_channel() -> Result<()> {
    let _turn = pico::take_turn()?;
    let site = Site::start(Cluster::secure(), NAME, CHECKS)?;
    let switch = &site.cluster.router().switch;
    switch.start_recording();
    let image = site.provision_on_wifi(&[])?;
    let _board = start_near(&site, WIFI, &image)?;
    member(&site).wait_for_check("temperature", "passing")?;

    site.roll_out(&site.owner.sign_default(pico::WIFI_NAME, 1)?)?;
    assert_eq!(site.node().meta("release")?, "1");
    // The last text is in every image of the firmware.
    for secret in [Settings::decode(&image)?.token, "ServiceMethod", "lictor/", "lictor board psk"] {
        wait::check(!switch.has_carried(secret.as_bytes()), || format!("the traffic has {secret:?}"))?;
    }
    Ok(())
}
