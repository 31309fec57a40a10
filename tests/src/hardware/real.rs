//! A real board at a USB cable, and the person who handles it. This has only run with stand-ins for the tools.

use std::{
    io::{Write as _, stdin, stdout},
    path::Path,
    process::Command,
    time::Duration,
};

use super::{Bench, monitor::Monitor};
use crate::{Result, cluster::Cluster, process::Process, wait};

/// For each board: its chip as its tool calls it, whether it has a radio, and how its service is made to fail and to recover.
const BOARDS: [(&str, &str, bool, [&str; 2]); 5] = [
    ("esp32-c3", "esp32c3", true, ["Hold the button BOOT", "Let go of it"]),
    ("esp32-c6", "esp32c6", true, ["Hold the button BOOT", "Let go of it"]),
    ("nucleo-h743zi", "STM32H743ZITx", false, ["Hold the blue button", "Let go of it"]),
    ("pico-w", "RP2040", true, ["Connect the pin GP2 with ground", "Disconnect it"]),
    ("w5500-evb-pico", "RP2040", false, ["Pull the network cable", "Plug it in again"]),
];
/// How the lines begin in which espflash describes the chip.
const CHIP_LINES: [&str; 4] = ["Chip type", "Crystal frequency", "Flash size", "Features"];

/// A board and its owner.
pub struct RealBoard {
    kind: &'static str,
    chip: &'static str,
    disturbance: [&'static str; 2],
    wifi: Option<(String, String)>,
    /// The serial port of an ESP32.
    port: Option<String>,
    /// The tool that shows the log.
    monitor: Option<Monitor>,
}

impl RealBoard {
    /// Asks for the password of the network `wifi`, if the board has a radio.
    ///
    /// # Errors
    /// There is no such board, or an argument does not fit it.
    pub fn new(kind: &str, wifi: Option<String>, port: Option<String>) -> Result<Self> {
        let known = || format!("--board {kind}: these can be tested: {}", BOARDS.map(|board| board.0).join(", "));
        let (kind, chip, has_radio, disturbance) =
            BOARDS.into_iter().find(|board| board.0 == kind).ok_or_else(known)?;
        wait::check(has_radio == wifi.is_some(), || {
            format!("the {kind} needs {}--wifi", if has_radio { "" } else { "no " })
        })?;
        wait::check(port.is_none() || chip.starts_with("esp"), || "--port is only for an ESP32".to_owned())?;
        let port = match port {
            None if chip.starts_with("esp") => {
                Some(std::env::var("ESPFLASH_PORT").or_else(|_| choose_port(Path::new("/dev"), ask))?)
            }
            port => port,
        };
        let has_files = kind != "pico-w" || std::env::var_os("CYW43_FIRMWARE").is_some();
        wait::check(has_files, || "its radio needs CYW43_FIRMWARE: see boards/pico-w/README.md".to_owned())?;
        let wifi = wifi
            .map(|name| ask_secret(&format!("Password of {name}: ")).map(|password| (name, password)))
            .transpose()?;
        Ok(RealBoard { kind, chip, disturbance, wifi, port, monitor: None })
    }
}

/// Returns the only USB serial port in `devices`, or the user's choice. Without a port, espflash may ask for one itself,
/// but its output is in a file.
fn choose_port(devices: &Path, ask: impl FnOnce(&str) -> Result<String>) -> Result<String> {
    let is_usb = |name: &String| name.starts_with("ttyUSB") || name.starts_with("ttyACM");
    let names = devices.read_dir()?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let mut ports: Vec<_> = names.filter(is_usb).map(|name| devices.join(name).display().to_string()).collect();
    ports.sort();
    match ports.as_slice() {
        [] => Err("no USB serial port found: connect the board with a data cable, or pass --port".into()),
        [port] => Ok(port.clone()),
        _ => ask(&format!("Serial port of the board ({}): ", ports.join(" or "))),
    }
}

fn ask(question: &str) -> Result<String> {
    print!("{question}");
    stdout().flush()?;
    let mut line = String::new();
    wait::check(stdin().read_line(&mut line)? > 0, || "this test needs somebody at a terminal".to_owned())?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

fn ask_secret(question: &str) -> Result<String> {
    // It fails if the input is no terminal, which then shows nothing.
    let echo = |setting: &str| drop(Command::new("stty").arg(setting).stderr(std::process::Stdio::null()).status());
    echo("-echo");
    let answer = ask(question);
    echo("echo");
    println!();
    answer
}

/// The first line that a command prints. `None`: it fails, or is not installed.
fn first_line(program: &str, argument: &str) -> Option<String> {
    let output = Command::new(program).arg(argument).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).lines().next()?.to_owned())
}

impl Bench for RealBoard {
    fn kind(&self) -> &'static str {
        self.kind
    }

    fn wifi(&self) -> Option<(&str, &str)> {
        self.wifi.as_ref().map(|(name, password)| (name.as_str(), password.as_str()))
    }

    fn flash(&mut self, cluster: &Cluster, firmware: &'static Path, image: &Path) -> Result<Vec<String>> {
        let tool = if self.chip.starts_with("esp") { "espflash" } else { "probe-rs" };
        let version = first_line(tool, "--version");
        let mut flash = cluster.command(&["device", "flash", &format!("-board={}", self.kind)]);
        flash.arg(format!("-settings={}", image.display())).args(self.port.iter().map(|port| format!("-port={port}")));
        let has_probe = || {
            version.is_some() && ask("Is a debug probe connected? [y/N] ").is_ok_and(|it| it.starts_with(['y', 'Y']))
        };
        let uf2 = (self.chip == "RP2040" && !has_probe()).then(|| cluster.path("board.uf2"));
        flash.args(uf2.iter().map(|file| format!("-uf2={}", file.display()))).arg(firmware);
        let mut flash = Process::start("device flash", flash, &cluster.path("flash.log"))?;
        let status = flash.wait(Duration::from_secs(300))?;
        wait::check(status.success(), || flash.log())?;
        if let Some(file) = uf2 {
            ask(&format!(
                "Hold BOOTSEL while you plug the board in. Copy {} to its drive, and press Enter: ",
                file.display()
            ))?;
            return Ok(vec!["written as a UF2 file".to_owned()]);
        }
        let mut monitor = Command::new(tool);
        if tool == "espflash" {
            monitor.args(["monitor", "--non-interactive", "--log-format", "defmt", "--chip", self.chip]);
            monitor.args(self.port.iter().flat_map(|port| ["--port", port])).arg("--elf");
        } else {
            monitor.args(["attach", "--no-catch-reset", "--no-catch-hardfault", "--chip", self.chip]);
        }
        monitor.arg(firmware);
        // probe-rs ends when the probe loses power. espflash reconnects by itself, and would reset the board at each start.
        self.monitor = Some(Monitor::start(monitor, tool == "probe-rs", cluster.path("board.log"))?);
        let said = flash.log();
        let chip = CHIP_LINES.iter().filter_map(|start| said.lines().find(|line| line.starts_with(start)));
        Ok(version.into_iter().chain(chip.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))).collect())
    }

    fn log(&self) -> Option<String> {
        self.monitor.as_ref().map(Monitor::log)
    }

    fn prepare_power_cut(&mut self) -> Result<()> {
        ask("In a moment, you must pull the board's power plug. Press Enter when you are ready: ").map(drop)
    }

    fn cut_power(&mut self) -> Result<()> {
        println!("PULL THE PLUG NOW, and plug it in again after two seconds.");
        Ok(())
    }

    fn disturb(&mut self, is_on: bool) -> Result<()> {
        println!("{}.", self.disturbance[usize::from(!is_on)]);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_is_only_asked_to_choose_between_several_ports() {
        let devices = tempfile::tempdir().unwrap();
        let choose_with = |name: &str| {
            std::fs::write(devices.path().join(name), "").unwrap();
            choose_port(devices.path(), |question| Ok(question.to_owned()))
        };
        assert!(choose_with("ttyS0").unwrap_err().to_string().contains("--port"));
        assert_eq!(Path::new(&choose_with("ttyACM0").unwrap()), devices.path().join("ttyACM0"));
        let question = choose_with("ttyUSB0").unwrap();
        assert!(question.contains("ttyACM0 or ") && question.contains("ttyUSB0"), "{question}");
    }
}
