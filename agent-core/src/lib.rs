#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]
#![warn(missing_docs)]
//! A Lictor agent as one state machine: no heap, no I/O, no clock, no sockets.
//!
//! A driver passes in bytes, time and commands, and carries out the work that comes out: send this datagram, open that
//! connection, wake me up then. The same code runs on a 64 KB microcontroller and on a server. The only difference is
//! how much memory the caller lends to it.
//!
//! ```text
//!        driver (tokio, embassy, a simulator): sockets, clock, TLS, scripts
//!   handle_* │ command                                      ▲ poll_output
//! ┌──────────▼──────────────────────────────────────────────┴───────────┐
//! │ agent   entry point: routes streams, finds the next deadline        │
//! │ ┌─────────────────────┐ ┌────────────────┐ ┌──────────┐ ┌─────────┐ │
//! │ │ pool                │ │ local          │ │ rpc      │ │ dns     │ │
//! │ │  serf   events,     │ │  services and  │ │  servers │ │ respond │ │
//! │ │   queries, intents  │ │  checks; sync  ├─►  session ◄─┤ asks a  │ │
//! │ │  membership   SWIM  │ │  with catalog  │ │  calls   │ │directory│ │
//! │ └─────────────────────┘ └───────▲────────┘ └──────────┘ └─────────┘ │
//! │                          checks: ttl, tcp, http, host               │
//! ├─────────────────────────────────────────────────────────────────────┤
//! │ wire    messages of peers: gossip, push/pull, serf, rpc, dns        │
//! │ memory  slices lent by the caller       time, rand  no clock needed │
//! └─────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Start with [`agent::Agent`]. Its inputs are in `api/input.rs`, and its outputs in `api/output.rs`. A plain serf
//! agent, or the WAN side of a server, is just a [`pool::Pool`]. [`lictor_memory!`] declares the memory of a device.
//!
//! # Example
//!
//! After every input, a driver polls the agent until it says `Wait`. The driver in this example has no network, so all
//! its connections fail.
//!
//! ```
//! use agent_core::{
//!     agent::{Agent, Command, Output, StreamInput},
//!     config::{Config, PoolConfig},
//!     dns::Rules,
//!     pool::MAX_DATAGRAM,
//!     time::{Duration, Instant},
//! };
//!
//! agent_core::lictor_memory! {
//!     struct Memory { members: 32, services: 4, checks: 8, connections: 3, queries: 2 }
//! }
//!
//! # fn send(_to: agent_core::net::SocketAddr, _datagram: &[u8]) {}
//! let node_id = "6f1e2d3c-0000-4000-8000-000000000001";
//! let tags = [("role", "node"), ("dc", "dc1"), ("id", node_id)];
//! let config = Config {
//!     pool: PoolConfig::lan("node-1", "10.0.0.1:8301".parse()?, &tags),
//!     node_id,
//!     datacenter: "dc1",
//!     domain: "consul",
//!     token: "",
//!     meta: &[],
//!     tagged_addresses: &[],
//!     check_update_interval: Duration::from_secs(300),
//!     sync_interval: Duration::from_secs(60),
//!     sync: true,
//!     dns: Rules::new("consul", "dc1"),
//! };
//! let mut memory = Memory::new();
//! let seed = [7; 32]; // A real driver uses fresh entropy …
//! let now = Instant::ZERO; // … and its monotonic clock.
//! let mut agent = Agent::new(&config, memory.regions(), seed, now)?;
//!
//! // The first input is a command.
//! agent.command(now, Command::Join { seed: "10.0.0.2", ignore_old: true })?;
//!
//! let mut buf = [0; MAX_DATAGRAM];
//! let wake_up = loop {
//!     match agent.poll_output(&mut buf) {
//!         Output::Wait { until, .. } => break until,
//!         Output::Transmit { to, len, .. } => send(to, &buf[..len]),
//!         // The result of connecting is another input. The loop then polls what follows from it.
//!         Output::Connect { id, .. } => {
//!             agent.handle_stream(now, id, StreamInput::Failed);
//!         }
//!         Output::Event(event) => println!("{event:?}"),
//!         // Without an open connection, there is nothing else to do.
//!         _ => {}
//!     }
//! };
//!
//! // Sleep until `wake_up` or the next input. When the time is over, call `agent.handle_timeout(now)` and poll again.
//! assert!(wake_up.is_some());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

// This module comes first, so that its macros are known below.
#[macro_use]
mod fmt;

pub mod agent;
mod api;
mod ascii;
pub mod checks;
pub mod config;
pub mod crash;
pub mod dns;
mod hash;
mod health;
pub mod local;
pub mod log_ring;
pub mod membership;
pub mod memory;
pub mod net;
pub mod pool;
pub mod rand;
pub mod rpc;
mod rpc_error;
pub mod serf;
pub mod time;
pub mod wire;

/// Lictor's version: three numbers with dots between them. Since 0.2.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

#[cfg(test)]
mod layers;
#[cfg(test)]
mod released;
