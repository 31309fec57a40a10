//! `device restart`, `identify` and `logs` with emulated boards, in the cluster of `cluster create`.

use std::{fs, time::Duration};

use agent_embedded::{provision::Settings, report};
use agent_tests::{
    Result,
    cli::{has, is_refused},
    cluster::Cluster,
    pages::has_lines,
    peers::root,
    process::Process,
    qemu::{Board, LM3S6965EVB, MPS2_AN386, Model, RISCV32_VIRT, WITHOUT_GOSSIP},
    subject, wait,
};

/// After a failed call, a board waits up to half a minute. This allows for several such waits on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Waits until a board has registered a start that `is_it`, and returns that.
fn start(cluster: &Cluster, name: &str, is_it: impl Fn(&str) -> bool) -> Result<String> {
    wait::until(&format!("the start of {name}"), TIMEOUT, || {
        cluster.shows_check(name, "serfHealth", "passing")?;
        let start = cluster.node(name).meta("lictor-start")?;
        wait::check(!start.is_empty() && is_it(&start), || start.clone())?;
        Ok(start)
    })
}

fn elf(model: &'static Model) -> Result<String> {
    // The command finds the decoder beside its own program.
    subject::built("agent-log", "lictor-defmt")?;
    Ok(format!("-elf={}", model.firmware().display()))
}

/// Returns the number of the line in the firmware's commands that has `text`.
fn line_with(text: &str) -> Result<usize> {
    let source = fs::read_to_string(root().join("boards/shared/src/commands.rs"))?;
    Ok(source.lines().position(|line| line.contains(text)).ok_or(format!("no line has {text}"))? + 1)
}

/// Waits until `device crashes` with these arguments has the `lines`.
fn shows_crashes(cluster: &Cluster, args: &[&str], lines: &str) -> Result<String> {
    wait::until("the crashes", TIMEOUT, || {
        let shown = cluster.manage(&[&["device", "crashes"], args].concat()[..])?;
        has_lines(&shown, lines).map(|()| shown)
    })
}

/// Makes a board in its first start panic, and reads what it has logged before.
fn shows_a_panic(cluster: &Cluster, board: &Board, model: &'static Model, name: &str) -> Result<()> {
    board.say("last-words");
    board.crash("panic");
    let line = line_with("panic!(")?;
    start(cluster, name, |start| start == format!("2 panic commands.rs:{line}"))?;
    let log = wait::until("the log", TIMEOUT, || cluster.manage(&["device", "logs", &elf(model)?, name]))?;
    let place = format!("shared/src/commands.rs:{line}\n");
    let found =
        ["up, start 1", "nor a command: last-words", &place, "-- reset --", "up, start 2"].map(|it| log.find(it));
    wait::check(found[0].is_some() && found.is_sorted(), || log)
}

fn restarts_once(cluster: &Cluster, name: &str) -> Result<()> {
    let before = start(cluster, name, |_| true)?;
    let said = cluster.manage(&["device", "restart", name])?;
    wait::check(said.contains("has restarted") && !said.contains("Warning"), || said)?;
    let next = before.split(' ').next().and_then(|count| count.parse::<u64>().ok()).map(|count| count + 1);
    // A board that saves nothing has a random number.
    let is_next = |start: &str| next.is_none_or(|next| start == format!("{next} requested"));
    start(cluster, name, |start| start != before && is_next(start)).map(drop)
}

#[test]
fn a_board_restarts_blinks_and_shows_its_log_from_before_a_panic() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let board = cluster.add_board(&MPS2_AN386, "oven")?;
    start(&cluster, "oven", |start| start == "1 unknown")?;

    let page = fs::read(cluster.path("oven.img"))?;
    let own_token = format!("-token={}", Settings::decode(&page)?.token);
    for action in ["restart", "identify", "logs"] {
        is_refused(cluster.manage(&["device", action, &own_token, "oven"]), "Permission denied")?;
        is_refused(cluster.manage(&["device", action, "server-1"]), "is not a board")?;
    }
    is_refused(cluster.manage(&["device", "logs", "oven"]), "-elf=FILE")?;
    is_refused(cluster.manage(&["device", "logs", &elf(&LM3S6965EVB)?, "oven"]), "does not match")?;

    has(&cluster.manage("device crashes")?, "No crash was reported since")?;
    shows_a_panic(&cluster, &board, &MPS2_AN386, "oven")?;
    let place = format!("commands.rs:{}", line_with("panic!(")?);
    let backtrace = format!("{place}: panic, once, …\n… shared::commands::take…\nat …/{place}\n… shared::serial::…");
    shows_crashes(&cluster, &[&elf(&MPS2_AN386)?, "oven"], &backtrace)?;
    shows_crashes(&cluster, &[], &format!("{place}  panic  oven  1  -  …\nWarning: no ELF file was found…"))?;
    is_refused(cluster.manage(&["device", "crashes", &elf(&LM3S6965EVB)?, "oven"]), "does not match")?;
    is_refused(cluster.manage("device crashes ofen"), "There is no history of \"ofen\"")?;
    cluster.node("oven").within(TIMEOUT).wait_for_output(report::CHECK, " stack=")?;

    let follow = cluster.command(&["device", "logs", "-cluster=cluster", "-follow", &elf(&MPS2_AN386)?, "oven"]);
    let follower = Process::start("the command", follow, &cluster.path("followed"))?;
    cluster.manage(&["device", "identify", "-duration=1m", "oven"])?;
    for is_lit in [true, false, true] {
        // The register of the LEDs.
        wait::until("the LED", TIMEOUT, || wait::check(board.word(0x4002_8000) == u32::from(is_lit), String::new))?;
    }
    follower.wait_for_log("blinking for 60 s", TIMEOUT)?;
    restarts_once(&cluster, "oven")?;
    cluster.node("oven").within(TIMEOUT).wait_for_output(report::CHECK, "reset=requested ")?;
    follower.wait_for_log("up, start 3", TIMEOUT)?;
    let log = follower.log();
    wait::check(log.matches("blinking for").count() == 1, || log)
}

#[test]
fn a_site_restarts_in_groups() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let add = |name| cluster.add_board_with_flags(&MPS2_AN386, name, &["-site=acme"]);
    let _boards = [add("fan")?, add("oven")?, add("pump")?];
    cluster.provision("spare", &["-site=acme"])?;
    for name in ["fan", "oven", "pump"] {
        start(&cluster, name, |_| true)?;
    }
    let said = cluster.manager().outcome("device restart -site=acme -most=2 -watch=0s")?.text();
    for part in
        ["Group 1: 1 of 3", "Group 2: 2 of 2", "spare: it does not answer", "3 of 4 boards have restarted; failed: 0"]
    {
        has(&said, part)?;
    }
    ["fan", "oven", "pump"].iter().try_for_each(|name| start(&cluster, name, |start| start == "2 requested").map(drop))
}

#[test]
#[ignore = "a board may be worse for a minute"]
fn a_canary_that_dies_after_its_restart_stops_the_others() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let mut boards = [cluster.add_board(&MPS2_AN386, "fan")?, cluster.add_board(&MPS2_AN386, "oven")?];
    for name in ["fan", "oven"] {
        cluster.node(name).within(TIMEOUT).wait_until_healthy(&["temperature"], &[])?;
    }
    let command = cluster.manager().command("device restart fan oven -watch=45s");
    let mut restart = Process::start("the command", command, &cluster.path("said"))?;
    restart.wait_for_log("fan has restarted", TIMEOUT)?;
    boards[0].power_off();
    assert!(!restart.wait(TIMEOUT)?.success());
    has(&restart.log(), "The restart has stopped. 0 of 2 boards have restarted; failed: 1, left out: 1")?;
    start(&cluster, "oven", |start| start.starts_with("1 ")).map(drop)
}

/// A board's server is often not the leader, nor the one that the command asks.
#[test]
#[ignore = "it starts three servers and six boards"]
fn every_firmware_obeys_with_and_without_gossip_in_a_cluster_of_three() -> Result<()> {
    let cluster = Cluster::secure().servers(3).router().start()?;
    let remote =
        |model, name| cluster.add_board_with_flags(model, name, &["-remote", "-service=door", "-service=thermo"]);
    let boards = [
        ("riscv", cluster.add_board(&RISCV32_VIRT, "riscv")?),
        ("small", cluster.add_board(&LM3S6965EVB, "small")?),
        ("remote-mps2", remote(&MPS2_AN386, "remote-mps2")?),
        ("remote-riscv", remote(&RISCV32_VIRT, "remote-riscv")?),
        ("remote-small", remote(&LM3S6965EVB, "remote-small")?),
        ("door", remote(&WITHOUT_GOSSIP, "door")?),
    ];
    boards.iter().try_for_each(|(name, _)| start(&cluster, name, |_| true).map(drop))?;
    for (at, model) in [(0, &RISCV32_VIRT), (2, &MPS2_AN386), (3, &RISCV32_VIRT)] {
        shows_a_panic(&cluster, &boards[at].1, model, boards[at].0)?;
    }
    is_refused(cluster.manage(&["device", "identify", "riscv"]), "has no LED")?;
    is_refused(cluster.manage(&["device", "logs", "small"]), "keeps no log lines")?;
    for (name, board) in &boards {
        if !name.ends_with("riscv") {
            cluster.manage(&["device", "identify", name])?;
        }
        restarts_once(&cluster, name)?;
        board.note_stack()?;
    }
    Ok(())
}

#[test]
#[ignore = "it starts five boards, and waits for a watchdog"]
fn two_bugs_on_five_boards_are_two_rows_and_a_hang_is_another_one() -> Result<()> {
    let cluster = Cluster::secure().servers(3).router().start()?;
    let remote = ["-remote", "-service=thermo"];
    let boards = [
        ("fan", "panic", cluster.add_board(&MPS2_AN386, "fan")?),
        ("gate", "fault", cluster.add_board(&LM3S6965EVB, "gate")?),
        ("lamp", "panic", cluster.add_board_with_flags(&RISCV32_VIRT, "lamp", &remote)?),
        ("oven", "fault", cluster.add_board_with_flags(&MPS2_AN386, "oven", &remote)?),
        ("pump", "fault", cluster.add_board(&RISCV32_VIRT, "pump")?),
    ];
    for (name, bug, board) in &boards {
        start(&cluster, name, |_| true)?;
        board.crash(bug);
        shows_crashes(&cluster, &[name], "at 0x…")?;
    }
    let elves = [elf(&LM3S6965EVB)?, elf(&MPS2_AN386)?, elf(&RISCV32_VIRT)?];
    let elves = elves.each_ref().map(String::as_str);
    let [fault, panic] = [line_with("undefined_instruction!()")?, line_with("panic!(")?];
    let rows = format!("commands.rs:{fault}  … pump, oven, gate  3  …\ncommands.rs:{panic}  panic  lamp, fan  2  …");
    wait::until("two rows", TIMEOUT, || {
        let shown = shows_crashes(&cluster, &elves, &rows)?;
        wait::check(shown.lines().filter(|line| line.contains("  ")).count() == 3, || shown)
    })?;
    for (name, ..) in &boards {
        let callers = "… shared::commands::take…\n… shared::serial::listen…\n…embassy_executor::raw::…";
        let shown = shows_crashes(&cluster, &[&elves[..], &[name]].concat(), callers)?;
        println!("{shown}");
    }

    boards[..2].iter().for_each(|(.., board)| board.say("hang"));
    shows_crashes(&cluster, &elves, "shared::commands::hang  hang  …  2  …")?;

    // A restore loses the reports since its snapshot.
    let complete_since = || -> Result<u64> {
        Ok(cluster.get("/v1/health/crashes")?["CompleteSince"].as_u64().ok_or("the answer has no time")?)
    };
    let before = complete_since()?;
    cluster.manage("snapshot save state.snap")?;
    cluster.manage("snapshot restore state.snap")?;
    wait::until("a later beginning", TIMEOUT, || {
        wait::check(complete_since()? > before, || "it is the same".to_owned())
    })
}
