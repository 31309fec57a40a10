//! A cluster whose boards are the programs in `tests/c/updates`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use agent_tests::{
    Result,
    c_device::{TIMEOUT, source},
    cli::{Outcome, output},
    cluster::{Cluster, Node},
    process::Process,
};
use serde_json::json;

use crate::c_library::{ARCHIVE, WARNINGS, library_named};

/// The boot loader, and the ports as one object file.
static PARTS: LazyLock<tempfile::TempDir> = LazyLock::new(|| {
    let folder = tempfile::tempdir().expect("there is a directory");
    let ports = ["posix.c", "sockets.c"].map(|file| ARCHIVE.join("port").join(file));
    output(compiler(folder.path()).arg("-r").args(ports).args(["-o", "port.o"])).expect("the ports compile");
    output(compiler(folder.path()).arg(source("updates/boot_loader.c")).args(["-o", "boot"])).expect("it compiles");
    folder
});

fn compiler(folder: &Path) -> Command {
    let mut cc = Command::new("cc");
    cc.args(["-std=c99", "-pthread"]).args(WARNINGS).arg("-I").arg(ARCHIVE.join("include")).current_dir(folder);
    cc
}

/// The cluster of `lictor setup`, with the firmware `first.bin` for new boards.
pub struct Site {
    pub cluster: Cluster,
}

/// A board that runs.
pub struct Door {
    pub name: String,
    pub process: Process,
    folder: PathBuf,
}

impl Site {
    pub fn start() -> Result<Self> {
        // A board that restarts on a busy machine must not count as failed.
        let site =
            Site { cluster: Cluster::set_up().settings(json!({ "gossip_lan": { "suspicion_mult": 30 } })).start()? };
        site.build("door", "first", "NONE")?;
        Ok(site)
    }

    /// Compiles the firmware for `product` into the file `VERSION.bin`.
    pub fn build(&self, product: &str, version: &str, fault: &str) -> Result<()> {
        let mut cc = compiler(&self.cluster.path(""));
        cc.args([format!("-DPRODUCT={product:?}"), format!("-DVERSION={version:?}"), format!("-DFAULT={fault}")]);
        cc.arg(source("updates/firmware.c")).arg(PARTS.path().join("port.o")).arg(library_named("lictor_ota"));
        output(cc.args(["-s", "-Wl,--gc-sections", "-o", &format!("{version}.bin")])).map(drop)
    }

    /// Flashes and starts the board `door-NUMBER`, with more `flags` for `device provision`. It has these `files` from its start.
    pub fn add(&self, number: u8, flags: &[&str], files: &[(&str, &str)]) -> Result<Door> {
        let name = format!("door-{number}");
        let folder = self.cluster.path(&name);
        fs::create_dir(&folder)?;
        let keys = ["-service=door", "-watch-key=door/a", "-watch-key=door/b", "-watch-key=door/c"];
        fs::write(folder.join("page"), self.cluster.provision(&name, &[&keys, flags].concat())?)?;
        files.iter().try_for_each(|(name, text)| fs::write(folder.join(name), text))?;
        self.flash(&folder, "first")?;
        Ok(Door { process: self.power_on(number, &folder)?, name, folder })
    }

    /// Writes firmware into the first slot of a board, as a cable does.
    pub fn reflash(&self, door: &mut Door, number: u8, version: &str) -> Result<()> {
        door.process.kill()?;
        self.flash(&door.folder, version)?;
        door.process = self.power_on(number, &door.folder)?;
        Ok(())
    }

    fn flash(&self, folder: &Path, version: &str) -> Result<()> {
        // If this process wrote the file, a child of another thread could still have it open when it is to run.
        let mut copy = Command::new("cp");
        output(
            copy.arg("--remove-destination")
                .arg(self.cluster.path(&format!("{version}.bin")))
                .arg(folder.join("slot0")),
        )?;
        Ok(fs::write(folder.join("confirmed"), "0")?)
    }

    fn power_on(&self, number: u8, folder: &Path) -> Result<Process> {
        let mut boot = Command::new(PARTS.path().join("boot"));
        let address = self.cluster.network.address(self.cluster.next_host() + number);
        boot.current_dir(folder).env("ADDRESS", address.to_string());
        Process::start("a door", boot, &folder.join("log"))
    }

    pub fn node<'a>(&'a self, door: &'a Door) -> Node<'a> {
        self.cluster.node(&door.name).within(TIMEOUT)
    }

    /// Waits until a board is healthy with this release and version.
    pub fn runs(&self, door: &Door, release: &str, version: &str) -> Result<()> {
        self.node(door).wait_until_healthy(&["hinge"], &[("release", release), ("firmware", version)])
    }

    /// The command `device update` with these arguments.
    pub fn update_command(&self, arguments: &str) -> Command {
        self.cluster.command(&format!("device update -watch=2s {arguments}"))
    }

    /// Runs that command, which must end with `code`. Returns all that it has printed.
    pub fn update(&self, arguments: &str, code: i32) -> Result<String> {
        let outcome = Outcome::of(&mut self.update_command(arguments))?;
        if outcome.code == code { Ok(outcome.text()) } else { Err(format!("{arguments}: {outcome:?}").into()) }
    }

    /// Starts that command.
    pub fn start_update(&self, arguments: &str, log: &str) -> Result<Process> {
        Process::start("device update", self.update_command(arguments), &self.cluster.path(log))
    }
}

impl Door {
    /// Creates or removes a file that steers the board.
    pub fn switch(&self, file: &str, is_on: bool) -> Result<()> {
        let path = self.folder.join(file);
        Ok(if is_on { fs::write(path, "") } else { fs::remove_file(path) }?)
    }

    pub fn says(&self, words: &str) -> Result<()> {
        self.process.wait_for_log(words, TIMEOUT)
    }
}
