//! The ESP32-C3 and C6 in the emulator of `tests/esp32`: the ROM, Espressif's boot loader and the firmware run in Unicorn. The
//! radio is not emulated. A stand-in for its library passes on Ethernet frames.

use std::{
    fs,
    io::Write as _,
    net::UdpSocket,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
};

use agent_embedded::provision::Wifi;
use rustix::io::{FdFlags, fcntl_setfd};

use crate::{Result, board_log::Log, peers::root, skip, subject};

/// A kind of board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Model {
    /// Its directory below `boards/`.
    pub name: &'static str,
    /// The number of its last GPIO.
    last_pin: u8,
}

/// The ESP32-C3.
pub const C3: Model = Model { name: "esp32-c3", last_pin: 21 };
/// The ESP32-C6.
pub const C6: Model = Model { name: "esp32-c6", last_pin: 30 };

/// The pin of the button BOOT, which pulls it low.
pub const BUTTON: u8 = 9;

/// The directory with Python and Unicorn in `venv`, and with the ROMs and boot loaders in `espflash`.
#[derive(Clone, Debug)]
pub struct Tools(PathBuf);

impl Tools {
    /// Downloads what is missing. The inner error says why this machine cannot.
    ///
    /// # Errors
    /// When a download is damaged.
    pub fn install() -> Result<std::result::Result<Self, String>> {
        let directory = root().join("target/esp32");
        let output = Command::new("bash").arg(root().join("tests/esp32/install.sh")).arg(&directory).output()?;
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        match output.status.code() {
            Some(0) => Ok(Ok(Tools(directory))),
            Some(2) => Ok(Err(errors)),
            _ => Err(errors.into()),
        }
    }

    /// Like [`Tools::install`], but skips the test if this machine cannot download them.
    ///
    /// # Errors
    /// When a download is damaged.
    pub fn install_or_skip() -> Result<Self> {
        Ok(Tools::install()?.unwrap_or_else(|why| skip::test(&why)))
    }

    /// The directory of the crate espflash.
    pub fn espflash(&self) -> PathBuf {
        self.0.join("espflash")
    }

    /// A command that runs a script of `tests/esp32`.
    pub fn script(&self, name: &str) -> Command {
        let mut python = Command::new(self.0.join("venv/bin/python"));
        // Without `-B`, Python writes its cache beside the scripts.
        python.arg("-B").arg(root().join("tests/esp32").join(name));
        python
    }
}

/// A board whose access point is on a cable of a [`Switch`](crate::ether::Switch). Dropping it ends its emulator.
pub struct Esp32 {
    /// What the boot loader, the firmware and the emulator have logged.
    pub log: Arc<Log>,
    model: Model,
    emulator: Child,
    _settings: tempfile::NamedTempFile,
}

impl Esp32 {
    /// Starts a board whose MAC address ends with `number`, near an access point for `wifi`. `settings` is an image of
    /// `device provision`.
    ///
    /// The first ELF file of `programs` is flashed. The emulator needs symbols, so the board can only be updated to the code
    /// that one of these files has at that time.
    ///
    /// # Errors
    /// When the emulator does not start.
    pub fn start(
        tools: &Tools,
        model: Model,
        programs: &[&Path],
        wifi: Wifi<'_>,
        number: u8,
        cable: UdpSocket,
        settings: &[u8],
    ) -> Result<Self> {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, settings)?;
        let mut python = tools.script("main.py");
        python.arg(model.name).arg(tools.espflash()).arg(subject::built("agent-log", "lictor-defmt")?);
        python.arg(root().join("boards").join(model.name).join("partitions.csv")).arg(file.path());
        python.args([cable.as_raw_fd().to_string(), number.to_string()]).args(programs);
        python.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        fcntl_setfd(&cable, FdFlags::empty())?;
        let mut emulator = python.spawn().map_err(|error| format!("cannot start Python: {error}"))?;
        drop(cable);
        let log = Arc::new(Log::default());
        log.follow_text(&format!("board {number}"), &mut emulator);
        let mut board = Esp32 { log, model, emulator, _settings: file };
        board.send(&format!("name {}", wifi.name))?;
        board.set_password(wifi.password)?;
        Ok(board)
    }

    /// Cuts the power and restores it. Only the flash keeps its content.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn power_cycle(&mut self) -> Result<()> {
        self.send("power-cycle")
    }

    /// Does the same in the middle of a write, as soon as the firmware has written `bytes` more bytes to the flash.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn cut_power_after(&mut self, bytes: u64) -> Result<()> {
        self.send(&format!("cut-after {bytes}"))
    }

    /// Switches the access point on or off.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_access_point(&mut self, is_on: bool) -> Result<()> {
        self.send(if is_on { "plug" } else { "unplug" })
    }

    /// Changes the password of the access point. An empty one makes it open.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_password(&mut self, password: &str) -> Result<()> {
        self.send(&format!("password {password}"))
    }

    /// Sets whether the first access point passes frames on. It takes the board either way.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_uplink(&mut self, is_up: bool) -> Result<()> {
        self.send(&format!("uplink {}", u8::from(is_up)))
    }

    /// Sets the network of a second access point on the same cable. An empty name switches it off.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_second_network(&mut self, wifi: Wifi<'_>) -> Result<()> {
        self.send(&format!("second {}\t{}", wifi.name, wifi.password))
    }

    /// Connects a pin with ground, or with the supply if `is_high`. Pins are high at first.
    ///
    /// # Errors
    /// When the chip has no such pin, or the emulator has ended.
    pub fn set_pin(&mut self, number: u8, is_high: bool) -> Result<()> {
        if number > self.model.last_pin {
            return Err(format!("the pins are 0 to {}", self.model.last_pin).into());
        }
        self.send(&format!("pin {number} {}", u8::from(is_high)))
    }

    /// Sets the temperature of the chip.
    ///
    /// # Errors
    /// When the emulator has ended.
    pub fn set_celsius(&mut self, degrees: i16) -> Result<()> {
        self.send(&format!("celsius {degrees}"))
    }

    fn send(&mut self, command: &str) -> Result<()> {
        if command.contains('\n') {
            return Err("the emulator takes no line break in the name or the password of a network".into());
        }
        let input = self.emulator.stdin.as_mut().ok_or("its input is a pipe")?;
        Ok(input.write_all(format!("{command}\n").as_bytes())?)
    }
}

impl Drop for Esp32 {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.emulator.kill();
        let _ = self.emulator.wait();
    }
}
