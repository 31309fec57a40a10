//! Finds out which kind of board it is, and where its firmware is.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{
    firmware::{self, Network},
    flash::{self, PICO_W, Tool, only_settings::Place},
};
use crate::cli::{ask, context::Context, device::error::Error};

/// The value of `-board` for somebody who has no board.
pub(crate) const EMULATED: &str = "emulated";
/// The board that it stands for. Unlike the smallest one, its firmware has every feature.
const EMULATED_BOARD: &str = "mps2-an386";

/// The hardware as the user names it, with the flags of these names. A board's record stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kind {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub board: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chip: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firmware: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

impl Kind {
    /// Whether it says which board it is.
    pub fn is_named(&self) -> bool {
        self.board.is_some() || self.chip.is_some()
    }

    /// Fills in what the user has left out from the `known` hardware, unless this is another kind of board.
    pub fn or(&self, known: Option<Kind>) -> Kind {
        let is_same =
            |known: &Kind| self.board.as_deref().map(known_name) == known.board.as_deref() && self.chip == known.chip;
        match known.filter(|known| !self.is_named() || is_same(known)) {
            None => self.clone(),
            Some(known) if self.firmware.is_none() && self.partition.is_none() && self.address.is_none() => known,
            Some(Kind { board, chip, .. }) => Kind { board, chip, ..self.clone() },
        }
    }
}

/// A kind of board with its firmware.
pub(crate) struct Model {
    /// With the usual name of the board, and an absolute path.
    pub kind: Kind,
    pub tool: Tool,
    /// The name by which the tool knows the chip.
    pub chip: String,
    /// The absolute path of the ELF file. `None`: the board has its firmware, and only gets settings.
    pub firmware: Option<PathBuf>,
    /// The network that the firmware uses, if its file says so.
    pub network: Option<Network>,
}

impl Model {
    /// Finds the tool and the firmware. It asks for the board if `kind` names none.
    ///
    /// # Errors
    /// It is unknown, or there is no firmware for it.
    pub fn choose(context: &mut Context<'_>, mut kind: Kind) -> Result<Self, Error> {
        if kind.chip.is_none() {
            let name = known_name(kind.board.as_deref().map_or_else(|| ask_for_board(context), Ok)?);
            if flash::BOARDS.iter().all(|(known, _)| *known != name) {
                return Err(format!("There is no board {name:?}. Choose one of: {}", choices().join(", ")).into());
            }
            kind.board = Some(name.to_owned());
        }
        let (tool, chip) = flash::tool(kind.board.as_deref(), kind.chip.as_deref())?;
        if Place::of(kind.partition.as_deref(), kind.address.as_deref(), tool, &chip)?.is_some() {
            let why = "cannot be used with -partition or -address, which write only the settings";
            flash::refuse(&[("firmware", kind.firmware.as_deref())], why)?;
            return Ok(Model { kind, tool, chip, firmware: None, network: None });
        }
        let given = kind.firmware.as_ref().map(PathBuf::from).or_else(firmware::packaged).ok_or_else(|| {
            format!("There is no firmware on this machine. Pass -firmware=PATH, or {}", firmware::how_to_install())
        })?;
        let path = firmware::find(Some(&given.display().to_string()), kind.board.as_deref())?;
        let program = firmware::read(&path).map_err(|why| {
            Error::invalid(
                path.display(),
                format!("{why}. -firmware writes another file, and -partition or -address only the settings"),
            )
        })?;
        if matches!(tool, Tool::Qemu(_)) && !firmware::has_symbol(&program, "_settings_start") {
            return Err(Error::invalid(path.display(), "no symbol _settings_start: this firmware reads no settings"));
        }
        let path = std::path::absolute(&path).unwrap_or(path);
        if kind.firmware.is_some() {
            kind.firmware = Some(path.display().to_string());
        }
        Ok(Model { kind, tool, chip, firmware: Some(path), network: firmware::network(&program) })
    }

    /// Refuses Wi-Fi settings that would have no effect. Only the owner of a product knows whether it has a radio.
    pub fn check_has_wifi(&self) -> Result<(), &'static str> {
        if !self.needs_wifi() && self.kind.chip.is_none() {
            return Err("-wifi is only for boards with Wi-Fi, and so are -second-wifi and the passwords");
        }
        if self.network == Some(Network::Ethernet) {
            return Err(
                "-wifi has no effect, because this firmware uses Ethernet. For a Pico W, the Pico SDK needs -DPICO_BOARD=pico_w",
            );
        }
        Ok(())
    }

    pub fn is_emulated(&self) -> bool {
        matches!(self.tool, Tool::Qemu(_))
    }

    /// Whether the board is known to have no other network. A project's firmware may bring its own, as that of ESPHome does.
    pub fn needs_wifi(&self) -> bool {
        if let Some(network) = self.network {
            return network == Network::Wifi;
        }
        let is_esp32 = matches!(self.tool, Tool::Espflash(_));
        is_esp32 && (self.firmware.is_some() || self.kind.board.is_some()) || self.kind.board.as_deref() == Some(PICO_W)
    }
}

/// Returns the name of a board that the user has written in another way, such as `ESP32C3`.
fn known_name(given: &str) -> &str {
    let plain = firmware::plain_chip(given);
    if plain == EMULATED {
        return EMULATED_BOARD;
    }
    flash::BOARDS.iter().map(|(name, _)| *name).find(|name| firmware::plain_chip(name) == plain).unwrap_or(given)
}

/// The boards that are offered: one emulated, and all real ones.
fn choices() -> Vec<&'static str> {
    let real = flash::BOARDS.iter().filter(|(_, tool)| !matches!(tool, Tool::Qemu(_)));
    let mut names: Vec<&str> = real.map(|(name, _)| *name).chain([EMULATED]).collect();
    names.sort_unstable();
    names
}

/// Lets the user choose a kind of board.
pub fn ask_for_board(context: &mut Context<'_>) -> Result<&'static str, String> {
    let names = choices();
    if !context.terminal.can_ask {
        return Err(format!("Pass the kind of board with -board: {}", names.join(", ")));
    }
    let shown: Vec<String> = names.iter().map(ToString::to_string).collect();
    Ok(names[ask::choice(context, "Number of your board", &shown)?])
}
