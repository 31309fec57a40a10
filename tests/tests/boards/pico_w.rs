//! A Pico W, emulated, joins a Wi-Fi network and then a cluster.
//!
//! The emulation does not run in real time, and its model of the Wi-Fi chip only does what the chip's driver expects.

use std::{
    io::Write as _,
    os::unix::net::UnixStream,
    process::{Child, Command, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use agent_embedded::provision::{MAX_IMAGE, MoreSettings, Settings, Wifi};
use agent_tests::{
    Result,
    cluster::Cluster,
    cluster::{Agent, Role, SETTLE_TIMEOUT, Status},
    dns::{self, RecordType},
    ether::Switch,
    firmware,
    gateway::Gateway,
    http::{list, text},
    pico::{self, Pico},
    ports,
    releases::Owner,
    scenario::{KEY, KEY_BYTES},
    subject::{self, Program},
    wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;

/// A board is a member some seconds after its start. The limit is higher, because the machine may also be compiling.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const SERVICE: &str = "thermo.service.consul";
/// The last byte of the board's MAC address.
const NUMBER: u8 = 5;
const NAME: &str = "pico-w-5";
const WIFI: pico::Network = ("north wing", "correct horse");
/// The pin that the firmware watches.
const PIN: u8 = 2;

/// Only one test runs at a time, because an emulated board can use a whole processor.
static TURN: Mutex<()> = Mutex::new(());

/// Waits until no other test uses the emulator.
fn emulator() -> MutexGuard<'static, ()> {
    pico::install().unwrap();
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A server, and the network behind the access point.
struct Site {
    server: Agent,
    switch: Switch,
    gateway: Gateway,
}

impl Site {
    fn start(program: Program) -> Result<Self> {
        let network = ports::Network::free()?;
        let mut server = Agent::start(network, 1, program, Role::Server(1), &json!({ "encrypt": KEY }))?;
        server.ready()?;
        let switch = Switch::new(3);
        let gateway = Gateway::new(&switch, &network)?;
        Ok(Site { server, switch, gateway })
    }

    /// Starts a board with settings for this cluster. If `has_seed` is false, it must find the cluster itself.
    fn board(&self, wifi: pico::Network, has_seed: bool) -> Result<Pico> {
        let seed = self.server.gossip().to_string();
        let mut settings = settings(wifi, &seed)?;
        if !has_seed {
            settings.seeds.clear();
        }
        Pico::start_near(Some(wifi), NUMBER, self.switch.plug()?.1, Some(&settings))
    }

    fn is(&self, status: Status) -> Result<()> {
        wait::until("the board's status", START_TIMEOUT, || self.server.sees(NAME, status))
    }

    fn check_is(&self, check: &str, status: &str) -> Result<()> {
        wait::until("the board's check", SETTLE_TIMEOUT, || self.server.shows_check(NAME, check, status))
    }

    /// Whether the DNS of the server gives the board's address for its service.
    fn is_found(&self, found: bool) -> Result<()> {
        let address = self.gateway.address_of(NUMBER);
        let wanted: Vec<_> = found.then_some(dns::Record::A(address)).into_iter().collect();
        wait::until("the answer", SETTLE_TIMEOUT, || {
            let answer = dns::ask(self.server.dns(), SERVICE, RecordType::A)?;
            wait::check(answer.records == wanted, || format!("{answer:?}"))
        })
    }

    /// The board is alive, and its service is found.
    fn is_well(&self) -> Result<()> {
        self.is(Status::Alive)?;
        ["serfHealth", "temperature", "board", "pin"]
            .into_iter()
            .try_for_each(|check| self.check_is(check, "passing"))?;
        self.is_found(true)
    }

    /// Waits until the output of the board's own check contains `what`.
    fn tells(&self, what: &str) -> Result<()> {
        wait::until("the board's report", SETTLE_TIMEOUT, || {
            let checks = self.server.http.get(&format!("/v1/health/node/{NAME}"))?;
            let board = list(&checks).iter().find(|check| text(check, "CheckID") == "board");
            let output = board.map_or("", |check| text(check, "Output"));
            wait::check(output.contains(what), || output.to_owned())
        })
    }
}

fn settings<'a>((name, password): (&'a str, &'a str), seed: &'a str) -> Result<Settings<'a>> {
    let mut settings = Settings { node_name: NAME, wifi: Wifi { name, password }, ..Settings::default() };
    settings.seeds.push(seed).map_err(|_| "one of four")?;
    settings.keys.push(&KEY_BYTES).map_err(|_| "one of four")?;
    Ok(settings)
}

fn is_member() -> Result<()> {
    let site = Site::start(Program::Consul)?;
    let mut board = site.board(WIFI, true)?;
    site.is_well()?;
    site.tells("rssi=-50")?;

    board.set_celsius(105)?;
    site.check_is("temperature", "critical")?;
    board.set_celsius(35)?;
    site.check_is("temperature", "passing")?;
    board.set_pin(PIN, false)?;
    site.check_is("pin", "critical")?;
    site.is_found(false)?;
    board.set_pin(PIN, true)?;
    site.is_well()?;

    // The access point is off for a while. The radio then refuses commands that need it, and the driver would panic.
    board.set_link(false)?;
    site.is(Status::Failed)?;
    board.set_link(true)?;
    site.is_well()?;
    wait::check(board.log.count("starting the radio") == 1, || "it has restarted".to_owned())?;

    let span = agent_tests::watch_time(Duration::from_secs(10), Duration::from_secs(600));
    wait::holds("the board's good standing", span, || site.server.sees(NAME, Status::Alive))
}

#[test]
fn a_board_on_wifi_is_a_member_of_an_encrypted_cluster() {
    let _turn = emulator();
    is_member().unwrap();
}

/// Whatever hangs starts again without anybody who pulls the plug.
fn recovers() -> Result<()> {
    let site = Site::start(Program::Lictor)?;
    // This one also finds the cluster by itself.
    site.gateway.announce(site.server.gossip());
    let mut board = site.board(("guests", ""), false)?;
    site.is_well()?;

    // The radio has a link, but nothing arrives.
    board.hang_card()?;
    site.is(Status::Failed)?;
    board.skip(Duration::from_secs(3 * 60))?;
    board.log.wait_for("joining the Wi-Fi network again", START_TIMEOUT);
    site.is_well()?;
    wait::check(board.log.count("starting the radio") == 1, || "it has restarted".to_owned())?;

    // The network has been gone for so long that the radio may be the reason.
    board.set_link(false)?;
    site.is(Status::Failed)?;
    board.skip(Duration::from_secs(16 * 60))?;
    board.log.wait_for_new(board.log.lines(), "starting the radio", START_TIMEOUT);
    board.set_link(true)?;
    site.is_well()?;
    site.tells("reset=watchdog")?;

    // The firmware hangs, and then the radio does not answer while its driver starts.
    board.set_mute(true)?;
    let lines = board.log.lines();
    UnixStream::connect(board.serial_path())?.write_all(b"hang\n")?;
    board.log.wait_for_new(lines, "starting the radio", START_TIMEOUT);
    let lines = board.log.lines();
    board.log.wait_for_new(lines, "starting the radio", START_TIMEOUT);
    board.set_mute(false)?;
    site.is_well()
}

#[test]
fn a_board_whose_radio_hangs_recovers() {
    let _turn = emulator();
    recovers().unwrap();
}

/// After a power failure, boards start before their access point, and some radios never find it.
fn waits_for_its_network() -> Result<()> {
    let site = Site::start(Program::Lictor)?;
    let mut board = site.board(WIFI, true)?;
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
    site.is_well()
}

#[test]
fn a_board_that_starts_without_its_network_joins_later() {
    let _turn = emulator();
    waits_for_its_network().unwrap();
}

/// The catalog says why the firmware has restarted, and its log has the details.
fn tells_why() -> Result<()> {
    let site = Site::start(Program::Lictor)?;
    let mut board = site.board(WIFI, true)?;
    let has_started = |board: &Pico, count| {
        let is_done = || wait::check(board.log.count("starting the radio") == count, || board.log.text());
        wait::until("the restart", START_TIMEOUT, is_done)?;
        site.is_well()
    };
    has_started(&board, 1)?;
    UnixStream::connect(board.serial_path())?.write_all(b"panic\n")?;
    has_started(&board, 2)?;
    site.tells("reset=panic commands.rs:")?;
    board.fault()?;
    has_started(&board, 3)?;
    site.tells("reset=panic 0x100")?;
    let command = |args: &[&str]| -> Result<String> {
        let address = format!("-http-addr={}", site.server.http.address());
        let output =
            Command::new(Program::Lictor.program()?).arg("device").args(args).args([&address, NAME]).output()?;
        wait::check(output.status.success(), || format!("{output:?}"))?;
        Ok(String::from_utf8(output.stdout)?)
    };
    command(&["restart"])?;
    site.tells("reset=requested")?;

    // The command finds the decoder beside its own program.
    subject::built("agent-log", "lictor-defmt")?;
    let elf = format!("-elf={}", firmware::built(pico::WIFI_NAME, &[]).display());
    let log = command(&["logs", &elf])?;
    let found = ["src/commands.rs:", "as the serial port asked", "hard fault at 0x100"].map(|text| log.find(text));
    wait::check(found[0].is_some() && found.is_sorted(), || log)
}

#[test]
fn a_board_reports_its_panic_and_its_fault_after_the_restart() {
    let _turn = emulator();
    tells_why().unwrap();
}

/// A blank board accepts settings with a Wi-Fi network on its serial port. They survive a power cut.
fn is_given_settings() -> Result<()> {
    let site = Site::start(Program::Lictor)?;
    let mut board = Pico::start_near(Some(WIFI), NUMBER, site.switch.plug()?.1, None)?;
    board.log.wait_for("waiting for settings on the serial port", START_TIMEOUT);

    let folder = tempfile::tempdir()?;
    let file = |name: &str, text: &str| -> Result<String> {
        let path = folder.path().join(name);
        std::fs::write(&path, text)?;
        Ok(path.display().to_string())
    };
    let settings = json!({ "name": NAME, "seeds": [site.server.gossip().to_string()], "wifi": WIFI.0 });
    let mut provision = Command::new(Program::Lictor.program()?);
    provision.args(["device", "provision"]).arg(format!("-port={}", board.serial_path().display()));
    provision.arg(format!("-encrypt-file={}", file("key", KEY)?));
    provision.arg(format!("-wifi-password-file={}", file("password", WIFI.1)?));
    let output = provision.arg(file("board.json", &settings.to_string())?).output()?;
    wait::check(output.status.success(), || format!("{output:?}"))?;

    site.is_well()?;
    board.power_off()?;
    site.is(Status::Failed)?;
    board.power_on()?;
    site.is_well()
}

#[test]
fn a_blank_board_is_given_a_wifi_network_by_its_port() {
    let _turn = emulator();
    is_given_settings().unwrap();
}

/// Starts a command that sends something to the board.
fn send(site: &Site, name: &str, args: &[String]) -> Result<Child> {
    let mut command = Command::new(Program::Lictor.program()?);
    command.args(["device", name, "-watch=5s"]).arg(format!("-http-addr={}", site.server.http.address())).args(args);
    Ok(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
}

/// The owner of a key sends the board new firmware and new settings.
fn is_changed_from_afar() -> Result<()> {
    let site = Site::start(Program::Consul)?;
    let owner = Owner::new()?;
    let seed = site.server.gossip().to_string();
    let mut more = MoreSettings::default();
    more.update_keys = &owner.keys;
    let mut board = Pico::start_near_with(WIFI, NUMBER, site.switch.plug()?.1, &settings(WIFI, &seed)?, &more)?;
    site.is_well()?;
    // It also watches a key of its own.
    site.server.http.put("/v1/kv/thermo/message", "hello")?;
    board.log.wait_for("thermo/message has 5 bytes: hello", START_TIMEOUT);

    let folder = firmware::built(pico::WIFI_NAME, &[]).parent().ok_or("it is in a folder")?;
    let release = owner.sign(pico::WIFI_NAME, 1, folder)?;
    let output = send(&site, "update", &[release.display().to_string()])?.wait_with_output()?;
    wait::check(output.status.success(), || format!("{output:?}"))?;
    site.is_well()?;

    let gossip = owner.path("gossip");
    std::fs::write(&gossip, KEY)?;
    let configure = |settings: &Settings<'_>| {
        let (mut image, path) = ([0; MAX_IMAGE], owner.path("image"));
        let len = settings.encode_with(&more, &mut image).map_err(|error| error.as_str())?;
        std::fs::write(&path, &image[..len])?;
        let files = [("-key", owner.key()), ("-encrypt-file", gossip.clone())];
        let files = files.map(|(flag, path)| format!("{flag}={}", path.display()));
        let args = files.into_iter().chain([format!("-node={NAME}"), path.display().to_string()]);
        send(&site, "configure", &args.collect::<Vec<_>>())
    };
    // With a wrong password, the board never comes back. So it takes the old one.
    let lines = board.log.lines();
    let sent = configure(&settings((WIFI.0, "wrong horse"), &seed)?)?;
    board.log.wait_for_new(lines, "trying new settings", START_TIMEOUT);
    board.log.wait_for_new(lines, "starting the radio", START_TIMEOUT);
    site.is(Status::Failed)?;
    board.skip(Duration::from_secs(11 * 60))?;
    let output = sent.wait_with_output()?;
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    wait::check(output.status.code() == Some(1) && errors.contains("It has its old settings again"), || errors)?;
    site.is_well()?;

    // The new name is kept, and survives a power cut.
    let output = configure(&Settings { node_name: "hall", ..settings(WIFI, &seed)? })?.wait_with_output()?;
    wait::check(output.status.success(), || format!("{output:?}"))?;
    let is = |status| wait::until("the renamed board", START_TIMEOUT, || site.server.sees("hall", status));
    is(Status::Alive)?;
    board.power_off()?;
    is(Status::Failed)?;
    board.power_on()?;
    is(Status::Alive)
}

#[test]
fn firmware_and_settings_from_afar_stay_if_the_board_is_a_member() {
    let _turn = emulator();
    is_changed_from_afar().unwrap();
}

/// The board joins the cluster of `cluster create`, and takes an OTA update. A listener sees no token, call or firmware.
fn is_updated_through_the_channel() -> Result<()> {
    let (cluster, owner, switch) = (Cluster::secure().start()?, Owner::new()?, Switch::new(3));
    let _gateway = Gateway::new(&switch, &cluster.network)?;
    switch.start_recording();
    std::fs::write(cluster.path("password"), WIFI.1)?;
    let flags = [format!("-wifi={}", WIFI.0), format!("-update-key={}", BASE64_STANDARD.encode(owner.keys[0]))];
    let image = cluster.provision(NAME, &[&flags[0], &flags[1], "-wifi-password-file=password"])?;
    let _board = Pico::start_provisioned(WIFI, NUMBER, switch.plug()?.1, &image)?;
    wait::until("the board's check", START_TIMEOUT, || cluster.shows_check(NAME, "temperature", "passing"))?;

    let folder = firmware::built(pico::WIFI_NAME, &[]).parent().ok_or("it is in a folder")?;
    let release = owner.sign(pico::WIFI_NAME, 1, folder)?;
    cluster.manage(&["device", "update", "-watch=5s", &release.display().to_string()])?;
    let node = cluster.get(&format!("/v1/catalog/node/{NAME}"))?;
    wait::check(text(&node["Node"]["Meta"], "release") == "1", || node.to_string())?;
    // The last text is in every image of the firmware.
    for secret in [Settings::decode(&image)?.token, "ServiceMethod", "lictor/", "lictor board psk"] {
        wait::check(!switch.has_carried(secret.as_bytes()), || format!("the traffic has {secret:?}"))?;
    }
    Ok(())
}

#[test]
fn a_board_in_the_secure_cluster_is_updated_through_the_channel() {
    let _turn = emulator();
    is_updated_through_the_channel().unwrap();
}
