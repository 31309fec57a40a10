//! Consensus: commands are agreed on by a majority of servers, made durable and applied everywhere in the same order.
//!
//! The rest of the program sees [`Raft`] (a cheap handle), [`StateMachine`] (what it implements) and [`Config`]. These
//! are the parts inside:
//!
//! ```text
//! driver (thread, handle) ── node (library + apply, no I/O of its own) ── store (entries in memory)
//!    │                          │
//! transport (TCP, port 8300)    log, snapshot ── frame (checksums) ── disk (files)
//!       └──────── codec ───────────┘
//! ```
//!
//! A server whose log is too old gets a snapshot: `transport` sends it, `transport::receive` stores it, and
//! `node::ready` installs it.
//!
//! The `raft` crate makes the decisions. It uses no clock, thread, socket or file, so that `sim` can replay whole
//! clusters from a seed. An advisory about its protobuf parser is open (RUSTSEC-2024-0437), so the parser never gets
//! a byte from a peer or a disk: see `codec`. The crate's feature `protobuf-codec` builds with the `protoc` that it
//! ships (Linux on x86-64 and aarch64), while its feature `prost-codec` needs an installed one.
//!
//! # Why our own log
//! In each measurement, 500 entries of 300 bytes were written and synced one after the other, on the same busy disk
//! (release build, ext4, one run each):
//!
//! | | syncs per entry | bytes passed to the system per entry | median | 99 % |
//! |---|---|---|---|---|
//! | this log, through a whole single-server cluster | 1 | about 330 | 1.7–3.4 ms | 9.0 ms |
//! | fjall 3.1 (journal) | 1 | 362 | 0.3–2.7 ms | 8.5–10.7 ms |
//! | redb 4.6 (B-tree) | 1 | 24,809 | 0.5–3.3 ms | 12.4–13.9 ms |
//!
//! The times depend on other load on the disk more than on the library, but bytes and syncs do not. 64 concurrent
//! writers share syncs (about 27 entries each) and reach 20,000–24,000 commands a second. Our own log costs no more
//! than the best of these libraries, and it can say which byte is damaged.
mod codec;
mod config;
mod disk;
mod disk_full;
mod driver;
mod frame;
mod log;
mod log_lines;
mod memory;
mod node;
mod owner;
pub mod peers;
mod recovery;
mod reserve;
mod servers;
mod snapshot;
mod store;
mod transport;

pub use config::Config;
pub use disk::{Directory, Disk};
pub use driver::{Leadership, OpenError, Raft};
pub use memory::Memory;
pub use node::{CommandAnswer, ProposeError, RestoreError, Role, StateMachine, Status, UnknownCommand};
pub use owner::Owner;
pub use recovery::{ReadOnly, RecoveredData, Survivor, SurvivorError};
pub use servers::{Server, Servers, Suffrage};
pub use snapshot::SnapshotSource;

#[cfg(test)]
mod faulty_disk;
#[cfg(test)]
mod sim;
#[cfg(test)]
mod tests;
