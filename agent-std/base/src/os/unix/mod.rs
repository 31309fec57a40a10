//! Linux, macOS and other Unix systems.

pub mod command_signals;
mod interfaces;
mod programs;
mod reply_socket;
mod running_program;
mod socket_file;
mod syslog;
mod systemd;
mod terminal;
mod users;

use std::{
    ffi::OsString,
    fs::{self, File, Metadata, OpenOptions},
    io,
    os::{
        fd::AsFd as _,
        unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _},
    },
    path::Path,
    time::Duration,
};

use rustix::{
    io::Errno,
    process::{Resource, Rlimit, getrlimit, setrlimit},
    time::{ClockId, clock_gettime},
};

pub use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
pub use tokio::{
    net::{UnixDatagram, UnixListener, UnixStream},
    signal::unix::{Signal, SignalKind, signal},
};

pub use self::{
    interfaces::{interface_addresses, interface_number, program_at},
    programs::{PipeReceiver, ProcessTree, become_program, ended_by, pipe, service_has_ended, shell},
    reply_socket::{MAX_SHARING, QueriedAddress, ReplySocket},
    running_program::RunningProgram,
    socket_file::{has_unix_sockets, listen_at},
    syslog::{SyslogSocket, has_syslog, is_too_long, local_time},
    systemd::{activated_sockets, sd_notify},
    terminal::{HiddenInput, is_socket, open_serial_port, serial_ports},
    users::{
        USER_DATA, create_private_dir, detach, hand_over, home_of, inherit_owner, is_listening, is_root, set_mode,
        set_owner, terminate,
    },
};

/// Whether a port that was just closed can only be opened again with `SO_REUSEADDR`.
pub const NEEDS_REUSE: bool = true;

/// The clock that goes on while the machine is suspended. On macOS, the monotonic one does.
#[cfg(target_os = "linux")]
const UPTIME: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const UPTIME: ClockId = ClockId::Monotonic;

/// The arguments of this process, beginning with its name.
pub fn arguments() -> impl Iterator<Item = OsString> {
    std::env::args_os()
}

/// This machine's name.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Time since some point in the past, also while the machine was suspended.
pub fn uptime() -> Duration {
    // Neither number is ever negative.
    let now = clock_gettime(UPTIME);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

/// The number of descriptors that this process may have. `None`: no limit.
pub fn descriptor_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Allows this process to have `wanted` descriptors, or as many as it can get without rights.
///
/// # Errors
/// The system's error. The limit has not changed then.
pub fn raise_descriptor_limit(wanted: u64) -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let mut wanted = limit.maximum.map_or(wanted, |most| most.min(wanted));
    while limit.current.is_some_and(|current| current < wanted) {
        match setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit }) {
            // macOS has a second limit (`kern.maxfilesperproc`), and refuses what is above it.
            Err(Errno::INVAL) => wanted /= 2,
            set => return Ok(set?),
        }
    }
    Ok(())
}

/// Whether an error says that this process or the system has no descriptor left.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    error.raw_os_error().map(Errno::from_raw_os_error).is_some_and(|error| matches!(error, Errno::MFILE | Errno::NFILE))
}

/// The bytes of a file system.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    pub all: u64,
    /// What this program can still use.
    pub free: u64,
}

impl DiskSpace {
    /// Asks for the file system that `path` is on.
    ///
    /// # Errors
    /// The system's error.
    pub fn at(path: &Path) -> io::Result<Self> {
        let disk = rustix::fs::statvfs(path)?;
        // Some file systems do not know their size.
        let free = if disk.f_blocks == 0 { u64::MAX } else { disk.f_bavail.saturating_mul(disk.f_frsize) };
        Ok(DiskSpace { all: disk.f_blocks.saturating_mul(disk.f_frsize), free })
    }
}

/// A directory that stays open, so that it can be synced when no descriptor is left.
#[derive(Debug)]
pub struct Folder(File);

impl Folder {
    /// # Errors
    /// The system's error.
    pub fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Folder)
    }

    /// Makes the names in the directory durable.
    ///
    /// # Errors
    /// The system's error.
    pub fn sync(&self) -> io::Result<()> {
        self.0.sync_all()
    }
}

/// Creates a file that no other process can open, and that disappears when it is closed.
///
/// # Errors
/// The system's error.
pub fn create_unnamed(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)?;
    fs::remove_file(path)?;
    Ok(file)
}

/// Opens a file that only its owner may read, if this creates it.
///
/// # Errors
/// The system's error.
pub fn open_private(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    options.mode(0o600).open(path)
}

/// Takes all rights to an open file from other users, also if it existed before.
///
/// # Errors
/// The system's error.
pub fn make_private(file: &File, _path: &Path) -> io::Result<()> {
    file.set_permissions(fs::Permissions::from_mode(0o600))
}

/// Has no effect: every file in the data directory has a mode of its own.
///
/// # Errors
/// None.
pub fn protect_data_dir(_path: &Path) -> io::Result<()> {
    Ok(())
}

/// The numbers of a file's device and of the file on it. Both together are different for every file.
pub fn file_id(file: &Metadata) -> Option<(u64, u64)> {
    Some((file.dev(), file.ino()))
}

/// Another handle of this process's standard output.
///
/// # Errors
/// It is not open.
pub fn standard_output() -> io::Result<File> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

/// Whether `path` is the pipe or file that standard output goes to, as `/dev/stdout` is.
pub fn is_standard_output(path: &Path) -> bool {
    let id = |found: Metadata| (!found.file_type().is_char_device()).then(|| file_id(&found));
    let output = standard_output().and_then(|output| output.metadata()).ok().and_then(id);
    output.is_some() && fs::metadata(path).ok().and_then(id) == output
}

/// Whether a lookup has failed for another reason than an unknown name, such as a DNS server that does not answer.
pub fn is_dns_failure(error: &io::Error) -> bool {
    // Of the code of `getaddrinfo`, the standard library keeps only the C library's text.
    let has_code = |code| {
        // SAFETY: `gai_strerror` returns a static string that ends with a zero.
        let text = unsafe { std::ffi::CStr::from_ptr(libc::gai_strerror(code)) };
        error.to_string().ends_with(&*text.to_string_lossy())
    };
    error.raw_os_error().is_some() || has_code(libc::EAI_AGAIN) || has_code(libc::EAI_FAIL)
}
