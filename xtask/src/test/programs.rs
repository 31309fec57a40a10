//! Runs test programs at the same time, because they mostly wait.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::process::CommandExt as _,
    process::{Child, Command, ExitStatus, Stdio},
    sync::{Condvar, Mutex},
    thread,
    time::{Duration, Instant},
};

use super::{Setting, areas::Module, build::Built, skipped};
use crate::{
    firmware,
    shell::{self, Result, lock},
};

/// How many programs run at the same time. With more, clusters would have to wait for the processors, and live members
/// would be declared dead.
const AT_ONCE: usize = 6;
/// A program that takes longer than this hangs. It is three times what the longest program of a quick run takes on a
/// busy machine.
const LONGEST: Duration = Duration::from_secs(10 * 60);
/// The same at full length.
const LONGEST_LONG: Duration = Duration::from_secs(2 * 60 * 60);
/// The time limit is this many times as long for programs that only get the processor time that others leave
/// ([`Module::is_patient`]). On a slow machine, that is little until the others have ended.
const PATIENCE: u32 = 3;
/// The exit code of Rust's test runner if a test has failed.
const TESTS_FAILED: i32 = 101;
/// Seconds that a program with one crate's own tests is assumed to take.
const UNIT_TESTS: u32 = 60;

/// How many tests passed and failed in the last run of each program, by its title.
static COUNTS: Mutex<BTreeMap<String, (u64, u64)>> = Mutex::new(BTreeMap::new());

/// The programs that wait to be run.
struct Queue<'a> {
    /// The shortest first.
    waiting: Vec<&'a Built>,
    /// Whether more may come.
    open: bool,
}

impl<'a> Queue<'a> {
    fn add(&mut self, programs: Vec<&'a Built>) {
        self.waiting.extend(programs);
        self.waiting.sort_by_key(|built| built.module.map_or(UNIT_TESTS, |module| module.seconds));
    }
}

/// Runs all programs that can share the processors, the longest first. Those that start other programs wait until
/// `build_agent` has ended, and those of boards also wait for their firmware.
///
/// # Errors
/// The names of those that failed. What they printed is shown.
pub fn run_side_by_side<'programs>(
    programs: &'programs [Built],
    setting: &Setting,
    build_agent: impl FnOnce() -> Result<()>,
    wait_for_firmware: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let wanted = |built: &&Built| built.module.is_none_or(|module| !module.alone);
    let of_boards = |built: &&Built| built.module.is_some_and(|module| module.area == super::Area::Boards);
    let (boards, others): (Vec<&Built>, Vec<&Built>) = programs.iter().filter(wanted).partition(of_boards);
    let (across, single): (Vec<&Built>, Vec<&Built>) = others.into_iter().partition(|built| built.starts_programs());
    let queue = Mutex::new(Queue { waiting: Vec::new(), open: true });
    let changed = Condvar::new();
    lock(&queue).add(single);
    let failures = Mutex::new(Vec::new());
    let next = || {
        let mut queue = lock(&queue);
        while queue.waiting.is_empty() && queue.open {
            queue = changed.wait(queue).unwrap_or_else(std::sync::PoisonError::into_inner);
        }
        queue.waiting.pop()
    };
    thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                while let Some(built) = next() {
                    if let Err(error) = run_tests(built, setting) {
                        lock(&failures).push(error.to_string());
                    }
                }
            });
        }
        let add = |ready: Result<()>, programs: Vec<&'programs Built>| match ready {
            Ok(()) => {
                lock(&queue).add(programs);
                changed.notify_all();
                true
            }
            Err(error) => {
                lock(&failures).push(error.to_string());
                false
            }
        };
        let with_agent = add(build_agent(), across);
        let ready = wait_for_firmware();
        add(ready, if with_agent { boards } else { Vec::new() });
        lock(&queue).open = false;
        changed.notify_all();
    });
    ended(failures)
}

/// Runs the programs that need the processors for themselves, one after the other.
///
/// # Errors
/// As [`run_side_by_side`].
pub fn run_alone(programs: &[Built], setting: &Setting) -> Result<()> {
    let alone = programs.iter().filter(|built| built.module.is_some_and(|module| module.alone));
    ended(Mutex::new(alone.filter_map(|built| Some(run_tests(built, setting).err()?.to_string())).collect()))
}

fn ended(failures: Mutex<Vec<String>>) -> Result<()> {
    let failures = failures.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
}

/// A program with tests, ready to start.
pub struct Program {
    title: String,
    command: Command,
    /// Whether it only gets the processor time that others leave.
    is_patient: bool,
    /// Whether the tests that it ignores are long ones.
    ignores_long_tests: bool,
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
        let is_patient = built.module.is_some_and(Module::is_patient);
        if is_patient {
            command = shell::with_priority(19, &command);
        }
        Ok(Program { title: built.title.clone(), command, is_patient, ignores_long_tests: !setting.long })
    }

    /// A long test that is no module. It lowers the priority of its compilers itself.
    pub fn of_step(name: &str, command: Command) -> Program {
        Program { title: name.to_owned(), command, is_patient: true, ignores_long_tests: false }
    }
}

/// How a program has ended, if it has not failed.
pub enum Ended {
    /// All of it has passed, except for these parts, which cannot run here.
    Passed { left_out: Vec<String> },
    /// It was ended at the deadline of the run.
    OutOfTime,
}

fn run_tests(built: &Built, setting: &Setting) -> Result<()> {
    run(Program::of_tests(built, setting)?, setting).map(drop)
}

/// Runs a program, with its output in `target/test-logs`.
///
/// # Errors
/// When it fails or hangs. Its output has been shown.
pub fn run(program: Program, setting: &Setting) -> Result<Ended> {
    let Program { title, mut command, is_patient, ignores_long_tests } = program;
    let folder = shell::root().join("target/test-logs");
    let path = folder.join(format!("{}.log", title.replace(' ', "-")));
    let log =
        fs::create_dir_all(&folder).and_then(|()| File::create(&path)).and_then(|log| Ok((log.try_clone()?, log)));
    let (out, err) = log.map_err(|error| format!("{title}: cannot write {}: {error}", path.display()))?;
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
    // Start it in its own process group, so that everything that it has started can be ended with it.
    let child = command.stdin(Stdio::null()).stdout(out).stderr(err).process_group(0).spawn();
    let child = child.map_err(|error| format!("{title}: cannot start {}: {error}", command.get_program().display()))?;
    let status = wait(child, time_left.unwrap_or(limit)).map_err(|error| format!("{title}: {error}"))?;
    shell::took(&format!("tests: {title}"), start.elapsed());
    let text = String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).into_owned();
    let notes = fs::read_to_string(&notes).unwrap_or_default();
    notes.lines().for_each(|note| skipped::impossible(format!("{title}, {note}")));
    for name in ignored(&text).filter(|_| ignores_long_tests) {
        skipped::only_long(format!("tests: {title}, {name}"));
    }
    let Results { passed, failed, skipped } = Results::of(&text, &notes);
    lock(&COUNTS).insert(title.clone(), (passed, failed));
    let seconds = start.elapsed().as_secs();
    match status {
        Some(status) if status.success() || (status.code() == Some(TESTS_FAILED) && failed == 0 && skipped > 0) => {
            let tests = if passed + skipped > 0 { format!("{passed} tests ") } else { String::new() };
            let skipped = if skipped > 0 { format!(", {skipped} skipped") } else { String::new() };
            eprintln!("==> {title}: {tests}passed in {seconds} s{skipped}");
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
            Err(format!("{title}: {why}; its output is in {}", path.display()).into())
        }
    }
}

/// The parts that these notes say were left out. Their reasons may name this machine, and are dropped. Steps within
/// tests have no names, and are only counted.
fn parts_of(notes: &str) -> Vec<String> {
    let (steps, others): (Vec<&str>, Vec<&str>) = notes.lines().partition(|note| note.starts_with("step "));
    let part = |note: &str| note.split_once(": ").map_or(note, |(part, _reason)| part).to_owned();
    let mut parts: Vec<String> = others.into_iter().map(part).collect();
    parts.sort();
    if !steps.is_empty() {
        parts.push(format!("{} of its steps, which its run lists", steps.len()));
    }
    parts
}

/// Waits for the end of a program. After `limit`, ends it and everything that it has started, and returns `None`.
fn wait(mut child: Child, limit: Duration) -> std::io::Result<Option<ExitStatus>> {
    let end = Instant::now() + limit;
    while Instant::now() < end {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        thread::sleep(Duration::from_millis(50));
    }
    let _ = Command::new("kill").args(["-KILL", "--", &format!("-{}", child.id())]).status();
    child.wait().map(|_| None)
}

/// The numbers of tests in one program.
#[derive(Debug, PartialEq, Eq)]
struct Results {
    passed: u64,
    failed: u64,
    skipped: u64,
}

impl Results {
    /// `notes` are those of `tests/testbed/src/skip.rs`. The runner counts each test that has skipped itself as failed.
    fn of(output: &str, notes: &str) -> Self {
        let (passed, failed) = count(output);
        let skipped = notes.lines().filter(|note| note.starts_with("test ")).count() as u64;
        Results { passed, failed: failed.saturating_sub(skipped), skipped }
    }
}

/// The names of the tests that Rust's test runner has ignored, according to its output.
fn ignored(output: &str) -> impl Iterator<Item = &str> {
    output.lines().filter_map(|line| Some(line.strip_prefix("test ")?.split_once(" ... ignored")?.0))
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

/// Says how many tests there were, in the form that other programs look for.
pub fn print_counts() {
    let (passed, failed) = lock(&COUNTS).values().fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
    if passed + failed > 0 {
        println!("{passed} passed, {failed} failed");
    }
}

/// Prints what tests have measured, because the output of tests that pass is not shown.
///
/// # Errors
/// When a file cannot be read.
pub fn print_figures() -> Result<()> {
    let folder = &shell::root().join("target/figures");
    let unreadable = |error: std::io::Error| format!("cannot read {}: {error}", folder.display());
    let Ok(entries) = fs::read_dir(folder) else { return Ok(()) };
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>().map_err(unreadable)?;
    files.sort();
    for file in files {
        print!("{}", fs::read_to_string(file).map_err(unreadable)?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_counted() {
        let text = "x\ntest result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.1s\n\
                    test result: FAILED. 3 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; finished in 1s\n";
        assert_eq!(count(text), (15, 2));
        let notes = "test a: npm is not installed\nstep b: axe-core\n";
        assert_eq!(Results::of(text, notes), Results { passed: 15, failed: 1, skipped: 1 });
        assert_eq!(parts_of(notes), ["test a", "1 of its steps, which its run lists"]);
        assert_eq!(ignored("test a ... ok\ntest b::c ... ignored, long\n").collect::<Vec<_>>(), ["b::c"]);
    }

    #[test]
    fn a_program_that_hangs_is_ended_with_all_it_has_started() {
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 600 & echo $!; wait"]).stdout(Stdio::piped()).process_group(0);
        let mut child = command.spawn().unwrap();
        let mut line = String::new();
        std::io::BufRead::read_line(&mut std::io::BufReader::new(child.stdout.take().unwrap()), &mut line).unwrap();
        assert_eq!(wait(child, Duration::from_millis(10)).unwrap(), None);
        let entry = format!("/proc/{}/cmdline", line.trim());
        let end = Instant::now() + Duration::from_secs(10);
        // Its parent has ended too, and the process that inherits it may take a moment to notice its end.
        while fs::read(&entry).is_ok_and(|words| !words.is_empty()) {
            assert!(Instant::now() < end, "{entry}");
            thread::sleep(Duration::from_millis(5));
        }
    }
}
