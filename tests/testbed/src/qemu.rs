//! Emulated boards. Each test starts, watches and stops QEMU for the boards that it needs.

use std::{
    io::{BufRead, BufReader, Write},
    net::{Ipv4Addr, UdpSocket},
    os::{fd::AsRawFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use crate::{Result, board_log::Log, firmware, ports, wait};
use agent_embedded::{
    credentials::{Credentials, MAX_CREDENTIALS},
    provision::{MAX_IMAGE, Settings},
};

/// A board starts within 50 ms. The limit is higher, because the machine may also be compiling.
pub const BOOT_TIMEOUT: Duration = Duration::from_secs(20);
/// Size of the settings page in bytes.
const SETTINGS: usize = 0x1000;
/// The value with which the firmware fills unused stack.
const PAINT: u32 = 0xCCCC_CCCC;

/// A kind of board.
#[derive(Debug)]
pub struct Model {
    /// Its folder below `boards/`.
    pub name: &'static str,
    /// The emulator's program.
    qemu: &'static str,
    /// Its options for the machine.
    machine: &'static [&'static str],
    /// How its network card is connected.
    card: Card,
    /// Address of the settings in flash, as in the board's memory.x.
    settings: u32,
    /// Start of the flash that the firmware writes to, as in memory.x.
    keep: u32,
    /// Address of the credentials in flash, as in memory.x. `None` if the firmware does not support TLS.
    credentials: Option<u32>,
    /// Start and size of the RAM, as in memory.x.
    ram: (u32, u32),
    /// Whether it has buttons. If not, it takes commands on its serial line.
    has_buttons: bool,
    /// Further arguments for `cargo xtask firmware build`.
    build: &'static [&'static str],
}

/// How a network card is connected to a machine.
#[derive(Clone, Copy, Debug)]
enum Card {
    /// It is part of the board.
    Fixed,
    /// It is a device of this kind.
    Device(&'static str),
}

/// Cortex-M3 with 64 KB of RAM. It is the smallest board, and the default for tests.
pub static LM3S6965EVB: Model = Model {
    name: "lm3s6965evb",
    qemu: "qemu-system-arm",
    machine: &["-M", "lm3s6965evb"],
    card: Card::Fixed,
    settings: 0x0003_F000,
    keep: 0x0003_E000,
    credentials: None,
    ram: (0x2000_0000, 64 << 10),
    has_buttons: true,
    build: &[],
};

/// The same board with log lines, and otherwise only the features that a product needs. It has no buttons.
pub static SMALLEST: Model = Model { build: &["--smallest"], has_buttons: false, ..LM3S6965EVB };

/// The same without log lines. This is the firmware whose size `cargo xtask size` measures. Under QEMU it has no
/// entropy, so it cannot encrypt, and it has no flash to write to.
pub static WEIGHED: Model = Model { build: &["--weighed"], ..SMALLEST };

/// [`LM3S6965EVB`] with smaller tables and shorter datagrams.
pub static TINY: Model = Model { build: &["--tiny"], ..LM3S6965EVB };

/// [`LM3S6965EVB`] with the example in its `door.rs`.
pub static WITH_DOOR: Model = Model { build: &["--door"], ..LM3S6965EVB };

/// The same board as a device that sleeps, which is no member. It has the same door.
pub static SLEEPER: Model = Model { build: &["--sleeper"], ..LM3S6965EVB };

/// The same board with firmware that is always remote, and uses only half of the RAM. It has the same door.
pub static WITHOUT_GOSSIP: Model = Model { build: &["--remote"], ram: (0x2000_0000, 32 << 10), ..LM3S6965EVB };

/// RISC-V with a virtio network card.
pub static RISCV32_VIRT: Model = Model {
    name: "riscv32-virt",
    qemu: "qemu-system-riscv32",
    machine: &["-M", "virt", "-bios", "none", "-m", "4M"],
    card: Card::Device("virtio-net-device"),
    settings: 0x8007_F000,
    keep: 0x8007_E000,
    credentials: None,
    ram: (0x8008_0000, 128 << 10),
    has_buttons: false,
    build: &[],
};

/// Cortex-M4 with a LAN9118 Ethernet controller.
pub static MPS2_AN386: Model = Model {
    name: "mps2-an386",
    qemu: "qemu-system-arm",
    machine: &["-M", "mps2-an386"],
    card: Card::Fixed,
    settings: 0x0007_F000,
    keep: 0x0007_D000,
    credentials: Some(0x0007_E000),
    ram: (0x2000_0000, 192 << 10),
    has_buttons: false,
    build: &[],
};

/// How a board is connected to the network.
#[derive(Debug)]
pub enum Network {
    /// Behind QEMU's own router, without root. The gossip and DNS ports of a loopback address lead to the board's
    /// ports 8301 and 8600. The board reaches every address of this machine.
    Forward(Forward),
    /// On a cable of a [`Switch`](crate::ether::Switch).
    Cable(UdpSocket),
}

/// A loopback address whose ports lead to a board.
#[derive(Clone, Copy, Debug)]
pub struct Forward {
    /// The address that the board should advertise, with `gossip` as port.
    pub address: Ipv4Addr,
    /// Port that leads to the board's 8301, UDP and TCP.
    pub gossip: u16,
    /// Port that leads to the board's 8600, UDP and TCP.
    pub dns: u16,
}

impl Forward {
    /// Uses the address of host `host` in `network` for the board.
    pub fn new(network: &ports::Network, host: u8) -> Self {
        Forward { address: network.ipv4(host), gossip: network.ports.serf_lan, dns: network.ports.dns }
    }

    /// The address and port that the board's settings must advertise.
    pub fn advertise(&self) -> Option<([u8; 4], u16)> {
        Some((self.address.octets(), self.gossip))
    }
}

/// A button of the board. Each gives the firmware one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Button {
    /// Leaves.
    Select,
    /// Fires the user event `button`.
    Up,
    /// Asks the query `button`.
    Down,
    /// Logs the members that the board knows.
    Left,
}

/// All models with their default firmware, the smallest first.
pub static MODELS: [&Model; 3] = [&LM3S6965EVB, &RISCV32_VIRT, &MPS2_AN386];

/// Returns the bytes of a settings page. Panics if the settings do not fit.
pub fn page(settings: &Settings<'_>) -> Vec<u8> {
    let mut page = [0; MAX_IMAGE];
    let len = settings.encode(&mut page).expect("the settings fit their page");
    page[..len].to_vec()
}

/// A running board. Dropping it stops its QEMU.
#[must_use = "dropping a board stops it"]
pub struct Board {
    model: &'static Model,
    number: u8,
    network: Network,
    qemu: Child,
    /// Connected at the first use. QEMU accepts one client at a time, and the test may need to connect another one.
    serial: Mutex<Option<UnixStream>>,
    log: Arc<Log>,
    control: Mutex<BufReader<UnixStream>>,
    elf: PathBuf,
    folder: tempfile::TempDir,
    /// Whether the test has made it crash.
    has_to_crash: AtomicBool,
}

impl Board {
    /// Starts the smallest board with MAC address 02:00:00:00:00:`number`.
    ///
    /// # Panics
    /// When the firmware cannot be built or QEMU does not start; the text says why.
    pub fn start(number: u8, network: Network, settings: &Settings<'_>) -> Self {
        Board::start_model(&LM3S6965EVB, number, network, settings)
    }

    /// Starts a board of `model`, like [`Board::start`].
    ///
    /// # Panics
    /// As [`Board::start`].
    pub fn start_model(model: &'static Model, number: u8, network: Network, settings: &Settings<'_>) -> Self {
        Board::launch(model, number, network, &page(settings), None)
    }

    /// Starts a board of `model` that has credentials, like [`Board::start`].
    ///
    /// # Panics
    /// As [`Board::start`], and when boards of this model speak no TLS.
    pub fn start_secured(
        model: &'static Model,
        number: u8,
        network: Network,
        settings: &Settings<'_>,
        credentials: &Credentials<'_>,
    ) -> Self {
        let mut secrets = [0; MAX_CREDENTIALS];
        let len = credentials.encode(&mut secrets).expect("the credentials fit their page");
        Board::launch(model, number, network, &page(settings), Some(&secrets[..len]))
    }

    /// Starts a board of `model` like [`Board::start`], with any bytes in its settings page.
    ///
    /// # Panics
    /// As [`Board::start`].
    pub fn start_with_page(model: &'static Model, number: u8, network: Network, page: &[u8]) -> Self {
        Board::launch(model, number, network, page, None)
    }

    fn launch(model: &'static Model, number: u8, network: Network, page: &[u8], secrets: Option<&[u8]>) -> Self {
        let place = |address: u32| (address - model.keep) as usize;
        let settings = place(model.settings);
        let mut flash = vec![0xff; settings + SETTINGS.max(page.len())];
        flash[settings..settings + page.len()].copy_from_slice(page);
        if let Some(secrets) = secrets {
            let at = place(model.credentials.expect("this model speaks TLS"));
            flash[at..at + secrets.len()].copy_from_slice(secrets);
        }
        let folder = tempfile::tempdir().expect("a temporary folder");
        std::fs::write(flash_file(folder.path()), flash).expect("the folder was just made");
        let (log, elf) = (Arc::new(Log::default()), model.firmware().to_owned());
        let (qemu, control) = run(model, number, &network, folder.path(), &log);
        let (serial, control) = (Mutex::new(None), Mutex::new(control));
        let board =
            Board { model, number, network, qemu, serial, log, control, elf, folder, has_to_crash: false.into() };
        board.control("qmp_capabilities", "{}");
        board
    }

    /// Switches the board on after [`Board::power_off`], or after the firmware has ended QEMU to restart. The flash
    /// keeps its content.
    ///
    /// # Panics
    /// As [`Board::start`].
    pub fn power_on(&mut self) {
        self.power_off();
        let (qemu, control) = run(self.model, self.number, &self.network, self.folder.path(), &self.log);
        (self.qemu, self.serial, self.control) = (qemu, Mutex::new(None), Mutex::new(control));
        self.control("qmp_capabilities", "{}");
    }

    /// Waits until the firmware has ended QEMU, which it does to restart.
    ///
    /// # Panics
    /// After `limit`.
    pub fn wait_for_end(&mut self, limit: Duration) {
        wait::until("the end of QEMU", limit, || {
            let ended = self.qemu.try_wait()?;
            wait::check(ended.is_some_and(|status| status.success()), || format!("{ended:?}"))
        })
        .expect("the firmware restarts");
    }

    /// The last byte of its MAC address. In a cluster, that is also its host.
    pub fn number(&self) -> u8 {
        self.number
    }

    /// Process id of its QEMU.
    pub fn id(&self) -> u32 {
        self.qemu.id()
    }

    /// The socket that is the board's serial port. It takes one client at a time.
    pub fn serial_path(&self) -> PathBuf {
        serial_socket(self.folder.path())
    }

    /// The board's serial port. It is connected at the first use and stays open.
    ///
    /// # Panics
    /// When QEMU is gone.
    pub fn serial(&self) -> UnixStream {
        let mut serial = self.serial.lock().expect("no thread panics while holding it");
        let port = serial
            .get_or_insert_with(|| UnixStream::connect(self.serial_path()).expect("QEMU made it before its monitor"));
        port.try_clone().expect("it is open")
    }

    /// The content of the firmware's part of the flash. The settings are in the last 4 KB.
    ///
    /// # Panics
    /// When the file is gone.
    pub fn flash(&self) -> Vec<u8> {
        std::fs::read(flash_file(self.folder.path())).expect("the file that the board writes to")
    }

    /// Waits until a log line contains `text`, and returns that line. It may be from before the call.
    ///
    /// # Panics
    /// After `limit`, or at once when the board panicked.
    pub fn wait_for(&self, text: &str, limit: Duration) -> String {
        self.log.wait_for(text, limit)
    }

    /// Waits like [`Board::wait_for`], for a line after the first `seen` lines.
    ///
    /// # Panics
    /// After `limit`, or at once when the board panicked.
    pub fn wait_for_new(&self, seen: usize, text: &str, limit: Duration) -> String {
        self.log.wait_for_new(seen, text, limit)
    }

    /// Whether a log line contains `text` by now.
    pub fn has_logged(&self, text: &str) -> bool {
        self.count_logged(text) > 0
    }

    /// How many log lines contain `text` by now.
    pub fn count_logged(&self, text: &str) -> usize {
        self.log.count(text)
    }

    /// The whole log of the board.
    pub fn log(&self) -> String {
        self.log.text()
    }

    /// How many lines the board has written.
    pub fn lines(&self) -> usize {
        self.log.lines()
    }

    /// Sets the temperature that the thermometer shows, in tenths of a degree.
    ///
    /// # Panics
    /// When QEMU is gone.
    pub fn set_sensor(&mut self, tenths: i32) {
        self.say(&tenths.to_string());
    }

    /// Writes a line to the serial port.
    ///
    /// # Panics
    /// When QEMU is gone.
    pub fn say(&self, line: &str) {
        self.serial().write_all(format!("{line}\n").as_bytes()).expect("QEMU reads");
    }

    /// Sends the command `panic` or `fault`. Any other crash fails the test.
    pub fn crash(&self, command: &str) {
        self.has_to_crash.store(true, Ordering::Relaxed);
        self.say(command);
    }

    /// Switches the board off. [`Board::power_on`] finds the same flash.
    pub fn power_off(&mut self) {
        let _ = self.qemu.kill();
        let _ = self.qemu.wait();
    }

    /// Stops the core and the clock. [`Board::resume`] continues from there.
    pub fn pause(&self) {
        self.control("stop", "{}");
    }

    /// Continues after [`Board::pause`].
    pub fn resume(&self) {
        self.control("cont", "{}");
    }

    /// Unplugs the network cable or plugs it in again. The network card notices it.
    pub fn set_link(&self, up: bool) {
        self.control("set_link", &format!(r#"{{"name":"lan","up":{up}}}"#));
    }

    /// Presses the reset button.
    pub fn reset(&self) {
        self.control("system_reset", "{}");
    }

    /// Presses a button for half a second. A board without buttons gets a command instead.
    ///
    /// # Panics
    /// When QEMU is gone.
    pub fn press(&self, button: Button) {
        if !self.model.has_buttons {
            return self.say(match button {
                Button::Select => "leave",
                Button::Up => "event",
                Button::Down => "ask",
                Button::Left => "who",
            });
        }
        let key = match button {
            Button::Select => "ctrl",
            Button::Up => "up",
            Button::Down => "down",
            Button::Left => "left",
        };
        let keys = format!(r#"{{"keys":[{{"type":"qcode","data":"{key}"}}],"hold-time":500}}"#);
        self.control("send-key", &keys);
    }

    /// Opens or shuts the door of [`WITH_DOOR`] or [`SLEEPER`], whose contact is the button "right".
    ///
    /// # Panics
    /// When QEMU is gone.
    pub fn set_door(&self, is_open: bool) {
        let key = |down: bool| {
            let key = r#"{"type":"qcode","data":"right"}"#;
            let events = format!(r#"{{"events":[{{"type":"key","data":{{"down":{down},"key":{key}}}}}]}}"#);
            self.control("input-send-event", &events);
        };
        key(true);
        if is_open {
            key(false);
        }
    }

    /// Bytes of RAM that the static data leaves to the stack.
    ///
    /// # Panics
    /// When the firmware is gone.
    pub fn stack_room(&self) -> u32 {
        let (start, size) = self.model.ram;
        start + size - self.model.end_of_statics(&std::fs::read(&self.elf).expect("the firmware is there"))
    }

    /// The most stack that was used since the start, in bytes. The fill value shows which part was never used. The
    /// board continues to run.
    ///
    /// # Panics
    /// When QEMU does not answer.
    pub fn stack_high_water(&self) -> u32 {
        let dump = self.folder.path().join("ram");
        let (start, size) = self.model.ram;
        let arguments = format!(r#"{{"val":{start},"size":{size},"filename":"{}"}}"#, dump.display());
        self.control("pmemsave", &arguments);
        let ram = std::fs::read(&dump).expect("QEMU wrote it");
        let statics = self.model.end_of_statics(&std::fs::read(&self.elf).expect("the firmware is there"));
        let free = &ram[(statics - start) as usize..];
        let painted = free.chunks_exact(4).take_while(|word| **word == PAINT.to_le_bytes()).count();
        size - (statics - start) - painted as u32 * 4
    }

    /// Counts the interrupts of a Cortex-M while `work` runs. Each wake-up takes at least one.
    ///
    /// # Errors
    /// When `work` fails, or QEMU writes no trace.
    pub fn count_interrupts(&self, work: impl FnOnce() -> Result<()>) -> Result<usize> {
        const EVENT: &str = "nvic_acknowledge_irq";
        let trace = self.folder.path().join("trace");
        let monitor = |line: String| self.control("human-monitor-command", &format!(r#"{{"command-line":"{line}"}}"#));
        monitor(format!("logfile {}", trace.display()));
        monitor(format!("log trace:{EVENT}"));
        work()?;
        monitor("log none".into());
        Ok(std::fs::read_to_string(trace)?.matches(EVENT).count())
    }

    /// Reads a word of the board's memory, or a register.
    ///
    /// # Panics
    /// When QEMU does not answer.
    pub fn word(&self, address: u32) -> u32 {
        let dump = self.folder.path().join("word");
        self.control("memsave", &format!(r#"{{"val":{address},"size":4,"filename":"{}"}}"#, dump.display()));
        u32::from_le_bytes(std::fs::read(&dump).expect("QEMU wrote it").try_into().expect("four bytes"))
    }

    /// Stores the largest stack of this firmware's tests for `cargo xtask size`.
    ///
    /// # Errors
    /// When the stack used all of its room, or the file cannot be written.
    pub fn note_stack(&self) -> Result<()> {
        let stack = self.stack_high_water();
        wait::check(stack < self.stack_room(), || format!("the stack used all of its {} bytes", self.stack_room()))?;
        // Several tests may do this at the same time, also in different processes.
        let one = std::fs::File::create(self.elf.with_extension("lock"))?;
        one.lock()?;
        let note = self.elf.with_extension("stack");
        let built = std::fs::metadata(&self.elf)?.modified()?;
        let is_of_this = std::fs::metadata(&note).and_then(|meta| meta.modified()).is_ok_and(|noted| noted >= built);
        let before = if is_of_this { std::fs::read_to_string(&note)?.trim().parse().unwrap_or(0) } else { 0 };
        println!("stack: {stack} bytes of {} here, {before} before", self.stack_room());
        Ok(std::fs::write(note, format!("{}\n", stack.max(before)))?)
    }

    /// Sends a command to QEMU's monitor. Returns the answer as JSON text.
    fn control(&self, command: &str, arguments: &str) -> String {
        let mut control = self.control.lock().expect("no thread panics while holding it");
        let request = format!(r#"{{"execute":"{command}","arguments":{arguments}}}"#);
        control.get_mut().write_all(request.as_bytes()).expect("QEMU runs");
        loop {
            let mut line = String::new();
            let len = control.read_line(&mut line).expect("QEMU answers its monitor");
            assert!(len > 0 && !line.contains(r#""error""#), "QEMU on {command}: {line}");
            // Everything else is a greeting or an event.
            if line.contains(r#""return""#) {
                return line;
            }
        }
    }
}

impl Drop for Board {
    fn drop(&mut self) {
        self.power_off();
        // A board restarts after a crash, so a test that only waits for its results would not notice one.
        let has_crashed = self.has_logged("panic at") || self.has_logged("fault at");
        if has_crashed && !self.has_to_crash.load(Ordering::Relaxed) && !thread::panicking() {
            panic!("the board has crashed: {}", self.log.text());
        }
    }
}

/// The smallest board's firmware, see [`Model::firmware`].
///
/// # Panics
/// When it cannot be built; the reason is on standard error.
pub fn firmware() -> &'static Path {
    LM3S6965EVB.firmware()
}

impl Model {
    /// The firmware's ELF file. The first call in a process builds it.
    ///
    /// # Panics
    /// When it cannot be built; the reason is on standard error.
    pub fn firmware(&self) -> &'static Path {
        firmware::built(self.name, self.build)
    }

    /// The first address of RAM behind all static data, where the fill value begins.
    fn end_of_statics(&self, elf: &[u8]) -> u32 {
        let word = |at: usize| u32::from_le_bytes(elf[at..at + 4].try_into().expect("four bytes"));
        let half = |at: usize| usize::from(u16::from_le_bytes(elf[at..at + 2].try_into().expect("two bytes")));
        let (table, size, count) = (word(0x20) as usize, half(0x2e), half(0x30));
        let sections = (0..count).map(|i| table + i * size).map(|at| (word(at + 12), word(at + 20)));
        // On RISC-V the stack is a section of its own, which ends with the RAM. It does not count.
        let (start, len) = self.ram;
        let ends = sections
            .map(|(address, size)| (address, address.saturating_add(size)))
            .filter(|&(address, end)| address >= start && end < start + len);
        ends.map(|(_, end)| end).max().expect("the firmware has statics").next_multiple_of(4)
    }
}

fn serial_socket(folder: &Path) -> PathBuf {
    folder.join("serial")
}

fn flash_file(folder: &Path) -> PathBuf {
    folder.join("flash")
}

/// Starts QEMU with the board whose flash, serial port and monitor are in `folder`.
fn run(
    model: &'static Model,
    number: u8,
    network: &Network,
    folder: &Path,
    log: &Arc<Log>,
) -> (Child, BufReader<UnixStream>) {
    let elf = model.firmware().to_owned();
    let (flash, socket) = (flash_file(folder), folder.join("control"));
    let mac = format!("02:00:00:00:00:{number:02x}");
    let mut command = Command::new(model.qemu);
    command.args(model.machine).args(["-display", "none", "-kernel"]).arg(&elf);
    command.arg("-serial").arg(format!("unix:{},server=on,wait=off", serial_socket(folder).display()));
    // Pass the same file twice: as the content of memory at the start, and as the file that the firmware writes to.
    let semihosting = format!("enable=on,target=native,arg=lictor,arg=flash={}", flash.display());
    command.arg("-semihosting-config").arg(semihosting);
    command.arg("-device").arg(format!("loader,file={},addr={:#x},force-raw=on", flash.display(), model.keep));
    command.arg("-qmp").arg(format!("unix:{},server=on,wait=off", socket.display()));
    match network {
        Network::Forward(Forward { address: host, gossip, dns }) => {
            command.arg("-netdev").arg(format!(
                "user,id=lan,hostfwd=udp:{host}:{gossip}-:8301,hostfwd=tcp:{host}:{gossip}-:8301,\
                 hostfwd=udp:{host}:{dns}-:8600,hostfwd=tcp:{host}:{dns}-:8600"
            ));
        }
        Network::Cable(cable) => {
            let number = cable.as_raw_fd();
            command.arg("-netdev").arg(format!("dgram,id=lan,local.type=fd,local.str={number}"));
            rustix::io::fcntl_setfd(cable, rustix::io::FdFlags::empty()).expect("the cable is open");
        }
    }
    match model.card {
        Card::Fixed => command.arg("-net").arg(format!("nic,netdev=lan,macaddr={mac}")),
        Card::Device(kind) => command.arg("-device").arg(format!("{kind},netdev=lan,mac={mac}")),
    };
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut qemu = command.spawn().unwrap_or_else(|error| panic!("{} does not start: {error}", model.qemu));
    if let Network::Cable(cable) = network {
        // QEMU has its own copy now. Other boards must not inherit this one.
        rustix::io::fcntl_setfd(cable, rustix::io::FdFlags::CLOEXEC).expect("the cable is open");
    }
    log.follow(&format!("board {number}"), &elf, &mut qemu);
    let control = connect(&socket, log, &mut qemu);
    (qemu, control)
}

/// Connects to the monitor as soon as QEMU has made its socket.
fn connect(socket: &Path, log: &Log, qemu: &mut Child) -> BufReader<UnixStream> {
    let end = Instant::now() + Duration::from_secs(10);
    loop {
        if let Ok(stream) = UnixStream::connect(socket) {
            stream.set_read_timeout(Some(Duration::from_secs(10))).expect("the socket is open");
            return BufReader::new(stream);
        }
        if let Ok(Some(status)) = qemu.try_wait() {
            panic!("QEMU ended with {status}: {}", log.text());
        }
        assert!(Instant::now() < end, "QEMU did not open its monitor within 10 s");
        thread::sleep(Duration::from_millis(5));
    }
}
