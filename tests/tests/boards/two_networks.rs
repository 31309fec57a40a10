//! A board in Rust knows two Wi-Fi networks, and its owner replaces the router. `esp_idf` has the same for firmware in C.

use std::{fs, time::Duration};

use agent_core::agent::{OUTAGE_KEY, WIFI_KEY};
use agent_embedded::provision::Wifi;
use agent_tests::{
    Result,
    board_log::Log,
    cli::{has, is_refused},
    cluster::{Cluster, Node},
    esp32::{self, Esp32, Tools},
    firmware,
    hardware::ota::{NUMBER, Site, WIFI},
    pico::{self, Pico},
    released::{self, V0_3},
    wait,
};

const NAME: &str = "oven";
const NEXT: Wifi<'static> = Wifi { name: "next", password: "seven goats" };
const ADD: [&str; 2] = ["-second-wifi=next", "-second-wifi-password-file=next"];
/// A board needs up to two minutes, and its emulator falls behind while the machine is compiling.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The state of the access point for [`WIFI`].
#[derive(Clone, Copy, PartialEq)]
enum Old {
    Works,
    Off,
    /// It takes the board, but its cable is unplugged.
    LeadsNowhere,
}

/// An emulated board with a radio.
trait Board {
    fn set_networks(&mut self, old: Old, next: Option<Wifi<'_>>) -> Result<()>;
    fn log(&self) -> &Log;
}

impl Board for Pico {
    fn set_networks(&mut self, old: Old, next: Option<Wifi<'_>>) -> Result<()> {
        self.set_second_network(next.unwrap_or_default())?;
        self.set_uplink(old == Old::Works)?;
        self.set_link(old != Old::Off)
    }

    fn log(&self) -> &Log {
        &self.log
    }
}

impl Board for Esp32 {
    fn set_networks(&mut self, old: Old, next: Option<Wifi<'_>>) -> Result<()> {
        self.set_second_network(next.unwrap_or_default())?;
        self.set_uplink(old == Old::Works)?;
        self.set_access_point(old != Old::Off)
    }

    fn log(&self) -> &Log {
        &self.log
    }
}

fn start_site() -> Result<Site> {
    let site = Site::start(Cluster::secure().slow_boards(), NAME, &["temperature", "board", "pin"])?;
    // A lease must outlast the loss of the uplink, as it does with a real router.
    site.cluster.router().gateway.set_lease(Duration::from_secs(3600));
    fs::write(site.cluster.path("next"), NEXT.password)?;
    Ok(site)
}

fn node(site: &Site) -> Node<'_> {
    site.node().within(TIMEOUT)
}

/// Runs `device set` over the air.
fn set(site: &Site, flags: &[&str]) -> Result<String> {
    site.cluster.manage(&[&["device", "set", NAME, "-watch=5s", &site.owner.private_key_flag()], flags].concat())
}

fn uses(site: &Site, wifi: Wifi<'_>) -> Result<()> {
    node(site).wait_for_meta(&[(WIFI_KEY, wifi.name)])?;
    site.is_healthy()
}

fn reports_cause(site: &Site, cause: &str) -> Result<()> {
    wait::until(cause, TIMEOUT, || has(&node(site).meta(OUTAGE_KEY)?, cause))
}

/// Waits until the board has logged `text` so many more times.
fn fails_often(board: &impl Board, text: &str, times: usize) -> Result<()> {
    let count = board.log().count(text) + times;
    wait::until(text, TIMEOUT, || wait::check(board.log().count(text) >= count, || board.log().text()))
}

fn follows_a_new_router(site: &Site, board: &mut impl Board) -> Result<()> {
    let remove_old = format!("-remove-wifi={}", WIFI.name);
    uses(site, WIFI)?;
    set(site, &ADD)?;
    has(&set(site, &[&remove_old, "-dry-run"])?, "uses the Wi-Fi network \"north wing\", which this change removes")?;

    board.set_networks(Old::Off, Some(NEXT))?;
    uses(site, NEXT)?;
    has(&site.cluster.manage("device list")?, NEXT.name)?;

    // Each of the two restarts of a trial begins in the old network, which has no DHCP now.
    board.set_networks(Old::LeadsNowhere, Some(NEXT))?;
    set(site, &["-node-meta=room:attic"])?;
    reports_cause(site, "no-lease")?;

    board.set_networks(Old::Works, None)?;
    uses(site, WIFI)?;
    board.set_networks(Old::LeadsNowhere, Some(NEXT))?;
    uses(site, NEXT)?;
    reports_cause(site, "no-route")?;

    board.set_networks(Old::Off, Some(Wifi { password: "another goat", ..NEXT }))?;
    fails_often(board, "the password is wrong", 7)?;
    board.set_networks(Old::Off, Some(NEXT))?;
    reports_cause(site, "wifi-password")?;
    board.set_networks(Old::Off, None)?;
    fails_often(board, "it is not in reach", 8)?;
    board.set_networks(Old::Off, Some(NEXT))?;
    reports_cause(site, "no-wifi")?;
    uses(site, NEXT)?;

    let said = set(site, &[&remove_old])?;
    wait::check(!said.contains("Warning"), || said)?;
    let shown = site.cluster.manager().json(&["device", "show", "-format=json", NAME])?;
    assert_eq!(["wifi", "second_wifi", "wifi_in_use"].map(|field| &shown[field]), ["next", "", "next"]);
    wait::check(!board.log().text().contains(NEXT.password), || "the log has the password".to_owned())
}

#[test]
fn a_gossiping_pico_w_follows_a_new_router() -> Result<()> {
    let _turn = pico::take_turn()?;
    let elf = firmware::built(pico::WIFI_NAME, &[]);
    let site = start_site()?;
    let image = site.provision_on_wifi(&[])?;
    let mut board = Pico::start_on_wifi(elf, (WIFI.name, WIFI.password), NUMBER, site.cable()?, &image)?;
    follows_a_new_router(&site, &mut board)
}

#[test]
fn a_remote_esp32_follows_a_new_router() -> Result<()> {
    let elf = firmware::built(esp32::C3.name, &[]);
    let tools = Tools::install_or_skip()?;
    let site = start_site()?;
    let image = site.provision_on_wifi(&["-remote"])?;
    let mut board = Esp32::start(&tools, esp32::C3, &[elf], WIFI, NUMBER, site.cable()?, &image)?;
    follows_a_new_router(&site, &mut board)
}

#[test]
fn released_firmware_gets_no_second_network() -> Result<()> {
    let _turn = pico::take_turn()?;
    let elf = released::firmware(&released::sources(V0_3.commit, V0_3.commit)?, pico::WIFI_NAME)?.join("default.elf");
    let site = start_site()?;
    let image = site.provision_on_wifi(&[])?;
    let board = Pico::start_on_wifi(&elf, (WIFI.name, WIFI.password), NUMBER, site.cable()?, &image)?;
    site.is_healthy()?;

    is_refused(set(&site, &ADD), "Update it to Lictor 0.5")?;
    has(
        &site.cluster.manage(&[&["device", "set", NAME, "-out=two.img"][..], &ADD].concat())?,
        "Update it to Lictor 0.5",
    )?;
    let configure = ["device", "configure", &site.owner.private_key_flag(), "two.img"];
    is_refused(site.cluster.manage(&configure), "Update it to Lictor 0.5")?;
    let flash = ["device", "flash", "-board=pico-w", "-settings=two.img", "-uf2=two.uf2", &elf.display().to_string()];
    is_refused(site.cluster.run(&flash), "cannot read the settings")?;
    assert_eq!(board.log.count("trying new settings"), 0);
    Ok(())
}
