//! What a product's own code can do wrong. The product is built once, and one byte of it selects the fault.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, Stdio},
    sync::LazyLock,
};

use agent_tests::{cluster::Status, pages::has_lines, pico::Pico, releases::set_fault, xtask};

use super::*;

const NAME: &str = "faulty-door";
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
#[repr(u8)]
enum Fault {
    None = b'0',
    NoUpdateTask = b'u',
    Panics = b'p',
    PanicsAfterElevenMinutes = b's',
    FailsCheck = b'c',
    /// Only once it is confirmed.
    LosesAddress = b'a',
}

/// Each text goes behind the one before it. Without a fault, the product has two event receivers and watches two keys.
const ADDITIONS: [(&str, &str); 5] = [
    (
        r#"&[CheckDef::host("door", 0, Duration::from_secs(1))"#,
        r#", CheckDef::host("battery", 1, Duration::from_secs(2))"#,
    ),
    (
        "Command::Register(&SERVICE)).expect(\"there is room for four\");\n",
        r#"    static QUEUE: StaticCell<Queue> = StaticCell::new();
    let queue = &*QUEUE.init(Queue::new());
    spawner.spawn(listen(lictor, queue).expect("started once"));
    spawner.spawn(fail(stack, ota.is_on_trial()).expect("started once"));
    let mut battery = |output: &mut agent_embedded::Text| {
        let _ = output.push_str(if fault() == b'c' { "2.9 V" } else { "3.6 V" });
        if fault() == b'c' { Health::Critical } else { Health::Passing }
    };
"#,
    ),
    ("Probes::new(&mut [&mut door", ", &mut battery"),
    (", &mut battery])", ".on_event(queue).on_event(&|_: &agent_core::agent::Event<'_>| {})"),
    (
        "    ota.run(lictor).await\n}\n",
        r#"
use agent_core::checks::Health;
use embassy_time::Timer;

type Queue = agent_embedded::EventQueue<8, 32>;

fn fault() -> u8 {
    static FAULT: [u8; 16] = *b"lictor's fault:0";
    core::hint::black_box(&FAULT)[15]
}

/// Has a check for each of its keys, which passes while that has the value `on`.
#[embassy_executor::task]
async fn listen(lictor: Handle, queue: &'static Queue) -> ! {
    for key in ["door/light", "door/bell"] {
        lictor.command(Command::RegisterCheck(&CheckDef::ttl(key, Duration::from_secs(9999)))).expect("there is room");
    }
    // By now, the task for updates watches its key.
    Timer::after_secs(2).await;
    lictor.command(Command::Watch { key: "door/light" }).expect("there is memory");
    lictor.watch_second("door/bell").expect("there is memory");
    loop {
        let event = queue.next().await;
        if let agent_embedded::EventKind::Value { .. } = event.what {
            let health = if event.payload() == b"on" { Health::Passing } else { Health::Warning };
            lictor.report(event.name(), health, "").expect("it only gets its own keys");
        }
    }
}

#[embassy_executor::task]
async fn fail(stack: embassy_net::Stack<'static>, is_on_trial: bool) {
    Timer::after_secs(match fault() {
        b'p' => 3,
        b's' => 11 * 60,
        b'a' if !is_on_trial => 45,
        _ => return,
    })
    .await;
    assert!(fault() == b'a', "a fault of the product");
    stack.set_config_v4(embassy_net::ConfigV4::None);
}
"#,
    ),
];

/// The programs for both slots, and the place of their panic.
struct Built {
    slots: [Vec<u8>; 2],
    panic: String,
}

fn build() -> Result<Built> {
    let project = Project::generate("rp2040", NAME, "thumbv6m-none-eabi", &ADDITIONS)?;
    let spawn = r#"spawner.spawn(updates(ota, lictor).expect("started once"));"#;
    project.edit(spawn, &format!("if fault() != b'u' {{ {spawn} }}"))?;
    let (folder, source) = (project.build()?, fs::read_to_string(project.folder.path().join("src/main.rs"))?);
    let line = source.lines().position(|line| line.contains("a fault of the product")).ok_or("it can panic")?;
    let slots = [fs::read(folder.join(NAME))?, fs::read(folder.join(format!("{NAME}-second")))?];
    Ok(Built { slots, panic: format!("main.rs:{}", line + 1) })
}

static BUILT: LazyLock<Built> = LazyLock::new(|| build().unwrap());

/// A cluster with the settings of the board, and its faultless firmware in the folder `cable`.
fn prepare() -> Result<Site> {
    LazyLock::force(&BUILT);
    let site = start_site(&["board", "door", "battery", "door/light", "door/bell"])?;
    site.provision(&["-service=door", "-watch-key=door/light", "-watch-key=door/bell"])?;
    set_keys(&site, "on")?;
    write(&site, "cable", Fault::None)?;
    Ok(site)
}

/// Starts the board in a new site, and waits until it is healthy.
fn start() -> Result<(Site, Pico)> {
    let site = prepare()?;
    let board = site.start_pico(&site.cluster.path("cable").join(NAME), &fs::read(site.cluster.path("door-1.img"))?)?;
    site.is_healthy()?;
    Ok((site, board))
}

/// Writes the firmware with a fault into `folder`, and returns its path.
fn write(site: &Site, folder: &str, fault: Fault) -> Result<PathBuf> {
    let folder = site.cluster.path(folder);
    fs::create_dir_all(&folder)?;
    for (mut elf, end) in BUILT.slots.clone().into_iter().zip(["", "-second"]) {
        set_fault(&mut elf, fault as u8)?;
        fs::write(folder.join(format!("{NAME}{end}")), elf)?;
    }
    Ok(folder)
}

fn set_keys(site: &Site, value: &str) -> Result<()> {
    site.cluster.request("PUT", "/v1/kv/door/light", value)?;
    site.cluster.request("PUT", "/v1/kv/door/bell", value).map(drop)
}

fn has_problem(site: &Site, problem: &str) -> Result<()> {
    wait::until("the problem", TIMEOUT, || has(&site.cluster.manage("status")?, problem))
}

fn sign_with(site: &Site, number: u32, fault: Fault) -> Result<String> {
    sign(site, &format!("-board={NAME} -chip=rp2040"), number, &write(site, "built", fault)?)
}

fn update(site: &Site, number: u32, fault: Fault) -> Result<String> {
    sign_with(site, number, fault)?;
    device(site, "update -watch=10s release")
}

#[test]
fn a_release_without_the_update_task_is_rolled_back() -> Result<()> {
    let (site, mut board) = start()?;
    sign_with(&site, 1, Fault::NoUpdateTask)?;
    let mut update = site.cluster.command("device update -cluster=cluster release");
    let mut update = update.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    // Each wait of the command has a limit.
    for line in BufReader::new(update.stdout.take().ok_or("it is a pipe")?).lines() {
        let line = line?;
        println!("{line}");
        if line.contains("rolling back") {
            site.node().wait_for_meta(&[("release", "")])?;
            board.skip(10 * MINUTE)?;
        }
    }
    let errors = String::from_utf8(update.wait_with_output()?.stderr)?;
    has(&errors, "did not call `Ota::run`. It has release 0 again")?;
    site.node().wait_for_meta(&[("update", "1 returned")])?;
    site.is_healthy()
}

#[test]
fn own_receivers_and_watches_leave_updates_alone_and_a_failed_release_says_why() -> Result<()> {
    let (site, _board) = start()?;
    update(&site, 1, Fault::None)?;
    set_keys(&site, "off")?;
    site.node().wait_for_check("door/light", "warning")?;
    site.node().wait_for_check("door/bell", "warning")?;
    set_keys(&site, "on")?;
    site.is_healthy()?;

    let panic = format!("it has panicked on trial at {}. It has release 1 again", BUILT.panic);
    let error = update(&site, 2, Fault::Panics).err().ok_or("the release was kept")?.to_string();
    has(&error, &panic)?;
    let backtrace = format!("… firmware::…fail…\nat …{}\n… embassy_executor::raw::…", BUILT.panic);
    has_lines(&error, &format!("Release 2 has crashed on {BOARD} in {}: panic\n{backtrace}", BUILT.panic))?;
    site.shows_crashes(&[BOARD], &backtrace)?;
    wait::until("the panic in the list", TIMEOUT, || has(&device(&site, "list")?, &BUILT.panic))?;
    site.is_healthy()?;
    let check = r#"worse than before: critical (output: "2.9 V"). It has release 1 again"#;
    is_refused(update(&site, 3, Fault::FailsCheck), check)
}

#[test]
fn a_release_that_loses_its_address_after_its_confirmation_is_rolled_back() -> Result<()> {
    let (site, mut board) = start()?;
    update(&site, 1, Fault::LosesAddress)?;
    for _ in 0..2 {
        site.node().wait_for_meta(&[("release", "1")])?;
        site.node().wait_for_status(Status::Failed)?;
        // The skipped time ends with the restart.
        board.skip(10 * MINUTE)?;
        site.node().wait_for_status(Status::Alive)?;
    }
    has_problem(&site, "release 1 lost all servers, and was rolled back to 0")?;
    board.power_off()?;
    board.power_on()?;
    site.node().wait_for_meta(&[("reset", "power-on")])?;
    site.node().wait_for_meta(&[("release", "0")])
}

/// `cargo xtask emulate`, which ends when it is dropped.
struct Emulator(Child);

impl Emulator {
    fn tell(&mut self, line: &str) -> Result<()> {
        Ok(writeln!(self.0.stdin.as_mut().ok_or("it is a pipe")?, "{line}")?)
    }
}

impl Drop for Emulator {
    fn drop(&mut self) {
        // It may have ended.
        let _ = (self.tell("quit"), self.0.wait());
    }
}

#[test]
fn a_hung_network_chip_recovers_and_slow_crashes_are_a_problem() -> Result<()> {
    let site = prepare()?;
    let emulate = |folder: &str| -> Result<Emulator> {
        let mut command = xtask::command();
        command
            .args(["emulate", "--settings"])
            .args([site.cluster.path("door-1.img"), site.cluster.path(folder).join(NAME)]);
        let board = Emulator(command.stdin(Stdio::piped()).spawn()?);
        site.is_healthy().map(|()| board)
    };
    let mut board = emulate("cable")?;
    board.tell("hang")?;
    site.node().wait_for_status(Status::Failed)?;
    board.tell("skip 610")?;
    // On a busy machine, the emulator needs minutes for that time.
    site.node().wait_for_status(Status::Alive)?;
    site.is_healthy()?;
    // Only the chip has started again.
    site.node().wait_for_meta(&[("reset", "power-on")])?;
    drop(board);
    site.node().wait_for_check("serfHealth", "critical")?;

    write(&site, "slow", Fault::PanicsAfterElevenMinutes)?;
    let mut board = emulate("slow")?;
    for crashes in ["1", "2"] {
        board.tell("skip 660")?;
        site.node().wait_for_meta(&[("crashes", crashes)])?;
    }
    has_problem(&site, &format!("release 0 crashes again and again (panic at {})", BUILT.panic))
}
