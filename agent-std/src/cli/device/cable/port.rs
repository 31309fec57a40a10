//! The serial connection to a board that waits for settings. `agent_embedded::serial` documents the protocol.

use std::{
    fs::File,
    io::{self, Read, Write},
    time::{Duration, Instant},
};

use agent_base::{os, text::hex};
use agent_embedded::serial::{COMMAND, PROTOCOL, REFUSED, STORED};

/// Timeout for an answer. A board identifies itself every second, and answers an image once it is written to flash.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum length of a line from a board.
const LINE: usize = 512;
/// Time between two reads of a port that returns nothing.
const PAUSE: Duration = Duration::from_millis(10);

/// A port that can be read and written.
pub trait Port: Read + Write {}
impl<T: Read + Write> Port for T {}

/// Whether the port is a Unix socket. This means that the board is emulated.
pub fn is_emulated(path: &str) -> bool {
    os::is_socket(path)
}

/// Opens a serial port at 9600 baud, or a Unix socket in its place.
///
/// # Errors
/// The system's reason, and what the user can do about it.
pub fn open(path: &str) -> Result<File, String> {
    os::open_serial_port(path).map_err(|error| format!("{error}{}", os::serial_port_advice(&error)))
}

/// Sends an image, and returns how the board identifies itself.
pub fn send(port: &mut dyn Port, image: &[u8]) -> Result<String, String> {
    let mut lines = Lines { port, waiting: Vec::new(), end: Instant::now() + ANSWER_TIMEOUT };
    let hello = format!("lictor {PROTOCOL} ");
    let board = loop {
        let line = lines.next().map_err(|error| {
            format!("no board waits for settings there: {error}. If it has settings, replace them with `device flash`")
        })?;
        // Some boards write log messages to the same line.
        if let Some((_, board)) = line.split_once(&hello) {
            // These are the board's type, version and ID. Its current error may follow.
            break board.splitn(4, ' ').take(3).collect::<Vec<_>>().join(" ");
        }
        if line.starts_with("lictor ") {
            return Err(format!("the board speaks another version of the protocol: {line}"));
        }
    };
    let command = format!("{COMMAND}{}\n", hex(image));
    lines.port.write_all(command.as_bytes()).map_err(|error| error.to_string())?;
    lines.end = Instant::now() + ANSWER_TIMEOUT;
    loop {
        let line = lines.next().map_err(|error| format!("{board} does not answer: {error}"))?;
        if line.ends_with(STORED) {
            return Ok(board);
        }
        if let Some((_, why)) = line.split_once(REFUSED) {
            return Err(format!("{board} refused the settings: {why}"));
        }
    }
}

struct Lines<'a> {
    port: &'a mut dyn Port,
    waiting: Vec<u8>,
    end: Instant,
}

impl Lines<'_> {
    fn next(&mut self) -> io::Result<String> {
        loop {
            if let Some(end) = self.waiting.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.waiting.drain(..=end).collect();
                return Ok(String::from_utf8_lossy(&line).trim_end().to_owned());
            }
            if Instant::now() >= self.end {
                return Err(io::ErrorKind::TimedOut.into());
            }
            // A board does not send lines that are this long. The bytes come from another device, so drop them.
            if self.waiting.len() > LINE {
                self.waiting.clear();
            }
            let mut bytes = [0; 128];
            match self.port.read(&mut bytes) {
                // Nothing has arrived. Pause, because a read of a closed port returns at once.
                Ok(0) => std::thread::sleep(PAUSE),
                Ok(len) => self.waiting.extend_from_slice(&bytes[..len]),
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut | io::ErrorKind::Interrupted
                    ) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A board that sends its lines one after the other, and records what it receives.
    struct Board {
        says: io::Cursor<Vec<u8>>,
        told: Vec<u8>,
    }

    impl Read for Board {
        fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
            match self.says.read(out)? {
                0 => Err(io::ErrorKind::UnexpectedEof.into()),
                len => Ok(len),
            }
        }
    }

    impl Write for Board {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.told.write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn send_to(says: &str) -> (Result<String, String>, String) {
        let mut board = Board { says: io::Cursor::new(says.into()), told: Vec::new() };
        let sent = send(&mut board, &[0xab, 1]);
        (sent, String::from_utf8(board.told).unwrap())
    }

    #[test]
    fn the_image_is_sent_after_the_board_has_identified_itself() {
        let (sent, told) =
            send_to("noise\nlictor 1 kind 0.1.0 0200 it is blank\nlictor 1 kind 0.1.0 0200 it is blank\nstored\n");
        assert_eq!((sent, told.as_str()), (Ok("kind 0.1.0 0200".to_owned()), "settings ab01\n"));
        let (sent, _) = send_to("lictor 1 kind 0.1.0 0200 blank\r\nrefused damaged\r\n");
        assert_eq!(sent, Err("kind 0.1.0 0200 refused the settings: damaged".to_owned()));
    }

    #[test]
    fn nothing_is_sent_unless_a_board_answers() {
        for says in ["", "hello\n", "lictor 2 kind\n"] {
            let (sent, told) = send_to(says);
            assert!(sent.is_err() && told.is_empty(), "{sent:?}");
        }
    }
}
