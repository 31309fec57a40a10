//! Installs the Debian packages that a task needs. Without root's rights, it prints the command that installs them.

use std::{path::Path, process::Command};

use crate::shell::{Result, find, lock_file, output, root, step};

/// A package, and the file that shows whether it is installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Package {
    /// The package's name in Debian 12.
    pub name: &'static str,
    /// A program on the PATH, or an absolute path.
    pub provides: &'static str,
}

/// The boards' linker, for toolchains without one.
pub const LLD: Package = Package { name: "lld", provides: "ld.lld" };
/// The distribution's newest compiler.
pub const RUSTC: Package = Package { name: "rustc-web", provides: "/usr/bin/rustc" };
/// The version of cargo for that compiler.
pub const CARGO: Package = Package { name: "cargo-web", provides: "/usr/bin/cargo" };
/// The standard library's source, from which `core` is built for a board.
pub const RUST_SRC: Package = Package { name: "rust-web-src", provides: "/usr/lib/rustlib/src/rust/library/core" };

/// The HTTP client of the manual and the demo.
pub const CURL: Package = Package { name: "curl", provides: "curl" };
/// BIND's DNS client.
pub const DIG: Package = Package { name: "bind9-dnsutils", provides: "dig" };
/// The browser that opens the web UI, and the driver that controls it.
pub const CHROMIUM: [Package; 3] = [
    Package { name: "chromium", provides: "chromium" },
    Package { name: "chromium-headless-shell", provides: "chromium-headless-shell" },
    Package { name: "chromium-driver", provides: "chromedriver" },
];
/// The reverse proxy of `docs/reference/reverse-proxy.md`.
pub const CADDY: Package = Package { name: "caddy", provides: "caddy" };
/// Forwards names to the agent, as `docs/reference/resolvers.md` shows.
pub const DNSMASQ: Package = Package { name: "dnsmasq-base", provides: "dnsmasq" };
/// Another resolver that does so.
pub const UNBOUND: Package = Package { name: "unbound", provides: "/usr/sbin/unbound" };
/// An MQTT broker, with the clients that play its devices.
pub const MOSQUITTO: [Package; 2] = [
    Package { name: "mosquitto", provides: "/usr/sbin/mosquitto" },
    Package { name: "mosquitto-clients", provides: "mosquitto_pub" },
];
/// Checks the units of our packages, and starts agents as systemd does.
pub const SYSTEMD: Package = Package { name: "systemd", provides: "systemd-socket-activate" };
/// What usual health checks run, and the library that restricts them as systemd does.
pub const CHECKS: [Package; 4] = [
    Package { name: "iputils-ping", provides: "ping" },
    Package { name: "monitoring-plugins-basic", provides: "/usr/lib/nagios/plugins/check_icmp" },
    Package { name: "netcat-openbsd", provides: "nc" },
    Package { name: "python3-seccomp", provides: "/usr/share/doc/python3-seccomp" },
];
/// Checks a package against Debian's policy.
pub const LINTIAN: Package = Package { name: "lintian", provides: "lintian" };
/// Installs Debian into a directory.
const DEBOOTSTRAP: Package = Package { name: "debootstrap", provides: "debootstrap" };
/// What a virtual machine with our packages needs: its system, its disk, its emulator and its DHCP server.
pub const VIRTUAL_MACHINE: [Package; 5] = [
    DEBOOTSTRAP,
    Package { name: "e2fsprogs", provides: "mke2fs" },
    Package { name: "qemu-system-x86", provides: "qemu-system-x86_64" },
    DNSMASQ,
    LINTIAN,
];
/// What the tests of our packages need: Debian systems, a judge of packages, and other processors.
pub const PACKAGES: [Package; 3] =
    [DEBOOTSTRAP, LINTIAN, Package { name: "qemu-user-static", provides: "qemu-arm-static" }];
/// A receiver of alerts.
pub const ALERTMANAGER: Package = Package { name: "prometheus-alertmanager", provides: "prometheus-alertmanager" };
/// The program that the manual uses for alerts by email and chat, and what its test needs for a mail server.
pub const APPRISE: [Package; 3] = [
    Package { name: "apprise", provides: "/usr/bin/apprise" },
    Package { name: "python3-aiosmtpd", provides: "/usr/lib/python3/dist-packages/aiosmtpd" },
    Package { name: "openssl", provides: "openssl" },
];
/// Creates network namespaces for tests.
pub const IP: Package = Package { name: "iproute2", provides: "ip" };
/// The NAT router in front of remote boards.
pub const NFT: Package = Package { name: "nftables", provides: "nft" };
/// The DHCP client of a Linux machine beside those boards.
pub const UDHCPC: Package = Package { name: "udhcpc", provides: "udhcpc" };
/// The load balancer in front of their servers.
pub const HAPROXY: Package = Package { name: "haproxy", provides: "/usr/sbin/haproxy" };

/// PostgreSQL with Patroni, which keeps its cluster in Consul.
pub const PATRONI: [Package; 3] = [
    Package { name: "patroni", provides: "patroni" },
    Package { name: "python3-consul", provides: "/usr/lib/python3/dist-packages/consul" },
    Package { name: "postgresql-15", provides: "/usr/lib/postgresql/15/bin/postgres" },
];

/// Runs programs for Windows, with the compiler that builds them.
pub const WINE: [Package; 2] = [
    Package { name: "wine64", provides: "/usr/lib/wine/wine64" },
    Package { name: "gcc-mingw-w64-x86-64", provides: "x86_64-w64-mingw32-gcc" },
];

/// What the tests of the library for C need on Linux.
pub const C_TESTS: [Package; 2] =
    [Package { name: "g++", provides: "g++" }, Package { name: "valgrind", provides: "valgrind" }];
/// What builds firmware in C for Cortex-M and RISC-V.
pub const C_FIRMWARE: [Package; 7] = [
    Package { name: "cmake", provides: "cmake" },
    Package { name: "make", provides: "make" },
    Package { name: "gcc-arm-none-eabi", provides: "arm-none-eabi-gcc" },
    Package { name: "libnewlib-arm-none-eabi", provides: "/usr/lib/arm-none-eabi/newlib/nano.specs" },
    // The Pico SDK has a file in C++.
    Package { name: "libstdc++-arm-none-eabi-newlib", provides: "/usr/lib/arm-none-eabi/newlib/libstdc++.a" },
    Package { name: "gcc-riscv64-unknown-elf", provides: "riscv64-unknown-elf-gcc" },
    Package { name: "picolibc-riscv64-unknown-elf", provides: "/usr/lib/picolibc/riscv64-unknown-elf" },
];

/// Multicast DNS for Linux.
pub const AVAHI: [Package; 2] = [
    Package { name: "avahi-daemon", provides: "avahi-daemon" },
    Package { name: "libnss-mdns", provides: "/usr/share/doc/libnss-mdns" },
];

/// Knot's DNS client.
pub const KDIG: Package = Package { name: "knot-dnsutils", provides: "kdig" };

/// Makes apt-get wait for up to a quarter of an hour while another program installs packages. A cloud machine that
/// starts for the first time upgrades itself for some minutes.
const PATIENT: [&str; 2] = ["-o", "DPkg::Lock::Timeout=900"];

impl Package {
    fn is_there(&self) -> bool {
        // Only root has this folder on its PATH. An absolute path replaces it.
        Path::new("/usr/sbin").join(self.provides).exists() || find(self.provides).is_some()
    }
}

/// Returns the names of the `packages` that [`ensure`] would install.
///
/// # Errors
///
/// When some are missing and we cannot install them. The message contains the command that does so.
pub fn to_install(packages: &[Package]) -> Result<Vec<&'static str>> {
    let mut missing: Vec<&str> =
        packages.iter().filter(|package| !package.is_there()).map(|package| package.name).collect();
    missing.sort_unstable();
    missing.dedup();
    if missing.is_empty() || is_root() && find("apt-get").is_some() {
        return Ok(missing);
    }
    let line = format!("apt-get install -y --no-install-recommends {}", missing.join(" "));
    Err(format!("packages are missing; run (Debian's names):\n    sudo apt-get update && sudo {line}").into())
}

/// Makes sure that all of `packages` are there.
///
/// # Errors
///
/// As [`to_install`], or when installing fails.
pub fn ensure(packages: &[Package]) -> Result<()> {
    let missing = to_install(packages)?;
    if missing.is_empty() {
        return Ok(());
    }
    // `apt-get update` fails if another one is running, and a build of firmware may need packages at the same time.
    let _locked = lock_file(&root().join("target/packages.lock"))?;
    eprintln!("\nPackages are installed. While another program does so too, this waits for it, for up to 15 minutes.");
    step("package lists", apt_get().args(["update", "-qq"]))?;
    let mut install = apt_get();
    install.args(["install", "-y", "-qq", "--no-install-recommends"]).args(&missing);
    step("packages", install.env("DEBIAN_FRONTEND", "noninteractive"))?;
    match packages.iter().find(|package| !package.is_there()) {
        None => Ok(()),
        Some(package) => {
            Err(format!("package {} is installed but {} is not there", package.name, package.provides).into())
        }
    }
}

/// An `apt-get` command that reports on standard error, because scripts read a task's standard output as a path.
fn apt_get() -> Command {
    let mut command = Command::new("apt-get");
    command.args(PATIENT).stdout(std::io::stderr());
    command
}

/// True when we may install packages.
pub fn is_root() -> bool {
    output(Command::new("id").arg("-u")).as_deref() == Some("0")
}
