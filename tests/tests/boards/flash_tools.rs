//! How `cargo xtask hardware-test` runs espflash and probe-rs, with the stand-ins in `tests/flash_tools`.
//!
//! Each test starts itself again in a terminal, and plays the user.

use std::{
    env,
    fs::{self, File},
    io::Write as _,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use agent_tests::{
    Result,
    cli::has,
    cluster::Cluster,
    hardware::{Bench as _, RealBoard},
    peers::root,
    subject::Program,
    wait,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Flashes a board, follows its log through restarts, and prompts twice.
fn use_board(mut board: RealBoard, state: &Path) -> Result<()> {
    let mut cluster = Cluster::secure().start()?;
    cluster.provision("board", &[])?;
    // `device flash` only needs an ELF file with this symbol.
    fs::write(state.join("firmware.c"), "int _settings_start = 1;")?;
    assert!(Command::new("cc").args(["-c", "firmware.c"]).current_dir(state).status()?.success());
    fs::write(state.join("event"), "")?;
    board.flash(&cluster, state.join("firmware.o").leak(), &cluster.path("board.img"))?;
    cluster.servers.clear();
    for event in ["start", "reset", "hardfault", "power-cut"] {
        fs::write(state.join("event"), event)?;
        wait::until(&format!("the log after the {event}"), TIMEOUT / 2, || {
            let log = board.log().unwrap_or_default();
            wait::check(log.contains(&format!("log after {event}")) && !log.contains("unexpectedly"), || log.clone())
        })?;
    }
    board.prepare_power_cut()?;
    board.cut_power()?;
    board.prepare_power_cut()
}

fn run_in_terminal(kind: &str, wifi: Option<&str>) -> Result<()> {
    if let Some(state) = env::var_os("STAND_IN_BOARD") {
        return use_board(RealBoard::new(kind, wifi.map(str::to_owned), None)?, Path::new(&state));
    }
    let (state, test) = (tempfile::tempdir()?, std::thread::current());
    let screen = state.path().join("screen");
    // A script's background job ignores SIGINT, and its children would inherit that.
    let command = r#"exec env --default-signal=INT "$PROGRAM" --nocapture --exact "$TEST""#;
    let mut terminal = Command::new("script")
        .args(["--quiet", "--command", command, "/dev/null"])
        .envs([("PROGRAM", env::current_exe()?), ("LICTOR_BIN", Program::Lictor.program()?)])
        .envs([("TEST", test.name().unwrap()), ("SHELL", "/bin/sh"), ("ESPFLASH_PORT", "stand-in")])
        .envs([("STAND_IN_BOARD", state.path()), ("TMPDIR", state.path())])
        .env("PATH", format!("{}:{}", root().join("tests/flash_tools").display(), env::var("PATH")?))
        .stdin(Stdio::piped())
        .stdout(File::create(&screen)?)
        .spawn()?;
    let mut keyboard = terminal.stdin.take().unwrap();
    let mut play_user = || -> Result<()> {
        let password = wifi.map(|_| ("Password", "correct horse\r"));
        for (prompt, keys) in password.into_iter().chain([("Press Enter", "\r"), ("PULL THE PLUG", "\x03")]) {
            wait::until(prompt, TIMEOUT, || has(&fs::read_to_string(&screen)?, prompt))?;
            keyboard.write_all(keys.as_bytes())?;
        }
        wait::until("Ctrl-C to end the tool", TIMEOUT, || Ok(File::open(state.path().join("port"))?.try_lock()?))
    };
    let result = play_user();
    terminal.kill()?;
    terminal.wait()?;
    result
}

#[test]
fn espflash_leaves_the_keyboard_to_the_prompts() -> Result<()> {
    run_in_terminal("esp32-c3", Some("barn-net"))
}

#[test]
fn the_log_of_probe_rs_continues_after_restarts() -> Result<()> {
    run_in_terminal("nucleo-h743zi", None)
}
