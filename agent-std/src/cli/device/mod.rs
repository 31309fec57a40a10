//! `device`: manages boards with our firmware, from writing their flash to listing them, and devices that sleep.

pub(super) mod add;
pub(super) mod admit;
pub(super) mod ask;
pub(super) mod board_acls;
mod brokers;
pub(super) mod cluster_settings;
pub(super) mod configure;
pub(super) mod control;
pub(super) mod credentials;
mod defmt;
mod enrolment;
mod esp_image;
pub(super) mod files;
mod firmware;
pub(super) mod flash;
mod fleet;
pub(super) mod key;
pub(super) mod list;
pub(super) mod logs;
mod lost;
mod node_meta;
mod nodes;
mod orders;
pub(super) mod policy;
mod port;
pub(super) mod provision;
mod qemu;
mod registrations;
mod releases;
mod remote;
pub(super) mod remove;
pub(super) mod report;
pub(super) mod restore;
mod revoked;
mod rotation;
mod rules;
mod settings;
pub(super) mod setup;
pub(super) mod show;
pub(super) mod sign;
mod site;
mod sleeping;
mod stages;
mod table;
mod uf2;
mod unusable;
pub(super) mod update;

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
