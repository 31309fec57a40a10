//! What all systems describe in the same way.

use std::net::IpAddr;

/// The interface can be used.
pub const UP: u8 = 1;
/// It reaches all hosts of its network at once.
pub const BROADCAST: u8 = 1 << 1;
/// It only reaches this machine.
pub const LOOPBACK: u8 = 1 << 2;
/// It only reaches one other host.
pub const POINT_TO_POINT: u8 = 1 << 3;
/// It reaches groups of hosts.
pub const MULTICAST: u8 = 1 << 4;
/// It has no link, for example because its cable is unplugged.
pub const NO_CARRIER: u8 = 1 << 5;

/// One address of a network interface. An interface with several addresses has one such value for each of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceAddress {
    /// The name of the interface.
    pub name: String,
    /// The system's number of the interface.
    pub index: u32,
    /// Some of the bits above.
    pub flags: u8,
    pub ip: IpAddr,
    /// The length of the network's prefix.
    pub prefix: u8,
}

/// The owner and the mode of socket files, as written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SocketFiles {
    /// Name or number of the user. `None` means the agent's user.
    pub user: Option<String>,
    /// Name or number of the group. `None` means the agent's group.
    pub group: Option<String>,
    /// Permissions, at most `0o777`. `None` means the process's default for new files.
    pub mode: Option<u32>,
}

/// The RAM that this process uses, in bytes. `None` means that the system does not say it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct MemoryUse {
    pub all: f64,
    /// What no file backs.
    pub private: Option<f64>,
}

/// What else this process uses. `None` means that the system does not say it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ProcessUse {
    /// Processor time in seconds, since the process started.
    pub cpu: f64,
    /// When the process started, in seconds since 1970.
    pub started: Option<f64>,
    /// The address space in bytes.
    pub virtual_memory: f64,
    /// The number of open files and connections.
    pub descriptors: Option<f64>,
}
