//! What a quick run consists of, and what it needs.

use super::{
    areas::{Area, MODULES, Module},
    build::{self, Built},
    long::{LongTest, steps::STEPS},
    skipped::{self, Kind},
};
use crate::{
    firmware,
    packages::{self, Package},
    shell::Result,
};

/// The modules that prove the main job. With the unit tests, they are the README's `cargo xtask test`. They must need no
/// root, no package beyond [`MAIN_PACKAGES`], and only the default firmware of the smallest board.
const MAIN_JOB: [&str; 10] = [
    // Three secure servers and three boards: DNS, a power cut, and its alert.
    "demo",
    "qemu_cluster",
    "qemu_dns",
    "alerts",
    "history",
    "status",
    "on_call",
    "server_kill",
    "board_restore",
    // The real Consul.
    "interop_rpc",
];
/// What [`MAIN_JOB`] needs.
const MAIN_PACKAGES: [Package; 4] = [firmware::QEMU_ARM, packages::DIG, packages::KDIG, packages::CURL];

/// The firmware that a run builds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Firmware {
    None,
    /// The default firmware of the smallest board.
    Smallest,
    /// All that a quick module starts.
    Tested,
}

/// The crates whose own tests a run has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Crates {
    All,
    None,
    OfAreas,
}

/// A quick run.
pub struct Plan {
    /// The areas whose lints and size limits it checks.
    pub areas: Vec<Area>,
    pub modules: Vec<&'static Module>,
    pub firmware: Firmware,
    /// Whether it is a run that developers repeat after each change.
    pub is_incremental: bool,
    /// What its tests need. Its firmware is built without them.
    pub packages: Vec<Package>,
    crates: Crates,
}

impl Plan {
    /// The first tier: the tests of all crates, and [`MAIN_JOB`].
    pub fn main_job() -> Plan {
        Plan {
            areas: Vec::new(),
            modules: MODULES.iter().filter(|module| MAIN_JOB.contains(&module.name)).collect(),
            firmware: Firmware::Smallest,
            is_incremental: false,
            crates: Crates::All,
            packages: MAIN_PACKAGES.to_vec(),
        }
    }

    /// The second tier: everything else that is quick.
    pub fn rest() -> Plan {
        Plan {
            areas: Area::ALL.to_vec(),
            modules: MODULES.iter().filter(|module| !module.long && !MAIN_JOB.contains(&module.name)).collect(),
            firmware: Firmware::Tested,
            is_incremental: false,
            crates: Crates::None,
            packages: packages_of(&Area::ALL, true),
        }
    }

    /// The areas and modules with these names, with what both tiers have of them.
    ///
    /// # Errors
    /// When a name is unknown, or that of a long test.
    pub fn named(names: &[String]) -> Result<Plan> {
        let mut areas = Vec::new();
        let mut modules = Vec::new();
        for name in names {
            match Module::find(name) {
                Some(module) if !module.long => modules.push(module),
                _ if LongTest::find(name).is_some() => return Err(format!("{name} is a long test: add --long").into()),
                _ => areas.push(Area::find(name)?),
            }
        }
        modules.extend(areas.iter().flat_map(|area| area.modules()).filter(|module| !module.long));
        modules.sort_by_key(|module| module.name);
        modules.dedup();
        let touched: Vec<Area> = areas.iter().copied().chain(modules.iter().map(|module| module.area)).collect();
        let is_main_job = areas.is_empty() && modules.iter().all(|module| MAIN_JOB.contains(&module.name));
        let firmware = if !is_main_job && modules.iter().any(|module| module.starts_other_firmware()) {
            Firmware::Tested
        } else if modules.is_empty() {
            Firmware::None
        } else {
            // Modules of most areas have a test with a board.
            Firmware::Smallest
        };
        let mut packages =
            if is_main_job { MAIN_PACKAGES.to_vec() } else { packages_of(&touched, !modules.is_empty()) };
        if firmware == Firmware::Tested {
            packages.extend(firmware::QEMU);
        }
        Ok(Plan { areas, modules, firmware, is_incremental: true, crates: Crates::OfAreas, packages })
    }

    /// Notes the long tests of its areas, which it leaves out.
    pub fn note_long_tests(&self) {
        for module in self.areas.iter().flat_map(|area| area.modules()).filter(|module| module.long) {
            skipped::note(Kind::Long, module.name, "a long module");
        }
        for step in STEPS.iter().filter(|step| self.areas.contains(&step.area)) {
            skipped::note(Kind::Long, step.name, step.about);
        }
    }

    /// Installs the compilers for its firmware and its tests in C.
    ///
    /// # Errors
    /// When something is missing and cannot be installed.
    pub fn install_compilers(&self) -> Result<()> {
        if packages::C_TESTS.iter().any(|package| self.packages.contains(package)) {
            // These packages may upgrade gcc and the C library, which must not happen during a build.
            packages::ensure(&packages::C_TESTS)?;
        }
        if self.firmware == Firmware::Tested || self.areas.contains(&Area::Lints) {
            firmware::install_compilers()
        } else if self.firmware == Firmware::Smallest {
            firmware::install_smallest()
        } else {
            Ok(())
        }
    }

    /// Builds its test programs, and the helpers that they start.
    ///
    /// # Errors
    /// When something does not compile.
    pub fn build(&self) -> Result<Vec<Built>> {
        // Both tiers run the same build, so that the second one only compiles the cross-crate tests again.
        let areas = if self.crates == Crates::OfAreas { &self.areas[..] } else { &Area::ALL };
        // Long modules do not run here. They are built to be linted, which costs far less than a run of `cargo clippy`.
        let with_long_modules = build::includes_lints(&self.areas);
        let mut programs = build::build(areas, &self.modules, with_long_modules)?;
        if self.crates == Crates::None {
            programs.retain(|built| built.module.is_some());
        }
        if !self.modules.is_empty() {
            build::build_started()?;
        }
        Ok(programs)
    }
}

/// The packages that the tests of `areas` need. They are installed together, so that a user without root gets one
/// command for all.
pub fn packages_of(areas: &[Area], starts_agents: bool) -> Vec<Package> {
    let mut needed = Vec::new();
    if starts_agents {
        needed.extend(MAIN_PACKAGES);
        needed.extend([packages::DNSMASQ, packages::UNBOUND, packages::IP, packages::SYSTEMD]);
        needed.extend(packages::CHROMIUM);
        needed.extend(packages::MOSQUITTO);
        needed.extend(packages::CHECKS);
        needed.extend(packages::APPRISE);
    }
    if areas.contains(&Area::Boards) {
        needed.extend(packages::C_TESTS);
        needed.extend([packages::NFT, packages::UDHCPC]);
        needed.extend(packages::AVAHI);
    }
    if areas.contains(&Area::Boards) || areas.contains(&Area::Lints) {
        needed.extend(firmware::QEMU);
    }
    needed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(modules: Vec<&'static Module>) -> Vec<&'static str> {
        let mut names: Vec<_> = modules.iter().map(|module| module.name).collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn each_quick_module_is_in_exactly_one_tier() {
        assert_eq!(Plan::main_job().modules.len(), MAIN_JOB.len());
        let areas = Plan::named(&Area::ALL.map(|area| area.name().to_owned())).unwrap();
        assert_eq!(names([Plan::main_job().modules, Plan::rest().modules].concat()), names(areas.modules));
    }

    #[test]
    fn a_module_of_the_main_job_can_be_repeated_without_other_packages() {
        let plan = Plan::named(&["qemu_dns".to_owned()]).unwrap();
        assert_eq!((plan.firmware, plan.packages.len()), (Firmware::Smallest, MAIN_PACKAGES.len()));
    }

    /// They run beside the unit tests, in four slots.
    #[test]
    fn the_modules_of_the_main_job_stay_short() {
        assert!(Plan::main_job().modules.iter().map(|module| module.seconds).sum::<u32>() <= 400);
    }
}
