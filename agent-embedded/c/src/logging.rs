//! Log lines. Errors and warnings are joined from parts, because formatting would take several KB of flash.

use core::ffi::c_int;

use agent_core::{
    agent::{ClusterProblem, Event},
    wire::rpc::Text,
};
use heapless::Vec;

use crate::{control, port};

/// Logs an error, also without the feature `log`.
pub fn error(parts: &[&str]) {
    write(1, parts);
}

/// Logs a warning, also without the feature `log`.
pub fn warn(parts: &[&str]) {
    write(2, parts);
}

/// Logs information, also without the feature `log`.
pub fn info(parts: &[&str]) {
    write(3, parts);
}

/// A number as a part of a line.
pub fn number(value: usize) -> Text<20> {
    let mut text = Text::EMPTY;
    text.push_number(value as u64);
    text
}

/// Logs those events that the core does not log itself.
pub fn event(event: &Event<'_>) {
    match event {
        Event::Member(event) if cfg!(feature = "log") => {
            write(3, &["member ", event.member.name, " ", event.member.status.as_str()]);
        }
        Event::Trouble(ClusterProblem::SameId { holder, name, .. }) => {
            error(&[holder.name, " and ", name, " have the same node ID"]);
        }
        Event::Trouble(ClusterProblem::NameLost { own, .. }) => {
            error(&["another member had the name ", own.name, " first: give this device another name"]);
        }
        Event::Trouble(ClusterProblem::IdTaken { .. }) => {
            error(&["another member has the node ID of this device: give it another mac or name"]);
        }
        _ => {}
    }
}

#[inline(never)] // keeps the line off the caller's stack
fn write(level: c_int, parts: &[&str]) {
    let mut line = Line(Vec::new());
    parts.iter().for_each(|part| line.push(part));
    line.log(level);
}

/// A line, whose end is cut off if it is too long.
struct Line(Vec<u8, 200>);

impl Line {
    /// Names from other members must not end the line, or control a terminal.
    fn push(&mut self, text: &str) {
        let room = self.0.capacity() - 1 - self.0.len();
        for byte in text.bytes().take(text.floor_char_boundary(room)) {
            // There is room.
            let _ = self.0.push(if byte.is_ascii_control() { b'?' } else { byte });
        }
    }

    fn log(&mut self, level: c_int) {
        control::keep(level, &self.0);
        // `push` has left room.
        if self.0.push(0).is_ok() {
            // SAFETY: the line ends with a zero.
            port::log(level, unsafe { core::ffi::CStr::from_ptr(self.0.as_ptr().cast()) });
        }
    }
}

/// Passes the lines of the core to the port.
#[cfg(feature = "log")]
pub mod facade {
    use core::{
        fmt::Write,
        sync::atomic::{AtomicU32, Ordering::Relaxed},
    };

    use agent_core::wire::crc;

    use super::{Line, Vec, c_int, port};

    /// Milliseconds after which an error that lasts is logged again.
    const REMINDER: u32 = 60 * 60 * 1000;

    /// The checksums of the latest errors, the newest first. A remote board has one for each of its four addresses.
    static ERRORS: [AtomicU32; 4] = [const { AtomicU32::new(0) }; _];
    /// When [`ERRORS`] was emptied, by the port's clock.
    static EMPTIED_AT: AtomicU32 = AtomicU32::new(0);

    /// Whether a line only repeats an error, as a board without a link does every few seconds. That would push all other lines
    /// out of the ring. An info line, such as that of a new connection, means that the errors are over.
    fn is_repeated(level: log::Level, line: &Line) -> bool {
        let now = port::lictor_port_millis();
        if level == log::Level::Info || now.wrapping_sub(EMPTIED_AT.load(Relaxed)) >= REMINDER {
            ERRORS.iter().for_each(|known| known.store(0, Relaxed));
            EMPTIED_AT.store(now, Relaxed);
        }
        if level != log::Level::Error {
            return false;
        }
        let mut sum = crc::checksum(&line.0);
        if ERRORS.iter().any(|known| known.load(Relaxed) == sum) {
            return true;
        }
        for place in &ERRORS {
            let older = place.load(Relaxed);
            place.store(sum, Relaxed);
            sum = older;
        }
        false
    }

    /// # Safety
    /// No other task uses the facade at the same time. Processors without atomic instructions have no safe form.
    pub unsafe fn install() {
        ERRORS.iter().for_each(|known| known.store(0, Relaxed));
        // SAFETY: the caller's promise.
        unsafe {
            if log::set_logger_racy(&Logger).is_ok() {
                log::set_max_level_racy(log::LevelFilter::Info);
            }
        }
    }

    struct Logger;

    impl log::Log for Logger {
        fn enabled(&self, _: &log::Metadata<'_>) -> bool {
            true
        }

        fn log(&self, record: &log::Record<'_>) {
            let mut line = Line(Vec::new());
            // A line never refuses text.
            let _ = line.write_fmt(*record.args());
            if !is_repeated(record.level(), &line) {
                line.log(record.level() as c_int);
            }
        }

        fn flush(&self) {}
    }

    impl Write for Line {
        fn write_str(&mut self, text: &str) -> core::fmt::Result {
            self.push(text);
            Ok(())
        }
    }
}
