//! What a product's own code can do wrong. The product is built once, and one byte of it selects the fault.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, Stdio},
    sync::LazyLock,
};

use agent_tests::{cluster::Status, releases::set_fault, xtask};

use super::*;

const NAME: &str = "faulty-door";
const BOARD: &str = "door-1";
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

struct Site {
    cluster: Cluster,
    owner: Owner,
}

impl Site {
    /// A cluster with the settings of the board, and its firmware in the folder `cable`.
    fn new(fault: Fault) -> Result<Self> {
        LazyLock::force(&BUILT);
        let site = Site { cluster: secure_cluster()?, owner: Owner::new()? };
        let key = format!("-update-key={}", BASE64_STANDARD.encode(site.owner.keys[0]));
        site.cluster.provision(BOARD, &["-service=door", "-watch-key=door/light", "-watch-key=door/bell", &key])?;
        site.set_keys("on")?;
        site.write("cable", fault).map(|()| site)
    }

    fn write(&self, folder: &str, fault: Fault) -> Result<()> {
        let folder = self.cluster.path(folder);
        fs::create_dir_all(&folder)?;
        for (mut elf, end) in BUILT.slots.clone().into_iter().zip(["", "-second"]) {
            set_fault(&mut elf, fault as u8)?;
            fs::write(folder.join(format!("{NAME}{end}")), elf)?;
        }
        Ok(())
    }

    fn set_keys(&self, value: &str) -> Result<()> {
        ["light", "bell"]
            .iter()
            .try_for_each(|key| self.cluster.request("PUT", &format!("/v1/kv/door/{key}"), value).map(drop))
    }

    /// Starts the board, and waits until it is healthy.
    fn plug_in(&self) -> Result<(Pico, Gateway, Switch)> {
        let (switch, firmware) = (Switch::new(3), Box::leak(self.cluster.path("cable").join(NAME).into_boxed_path()));
        let (gateway, image) =
            (Gateway::new(&switch, &self.cluster.network)?, fs::read(self.cluster.path("door-1.img"))?);
        let board = Pico::start_with_image(firmware, 5, switch.plug()?.1, &image)?;
        self.is_healthy().map(|()| (board, gateway, switch))
    }

    fn shows(&self, checks: &[&str], status: &str) -> Result<()> {
        wait::until(&format!("{checks:?} to be {status}"), TIMEOUT, || {
            checks.iter().try_for_each(|id| self.cluster.shows_check(BOARD, id, status))
        })
    }

    fn is_healthy(&self) -> Result<()> {
        self.shows(&["serfHealth", "board", "door", "battery", "door/light", "door/bell"], "passing")
    }

    /// Waits for a value of the board's metadata.
    fn says(&self, key: &str, value: &str) -> Result<()> {
        wait::until(&format!("{key} to be {value:?}"), TIMEOUT, || {
            let node = self.cluster.get(&format!("/v1/catalog/node/{BOARD}"))?;
            wait::check(text(&node["Node"]["Meta"], key) == value, || node["Node"].to_string())
        })
    }

    fn has_failed(&self) -> Result<()> {
        wait::until("the board to fail", TIMEOUT, || self.cluster.sees(BOARD, Status::Failed))
    }

    fn has_problem(&self, problem: &str) -> Result<()> {
        wait::until("the problem", TIMEOUT, || has(&self.cluster.manage(&["status"])?, problem))
    }

    fn sign(&self, number: u32, fault: Fault) -> Result<()> {
        self.write("built", fault)?;
        let key = self.owner.key();
        let line =
            format!("sign -board={NAME} -chip=rp2040 -release={number} -key={} -out=release built", key.display());
        device(&self.cluster, &line).map(drop)
    }

    fn update(&self, number: u32, fault: Fault) -> Result<String> {
        self.sign(number, fault)?;
        device(&self.cluster, "update -watch=10s release")
    }

    fn fails_with(&self, number: u32, fault: Fault, why: &str) -> Result<()> {
        has(&self.update(number, fault).err().ok_or("the bad release was kept")?.to_string(), why)
    }
}

fn has(text: &str, part: &str) -> Result<()> {
    wait::check(text.contains(part), || format!("{part:?} is missing in: {text}"))
}

#[test]
fn a_release_without_the_update_task_is_rolled_back() -> Result<()> {
    let site = Site::new(Fault::None)?;
    let (mut board, _gateway, _switch) = site.plug_in()?;
    site.sign(1, Fault::NoUpdateTask)?;
    let mut update = site.cluster.command(&["device", "update", "-cluster=cluster", "release"]);
    let mut update = update.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    // Each wait of the command has a limit.
    for line in BufReader::new(update.stdout.take().ok_or("it is a pipe")?).lines() {
        let line = line?;
        println!("{line}");
        if line.contains("rolling back") {
            site.says("release", "")?;
            board.skip(10 * MINUTE)?;
        }
    }
    let errors = String::from_utf8(update.wait_with_output()?.stderr)?;
    has(&errors, "did not call `Ota::run`. It has release 0 again")?;
    site.says("update", "1 returned")?;
    site.is_healthy()
}

#[test]
fn own_receivers_and_watches_leave_updates_alone_and_a_failed_release_says_why() -> Result<()> {
    let site = Site::new(Fault::None)?;
    let _board = site.plug_in()?;
    site.update(1, Fault::None)?;
    site.set_keys("off")?;
    site.shows(&["door/light", "door/bell"], "warning")?;
    site.set_keys("on")?;
    site.is_healthy()?;

    site.fails_with(2, Fault::Panics, &format!("it has panicked on trial at {}. It has release 1 again", BUILT.panic))?;
    wait::until("the panic in the list", TIMEOUT, || has(&device(&site.cluster, "list")?, &BUILT.panic))?;
    site.is_healthy()?;
    site.fails_with(3, Fault::FailsCheck, r#"worse than before: critical (output: "2.9 V"). It has release 1 again"#)
}

#[test]
fn a_release_that_loses_its_address_after_its_confirmation_is_rolled_back() -> Result<()> {
    let site = Site::new(Fault::None)?;
    let (mut board, _gateway, _switch) = site.plug_in()?;
    site.update(1, Fault::LosesAddress)?;
    for _ in 0..2 {
        site.says("release", "1")?;
        site.has_failed()?;
        // The skipped time ends with the restart.
        board.skip(10 * MINUTE)?;
        wait::until("the board to return", TIMEOUT, || site.cluster.sees(BOARD, Status::Alive))?;
    }
    site.has_problem("release 1 lost all servers, and was rolled back to 0")?;
    board.power_off()?;
    board.power_on()?;
    site.says("reset", "power-on")?;
    site.says("release", "0")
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
    let site = Site::new(Fault::None)?;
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
    site.has_failed()?;
    board.tell("skip 610")?;
    // On a busy machine, the emulator needs minutes for that time.
    wait::until("the board to return", TIMEOUT, || site.cluster.sees(BOARD, Status::Alive))?;
    site.is_healthy()?;
    // Only the chip has started again.
    site.says("reset", "power-on")?;
    drop(board);
    site.shows(&["serfHealth"], "critical")?;

    site.write("slow", Fault::PanicsAfterElevenMinutes)?;
    let mut board = emulate("slow")?;
    for crashes in ["1", "2"] {
        board.tell("skip 660")?;
        site.says("crashes", crashes)?;
    }
    site.has_problem(&format!("release 0 crashes again and again (panic at {})", BUILT.panic))
}
