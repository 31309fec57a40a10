//! An emulated Pico gets releases and settings in the cluster of `lictor setup`, as in docs/board-updates.md.

use std::{
    process::{Child, Stdio},
    time::Duration,
};

use agent_embedded::provision::{MoreSettings, Settings};
use agent_tests::{
    Result,
    cluster::Cluster,
    cluster::Status,
    ether::Switch,
    gateway::Gateway,
    http::text,
    pico::{self, Pico},
    releases::{Fault, Owner, faulty_firmware},
    wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;

const NAME: &str = "pico-1";
/// For everything that a board does at a tenth of its speed, while the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(600);

struct Site {
    board: Pico,
    owner: Owner,
    cluster: Cluster,
    _gateway: Gateway,
    _switch: Switch,
}

impl Site {
    fn start() -> Result<Self> {
        pico::install()?;
        // An emulated board may answer late if the machine is busy.
        let gossip = json!({"gossip_lan": {"probe_interval": "3s", "probe_timeout": "2s"}});
        let (cluster, owner, switch) = (Cluster::set_up().settings(gossip).start()?, Owner::new()?, Switch::new(3));
        let gateway = Gateway::new(&switch, &cluster.network)?;
        let image = cluster.provision(NAME, &[&key_flag(&owner)])?;
        let board = Pico::start_with_image(faulty_firmware(), 5, switch.plug()?.1, &image)?;
        let site = Site { board, owner, cluster, _gateway: gateway, _switch: switch };
        site.says("release", "0")?;
        site.is_healthy()?;
        Ok(site)
    }

    /// Waits for a value of the board's metadata.
    fn says(&self, key: &str, value: &str) -> Result<()> {
        wait::until(&format!("{key} to be {value:?}"), TIMEOUT, || {
            let node = self.cluster.get(&format!("/v1/catalog/node/{NAME}"))?;
            wait::check(text(&node["Node"]["Meta"], key) == value, || node["Node"].to_string())
        })
    }

    fn is_healthy(&self) -> Result<()> {
        wait::until("a healthy board", TIMEOUT, || {
            ["serfHealth", "temperature", "board"]
                .iter()
                .try_for_each(|id| self.cluster.shows_check(NAME, id, "passing"))
        })
    }

    fn power_cycle(&mut self) -> Result<()> {
        self.board.power_off()?;
        wait::until("the board to fail", TIMEOUT, || self.cluster.sees(NAME, Status::Failed))?;
        self.board.power_on()?;
        self.says("reset", "power-on")?;
        self.is_healthy()
    }

    fn update(&self, number: u32, fault: Fault) -> Result<String> {
        let file = self.owner.sign_with(fault, number)?;
        let said = self.cluster.run(&["device", "update", "-watch=5s", &file.display().to_string()]);
        println!("{said:?}");
        said
    }

    fn configure(&self, watch: &str) -> Result<Child> {
        let (key, image) = (format!("-key={}", self.owner.key().display()), format!("{NAME}.img"));
        let mut command = self.cluster.command(&["device", "configure", &key, watch, &image]);
        Ok(command.stderr(Stdio::piped()).spawn()?)
    }
}

fn key_flag(owner: &Owner) -> String {
    format!("-update-key={}", BASE64_STANDARD.encode(owner.keys[0]))
}

fn lose_late_panic() -> Result<()> {
    let mut site = Site::start()?;
    let said = site.update(1, Fault::None)?;
    wait::check(!said.contains("worse"), || said)?;
    let error = site.update(2, Fault::PanicsAfterTrial).err().ok_or("the release was kept")?.to_string();
    let parts = ["crash loop (panic at faults.rs:", ") after its trial. It has release 1 again"];
    wait::check(parts.iter().all(|part| error.contains(part)), || error.clone())?;
    site.power_cycle()?;
    site.says("release", "1")?;
    let status = site.cluster.manage(&["status"])?;
    wait::check(status.contains("release 2 went into a crash loop, and was rolled back to 1"), || status.clone())?;
    let error = site.update(2, Fault::PanicsAfterTrial).err().ok_or("the release was kept")?.to_string();
    wait::check(error.contains("select it with -node"), || error.clone())?;

    // A sick board is repaired.
    site.board.set_celsius(105)?;
    wait::until("a critical check", TIMEOUT, || site.cluster.shows_check(NAME, "temperature", "critical"))?;
    site.update(3, Fault::None)?;
    site.says("crash_loop", "")
}

#[test]
fn a_release_that_only_panics_after_its_trial_is_rolled_back() {
    lose_late_panic().unwrap();
}

fn rotate_during_trial() -> Result<()> {
    let mut site = Site::start()?;
    let keyring = |change: String| site.cluster.manage(&["keyring", &change]);
    let image = site.cluster.provision(NAME, &[&key_flag(&site.owner)])?;
    let settings = Settings::decode(&image)?;
    let (old, new) = (BASE64_STANDARD.encode(settings.keys[0]), site.cluster.run(&["keygen"])?.trim().to_owned());
    let configure = site.configure("-watch=30s")?;
    site.says("update", "settings trial")?;
    let error = keyring(format!("-install={new}")).err().ok_or("a board on trial has confirmed a key")?.to_string();
    wait::check(error.contains("this board is trying new settings"), || error.clone())?;
    let output = configure.wait_with_output()?;
    wait::check(output.status.success(), || format!("{output:?}"))?;
    for change in [format!("-install={new}"), format!("-use={new}"), format!("-remove={old}")] {
        wait::until("all members to confirm", TIMEOUT, || keyring(change.clone()))?;
    }
    site.power_cycle()?;

    // The servers still know the board and contact it, so it is a member even with a wrong seed.
    let (more, key) = (MoreSettings::decode(&image)?, BASE64_STANDARD.decode(new)?);
    let nobody = format!("{}:9", site.cluster.network.address(1));
    let mut settings = Settings::decode(&image)?;
    settings.seeds = [nobody.as_str()].into_iter().collect();
    settings.keys = [key.as_slice()].into_iter().collect();
    let mut page = [0; 1024];
    let len = settings.encode_with(&more, &mut page).map_err(|error| error.as_str())?;
    std::fs::write(site.cluster.path(&format!("{NAME}.img")), &page[..len])?;
    let output = site.configure("-watch=5s")?.wait_with_output()?;
    let errors = String::from_utf8(output.stderr)?;
    wait::check(errors.contains("no seed of its new settings answers. It has its old settings again"), || {
        errors.clone()
    })?;
    site.is_healthy()
}

#[test]
fn a_rotation_of_the_gossip_key_or_a_dead_seed_loses_no_board() {
    rotate_during_trial().unwrap();
}

#[test]
fn a_board_is_converted_in_both_directions_and_rolls_back_without_a_connection() -> Result<()> {
    let mut site = Site::start()?;
    let convert = |site: &Site, flags: &[&str], secured_by: &str| {
        site.cluster.provision(NAME, &[&[key_flag(&site.owner).as_str()], flags].concat())?;
        let output = site.configure("-watch=5s")?.wait_with_output()?;
        wait::check(output.status.success(), || format!("{output:?}"))?;
        site.says("secured_by", secured_by)?;
        site.is_healthy()?;
        wait::until("a healthy cluster", TIMEOUT, || site.cluster.manage(&["status", "-check"]).map(drop))
    };
    convert(&site, &["-remote"], "remote")?;
    wait::until("the board to leave the member list", TIMEOUT, || {
        let members = site.cluster.manage(&["members"])?;
        wait::check(!members.contains(NAME), || members.clone())
    })?;
    site.is_healthy()?;
    convert(&site, &[], "channel")?;
    site.power_cycle()?;

    let image = site.cluster.provision(NAME, &[&key_flag(&site.owner), "-remote"])?;
    let nobody = format!("{}:9", site.cluster.network.address(1));
    let settings = Settings { seeds: [nobody.as_str()].into(), ..Settings::decode(&image)? };
    let mut page = [0; 1024];
    let len = settings.encode_with(&MoreSettings::decode(&image)?, &mut page)?;
    std::fs::write(site.cluster.path(&format!("{NAME}.img")), &page[..len])?;
    let output = site.configure("-watch=5s")?.wait_with_output()?;
    wait::check(!output.status.success(), || format!("{output:?}"))?;
    site.says("update", "settings returned")?;
    site.says("secured_by", "channel")?;
    site.is_healthy()
}
