//! Builds the project of `docs/pico-sdk.md`, and adds its board to a cluster.

use std::{fs, path::PathBuf, process::Command, sync::LazyLock, time::Duration};

use agent_tests::{
    Result,
    c_device::{TIMEOUT, source},
    cli::output,
    cluster::Cluster,
    hardware::ota::NUMBER,
    peers::root,
    pico::{self, Pico},
    sdk::{Project, Thermo},
};
use serde_json::json;

pub const FIRMWARE: &str = "build/thermo.elf";
/// The line of the page that adds OTA updates.
pub const UPDATES: &str = "lictor_pico_updates(thermo)";

/// The folder with the Pico SDK and lwIP.
static SOURCES: LazyLock<PathBuf> = LazyLock::new(|| {
    let folder = root().join("target/c/sources");
    output(Command::new("bash").arg(source("sources.sh")).arg(&folder)).expect("lwIP is downloaded");
    let mut sdk = Command::new("bash");
    output(sdk.arg(root().join("tests/peers.sh")).arg(&folder).arg("pico-sdk")).expect("the Pico SDK is downloaded");
    folder
});

/// The page's project without [`UPDATES`].
pub fn write_project() -> Result<Project> {
    let project = Project::new("pico-sdk.md", Some("cortex-m0"))?;
    fs::write(project.path("CMakeLists.txt"), cmake_without_updates(&project))?;
    fs::write(project.path("main.c"), project.files("c")[0])?;
    Ok(project)
}

pub fn cmake_without_updates(project: &Project) -> String {
    project.files("cmake")[0].replace(UPDATES, "")
}

/// Runs the page's commands for the SDK's `board`.
pub fn build(project: &Project, board: &str) -> Result<()> {
    for words in ["cmake -B", "cmake --build"] {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(project.command(words)?.replace("pico_w", board)).current_dir(project.path(""));
        shell.env("PICO_SDK_PATH", SOURCES.join("pico-sdk")).env("PICO_LWIP_PATH", SOURCES.join("lwip"));
        output(shell.env("CFLAGS", format!("-Wall -Werror -include {}", source("board/route.h").display())))?;
    }
    Ok(())
}

/// A project, its cluster, and the drive that the board shows while BOOTSEL is held.
pub struct Desk {
    pub project: Project,
    pub cluster: Cluster,
}

impl Desk {
    /// Builds `project`.
    pub fn new(project: Project) -> Result<Self> {
        pico::install()?;
        build(&project, "pico")?;
        // The emulator needs seconds for a handshake, in which the board answers no probe.
        let cluster = Cluster::set_up().settings(json!({ "gossip_lan": { "suspicion_mult": 60 } })).router().start()?;
        // lwIP counts leases in minutes.
        cluster.router().gateway.set_lease(Duration::from_secs(3600));
        Ok(Desk { project, cluster })
    }

    /// Returns a new directory that looks like the drive of a board.
    pub fn drive(&self, name: &str) -> Result<PathBuf> {
        let drive = self.project.path(name);
        fs::create_dir(&drive)?;
        fs::write(drive.join("INFO_UF2.TXT"), "UF2 Bootloader v3.0\nModel: Raspberry Pi RP2\nBoard-ID: RPI-RP2\n")?;
        Ok(drive)
    }

    /// Runs the page's `device setup` with these words, and gives `copy` the file that it writes to the drive.
    pub fn add<T>(&self, words: &str, flags: &[&str], name: &str, copy: impl FnOnce(&[u8]) -> Result<T>) -> Result<T> {
        let drive = self.drive(name)?;
        let line = self.project.command(words)?.replace(" -wifi=home", "");
        let port = format!("-port={}", drive.display());
        let setup = self.project.start_setup(&self.cluster, &line, &[flags, &[&port]].concat(), &drive)?;
        setup.wait_for_log("Waiting until", TIMEOUT)?;
        let board = copy(&fs::read(drive.join("lictor.uf2"))?)?;
        self.thermo(name).was_added_by(setup)?;
        Ok(board)
    }

    /// Adds a new board as `kitchen`, with the project's firmware.
    pub fn add_kitchen(&self) -> Result<Pico> {
        self.add_kitchen_with(&[])
    }

    /// The same with more `flags` for `device setup`.
    pub fn add_kitchen_with(&self, flags: &[&str]) -> Result<Pico> {
        self.add("-firmware=", flags, "kitchen", |uf2| {
            Pico::start_with_sdk(&self.project.path(FIRMWARE), NUMBER, self.cluster.router().plug(NUMBER)?, uf2)
        })
    }

    pub fn thermo<'a>(&'a self, name: &'a str) -> Thermo<'a> {
        Thermo { cluster: &self.cluster, name, address: self.cluster.router().address_of(NUMBER).into() }
    }
}
