//! Windows. Files have no mode there: who can read them depends on their directory, apart from those in `rights.rs`.

pub mod command_signals;
mod file_traits;
mod interfaces;
mod programs;
mod reply_socket;
mod rights;
mod service;
mod signals;
mod syslog;
mod systemd;
mod terminal;
mod unix_sockets;
mod users;

use std::{
    ffi::{OsStr, OsString},
    fs::{File, Metadata, OpenOptions},
    io,
    os::windows::{ffi::OsStrExt as _, fs::OpenOptionsExt as _, io::AsHandle as _},
    path::Path,
    ptr,
    sync::OnceLock,
    time::{Duration, Instant},
};

use windows_sys::Win32::{
    Foundation::ERROR_TOO_MANY_OPEN_FILES,
    Storage::FileSystem::{FILE_FLAG_DELETE_ON_CLOSE, GetDiskFreeSpaceExW},
    System::SystemInformation::{ComputerNamePhysicalDnsHostname, GetComputerNameExW},
};

use crate::os::powershell::joined;

pub use self::{
    file_traits::{DirBuilderExt, FileExt, OpenOptionsExt},
    interfaces::{interface_addresses, interface_number, program_at},
    programs::{PipeReceiver, ProcessTree, RunningProgram, become_program, ended_by, pipe, shell},
    reply_socket::{MAX_SHARING, QueriedAddress, ReplySocket},
    rights::{make_private, open_private, protect_data_dir},
    service::service_has_ended,
    signals::{Signal, SignalKind, signal},
    syslog::{SyslogSocket, has_syslog, is_too_long, local_time},
    systemd::{activated_sockets, sd_notify},
    terminal::{HiddenInput, is_socket, open_serial_port, serial_ports},
    unix_sockets::{UnixDatagram, UnixListener, UnixStream, has_unix_sockets, listen_at},
    users::{
        USER_DATA, create_private_dir, detach, hand_over, home_of, inherit_owner, is_listening, is_root, set_mode,
        set_owner, terminate,
    },
};

/// A port that was just closed can be opened again at once. `SO_REUSEADDR` would let another program take over one that
/// is in use.
pub const NEEDS_REUSE: bool = false;

/// Whether a call of the system has worked. Most of them return 0 if not.
fn worked(result: i32) -> io::Result<()> {
    if result == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// A text as the system's calls want it.
fn wide(text: impl AsRef<OsStr>) -> Vec<u16> {
    text.as_ref().encode_wide().chain([0]).collect()
}

/// The arguments of this process, beginning with its name.
pub fn arguments() -> impl Iterator<Item = OsString> {
    joined(std::env::args_os()).into_iter()
}

/// This machine's name.
pub fn host_name() -> String {
    let mut name = [0; 256];
    let mut len = name.len() as u32;
    // SAFETY: the system writes at most `len` units to `name`, and then their number to `len`.
    let done = unsafe { GetComputerNameExW(ComputerNamePhysicalDnsHostname, name.as_mut_ptr(), &raw mut len) };
    worked(done).map(|()| String::from_utf16_lossy(&name[..len as usize])).unwrap_or_default()
}

/// Time since some point in the past, also while the machine was suspended.
pub fn uptime() -> Duration {
    static START: OnceLock<Instant> = OnceLock::new();
    START.get_or_init(Instant::now).elapsed()
}

/// Windows has no limit that a process could change.
pub fn descriptor_limit() -> Option<u64> {
    None
}

/// Has no effect, see [`descriptor_limit`].
///
/// # Errors
/// None.
pub fn raise_descriptor_limit(_wanted: u64) -> io::Result<()> {
    Ok(())
}

/// Whether an error says that this process can open no further file.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    error.raw_os_error() == Some(ERROR_TOO_MANY_OPEN_FILES as i32)
}

/// The bytes of a disk.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    pub all: u64,
    /// What this program can still use.
    pub free: u64,
}

impl DiskSpace {
    /// Asks for the disk that the directory `path` is on.
    ///
    /// # Errors
    /// The system's error.
    pub fn at(path: &Path) -> io::Result<Self> {
        let path = wide(path);
        let mut space = DiskSpace { all: 0, free: 0 };
        // SAFETY: the path ends with 0, and the system writes only to the two numbers.
        worked(unsafe {
            GetDiskFreeSpaceExW(path.as_ptr(), &raw mut space.free, &raw mut space.all, ptr::null_mut())
        })?;
        Ok(space)
    }
}

/// A directory. Windows cannot sync one. NTFS keeps a journal of the names in it.
#[derive(Debug)]
pub struct Folder(());

impl Folder {
    /// # Errors
    /// The system's error.
    pub fn open(path: &Path) -> io::Result<Self> {
        path.metadata().map(|_| Folder(()))
    }

    /// Has no effect.
    ///
    /// # Errors
    /// None.
    pub fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

/// Creates a file that disappears when it is closed.
///
/// # Errors
/// The system's error.
pub fn create_unnamed(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create_new(true).custom_flags(FILE_FLAG_DELETE_ON_CLOSE).open(path)
}

/// Windows does not say which file this is without opening it.
pub fn file_id(_file: &Metadata) -> Option<(u64, u64)> {
    None
}

/// Another handle of this process's standard output.
///
/// # Errors
/// It is not open.
pub fn standard_output() -> io::Result<File> {
    io::stdout().as_handle().try_clone_to_owned().map(File::from)
}

/// Standard output has no path here.
pub fn is_standard_output(_path: &Path) -> bool {
    false
}

/// Whether a lookup has failed for another reason than an unknown name, such as a DNS server that does not answer.
pub fn is_dns_failure(error: &io::Error) -> bool {
    const WSAHOST_NOT_FOUND: i32 = 11001;
    const WSANO_DATA: i32 = 11004;
    !matches!(error.raw_os_error(), None | Some(WSAHOST_NOT_FOUND | WSANO_DATA))
}
