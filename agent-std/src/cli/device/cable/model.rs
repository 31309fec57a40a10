//! Finds out which kind of board it is, and where its firmware is.

use std::path::PathBuf;

use clap::ArgMatches;

use super::{
    firmware::{self, Network},
    flash::{self, PICO_W, Tool, only_settings::Place},
};
use crate::cli::{ask, context::Context, flags, nested};

/// The value of `-board` for somebody who has no board.
pub(crate) const EMULATED: &str = "emulated";
/// The board that it stands for. Unlike the smallest one, its firmware has every feature.
const EMULATED_BOARD: &str = "mps2-an386";

/// A kind of board with its firmware.
pub(crate) struct Model {
    /// The value of `-board` for `device flash`.
    pub board: Option<String>,
    pub tool: Tool,
    /// The name by which the tool knows the chip.
    pub chip: String,
    /// The absolute path of the ELF file. `None`: the board has its firmware, and only gets settings.
    pub firmware: Option<PathBuf>,
    /// The network that the firmware uses, if its file says so.
    pub network: Option<Network>,
}

impl Model {
    /// Takes the board from the flags, or asks for it.
    ///
    /// # Errors
    /// It is unknown, or there is no firmware for it.
    pub fn choose(context: &mut Context<'_>, matches: &ArgMatches) -> Result<Self, String> {
        let chip = flags::value(matches, "chip");
        let board = match flags::value(matches, "board") {
            None if chip.is_none() => Some(ask_for_board(context)?),
            given => given,
        };
        let board = board.map(|given| if chip.is_none() { known_name(given) } else { given });
        if let (Some(name), None) = (board, chip)
            && flash::BOARDS.iter().all(|(known, _)| *known != name)
        {
            return Err(format!("There is no board {name:?}. Choose one of: {}", choices().join(", ")));
        }
        let (tool, chip) = flash::tool(board, chip).map_err(|failure| nested::text(&flash::SPEC, failure))?;
        let board_name = board.map(str::to_owned);
        if Place::of(matches, tool, &chip)?.is_some() {
            let why = "cannot be used with -partition or -address, which write only the settings";
            flags::refuse(matches, &["firmware"], why)?;
            return Ok(Model { board: board_name, tool, chip, firmware: None, network: None });
        }
        let given =
            flags::value(matches, "firmware").map(PathBuf::from).or_else(firmware::packaged).ok_or_else(|| {
                format!("There is no firmware on this machine. Pass -firmware=PATH, or {}", firmware::how_to_install())
            })?;
        let path = firmware::find(Some(&given.display().to_string()), board)?;
        let program = firmware::read(&path).map_err(|why| format!("Error in {}: {why}", path.display()))?;
        let firmware = Some(std::path::absolute(&path).unwrap_or(path));
        Ok(Model { board: board_name, tool, chip, firmware, network: firmware::network(&program) })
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
        is_esp32 && (self.firmware.is_some() || self.board.is_some()) || self.board.as_deref() == Some(PICO_W)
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

fn ask_for_board(context: &mut Context<'_>) -> Result<&'static str, String> {
    let names = choices();
    if !context.terminal.can_ask {
        return Err(format!("Pass the kind of board with -board: {}", names.join(", ")));
    }
    let shown: Vec<String> = names.iter().map(ToString::to_string).collect();
    Ok(names[ask::choice(context, "Number of your board", &shown)?])
}
