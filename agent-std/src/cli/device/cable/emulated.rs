//! Boards that QEMU runs in the background. Each has a directory with its flash, its log and `emulator.json`.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket},
    ops::Range,
    path::{Path, PathBuf},
};

use agent_base::{bind, text::io_error_text};
use agent_embedded::provision::Settings;
use serde::{Deserialize, Serialize};

use super::{
    firmware,
    flash::{self, Places, Tool},
    model::Model,
    qemu::{Emulated, Forward, Machine},
};
use crate::cli::{
    background::Background,
    client::{Client, text},
    cluster::folder,
    context::{Context, Outcome},
    device::commands::setup::{IMAGE, NEW_IMAGE},
    input::{credentials, short},
    own_server::home::Home,
};

/// The gossip ports of emulated boards, which share the server's address. They begin above the ports of agents.
const PORTS: Range<u16> = 8311..32768;
/// The file with a board's flash. QEMU gets this relative name, so that the user's paths need no escaping.
const FLASH: &str = "flash";

/// The content of `emulator.json`.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    board: String,
    firmware: PathBuf,
    /// The board derives its node ID from it.
    mac: String,
}

/// An emulated board, which may not exist.
pub(crate) struct Emulator {
    folder: PathBuf,
    process: Background,
}

impl Emulator {
    pub fn new(cluster: &Path, name: &str) -> Self {
        let folder = folder::board(cluster, name);
        Emulator { process: Background::new(&folder, "emulator"), folder }
    }

    /// Whether it was added, and has joined once.
    pub fn exists(&self) -> bool {
        self.has_record() && self.folder.join(IMAGE).exists()
    }

    /// Whether it was ever started.
    pub fn has_record(&self) -> bool {
        self.record_path().exists()
    }

    pub fn is_running(&self) -> bool {
        self.process.is_running()
    }

    /// Returns the last output of QEMU.
    pub fn last_lines(&self) -> String {
        self.process.last_lines()
    }

    /// Whether it is this kind of board, with this firmware.
    pub fn is(&self, model: &Model) -> bool {
        self.record().is_ok_and(|own| Some(&own.board) == model.board.as_ref() && Some(own.firmware) == model.firmware)
    }

    /// Gives the board the firmware in `given`, a file or a directory. Its settings and its flash stay. Returns `false` if
    /// it runs with other firmware, or if `model` is another kind of board.
    ///
    /// # Errors
    /// `given` has no firmware for this board, or the text names the file that cannot be written.
    pub fn set_firmware(&self, given: &str, model: Option<&Model>) -> Result<bool, String> {
        let mut record = self.record()?;
        if model.is_some_and(|model| model.board.as_ref() != Some(&record.board)) {
            return Ok(false);
        }
        let path = firmware::find(Some(given), Some(&record.board))?;
        let path = std::path::absolute(&path).unwrap_or(path);
        if self.is_running() {
            return Ok(path == record.firmware);
        }
        record.firmware = path;
        record.describe()?;
        self.save(&record).map(|()| true)
    }

    /// Keeps other commands from choosing a port, until the result is dropped. They only hold it for a few requests.
    ///
    /// # Errors
    /// The text names the directory.
    pub fn lock_ports(&self) -> Result<fs::File, String> {
        let boards = self.folder.parent().unwrap_or(&self.folder);
        Home::create(boards)?;
        let locked = fs::File::open(boards).and_then(|file| file.lock().map(|()| file));
        locked.map_err(|error| format!("Error locking {}: {}", boards.display(), io_error_text(&error)))
    }

    /// Checks that this machine still has the address in the settings of the board `name`.
    ///
    /// # Errors
    /// The text says how the board gets another one.
    pub fn check_address(&self, name: &str) -> Result<(), String> {
        match address_in(&self.folder).map(|address| *address.ip()) {
            Some(ip) if bind::is_missing(ip.into()) => Err(format!(
                "{name} has the address {ip} in its settings, which this machine does not have. If the server has moved, repeat \
                 the command that added the board, with -keep-token"
            )),
            _ => Ok(()),
        }
    }

    /// Returns the agent's address with the board's port, or else with one that no program uses, and no board that is switched off.
    ///
    /// # Errors
    /// The agent runs on another machine, or does not answer.
    pub fn free_address(&self, client: &Client) -> Result<SocketAddrV4, String> {
        let agent = client.read("/v1/agent/self", &[]).map_err(|error| format!("Error querying the agent: {error}"))?;
        let ip = match text(&agent["Member"], "Addr").parse() {
            // To the board, 127.0.0.1 would be itself.
            Ok(IpAddr::V4(Ipv4Addr::LOCALHOST)) => Ipv4Addr::new(127, 0, 0, 2),
            Ok(IpAddr::V4(ip)) => ip,
            _ => return Err("Boards need a server with an IPv4 address".to_owned()),
        };
        UdpSocket::bind((ip, 0)).map_err(|_| format!("Emulated boards need the address {ip} on this machine"))?;
        // The server may have moved since the board got its port.
        if let Some(own) = address_in(&self.folder) {
            return Ok(SocketAddrV4::new(ip, own.port()));
        }
        let boards = self.folder.parent().and_then(|boards| fs::read_dir(boards).ok()).into_iter().flatten().flatten();
        let mut taken: Vec<u16> = boards.filter_map(|board| Some(address_in(&board.path())?.port())).collect();
        taken
            .extend(client.members()?.iter().filter(|member| member.ip() == Some(ip.into())).map(|member| member.port));
        let is_free = |port: &u16| {
            !taken.contains(port) && UdpSocket::bind((ip, *port)).is_ok() && TcpListener::bind((ip, *port)).is_ok()
        };
        let port = PORTS.clone().find(is_free).ok_or_else(|| format!("{ip} has no free port"))?;
        Ok(SocketAddrV4::new(ip, port))
    }

    /// Writes the settings in `image` to the flash of a board that is not running.
    ///
    /// # Errors
    /// The text names the file.
    pub fn create(&self, model: &Model, image: &Path) -> Result<(), String> {
        let mac = self.record().map_or_else(|_| random_mac(), |before| Ok(before.mac))?;
        let firmware = model.firmware.clone().ok_or("An emulated board needs firmware")?;
        let record = Record { board: model.board.clone().unwrap_or_default(), firmware, mac };
        let (machine, places) = record.describe()?;
        let (firmware, flash) = (record.firmware.display().to_string(), self.folder.join(FLASH));
        Emulated { machine, firmware: &firmware, flash: &flash, places }.write(Some(&read(image)?), None)?;
        self.save(&record)
    }

    /// Switches the board on. `image` has its settings.
    ///
    /// # Errors
    /// A file is missing, or QEMU is.
    pub fn start(&self, image: &Path) -> Result<(), String> {
        let record = self.record()?;
        if record.firmware.try_exists().is_ok_and(|exists| !exists) {
            let path = record.firmware.display();
            return Err(format!(
                "The board's firmware {path} no longer exists. Pass its new place with -firmware=PATH"
            ));
        }
        let (machine, places) = record.describe()?;
        let firmware = record.firmware.display().to_string();
        let emulated = Emulated { machine, firmware: &firmware, flash: Path::new(FLASH), places };
        self.process.start(emulated.command(Some(&read(image)?), None, Some(&record.mac), Forward::Gossip)?)
    }

    /// Switches the board off. Unless it `stays` the same board, it also loses its flash and its identity.
    ///
    /// # Errors
    /// It still runs, or a file cannot be deleted.
    pub fn discard(&self, stays: bool) -> Result<(), String> {
        self.process.stop()?;
        for path in [self.record_path(), self.folder.join(FLASH)].iter().filter(|_| !stays) {
            match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(format!("Error deleting {}: {}", path.display(), io_error_text(&error)));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn record_path(&self) -> PathBuf {
        self.folder.join("emulator.json")
    }

    fn save(&self, record: &Record) -> Result<(), String> {
        folder::write(&self.record_path(), &serde_json::to_string_pretty(record).map_err(|error| error.to_string())?)
    }

    fn record(&self) -> Result<Record, String> {
        let name = self.record_path().display().to_string();
        serde_json::from_str(&credentials(&self.record_path(), &name)?)
            .map_err(|error| format!("Error in {name}: {error}"))
    }
}

impl Record {
    fn describe(&self) -> Result<(&'static Machine, Places), String> {
        let Ok((Tool::Qemu(machine), _)) = flash::tool(Some(&self.board), None) else {
            return Err(format!("QEMU does not emulate the board {:?}", self.board));
        };
        let places = firmware::read(&self.firmware).and_then(|program| flash::places(&program));
        Ok((machine, places.map_err(|why| format!("Error in {}: {why}", self.firmware.display()))?))
    }
}

/// Runs `device setup -stop`.
pub(crate) fn stop(context: &mut Context<'_>, cluster: &Path, names: &[String]) -> Outcome {
    if names.is_empty() {
        return Err("Missing NAME argument".into());
    }
    let mut failures = Vec::new();
    for name in names {
        let emulator = Emulator::new(cluster, name);
        if !emulator.has_record() {
            failures.push(format!("You have no emulated board {name}. To switch a real board off, unplug it"));
            continue;
        }
        let again = format!("`{} device setup {name}` starts it again.", context.product.command());
        match emulator.process.stop() {
            Ok(true) => context.say(&format!("{name} has lost its power. {again}")),
            Ok(false) => context.say(&format!("{name} was already off. {again}")),
            Err(why) => failures.push(why),
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
}

/// Returns the address in the settings of the board with this directory.
fn address_in(folder: &Path) -> Option<SocketAddrV4> {
    let image = [IMAGE, NEW_IMAGE].iter().find_map(|file| read(&folder.join(file)).ok())?;
    let (ip, port) = Settings::decode(&image).ok()?.advertise?;
    Some(SocketAddrV4::new(ip.into(), port)).filter(|_| PORTS.contains(&port))
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    short(path, &path.display().to_string())
}

/// Returns a locally administered address.
fn random_mac() -> Result<String, String> {
    let mut bytes = [0; 5];
    getrandom::fill(&mut bytes).map_err(|error| format!("Error generating a MAC address: {error}"))?;
    Ok(format!("02{}", bytes.map(|byte| format!(":{byte:02x}")).concat()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_of_the_record_is_read() {
        let record: Record = serde_json::from_str(include_str!("fixtures/emulator-1.json")).unwrap();
        assert_eq!(record.board, "mps2-an386");
        assert_eq!(record.mac, "02:5e:10:aa:07:c3");
        assert!(record.firmware.ends_with("mps2-an386.elf"));
    }
}
