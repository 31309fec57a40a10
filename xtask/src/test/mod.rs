//! `cargo xtask test`: the unit tests and the tests of the main job, the rest of what CI runs, or some areas or modules.
//!
//! ```text
//!             ┌─> packages, real peers ─> tests, helpers ─> lints, docs, … ─┐
//! compilers ──┤                                                             ├─> tests ─> tests that need the ─> sizes
//!             └─> firmware ─> type check of the real boards ────────────────┘            processors alone
//! ```
//!
//! The tests start when all builds and lints have ended. That is a quick run; [`long`] has the runs at full length.

mod areas;
mod build;
pub mod deny;
mod lints;
mod load;
pub mod long;
mod plan;
mod programs;
mod python;
mod schedule;
mod semver;
mod skipped;
mod strictness;
mod summary;
pub mod supervisor;
mod systems;
mod workflows;

use std::{
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use areas::Area;
use build::Built;
use lexopt::prelude::*;
use long::LongTest;
use plan::{Firmware, Plan};

use crate::{
    firmware, packages, peers,
    shell::{self, Result},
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
    /// Returns the setting of a quick run.
    fn new(peers: PathBuf) -> Result<Setting> {
        Ok(Setting { peers, xtask: this_program()?, long: false, deadline: None })
    }
}

/// Returns the path of xtask. It is only known before the tests are built, because that build replaces the file.
fn this_program() -> Result<PathBuf> {
    std::env::current_exe().map_err(|error| format!("cannot find this program: {error}").into())
}

/// Runs the task.
///
/// # Errors
/// What failed. Everything else has been run all the same.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let mut is_long = false;
    let mut is_rest = false;
    let mut due_minutes = None;
    let mut jobs = None;
    let mut names = Vec::new();
    while let Some(arg) = args.next()? {
        match arg {
            Long("long") => is_long = true,
            Long("rest") => is_rest = true,
            Long("due") => due_minutes = Some(positive_number(args, "--due needs a number of minutes, such as 90")?),
            Long("jobs") => jobs = Some(positive_number(args, "--jobs needs a number of tests, such as 2")?),
            Long("help") | Short('h') => {
                print!("{}", crate::USAGE);
                return Ok(());
            }
            Value(name) => names.push(name.string()?),
            other => return Err(other.unexpected().into()),
        }
    }
    if is_rest && (is_long || due_minutes.is_some() || !names.is_empty()) {
        return Err("--rest cannot be combined with --long, --due, areas or modules".into());
    }
    // CI runs both tiers in one clone.
    let details = if is_rest { "summary-rest.txt" } else { "summary.txt" };
    summary::remove(details)?;
    let start = Instant::now();
    let at_once = usize::from(jobs.unwrap_or(1));
    let mut advice = None;
    let ended = match due_minutes {
        Some(minutes) => long::run_due(LongTest::named(&names)?, at_once, Duration::from_mins(minutes.into())),
        None if is_long => long::run_all(LongTest::named(&names)?, at_once),
        None if jobs.is_some() => return Err("--jobs is only for --long and --due".into()),
        None if is_rest => run_quick(&Plan::rest()),
        None if names.is_empty() => {
            advice = Some("`cargo xtask test --rest` runs the other tests and the lints of CI.");
            run_quick(&Plan::main_job())
        }
        None => run_quick(&Plan::named(&names)?),
    };
    if shell::times().is_empty() {
        // No step has run, for example because packages are missing.
        return ended;
    }
    let printed = summary::print(details, start.elapsed(), &ended, advice);
    shell::all_of(vec![ended, printed])
}

fn positive_number(args: &mut lexopt::Parser, message: &str) -> Result<u16> {
    let number = args.value().ok().and_then(|value| value.parse().ok());
    number.filter(|&number| number > 0).ok_or_else(|| message.into())
}

fn run_quick(plan: &Plan) -> Result<()> {
    plan.note_long_tests();
    if !plan.is_incremental {
        shell::disable_incremental();
    }
    if plan.areas.contains(&Area::Lints) {
        lints::format()?;
    }
    // A user without root learns what is missing before any build starts.
    packages::to_install(&plan.packages)?;
    plan.install_compilers()?;

    eprintln!("\n==> Part 1 of 2: installing and compiling. In a new clone, this takes several minutes.");
    let (ready, compiled) = compile(plan);
    let Some(Ready { programs, setting }) = ready else { return compiled };
    // Each part runs to its end, so that one run shows all failures.
    let mut ends = vec![compiled];
    eprintln!("\n==> Part 2 of 2: running {} test programs. Their output is in {}.", programs.len(), programs::LOGS);
    ends.push(schedule::run(&programs, &setting));
    if plan.areas.contains(&Area::Boards) {
        // This comes after the tests, which have measured the stack.
        ends.push(firmware::measure_tested());
    }
    shell::all_of(ends)
}

/// Test programs that can be started.
struct Ready {
    programs: Vec<Built>,
    setting: Setting,
}

/// Does everything that needs a compiler. Returns the test programs if all that they start was built, and what has
/// failed.
fn compile(plan: &Plan) -> (Option<Ready>, Result<()>) {
    let xtask = this_program();
    thread::scope(|scope| {
        // Boards have target folders of their own, and mostly use only one processor, for the linker.
        let boards = scope.spawn(|| {
            let built = xtask.and_then(|xtask| build_firmware(plan.firmware, &xtask));
            let checked = if plan.areas.contains(&Area::Lints) { firmware::check_untested(false) } else { Ok(()) };
            (built, checked)
        });
        let (ready, on_host) = match prepare_tests(plan) {
            Ok(ready) => (Some(ready), lints::run(&plan.areas)),
            Err(error) => (None, Err(error)),
        };
        let (built, checked) = boards.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let ready = if built.is_ok() { ready } else { None };
        (ready, shell::all_of(vec![on_host, built, checked]))
    })
}

/// Installs what the tests need, and builds them. Installing leaves a processor idle, which the firmware then uses.
fn prepare_tests(plan: &Plan) -> Result<Ready> {
    packages::ensure(&plan.packages)?;
    let peers = if plan.modules.is_empty() { PathBuf::new() } else { peers::install_available()? };
    let setting = Setting::new(peers)?;
    Ok(Ready { programs: plan.build()?, setting })
}

fn build_firmware(firmware: Firmware, xtask: &Path) -> Result<()> {
    let mut build = Command::new(xtask);
    build.args(["firmware", "build"]);
    match firmware {
        Firmware::None => Ok(()),
        Firmware::Smallest => shell::step_quietly("firmware", &mut build),
        Firmware::Tested => shell::step_quietly("firmware", build.arg("--tested")),
    }
}
