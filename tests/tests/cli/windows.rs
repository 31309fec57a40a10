//! Runs the program for Windows under wine: it is the agent of "Your first service", and gives settings to an emulated
//! board on COM3, which then joins it.

use std::{
    env,
    fs::{self, File, Permissions},
    io,
    os::unix::{
        fs::{PermissionsExt as _, symlink},
        net::UnixStream,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
};

use agent_tests::{
    Result,
    cluster::{Cluster, KEY, Status},
    pages::{FIRST_SERVICE, Part, Step},
    ports,
    qemu::{BOOT_TIMEOUT, Board, Forward, LM3S6965EVB, Network},
    subject::Program,
    wait, xtask,
};
use rustix::{
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
    termios::{OptionalActions, tcgetattr, tcsetattr},
};
use serde_json::json;

/// The variable with the folder of wine's devices, such as `com3`.
const DEVICES: &str = "LICTOR_WINE_DEVICES";

/// Wine 8 lacks the library that Rust's standard library asks for random numbers.
const RANDOM: &str = "#include <windows.h>
BOOLEAN NTAPI SystemFunction036(PVOID, ULONG);
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE data, SIZE_T len) { return SystemFunction036(data, (ULONG)len); }
";

#[test]
fn the_program_for_windows_works() {
    let folder = tempfile::tempdir().unwrap();
    let program = install(folder.path()).unwrap();
    for test in ["windows::a_service_is_found", "windows::a_board_gets_settings_and_joins"] {
        // Wine's server stays in the network where it was started, and each test has its own. So wait for its end.
        let mut server = Command::new("/usr/lib/wine/wineserver64");
        succeeds(server.arg("-w").env("WINEPREFIX", folder.path().join("wine"))).unwrap();
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", test, "--ignored", "--nocapture"]);
        succeeds(command.env("LICTOR_BIN", &program).env(DEVICES, folder.path().join("wine/dosdevices"))).unwrap();
    }
}

#[test]
#[ignore = "the test `the_program_for_windows_works` runs it"]
fn a_service_is_found() {
    // Windows has no `lictor setup`.
    let start = [("", Step::StartsInstead(FIRST_SERVICE.machines, "lictor agent -dev"))];
    let steps = [&start, &FIRST_SERVICE.steps[1..]].concat().leak();
    Part { steps, ..FIRST_SERVICE }.follow(&[FIRST_SERVICE]).unwrap();
}

/// Unpacks the program. Returns a script that starts it under wine.
fn install(folder: &Path) -> Result<PathBuf> {
    let pack = xtask::command().args(["package", "--windows"]).stderr(Stdio::inherit()).output()?;
    wait::check(pack.status.success(), || format!("package --windows: {}", pack.status))?;
    let packages = String::from_utf8(pack.stdout)?;
    let unpack =
        format!("python3 -m zipfile -e {}/lictor-*-windows-amd64.zip . && mv lictor-*/lictor.exe .", packages.trim());
    succeeds(Command::new("sh").args(["-c", &unpack]).current_dir(folder))?;
    fs::write(folder.join("random.c"), RANDOM)?;
    let compile = ["-shared", "-o", "bcryptprimitives.dll", "random.c", "-ladvapi32"];
    succeeds(Command::new("x86_64-w64-mingw32-gcc").args(compile).current_dir(folder))?;

    let place = folder.display();
    let wine = format!(
        "#!/bin/sh\nexport WINEPREFIX={place}/wine WINEDEBUG=-all WINEDLLOVERRIDES=mscoree,mshtml= DISPLAY=\n\
         exec /usr/lib/wine/wine64 \"$@\"\n"
    );
    // Wine's own processes keep the outputs of the program that starts them open. A reader of a pipe would wait for
    // them.
    let program = format!(
        "#!/bin/sh\n[ \"$1\" = agent ] && exec {place}/start {place}/lictor.exe \"$@\"\n\
         out=$(mktemp -d {place}/out.XXXXXX)\n{place}/start {place}/lictor.exe \"$@\" >$out/1 2>$out/2\ncode=$?\n\
         cat $out/1\ncat $out/2 >&2\nexit $code\n"
    );
    for (name, script) in [("start", wine), ("lictor", program)] {
        fs::write(folder.join(name), script)?;
        fs::set_permissions(folder.join(name), Permissions::from_mode(0o755))?;
    }
    succeeds(Command::new(folder.join("start")).arg("wineboot"))?;
    Ok(folder.join("lictor"))
}

#[test]
#[ignore = "the test `the_program_for_windows_works` runs it"]
fn a_board_gets_settings_and_joins() -> Result<()> {
    // Wine adds the rights of the folder above, which real Windows does not.
    let folder = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir()?;
    let data = folder.path().join("data");
    let mut agent = Cluster::plain().encrypted().settings(json!({ "data_dir": data })).start_server()?;
    let others = fs::metadata(data)?.permissions().mode() & 0o007;
    wait::check(others == 0, || format!("other users have the rights {others:o} to the data folder"))?;

    // Under wine, the agent's ports are taken on all addresses.
    let forward = Forward::new(&ports::Network::free()?, 1);
    let mut board = Board::start_with_page(&LM3S6965EVB, 9, Network::Forward(forward), &[]);
    board.wait_for("waiting for settings on the serial port", BOOT_TIMEOUT);
    let port = PathBuf::from(env::var_os(DEVICES).ok_or("no folder of devices")?).join("com3");
    let _open = connect(&port, &board.serial())?;

    let advertise = format!("{}:{}", forward.address, forward.gossip);
    let settings = json!({ "name": "north", "seeds": [agent.gossip()], "advertise": advertise });
    fs::write(folder.path().join("board.json"), settings.to_string())?;
    fs::write(folder.path().join("gossip.key"), KEY)?;
    let mut command = Command::new(Program::Lictor.program()?);
    // PowerShell splits the flag at its dot.
    command.args(["device", "provision", "-encrypt-file=gossip", ".key", "-port=COM3", "board.json"]);
    succeeds(command.current_dir(folder.path()))?;
    // In emulation, the board ends QEMU to restart.
    board.wait_for_end(BOOT_TIMEOUT);
    board.power_on();
    agent.node("north").wait_for_status(Status::Alive)?;
    agent.leave().map(drop)
}

/// Makes `link` a serial port that leads to the board. It works until the returned terminal is dropped.
fn connect(link: &Path, board: &UnixStream) -> Result<File> {
    let near = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY)?;
    grantpt(&near)?;
    unlockpt(&near)?;
    let path = ptsname(&near, Vec::new())?.into_string()?;
    let far = File::options().read(true).write(true).open(&path)?;
    let mut settings = tcgetattr(&far)?;
    settings.make_raw();
    tcsetattr(&far, OptionalActions::Now, &settings)?;
    // Wine may have made a link of its own.
    let _ = fs::remove_file(link);
    symlink(path, link)?;
    let near = File::from(near);
    relay(near.try_clone()?, board.try_clone()?);
    relay(board.try_clone()?, near);
    Ok(far)
}

/// Copies in a thread, which ends with the board or the terminal.
fn relay(mut from: impl io::Read + Send + 'static, mut to: impl io::Write + Send + 'static) {
    thread::spawn(move || io::copy(&mut from, &mut to));
}

fn succeeds(command: &mut Command) -> Result<()> {
    let status = command.status()?;
    wait::check(status.success(), || format!("{command:?}: {status}"))
}
