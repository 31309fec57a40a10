//! What users have from the first release with OTA updates still works: its boards take updates, and its firmware compiles with
//! today's libraries. The sources come from git.

use std::{fs, os::unix::fs::symlink, path::PathBuf, process::Command, time::Duration};

use agent_embedded::provision::{MoreSettings, Settings};
use agent_tests::{
    Result,
    cluster::{Agent, Role},
    ether::Switch,
    gateway::Gateway,
    http::text,
    peers::root,
    pico::{self, Pico},
    ports, released,
    releases::{Fault, Owner},
    scenario::{KEY, KEY_BYTES},
    subject::Program,
    wait,
};
use serde_json::json;

const RELEASE: &str = "d5220004";

fn update_old_board() -> Result<()> {
    pico::install()?;
    let old = released::firmware(&released::sources(RELEASE, RELEASE)?, pico::NAME)?;
    let network = ports::Network::free()?;
    let settings = json!({"encrypt": KEY, "gossip_lan": {"probe_interval": "3s", "probe_timeout": "2s"}});
    let mut server = Agent::start(network, 1, Program::Consul, Role::Server(1), &settings)?;
    server.ready()?;
    let (switch, owner, seed) = (Switch::new(3), Owner::new()?, server.gossip().to_string());
    let _gateway = Gateway::new(&switch, &network)?;
    let (mut settings, mut more) = (Settings { node_name: "old", ..Settings::default() }, MoreSettings::default());
    settings.seeds.push(&seed).map_err(|_| "one of four")?;
    settings.keys.push(&KEY_BYTES).map_err(|_| "one of four")?;
    more.update_keys = &owner.keys;
    let elf = Box::leak(old.join("default.elf").into_boxed_path());
    let _board = Pico::start_built(elf, 5, switch.plug()?.1, &settings, &more)?;
    let update = |file: PathBuf, is_good: bool, release: &str| {
        wait::until("a healthy board", Duration::from_secs(120), || {
            server.shows_check("old", "temperature", "passing")
        })?;
        let mut command = Command::new(Program::Lictor.program()?);
        command.args([
            "device",
            "update",
            "-watch=5s",
            "-ignore=board",
            &format!("-http-addr={}", server.http.address()),
        ]);
        let (status, node) = (command.arg(file).status()?, server.http.get("/v1/catalog/node/old")?);
        wait::check((status.success(), text(&node["Node"]["Meta"], "release")) == (is_good, release), || {
            node.to_string()
        })
    };
    // The old boot loader also obeys a rollback after a crash loop.
    update(owner.sign_with(Fault::PanicsAfterTrial, 1)?, false, "0")?;
    update(owner.sign_with(Fault::None, 2)?, true, "2")?;
    update(owner.sign(pico::NAME, 3, &old)?, true, "3")
}

#[test]
fn its_boards_take_releases_of_today_and_go_back() {
    update_old_board().unwrap();
}

fn compile_old_firmware() -> Result<()> {
    let old = released::sources(RELEASE, "with-new-libraries")?;
    for library in ["agent-core", "agent-embedded"] {
        if !old.join(library).is_symlink() {
            fs::remove_dir_all(old.join(library))?;
            symlink(root().join(library), old.join(library))?;
        }
    }
    // Only the libraries' own manifests need the workspace of today.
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

#[test]
fn its_firmware_compiles_unchanged() {
    compile_old_firmware().unwrap();
}
