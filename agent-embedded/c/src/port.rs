//! Safe forms of the functions in `include/lictor_port.h`.

use core::{
    ffi::{CStr, c_char, c_int},
    net::SocketAddrV4,
};

use agent_core::{
    net::{self, IpAddr, Ipv4Addr, SocketAddr},
    time::Instant,
};
use agent_embedded::resolver::NameServers;

use crate::error::{Error, Result};

pub const READ: c_int = 1;
pub const WRITE: c_int = 2;

/// `lictor_address`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct Address {
    pub ip: [u8; 4],
    pub port: u16,
}

impl From<SocketAddrV4> for Address {
    fn from(address: SocketAddrV4) -> Self {
        Address { ip: address.ip().octets(), port: address.port() }
    }
}

impl Address {
    fn of(address: SocketAddr) -> Option<Self> {
        net::v4(address.ip()).map(|ip| Address { ip: ip.octets(), port: address.port() })
    }

    fn for_core(self) -> SocketAddr {
        SocketAddr::new(IpAddr::V4(self.ip.into()), self.port)
    }
}

/// `lictor_interest`.
#[repr(C)]
pub struct Interest {
    socket: c_int,
    wants: c_int,
}

unsafe extern "C" {
    pub safe fn lictor_port_millis() -> u32;
    fn lictor_port_random(bytes: *mut u8, size: usize) -> c_int;
    safe fn lictor_port_address(ip: &mut [u8; 4]) -> c_int;
    pub safe fn lictor_port_lock();
    pub safe fn lictor_port_unlock();
    fn lictor_port_log(level: c_int, line: *const c_char);
    pub safe fn lictor_port_panic();
    safe fn lictor_port_bind(own: &Address) -> c_int;
    fn lictor_port_send_to(socket: c_int, bytes: *const u8, size: usize, to: &Address) -> c_int;
    fn lictor_port_receive_from(socket: c_int, bytes: *mut u8, size: usize, from: &mut Address) -> c_int;
    safe fn lictor_port_listen(own: &Address) -> c_int;
    safe fn lictor_port_accept(socket: c_int, from: &mut Address) -> c_int;
    safe fn lictor_port_connect(to: &Address) -> c_int;
    safe fn lictor_port_connected(socket: c_int) -> c_int;
    fn lictor_port_send(socket: c_int, bytes: *const u8, size: usize) -> c_int;
    fn lictor_port_receive(socket: c_int, bytes: *mut u8, size: usize) -> c_int;
    safe fn lictor_port_close(socket: c_int);
    fn lictor_port_resolve(name: *const c_char, ip: &mut [u8; 4]) -> c_int;
    fn lictor_port_wait(list: *const Interest, count: usize, ms: c_int);
}

/// The functions that a port may leave out.
#[repr(C)]
struct Optional {
    link: Option<extern "C" fn() -> c_int>,
    name_servers: Option<extern "C" fn(&mut NameServers) -> c_int>,
    renew: Option<extern "C" fn()>,
}

// Stable Rust has no weak references. The linker writes a zero for each function that the firmware lacks.
macro_rules! optional_functions {
    ($section:literal) => {
        core::arch::global_asm!(
            concat!(".pushsection ", $section),
            ".weak lictor_port_link, lictor_port_name_servers, lictor_port_renew",
            ".globl OPTIONAL_FUNCTIONS",
            ".hidden OPTIONAL_FUNCTIONS",
            ".balign {align}",
            "OPTIONAL_FUNCTIONS: .dc.a lictor_port_link, lictor_port_name_servers, lictor_port_renew",
            ".popsection",
            align = const align_of::<Optional>(),
        );
    };
}
#[cfg(target_os = "none")]
optional_functions!(".rodata.optional_functions, \"a\"");
// The loader of an operating system has to write the addresses.
#[cfg(not(target_os = "none"))]
optional_functions!(".data.rel.ro.optional_functions, \"aw\"");

unsafe extern "C" {
    safe static OPTIONAL_FUNCTIONS: Optional;
}

/// A number of bytes, or why there is none: [`Error::Again`], [`Error::Refused`] or [`Error::System`].
fn result(code: c_int) -> Result<usize> {
    match code {
        0.. => Ok(code as usize),
        _ if code == Error::Again as c_int => Err(Error::Again),
        _ if code == Error::Refused as c_int => Err(Error::Refused),
        _ => Err(Error::System),
    }
}

/// A socket of the port. Dropping it closes it.
pub struct Socket(c_int);

impl Drop for Socket {
    fn drop(&mut self) {
        lictor_port_close(self.0);
    }
}

impl Socket {
    fn new(code: c_int) -> Option<Self> {
        if code >= 0 { Some(Socket(code)) } else { None }
    }

    pub fn bind(own: Address) -> Option<Self> {
        Self::new(lictor_port_bind(&own))
    }

    pub fn listen(own: Address) -> Option<Self> {
        Self::new(lictor_port_listen(&own))
    }

    pub fn connect(to: SocketAddr) -> Option<Self> {
        Self::new(lictor_port_connect(&Address::of(to)?))
    }

    pub fn accept(&self) -> Option<(Self, SocketAddr)> {
        let mut from = Address::default();
        Some((Self::new(lictor_port_accept(self.0, &mut from))?, from.for_core()))
    }

    pub fn connected(&self) -> Result<()> {
        result(lictor_port_connected(self.0)).map(drop)
    }

    /// Gossip expects that datagrams get lost, so there is no result.
    pub fn send_to(&self, bytes: &[u8], to: SocketAddr) {
        if let Some(to) = Address::of(to) {
            // SAFETY: the pointer comes with the length of its slice, and the port does not keep it.
            unsafe { lictor_port_send_to(self.0, bytes.as_ptr(), bytes.len(), &to) };
        }
    }

    pub fn receive_from(&self, room: &mut [u8]) -> Option<(usize, SocketAddr)> {
        let mut from = Address::default();
        // SAFETY: as in `send_to`.
        let len = result(unsafe { lictor_port_receive_from(self.0, room.as_mut_ptr(), room.len(), &mut from) }).ok()?;
        Some((len.min(room.len()), from.for_core()))
    }

    pub fn send(&self, bytes: &[u8]) -> Result<usize> {
        // SAFETY: as in `send_to`.
        result(unsafe { lictor_port_send(self.0, bytes.as_ptr(), bytes.len()) }).map(|len| len.min(bytes.len()))
    }

    pub fn receive(&self, room: &mut [u8]) -> Result<usize> {
        // SAFETY: as in `send_to`.
        result(unsafe { lictor_port_receive(self.0, room.as_mut_ptr(), room.len()) }).map(|len| len.min(room.len()))
    }

    pub fn interest(&self, wants: c_int) -> Interest {
        Interest { socket: self.0, wants }
    }
}

/// The time since the start, from the port's milliseconds. They wrap around after 49 days.
pub struct Clock {
    last: u32,
    millis: u64,
}

impl Clock {
    pub fn start() -> Self {
        Clock { last: lictor_port_millis(), millis: 0 }
    }

    #[inline(never)] // a call takes less code
    pub fn now(&mut self) -> Instant {
        let read = lictor_port_millis();
        self.millis += u64::from(read.wrapping_sub(self.last));
        self.last = read;
        Instant::from_micros(self.millis * 1000)
    }
}

pub fn wait(list: &[Interest], ms: c_int) {
    // SAFETY: as in `Socket::send_to`.
    unsafe { lictor_port_wait(list.as_ptr(), list.len(), ms) }
}

pub fn entropy() -> Option<[u8; 32]> {
    let mut bytes = [0; 32];
    // SAFETY: as in `Socket::send_to`.
    (unsafe { lictor_port_random(bytes.as_mut_ptr(), bytes.len()) } == 0).then_some(bytes)
}

pub fn address() -> Option<Ipv4Addr> {
    let mut ip = [0; 4];
    (lictor_port_address(&mut ip) == 0 && ip != [0; 4]).then(|| ip.into())
}

/// `lowest` chooses among several addresses.
pub fn resolve(name: &CStr, lowest: Ipv4Addr) -> Result<Ipv4Addr> {
    let mut ip = lowest.octets();
    // SAFETY: the name ends with a zero, and the port does not keep it.
    result(unsafe { lictor_port_resolve(name.as_ptr(), &mut ip) }).map(|_| ip.into())
}

/// It is `true` if the port does not know.
pub fn has_link() -> bool {
    OPTIONAL_FUNCTIONS.link.is_none_or(|link| link() == 0)
}

/// `None`: the port looks up names itself.
pub fn name_servers() -> Option<NameServers> {
    let mut servers = NameServers::NONE;
    (OPTIONAL_FUNCTIONS.name_servers?(&mut servers) == 0).then_some(servers)
}

pub fn renew_lease() {
    if let Some(renew) = OPTIONAL_FUNCTIONS.renew {
        renew();
    }
}

pub fn log(level: c_int, line: &CStr) {
    // SAFETY: as in `resolve`.
    unsafe { lictor_port_log(level, line.as_ptr()) }
}
