//! What differs between operating systems. The rest of the program does not ask which one it runs on.
//!
//! `unix` is for Linux and macOS, and `windows` has the same names. What a system lacks has no effect there, or fails
//! with a text that says so. Linux describes itself and its processes in files (`linux`). The others need libraries for
//! that (`other`), with the same names again.

mod addresses;
mod advice;
mod disk_errors;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod other;
#[cfg(any(windows, test))]
mod powershell;
mod resolver;
mod types;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

pub use addresses::{main_address, network_addresses};
pub use advice::{how_to_get_qemu, port_advice, serial_port_advice};
pub use disk_errors::is_disk_failure;
#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(not(target_os = "linux"))]
pub use other::*;
pub use resolver::{NEEDS_BUILTIN_RESOLVER, RESOLV_CONF, hosts_file};
pub use types::{
    BROADCAST, InterfaceAddress, LOOPBACK, MULTICAST, MemoryUse, NO_CARRIER, POINT_TO_POINT, ProcessUse, SocketFiles,
    UP,
};
#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;
