//! `device`: manages boards with our firmware, from writing their flash to listing them, and devices that sleep.
//!
//! ```text
//! commands ─▶ delivery ─▶ record ─▶ cluster, image
//!                 └─────▶ cable, ota
//! ```

pub(super) mod cable;
pub(super) mod cluster;
pub(super) mod commands;
mod delivery;
pub(super) mod error;
pub(super) mod image;
pub(super) mod inspect;
mod names;
pub(super) mod ota;
mod output_file;
pub(super) mod record;
pub(super) mod sleeping;
mod symbols;

use super::{CommandKind, Spec};

pub(super) const GROUP: Spec = Spec {
    path: "device",
    synopsis: "Adds, changes and updates boards, and manages devices",
    usage: "<subcommand> [options] [args]",
    about: "A board is a microcontroller whose firmware runs an agent. A device is a node without an agent, for which a \
            gateway reports: a sleeping device or an MQTT device.\n\n\
            $ {cmd} device setup",
    kind: CommandKind::Group,
    ours: true,
};
