//! `device`: manages boards with our firmware, from writing their flash to listing them, and devices that sleep.

pub(super) mod cable;
pub(super) mod cluster;
pub(super) mod commands;
mod enrolment;
pub(super) mod image;
pub(super) mod inspect;
mod lost;
pub(super) mod ota;
pub(super) mod revoked;
mod rotation;
pub(super) mod sleeping;

use super::{CommandKind, Spec};

pub(super) const GROUP: Spec = Spec {
    path: "device",
    synopsis: "Provisions, flashes and updates boards, and manages devices",
    usage: "<subcommand> [options] [args]",
    about: "Manages boards and devices. A board is a microcontroller whose firmware runs an agent: provision it, \
            flash it, and send it OTA updates and new settings. A device is a node without an agent, for which a \
            gateway reports: a sleeping device or an MQTT device.\n\n\
            $ {cmd} device setup",
    kind: CommandKind::Group,
    ours: true,
};
