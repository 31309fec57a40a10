//! `cargo xtask test --long` and `--due`: runs long tests, and records those that pass.
//!
//! A long test is a module of cross-crate tests that does more with `--long` than in CI, or one of the [`steps`]. Each
//! runs in a process of its own, and is recorded as soon as it has passed, so that the whole can be run in pieces.

mod checkout;
mod product;
mod queue;
mod record;
pub mod steps;

use std::{
    path::PathBuf,
    process::Command,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use checkout::Checkout;
use queue::Queue;
use record::{Record, Standing};
use steps::{STEPS, Step};

use super::{
    Setting,
    areas::{Area, MODULES, Module},
    build::{self, Built},
    plan,
    programs::{self, Ended, Program},
};
use crate::{
    firmware, packages, peers,
    shell::{self, Result, lock},
};

/// The only variable of ours that does not change what is tested, or for how long.
const HARMLESS_VARIABLE: &str = "LICTOR_PEERS";

/// What has a line in the record.
#[derive(Clone, Copy, Debug)]
pub enum LongTest {
    Module(&'static Module),
    Step(&'static Step),
}

impl LongTest {
    /// All of them.
    pub fn all() -> impl Iterator<Item = LongTest> {
        let modules = MODULES.iter().filter(|module| module.seconds_at_full_length().is_some());
        modules.map(LongTest::Module).chain(STEPS.iter().map(LongTest::Step))
    }

    /// The long test of this name.
    pub fn find(name: &str) -> Option<LongTest> {
        LongTest::all().find(|test| test.name() == name)
    }

    /// The long tests that these names stand for, each once. Without names, all. A module without a longer form is
    /// only among them if it is named itself.
    ///
    /// # Errors
    /// When a name is not that of an area, a module or a step.
    pub fn named(names: &[String]) -> Result<Vec<LongTest>> {
        for name in names {
            if LongTest::find(name).is_none() && Module::find(name).is_none() {
                Area::find(name)?;
            }
        }
        let has = |name: &str| names.iter().any(|named| named == name);
        let long = LongTest::all().filter(|test| names.is_empty() || has(test.name()) || has(test.area().name()));
        let quick = MODULES.iter().filter(|module| has(module.name)).map(LongTest::Module);
        Ok(long.chain(quick.filter(|test| !test.is_recorded())).collect())
    }

    /// Whether it needs a pass before a release. CI runs all that a module without a longer form has.
    fn is_recorded(self) -> bool {
        self.module().is_none_or(|module| module.seconds_at_full_length().is_some())
    }

    /// Whether any change of product code makes it due.
    fn follows_product(self) -> bool {
        product::TESTS.contains(&self.name())
    }

    fn name(self) -> &'static str {
        match self {
            LongTest::Module(module) => module.name,
            LongTest::Step(step) => step.name,
        }
    }

    fn area(self) -> Area {
        match self {
            LongTest::Module(module) => module.area,
            LongTest::Step(step) => step.area,
        }
    }

    fn usual_time(self) -> Duration {
        Duration::from_secs(u64::from(match self {
            LongTest::Module(module) => module.seconds_at_full_length().unwrap_or(module.seconds),
            LongTest::Step(step) => step.seconds,
        }))
    }

    fn module(self) -> Option<&'static Module> {
        match self {
            LongTest::Module(module) => Some(module),
            LongTest::Step(_) => None,
        }
    }

    fn packs(self) -> bool {
        self.module().is_some_and(Module::packs)
    }

    fn runs_alone(self) -> bool {
        self.module().is_some_and(|module| module.alone)
    }
}

/// Runs `tests`, whether they are due or not, `jobs` at a time.
///
/// # Errors
/// Those that failed. All others have been run all the same.
pub fn run_all(mut tests: Vec<LongTest>, jobs: usize) -> Result<()> {
    let variable = changing_variable();
    if let Some(variable) = &variable {
        eprintln!("{variable} is set, so this run is not recorded in {}.", record::FILE);
    }
    tests.sort_by_key(|test| test.usual_time());
    Run::prepare(&tests, None, variable.is_none().then(record::path))?.finish(tests, jobs)
}

/// Runs those of `tests` that are due, the shortest first, and then those of which a part could not run. Ends what
/// still runs after `time`.
///
/// # Errors
/// Those that failed. It is no error if some are still due.
pub fn run_due(mut tests: Vec<LongTest>, jobs: usize, time: Duration) -> Result<()> {
    let deadline = Instant::now() + time;
    if let Some(variable) = changing_variable() {
        return Err(format!("{variable} may change what is tested, so no pass could be recorded: unset it").into());
    }
    let record = Record::read(&record::path())?;
    let checkout = Checkout::read();
    let standing = |test: &LongTest| record.standing(test.name(), &checkout);
    tests.retain(|test| test.is_recorded() && standing(test) != Standing::Passed && test.usual_time() <= time);
    if !checkout.is_committed() && tests.iter().any(|test| test.follows_product()) {
        eprintln!(
            "Tests that must pass on committed code are left out, because this checkout is not exactly a commit."
        );
        tests.retain(|test| !test.follows_product());
    }
    tests.sort_by_key(|test| (!standing(test).is_due(), test.usual_time()));
    let ended = match tests.is_empty() {
        true => Ok(()),
        false => Run::prepare(&tests, Some(deadline), Some(record::path()))?.finish(tests, jobs),
    };
    print_standings()?;
    ended
}

/// Runs `cargo xtask due`.
///
/// # Errors
/// While a long test is due.
pub fn check(args: &mut lexopt::Parser) -> Result<()> {
    if let Some(other) = args.next()? {
        return Err(other.unexpected().into());
    }
    match print_standings()? {
        0 => Ok(()),
        _ => Err(format!("run `cargo xtask test --due MINUTES` until none is due, and commit {}", record::FILE).into()),
    }
}

/// Lists the long tests that have not passed on this checkout, each with the reason. Returns how many are due.
fn print_standings() -> Result<usize> {
    let record = Record::read(&record::path())?;
    let checkout = Checkout::read();
    let mut due = Vec::new();
    for test in LongTest::all() {
        match record.standing(test.name(), &checkout) {
            Standing::Passed => {}
            Standing::Incomplete(parts) => println!("incomplete: {}, because this could not run: {parts}", test.name()),
            Standing::Due(reason) => due.push((test, reason)),
        }
    }
    due.sort_by_key(|(test, _)| test.usual_time());
    let minutes = |time: Duration| time.as_secs().div_ceil(60);
    for (test, reason) in &due {
        println!("due: {} (about {} min), because {reason}", test.name(), minutes(test.usual_time()));
    }
    let version = checkout.version;
    match due.len() {
        0 => println!("No long test is due for {version}."),
        count => {
            let total = minutes(due.iter().map(|(test, _)| test.usual_time()).sum());
            println!("Long tests that are due for {version}: {count}, which take about {total} min.");
        }
    }
    Ok(due.len())
}

/// A variable that is set, and that may replace the program or the firmware under test, or shorten a test.
fn changing_variable() -> Option<String> {
    let names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
    names.filter(|name| name.starts_with("LICTOR_")).find(|name| name != HARMLESS_VARIABLE)
}

/// A run of some long tests.
struct Run {
    setting: Setting,
    /// The programs of its modules.
    programs: Vec<Built>,
    /// The file in which passes are recorded, if they are.
    record: Option<PathBuf>,
    /// The code that it has built.
    checkout: Checkout,
    ends: Mutex<Vec<Result<()>>>,
}

impl Run {
    /// Installs and builds what `tests` need, except firmware and packages: each test builds those that it starts.
    fn prepare(tests: &[LongTest], deadline: Option<Instant>, record: Option<PathBuf>) -> Result<Run> {
        if let Some(path) = &record {
            // A damaged record must not be found only after hours.
            Record::read(path)?;
        }
        let modules: Vec<&Module> = tests.iter().filter_map(|test| test.module()).collect();
        let areas: Vec<Area> = tests.iter().map(|test| test.area()).collect();
        let starts_agents = areas.iter().any(|area| ![Area::Lints, Area::Core].contains(area));
        let checkout = Checkout::read();
        let mut needed = plan::packages_of(&areas, starts_agents);
        needed.extend(modules.iter().flat_map(|module| module.packages_at_full_length()));
        packages::ensure(&needed)?;
        if areas.contains(&Area::Boards) || areas.contains(&Area::Lints) {
            firmware::install()?;
        }
        // No long test skips a real peer, because an incomplete one does not stop a release.
        let peers = if starts_agents { peers::install()? } else { PathBuf::new() };
        let setting = Setting { long: true, deadline, ..Setting::new(peers)? };
        let programs = build::build(&[], &modules, true)?;
        if starts_agents {
            build::build_started()?;
        }
        Ok(Run { setting, programs, record, checkout, ends: Mutex::default() })
    }

    /// Runs `tests` in their order. Those that need the processors for themselves come first.
    fn finish(self, tests: Vec<LongTest>, jobs: usize) -> Result<()> {
        let (alone, others): (Vec<_>, Vec<_>) = tests.into_iter().partition(|test| test.runs_alone());
        self.work_off(alone, 1);
        self.work_off(others, jobs);
        shell::all_of(std::mem::take(&mut lock(&self.ends)))
    }

    fn work_off(&self, tests: Vec<LongTest>, jobs: usize) {
        let queue = Mutex::new(Queue::new(tests));
        let next = |ended| {
            let time_left = self.setting.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            lock(&queue).next(ended, time_left)
        };
        thread::scope(|scope| {
            for _ in 0..jobs {
                scope.spawn(|| {
                    let mut current = next(None);
                    while let Some(test) = current {
                        let ended = self.run_and_record(test);
                        lock(&self.ends).push(ended);
                        current = next(Some(test));
                    }
                });
            }
        });
    }

    fn run_and_record(&self, test: LongTest) -> Result<()> {
        let program = match test {
            LongTest::Module(module) => {
                let built = self.programs.iter().find(|built| built.module == Some(module));
                Program::of_tests(built.ok_or_else(|| format!("{} was not built", module.name))?, &self.setting)?
            }
            LongTest::Step(step) => {
                let mut command = Command::new(&self.setting.xtask);
                command.args([steps::TASK, step.name]).current_dir(shell::root());
                Program::of_step(step.name, command)
            }
        };
        let ended = programs::run(program, &self.setting);
        if !test.is_recorded() {
            return ended.map(drop);
        }
        let recorded = self.record.as_ref().map_or(Ok(()), |path| {
            let tested = self.checkout.until(&Checkout::read());
            Record::update(path, |record| match &ended {
                Ok(Ended::Passed { left_out }) => record.note_pass(test.name(), &tested, left_out),
                Ok(Ended::OutOfTime) => {}
                Err(_) => record.note_failure(test.name(), tested.version),
            })
        });
        shell::all_of(vec![ended.map(drop), recorded])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn names(tests: impl IntoIterator<Item = LongTest>) -> Vec<&'static str> {
        tests.into_iter().map(LongTest::name).collect()
    }

    #[test]
    fn a_name_stands_for_one_long_test_or_for_one_area() {
        let all = [names(LongTest::all()), Area::ALL.map(Area::name).to_vec()].concat();
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len());
    }

    #[test]
    fn long_tests_are_chosen_by_name_and_by_area() {
        let named = |words: &[&str]| LongTest::named(&words.iter().map(|word| word.to_string()).collect::<Vec<_>>());
        assert_eq!(names(named(&["soak", "semver", "soak"]).unwrap()), ["soak", "semver"]);
        let servers = names(named(&["servers"]).unwrap());
        assert!(["soak", "alerts", "raft_seeds"].iter().all(|name| servers.contains(name)), "{servers:?}");
        assert!(!servers.contains(&"nucleo"));
        assert!(!servers.contains(&"acls"), "it has no longer form");
        assert_eq!(names(named(&["acls"]).unwrap()), ["acls"]);
        assert_eq!(names(named(&[]).unwrap()), names(LongTest::all()));
        assert!(named(&["saok"]).unwrap_err().to_string().contains("\"saok\" is neither"));
    }

    /// `test.yml` runs two at a time. Of the six hours of a job, two are left for installing, building and slow machines.
    #[test]
    fn the_long_tests_of_each_area_fit_into_a_weekly_job() {
        for area in Area::ALL {
            let tests = LongTest::all().filter(|test| test.area() == area);
            let total: Duration = tests.map(LongTest::usual_time).sum();
            assert!(total / 2 <= Duration::from_hours(4), "split the job of {}: {total:?}", area.name());
        }
    }

    /// A script stands in for this program, which would run the steps.
    #[test]
    fn only_what_passes_in_time_is_recorded_as_passed() {
        static STAND_INS: [Step; 5] = [
            Step::stand_in("stand_in_fails", 0),
            Step::stand_in("stand_in_passes", 0),
            Step::stand_in("stand_in_skips", 0),
            Step::stand_in("stand_in_too_long", 3600),
            Step::stand_in("stand_in_hangs", 0),
        ];
        let script = r#"#!/bin/sh
            [ "$1" = supervise ] && shift && exec "$@"
            case $2 in
                *fails) exit 1 ;;
                *skips) echo "step for macOS: no compiler in /home/me" >"$LICTOR_SKIPPED" ;;
                *hangs) read -r until_the_pipe_is_closed ;;
            esac"#;
        let folder = tempfile::tempdir().unwrap();
        let xtask = folder.path().join("xtask");
        // A file that this process writes cannot be run while a child of another test still has it open.
        let write = r#"printf %s "$1" >"$2" && chmod +x "$2""#;
        assert!(Command::new("sh").args(["-c", write, "sh", script]).arg(&xtask).status().unwrap().success());
        let path = folder.path().join("long.txt");
        let checkout = Checkout { version: "0.5.0", commit: "1234abcd".to_owned(), product: Ok("outdated".to_owned()) };
        // A failure takes this pass back.
        Record::update(&path, |record| record.note_pass("stand_in_fails", &checkout, &[])).unwrap();
        let run = |steps: &'static [Step], time| {
            let deadline = Some(Instant::now() + time);
            let setting = Setting { peers: PathBuf::new(), xtask: xtask.clone(), long: true, deadline };
            let (record, checkout) = (Some(path.clone()), checkout.clone());
            let run = Run { setting, programs: Vec::new(), record, checkout, ends: Mutex::default() };
            run.finish(steps.iter().map(LongTest::Step).collect(), 2)
        };

        let failures = run(&STAND_INS[..4], Duration::from_secs(600)).unwrap_err().to_string();
        assert_eq!(failures.lines().count(), 1, "{failures}");
        assert!(failures.starts_with("stand_in_fails: exit status: 1"), "{failures}");
        run(&STAND_INS[4..], Duration::from_millis(300)).expect("the end of the time is no failure");

        let record = Record::read(&path).unwrap();
        assert_eq!(record.names().collect::<Vec<_>>(), ["stand_in_passes", "stand_in_skips"]);
        // This clone does not have the product code with which the run began, so no digest is recorded.
        assert!(record.to_string().contains("\nstand_in_passes passed 0.5.0@1234abcd\n"));
        assert_eq!(record.standing("stand_in_skips", &checkout), Standing::Incomplete("step for macOS"));
    }

    #[test]
    fn the_record_only_has_long_tests_that_exist() {
        let known = names(LongTest::all());
        for name in Record::read(&record::path()).unwrap().names() {
            assert!(known.contains(&name), "delete the line of {name} from {}", record::FILE);
        }
    }
}
