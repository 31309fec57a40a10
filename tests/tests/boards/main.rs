//! Tests of emulated boards and the library for C.
//!
//! `xtask/src/test/areas.rs` lists the modules too: `cargo xtask test` runs each in its own process.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[cfg(feature = "long")]
mod board_updates;
#[cfg(feature = "long")]
mod boot_loader;
#[cfg(feature = "long")]
mod c_archive;
mod c_library;
mod c_updates;
mod demo;
#[cfg(feature = "long")]
mod esp32;
#[cfg(feature = "long")]
mod esp32_boot;
mod esp_idf;
#[cfg(feature = "long")]
mod esphome;
mod flash_settings;
mod flash_tools;
#[cfg(feature = "long")]
mod fleet;
#[cfg(feature = "long")]
mod hardware;
#[cfg(feature = "long")]
mod load_balancer;
#[cfg(feature = "long")]
mod nucleo;
#[cfg(feature = "long")]
mod pico;
#[cfg(feature = "long")]
mod pico_sdk;
#[cfg(feature = "long")]
mod pico_sdk_updates;
#[cfg(feature = "long")]
mod pico_w;
mod qemu_boot;
mod qemu_cluster;
mod qemu_control;
#[cfg(feature = "long")]
mod qemu_crowd;
mod qemu_device;
mod qemu_dns;
mod qemu_door;
mod qemu_hostile;
mod qemu_join;
mod qemu_links;
#[cfg(feature = "long")]
mod qemu_neighbours;
mod qemu_remote;
mod qemu_rpc;
mod qemu_secure;
mod qemu_sleeper;
#[cfg(feature = "long")]
mod qemu_smallest;
mod qemu_tls;
mod readme;
#[cfg(feature = "long")]
mod released_firmware;
#[cfg(feature = "long")]
mod released_firmware_0_2;
#[cfg(feature = "long")]
mod released_firmware_0_3;
#[cfg(feature = "long")]
mod released_firmware_0_4;
mod remote_networks;
mod rollouts;
#[cfg(feature = "long")]
mod secure_updates;
mod setup;
mod setup_lan;
mod site;
#[cfg(feature = "long")]
mod templates;
#[cfg(feature = "long")]
mod token_rotation;
mod tutorial;
#[cfg(feature = "long")]
mod two_networks;
#[cfg(feature = "long")]
mod two_sites;
#[cfg(feature = "long")]
mod ui_actions;
#[cfg(feature = "long")]
mod ui_boards;
mod unfriendly_routers;
