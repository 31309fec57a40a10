//! Projects for ESP-IDF, the Pico SDK and ESPHome: how they are made from their pages, and what each of them must do.

use std::{
    env, fs,
    net::IpAddr,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;
use tempfile::TempDir;

use crate::{
    Result,
    c_device::{NAME, TIMEOUT, finds_thermo},
    cli::output,
    cluster::{Cluster, Node},
    http::{list, text},
    pages::{Block, blocks},
    peers::root,
    process::Process,
    wait, xtask,
};

/// The folder of the unpacked archive.
pub const ARCHIVE: &str = concat!("lictor-c-", env!("CARGO_PKG_VERSION"));
/// The password of the Wi-Fi network `home`.
pub const WIFI_PASSWORD: &str = "twelve hens";
/// The key that the projects watch.
const LIMIT: &str = "/v1/kv/thermo/limit";

/// A directory with the unpacked archive, and the page that says what else goes into it.
pub struct Project {
    folder: TempDir,
    blocks: Vec<Block>,
}

impl Project {
    /// Reads `page` in `docs`. The archive has only the library for `processor`, or else that for this machine.
    ///
    /// # Errors
    /// The library cannot be built.
    pub fn new(page: &str, processor: Option<&str>) -> Result<Self> {
        Self::with_libraries("--c-for", page, processor)
    }

    /// The same with the library for OTA updates too.
    pub fn with_updates(page: &str, processor: Option<&str>) -> Result<Self> {
        Self::with_libraries("--c-ota-for", page, processor)
    }

    fn with_libraries(flag: &str, page: &str, processor: Option<&str>) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let host = format!("linux-{}", env::consts::ARCH);
        let mut build = xtask::command();
        output(build.args(["firmware", "build", flag, processor.unwrap_or(&host)]).arg(folder.path().join(ARCHIVE)))?;
        Ok(Project { folder, blocks: blocks(&fs::read_to_string(root().join("docs").join(page))?) })
    }

    /// The path of a file in it.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The page's files in this language.
    pub fn files(&self, language: &str) -> Vec<&str> {
        let files = self.blocks.iter().filter(|block| block.language.as_deref() == Some(language));
        files.map(|block| &*block.text).collect()
    }

    /// The page's first command with these words.
    ///
    /// # Errors
    /// It has none.
    pub fn command(&self, words: &str) -> Result<&str> {
        let mut lines =
            self.blocks.iter().filter(|block| block.language.is_none()).flat_map(|block| block.text.lines());
        Ok(lines.find(|line| line.contains(words)).ok_or_else(|| format!("the page has no command with {words:?}"))?)
    }

    /// Starts `line`, which is a command `lictor device setup` of the page, with more `flags` and with the tools of `board`.
    /// The `cluster` must be from [`Cluster::set_up`].
    ///
    /// # Errors
    /// It does not start.
    pub fn start_setup(&self, cluster: &Cluster, line: &str, flags: &[&str], board: &Path) -> Result<Process> {
        let words: Vec<&str> = line.split(' ').skip(1).collect();
        let (name, own) = words.split_last().ok_or("the command is empty")?;
        let mut setup = cluster.command(own);
        setup.args(flags);
        setup.arg(format!("-timeout={}s", TIMEOUT.as_secs()));
        if line.contains("-wifi=") {
            fs::write(self.path("password"), WIFI_PASSWORD)?;
            setup.arg("-wifi-password-file=password");
        }
        use_flash_tools(setup.arg(name).current_dir(self.folder.path()), board)?;
        Process::start("device setup", setup, &cluster.path(&format!("setup-{name}.log")))
    }
}

/// Makes `command` find the stand-ins for espflash and probe-rs, which work on the file `flash` in the directory `board`.
///
/// # Errors
/// The PATH cannot have their directory.
pub fn use_flash_tools(command: &mut Command, board: &Path) -> Result<()> {
    let usual = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths([root().join("tests/flash_tools")].into_iter().chain(env::split_paths(&usual)))?;
    command.env("PATH", path).env("STAND_IN_BOARD", board);
    Ok(())
}

/// An entry in the partition table of an ESP32.
#[derive(Clone, Copy)]
pub struct Partition {
    /// Its name.
    pub name: &'static str,
    /// Its type and subtype.
    pub kind: [u8; 2],
    /// Its first address.
    pub offset: u32,
    /// Its bytes.
    pub size: u32,
    /// 1: it is encrypted.
    pub flags: u32,
}

impl Partition {
    /// One sector for data of the project.
    pub const fn data(name: &'static str, offset: u32) -> Self {
        Partition { name, kind: [1, 6], offset, size: 0x1000, flags: 0 }
    }
}

/// The flash of an ESP32, which has the header of a boot loader and a table. All else is blank.
pub fn esp32_flash(megabytes: u8, partitions: &[Partition]) -> Vec<u8> {
    let mut flash = vec![0xff; usize::from(megabytes) << 20];
    let size_and_speed = (megabytes.ilog2() as u8) << 4 | 0xf;
    flash[..4].copy_from_slice(&[0xe9, 3, 2, size_and_speed]);
    for (entry, partition) in flash[0x8000..].chunks_mut(32).zip(partitions) {
        entry.fill(0);
        entry[..2].copy_from_slice(&[0xaa, 0x50]);
        entry[2..4].copy_from_slice(&partition.kind);
        entry[4..8].copy_from_slice(&partition.offset.to_le_bytes());
        entry[8..12].copy_from_slice(&partition.size.to_le_bytes());
        entry[12..][..partition.name.len()].copy_from_slice(partition.name.as_bytes());
        entry[28..].copy_from_slice(&partition.flags.to_le_bytes());
    }
    flash
}

/// A board that runs the project of a page.
pub struct Thermo<'a> {
    /// The cluster that it has joined.
    pub cluster: &'a Cluster,
    /// Its name.
    pub name: &'a str,
    /// Its address in DNS.
    pub address: IpAddr,
}

impl<'a> Thermo<'a> {
    /// The board [`NAME`] as a program on this machine, on the next host of the cluster.
    pub fn on_next_host(cluster: &'a Cluster) -> Self {
        Thermo { cluster, name: NAME, address: cluster.network.address(cluster.next_host()) }
    }

    /// Its node, whose waits last up to [`TIMEOUT`].
    pub fn node(&self) -> Node<'a> {
        self.cluster.node(self.name).within(TIMEOUT)
    }

    /// Waits until `device setup` has ended, which must have printed the service's name.
    ///
    /// # Errors
    /// It has not.
    pub fn was_added_by(&self, mut setup: Process) -> Result<()> {
        let status = setup.wait(2 * TIMEOUT)?;
        wait::check(status.success() && setup.log().contains("It offers thermo.service.consul"), || setup.log())?;
        self.is_in_dns()
    }

    /// Waits until it is the only instance of its service in DNS.
    pub fn is_in_dns(&self) -> Result<()> {
        finds_thermo(self.cluster.server().dns(), &[self.address])
    }

    /// The watched key turns its check critical, and back.
    pub fn follows_its_key(&self) -> Result<()> {
        self.cluster.request("PUT", LIMIT, "20")?;
        self.node().wait_for_check("heat", "critical")?;
        finds_thermo(self.cluster.server().dns(), &[])?;
        self.cluster.request("DELETE", LIMIT, "")?;
        self.is_in_dns()
    }

    /// Runs a command of `lictor device` for it, until that succeeds.
    ///
    /// # Errors
    /// It does not within [`TIMEOUT`].
    pub fn obeys(&self, words: &[&str]) -> Result<String> {
        wait::until(words[0], TIMEOUT, || self.cluster.manage(&[&["device"], words, &[self.name]].concat()))
    }

    /// Checks that `device logs` has these texts, in this order.
    ///
    /// # Errors
    /// It has not.
    pub fn has_logged(&self, texts: &[&str]) -> Result<()> {
        let log = self.obeys(&["logs"])?;
        let mut rest = &*log;
        for text in texts {
            rest = rest.split_once(text).ok_or_else(|| format!("{text:?} is missing: {log}"))?.1;
        }
        Ok(())
    }

    /// Waits until it has reported its start with this number and reason, such as `2 requested`, and is healthy. Only a board
    /// that saves its state can count.
    pub fn has_started(&self, start: &str) -> Result<()> {
        let reason = start.split(' ').nth(1);
        wait::until(start, TIMEOUT, || {
            let reported = self.node().meta("lictor-start")?;
            wait::check(reported == start, || reported.clone())?;
            let all = self.cluster.manager().json("device list -format=json")?;
            let is_it = |row: &Value| text(&row["Report"], "reset").split(' ').next() == reason;
            wait::check(list(&all).iter().any(is_it), || all.to_string())
        })?;
        self.is_in_dns()
    }
}
