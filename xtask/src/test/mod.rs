//! `cargo xtask test`: everything that CI does, or some areas or modules of it.
//!
//! ```text
//! packages, real peers ─┐                         ┌─> tests of boards ──────┐
//! firmware of boards  ──┼─────────────────────────┤                         │
//! tests and the agent ──┴─> helpers ──────────────┼─> tests with agents ────┼─> tests that need the processors ─> sizes
//!                           tests of each crate ──┴─> lints, docs, … ───────┘   for themselves
//!                                                     (low priority: the tests mostly wait)
//! ```

mod areas;
mod build;
mod lints;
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
};

use areas::{Area, Module};

use crate::{
    firmware, packages, peers,
    shell::{self, Background, Result},
    sim,
};

/// How many groups of servers `--long` simulates.
const LONG_SEEDS: u64 = 10_000;

/// What the test programs need to know.
struct Setting {
    /// The folder with the real peers.
    peers: PathBuf,
    /// This program, which knows where the firmware is.
    xtask: PathBuf,
    /// Whether everything runs at full length.
    long: bool,
}

/// Runs the task.
///
/// # Errors
/// What failed. Everything else has been run all the same.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let mut long = false;
    let mut areas = Vec::new();
    let mut modules = Vec::new();
    while let Some(arg) = args.next()? {
        match arg {
            lexopt::Arg::Long("long") => long = true,
            lexopt::Arg::Value(name) => match Module::find(&name.to_string_lossy()) {
                Some(module) => modules.push(module),
                None => areas.push(Area::find(&name.to_string_lossy())?),
            },
            other => return Err(other.unexpected().into()),
        }
    }
    if let Some(module) = modules.iter().find(|module| module.long && !long) {
        return Err(format!("{} is a long test: add --long", module.name).into());
    }
    if areas.is_empty() && modules.is_empty() {
        areas = Area::ALL.to_vec();
        shell::disable_incremental();
    }
    let is_included = |module: &&Module| !module.long || skipped::if_long(long, &format!("tests: {}", module.name));
    modules.extend(areas.iter().flat_map(|area| area.modules()).filter(is_included));
    modules.sort_by_key(|module| module.name);
    modules.dedup();
    let ended = run_areas(&areas, &modules, long);
    shell::print_times();
    skipped::print();
    programs::print_counts();
    ended
}

fn run_areas(areas: &[Area], modules: &[&'static Module], long: bool) -> Result<()> {
    let has = |area: Area| areas.contains(&area);
    if has(Area::Lints) {
        lints::format()?;
    }
    let across = !modules.is_empty();
    let runs = |area: Area| modules.iter().any(|module| module.area == area);
    if across {
        packages::ensure(&[packages::DIG, packages::KDIG, packages::DNSMASQ, packages::UNBOUND, packages::IP])?;
        packages::ensure(&[packages::SYSTEMD])?;
        packages::ensure(&packages::CHROMIUM)?;
        packages::ensure(&packages::MOSQUITTO)?;
        packages::ensure(&packages::CHECKS)?;
        packages::ensure(&packages::APPRISE)?;
    }
    if long && runs(Area::Cli) {
        packages::ensure(&[packages::CADDY])?;
        packages::ensure(&packages::PATRONI)?;
        packages::ensure(&packages::PACKAGES)?;
    }
    if long && (runs(Area::Servers) || runs(Area::Boards)) {
        packages::ensure(&[packages::ALERTMANAGER])?;
    }
    if long && runs(Area::Boards) {
        packages::ensure(&packages::WINE)?;
        packages::ensure(&packages::C_FIRMWARE)?;
        packages::ensure(&[packages::HAPROXY])?;
    }
    if runs(Area::Boards) {
        packages::ensure(&packages::C_TESTS)?;
        packages::ensure(&[packages::NFT])?;
    }
    if runs(Area::Boards) || has(Area::Lints) {
        firmware::install()?;
    }
    let peers = if across { peers::install()? } else { PathBuf::new() };
    let xtask = std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
    let setting = Setting { peers, xtask, long };

    let firmware = if runs(Area::Boards) {
        // This can run beside the next build: it has target folders of its own, and mostly uses only one processor, for
        // the linker.
        let which = if long { "--all" } else { "--tested" };
        Some(Background::start("firmware", Command::new(&setting.xtask).args(["firmware", "build", which]))?)
    } else {
        None
    };
    let programs = match build::build(areas, modules) {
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
            lints::run(areas, long, firmware_built, || {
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
    if has(Area::Servers) && skipped::if_long(long, "10,000 simulated groups of servers") {
        // The unit tests have already simulated servers for some seconds. This many seeds need an optimised build.
        ends.push(sim::servers(1, LONG_SEEDS));
    }
    if has(Area::Boards) && skipped::if_long(long, "1,000 simulated rollouts") {
        ends.push(sim::rollouts(1, sim::SEEDS));
    }
    if has(Area::Boards) {
        // This comes after the tests, which have measured the stack.
        let each = skipped::if_long(long, "all firmware, and its size with each feature");
        ends.push(if each { firmware::measure_with_each_feature(false) } else { firmware::measure_tested() });
        ends.push(programs::print_figures(&shell::root().join("target/figures")));
    }
    let problems: Vec<String> = ends.into_iter().filter_map(|end| Some(end.err()?.to_string())).collect();
    if problems.is_empty() { Ok(()) } else { Err(problems.join("\n").into()) }
}
