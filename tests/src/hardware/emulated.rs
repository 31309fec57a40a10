//! An emulated board in place of a real one, behind the router of its cluster.

use std::{fs, path::Path};

use super::{
    Bench,
    ota::{NUMBER, WIFI},
};
use crate::{
    Result,
    cluster::Cluster,
    esp32::{self, Esp32, Model, Tools},
    nucleo::{self, Nucleo},
    pico::{self, Pico},
};

/// The pin that the firmware of the Pico W watches.
pub const PICO_PIN: u8 = 2;

/// A kind of board with its installed emulator, and the board itself once it is flashed.
pub enum Emulated {
    /// A Pico W in rp2040js.
    PicoW(Option<Pico>),
    /// An ESP32 in Unicorn.
    Esp32(Tools, Model, Option<Esp32>),
    /// A Nucleo-H743ZI in Renode.
    Nucleo(Option<Nucleo>),
}

impl Bench for Emulated {
    fn kind(&self) -> &'static str {
        match self {
            Emulated::PicoW(_) => pico::WIFI_NAME,
            Emulated::Esp32(_, model, _) => model.name,
            Emulated::Nucleo(_) => nucleo::NAME,
        }
    }

    fn wifi(&self) -> Option<(&str, &str)> {
        (!matches!(self, Emulated::Nucleo(_))).then_some((WIFI.name, WIFI.password))
    }

    fn flash(&mut self, cluster: &Cluster, firmware: &'static Path, image: &Path) -> Result<Vec<String>> {
        let cable = cluster.router().plug(NUMBER)?;
        let image = fs::read(image)?;
        let fact = match self {
            Emulated::PicoW(board) => {
                *board = Some(Pico::start_on_wifi(firmware, (WIFI.name, WIFI.password), NUMBER, cable, &image)?);
                format!("emulated, near {}", WIFI.name)
            }
            Emulated::Esp32(tools, model, board) => {
                *board = Some(Esp32::start(tools, *model, &[firmware], WIFI, NUMBER, cable, &image)?);
                "emulated by Unicorn, without the radio".to_owned()
            }
            Emulated::Nucleo(board) => {
                *board = Some(Nucleo::start(firmware, NUMBER, cable, &image, &[])?);
                "emulated by Renode".to_owned()
            }
        };
        Ok(vec![fact])
    }

    fn log(&self) -> Option<String> {
        Some(match self {
            Emulated::PicoW(board) => board.as_ref()?.log.text(),
            Emulated::Esp32(.., board) => board.as_ref()?.log.text(),
            Emulated::Nucleo(board) => board.as_ref()?.log.text(),
        })
    }

    fn prepare_power_cut(&mut self) -> Result<()> {
        Ok(())
    }

    fn cut_power(&mut self) -> Result<()> {
        match self {
            Emulated::PicoW(Some(board)) => board.power_off().and_then(|()| board.power_on()),
            Emulated::Esp32(.., Some(board)) => board.power_cycle(),
            Emulated::Nucleo(Some(board)) => board.power_cycle(),
            _ => Err("it was not flashed".into()),
        }
    }

    fn disturb(&mut self, is_on: bool) -> Result<()> {
        match self {
            Emulated::PicoW(Some(board)) => board.set_pin(PICO_PIN, !is_on),
            Emulated::Esp32(.., Some(board)) => board.set_pin(esp32::BUTTON, !is_on),
            Emulated::Nucleo(Some(board)) => board.set_button(is_on),
            _ => Err("it was not flashed".into()),
        }
    }
}
