//! The areas of the project, each with its tests. After a change in one area, it is usually enough to run its tests.

use crate::{
    packages::{self, Package},
    shell::Result,
};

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
pub const OTHER_CRATES: [&str; 9] = [
    "agent-api",
    "agent-config",
    "agent-daemon",
    "agent-devices",
    "agent-health",
    "agent-monitor",
    "agent-rollout",
    "agent-rpc",
    "agent-std",
];

/// A module of cross-crate tests, in `tests/tests/AREA`. An area is one program, but each module runs in its own process.
#[derive(Debug, PartialEq, Eq)]
pub struct Module {
    /// Its file, without `.rs`.
    pub name: &'static str,
    pub area: Area,
    /// Seconds that it usually takes while others run. The longest modules start first.
    pub seconds: u32,
    /// Whether it needs the processors for itself.
    pub alone: bool,
    /// Whether only `--long` runs it.
    pub long: bool,
}

const fn module(name: &'static str, area: Area, seconds: u32) -> Module {
    Module { name, area, seconds, alone: false, long: false }
}

/// All modules of cross-crate tests.
pub const MODULES: &[Module] = &[
    // It measures how fast agents answer, and how much memory they use, while others send hostile messages.
    Module { name: "hostile_load", area: Simulations, seconds: 40, alone: true, long: false },
    module("sim_churn", Simulations, 60),
    module("acls", Servers, 50),
    module("alerts", Servers, 60),
    module("answers", Servers, 35),
    module("backup_file", Servers, 60),
    module("board_fleet", Servers, 90),
    module("board_histories", Servers, 80),
    module("board_restore", Servers, 45),
    module("builder", Servers, 60),
    // Its emulator needs minutes of processor time.
    Module { name: "boot_loader", area: Boards, seconds: 200, alone: false, long: true },
    // Building its firmware takes minutes, and so do its updates.
    Module { name: "board_updates", area: Boards, seconds: 1800, alone: false, long: true },
    // It builds twelve libraries and six firmwares.
    Module { name: "c_archive", area: Boards, seconds: 600, alone: false, long: true },
    module("c_library", Boards, 55),
    module("c_updates", Boards, 150),
    // It downloads published clients, and runs the tests of one of them.
    Module { name: "clients", area: Cli, seconds: 200, alone: false, long: true },
    module("consul_command", Cli, 35),
    module("demo", Boards, 45),
    module("current_client", Servers, 5),
    module("current_consul", Servers, 35),
    // Building their firmware takes minutes.
    Module { name: "esp32", area: Boards, seconds: 600, alone: false, long: true },
    Module { name: "esp32_boot", area: Boards, seconds: 600, alone: false, long: true },
    module("esp_idf", Boards, 50),
    // It downloads ESPHome, and compiles it.
    Module { name: "esphome", area: Boards, seconds: 430, alone: false, long: true },
    module("flash_settings", Boards, 5),
    module("expensive_reads", Servers, 15),
    // Its 27 agents must answer every probe in time. Once they are late, their further probes triple the load.
    Module { name: "fleet", area: Boards, seconds: 600, alone: true, long: true },
    module("history", Servers, 15),
    // Its peer has 800 MB, and is only downloaded with `--long`.
    Module { name: "home_assistant", area: Peers, seconds: 400, alone: false, long: true },
    module("interop_join", Peers, 90),
    module("interop_rpc", Peers, 75),
    module("interop_snapshot", Peers, 60),
    module("interop_wan", Peers, 60),
    module("known_truth", Servers, 130),
    // It builds the program for a release.
    Module { name: "package", area: Cli, seconds: 1200, alone: false, long: true },
    // It builds the program for two other processors.
    Module { name: "processors", area: Cli, seconds: 1800, alone: false, long: true },
    module("ordered_changes", Servers, 60),
    module("own_faults", Servers, 60),
    module("serve_stale", Servers, 20),
    module("site", Boards, 110),
    module("sleeping_devices", Peers, 120),
    // It lets one thing after the other fail for ten minutes.
    Module { name: "sleeping_faults", area: Peers, seconds: 700, alone: false, long: true },
    module("sleeping_mqtt", Peers, 80),
    // It runs a cluster for 30 minutes.
    Module { name: "soak", area: Servers, seconds: 1830, alone: false, long: true },
    module("stale_health", Servers, 30),
    module("status", Cli, 40),
    module("stolen_board", Servers, 140),
    module("strangers", Servers, 50),
    module("subscribe", Servers, 65),
    // It builds an earlier release.
    Module { name: "upgrade", area: Servers, seconds: 600, alone: false, long: true },
    Module { name: "upgrade_boards", area: Servers, seconds: 90, alone: false, long: true },
    Module { name: "upgrade_watches", area: Servers, seconds: 90, alone: false, long: true },
    Module { name: "upgrade_site", area: Servers, seconds: 1400, alone: false, long: true },
    module("dial", Peers, 10),
    module("lookups", Peers, 30),
    module("mdns", Peers, 10),
    module("board_names", Peers, 40),
    module("mesh_proxy", Peers, 100),
    module("metrics", Cli, 45),
    // On a slow machine, its pools need more than their share of the processors, and boards then miss their probes.
    Module { name: "mixed_pools", area: Servers, seconds: 130, alone: true, long: true },
    // It is only downloaded with `--long`.
    Module { name: "nomad", area: Cli, seconds: 40, alone: false, long: true },
    // Its packages are only installed with `--long`.
    Module { name: "patroni", area: Cli, seconds: 90, alone: false, long: true },
    module("pages", Cli, 100),
    module("real_agents", Peers, 15),
    // Its emulator has a tenth of the chip's speed.
    Module { name: "pico", area: Boards, seconds: 700, alone: false, long: true },
    // Its emulator must finish a handshake before the server's timeout.
    Module { name: "pico_sdk", area: Boards, seconds: 370, alone: true, long: true },
    Module { name: "pico_sdk_updates", area: Boards, seconds: 900, alone: true, long: true },
    Module { name: "pico_w", area: Boards, seconds: 900, alone: false, long: true },
    // They build firmware, also that of an earlier release, and update it in the emulator.
    Module { name: "released_firmware", area: Boards, seconds: 1200, alone: false, long: true },
    Module { name: "released_firmware_0_2", area: Boards, seconds: 900, alone: false, long: true },
    Module { name: "released_firmware_0_3", area: Boards, seconds: 900, alone: false, long: true },
    Module { name: "released_firmware_0_4", area: Boards, seconds: 900, alone: false, long: true },
    Module { name: "secure_updates", area: Boards, seconds: 600, alone: false, long: true },
    Module { name: "hardware", area: Boards, seconds: 700, alone: false, long: true },
    Module { name: "nucleo", area: Boards, seconds: 600, alone: false, long: true },
    Module { name: "templates", area: Boards, seconds: 2400, alone: false, long: true },
    Module { name: "two_networks", area: Boards, seconds: 1200, alone: false, long: true },
    // It waits for a heartbeat deadline.
    Module { name: "load_balancer", area: Boards, seconds: 240, alone: false, long: true },
    // It sends settings to an emulated Pico three times.
    Module { name: "token_rotation", area: Boards, seconds: 400, alone: false, long: true },
    module("flash_tools", Boards, 5),
    module("readme", Boards, 5),
    module("remote_networks", Boards, 5),
    module("rollouts", Boards, 50),
    module("qemu_boot", Boards, 5),
    module("qemu_cluster", Boards, 30),
    module("qemu_control", Boards, 5),
    // Its seven emulators need more than their share of the processors, and would miss their probes beside other modules.
    Module { name: "qemu_crowd", area: Boards, seconds: 300, alone: true, long: true },
    module("qemu_device", Boards, 20),
    module("qemu_dns", Boards, 5),
    module("qemu_door", Boards, 5),
    module("qemu_hostile", Boards, 25),
    module("qemu_join", Boards, 140),
    module("qemu_links", Boards, 100),
    // It waits until boards have forgotten their neighbours twice.
    Module { name: "qemu_neighbours", area: Boards, seconds: 240, alone: false, long: true },
    module("qemu_remote", Boards, 10),
    module("qemu_rpc", Boards, 85),
    module("qemu_secure", Boards, 115),
    module("qemu_sleeper", Boards, 15),
    Module { name: "rabbitmq", area: Cli, seconds: 60, alone: false, long: true },
    // Building its two firmwares takes longer than the test itself.
    Module { name: "qemu_smallest", area: Boards, seconds: 90, alone: false, long: true },
    module("qemu_tls", Boards, 35),
    module("server_kill", Servers, 5),
    module("server_linear", Servers, 55),
    module("server_operations", Servers, 95),
    module("server_recovery", Servers, 60),
    module("systemd_unit", Cli, 20),
    // It is only downloaded with `--long`.
    Module { name: "terraform", area: Cli, seconds: 40, alone: false, long: true },
    module("tls_peers", Peers, 40),
    module("setup", Boards, 200),
    module("setup_lan", Boards, 70),
    module("tutorial", Boards, 85),
    // It builds the packages of two releases, and boots a virtual machine several times.
    Module { name: "first_year", area: Cli, seconds: 3600, alone: true, long: true },
    Module { name: "home_network", area: Cli, seconds: 1200, alone: true, long: true },
    // It waits for a heartbeat deadline.
    Module { name: "two_sites", area: Boards, seconds: 200, alone: false, long: true },
    module("ui_access", Cli, 55),
    module("ui_lan", Cli, 15),
    module("ui_acls", Cli, 40),
    module("on_call", Servers, 5),
    module("watched_hosts", Servers, 80),
    Module { name: "ui_actions", area: Boards, seconds: 240, alone: false, long: true },
    Module { name: "ui_phone", area: Cli, seconds: 30, alone: false, long: true },
    Module { name: "ui_readings", area: Cli, seconds: 40, alone: false, long: true },
    Module { name: "ui_timelines", area: Cli, seconds: 40, alone: false, long: true },
    Module { name: "ui_boards", area: Boards, seconds: 150, alone: false, long: true },
    // It measures times.
    Module { name: "ui_large", area: Cli, seconds: 120, alone: true, long: true },
    Module { name: "ui_keys", area: Cli, seconds: 20, alone: true, long: false },
    module("ui_history", Cli, 40),
    module("ui_live", Cli, 50),
    module("ui_overview", Cli, 45),
    module("ui_pages", Cli, 50),
    module("ui_problems", Cli, 45),
    module("ui_states", Cli, 55),
    module("unfriendly_routers", Boards, 60),
    module("walkthrough", Cli, 20),
    // It builds the program for Windows.
    Module { name: "windows", area: Cli, seconds: 1200, alone: false, long: true },
];

/// The quick modules that need about a third of a processor or more. All others mostly wait.
pub const COMPUTING: [&str; 19] = [
    "acls",
    "answers",
    "c_library",
    "consul_command",
    "expensive_reads",
    "mesh_proxy",
    "pages",
    "qemu_hostile",
    "server_linear",
    "sim_churn",
    "strangers",
    "ui_access",
    "ui_acls",
    "ui_history",
    "ui_live",
    "ui_overview",
    "ui_pages",
    "ui_problems",
    "ui_states",
];

impl Module {
    /// The module of this name.
    pub fn find(name: &str) -> Option<&'static Module> {
        MODULES.iter().find(|module| module.name == name)
    }

    /// Seconds that it usually takes with `--long`, where some quick modules repeat much more or have ignored tests.
    /// `None`: it has no longer form, so it is no long test. A quick run fails if this is wrong.
    pub fn seconds_at_full_length(&self) -> Option<u32> {
        match self.name {
            _ if self.long => Some(self.seconds),
            "answers" => Some(1800),
            "site" | "stolen_board" => Some(1200),
            "board_histories" | "interop_join" | "strangers" | "unfriendly_routers" => Some(900),
            "known_truth" => Some(1200),
            "hostile_load" | "mesh_proxy" | "qemu_join" | "qemu_secure" | "remote_networks" | "server_linear"
            | "stale_health" => Some(600),
            "alerts" | "c_library" | "esp_idf" | "qemu_hostile" | "sim_churn" => Some(300),
            "qemu_control" => Some(200),
            "metrics" => Some(120),
            "interop_wan" | "lookups" | "server_kill" | "server_operations" | "systemd_unit" | "ui_states" => Some(100),
            "qemu_boot" | "ui_access" | "ui_acls" | "ui_history" | "ui_overview" => Some(60),
            _ => None,
        }
    }

    /// The Debian packages that it needs with `--long`, beyond those of its area.
    pub fn packages_at_full_length(&self) -> &'static [Package] {
        match self.name {
            "alerts" | "site" => &[packages::ALERTMANAGER],
            "c_archive" | "pico_sdk" | "pico_sdk_updates" | "unfriendly_routers" => &packages::C_FIRMWARE,
            "load_balancer" => &[packages::HAPROXY],
            "package" | "processors" => &packages::PACKAGES,
            "patroni" => &packages::PATRONI,
            "first_year" | "home_network" => &packages::VIRTUAL_MACHINE,
            "ui_phone" => &[packages::CADDY],
            "windows" => &packages::WINE,
            _ => &[],
        }
    }

    /// Whether it runs `cargo xtask package`, which replaces the files that an earlier run has packed.
    pub fn packs(&self) -> bool {
        ["c_archive", "first_year", "home_network", "package", "processors", "windows"].contains(&self.name)
    }

    /// Whether it may start other firmware than the default one of the smallest board.
    pub fn starts_other_firmware(&self) -> bool {
        self.area == Boards || ["home_network", "serve_stale"].contains(&self.name)
    }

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
            let module = "a module that xtask/src/test/areas.rs lists";
            format!("{name:?} is neither an area, {module}, nor a long test; the areas are: {names}").into()
        })
    }

    /// Its cross-crate tests.
    pub fn modules(self) -> impl Iterator<Item = &'static Module> {
        MODULES.iter().filter(move |module| module.area == self)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::shell::root;

    #[test]
    fn every_file_of_tests_is_listed_once() {
        let entries = |folder| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let folder = root().join("tests/tests");
        let files =
            entries(folder.clone()).flat_map(|area| if area.is_dir() { entries(area).collect() } else { vec![area] });
        let mut files: Vec<_> =
            files.map(|file| file.with_extension("")).filter(|file| !file.ends_with("main")).collect();
        files.sort();
        // A module may have a directory beside its file.
        files.dedup();
        let mut listed: Vec<_> =
            MODULES.iter().map(|module| folder.join(module.area.name()).join(module.name)).collect();
        listed.sort();
        let missing: Vec<_> = files.iter().filter(|file| !listed.contains(file)).collect();
        assert!(missing.is_empty(), "add these to MODULES: {missing:?}");
        assert_eq!(listed, files);
    }

    #[test]
    fn only_quick_modules_are_listed_as_computing() {
        for name in COMPUTING {
            assert!(Module::find(name).is_some_and(|module| !module.long), "{name}");
        }
    }

    #[test]
    fn only_long_modules_need_the_feature() {
        for Module { name, area, long, .. } in MODULES {
            let main = fs::read_to_string(root().join("tests/tests").join(area.name()).join("main.rs")).unwrap();
            let (before, _) = main.split_once(&format!("\nmod {name};")).expect(name);
            assert_eq!(before.ends_with(r#"#[cfg(feature = "long")]"#), *long, "{name}");
        }
    }

    #[test]
    fn it_is_known_which_modules_pack() {
        for module in MODULES {
            let path = root().join("tests/tests").join(module.area.name()).join(module.name);
            let parts = fs::read_dir(&path).into_iter().flatten().map(|entry| entry.unwrap().path());
            let files = parts.chain([path.with_extension("rs")]);
            let text: String = files.filter_map(|file| fs::read_to_string(file).ok()).collect();
            let packs = [r#".arg("package")"#, r#".args(["package""#, "packages::build()"]
                .iter()
                .any(|call| text.contains(call));
            assert_eq!(module.packs(), packs, "{}", module.name);
        }
    }

    #[test]
    fn areas_are_found_by_name() {
        for area in Area::ALL {
            assert_eq!(Area::find(area.name()).unwrap(), area);
        }
        assert!(Area::find("server").unwrap_err().to_string().contains("lints, core, servers"));
    }
}
