//! The connection to syslog, and its time.

use std::{
    io::{self, Write as _},
    mem::MaybeUninit,
    os::unix::net::{UnixDatagram, UnixStream},
    path::Path,
    time::SystemTime,
};

use rustix::io::Errno;

use crate::time::unix;

/// Whether this system has syslog.
///
/// # Errors
/// Never on this system.
pub fn has_syslog() -> Result<(), String> {
    Ok(())
}

/// A connection to syslog.
pub enum SyslogSocket {
    Datagram(UnixDatagram),
    Stream(UnixStream),
}

impl SyslogSocket {
    /// Connects to the first of these sockets that works.
    ///
    /// # Errors
    /// The reason for the first one that exists.
    pub fn connect(sockets: &[&str]) -> io::Result<Self> {
        let datagram = UnixDatagram::unbound()?;
        let mut why = None;
        for path in sockets {
            let connected = match datagram.connect(path) {
                Ok(()) => return Ok(SyslogSocket::Datagram(datagram)),
                // The socket is of the other type.
                Err(error) if Errno::from_io_error(&error) == Some(Errno::PROTOTYPE) => UnixStream::connect(path),
                Err(error) => Err(error),
            };
            match connected {
                Ok(stream) => return Ok(SyslogSocket::Stream(stream)),
                // A socket that exists and refuses the connection explains more than a missing one.
                Err(error) if Path::new(path).exists() => why = why.or_else(|| Some(format!("{path}: {error}"))),
                Err(_) => {}
            }
        }
        Err(io::Error::other(why.unwrap_or_else(|| format!("none of {} is there", sockets.join(", ")))))
    }

    /// Sends one line.
    ///
    /// # Errors
    /// The system's error. See also [`is_too_long`].
    pub fn send(&mut self, line: &[u8]) -> io::Result<()> {
        match self {
            SyslogSocket::Datagram(socket) => socket.send(line).map(drop),
            SyslogSocket::Stream(socket) => socket.write_all(line),
        }
    }
}

/// Whether an error says that a datagram is too long.
pub fn is_too_long(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::MSGSIZE)
}

/// `Nov 22 09:19:06`, in the machine's time zone as syslog expects it.
pub fn local_time(time: SystemTime) -> String {
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let seconds = unix(time).as_secs() as _;
    let mut fields = MaybeUninit::<libc::tm>::zeroed();
    // SAFETY: zeroes are a valid `tm`, which has numbers and a pointer that is not followed. Both pointers live until
    // the call returns. The call reads the environment, which this program never changes.
    let now = unsafe {
        libc::localtime_r(&raw const seconds, fields.as_mut_ptr());
        fields.assume_init()
    };
    let month = usize::try_from(now.tm_mon).ok().and_then(|month| MONTHS.get(month)).unwrap_or(&MONTHS[0]);
    format!("{month} {:2} {:02}:{:02}:{:02}", now.tm_mday, now.tm_hour, now.tm_min, now.tm_sec)
}
