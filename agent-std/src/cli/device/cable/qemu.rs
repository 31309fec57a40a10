//! Runs firmware on emulated boards.
//!
//! The flash of such a board is a file. QEMU loads it into memory when it starts, and the firmware writes to the file
//! through semihosting.

use std::{
    fs::{self, OpenOptions},
    io::{Seek, SeekFrom, Write},
    net::{Ipv4Addr, SocketAddrV4, UdpSocket},
    path::{Path, PathBuf},
    process::Command,
};

use agent_base::{bind, os::has_unix_sockets};
use agent_embedded::provision::{Network, Ports, Settings};

use super::{
    flash::{BOARDS, Places},
    uf2,
};
use crate::cli::device::output_file;

/// Size of the page for settings, and of the page for credentials, in bytes.
const PAGE: u64 = 4096;
/// Pages in the largest flash file of our firmware: saved state, settings and credentials.
const MAX_PAGES: u64 = 3;
/// In QEMU's default network 10.0.2.0/24, this address stands for the host.
const HOST_ALIAS: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 2);

/// QEMU's options for a board.
#[derive(Debug)]
pub struct Machine {
    /// The emulator.
    pub program: &'static str,
    args: &'static [&'static str],
    /// The option for the network card, to which the MAC address is appended.
    card: [&'static str; 2],
    /// The name of the property for the MAC address in that option.
    mac: &'static str,
}

/// Cortex-M3.
pub const LM3S6965EVB: Machine = Machine {
    program: "qemu-system-arm",
    args: &["-M", "lm3s6965evb"],
    card: ["-net", "nic,netdev=lan"],
    mac: "macaddr",
};

/// RISC-V.
pub const RISCV32_VIRT: Machine = Machine {
    program: "qemu-system-riscv32",
    args: &["-M", "virt", "-bios", "none", "-m", "4M"],
    card: ["-device", "virtio-net-device,netdev=lan"],
    mac: "mac",
};

/// Cortex-M4.
pub const MPS2_AN386: Machine = Machine { args: &["-M", "mps2-an386"], ..LM3S6965EVB };

/// The ports of a board that this machine opens for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forward {
    Gossip,
    /// Also its DNS port, unless an agent or another board has that.
    GossipAndDns,
}

/// A board to emulate.
#[derive(Debug)]
pub struct Emulated<'a> {
    /// The type of board.
    pub machine: &'a Machine,
    /// The firmware's ELF file.
    pub firmware: &'a str,
    /// The file with the flash.
    pub flash: &'a Path,
    /// The addresses of the data in flash.
    pub places: Places,
}

impl Emulated<'_> {
    /// Returns the flash address of the first byte in the file.
    fn start(&self) -> Result<u64, String> {
        let Places { keep, settings, credentials } = self.places;
        keep.into_iter().chain(settings).chain(credentials).min().ok_or_else(|| {
            format!("Error in {}: no symbol _settings_start: this firmware reads no settings", self.firmware)
        })
    }

    /// Whether the file, which begins with `bytes`, may be a flash. That has no mark, and other firmware may have used it.
    fn may_be_flash(&self, bytes: &[u8]) -> bool {
        let has_usual_size = (1..=MAX_PAGES).any(|pages| bytes.len() as u64 == pages * PAGE);
        (has_usual_size || has_size(self.flash, self.places)) && !uf2::is_uf2(bytes)
    }

    /// Writes the images to the file. All other data in it stays. The rest of a new file is filled with 0xFF, like
    /// erased flash.
    ///
    /// # Errors
    /// The firmware reads no settings, or the file cannot be written, or it is no flash.
    pub fn write(&self, settings: Option<&[u8]>, credentials: Option<&[u8]>) -> Result<(), String> {
        let start = self.start()?;
        let failed = |error: std::io::Error| format!("Error writing {}: {error}", self.flash.display());
        output_file::check(&self.flash.display().to_string(), "an emulator's flash", |bytes| self.may_be_flash(bytes))
            .map_err(|error| error.to_string())?;
        if !self.flash.exists() {
            let end = self.places.settings.max(self.places.credentials).unwrap_or(start) + PAGE;
            crate::cli::files::write_private(&self.flash.display().to_string(), &vec![0xff; (end - start) as usize])?;
        }
        let mut file = OpenOptions::new().write(true).open(self.flash).map_err(failed)?;
        for (place, image) in [(self.places.settings, settings), (self.places.credentials, credentials)] {
            if let (Some(place), Some(image)) = (place, image) {
                let mut page = image.to_vec();
                page.resize(page.len().max(PAGE as usize), 0xff);
                file.seek(SeekFrom::Start(place - start)).and_then(|_| file.write_all(&page)).map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Returns QEMU's command line. The address at which members reach the board comes from `settings`, or else from
    /// the flash. `port` is the path of the board's serial port.
    ///
    /// # Errors
    /// The firmware reads no settings, or this system has no Unix socket for `port`.
    pub fn command(
        &self,
        settings: Option<&[u8]>,
        port: Option<&str>,
        mac: Option<&str>,
        ports: Forward,
    ) -> Result<Command, String> {
        let Emulated { machine, firmware, .. } = self;
        let (start, flash) = (self.start()?, self.flash.display());
        let kept = fs::read(self.flash).unwrap_or_default();
        let kept = self.places.settings.and_then(|at| kept.get((at - start) as usize..));
        let settings = settings.or(kept).and_then(|page| Settings::decode(page).ok());
        let mut command = Command::new(machine.program);
        command.args(machine.args).args(["-display", "none", "-kernel", firmware]);
        command.args(["-semihosting-config", &format!("enable=on,target=native,arg=lictor,arg=flash={flash}")]);
        command.args(["-device", &format!("loader,file={flash},addr={start:#x},force-raw=on")]);
        match port {
            Some(path) => {
                has_unix_sockets().map_err(|error| format!("-port={path}: {error}"))?;
                command.args(["-serial", &format!("unix:{path},server=on,wait=off")])
            }
            None => command.args(["-serial", "null"]),
        };
        let network = settings.as_ref().and_then(other_network).map(|net| format!(",net={net}/24")).unwrap_or_default();
        let forward = settings.filter(|settings| !settings.is_remote()).and_then(|settings| {
            let (ip, gossip) = settings.advertise?;
            Some(forward(SocketAddrV4::new(Ipv4Addr::from(ip), gossip), settings.ports, ports))
        });
        command.args(["-netdev", &format!("user,id=lan{network}{}", forward.unwrap_or_default())]);
        let mac = mac.map(|address| format!(",{}={address}", machine.mac)).unwrap_or_default();
        command.args([machine.card[0], &format!("{}{mac}", machine.card[1])]);
        Ok(command)
    }
}

/// Returns a network for the board if QEMU's default contains a server, which the board would look for on its own link. A
/// virtual machine of VirtualBox or QEMU has such an address.
fn other_network(settings: &Settings<'_>) -> Option<Ipv4Addr> {
    let mut used: Vec<Ipv4Addr> =
        settings.seeds.iter().filter_map(|seed| seed.split(':').next()?.parse().ok()).collect();
    let needs_default = used.contains(&HOST_ALIAS) && bind::is_missing(HOST_ALIAS.into());
    if needs_default || !matches!(settings.network, Network::Dhcp) {
        return None;
    }
    used.extend(settings.advertise.map(|(ip, _)| Ipv4Addr::from(ip)));
    let is_free = |network: &Ipv4Addr| used.iter().all(|address| address.octets()[..3] != network.octets()[..3]);
    if is_free(&HOST_ALIAS) {
        return None;
    }
    // 198.18.0.0/15 is reserved for tests (RFC 2544), so the board's checks have no target there.
    (0..=u8::MAX).map(|number| Ipv4Addr::new(198, 19, number, 0)).find(is_free)
}

/// Forwards the advertised address to the board, and perhaps the board's DNS port on the same IP address.
fn forward(advertised: SocketAddrV4, Ports { gossip, dns }: Ports, wanted: Forward) -> String {
    let (ip, port) = (advertised.ip(), advertised.port());
    let mut rules = format!(",hostfwd=udp:{ip}:{port}-:{gossip},hostfwd=tcp:{ip}:{port}-:{gossip}");
    if wanted == Forward::GossipAndDns && UdpSocket::bind((*ip, dns)).is_ok() {
        rules += &format!(",hostfwd=udp:{ip}:{dns}-:{dns}");
    }
    rules
}

/// Returns the flash file in `folder` if the user names none. It is named after the file with the `settings`, so that each
/// board has its own. Earlier releases named it after the kind of `board`, and such a file stays with its board.
pub fn default_flash(folder: &Path, board: &str, settings: Option<(&str, &[u8])>, places: Places) -> PathBuf {
    let of_kind = folder.join(format!("{board}.flash"));
    let name_in = |page: &[u8]| Settings::decode(page).ok().map(|settings| settings.node_name.to_owned());
    let start = places.keep.into_iter().chain(places.settings).chain(places.credentials).min();
    let offset = places.settings.zip(start).map_or(0, |(settings, start)| (settings - start) as usize);
    let owner = |path: &Path| fs::read(path).ok()?.get(offset..).and_then(name_in);
    let Some((file, image)) = settings else {
        let entries = fs::read_dir(folder.join(".")).into_iter().flatten().flatten().map(|entry| entry.path());
        let files: Vec<PathBuf> = entries.filter(|path| path.extension().is_some_and(|it| it == "flash")).collect();
        let is_of_a_kind = |path: &Path| BOARDS.iter().any(|(kind, _)| path.file_stem().is_some_and(|it| it == *kind));
        return match files.as_slice() {
            [only] if !is_of_a_kind(only) && owner(only).is_some() && has_size(only, places) => only.clone(),
            _ => of_kind,
        };
    };
    let is_ours = of_kind.exists() && owner(&of_kind) == name_in(image);
    match Path::new(file).file_stem().filter(|_| file != "-" && !is_ours) {
        Some(stem) => folder.join(format!("{}.flash", stem.to_string_lossy())),
        None => of_kind,
    }
}

/// Whether a flash file is as long as this firmware needs it.
fn has_size(file: &Path, Places { keep, settings, credentials }: Places) -> bool {
    let start = keep.into_iter().chain(settings).chain(credentials).min();
    let size = settings.max(credentials).zip(start).map(|(last, start)| last + PAGE - start);
    fs::metadata(file).is_ok_and(|file| Some(file.len()) == size)
}

#[cfg(test)]
mod tests {
    use agent_embedded::provision::MAX_IMAGE;

    use super::*;

    #[test]
    fn the_flash_keeps_what_is_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let flash = folder.path().join("flash");
        let places = Places { keep: Some(0x3_e000), settings: Some(0x3_f000), credentials: None };
        let board = Emulated { machine: &LM3S6965EVB, firmware: "a.elf", flash: &flash, places };
        let mut page = [0; MAX_IMAGE];
        let settings = Settings { advertise: Some(([127, 0, 0, 5], 8311)), ..Settings::default() };
        let len = settings.encode(&mut page).unwrap();
        board.write(Some(&page[..len]), None).unwrap();
        let mut bytes = fs::read(&flash).unwrap();
        assert!(bytes.len() == 8192 && bytes[..4096].iter().all(|byte| *byte == 0xff));
        assert!(bytes[4096..].starts_with(&page[..len]));
        bytes[0] = 7;
        fs::write(&flash, &bytes).unwrap();
        board.write(Some(b"other"), None).unwrap();
        let written = fs::read(&flash).unwrap();
        assert!(written[0] == 7 && written[4096..].starts_with(b"other\xff") && written.len() == 8192);
        for other in [b"a key".to_vec(), b"UF2\n".repeat(2048), vec![1; 20_480]] {
            fs::write(&flash, &other).unwrap();
            assert!(board.write(Some(b"other"), None).unwrap_err().contains("is not an emulator's flash"));
            assert_eq!(fs::read(&flash).unwrap(), other);
        }

        let command = board
            .command(Some(&page[..len]), Some("/run/port"), Some("02:00:00:00:00:07"), Forward::GossipAndDns)
            .unwrap();
        let args: Vec<_> = command.get_args().map(|arg| arg.to_string_lossy().into_owned()).collect();
        let has = |wanted: &str| assert!(args.iter().any(|arg| arg.contains(wanted)), "{wanted}: {args:?}");
        has("addr=0x3e000");
        has("hostfwd=udp:127.0.0.5:8311-:8301,hostfwd=tcp:127.0.0.5:8311-:8301,hostfwd=udp:127.0.0.5:8600-:8600");
        has("nic,netdev=lan,macaddr=02:00:00:00:00:07");
        has("unix:/run/port,server=on");
    }

    #[test]
    fn the_network_of_a_board_has_no_server() {
        let network = |seeds: &[&str]| {
            let settings = Settings { seeds: seeds.iter().copied().collect(), ..Settings::default() };
            other_network(&settings).map(|network| network.to_string())
        };
        assert_eq!(network(&["10.0.3.15:8301", "server.lan"]), None);
        assert_eq!(network(&["10.0.2.15:8301"]).unwrap(), "198.19.0.0");
        assert_eq!(network(&["198.19.0.1", "10.0.2.15"]).unwrap(), "198.19.1.0");
    }

    #[test]
    fn a_dns_port_that_is_taken_is_not_forwarded() {
        let taken = UdpSocket::bind("127.0.0.6:0").unwrap();
        let ports = Ports { gossip: 8301, dns: taken.local_addr().unwrap().port() };
        let rules = |wanted| forward("127.0.0.6:8312".parse().unwrap(), ports, wanted).matches("hostfwd").count();
        assert_eq!(rules(Forward::GossipAndDns), 2);
        drop(taken);
        assert_eq!(rules(Forward::GossipAndDns), 3);
        assert_eq!(rules(Forward::Gossip), 2);
    }

    #[test]
    fn each_board_has_its_own_flash_file() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let places = Places { keep: Some(0x3_e000), settings: Some(0x3_f000), credentials: None };
        let image = |node_name| {
            let mut page = [0; MAX_IMAGE];
            let len = Settings { node_name, ..Settings::default() }.encode(&mut page).unwrap();
            page[..len].to_vec()
        };
        let (oven, pump) = (image("oven"), image("pump"));
        let name = |settings| default_flash(folder, "lm3s6965evb", settings, places).file_name().unwrap().to_owned();
        let write = |file: &str, image: &[u8]| {
            let flash = folder.join(file);
            Emulated { machine: &LM3S6965EVB, firmware: "a.elf", flash: &flash, places }
                .write(Some(image), None)
                .unwrap();
        };
        assert_eq!(name(None), "lm3s6965evb.flash");
        assert_eq!(name(Some(("images/pump.img", &pump[..]))), "pump.flash");
        write("pump.flash", &pump);
        assert_eq!(name(None), "pump.flash", "the only board starts again without its settings");
        let other = Places { credentials: Some(0x4_0000), ..places };
        assert!(default_flash(folder, "mps2-an386", None, other).ends_with("mps2-an386.flash"));

        write("lm3s6965evb.flash", &oven);
        assert_eq!(name(Some(("oven.img", &oven[..]))), "lm3s6965evb.flash");
        assert_eq!(name(Some(("pump.img", &pump[..]))), "pump.flash");
        assert_eq!(name(None), "lm3s6965evb.flash");
    }
}
