//! Runs programs. Prints each command line first, and checks afterwards whether the program has succeeded.

use std::{
    fmt,
    fs::File,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

/// What a task returns.
pub type Result<T> = std::result::Result<T, Failure>;

/// Why a task stopped, in words for the person who started it.
#[derive(Debug)]
pub struct Failure(String);

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Failure(text)
    }
}

impl From<&str> for Failure {
    fn from(text: &str) -> Self {
        Failure(text.into())
    }
}

impl From<lexopt::Error> for Failure {
    fn from(error: lexopt::Error) -> Self {
        Failure(format!("{error}; `cargo xtask help` lists the tasks and their options"))
    }
}

/// Succeeds if all of these have. Otherwise, fails with a line for each failure.
///
/// # Errors
///
/// When one has failed.
pub fn all_of(ends: Vec<Result<()>>) -> Result<()> {
    let failures: Vec<String> = ends.into_iter().filter_map(|end| Some(end.err()?.0)).collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
}

/// The workspace's root folder.
pub fn root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().expect("xtask lies in the workspace's root").to_path_buf()
}

/// A `cargo` command in the root folder, with the cargo that runs this task.
pub fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(args).current_dir(root());
    without_own_variables(&mut command);
    // All tasks look for what was built in the usual folder.
    command.env_remove("CARGO_TARGET_DIR");
    // The compiler spends much of its time in page faults, unless its allocator, jemalloc, uses huge pages.
    let huge_pages = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled").unwrap_or_default();
    if huge_pages.contains("[madvise]") {
        set_default(&mut command, "MALLOC_CONF", "thp:always,metadata_thp:always");
    }
    if !INCREMENTAL.load(Ordering::Relaxed) {
        set_default(&mut command, "CARGO_INCREMENTAL", "0");
        // Splitting a crate adds work, and only pays with processors to spare.
        if std::thread::available_parallelism().is_ok_and(|count| count.get() <= 2) {
            set_default(&mut command, "CARGO_PROFILE_DEV_CODEGEN_UNITS", "1");
        }
    }
    command
}

static INCREMENTAL: AtomicBool = AtomicBool::new(true);

/// Turns incremental compilation off for this task, unless `CARGO_INCREMENTAL` is set. It slows a first build down.
pub fn disable_incremental() {
    INCREMENTAL.store(false, Ordering::Relaxed);
}

/// Sets an environment variable, unless the user has set it.
fn set_default(command: &mut Command, name: &str, value: &str) {
    if std::env::var_os(name).is_none() {
        command.env(name, value);
    }
}

/// Removes the variables that cargo has set for this program. The build script of `ring` reads the same ones, so cargo
/// would build it and everything that needs it again whenever a developer uses `cargo` and `cargo xtask` in turn.
pub fn without_own_variables(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let is_own = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
        if name.to_str().is_some_and(is_own) {
            command.env_remove(name);
        }
    }
}

/// Runs `command` to its end under a heading, and says how long it took.
///
/// # Errors
///
/// When it cannot be started or does not succeed. The message contains the command line.
pub fn step(title: &str, command: &mut Command) -> Result<()> {
    eprintln!("\n==> {title}\n    {}", line(command));
    let start = Instant::now();
    let status = command.status().map_err(|error| format!("cannot start `{}`: {error}", line(command)))?;
    if !status.success() {
        return Err(format!("{title}: {status}\n    {}", line(command)).into());
    }
    took(title, start.elapsed());
    eprintln!("    {title}: {:.0} s", start.elapsed().as_secs_f32());
    Ok(())
}

/// Runs `command` as [`step`] does, and returns its standard output.
///
/// # Errors
///
/// As for [`step`].
pub fn output_of_step(title: &str, command: &mut Command) -> Result<String> {
    eprintln!("\n==> {title}\n    {}", line(command));
    let start = Instant::now();
    let output = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("cannot start `{}`: {error}", line(command)))?;
    took(title, start.elapsed());
    if !output.status.success() {
        return Err(format!("{title}: {}\n    {}", output.status, line(command)).into());
    }
    eprintln!("    {title}: {:.0} s", start.elapsed().as_secs_f32());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs `command` while others run. Its output is shown only if it fails.
///
/// # Errors
///
/// As for [`step`].
pub fn step_quietly(title: &str, command: &mut Command) -> Result<()> {
    let start = Instant::now();
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot start `{}`: {error}", line(command)))?;
    took(title, start.elapsed());
    if output.status.success() {
        eprintln!("==> {title}: passed in {:.0} s", start.elapsed().as_secs_f32());
        return Ok(());
    }
    let text = [output.stdout, output.stderr].concat();
    eprintln!("\n==> {title}\n    {}\n{}", line(command), String::from_utf8_lossy(&text));
    Err(format!("{title}: {}\n    {}", output.status, line(command)).into())
}

/// The same command, but with a priority that is lower by `steps`. With 19 it uses the processor time that other
/// programs leave.
pub fn with_priority(steps: u8, command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", &steps.to_string()]);
    below(nice, command)
}

/// Appends `command` to a `wrapper` that runs it, such as `nice`. The wrapper gets its environment and its folder.
pub fn below(mut wrapper: Command, command: &Command) -> Command {
    wrapper.arg(command.get_program()).args(command.get_args());
    for (key, value) in command.get_envs() {
        match value {
            Some(value) => wrapper.env(key, value),
            None => wrapper.env_remove(key),
        };
    }
    if let Some(folder) = command.get_current_dir() {
        wrapper.current_dir(folder);
    }
    wrapper
}

/// How long each step has taken, in the order in which they ended.
static TIMES: Mutex<Vec<(String, Duration)>> = Mutex::new(Vec::new());

/// Records how long a step has taken, for [`times`].
pub fn took(title: &str, time: Duration) {
    lock(&TIMES).push((title.to_owned(), time));
}

/// The steps and their times, the longest first. Many of them ran at the same time.
pub fn times() -> Vec<(String, Duration)> {
    let mut times = lock(&TIMES).clone();
    times.sort_by_key(|(_, time)| std::cmp::Reverse(*time));
    times
}

/// Locks `mutex`, even if a thread has panicked while it had the lock: that ends the task anyway.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits until no other task holds the lock `path`, and holds it until the result is dropped.
///
/// # Errors
/// When the file or its folder cannot be created.
pub fn lock_file(path: &Path) -> Result<File> {
    let lock = || -> std::io::Result<File> {
        std::fs::create_dir_all(path.parent().unwrap_or(path))?;
        let file = File::create(path)?;
        if file.try_lock().is_err() {
            eprintln!("Waiting for another task, which holds {}", path.display());
            file.lock()?;
        }
        Ok(file)
    };
    lock().map_err(|error| format!("cannot lock {}: {error}", path.display()).into())
}

/// A program that runs at the same time as the steps that follow.
pub struct Background {
    title: &'static str,
    line: String,
    child: Child,
    /// The file with its output, which is shown if it fails.
    log: PathBuf,
    start: SystemTime,
}

impl Background {
    /// Starts `command`.
    ///
    /// # Errors
    ///
    /// When it cannot be started.
    pub fn start(title: &'static str, command: &mut Command) -> Result<Self> {
        let line = line(command);
        eprintln!("\n==> {title}, in the background\n    {line}");
        let log = root().join("target").join(format!("{}.log", title.replace(' ', "-")));
        let both = File::create(&log).and_then(|file| Ok((file.try_clone()?, file)));
        let (stdout, stderr) = both.map_err(|error| format!("cannot write {}: {error}", log.display()))?;
        let start = SystemTime::now();
        let child = command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).spawn();
        let child = child.map_err(|error| format!("cannot start `{line}`: {error}"))?;
        Ok(Background { title, line, child, log, start })
    }

    /// Waits until the program ends.
    ///
    /// # Errors
    ///
    /// If it does not succeed. Its output is then shown.
    pub fn finish(mut self) -> Result<()> {
        let (title, line) = (self.title, self.line);
        let status = self.child.wait().map_err(|error| format!("cannot wait for `{line}`: {error}"))?;
        if status.success() {
            // We may have waited for other programs since, so the time of its last output says when it ended.
            let last = std::fs::metadata(&self.log).and_then(|log| log.modified()).unwrap_or(self.start);
            let time = last.duration_since(self.start).unwrap_or_default();
            took(title, time);
            let seconds = time.as_secs();
            eprintln!("\n==> {title}: passed in {seconds} s");
            return Ok(());
        }
        eprintln!("\n==> {title}\n{}", String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()));
        Err(format!("{title}: {status}\n    {line}").into())
    }
}

/// The standard output of `command`, trimmed; `None` when it is missing or fails.
pub fn output(command: &mut Command) -> Option<String> {
    let output = command.stdin(Stdio::null()).stderr(Stdio::null()).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

/// The path of `program`, if it is on the PATH.
pub fn find(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|folder| folder.join(program)).find(|path| path.is_file())
}

/// What a person would type to run `command`.
fn line(command: &Command) -> String {
    let settings = command
        .get_envs()
        .filter_map(|(key, value)| Some(format!("{}={}", key.to_string_lossy(), quoted(&value?.to_string_lossy()))));
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    settings.chain(words.map(|word| quoted(&word.to_string_lossy()))).collect::<Vec<_>>().join(" ")
}

fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_=+./,:@%".contains(c);
    if !word.is_empty() && word.chars().all(plain) { word.into() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_runs_beside_is_waited_for() {
        std::fs::create_dir_all(root().join("target")).unwrap();
        let run = |program| Background::start("a test of xtask", &mut Command::new(program)).unwrap().finish();
        assert!(run("true").is_ok());
        assert!(run("false").expect_err("false fails").to_string().contains("a test of xtask: exit status: 1"));
    }

    #[test]
    fn a_file_is_locked_until_its_holder_is_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/lock");
        let holder = lock_file(&path).unwrap();
        assert!(File::open(&path).unwrap().try_lock().is_err());
        drop(holder);
        lock_file(&path).unwrap();
    }

    #[test]
    fn a_command_is_shown_as_one_would_type_it() {
        let mut command = Command::new("cargo");
        command.args(["test", "two words", "it's"]).env("FLAGS", "-D warnings");
        assert_eq!(line(&command), r"FLAGS='-D warnings' cargo test 'two words' 'it'\''s'");
    }

    #[test]
    fn a_failing_step_names_its_command() {
        let error = step("nothing", Command::new("false").arg("x")).expect_err("false fails").to_string();
        assert!(error.contains("nothing") && error.contains("false x"), "{error}");
        assert!(output(&mut Command::new("false")).is_none());
    }
}
