#![cfg_attr(not(test), no_std)]
#![deny(unsafe_code)]
#![warn(missing_docs)]
//! Runs [`agent_core`] on a microcontroller, with the sockets of embassy-net and without a heap.
//!
//! ```text
//!              ┌── udp ── gossip, spare and DNS socket ─┐
//!  embassy-net ┤                                        ├── Link ── agent_core::Agent
//!              └── tcp ── one future per socket ────────┘     └──── the firmware: commands, views
//! ```
//!
//! The driver needs the feature `net`. The README shows how firmware uses it.
#![cfg_attr(
    feature = "net",
    doc = "
1. A [`Place`] in a static has room for an agent. [`lictor_memory!`](agent_core::lictor_memory) sets the sizes of its tables.
2. [`start`] creates the agent there, once the network stack has its address. It returns a [`Runner`] and a [`Handle`].
3. One task runs the [`Runner`] with [`Probes`], which are checks made of closures and pins. [`Probes`]
   also pass events on, to a closure or to an [`EventQueue`] that another task awaits.
4. All other tasks use the [`Handle`]: it takes commands and reports, and shows members and counters. They must be on the
   same executor, because the agent is borrowed for the length of a call, and never across an await.
"
)]
#![cfg_attr(
    feature = "usage",
    doc = "

A [`Tap`] around the network driver counts what the link carries, and finds other machines with the board's address.
"
)]
//!
//! - [`provision`]: the settings in flash, which differ from board to board
//! - [`registration`]: services and checks in those settings
//! - [`report`]: what a board reports about itself in the catalog
//! - `crash`: the handler of panics and faults
//! - [`serial`]: how a board without settings receives them
//! - [`credentials`]: certificates for RPC through TLS 1.3, which the feature `tls` adds
//! - [`identity`]: turns the settings into the agent's configuration
//! - `persist`: state that survives a restart: counters, keys, servers
//! - [`saving`]: decides when that state is written, for drivers with any storage
//! - [`resolver`], [`recovery`], [`outage`]: the way to the servers in any network, for all drivers
//! - `wifi`: keeps a radio on its network
//! - [`update`]: two slots for firmware, and the record that says which one starts
//! - `discover`: finds agents in the board's own network, with the messages of [`mdns`]
//! - `sleeping`: reports of devices that sleep, or that are too small for an agent

pub mod backtrace;
#[cfg(feature = "net")]
mod clock;
#[cfg(feature = "net")]
mod control;
#[cfg(feature = "net")]
pub mod crash;
pub mod credentials;
#[cfg(feature = "mdns")]
pub mod discover;
#[cfg(feature = "net")]
mod dispatch;
#[cfg(feature = "net")]
mod driver;
#[cfg(feature = "net")]
mod event_queue;
#[cfg(feature = "net")]
mod find;
#[cfg(all(test, any(feature = "persist", feature = "updater")))]
mod flash_model;
mod flash_page;
#[cfg(any(feature = "net", feature = "updater"))]
mod fmt;
#[cfg(feature = "net")]
mod guard;
pub mod identity;
#[cfg(feature = "net")]
mod lease;
#[cfg(feature = "net")]
mod link;
#[cfg(feature = "net")]
mod liveness;
#[cfg(feature = "defmt")]
mod logger;
pub mod mdns;
#[cfg(feature = "net")]
#[cfg_attr(not(feature = "host-names"), path = "names_disabled.rs")]
mod names;
#[cfg(feature = "net")]
mod neighbours;
#[cfg(feature = "net")]
mod network;
#[cfg(feature = "net")]
mod old_names;
pub mod outage;
#[cfg(feature = "net")]
mod pace;
#[cfg(feature = "persist")]
pub mod persist;
#[cfg(feature = "net")]
mod place;
#[cfg(feature = "net")]
mod probe;
pub mod provision;
pub mod recovery;
pub mod registration;
#[cfg(all(feature = "net", feature = "channel"))]
mod remote;
pub mod report;
pub mod resolver;
pub mod saving;
#[cfg(feature = "tls")]
mod secure;
pub mod serial;
#[cfg(feature = "net")]
mod sizes;
#[cfg(feature = "report")]
pub mod sleeping;
#[cfg(feature = "tls")]
pub mod sntp;
#[cfg(feature = "net")]
mod status_led;
#[cfg(feature = "usage")]
mod tap;
#[cfg(feature = "net")]
mod tcp;
#[cfg(feature = "tls")]
pub mod tls;
#[cfg(feature = "net")]
mod udp;
pub mod update;
#[cfg(feature = "usage")]
mod usage;
pub mod vitals;
#[cfg(feature = "net")]
pub mod wifi;
pub mod wifi_choice;

/// The README's examples are compiled too.
#[cfg(all(doctest, feature = "net"))]
#[doc = include_str!("../README.md")]
struct Readme;

/// The core, for firmware that needs exactly the version that the driver uses.
pub use agent_core as core;
#[cfg(feature = "net")]
pub use agent_core::agent::{Endpoint, FindError};
#[cfg(feature = "net")]
pub use clock::now;
#[cfg(feature = "net")]
pub use driver::{Answer, Buffers, Host, NetworkEvent, OUTPUT, SOCKETS, Text, run};
#[cfg(feature = "net")]
pub use event_queue::{EventKind, EventQueue, Listen, QueuedEvent};
#[cfg(feature = "net")]
pub use guard::{Guard, Watchdog};
#[cfg(feature = "net")]
pub use link::{Counters, Handle, Link};
#[cfg(feature = "net")]
pub use liveness::Liveness;
#[cfg(feature = "defmt")]
#[doc(hidden)]
pub use logger::Stream as LogStream; // for `log_ring!`
#[cfg(feature = "net")]
pub use pace::Paced;
#[cfg(feature = "net")]
pub use place::{Board, Place, Runner, StartError, init_in_place, resume, start};
#[cfg(all(feature = "net", feature = "channel"))]
pub use place::{resume_remote, start_remote};
#[cfg(feature = "net")]
pub use probe::{Answering, Limits, Probe, Probes, Range, report_every};
#[cfg(all(feature = "net", feature = "hal"))]
pub use probe::{Level, report_level};
#[cfg(all(feature = "net", feature = "channel"))]
pub use remote::{REMOTE_SOCKETS, RemoteBuffers};
#[cfg(feature = "tls")]
pub use secure::Secure;
#[cfg(feature = "net")]
pub use sizes::NEIGHBOURS;
#[cfg(feature = "net")]
pub use status_led::StatusLed;
#[cfg(feature = "usage")]
pub use tap::{Tap, Tapped};
#[cfg(feature = "usage")]
pub use usage::Usage;

// Old names.
#[cfg(feature = "net")]
pub use self::{Liveness as Pulse, StatusLed as Sign, old_names::settle};
#[cfg(feature = "net")]
#[doc(hidden)]
pub use event_queue::{EventKind as What, EventQueue as News, QueuedEvent as Item};
#[cfg(feature = "persist")]
#[doc(hidden)]
pub use persist as keep;
