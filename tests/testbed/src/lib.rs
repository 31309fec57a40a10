//! Starts agents and emulated boards, for the cross-crate tests and for the demo. Keep it small: the demo waits for it
//! to compile.
//!
//! ```text
//! board_log     the log of an emulated board, as text
//! cli           runs commands, and checks what they print
//! clock         sets the wall clock of a process
//! cluster       the builder of a test's cluster, with its agents, boards and faults
//! disk          a small file system that a test can fill
//! dns           sends a DNS query to an agent
//! esp32         the ESP32-C3, emulated by Unicorn
//! ether         an Ethernet switch for emulated boards, which can lose and delay frames
//! firmware      builds the firmware of boards
//! gateway       a router from that switch to the agents on loopback, with DHCP
//! http          an agent's HTTP API as JSON
//! names         sets the addresses of a host name for a process
//! npm           packages from npm that only tests use
//! nucleo        the Nucleo-H743ZI, emulated by Renode
//! peers         finds the programs of the real agents
//! pico          the W5500-EVB-Pico, emulated by rp2040js
//! ports         free loopback addresses and ports
//! preload       a library that replaces functions of libc in a process
//! process       a running program, with its log and signals
//! proxy         a network between agents that can be cut, without privileges
//! qemu          the boards that QEMU emulates
//! receiver      an HTTP server that takes alerts
//! releases      the owner of a key for updates of boards
//! skip          tests and steps that cannot run on this machine
//! subject       finds our own program, and says which agent a scenario tests
//! wait          waits for a condition, with a time limit
//! xtask         runs tasks of `cargo xtask` that build something
//! ```

pub mod board_log;
pub mod cli;
pub mod clock;
pub mod cluster;
pub mod disk;
pub mod dns;
pub mod esp32;
pub mod ether;
pub mod firmware;
pub mod gateway;
pub mod http;
pub mod names;
pub mod npm;
pub mod nucleo;
pub mod peers;
pub mod pico;
pub mod ports;
pub mod preload;
pub mod process;
pub mod proxy;
pub mod qemu;
pub mod receiver;
pub mod releases;
pub mod skip;
pub mod subject;
pub mod wait;
pub mod xtask;

use std::error::Error;

/// Errors of the harness end a test, so there is only one kind.
pub type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;
