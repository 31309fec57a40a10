//! `cargo xtask test`: everything that CI does, or some areas or modules of it.
//!
//! ```text
//! packages, real peers ─┐                         ┌─> tests of boards ──────┐
//! firmware of boards  ──┼─────────────────────────┤                         │
//! tests and the agent ──┴─> helpers ──────────────┼─> tests with agents ────┼─> tests that need the processors ─> sizes
//!                           tests of each crate ──┴─> lints, docs, … ───────┘   for themselves
//!                                                     (low priority: the tests mostly wait)
//! ```
//!
//! That is a quick run. [`long`] has the runs at full length.

mod areas;
mod build;
pub mod deny;
mod lints;
pub mod long;
mod programs;
mod python;
mod semver;
mod skipped;
mod systems;
mod workflows;

use std::{
    path::PathBuf,
    process::Command,
    sync::{OnceLock, mpsc},
    thread,
    time::{Duration, Instant},
};

use areas::{Area, Module};
use lexopt::prelude::*;
use long::LongTest;

use crate::{
    firmware, packages, peers,
    shell::{self, Background, Result},
};

/// What the test programs need to know.
struct Setting {
    /// The folder with the real peers.
    peers: PathBuf,
    /// This program, which knows where the firmware is.
    xtask: PathBuf,
    /// Whether everything runs at full length.
    long: bool,
    /// When the time that the user has given is over.
    deadline: Option<Instant>,
}

impl Setting {
    /// Installs what the tests of `areas` need, and returns the setting of a quick run.
    fn install(areas: &[Area], starts_agents: bool) -> Result<Setting> {
        if starts_agents {
            packages::ensure(&[packages::DIG, packages::KDIG, packages::DNSMASQ, packages::UNBOUND, packages::IP])?;
            packages::ensure(&[packages::SYSTEMD])?;
            packages::ensure(&packages::CHROMIUM)?;
            packages::ensure(&packages::MOSQUITTO)?;
            packages::ensure(&packages::CHECKS)?;
            packages::ensure(&packages::APPRISE)?;
        }
        if areas.contains(&Area::Boards) {
            packages::ensure(&packages::C_TESTS)?;
            packages::ensure(&[packages::NFT])?;
        }
        if areas.contains(&Area::Boards) || areas.contains(&Area::Lints) {
            firmware::install()?;
        }
        let peers = if starts_agents { peers::install()? } else { PathBuf::new() };
        let xtask = std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
        Ok(Setting { peers, xtask, long: false, deadline: None })
    }
}

/// Runs the task.
///
/// # Errors
/// What failed. Everything else has been run all the same.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let mut is_long = false;
    let mut due_minutes = None;
    let mut jobs = None;
    let mut names = Vec::new();
    while let Some(arg) = args.next()? {
        match arg {
            Long("long") => is_long = true,
            Long("due") => due_minutes = Some(positive_number(args, "--due needs a number of minutes, such as 90")?),
            Long("jobs") => jobs = Some(positive_number(args, "--jobs needs a number of tests, such as 2")?),
            Value(name) => names.push(name.string()?),
            other => return Err(other.unexpected().into()),
        }
    }
    let at_once = usize::from(jobs.unwrap_or(1));
    let ended = match due_minutes {
        Some(minutes) => long::run_due(LongTest::named(&names)?, at_once, Duration::from_mins(minutes.into())),
        None if is_long => long::run_all(LongTest::named(&names)?, at_once),
        None if jobs.is_some() => return Err("--jobs is only for --long and --due".into()),
        None => {
            let (areas, modules) = choose_quick(&names)?;
            run_quick(&areas, &modules)
        }
    };
    shell::print_times();
    skipped::print();
    programs::print_counts();
    ended
}

fn positive_number(args: &mut lexopt::Parser, message: &str) -> Result<u16> {
    let number = args.value().ok().and_then(|value| value.parse().ok());
    number.filter(|&number| number > 0).ok_or_else(|| message.into())
}

/// The areas and the modules of a quick run. Without names, it has all.
fn choose_quick(names: &[String]) -> Result<(Vec<Area>, Vec<&'static Module>)> {
    let mut areas = Vec::new();
    let mut modules = Vec::new();
    for name in names {
        match Module::find(name) {
            Some(module) if !module.long => modules.push(module),
            _ if LongTest::find(name).is_some() => return Err(format!("{name} is a long test: add --long").into()),
            _ => areas.push(Area::find(name)?),
        }
    }
    if names.is_empty() {
        areas = Area::ALL.to_vec();
        shell::disable_incremental();
    }
    for module in areas.iter().flat_map(|area| area.modules()) {
        if module.long {
            skipped::only_long(format!("tests: {}", module.name));
        } else {
            modules.push(module);
        }
    }
    for step in long::steps::STEPS.iter().filter(|step| areas.contains(&step.area)) {
        skipped::only_long(format!("{}: {}", step.name, step.about));
    }
    modules.sort_by_key(|module| module.name);
    modules.dedup();
    Ok((areas, modules))
}

fn run_quick(areas: &[Area], modules: &[&'static Module]) -> Result<()> {
    if areas.contains(&Area::Lints) {
        lints::format()?;
    }
    let across = !modules.is_empty();
    let touched: Vec<Area> = areas.iter().copied().chain(modules.iter().map(|module| module.area)).collect();
    let setting = Setting::install(&touched, across)?;

    let firmware = if touched.contains(&Area::Boards) {
        // This can run beside the next build: it has target folders of its own, and mostly uses only one processor, for
        // the linker.
        Some(Background::start("firmware", Command::new(&setting.xtask).args(["firmware", "build", "--tested"]))?)
    } else {
        None
    };
    let programs = match build::build(areas, modules, false) {
        Ok(programs) => programs,
        // Wait for the firmware too, so that nothing goes on in the background.
        Err(error) => return firmware.map_or(Ok(()), Background::finish).and(Err(error)),
    };
    // Each part runs to its end, so that one run shows all failures.
    let mut ends = Vec::new();
    let firmware_built = &OnceLock::new();
    thread::scope(|scope| {
        let (built, wait_for_build) = mpsc::channel::<()>();
        let lints = scope.spawn(move || {
            // Cargo runs only one build at a time in a folder, and the tests wait for the helpers. So the lints that
            // use the same folder start after they are built. `recv` returns when `built` is dropped.
            lints::run(areas, firmware_built, || {
                let _ = wait_for_build.recv();
            })
        });
        let build_helpers = || {
            let ended = if across { build::build_started() } else { Ok(()) };
            drop(built);
            ended
        };
        let wait_for_firmware = || {
            let ended = firmware.map_or(Ok(()), Background::finish);
            let _ = firmware_built.set(());
            ended
        };
        ends.push(programs::run_side_by_side(&programs, &setting, build_helpers, wait_for_firmware));
        ends.push(lints.join().unwrap_or_else(|_| Err("the lints have panicked".into())));
    });
    ends.push(programs::run_alone(&programs, &setting));
    if areas.contains(&Area::Boards) {
        // This comes after the tests, which have measured the stack.
        ends.push(firmware::measure_tested());
        ends.push(programs::print_figures());
    }
    shell::all_of(ends)
}
