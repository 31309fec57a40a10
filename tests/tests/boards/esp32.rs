//! The firmware of the ESP32 boards with a network, in the secure cluster. The radio is not emulated: see `tests/esp32/radio.py`.

use std::{fs, net::SocketAddr, path::Path, time::Duration};

use agent_embedded::provision::Wifi;
use agent_tests::{
    Result,
    cluster::Cluster,
    cluster::Status,
    dns::{self, Record, RecordType},
    esp32::{self, Esp32, Model, Tools},
    ether::Switch,
    firmware,
    gateway::Gateway,
    hardware::{self, Bench, Outcome},
    http::text,
    releases::{Fault, Owner, spoil},
    wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;

const NODE: &str = "esp-1";
const NUMBER: u8 = 5;
const WIFI: Wifi<'static> = Wifi { name: "north wing", password: "correct horse" };
/// The machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Waits until exactly `count` lines of the board's log contain `text`.
fn has_logged(board: &Esp32, text: &str, count: usize) -> Result<()> {
    wait::until(&format!("{count} lines with {text:?}"), TIMEOUT, || {
        let now = board.log.count(text);
        wait::check(now == count, || format!("there are {now}"))
    })
}

struct Site {
    model: Model,
    tools: Tools,
    cluster: Cluster,
    owner: Owner,
    gateway: Gateway,
    switch: Switch,
}

impl Site {
    fn start(model: Model) -> Result<Self> {
        let tools = Tools::install_or_skip()?;
        // An emulated board may answer late if the machine is busy.
        let gossip = json!({"gossip_lan": {"probe_interval": "5s", "probe_timeout": "4s"}});
        let mut cluster = Cluster::secure().settings(gossip).start()?;
        let switch = Switch::new(3);
        Ok(Site {
            gateway: Gateway::new(&switch, &cluster.network)?,
            owner: Owner::new()?,
            model,
            tools,
            cluster,
            switch,
        })
    }

    /// Returns the settings for a board on [`WIFI`] that takes updates.
    fn provision(&self, more: &[&str]) -> Result<Vec<u8>> {
        fs::write(self.cluster.path("password"), WIFI.password)?;
        let wifi = format!("-wifi={}", WIFI.name);
        let key = format!("-update-key={}", BASE64_STANDARD.encode(self.owner.keys[0]));
        self.cluster.provision(NODE, &[&[wifi.as_str(), "-wifi-password-file=password", &key], more].concat())
    }

    fn board(&self, programs: &[&Path], access_point: Wifi<'_>, settings: &[u8]) -> Result<Esp32> {
        Esp32::start(&self.tools, self.model, programs, access_point, NUMBER, self.switch.plug()?.1, settings)
    }

    /// Waits until the board is healthy, and has this node metadata.
    fn is_healthy_with(&self, meta: &[(&str, &str)]) -> Result<()> {
        wait::until(&format!("a healthy board with {meta:?}"), TIMEOUT, || {
            let now = &self.cluster.get(&format!("/v1/catalog/node/{NODE}"))?["Node"]["Meta"];
            wait::check(meta.iter().all(|(key, value)| text(now, key) == *value), || now.to_string())?;
            let checks = ["serfHealth", "temperature", "board", "pin"];
            checks.iter().try_for_each(|id| self.cluster.shows_check(NODE, id, "passing"))
        })
    }

    /// Waits until a DNS server gives the board's address for its service.
    fn is_found_by(&self, server: SocketAddr) -> Result<()> {
        wait::until(&format!("the DNS answer of {server}"), TIMEOUT, || {
            let answer = dns::ask(server, "thermo.service.consul", RecordType::A)?;
            wait::check(answer.records == [Record::A(self.gateway.address_of(NUMBER))], || format!("{answer:?}"))
        })
    }

    fn roll_out(&self, release: &Path) -> Result<String> {
        self.cluster.manage(&["device", "update", "-watch=5s", &release.display().to_string()])
    }
}

fn follows_its_access_point_and_is_updated_despite_a_power_cut(model: Model) -> Result<()> {
    let elf = firmware::built(model.name, &[]);
    let site = Site::start(model)?;
    let mut board = site.board(&[elf], Wifi { password: "another horse", ..WIFI }, &site.provision(&[])?)?;
    board.log.wait_for("cannot join the Wi-Fi network: the password is wrong", TIMEOUT);
    board.set_password(WIFI.password)?;
    site.is_healthy_with(&[("release", "0"), ("secured_by", "channel")])?;
    site.cluster.sees(NODE, Status::Alive)?;
    site.is_found_by(site.cluster.servers[0].dns())?;
    let own_dns = (site.gateway.address_of(NUMBER), 8600).into();
    site.is_found_by(own_dns)?;

    let seen = board.log.lines();
    board.set_access_point(false)?;
    board.log.wait_for_new(seen, "the Wi-Fi network is gone", TIMEOUT);
    board.log.wait_for_new(seen, "cannot join the Wi-Fi network: it is not in reach", TIMEOUT);
    board.set_access_point(true)?;
    board.log.wait_for_new(seen, "on the Wi-Fi network", TIMEOUT);
    site.is_found_by(own_dns)?;
    site.is_healthy_with(&[("reset", "power-on")])?;
    assert_eq!(board.log.count("starts release"), 1, "it has restarted");
    let logs = ["device", "logs", &format!("-elf={}", elf.display()), NODE];
    let log = wait::until("the board's log", TIMEOUT, || site.cluster.manage(&logs))?;
    assert!(log.contains("the Wi-Fi network is gone"), "{log}");

    let release = site.owner.sign(model.name, 1, elf.parent().unwrap())?;
    board.cut_power_after(fs::metadata(&release)?.len() / 4)?;
    site.roll_out(&release)?;
    // The second slot begins at 0x200000.
    has_logged(&board, "the power fails during a write, at 0x2", 1)?;
    has_logged(&board, "starts release 0 in slot 0, reset: power-on", 2)?;
    site.is_healthy_with(&[("release", "1"), ("reset", "software")])?;

    // Its watched key arrives during a download.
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
    let site = Site::start(model)?;
    let board = site.board(&programs, WIFI, &site.provision(&["-remote"])?)?;
    site.is_healthy_with(&[("release", "0"), ("secured_by", "remote")])?;
    let members = site.cluster.get("/v1/agent/members")?.to_string();
    assert!(members.contains("server-1"), "{members}");
    assert!(!members.contains(NODE), "{members}");
    site.is_found_by(site.cluster.servers[0].dns())?;

    for (number, fault, reset) in [(1, Fault::Panics, "software"), (2, Fault::Hangs, "watchdog")] {
        let directory = site.owner.path(reset);
        spoil(programs[1], fault, &directory)?;
        let error = site.roll_out(&site.owner.sign(model.name, number, &directory)?).unwrap_err().to_string();
        assert!(error.contains("It has release 0 again"), "{error}");
        has_logged(&board, &format!("starts release {number} in slot 1"), 1)?;
        site.is_healthy_with(&[("release", "0"), ("update", &format!("{number} returned")), ("reset", reset)])?;
    }
    site.cluster.manage(&["device", "restart", NODE])?;
    wait::until("the reason of the restart", TIMEOUT, || {
        let list = site.cluster.manage(&["device", "list"])?;
        wait::check(list.contains("requested"), || list)
    })?;
    has_logged(&board, "a fault of this release", 1)?;
    site.is_found_by(site.cluster.servers[0].dns())
}

#[test]
fn a_remote_c3_rolls_back_a_release_that_panics_and_one_that_hangs() -> Result<()> {
    rolls_back_a_release_that_panics_and_one_that_hangs(esp32::C3)
}

#[test]
fn a_remote_c6_rolls_back_a_release_that_panics_and_one_that_hangs() -> Result<()> {
    rolls_back_a_release_that_panics_and_one_that_hangs(esp32::C6)
}

struct Emulated<'a> {
    site: &'a Site,
    board: Option<Esp32>,
}

impl Bench for Emulated<'_> {
    fn kind(&self) -> &'static str {
        self.site.model.name
    }

    fn wifi(&self) -> Option<(&str, &str)> {
        Some((WIFI.name, WIFI.password))
    }

    fn flash(&mut self, _: &Cluster, firmware: &'static Path, image: &Path) -> Result<Vec<String>> {
        self.board = Some(self.site.board(&[firmware], WIFI, &fs::read(image)?)?);
        Ok(vec!["emulated by Unicorn, without the radio".to_owned()])
    }

    fn log(&self) -> Option<String> {
        self.board.as_ref().map(|board| board.log.text())
    }

    fn prepare_power_cut(&mut self) -> Result<()> {
        Ok(())
    }

    fn cut_power(&mut self) -> Result<()> {
        self.board.as_mut().unwrap().power_cycle()
    }

    fn disturb(&mut self, is_on: bool) -> Result<()> {
        self.board.as_mut().unwrap().set_pin(esp32::BUTTON, !is_on)
    }
}

#[test]
fn a_c3_passes_the_hardware_test() -> Result<()> {
    let site = Site::start(esp32::C3)?;
    let report = hardware::run(&mut Emulated { site: &site, board: None }, &site.cluster)?;
    println!("{report}");
    assert_eq!(report.steps.iter().filter(|(_, outcome, _)| matches!(outcome, Outcome::Passed(_))).count(), 9);
    Ok(())
}
