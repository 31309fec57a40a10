//! The two emulated boards that run the [trial](crate::c_device) in C. One is a Cortex-M4 with FreeRTOS and lwIP's sockets, the
//! other an RV32IMC with lwIP alone.

use std::{
    net::UdpSocket,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use rustix::io::{FdFlags, fcntl_setfd};

use crate::{
    Result,
    c_device::{INPUT, source},
    cli::output,
    peers::root,
    process::Process,
};

/// The option of lwIP for the C library's `errno`.
pub const LIBC_ERRNO: &str = "LWIP_ERRNO_STDINCLUDE";

/// The folder with lwIP and FreeRTOS. They are downloaded at the first use.
pub static SOURCES: LazyLock<PathBuf> = LazyLock::new(|| {
    let sources = root().join("target/c/sources");
    output(Command::new("bash").arg(source("sources.sh")).arg(&sources)).expect("the sources are downloaded");
    sources
});

/// An emulated board.
pub struct Board {
    /// Its name in `tests/c/CMakeLists.txt`.
    pub name: &'static str,
    /// Its folder in the archive's `lib`.
    pub processor: &'static str,
    qemu: &'static [&'static str],
    /// The option for its network card, and the value up to the MAC address.
    card: [&'static str; 2],
    /// Where `board_input` is.
    input: usize,
}

/// The board with the port `sockets.c`.
pub const MPS2: Board = Board {
    name: "mps2",
    processor: "cortex-m3",
    qemu: &["qemu-system-arm", "-M", "mps2-an386"],
    card: ["-net", "nic,netdev=lan,macaddr="],
    input: 504 * 1024,
};

/// The board with the port `lwip_raw.c`.
pub const VIRT: Board = Board {
    name: "virt",
    processor: "rv32imc",
    qemu: &["qemu-system-riscv32", "-M", "virt", "-bios", "none"],
    card: ["-device", "virtio-net-device,netdev=lan,mac="],
    input: 0x8000_0000 + 504 * 1024,
};

impl Board {
    /// Builds `lictor.elf` or `lictor_quiet.elf` of this board in the folder `build` of an unpacked `archive`, and returns that
    /// folder. `options` are for CMake, and must have `ERRNO`.
    ///
    /// # Errors
    /// It does not compile.
    pub fn build(&self, archive: &Path, options: &[String], targets: &[&str]) -> Result<PathBuf> {
        let build = archive.join("build");
        let mut configure = Command::new("cmake");
        configure.arg("-S").arg(source("")).arg("-B").arg(&build).arg(format!("-DBOARD={}", self.name));
        configure.args([format!("-DLICTOR={}", archive.display()), format!("-DSOURCES={}", SOURCES.display())]);
        output(configure.args(options))?;
        output(Command::new("cmake").arg("--build").arg(&build).arg("--target").args(targets))?;
        Ok(build)
    }

    /// Starts the firmware `elf` with the MAC address 02:00:00:00:00:`number`.
    ///
    /// # Errors
    /// QEMU does not start.
    pub fn start(&self, elf: &Path, number: u8, cable: &UdpSocket, input: &Path, log: &Path) -> Result<Process> {
        let mut qemu = Command::new(self.qemu[0]);
        qemu.args(&self.qemu[1..]).args(["-display", "none", "-monitor", "none", "-serial", "stdio"]);
        qemu.arg("-kernel").arg(elf);
        qemu.arg(self.card[0]).arg(format!("{}02:00:00:00:00:{number:02x}", self.card[1]));
        qemu.arg("-netdev").arg(format!("dgram,id=lan,local.type=fd,local.str={}", cable.as_raw_fd()));
        qemu.arg("-device").arg(format!("loader,file={},addr={:#x},force-raw=on", input.display(), self.input));
        qemu.arg("-device").arg(format!("loader,data={number},data-len=1,addr={:#x}", self.input + INPUT));
        // QEMU inherits the cable.
        fcntl_setfd(cable, FdFlags::empty())?;
        Process::start(self.name, qemu, log)
    }
}
