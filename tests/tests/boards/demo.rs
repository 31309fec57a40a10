//! Runs the demo, and compares its output with what README.md shows.

use std::{
    fs::{self, File},
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Child, Command, Stdio},
    sync::Mutex,
    time::Duration,
};

use agent_tests::{
    Result,
    cli::output,
    pages::{blocks, has_lines},
    peers::root,
    qemu, wait,
};
use rustix::process::{Pid, Signal, kill_process_group};

const PROGRAM: &str = env!("CARGO_BIN_EXE_tested-demo");
/// The demo takes less than a minute on an idle machine.
const DEMO_TIMEOUT: Duration = Duration::from_secs(300);
/// The size of two screens.
const MAX_LINES: usize = 80;
const MAX_COLUMNS: usize = 120;

/// Two demos at once need more than this module's share of a busy machine, and their boards then miss probes.
static ONE_DEMO: Mutex<()> = Mutex::new(());

/// The demo that stays up, in a process group of its own. Dropping it ends its servers and boards too.
struct RunningDemo(Child);

impl RunningDemo {
    /// Starts the demo with its temporary files in `folder`, and its output in the file `log`.
    fn start(folder: &Path, log: &Path) -> Result<Self> {
        let log = File::create(log)?;
        let mut command = Command::new(PROGRAM);
        // As `cargo xtask demo` does, which has built the firmware too.
        command.env("LICTOR_FIRMWARE_IS_BUILT", "1");
        command.env("TMPDIR", folder).stdin(Stdio::null()).stderr(log.try_clone()?).stdout(log);
        Ok(RunningDemo(command.process_group(0).spawn()?))
    }
}

impl Drop for RunningDemo {
    fn drop(&mut self) {
        // If all have ended, there is nothing left to do.
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

fn run_in_shell(line: &str) -> Result<String> {
    output(Command::new("sh").args(["-c", line]))
}

#[test]
fn the_demo_prints_what_the_readme_shows() {
    let _turn = ONE_DEMO.lock();
    let page = fs::read_to_string(root().join("README.md")).unwrap();
    let shown = blocks(&page).into_iter().find(|block| block.text.starts_with("==>")).unwrap().text;
    has_lines(&output(Command::new(PROGRAM).arg("--once")).unwrap(), &shown).unwrap();
}

#[test]
fn the_demo_fits_two_screens_and_its_commands_work_as_printed() -> Result<()> {
    let _turn = ONE_DEMO.lock();
    // Otherwise the demo would build it, and print the compiler's output.
    qemu::firmware();
    let folder = tempfile::tempdir()?;
    let log = folder.path().join("log");
    let _demo = RunningDemo::start(folder.path(), &log)?;
    let printed = wait::until("the demo's last line", DEMO_TIMEOUT, || {
        let printed = fs::read_to_string(&log)?;
        wait::check(printed.ends_with("management-token\n"), || printed.clone())?;
        Ok(printed)
    })?;
    let story = &printed[printed.find("==> Three servers").ok_or("the first step is missing")?..];
    assert!(story.lines().count() <= MAX_LINES, "{story}");
    // The length of the temporary directory's path is not up to the demo.
    let own_text = story.replace(&folder.path().display().to_string(), "/tmp");
    assert!(own_text.lines().all(|line| line.chars().count() <= MAX_COLUMNS), "{story}");

    let (_, advice) = story.split_once("Try these commands").ok_or("it suggests no commands")?;
    let commands: Vec<_> = advice.lines().filter(|line| line.starts_with("  ")).collect();
    let [list, silence] = commands[..] else { return Err(format!("expected two commands: {advice}").into()) };
    has_lines(&run_in_shell(list)?, "greenhouse … warning …\noven … passing …\npump … passing …")?;
    has_lines(&run_in_shell(silence)?, "Silenced greenhouse until …")?;
    let ui = advice.split_whitespace().find(|word| word.starts_with("http://")).ok_or("it names no web UI")?;
    has_lines(&run_in_shell(&format!("curl --fail --silent --noproxy '*' {ui}"))?, "…<title>…")
}
