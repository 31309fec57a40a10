//! An emulated Pico gets releases and settings in the cluster of `lictor setup`, as in docs/board-updates.md.

use std::{
    fs,
    process::{Command, Stdio},
    time::Duration,
};

use agent_embedded::provision::{MAX_IMAGE, MoreSettings, Settings};
use agent_tests::{
    Result,
    cli::{Outcome, has, is_refused, output},
    cluster::Cluster,
    hardware::ota::{Site, patient_probes, place_of_fault},
    pages::has_lines,
    pico::{self, Pico},
    releases::{Fault, faulty_firmware},
    wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};

const NAME: &str = "pico-1";
const IMAGE: &str = "pico-1.img";
/// The name of the firmware in backtraces.
const CRATE: &str = "w5500_evb_pico";
/// For everything that a board does at a tenth of its speed, while the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(600);

fn start() -> Result<(Site, Pico)> {
    pico::install()?;
    let builder = Cluster::set_up().settings(patient_probes()).timeout(TIMEOUT);
    let site = Site::start(builder, NAME, &["temperature", "board"])?;
    let board = site.start_pico(faulty_firmware(), &site.provision(&[])?)?;
    site.is_healthy_with(&[("release", "0")])?;
    Ok((site, board))
}

fn power_cycle(site: &Site, board: &mut Pico) -> Result<()> {
    board.power_off_until_failed(site.node())?;
    site.is_healthy_with(&[("reset", "power-on")])
}

fn update(site: &Site, number: u32, fault: Fault) -> Result<String> {
    let file = site.owner.sign_with(fault, number)?;
    let said = site.cluster.run(&["device", "update", "-watch=5s", &file.display().to_string()]);
    println!("{said:?}");
    said
}

/// Lets the board run an undefined instruction, and waits until the crashes at that place have these `releases`.
fn fault(site: &Site, count: u32, releases: &str) -> Result<()> {
    site.cluster.manage("event -name=test-instruction")?;
    site.shows_crashes(&[], &format!("{} hard fault {NAME} {count} {releases} …", place_of_fault("udf #0")?))?;
    site.is_healthy()
}

fn configure(site: &Site, watch: &str) -> Command {
    site.cluster.command(&["device", "configure", &site.owner.private_key_flag(), watch, IMAGE])
}

/// Sends the board these settings, but with a seed that does not answer.
fn configure_dead_seed(site: &Site, settings: Settings<'_>) -> Result<Outcome> {
    let nobody = format!("{}:9", site.cluster.server().address());
    let settings = Settings { seeds: [nobody.as_str()].into(), ..settings };
    let provisioned = fs::read(site.cluster.path(IMAGE))?;
    let mut page = [0; MAX_IMAGE];
    let len = settings.encode_with(&MoreSettings::decode(&provisioned)?, &mut page)?;
    fs::write(site.cluster.path(IMAGE), &page[..len])?;
    Outcome::of(&mut configure(site, "-watch=5s"))
}

#[test]
fn three_commands_lead_from_a_new_server_to_a_confirmed_update() -> Result<()> {
    pico::install()?;
    let builder = Cluster::set_up().settings(patient_probes()).timeout(TIMEOUT);
    let site = Site::start(builder, NAME, &["temperature", "board"])?;
    site.cluster.run(&["device", "provision", &format!("-out={IMAGE}"), NAME])?;
    let _board = site.start_pico(faulty_firmware(), &fs::read(site.cluster.path(IMAGE))?)?;
    site.is_healthy_with(&[("release", "0")])?;
    let firmware = faulty_firmware().display().to_string();
    has(&site.cluster.run(&["device", "update", "-watch=5s", &firmware])?, "All boards have release 1: 1 of 1")?;
    site.cluster.run("device set -all -node-meta=room:attic -watch=5s")?;
    site.is_healthy_with(&[("release", "1"), ("room", "attic")])
}

#[test]
fn a_release_that_only_panics_after_its_trial_is_rolled_back_and_crashes_have_backtraces() -> Result<()> {
    let (site, mut board) = start()?;
    let said = update(&site, 1, Fault::None)?;
    wait::check(!said.contains("worse"), || said)?;
    let error = update(&site, 2, Fault::PanicsAfterTrial).err().ok_or("the release was kept")?.to_string();
    has(&error, "crash loop (panic at faults.rs:")?;
    has(&error, ") after its trial. It has release 1 again")?;
    let place = place_of_fault("only shows after the trial")?;
    has_lines(&error, &format!("Release 2 has crashed on {NAME} in {place}: panic\n… {CRATE}::faults::spoil…"))?;
    power_cycle(&site, &mut board)?;
    site.node().wait_for_meta(&[("release", "1")])?;
    has(&site.cluster.manage("status")?, "release 2 went into a crash loop, and was rolled back to 1")?;
    is_refused(update(&site, 2, Fault::PanicsAfterTrial), "select it with -node")?;
    fault(&site, 1, "1")?;

    // A sick board is repaired.
    board.set_celsius(105)?;
    site.node().wait_for_check("temperature", "critical")?;
    update(&site, 3, Fault::None)?;
    site.node().wait_for_meta(&[("crash_loop", "")])?;

    // The same firmware now runs in the other slot, and so at other addresses.
    board.set_celsius(21)?;
    site.is_healthy()?;
    fault(&site, 2, "3, 1")?;

    // The release that reports this hang is not the one that has recorded it.
    let error = update(&site, 4, Fault::Hangs).err().ok_or("the release was kept")?.to_string();
    has(&error, "It has release 3 again")?;
    let (hang, call) = (format!("{CRATE}::faults::hang"), place_of_fault("b'h' => hang()")?);
    let backtrace = format!("… {hang}…\n… {CRATE}::faults::spoil…\nat …/{call}\n… embassy_executor::raw::…");
    has_lines(&error, &format!("Release 4 has crashed on {NAME} in {hang}: hang\n{backtrace}"))?;
    let shown = site.shows_crashes(&[NAME], &format!("{hang}: hang, release 4, once, …\n{backtrace}"))?;
    println!("{shown}");
    wait::check(!shown.contains("Warning"), || shown)
}

#[test]
fn a_rotation_of_the_gossip_key_or_a_dead_seed_loses_no_board() -> Result<()> {
    let (site, mut board) = start()?;
    let keyring = |change: &str| site.cluster.manage(&["keyring", change]);
    let image = site.provision(&[])?;
    let settings = Settings::decode(&image)?;
    let old = BASE64_STANDARD.encode(settings.keys[0]);
    let new = site.cluster.run("keygen")?.trim().to_owned();
    let command = configure(&site, "-watch=30s").stderr(Stdio::piped()).spawn()?;
    site.node().wait_for_meta(&[("update", "settings trial")])?;
    is_refused(keyring(&format!("-install={new}")), "this board is trying new settings")?;
    let ended = command.wait_with_output()?;
    assert!(ended.status.success(), "{ended:?}");
    for change in [format!("-install={new}"), format!("-use={new}"), format!("-remove={old}")] {
        wait::until("all members to confirm", TIMEOUT, || keyring(&change))?;
    }
    power_cycle(&site, &mut board)?;

    // The servers still know the board and contact it, so it is a member even with a wrong seed.
    let key = BASE64_STANDARD.decode(new)?;
    let outcome = configure_dead_seed(&site, Settings { keys: [key.as_slice()].into(), ..settings })?;
    has(&outcome.err, "no seed of its new settings answers. It has its old settings again")?;
    site.is_healthy()
}

#[test]
fn a_board_is_converted_in_both_directions_and_rolls_back_without_a_connection() -> Result<()> {
    let (site, mut board) = start()?;
    let convert = |flags: &[&str], secured_by: &str| {
        site.provision(flags)?;
        output(&mut configure(&site, "-watch=5s"))?;
        site.is_healthy_with(&[("secured_by", secured_by)])?;
        wait::until("a healthy cluster", TIMEOUT, || site.cluster.manage("status -check"))
    };
    convert(&["-remote"], "remote")?;
    wait::until("the board to leave the member list", TIMEOUT, || {
        let members = site.cluster.manage("members")?;
        wait::check(!members.contains(NAME), || members.clone())
    })?;
    site.is_healthy()?;
    convert(&[], "channel")?;
    power_cycle(&site, &mut board)?;

    let outcome = configure_dead_seed(&site, Settings::decode(&site.provision(&["-remote"])?)?)?;
    assert_ne!(outcome.code, 0, "{outcome:?}");
    site.node().wait_for_meta(&[("update", "settings returned")])?;
    site.is_healthy_with(&[("secured_by", "channel")])
}
