//! The project of `docs/pico-sdk.md` updates itself, on an emulated W5500-EVB-Pico with Lictor's boot loader.

use std::{fs, time::Duration};

use agent_tests::{
    Result,
    c_device::source,
    cli::{Cli, has, is_refused},
    keep_figures,
    pages::{blocks, has_lines},
    pico::Pico,
    process::Process,
    released::{self, V0_4},
    sdk::Project,
    subject, wait,
};

use crate::pico_sdk::desk::{Desk, UPDATES, build};

/// For a download at a tenth of the board's speed.
const TIMEOUT: Duration = Duration::from_secs(900);
/// Other members wait 500 ms for the answer to a probe. The rest is for erasing two sectors, which takes no time in the emulator.
const LONGEST_POLL_MS: u32 = 400;
/// The library must not take more stack with updates than it may without them.
const STACK: u32 = 8 * 1024;

fn write_project() -> Result<Project> {
    let project = Project::with_updates("pico-sdk.md", Some("cortex-m0"))?;
    write_page(&project)?;
    Ok(project)
}

fn write_page(project: &Project) -> Result<()> {
    fs::write(project.path("CMakeLists.txt"), project.files("cmake")[0])?;
    Ok(fs::write(project.path("main.c"), project.files("c")[0])?)
}

/// Replaces the page's `main` by that of `pico_updates.c`.
fn write_release(project: &Project, version: &str, fault: &str) -> Result<()> {
    let files = project.files("c");
    let (callbacks, _) = files[0].split_once("int main").ok_or("the page has no main")?;
    let more = format!("#include \"lictor_ota.h\"\n#define VERSION {version:?}\n#define FAULT {fault}\n");
    let main = [callbacks, &more, files[1], &fs::read_to_string(source("pico_updates.c"))?].concat();
    Ok(fs::write(project.path("main.c"), main)?)
}

/// Starts the page's `device update` with more `flags`.
fn start_update(desk: &Desk, flags: &str) -> Result<Process> {
    let line = desk.project.command("device update")?.replace("lictor device update", "");
    let mut command = desk.cluster.command(&format!("device update -watch=5s {flags}{line}"));
    command.current_dir(desk.project.path(""));
    let log = desk.cluster.path("update.log");
    fs::write(&log, "")?;
    Process::start("device update", command, &log)
}

/// Builds a release, and starts its rollout.
fn roll_out(desk: &Desk, version: &str, fault: &str, flags: &str) -> Result<Process> {
    write_release(&desk.project, version, fault)?;
    build(&desk.project, "pico")?;
    start_update(desk, flags)
}

/// Waits for the end of a rollout, and returns what it has printed.
fn ends(mut command: Process, is_success: bool) -> Result<String> {
    let status = command.wait(TIMEOUT)?;
    wait::check(status.success() == is_success, || command.log())?;
    Ok(command.log())
}

fn has_meta(desk: &Desk, meta: &[(&str, &str)]) -> Result<()> {
    desk.cluster.node("kitchen").within(TIMEOUT).wait_for_meta(meta)
}

fn runs(desk: &Desk, release: &str, version: &str) -> Result<()> {
    has_meta(desk, &[("release", release), ("firmware", version)])?;
    desk.thermo("kitchen").is_in_dns()
}

/// The highest number that follows these `words` in a log.
fn highest(log: &str, words: &str) -> Result<u32> {
    let numbers = log.split(words).skip(1).filter_map(|rest| rest.split(' ').next()?.parse().ok());
    Ok(numbers.max().ok_or_else(|| format!("the log has no {words:?}"))?)
}

fn cut_power(board: &mut Pico) -> Result<()> {
    board.power_off()?;
    board.power_on()
}

#[test]
fn a_board_keeps_good_releases_through_power_cuts_and_answers_meanwhile() -> Result<()> {
    let project = write_project()?;
    write_release(&project, "first", "NONE")?;
    let desk = Desk::new(project)?;
    let emergency = desk.cluster.path("emergency.key").display().to_string();
    let public = desk.cluster.run(&["device", "key", &format!("-out={emergency}")])?;
    let mut board = desk.add_kitchen_with(&["-update-key=cluster", &format!("-update-key={}", public.trim())])?;
    let kitchen = desk.thermo("kitchen");

    let command = roll_out(&desk, "second", "NONE", "")?;
    has_meta(&desk, &[("update", "1 loading")])?;
    cut_power(&mut board)?;
    has_meta(&desk, &[("update", "1 trial")])?;
    cut_power(&mut board)?;
    has(&ends(command, true)?, "its power has failed on trial")?;
    cut_power(&mut board)?;
    has_meta(&desk, &[("reset", "power-on")])?;
    runs(&desk, "1", "second")?;

    // The board verifies this signature with both of its keys, which is its longest step.
    kitchen.obeys(&["identify", "-duration=2s"])?;
    let command = roll_out(&desk, "third", "NONE", &format!("-key={emergency}"))?;
    has_meta(&desk, &[("update", "2 loading")])?;
    kitchen.follows_its_key()?;
    has_meta(&desk, &[("update", "2 waiting")])?;
    kitchen.obeys(&["identify", "-duration=1s"])?;
    ends(command, true)?;
    runs(&desk, "2", "third")?;

    let log = board.log.text();
    let (longest, stack) = (highest(&log, "the longest poll took ")?, highest(&log, "the stack has had ")?);
    let figures = format!("the longest poll in an update: {longest} ms of emulated cycles; {stack} bytes of stack\n");
    keep_figures("pico-sdk-updates", &figures)?;
    wait::check(longest < LONGEST_POLL_MS && stack <= STACK, || figures)?;

    // The boot loader has started the watchdog, which nothing feeds now.
    let starts = log.matches("third starts").count();
    board.skip(Duration::from_secs(30))?;
    kitchen.follows_its_key()?;
    wait::check(board.log.text().matches("third starts").count() == starts, || board.log.text())
}

#[test]
fn a_remote_board_rolls_back_bad_releases() -> Result<()> {
    subject::built("agent-log", "lictor-defmt")?;
    let project = write_project()?;
    write_release(&project, "first", "NONE")?;
    // The emulator has one core, so this is a project that has not launched its second one yet.
    let with_two_cores = [project.files("cmake")[0], "target_link_libraries(thermo PRIVATE pico_multicore)"];
    fs::write(project.path("CMakeLists.txt"), with_two_cores.join("\n"))?;
    let desk = Desk::new(project)?;
    let mut board = desk.add_kitchen_with(&["-remote"])?;

    let said = ends(roll_out(&desk, "crashes", "CRASHES", "")?, false)?;
    has(&said, "it has crashed or restarted on trial. It has release 0 again")?;
    has_lines(&said, "Release 1 has crashed on kitchen in …: hard fault\n… drop_the_sensor…")?;

    let said = ends(roll_out(&desk, "hangs", "HANGS", "")?, false)?;
    has(&said, "it hung on trial, and its watchdog has reset it. It has release 0 again")?;
    has(&said, "Release 2 has crashed on kitchen in wait_for_the_sensor: hang")?;

    // A power cut says nothing about the release, so it is tried again. Then only the timer ends its trial.
    let command = roll_out(&desk, "sleeps", "NEVER_STARTS", "")?;
    board.log.wait_for_new(0, "sleeps starts", TIMEOUT);
    let seen = board.log.lines();
    cut_power(&mut board)?;
    board.log.wait_for_new(seen, "sleeps starts", TIMEOUT);
    board.skip(Duration::from_secs(600))?;
    has(&ends(command, false)?, "It has release 0 again")?;
    runs(&desk, "0", "first")?;

    ends(roll_out(&desk, "good", "NONE", "")?, true)?;
    runs(&desk, "4", "good")
}

#[test]
fn a_board_of_0_4_is_told_what_needs_the_cable() -> Result<()> {
    let (project, sources) = (write_project()?, released::sources(V0_4.commit, V0_4.commit)?);
    released::c_library(&sources, "cortex-m0", &project.path("lictor-c-0.4.0"))?;
    let page = blocks(&fs::read_to_string(sources.join("docs/pico-sdk.md"))?);
    for (language, file) in [("cmake", "CMakeLists.txt"), ("c", "main.c")] {
        let block = page.iter().find(|block| block.language.as_deref() == Some(language)).ok_or(language)?;
        fs::write(project.path(file), &block.text)?;
    }
    let desk = Desk::new(project)?;
    let mut board = desk.add_kitchen()?;
    has(&ends(start_update(&desk, "")?, false)?, "could never be updated again. Add lictor_pico_updates(TARGET)")?;

    write_page(&desk.project)?;
    fs::remove_dir_all(desk.project.path("build"))?;
    build(&desk.project, "pico")?;
    let said = ends(start_update(&desk, "")?, false)?;
    has(&said, "The firmware on kitchen takes no OTA updates. It needs the boot loader by cable once")?;

    let drive = desk.drive("again")?;
    let line = desk.project.command("-cable")?.replace("lictor ", "");
    let mut command = desk.cluster.command(&format!("{line} -port={}", drive.display()));
    command.current_dir(desk.project.path(""));
    let cable = Process::start("device set", command, &desk.cluster.path("cable.log"))?;
    cable.wait_for_log("Waiting until", TIMEOUT)?;
    board.copy_to_drive(&fs::read(drive.join("lictor.uf2"))?)?;
    ends(cable, true)?;
    has_meta(&desk, &[("board", "thermo-pico"), ("release", "0")])?;
    has(&ends(start_update(&desk, "")?, true)?, "All boards have release 1: 1 of 1")?;
    desk.thermo("kitchen").follows_its_key()
}

#[test]
fn what_cannot_be_updated_stops_the_build_or_the_command() -> Result<()> {
    let project = write_project()?;
    let build_with = |lines: &str| {
        fs::write(project.path("CMakeLists.txt"), project.files("cmake")[0].replace(UPDATES, lines))?;
        build(&project, "pico")
    };
    let lictor = Cli::new(&subject::Program::Lictor.program()?, &project.path(""));
    let sign = || lictor.run("device sign -board=thermo-pico -release=1 -key=key -out=1.update build");
    for (lines, why) in [
        ("lictor_pico_updates(thermo PRODUCT thermometer-of-the-hall)", "Choose another one"),
        ("pico_set_binary_type(thermo copy_to_ram)\nlictor_pico_updates(thermo)", "runs from the flash"),
        (
            "lictor_pico_updates(thermo)\ntarget_compile_definitions(thermo PRIVATE LICTOR_PICO_SETTINGS=0x180000)",
            "at least 2 MB",
        ),
    ] {
        is_refused(build_with(lines), why)?;
    }
    fs::write(project.path("key"), "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n")?;
    build_with(UPDATES)?;
    sign()?;
    is_refused(lictor.run("device flash -chip=rp2040 -uf2=out.uf2 build/thermo.second.elf"), "only for OTA updates")?;
    let old = fs::read(project.path("build/thermo.second.elf"))?;

    let large = "const char table[1000 * 1024] = {1};\nint main(void) { return table[time_us_32() % sizeof table]; }";
    fs::write(project.path("main.c"), format!("#include \"pico/time.h\"\n{large}"))?;
    is_refused(build_with(UPDATES), "larger than a slot")?;
    fs::write(project.path("main.c"), "int main(void) { return 0; }")?;
    build_with(UPDATES)?;
    is_refused(sign(), "could never be updated again")?;

    write_page(&project)?;
    build(&project, "pico")?;
    fs::write(project.path("build/thermo.second.elf"), old)?;
    is_refused(sign(), "are from two builds")
}
