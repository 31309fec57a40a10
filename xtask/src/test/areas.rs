//! The areas of the project, each with its tests. After a change in one area, it is usually enough to run its tests.

use crate::shell::Result;

/// A part of the project with its checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Area {
    /// Formatting, lints, documentation, licences.
    Lints,
    /// `agent-core`.
    Core,
    /// Raft, store and RPC of servers, alone and as clusters.
    Servers,
    /// The rest of the program: settings, HTTP, DNS, the command line.
    Cli,
    /// `agent-embedded` and the firmware, emulated.
    Boards,
    /// Clusters with real Consul and Serf agents.
    Peers,
    /// Pools in virtual time, and agents under a hostile load.
    Simulations,
}

use Area::{Boards, Cli, Core, Lints, Peers, Servers, Simulations};

/// Crates of the program whose tests belong to [`Area::Servers`].
pub const SERVER_CRATES: [&str; 3] = ["agent-base", "agent-server", "agent-store"];

/// All other crates of the program. Their tests belong to [`Area::Cli`].
pub const OTHER_CRATES: [&str; 8] = [
    "agent-api",
    "agent-config",
    "agent-daemon",
    "agent-devices",
    "agent-health",
    "agent-rollout",
    "agent-rpc",
    "agent-std",
];

/// A program of cross-crate tests, in `tests/tests`.
#[derive(Debug, PartialEq, Eq)]
pub struct Program {
    /// Its file, without `.rs`.
    pub name: &'static str,
    pub area: Area,
    /// Seconds that it usually takes while others run. The longest programs start first.
    pub seconds: u32,
    /// Whether it needs the processors for itself.
    pub alone: bool,
    /// Whether only `--long` runs it.
    pub long: bool,
}

const fn program(name: &'static str, area: Area, seconds: u32) -> Program {
    Program { name, area, seconds, alone: false, long: false }
}

/// All programs of cross-crate tests.
pub const PROGRAMS: &[Program] = &[
    // It measures how fast agents answer, and how much memory they use, while others send hostile messages.
    Program { name: "hostile_load", area: Simulations, seconds: 40, alone: true, long: false },
    program("sim_churn", Simulations, 100),
    // Even its short form needs minutes of processor time.
    Program { name: "sim_scenarios", area: Simulations, seconds: 200, alone: false, long: true },
    program("acls", Servers, 20),
    program("alerts", Servers, 40),
    program("answers", Servers, 20),
    // Its emulator needs minutes of processor time.
    Program { name: "boot_loader", area: Boards, seconds: 200, alone: false, long: true },
    // Building its firmware takes minutes, and so do its updates.
    Program { name: "board_updates", area: Boards, seconds: 1800, alone: false, long: true },
    // It builds eight libraries and six firmwares.
    Program { name: "c_archive", area: Boards, seconds: 600, alone: false, long: true },
    program("c_library", Boards, 60),
    program("clients", Cli, 90),
    program("consul_command", Cli, 20),
    program("current_client", Servers, 10),
    program("current_consul", Servers, 30),
    Program { name: "esp32_boot", area: Boards, seconds: 600, alone: false, long: true },
    program("fleet", Boards, 150),
    // Its peer has 800 MB, and is only downloaded with `--long`.
    Program { name: "home_assistant", area: Peers, seconds: 400, alone: false, long: true },
    program("interop_join", Peers, 100),
    program("interop_rpc", Peers, 100),
    program("interop_snapshot", Peers, 60),
    program("interop_wan", Peers, 100),
    // It builds the program for a release.
    Program { name: "package", area: Cli, seconds: 1200, alone: false, long: true },
    // It builds the program for two other processors.
    Program { name: "processors", area: Cli, seconds: 1800, alone: false, long: true },
    program("serve_stale", Servers, 60),
    program("site", Boards, 150),
    program("sleeping_devices", Peers, 150),
    // It lets one thing after the other fail for ten minutes.
    Program { name: "sleeping_faults", area: Peers, seconds: 700, alone: false, long: true },
    program("sleeping_mqtt", Peers, 40),
    // It runs a cluster for 30 minutes.
    Program { name: "soak", area: Servers, seconds: 1830, alone: false, long: true },
    program("status", Cli, 20),
    program("stolen_board", Servers, 100),
    program("subscribe", Servers, 20),
    program("mdns", Peers, 20),
    program("mesh_proxy", Peers, 20),
    program("mixed_pools", Servers, 100),
    // It is only downloaded with `--long`.
    Program { name: "nomad", area: Cli, seconds: 40, alone: false, long: true },
    // Its packages are only installed with `--long`.
    Program { name: "patroni", area: Cli, seconds: 90, alone: false, long: true },
    program("pages", Cli, 40),
    program("peers", Peers, 10),
    // Building its firmware takes longer than the test itself.
    Program { name: "pico", area: Boards, seconds: 120, alone: false, long: true },
    Program { name: "pico_w", area: Boards, seconds: 900, alone: false, long: true },
    // They build firmware, also that of an earlier release, and update it in the emulator.
    Program { name: "released_firmware", area: Boards, seconds: 1200, alone: false, long: true },
    Program { name: "secure_updates", area: Boards, seconds: 600, alone: false, long: true },
    Program { name: "hardware", area: Boards, seconds: 700, alone: false, long: true },
    Program { name: "templates", area: Boards, seconds: 1200, alone: false, long: true },
    program("rollouts", Boards, 50),
    program("qemu_boot", Boards, 30),
    program("qemu_cluster", Boards, 60),
    program("qemu_crowd", Boards, 60),
    program("qemu_device", Boards, 60),
    program("qemu_dns", Boards, 60),
    program("qemu_door", Boards, 30),
    program("qemu_hostile", Boards, 60),
    program("qemu_join", Boards, 90),
    program("qemu_links", Boards, 120),
    program("qemu_rpc", Boards, 90),
    program("qemu_secure", Boards, 100),
    program("qemu_sleeper", Boards, 30),
    Program { name: "rabbitmq", area: Cli, seconds: 60, alone: false, long: true },
    // Building its two firmwares takes longer than the test itself.
    Program { name: "qemu_smallest", area: Boards, seconds: 90, alone: false, long: true },
    program("qemu_tls", Boards, 60),
    program("server_kill", Servers, 60),
    program("server_linear", Servers, 100),
    program("server_operations", Servers, 100),
    program("server_recovery", Servers, 60),
    program("systemd_unit", Cli, 20),
    program("tls_peers", Peers, 60),
    program("tutorial", Boards, 90),
    program("ui_access", Cli, 30),
    program("ui_acls", Cli, 30),
    // It measures times.
    Program { name: "ui_large", area: Cli, seconds: 120, alone: true, long: true },
    Program { name: "ui_keys", area: Cli, seconds: 20, alone: true, long: false },
    program("ui_live", Cli, 30),
    program("ui_overview", Cli, 40),
    program("ui_pages", Cli, 40),
    program("ui_problems", Cli, 40),
    program("ui_states", Cli, 60),
    program("walkthrough", Cli, 40),
    // It builds the program for Windows.
    Program { name: "windows", area: Boards, seconds: 1200, alone: false, long: true },
];

impl Program {
    /// Whether it never waits and has no time limits, so that it can use the processor time that others leave.
    pub fn is_patient(&self) -> bool {
        self.area == Simulations && !self.alone || self.name == "boot_loader"
    }
}

impl Area {
    /// All areas.
    pub const ALL: [Area; 7] = [Lints, Core, Servers, Cli, Boards, Peers, Simulations];

    /// Its name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Lints => "lints",
            Core => "core",
            Servers => "servers",
            Cli => "cli",
            Boards => "boards",
            Peers => "peers",
            Simulations => "simulations",
        }
    }

    /// The area of this name.
    ///
    /// # Errors
    /// When there is none. The message lists all areas.
    pub fn find(name: &str) -> Result<Area> {
        Area::ALL.into_iter().find(|area| area.name() == name).ok_or_else(|| {
            let names = Area::ALL.map(Area::name).join(", ");
            format!("no area {name:?}; there are: {names}").into()
        })
    }

    /// Its cross-crate tests.
    pub fn programs(self) -> Vec<&'static Program> {
        PROGRAMS.iter().filter(|program| program.area == self).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_program_of_tests_is_listed_once() {
        let folder = std::fs::read_dir(crate::shell::root().join("tests/tests")).unwrap();
        let mut files: Vec<String> =
            folder.map(|entry| entry.unwrap().path().file_stem().unwrap().to_string_lossy().into_owned()).collect();
        files.sort();
        let mut listed: Vec<&str> = PROGRAMS.iter().map(|program| program.name).collect();
        listed.sort_unstable();
        assert_eq!(listed, files);
    }

    #[test]
    fn areas_are_found_by_name() {
        for area in Area::ALL {
            assert_eq!(Area::find(area.name()).unwrap(), area);
        }
        assert!(Area::find("server").unwrap_err().to_string().contains("lints, core, servers"));
    }
}
