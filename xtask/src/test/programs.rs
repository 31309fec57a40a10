//! Runs one test program, and reads its results.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    process::Command,
    sync::Mutex,
    time::{Duration, Instant},
};

use super::{
    Setting,
    areas::Module,
    build::Built,
    skipped::{self, Kind, Skipped},
    supervisor::Supervised,
};
use crate::{
    firmware,
    shell::{self, Result, lock},
};

/// The folder with the output of each program.
pub const LOGS: &str = "target/test-logs";
/// How many tests of a module run at the same time, however many processors there are. Each starts its own cluster.
pub const TESTS_AT_ONCE: usize = 2;
/// A program that takes longer than this hangs. It is three times what the longest program of a quick run takes on a
/// busy machine.
const LONGEST: Duration = Duration::from_secs(10 * 60);
/// The same at full length.
const LONGEST_LONG: Duration = Duration::from_secs(2 * 60 * 60);
/// The time limit is this many times as long for programs with a low priority ([`Module::is_patient`]). Unless the
/// system gives each session its share, they get little processor time until the others have ended.
const PATIENCE: u32 = 3;
/// The exit code of Rust's test runner if a test has failed.
const TESTS_FAILED: i32 = 101;

/// The tests of all programs that have ended.
static COUNTS: Mutex<Counts> = Mutex::new(Counts { passed: 0, failed: 0, skipped: 0 });

/// A program with tests, ready to start.
pub struct Program {
    title: String,
    command: Command,
    /// Whether it has a low priority.
    is_patient: bool,
    /// The module that it runs.
    module: Option<&'static Module>,
}

impl Program {
    /// The tests of a crate, or of a module.
    ///
    /// # Errors
    /// As [`Built::command`].
    pub fn of_tests(built: &Built, setting: &Setting) -> Result<Program> {
        let mut command = built.command()?;
        // The ignored tests of a long module are parts of its other tests. All others are long ones.
        if setting.long && built.module.is_none_or(|module| !module.long) {
            command.arg("--include-ignored");
        }
        if built.module.is_some() {
            command.arg(format!("--test-threads={TESTS_AT_ONCE}"));
        }
        let is_patient = built.module.is_some_and(Module::is_patient);
        if is_patient {
            command = shell::with_priority(19, &command);
        }
        Ok(Program { title: built.title.clone(), command, is_patient, module: built.module })
    }

    /// A long test that is no module. It lowers the priority of its compilers itself.
    pub fn of_step(name: &str, command: Command) -> Program {
        Program { title: name.to_owned(), command, is_patient: true, module: None }
    }
}

/// How a program has ended, if it has not failed.
pub enum Ended {
    /// All of it has passed, except for these parts, which cannot run here.
    Passed { left_out: Vec<String> },
    /// It was ended at the deadline of the run.
    OutOfTime,
}

/// Runs a program, with its output in [`LOGS`].
///
/// # Errors
/// When it fails or hangs. Its output has been shown.
pub fn run(program: Program, setting: &Setting) -> Result<Ended> {
    let Program { title, mut command, is_patient, module } = program;
    let folder = shell::root().join(LOGS);
    let path = folder.join(format!("{}.log", title.replace(' ', "-")));
    let log = fs::create_dir_all(&folder).and_then(|()| File::create(&path));
    let log = log.map_err(|error| format!("{title}: cannot write {}: {error}", path.display()))?;
    command.env("LICTOR_PEERS", &setting.peers).env(firmware::XTASK, &setting.xtask);
    command.env("LICTOR_PROGRAMS", shell::root().join("target/debug"));
    let notes = path.with_extension("skipped");
    let _ = fs::remove_file(&notes);
    command.env(skipped::NOTES, &notes);
    if setting.long {
        command.env("LICTOR_LONG", "1");
    } else {
        command.env(firmware::BUILT, "1");
        // Property tests try the same inputs in every quick run, so that a failure has to do with the change under
        // test.
        command.env("PROPTEST_RNG_SEED", "1");
    }
    let limit = if setting.long { LONGEST_LONG } else { LONGEST } * if is_patient { PATIENCE } else { 1 };
    let start = Instant::now();
    let time_left = setting.deadline.map(|deadline| deadline.saturating_duration_since(start));
    let time_left = time_left.filter(|&time| time < limit);
    let child = Supervised::start(&setting.xtask, &command, log);
    let child = child.map_err(|error| format!("{title}: cannot start {}: {error}", setting.xtask.display()))?;
    let status = child.wait(time_left.unwrap_or(limit)).map_err(|error| format!("{title}: {error}"))?;
    shell::took(&format!("tests: {title}"), start.elapsed());
    let text = String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).into_owned();
    let notes = Skipped::parse(&fs::read_to_string(&notes).unwrap_or_default());
    let mut notes = notes.map_err(|error| format!("{title}: {error}"))?;
    if !setting.long {
        let long = |name: &str| Skipped { kind: Kind::Long, what: name.to_owned(), why: "it is ignored".to_owned() };
        notes.extend(tests_with(&text, "ignored").map(long));
    }
    notes.iter().for_each(|Skipped { kind, what, why }| skipped::note(*kind, &format!("{title}, {what}"), why));
    let Counts { passed, failed, skipped } = Counts::of(&text, &notes);
    lock(&COUNTS).add(Counts { passed, failed, skipped });
    let seconds = start.elapsed().as_secs();
    match status {
        Some(status) if status.success() || (status.code() == Some(TESTS_FAILED) && failed == 0 && skipped > 0) => {
            let tests = if passed + skipped > 0 { format!("{passed} tests ") } else { String::new() };
            let skipped = if skipped > 0 { format!(", {skipped} skipped") } else { String::new() };
            eprintln!("==> {title}: {tests}passed in {seconds} s{skipped}");
            if let Some(module) = module.filter(|_| !setting.long) {
                check_longer_form(module, &notes)?;
            }
            Ok(Ended::Passed { left_out: parts_of(&notes) })
        }
        None if time_left.is_some() => {
            eprintln!("==> {title}: ended after {seconds} s because the time is over, so it has not passed");
            Ok(Ended::OutOfTime)
        }
        ended => {
            let hangs = || format!("still running after {} s, and ended", limit.as_secs());
            let why = ended.map_or_else(hangs, |status| status.to_string());
            eprintln!("\n==> {title}: {failed} tests failed after {seconds} s ({why})\n{text}");
            let skips = |name: &str| notes.iter().any(|note| note.kind == Kind::Test && note.what == name);
            let first = tests_with(&text, "FAILED").find(|name| !skips(name));
            let first = first.map(|name| match message_of(&text, name) {
                Some(message) => format!(", first in {name}: {message}"),
                None => format!(", first in {name}"),
            });
            let first = first.unwrap_or_default();
            Err(format!("{title}: {why}{first}; its output is in {}", path.display()).into())
        }
    }
}

/// Checks that the table of modules knows whether `module` does more with `--long`, as the `notes` of its quick run show.
/// Otherwise a release would go without that, or would run the same tests twice.
fn check_longer_form(module: &Module, notes: &BTreeSet<Skipped>) -> Result<()> {
    let has = |kind| notes.iter().any(|note| note.kind == kind);
    let is_listed = module.seconds_at_full_length().is_some();
    let advice = if has(Kind::Long) && !is_listed {
        "does more with --long: add it to"
    } else if is_listed && !has(Kind::Long) && !has(Kind::Test) && !has(Kind::Step) {
        "does no more with --long: remove it from"
    } else {
        return Ok(());
    };
    Err(format!("the module {} {advice} `seconds_at_full_length` in xtask/src/test/areas.rs", module.name).into())
}

/// The parts that these notes say were left out. Their reasons may name this machine, and are dropped. The parts of the
/// manual are only counted.
fn parts_of(notes: &BTreeSet<Skipped>) -> Vec<String> {
    let mut parts = Vec::new();
    let mut in_manual = 0;
    for Skipped { kind, what, .. } in notes {
        match kind {
            Kind::Test => parts.push(format!("test {what}")),
            Kind::Step => parts.push(format!("step {what}")),
            Kind::Manual => in_manual += 1,
            Kind::Long => {}
        }
    }
    parts.dedup();
    if in_manual > 0 {
        parts.push(format!("{in_manual} of its steps, which its run lists"));
    }
    parts
}

/// Numbers of tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    pub passed: u64,
    pub failed: u64,
    pub skipped: u64,
}

impl Counts {
    /// Counts the tests of one program. Its runner counts each test that has skipped itself as failed.
    fn of(output: &str, notes: &BTreeSet<Skipped>) -> Self {
        let (passed, failed) = count(output);
        // Several threads of a test may have skipped it, for different reasons.
        let names: BTreeSet<_> = notes.iter().filter(|note| note.kind == Kind::Test).map(|note| &note.what).collect();
        let skipped = names.len() as u64;
        Counts { passed, failed: failed.saturating_sub(skipped), skipped }
    }

    fn add(&mut self, other: Counts) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }
}

/// The tests of all programs that have ended.
pub fn counts() -> Counts {
    *lock(&COUNTS)
}

/// The names of the tests for which Rust's test runner has printed this `result`, such as `ignored`.
fn tests_with<'a>(output: &'a str, result: &'a str) -> impl Iterator<Item = &'a str> {
    let tests = output.lines().filter_map(|line| line.strip_prefix("test ")?.split_once(" ... "));
    tests.filter(move |(_, printed)| printed.starts_with(result)).map(|(name, _)| name)
}

/// The beginning of the error or panic with which the test `name` has failed. In the output, the logs of the test's
/// processes bury it.
fn message_of(output: &str, name: &str) -> Option<String> {
    const MOST_CHARACTERS: usize = 300;
    let (_, rest) = output.split_once(&format!("---- {name} stdout ----\n"))?;
    let mut lines = rest.lines().take_while(|line| !line.starts_with("---- "));
    let is_panic = |line: &str| line.starts_with("thread '") && line.contains(" panicked at ");
    let first = lines.find(|line| line.starts_with("Error: ") || is_panic(line))?;
    let message = if is_panic(first) { lines.next()? } else { first };
    Some(message.chars().take(MOST_CHARACTERS).collect())
}

/// How many tests passed and failed, according to the output of Rust's test runner.
fn count(text: &str) -> (u64, u64) {
    let results = text.lines().filter_map(|line| line.trim().strip_prefix("test result: "));
    let number = |result: &str, word: &str| -> u64 {
        let part = result.split([';', '.']).map(str::trim).find_map(|part| part.strip_suffix(word));
        part.and_then(|number| number.trim().parse().ok()).unwrap_or(0)
    };
    results
        .fold((0, 0), |(passed, failed), result| (passed + number(result, "passed"), failed + number(result, "failed")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_counted() {
        let text = "x\ntest result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.1s\n\
                    test result: FAILED. 3 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; finished in 1s\n";
        assert_eq!(count(text), (15, 2));
        let notes =
            "test a: npm is not installed\ntest a: no root\nstep b: axe-core\nmanual c: an example\nlong d: short\n";
        let notes = Skipped::parse(notes).unwrap();
        assert_eq!(Counts::of(text, &notes), Counts { passed: 15, failed: 1, skipped: 1 });
        assert_eq!(parts_of(&notes), ["test a", "step b", "1 of its steps, which its run lists"]);
        let text = "test a ... ok\ntest b::c ... ignored, long\ntest d ... FAILED\n";
        assert_eq!(Vec::from_iter(tests_with(text, "ignored")), ["b::c"]);
        assert_eq!(Vec::from_iter(tests_with(text, "FAILED")), ["d"]);
    }

    #[test]
    fn the_message_of_a_failure_is_found_among_logs() {
        let text = "---- a stdout ----\n--- server-1, its last lines:\n    Error: in a log\nError: \"no leader\"\n\n\
                    ---- b stdout ----\nnote: test did not panic as expected\n\
                    ---- c stdout ----\n\nthread 'c' (7) panicked at c.rs:1:1:\nassertion failed: is_up\nnote: more\n";
        assert_eq!(message_of(text, "a").as_deref(), Some("Error: \"no leader\""));
        assert_eq!(message_of(text, "b"), None);
        assert_eq!(message_of(text, "c").as_deref(), Some("assertion failed: is_up"));
        assert_eq!(message_of(text, "d"), None);
    }

    #[test]
    fn the_table_must_know_whether_a_module_has_a_longer_form() {
        let check = |name, notes| check_longer_form(Module::find(name).unwrap(), &Skipped::parse(notes).unwrap());
        check("server_kill", "long a: short").unwrap();
        check("server_kill", "test a: it did not get that far").unwrap();
        check("acls", "").unwrap();
        assert!(check("acls", "long a: short").unwrap_err().to_string().contains("add it"));
        assert!(check("server_kill", "").unwrap_err().to_string().contains("remove it"));
    }
}
