//! `device flash` with `-partition` or `-address`: writes settings beside firmware that another tool has written.
//!
//! Nothing is written before the place is known to be free. A tool reads the board for that. A UF2 file cannot, so it may only
//! have a place that no firmware begins in.

use std::{fs, process::Command};

use agent_base::text::hex;
use agent_embedded::provision::{self, Settings};
use ring::rand::SystemRandom;

use super::{
    Request, STAY_IN_BOOT_LOADER, Tool, announce,
    partitions::{self, SECTOR, Table},
    refuse, run_tool, tool, write_uf2,
};
use crate::cli::{
    context::Context,
    device::{
        cable::{firmware, uf2},
        error::Error,
        image::settings,
    },
    files::{self, Files},
};

/// Bytes for the settings on a chip whose sectors we do not know. probe-rs restores the rest of the sector.
const PAGE: u32 = provision::MAX_IMAGE as u32;

/// Where the settings go.
#[derive(Clone, Copy)]
pub(crate) enum Place<'a> {
    Partition(&'a str),
    Address(u32),
}

impl<'a> Place<'a> {
    /// Reads the flags, and checks all that needs no board. `None`: firmware is written too.
    ///
    /// # Errors
    /// The chip has no such place.
    pub fn of(partition: Option<&'a str>, at: Option<&'a str>, tool: Tool, chip: &str) -> Result<Option<Self>, String> {
        let (flag, text) = match (partition, at) {
            (Some(_), Some(_)) => return Err("-address cannot be used with -partition".to_owned()),
            (Some(name), None) => ("partition", name),
            (None, Some(number)) => ("address", number),
            (None, None) => return Ok(None),
        };
        let place = match tool {
            // An empty variable in a script must not lead to new firmware.
            _ if text.is_empty() => Err("the value is missing".to_owned()),
            Tool::Qemu(_) => Err("this is only for real boards".to_owned()),
            Tool::ProbeRs(_) if firmware::plain_chip(chip).starts_with("esp") => {
                Err(format!("of Espressif's chips, Lictor runs on the esp32c3 and esp32c6, and not on the {chip}"))
            }
            Tool::Espflash(_) if flag == "partition" => Ok(Place::Partition(text)),
            _ if flag == "partition" => Err(format!("only an ESP32 has partitions. For the {chip}, use -address")),
            _ => address(text, tool, chip).map(Place::Address),
        };
        place.map(Some).map_err(|why| format!("-{flag}={text}: {why}"))
    }

    fn refusal(self, why: &str) -> String {
        match self {
            Place::Partition(name) => format!("-partition={name}: {why}. Nothing was written"),
            Place::Address(address) => format!("-address={address:#x}: {why}. Nothing was written"),
        }
    }
}

/// Bytes that the settings occupy.
fn room(tool: Tool, chip: &str) -> u32 {
    if matches!(tool, Tool::Espflash(_)) || chip == "RP2040" { SECTOR } else { PAGE }
}

fn address(text: &str, tool: Tool, chip: &str) -> Result<u32, String> {
    let digits = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"));
    let address = digits.and_then(|digits| u32::from_str_radix(digits, 16).ok());
    let address = address.ok_or("write an address in the flash as a hexadecimal number, such as 0x101ff000")?;
    let unit = room(tool, chip);
    if !address.is_multiple_of(unit) {
        return Err(format!("it is not aligned: the settings begin at a multiple of {unit:#x}"));
    }
    if chip == "RP2040" && !uf2::FLASH.contains(&(address as usize)) {
        return Err(
            "it is outside of the flash of an RP2040, which begins at 0x10000000, and has up to 16 MB".to_owned()
        );
    }
    Ok(address)
}

/// Like [`super::commands`]. Unless `-print` is on, it has read the board.
pub(crate) fn commands(context: &mut Context<'_>, request: &Request<'_>) -> Result<Vec<Command>, Error> {
    let (tool, chip) = tool(request.board, request.chip)?;
    let place =
        Place::of(request.partition, request.address, tool, &chip)?.ok_or("-partition or -address is needed")?;
    let why = "cannot be used with -partition or -address, which write only the settings";
    refuse(&[("credentials", request.credentials), ("flash", request.flash), ("mac", request.mac)], why)?;
    if request.firmware.is_some() {
        return Err(format!("FIRMWARE {why}").into());
    }
    if matches!(tool, Tool::ProbeRs(_)) {
        refuse(&[("port", request.port)], "is only for boards that QEMU emulates, and for an ESP32")?;
    }
    let path = request.settings.ok_or_else(|| Error::Usage("The flag -settings is needed.".to_owned()))?;
    if path == "-" && request.uf2.is_none() {
        return Err("probe-rs and espflash read the images themselves: give a file instead of \"-\"".into());
    }
    let image = Files::new(context.input).read(path)?;
    let decoded = Settings::decode(&image).map_err(|why| format!("Error in {path}: {why}"))?;
    let room = room(tool, &chip);
    if image.len() > room as usize {
        return Err(
            format!("Error in {path}: it has {} bytes, and the place for settings has {room}", image.len()).into()
        );
    }
    if let Some(warning) = settings::unreachable(&decoded) {
        context.complain(&warning);
    }
    let board = Board { chip: &chip, port: request.port, is_printed: request.is_printed };
    let commands = match (request.uf2, place) {
        (Some(out), Place::Address(address)) if chip == "RP2040" => {
            check_last_sector(address).map_err(|why| place.refusal(&why))?;
            write_uf2(context, request, out, &uf2::image(address, &image)?)?;
            Vec::new()
        }
        (Some(_), _) => return Err(format!("-uf2 is for boards with an RP2040, and not for {chip}").into()),
        (None, Place::Address(address)) if matches!(tool, Tool::ProbeRs(_)) => {
            board.with_probe(context, address, room, path).map_err(|why| place.refusal(&why))?
        }
        (None, _) => board.with_espflash(context, place, path).map_err(|why| place.refusal(&why))?,
    };
    if board.is_printed && !commands.is_empty() {
        context.complain("Without -print, the board is read first, and a place that is in use is refused.");
    }
    Ok(commands)
}

/// A flash that is smaller than the address repeats itself, so that another address could be that of the firmware's start. The
/// last sector of any size is the last one of each smaller flash too, so boards with less than a Pico's 2 MB need no
/// address of their own.
fn check_last_sector(address: u32) -> Result<(), String> {
    let end = address + SECTOR - uf2::FLASH.start as u32;
    if end.is_power_of_two() && end >= 2 << 20 {
        return Ok(());
    }
    Err("a UF2 file cannot check what it overwrites, so it only takes the last sector of the flash: 0x101ff000 with 2 MB \
         or less. For another place, use a debug probe, or write the firmware too"
        .to_owned())
}

/// A board on its cable.
pub(super) struct Board<'a> {
    pub chip: &'a str,
    pub port: Option<&'a str>,
    /// The commands are only printed, so it is not read.
    pub is_printed: bool,
}

impl Board<'_> {
    fn command(&self, program: &str, action: &str) -> Command {
        let mut command = Command::new(program);
        command.args([action, "--chip", self.chip]).args(self.port.iter().flat_map(|port| ["--port", port]));
        command
    }

    fn with_espflash(&self, context: &mut Context<'_>, place: Place<'_>, image: &str) -> Result<Vec<Command>, String> {
        let address = match place {
            Place::Partition(_) if self.is_printed => "OFFSET".to_owned(),
            Place::Address(address) if self.is_printed => format!("{address:#x}"),
            _ => format!("{:#x}", self.free_sector(context, place)?),
        };
        Ok(self.write(Tool::Espflash(""), &address, image))
    }

    /// Reads the flash of an ESP32, and leaves the chip in its boot loader.
    fn read_flash(&self, context: &mut Context<'_>, address: u32, size: u32) -> Result<Vec<u8>, String> {
        let mut command = self.command("espflash", "read-flash");
        command.args(STAY_IN_BOOT_LOADER).args([format!("{address:#x}"), format!("{size:#x}")]);
        read(context, command, size)
    }

    /// Returns the address of `place` on an ESP32. If the place is refused, the board's firmware starts again.
    fn free_sector(&self, context: &mut Context<'_>, place: Place<'_>) -> Result<u32, String> {
        let head = self.read_flash(context, 0, partitions::HEAD)?;
        let address = self.check_place(context, place, &head);
        if address.is_err() && run_tool(context, self.command("espflash", "reset")).is_err() {
            context.complain("The board is still in its boot loader: press RESET.");
        }
        address
    }

    /// Returns the address of `place` if it can take settings. `head` is the start of the flash.
    fn check_place(&self, context: &mut Context<'_>, place: Place<'_>, head: &[u8]) -> Result<u32, String> {
        let table = Table::find(head)?;
        let address = match place {
            Place::Partition(name) => table.address_of(name)?,
            Place::Address(address) => table.check(address).map(|()| address)?,
        };
        // A new partition has what an older table has left there.
        if !matches!(place, Place::Partition(partitions::OURS)) {
            check_free(&self.read_flash(context, address, SECTOR)?).map_err(|why| {
                format!("{why}. If the project does not need it, run `espflash erase-region {address:#x} {SECTOR:#x}`")
            })?;
        }
        Ok(address)
    }

    fn with_probe(
        &self,
        context: &mut Context<'_>,
        address: u32,
        size: u32,
        image: &str,
    ) -> Result<Vec<Command>, String> {
        let address = format!("{address:#x}");
        if !self.is_printed {
            let mut command = self.command("probe-rs", "read");
            command.args(["b8", &address, &size.to_string(), "--format", "binary", "--output"]);
            check_free(&read(context, command, size)?)?;
        }
        Ok(self.write(Tool::ProbeRs(""), &address, image))
    }

    /// Returns the commands for the `address` that a firmware file names. The board may have other firmware, so it is read.
    pub fn beside_firmware(
        &self,
        context: &mut Context<'_>,
        tool: Tool,
        address: u32,
        image: &str,
    ) -> Result<Vec<Command>, String> {
        let commands = match tool {
            Tool::Espflash(_) => {
                let checked = self.read_flash(context, address, SECTOR).and_then(|content| check_free(&content));
                checked.map(|()| self.write(tool, &format!("{address:#x}"), image))
            }
            _ => self.with_probe(context, address, room(tool, self.chip), image),
        };
        commands.map_err(|why| {
            format!(
                "Error at {address:#x}: {why}. Nothing was written, so press RESET. -firmware writes the firmware too"
            )
        })
    }

    /// Returns the commands that write an image, and restart the board.
    fn write(&self, tool: Tool, address: &str, image: &str) -> Vec<Command> {
        if matches!(tool, Tool::Espflash(_)) {
            let mut write = self.command("espflash", "write-bin");
            write.args([address, image]);
            return vec![write];
        }
        let mut write = self.command("probe-rs", "download");
        // A sector may have 128 KB, and a part of the firmware.
        write.args(["--restore-unwritten", "--binary-format", "bin", "--base-address", address, image]);
        vec![write, self.command("probe-rs", "reset")]
    }
}

/// Runs a command that writes `size` bytes of the flash into the file that is its last argument, and returns them.
fn read(context: &mut Context<'_>, mut command: Command, size: u32) -> Result<Vec<u8>, String> {
    let name = ring::rand::generate::<[u8; 8]>(&SystemRandom::new()).map_err(|_| "there are no random numbers")?;
    let file = std::env::temp_dir().join(format!("lictor-flash-{}.bin", hex(&name.expose())));
    let program = announce(context, command.arg(&file))?;
    // The flash has secrets, and the tool would create a file that everybody can read.
    files::write_private(&file.to_string_lossy(), &[])?;
    let status = command.status();
    let bytes = fs::read(&file).ok().filter(|bytes| bytes.len() == size as usize);
    let _ = fs::remove_file(&file);
    match status.map_err(|error| format!("{program} does not start: {error}"))? {
        status if status.success() => bytes.ok_or_else(|| format!("{program} has not delivered {size} bytes")),
        status => Err(format!("{program} cannot read the board, or this address ({status})")),
    }
}

/// Checks that flash is blank, or has settings that may be replaced. Those may be damaged, or of a newer format.
fn check_free(content: &[u8]) -> Result<(), String> {
    let has_settings =
        !matches!(Settings::decode(content), Err(provision::Error::Blank | provision::Error::NotSettings));
    if has_settings || content.iter().all(|byte| *byte == 0xff) {
        return Ok(());
    }
    Err("this place is not blank, and has something else than settings".to_owned())
}
