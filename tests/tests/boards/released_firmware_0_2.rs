//! An emulated Pico with the firmware, boot loader and settings of 0.2.0 follows its secure cluster through the upgrade: it obeys
//! today's server and commands, moves to a site, and updates itself. The sources come from git.

use std::{
    collections::BTreeMap,
    fs,
    path::{self, Path},
    sync::Mutex,
    time::Duration,
};

use agent_tests::{
    Result,
    cli::has,
    cluster::Cluster,
    firmware,
    hardware::ota::{Site, patient_probes},
    http::list,
    pico,
    released::{self, Release, V0_2},
    subject::{self, Program},
    wait,
};
use serde_json::json;

const NAME: &str = "oven";
const CHECKS: &[&str] = &["temperature", "board"];
/// For everything that a board does at a tenth of its speed, while the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the ELF file of a release. It is built once, because a build writes files that an emulator may be reading.
fn old_firmware(release: Release) -> Result<&'static Path> {
    static BUILT: Mutex<BTreeMap<&str, &Path>> = Mutex::new(BTreeMap::new());
    let mut built = BUILT.lock().unwrap();
    if !built.contains_key(release.commit) {
        let folder = released::firmware(&released::sources(release.commit, release.commit)?, pico::NAME)?;
        built.insert(release.commit, Box::leak(folder.join("default.elf").into_boxed_path()));
    }
    Ok(built[release.commit])
}

fn upgrade_server(cluster: &mut Cluster) -> Result<()> {
    cluster.program = path::absolute(Program::Lictor.program()?)?;
    cluster.servers[0].program.clone_from(&cluster.program);
    cluster.restart()
}

/// Waits until the board runs `version` of Lictor with its settings, and nothing in the cluster has a problem.
fn is_healthy(site: &Site, version: &str) -> Result<()> {
    wait::until(&format!("a healthy board with {version}"), TIMEOUT, || {
        site.node().is_healthy(CHECKS, &[("room", "attic")])?;
        let boards = site.cluster.manager().json("device list -format=json")?;
        wait::check(list(&boards).iter().any(|it| it["LictorVersion"] == version), || boards.to_string())?;
        site.cluster.manage("status -check").map(drop)
    })
}

fn obeys(site: &Site, firmware: &Path) -> Result<()> {
    // The board may still be looking for the server.
    wait::until("a blinking board", TIMEOUT, || site.cluster.manage(&["device", "identify", NAME]))?;
    // The command finds the decoder beside its own program.
    subject::built("agent-log", "lictor-defmt")?;
    has(&site.cluster.manage(&["device", "logs", &format!("-elf={}", firmware.display()), NAME])?, "blinking for")?;
    site.cluster.manage(&["device", "restart", NAME])?;
    wait::until("the report of the restart", TIMEOUT, || {
        let start = site.node().meta("lictor-start")?;
        wait::check(start.ends_with(" requested"), || start.clone())
    })
}

/// Today's server finds a reading in the output of the old firmware.
fn has_a_reading(site: &Site) -> Result<()> {
    let series = format!(r#"lictor_reading{{node="{NAME}",check="temperature",name="value",site="acme"}} "#);
    wait::until("the reading of the thermometer", TIMEOUT, || {
        let page = site.cluster.server().http.with_token(&site.cluster.token).get_bytes("/v1/health/metrics")?;
        has(&String::from_utf8(page)?, &series)
    })
}

fn is_at_the_site(site: &Site) -> Result<()> {
    site.cluster.server().wait_for_dns("thermo.service.acme.site.consul", &[site.address()])
}

fn update(site: &Site, firmware: &Path) -> Result<()> {
    // Prebuilt firmware has the name of its board.
    let folder = site.owner.path("firmware");
    fs::create_dir(&folder)?;
    for end in ["elf", "second.elf"] {
        fs::copy(firmware.with_extension(end), folder.join("default").with_extension(end))?;
    }
    let file = site.owner.sign(pico::NAME, 1, &folder)?;
    let said = site.cluster.manage(&["device", "update", "-site=acme", "-watch=5s", &file.display().to_string()])?;
    println!("{said}");
    wait::check(said.contains("on trial") && !said.contains("worse"), || said)?;
    assert_eq!(site.node().meta("release")?, "1");
    Ok(())
}

/// The `flags` of a release that has sites must name the site `acme`.
pub fn follows_the_upgrade(release: Release, flags: &[&str]) -> Result<()> {
    pico::install()?;
    let old = old_firmware(release)?;
    let new = firmware::built(pico::NAME, &[]);
    let limits = json!({"limits": {"rpc_handshake_timeout": "60s"}});
    let builder = Cluster::secure().release(&release.program()?).settings(patient_probes()).settings(limits);
    let mut site = Site::start(builder.timeout(TIMEOUT), NAME, CHECKS)?;
    let flags = [flags, &["-node-meta=room:attic"]].concat();
    let _board = site.start_pico(old, &site.provision(&flags)?)?;
    is_healthy(&site, release.version)?;

    upgrade_server(&mut site.cluster)?;
    if release == V0_2 {
        // This binds the board's token to a site, and writes a new image. The board gets nothing.
        site.provision(&[&flags[..], &["-keep-token", "-site=acme"]].concat())?;
    }
    obeys(&site, old)?;
    is_healthy(&site, release.version)?;
    is_at_the_site(&site)?;
    has_a_reading(&site)?;
    let key = site.owner.private_key_flag();
    site.cluster.run(&["device", "configure", "-cluster=cluster", &key, "-watch=5s", &format!("{NAME}.img")])?;
    is_healthy(&site, release.version)?;
    is_at_the_site(&site)?;

    update(&site, new)?;
    is_healthy(&site, env!("CARGO_PKG_VERSION"))?;
    is_at_the_site(&site)
}

#[test]
fn a_gossiping_board_works_with_a_new_server_and_updates_itself() -> Result<()> {
    follows_the_upgrade(V0_2, &[])
}

#[test]
fn a_remote_board_works_with_a_new_server_and_updates_itself() -> Result<()> {
    follows_the_upgrade(V0_2, &["-remote", "-heartbeat=10s"])
}
