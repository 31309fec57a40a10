//! Boards over several starts: settings through the serial port, power cuts, and boards with the same id.

use std::{
    fmt::Write as _,
    io::{BufRead, BufReader, Write as _},
    os::unix::net::UnixStream,
    process::{Command, Stdio},
};

use agent_embedded::{provision::Settings, report, serial};
use agent_tests::{
    Result,
    cli::output,
    cluster::{Cluster, KEY, SETTLE_TIMEOUT, Status},
    dns::{RecordType, ask},
    http::text,
    ports,
    process::Process,
    qemu::{BOOT_TIMEOUT, Board, Button, Forward, LM3S6965EVB, MODELS, Model, Network, RISCV32_VIRT, page},
    subject::Program,
    wait,
};
use serde_json::json;

/// 32 bytes in base64.
const NEW: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

fn line(image: &[u8]) -> String {
    let mut line = serial::COMMAND.to_owned();
    image.iter().for_each(|byte| write!(line, "{byte:02x}").unwrap());
    line + "\n"
}

/// Runs `lictor device` with these arguments and this input, and returns its output.
fn device(args: &[&str], input: &str) -> Result<String> {
    let mut command = Command::new(Program::Lictor.program()?);
    command.arg("device").args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    child.stdin.take().ok_or("it was piped")?.write_all(input.as_bytes())?;
    let output = child.wait_with_output()?;
    wait::check(output.status.success(), || format!("device {args:?}: {output:?}"))?;
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn a_blank_board_is_given_settings_by_its_port() {
    MODELS.into_iter().for_each(is_given_settings);
}

fn is_given_settings(model: &'static Model) {
    let forward = Forward::new(&ports::Network::free().unwrap(), 1);
    let mut board = Board::start_with_page(model, 8, Network::Forward(forward), &[]);
    board.wait_for("waiting for settings on the serial port", BOOT_TIMEOUT);
    let mut port = UnixStream::connect(board.serial_path()).unwrap();
    port.set_read_timeout(Some(BOOT_TIMEOUT)).unwrap();
    let mut answers = BufReader::new(port.try_clone().unwrap()).lines().map(|line| line.unwrap());
    let banner = answers.by_ref().find(|line| line.starts_with("lictor ")).unwrap();
    let words: Vec<&str> = banner.splitn(6, ' ').collect();
    assert_eq!(words[..3], ["lictor", "1", model.name]);
    assert_eq!(words[4..], ["020000000008", "the settings page is blank: write settings to it"]);

    let mut damaged = page(&Settings { node_name: "north", ..Settings::default() });
    damaged[20] ^= 1;
    for (sent, wanted) in [
        ("settings zz\n".to_owned(), "refused something else than hexadecimal digits"),
        (line(&damaged), "refused settings are damaged: write them again"),
        (line(&page(&Settings { node_id: "7", ..Settings::default() })), "refused the node id"),
    ] {
        port.write_all(sent.as_bytes()).unwrap();
        let answer = answers.by_ref().find(|line| !line.starts_with("lictor ")).unwrap();
        assert!(answer.starts_with(wanted), "{answer}");
    }
    assert!(board.flash().iter().rev().take(0x1000).all(|byte| *byte == 0xff), "what is refused changes nothing");

    // The port takes one client at a time.
    drop((port, answers));
    let port = format!("-port={}", board.serial_path().display());
    let said = device(&["provision", &port, "-"], r#"{"name": "north"}"#).unwrap();
    assert!(
        said.starts_with("Stored settings of ")
            && said.contains(&format!("on {} {} 020000000008", model.name, env!("CARGO_PKG_VERSION"))),
        "{said}"
    );
    // In emulation, the board ends QEMU to restart.
    board.wait_for_end(BOOT_TIMEOUT);
    board.power_on();
    board.wait_for("agent north up, start 1,", BOOT_TIMEOUT);
}

/// After a power cut the board continues where it was. It is alive again without having to refute its death, and it
/// has the key that the cluster has changed to meanwhile.
#[test]
fn power_cut_and_back_it_goes_on_where_it_was() -> Result<()> {
    let cluster = Cluster::plain().program(Program::Consul).encrypted().start()?;
    let mut board = cluster.add_board(&LM3S6965EVB, "board-kept")?;
    let node = cluster.node("board-kept");
    board.wait_for("agent board-kept up, start 1, incarnation 1", BOOT_TIMEOUT);
    node.wait_for_status(Status::Alive)?;
    for change in [format!("-install={NEW}"), format!("-use={NEW}"), format!("-remove={KEY}")] {
        cluster.run(&["keyring", &change])?;
    }
    let is_kept = || {
        let key: Vec<u8> = (0..32).collect();
        wait::check(board.flash().windows(32).any(|bytes| bytes == key), || "the new key is not in flash".into())
    };
    wait::until("the new key in flash", SETTLE_TIMEOUT, is_kept)?;
    for (start, incarnation) in [(2, 257), (3, 513)] {
        board.power_off();
        node.wait_for_status(Status::Failed)?;
        board.power_on();
        board.wait_for(&format!("agent board-kept up, start {start}, incarnation {incarnation}"), BOOT_TIMEOUT);
        node.wait_for_status(Status::Alive)?;
        let seen = board.lines();
        board.press(Button::Left);
        let own = board.wait_for_new(seen, "own incarnation", BOOT_TIMEOUT);
        assert!(own.ends_with(&format!("own incarnation {incarnation}")), "it had to refute: {own}");
    }
    board.note_stack()
}

/// Two boards have chips with the same id. The second one is of another kind, and was set up with the command line
/// alone. Both are in the catalog, with their type and their state. A third board has the node id of the first one in
/// its settings, and logs the conflict.
#[test]
fn the_catalog_says_what_and_how_boards_are() -> Result<()> {
    let cluster = Cluster::plain().program(Program::Consul).start()?;
    let server = cluster.server();
    let told = cluster.add_board(&LM3S6965EVB, "board-told")?;

    let folder = tempfile::tempdir()?;
    let path = |name: &str| folder.path().join(name).display().to_string();
    let forward = Forward::new(&cluster.network, cluster.next_host());
    let settings = json!({
        "name": "board-flashed", "seeds": [server.gossip()], "advertise": format!("{}:{}", forward.address, forward.gossip),
        "ports": { "gossip": 7301, "dns": forward.dns },
        "services": [{ "name": "pump", "address": "192.0.2.9", "port": 502, "check": { "name": "heat", "args": ["0"], "interval": "1s" } }],
        "checks": [
            { "name": "door", "tcp": server.http.address().to_string(), "interval": "1s" },
            { "name": "page", "http": format!("http://{}/v1/status/leader", server.http.address()), "interval": "1s" },
        ],
    });
    device(&["provision", &format!("-out={}", path("image")), "-"], &settings.to_string())?;
    // A folder with prebuilt firmware.
    std::fs::copy(RISCV32_VIRT.firmware(), path("riscv32-virt.elf"))?;
    let sums = output(Command::new("sha256sum").arg("riscv32-virt.elf").current_dir(&folder))?;
    std::fs::write(path("SHA256SUMS"), sums)?;
    let mut flash = Command::new(Program::Lictor.program()?);
    flash.args(["device", "flash", "-board=riscv32-virt", &format!("-mac=02:00:00:00:00:{:02x}", told.number())]);
    flash.args([format!("-settings={}", path("image")), format!("-flash={}", path("flash"))]);
    flash.arg(folder.path());
    let _flashed = Process::start("device flash", flash, &folder.path().join("log"))?;

    let id_of = |name: &str, board: &str| -> Result<String> {
        cluster.node(name).wait_for_meta(&[("board", board), ("firmware", env!("CARGO_PKG_VERSION"))])?;
        Ok(text(&cluster.get(&format!("/v1/catalog/node/{name}"))?["Node"], "ID").to_owned())
    };
    let id = id_of("board-told", "lm3s6965evb")?;
    assert_ne!(id_of("board-flashed", "riscv32-virt")?, id);
    cluster.node("board-flashed").wait_for_service("pump")?;
    for check in ["service:pump", "door", "page"] {
        cluster.node("board-flashed").wait_for_check(check, "passing")?;
    }
    for name in ["board-told", "board-flashed"] {
        wait::until("why it started", SETTLE_TIMEOUT, || {
            let check = cluster.node(name).check(report::CHECK)?;
            // No emulated model knows the reason of a reset.
            wait::check(text(&check, "Output").starts_with("reset=unknown "), || check.to_string())
        })?;
    }
    wait::until("its DNS", SETTLE_TIMEOUT, || {
        let answer = ask((forward.address, forward.dns).into(), "pump.service.consul", RecordType::A)?;
        wait::check(format!("{answer:?}").contains("192.0.2.9"), || format!("{answer:?}"))
    })?;
    let address = format!("-http-addr={}", server.http.address());
    wait::until("both in the list", SETTLE_TIMEOUT, || {
        let list = device(&["list", &address], "")?;
        let has = |name: &str, board: &str| {
            let row = list.lines().map(|line| line.split_whitespace().collect::<Vec<_>>()).find(|row| row[0] == name);
            // The columns are node, address, board, firmware, status and uptime.
            row.is_some_and(|row| row[2..5] == [board, env!("CARGO_PKG_VERSION"), "passing"] && row[5].ends_with('m'))
        };
        wait::check(has("board-told", "lm3s6965evb") && has("board-flashed", "riscv32-virt"), || list.clone())
    })?;

    let settings = Settings { node_id: &id, ..cluster.board_settings("board-copied") };
    let copied = cluster.add_board_with_settings(&LM3S6965EVB, settings)?;
    // It is random how the board first hears of the other one. If it hears by gossip, the log line has the other
    // board's name. After a push/pull, the line only says that there is such a board.
    copied.wait_for("have one node id", SETTLE_TIMEOUT);
    server.sees("board-told", Status::Alive)
}
