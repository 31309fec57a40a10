//! What users have from the first release with OTA updates still works: its boards take updates, and its firmware compiles with
//! today's libraries. The sources come from git.

use std::{fs, os::unix::fs::symlink, path::PathBuf, time::Duration};

use agent_tests::{
    Result,
    cli::Outcome,
    cluster::Cluster,
    hardware::ota::{Site, patient_probes},
    peers::root,
    pico, released,
    releases::Fault,
    subject::Program,
    wait,
};

const RELEASE: &str = "d5220004";

#[test]
fn its_boards_take_releases_of_today_and_go_back() -> Result<()> {
    pico::install()?;
    let old = released::firmware(&released::sources(RELEASE, RELEASE)?, pico::NAME)?;
    let consul = Cluster::plain().program(Program::Consul).encrypted().settings(patient_probes());
    let site = Site::start(consul.timeout(Duration::from_secs(120)), "old", &["temperature"])?;
    let image = pico::image(&site.cluster.board_settings("old"), &site.owner.keys)?;
    let _board = site.start_pico(&old.join("default.elf"), &image)?;
    let update = |file: PathBuf, is_good: bool, release: &str| {
        site.node().wait_for_check("temperature", "passing")?;
        let outcome = Outcome::of(site.lictor()?.command("device update -watch=5s -ignore=board").arg(file))?;
        let running = site.node().meta("release")?;
        wait::check((outcome.code == 0) == is_good && running == release, || format!("{running}: {outcome:?}"))
    };
    // The old boot loader also obeys a rollback after a crash loop.
    update(site.owner.sign_with(Fault::PanicsAfterTrial, 1)?, false, "0")?;
    update(site.owner.sign_with(Fault::None, 2)?, true, "2")?;
    update(site.owner.sign(pico::NAME, 3, &old)?, true, "3")
}

#[test]
fn its_firmware_compiles_unchanged() -> Result<()> {
    let old = released::sources(RELEASE, "with-new-libraries")?;
    for library in ["agent-core", "agent-embedded"] {
        if !old.join(library).is_symlink() {
            fs::remove_dir_all(old.join(library))?;
            symlink(root().join(library), old.join(library))?;
        }
    }
    // Only the libraries' own manifests need the workspace of today, and the crate that their tests use.
    if !old.join("tests/seeds").is_symlink() {
        symlink(root().join("tests/seeds"), old.join("tests/seeds"))?;
    }
    let workspace = fs::read_to_string(root().join("Cargo.toml"))?;
    let members = r#"members = ["agent-core", "agent-embedded", "xtask"]"#;
    let lines = workspace.lines().filter(|line| !line.starts_with("default-members"));
    let lines: Vec<&str> = lines.map(|line| if line.starts_with("members") { members } else { line }).collect();
    fs::write(old.join("Cargo.toml"), lines.join("\n"))?;
    fs::write(old.join(".cargo/config.toml"), "[alias]\nxtask = \"run --quiet --package xtask --\"\n")?;
    ["w5500-evb-pico", "pico-w", "lm3s6965evb", "nucleo-h743zi", "esp32-c3"]
        .into_iter()
        .try_for_each(|board| released::firmware(&old, board).map(drop))
}
