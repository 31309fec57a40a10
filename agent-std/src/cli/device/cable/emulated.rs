//! Boards that QEMU runs in the background. Each has a directory with its flash, its log and `emulator.json`.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket},
    ops::Range,
    path::{Path, PathBuf},
};

use agent_base::bind;
use agent_embedded::provision::Settings;
use serde::{Deserialize, Serialize};

use super::{
    firmware,
    flash::{self, Places, Tool},
    model::{Kind, Model},
    qemu::{Emulated, Forward, Machine},
};
use crate::cli::{
    background::Background,
    client::{Client, text},
    cluster::folder::{self, BOARD_IMAGE},
    device::{error::Error, record::store::delete},
    input::{credentials, short},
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

    /// Whether it was ever started.
    pub fn exists(&self) -> bool {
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
        self.record()
            .is_ok_and(|own| Some(&own.board) == model.kind.board.as_ref() && Some(own.firmware) == model.firmware)
    }

    /// Returns the kind of board and its firmware, if it exists.
    pub fn kind(&self) -> Option<Kind> {
        let Record { board, firmware, .. } = self.record().ok()?;
        Some(Kind { board: Some(board), firmware: Some(firmware.display().to_string()), ..Kind::default() })
    }

    /// Gives the board `name` the firmware in `given`, a file or a directory. Its settings and its flash stay.
    ///
    /// # Errors
    /// It runs with other firmware, `given` has none for it, or the text names the file that cannot be written.
    pub fn set_firmware(&self, name: &str, given: &str) -> Result<(), String> {
        let mut record = self.record()?;
        let path = firmware::find(Some(given), Some(&record.board))?;
        let path = std::path::absolute(&path).unwrap_or(path);
        if self.is_running() && path != record.firmware {
            return Err(format!("{name} runs with other firmware: use `device stop` first"));
        }
        record.firmware = path;
        record.describe()?;
        self.save(&record)
    }

    /// Checks that this machine still has the address in the settings of the board `name`.
    ///
    /// # Errors
    /// The text says how the board gets another one.
    pub fn check_address(&self, name: &str) -> Result<(), String> {
        match address_in(&self.folder).map(|address| *address.ip()) {
            Some(ip) if bind::is_missing(ip.into()) => Err(format!(
                "{name} has the address {ip} in its settings, which this machine does not have. If the server has moved, run \
                 `device set {name}`"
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

    /// Writes the image in its directory to the flash of a board that is not running.
    ///
    /// # Errors
    /// The text names the file.
    pub fn create(&self, model: &Model) -> Result<(), String> {
        let mac = self.record().map_or_else(|_| random_mac(), |before| Ok(before.mac))?;
        let firmware = model.firmware.clone().ok_or("An emulated board needs firmware")?;
        let record = Record { board: model.kind.board.clone().unwrap_or_default(), firmware, mac };
        let (machine, places) = record.describe()?;
        let (firmware, flash) = (record.firmware.display().to_string(), self.folder.join(FLASH));
        Emulated { machine, firmware: &firmware, flash: &flash, places }.write(Some(&read(&self.folder)?), None)?;
        self.save(&record)
    }

    /// Switches the board on.
    ///
    /// # Errors
    /// A file is missing, or QEMU is.
    pub fn start(&self) -> Result<(), String> {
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
        self.process.start(emulated.command(Some(&read(&self.folder)?), None, Some(&record.mac), Forward::Gossip)?)
    }

    /// Switches the board off. Returns whether it was running.
    pub fn stop(&self) -> Result<bool, Error> {
        Ok(self.process.stop()?)
    }

    /// Switches the board off, and deletes its flash and its identity.
    pub fn erase(&self) -> Result<(), Error> {
        self.stop()?;
        let files = [FLASH, "emulator.pid", "emulator.log", "emulator.log.old", "emulator.json"];
        files.iter().try_for_each(|file| delete(&self.folder.join(file)))
    }

    /// Like [`Emulator::erase`], and also deletes the image, which a real board has too.
    pub fn delete_files(&self) -> Result<(), Error> {
        self.erase()?;
        delete(&self.folder.join(BOARD_IMAGE))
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

/// Returns the address in the settings of the board with this directory.
fn address_in(folder: &Path) -> Option<SocketAddrV4> {
    let image = read(folder).ok()?;
    let (ip, port) = Settings::decode(&image).ok()?.advertise?;
    Some(SocketAddrV4::new(ip.into(), port)).filter(|_| PORTS.contains(&port))
}

/// Returns the image of the board with this directory.
fn read(folder: &Path) -> Result<Vec<u8>, String> {
    let path = folder.join(BOARD_IMAGE);
    short(&path, &path.display().to_string())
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
