//! Boards with an RP2040 in emulation: the W5500-EVB-Pico and the Pico W. QEMU does not know their chip, but the npm
//! package `rp2040js` does. The scripts in `tests/pico` add the rest of the board.

use std::{
    io::Write as _,
    net::UdpSocket,
    os::fd::AsRawFd,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use agent_core::wire::crc;
use agent_embedded::provision::{MAX_IMAGE, MoreSettings, Settings, Wifi};

use crate::{
    Result,
    board_log::Log,
    cluster::{Node, Status},
    firmware, npm,
    peers::root,
};

/// The folder below `boards/` of the board with Ethernet.
pub const NAME: &str = "w5500-evb-pico";
/// The same of the board with Wi-Fi.
pub const WIFI_NAME: &str = "pico-w";
/// Bytes of the flash.
const FLASH: usize = 2 << 20;
/// Bytes of the settings page, which is the last one of the flash.
const SETTINGS: usize = 0x1000;
/// Bytes before it for the agent's saved state.
const KEEP: usize = 0x4000;

/// Installs the emulator. Skips the test if npm, which downloads it, is not installed.
///
/// # Errors
/// When npm cannot download it, or the checksum is wrong.
pub fn install() -> Result<()> {
    if npm::package("rp2040js")?.is_none() {
        crate::skip::test("npm, which downloads the emulator of the RP2040, is not installed");
    }
    Ok(())
}

/// Like [`install`], and then waits until no other test has its turn. An emulated board can use a whole processor.
pub fn take_turn() -> Result<MutexGuard<'static, ()>> {
    static TURN: Mutex<()> = Mutex::new(());
    install()?;
    Ok(TURN.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Returns the image of these settings, with the public keys for updates.
pub fn image(settings: &Settings<'_>, update_keys: &[[u8; 32]]) -> Result<Vec<u8>> {
    let mut more = MoreSettings::default();
    more.update_keys = update_keys;
    let mut image = [0; MAX_IMAGE];
    let len = settings.encode_with(&more, &mut image)?;
    Ok(image[..len].to_vec())
}

/// A board on a cable of a [`Switch`](crate::ether::Switch). Dropping it ends its emulator.
pub struct Pico {
    /// What it has logged.
    pub log: Arc<Log>,
    firmware: PathBuf,
    language: Language,
    number: u8,
    /// For a Pico W, the network in reach.
    wifi: Option<Network>,
    cable: UdpSocket,
    folder: tempfile::TempDir,
    emulator: Child,
}

/// What firmware is written in, which decides how it logs, and how it makes its MAC address.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Language {
    Rust,
    /// With our library for the Pico SDK.
    C,
}

/// A Wi-Fi network: its name and its password, which is empty if the network is open.
pub type Network = (&'static str, &'static str);

impl Pico {
    /// Starts a W5500-EVB-Pico whose MAC address ends with `number`. If the `image` of its settings is empty, it waits for
    /// them on its serial port.
    pub fn start_with_image(firmware: &Path, number: u8, cable: UdpSocket, image: &[u8]) -> Result<Self> {
        Self::start_in(Language::Rust, firmware, None, number, cable, &flash_with(image))
    }

    /// The same for a Pico W. `cable` leads to the access point of `wifi`.
    pub fn start_on_wifi(firmware: &Path, wifi: Network, number: u8, cable: UdpSocket, image: &[u8]) -> Result<Self> {
        Self::start_in(Language::Rust, firmware, Some(wifi), number, cable, &flash_with(image))
    }

    /// Starts a W5500-EVB-Pico with a project of the Pico SDK, which the file `uf2` has put into its flash. `firmware` only gives
    /// the symbols.
    ///
    /// # Errors
    /// When the emulator does not start.
    pub fn start_with_sdk(firmware: &Path, number: u8, cable: UdpSocket, uf2: &[u8]) -> Result<Self> {
        let mut flash = vec![0xff; FLASH];
        write_uf2(&mut flash, uf2)?;
        Self::start_in(Language::C, firmware, None, number, cable, &flash)
    }

    fn start_in(
        language: Language,
        firmware: &Path,
        wifi: Option<Network>,
        number: u8,
        cable: UdpSocket,
        flash: &[u8],
    ) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        std::fs::write(folder.path().join("flash"), flash)?;
        let log = Arc::new(Log::default());
        let emulator = run(language, firmware, wifi, number, &cable, &folder, &log)?;
        Ok(Pico { log, firmware: firmware.to_owned(), language, number, wifi, cable, folder, emulator })
    }

    /// Switches it off, writes a UF2 file as the boot ROM does, and switches it on.
    ///
    /// # Errors
    /// When the file is malformed, or the emulator does not start.
    pub fn copy_to_drive(&mut self, uf2: &[u8]) -> Result<()> {
        self.power_off()?;
        let path = self.folder.path().join("flash");
        let mut flash = std::fs::read(&path)?;
        write_uf2(&mut flash, uf2)?;
        std::fs::write(&path, flash)?;
        self.power_on()
    }

    /// Switches it off. [`Pico::power_on`] finds the same flash.
    ///
    /// # Errors
    /// The system's error.
    pub fn power_off(&mut self) -> Result<()> {
        self.emulator.kill()?;
        self.emulator.wait()?;
        Ok(())
    }

    /// Switches it on after [`Pico::power_off`].
    ///
    /// # Errors
    /// When the emulator does not start.
    pub fn power_on(&mut self) -> Result<()> {
        self.emulator =
            run(self.language, &self.firmware, self.wifi, self.number, &self.cable, &self.folder, &self.log)?;
        Ok(())
    }

    /// Switches it off until the cluster sees its `node` as failed, and then on again.
    pub fn power_off_until_failed(&mut self, node: Node<'_>) -> Result<()> {
        self.power_off()?;
        node.wait_for_status(Status::Failed)?;
        self.power_on()
    }

    /// Unplugs the network cable or plugs it in again. The Ethernet chip notices it.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_link(&mut self, up: bool) -> Result<()> {
        self.tell(if up { "plug" } else { "unplug" })
    }

    /// Sets whether the first access point passes frames on. It takes the board either way.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_uplink(&mut self, is_up: bool) -> Result<()> {
        self.tell(&format!("uplink {}", u8::from(is_up)))
    }

    /// Sets the network of a second access point on the same cable. An empty name switches it off.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_second_network(&mut self, wifi: Wifi<'_>) -> Result<()> {
        self.tell(&format!("second {}\t{}", wifi.name, wifi.password))
    }

    /// Connects a pin with ground, or with the supply if `high` is true.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_pin(&mut self, number: u8, high: bool) -> Result<()> {
        self.tell(&format!("pin {number} {}", u8::from(high)))
    }

    /// Lets the network chip pass on no more frames. Its link stays.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn hang_card(&mut self) -> Result<()> {
        self.tell("hang")
    }

    /// Sets whether the Wi-Fi chip answers at all.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_mute(&mut self, mute: bool) -> Result<()> {
        self.tell(if mute { "mute" } else { "unmute" })
    }

    /// Sets the board's clock forward, as fast as the emulator can run the board. Frames wait meanwhile.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn skip(&mut self, time: Duration) -> Result<()> {
        self.tell(&format!("skip {}", time.as_secs()))
    }

    /// Sets the temperature of the chip.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_celsius(&mut self, degrees: i32) -> Result<()> {
        self.tell(&format!("celsius {degrees}"))
    }

    /// Lets the processor take a hard fault.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn fault(&mut self) -> Result<()> {
        self.tell("fault")
    }

    /// Restarts the board, and lets the emulator follow its calls. Returns the file that gets a line for each fault of
    /// [`Pico::sample_faults`]: the firmware's report, the address, and the true callers, all hexadecimal.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn restart_traced(&mut self, seed: u32) -> Result<PathBuf> {
        self.tell(&format!("trace {seed}"))?;
        Ok(self.folder.path().join("samples"))
    }

    /// After [`Pico::restart_traced`], lets the board take a hard fault once in `gap` instructions, at random. The emulator
    /// undoes each.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn sample_faults(&mut self, gap: u32) -> Result<()> {
        self.tell(&format!("sample {gap}"))
    }

    fn tell(&mut self, line: &str) -> Result<()> {
        let input = self.emulator.stdin.as_mut().ok_or("its input is a pipe")?;
        Ok(input.write_all(format!("{line}\n").as_bytes())?)
    }

    /// The socket that is its serial port. It takes one client at a time.
    pub fn serial_path(&self) -> PathBuf {
        self.folder.path().join("serial")
    }

    /// Its MAC address.
    pub fn mac(&self) -> [u8; 6] {
        mac(id(self.number))
    }
}

impl Drop for Pico {
    fn drop(&mut self) {
        // If it has already ended, there is nothing left to do.
        let _ = self.power_off();
    }
}

/// The end of the flash, which firmware writes to.
fn flash_with(image: &[u8]) -> Vec<u8> {
    let mut flash = vec![0xff; KEEP + SETTINGS];
    flash[KEEP..][..image.len()].copy_from_slice(image);
    flash
}

/// Writes the pages of a UF2 file. An address behind the end of the flash leads to its start again.
fn write_uf2(flash: &mut [u8], uf2: &[u8]) -> Result<()> {
    const PAGE: usize = 256;
    for block in uf2.chunks(512) {
        if block.len() != 512 || !block.starts_with(b"UF2\n") {
            return Err("this is no UF2 file".into());
        }
        let address = u32::from_le_bytes(block[12..16].try_into()?) as usize;
        flash[address % FLASH..][..PAGE].copy_from_slice(&block[32..][..PAGE]);
    }
    Ok(())
}

/// The MAC address that the firmware makes from the unique id of its flash.
fn mac(id: [u8; 8]) -> [u8; 6] {
    let [a, b, c, d] = crc::checksum(&id).to_le_bytes();
    [2, id[7], a, b, c, d]
}

/// An id for which the MAC address ends with `number`. The tests' router tells boards apart by this byte.
fn id(number: u8) -> [u8; 8] {
    (0..u64::MAX).map(u64::to_be_bytes).find(|id| mac(*id)[5] == number).expect("one of some hundred ids")
}

/// A command with a script of `tests/pico`. Its first argument is the firmware.
fn script(name: &str, firmware: &Path) -> Command {
    let mut node = Command::new("node");
    node.arg(root().join("tests/pico").join(name)).arg(firmware);
    node
}

fn run(
    language: Language,
    firmware: &Path,
    wifi: Option<Network>,
    number: u8,
    cable: &UdpSocket,
    folder: &tempfile::TempDir,
    log: &Arc<Log>,
) -> Result<Child> {
    let mut node = script("main.mjs", firmware);
    node.arg(folder.path()).arg(cable.as_raw_fd().to_string());
    // The address of a Pico W or of firmware in C ends like this id, and that of the other board is made from it.
    let is_plain = wifi.is_some() || language == Language::C;
    node.arg(format!("{:016x}", if is_plain { number.into() } else { u64::from_be_bytes(id(number)) }));
    if let Some((name, password)) = wifi {
        node.args([name, password]);
    }
    node.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    rustix::io::fcntl_setfd(cable, rustix::io::FdFlags::empty())?;
    let emulator = node.spawn();
    // The emulator has its own copy now. Other boards must not inherit this one.
    rustix::io::fcntl_setfd(cable, rustix::io::FdFlags::CLOEXEC)?;
    let mut emulator = emulator.map_err(|error| format!("node does not start: {error}"))?;
    match language {
        Language::Rust => log.follow(&format!("board {number}"), firmware, &mut emulator),
        Language::C => log.follow_text(&format!("board {number}"), &mut emulator),
    }
    Ok(emulator)
}

/// Sends `count` ARP requests for the board's address, at random moments of the emulated time. Returns how long each
/// answer took, or `None` where there was none. The board must have the address 10.0.0.1 in 10.0.0.0/8.
///
/// # Errors
/// When the emulator fails.
///
/// # Panics
/// When the firmware cannot be built.
pub fn answer_times(settings: &Settings<'_>, count: u32) -> Result<Vec<Option<Duration>>> {
    let flash = tempfile::NamedTempFile::new()?;
    std::fs::write(&flash, flash_with(&image(settings, &[])?))?;
    let output = script("frames.mjs", firmware::built(NAME, &[]))
        .arg(flash.path())
        .arg(count.to_string())
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("the emulator ended with {}", output.status).into());
    }
    let times = String::from_utf8(output.stdout)?;
    Ok(times.lines().map(|time| time.parse().ok().map(Duration::from_micros)).collect())
}
