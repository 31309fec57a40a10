//! `device`: manages boards with our firmware, from writing their flash to listing them, and devices that sleep.

pub(super) mod add;
pub(super) mod admin;
pub(super) mod admit;
mod ask;
pub(super) mod board_acls;
pub(super) mod cluster_settings;
pub(super) mod configure;
pub(super) mod credentials;
mod enrolment;
mod esp_image;
mod files;
mod firmware;
pub(super) mod flash;
mod fleet;
pub(super) mod key;
pub(super) mod list;
mod nodes;
mod orders;
pub(super) mod policy;
mod port;
pub(super) mod provision;
mod qemu;
mod registrations;
mod releases;
pub(super) mod remove;
pub(super) mod report;
mod rules;
mod settings;
pub(super) mod show;
pub(super) mod sign;
mod sleeping;
mod stages;
mod table;
mod uf2;
mod unusable;
pub(super) mod update;

use super::{CommandKind, Spec};

pub(super) const GROUP: Spec = Spec {
    path: "device",
    synopsis: "Provisions, flashes and lists boards, and adds devices that sleep",
    usage: "<subcommand> [options] [args]",
    about: "Writes firmware and settings to boards, reads settings back, and lists the boards of a cluster. \
            Adds and removes devices that are no members, because they sleep most of the time or are too small.",
    kind: CommandKind::Group,
    ours: true,
};
