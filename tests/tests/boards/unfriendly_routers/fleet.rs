//! The kinds of boards, and how a test builds, starts and prods each.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use agent_tests::{
    Result,
    c_board::{self, LIBC_ERRNO, MPS2, VIRT},
    c_device::{Device, source},
    cli::output,
    cluster::Cluster,
    ether::Switch,
    nat::{self, BOARD_PORT},
    peers::root,
    process::Process,
    qemu::{self, LM3S6965EVB, Model, WITHOUT_GOSSIP},
    wait, xtask,
};
use serde_json::json;

use super::{lan::SERVER, machine::Machine};

static POSIX: LazyLock<PathBuf> = LazyLock::new(|| build_for_linux().unwrap());
static RAW: LazyLock<PathBuf> = LazyLock::new(|| build_for_lwip(&VIRT).unwrap());
static SOCKETS: LazyLock<PathBuf> = LazyLock::new(|| build_for_lwip(&MPS2).unwrap());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Firmware {
    /// The default firmware of the lm3s6965evb.
    Rust,
    /// Its firmware without gossip.
    WithoutGossip,
    /// C with `lwip_raw.c`.
    LwipRaw,
    /// C with `sockets.c` on lwIP.
    LwipSockets,
    /// C with `sockets.c` on the Linux PC.
    Posix,
}

/// A board before it starts.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    pub name: &'static str,
    pub firmware: Firmware,
    pub is_remote: bool,
}

pub const KINDS: [Kind; 9] = [
    Kind { name: "rust", firmware: Firmware::Rust, is_remote: false },
    Kind { name: "rust-remote", firmware: Firmware::Rust, is_remote: true },
    Kind { name: "no-gossip", firmware: Firmware::WithoutGossip, is_remote: true },
    Kind { name: "raw", firmware: Firmware::LwipRaw, is_remote: false },
    Kind { name: "raw-remote", firmware: Firmware::LwipRaw, is_remote: true },
    Kind { name: "sockets", firmware: Firmware::LwipSockets, is_remote: false },
    Kind { name: "sockets-remote", firmware: Firmware::LwipSockets, is_remote: true },
    Kind { name: "posix", firmware: Firmware::Posix, is_remote: false },
    Kind { name: "posix-remote", firmware: Firmware::Posix, is_remote: true },
];

impl Firmware {
    /// Returns its file. The first call builds it, which may need downloads.
    pub fn built(self) -> &'static Path {
        match self {
            Firmware::Rust => LM3S6965EVB.firmware(),
            Firmware::WithoutGossip => WITHOUT_GOSSIP.firmware(),
            Firmware::LwipRaw => &RAW,
            Firmware::LwipSockets => &SOCKETS,
            Firmware::Posix => &POSIX,
        }
    }
}

/// What boards are connected to.
#[derive(Clone, Copy)]
pub struct Places<'a> {
    pub switch: &'a Switch,
    pub pc: &'a Machine,
}

/// A running board.
pub struct Board {
    pub kind: Kind,
    /// The last byte of its MAC address.
    number: u8,
    page: Vec<u8>,
    running: Running,
}

enum Running {
    Rust(Box<qemu::Board>),
    C(Device),
}

impl Kind {
    /// Returns its settings, with the host name `seed` as the only way to the server.
    pub fn provision(self, cluster: &Cluster, seed: &str) -> Result<Vec<u8>> {
        let port = if self.is_remote { BOARD_PORT } else { cluster.network.ports.serf_lan };
        let file = format!("{}.json", self.name);
        fs::write(cluster.path(&file), json!({"name": self.name, "seeds": [format!("{seed}:{port}")]}).to_string())?;
        let mut flags = match self.firmware {
            Firmware::Rust => Vec::new(),
            Firmware::WithoutGossip => vec!["-service=door"],
            _ => vec!["-watch-key=order"],
        };
        if self.is_remote {
            flags.extend(["-remote", "-heartbeat=10s"]);
        }
        cluster.provision(&file, &flags)
    }

    /// The ID of the check that [`Board::set_healthy`] decides.
    pub fn check(self) -> &'static str {
        match self.firmware {
            Firmware::Rust => "temperature",
            Firmware::WithoutGossip => "door",
            _ => "sensor",
        }
    }

    pub fn start(self, places: Places<'_>, number: u8, page: Vec<u8>) -> Result<Board> {
        let start_rust = |model: &'static Model| nat::start_board(places.switch, model, number, &page).map(Box::new);
        let running = match self.firmware {
            Firmware::Rust => Running::Rust(start_rust(&LM3S6965EVB)?),
            Firmware::WithoutGossip => Running::Rust(start_rust(&WITHOUT_GOSSIP)?),
            _ => Running::C(self.start_c(places, number, &page, &[])?),
        };
        Ok(Board { kind: self, number, page, running })
    }

    fn start_c(self, places: Places<'_>, number: u8, page: &[u8], saved: &[u8]) -> Result<Device> {
        let file = self.firmware.built();
        let launch = |input: &Path, log: &Path| match self.firmware {
            Firmware::LwipRaw => VIRT.start(file, number, &places.switch.plug()?.1, input, log),
            Firmware::LwipSockets => MPS2.start(file, number, &places.switch.plug()?.1, input, log),
            _ => {
                // The trial keeps a file beside its program.
                let link = input.with_file_name("program");
                std::os::unix::fs::symlink(file, &link)?;
                let mut trial = places.pc.command(link);
                trial.arg(input);
                Process::start(self.name, trial, log)
            }
        };
        Device::start(&launch, page, saved)
    }
}

impl Board {
    /// Sets the input of a board in Rust. Those in C follow the key `order`.
    pub fn set_healthy(&mut self, is_healthy: bool) {
        let Running::Rust(board) = &mut self.running else { return };
        match self.kind.firmware {
            Firmware::WithoutGossip => board.set_door(!is_healthy),
            _ => board.set_sensor(if is_healthy { 215 } else { 999 }),
        }
    }

    /// The trial, if the board is in C.
    pub fn device(&self) -> Option<&Device> {
        match &self.running {
            Running::Rust(_) => None,
            Running::C(device) => Some(device),
        }
    }

    /// Checks that its saved state has the server's address.
    pub fn has_saved_the_server(&self) -> Result<()> {
        let has_it = match &self.running {
            Running::Rust(board) => board.flash().windows(4).any(|bytes| bytes == SERVER.octets()),
            Running::C(device) => device.last("saved ")?.contains(&format!("{:08x}", SERVER.to_bits())),
        };
        wait::check(has_it, || format!("{} has not saved it", self.kind.name))
    }

    /// Switches it off, and returns the state that a board in C has saved.
    pub fn power_off(&mut self) -> Result<Vec<u8>> {
        match &mut self.running {
            Running::Rust(board) => board.power_off(),
            Running::C(device) => return device.cut_power(),
        }
        Ok(Vec::new())
    }

    pub fn power_on(&mut self, places: Places<'_>, saved: &[u8]) -> Result<()> {
        match &mut self.running {
            Running::Rust(board) => board.power_on(),
            Running::C(device) => *device = self.kind.start_c(places, self.number, &self.page, saved)?,
        }
        Ok(())
    }

    /// The end of its log.
    pub fn last_lines(&self) -> String {
        let log = match &self.running {
            Running::Rust(board) => board.log(),
            Running::C(device) => device.process.log(),
        };
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(12)..].join("\n")
    }
}

/// Returns a folder like the unpacked archive, with the library for `processor`.
fn archive_for(processor: &str) -> Result<PathBuf> {
    let folder = root().join("target/c/routers").join(processor);
    fs::create_dir_all(&folder)?;
    output(xtask::command().args(["firmware", "build", "--c-for", processor]).arg(&folder))?;
    Ok(folder)
}

fn build_for_linux() -> Result<PathBuf> {
    let processor = format!("linux-{}", std::env::consts::ARCH);
    let archive = archive_for(&processor)?;
    let mut cc = Command::new("cc");
    cc.args(["-pthread", "-Iinclude", "-o", "program", "port/posix.c", "port/sockets.c"]);
    cc.args([source("trial.c"), source("trial_posix.c")]).arg(format!("lib/{processor}/liblictor.a"));
    output(cc.current_dir(&archive))?;
    Ok(archive.join("program"))
}

/// Builds the trial with segments of 1,460 bytes, which a small MTU does not carry.
fn build_for_lwip(board: &c_board::Board) -> Result<PathBuf> {
    let archive = archive_for(board.processor)?;
    let options = [format!("-DERRNO={LIBC_ERRNO}"), "-DFLAGS=-DFULL_SEGMENTS".to_owned()];
    Ok(board.build(&archive, &options, &["lictor.elf"])?.join("lictor.elf"))
}
