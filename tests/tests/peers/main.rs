//! Tests of Lictor with real Consul and Serf agents, and with MQTT devices.
//!
//! `xtask/src/test/areas.rs` lists the modules too: `cargo xtask test` runs each in its own process.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod board_names;
mod dial;
#[cfg(feature = "long")]
mod home_assistant;
mod interop_join;
mod interop_rpc;
mod interop_snapshot;
mod interop_wan;
mod lookups;
mod mdns;
mod mesh_proxy;
mod real_agents;
mod sleeping_devices;
#[cfg(feature = "long")]
mod sleeping_faults;
mod sleeping_mqtt;
mod tls_peers;
