//! What a board reports about itself in the catalog, for `lictor device list`.
//!
//! Values that do not change while it runs are node metadata ([`BOARD`], [`FIRMWARE`]). Values that change are in the
//! output of the check with the id [`CHECK`], as `name=value` pairs with spaces between them. They are not tags,
//! because gossip sends tags to every member of the cluster.
//!
//! The uptime is rounded, and more coarsely the longer it is. An output that has not changed costs the servers nothing,
//! so a board that has run for weeks writes to the catalog once a day. The traffic of the last hour is rounded for the
//! same reason, and so are the [`vitals`].

use agent_core::{
    agent::Agent,
    config::Traffic,
    time::{Duration, Instant},
    wire::rpc::Text,
};
use heapless::{CapacityError, string::StringView};

use crate::vitals;

/// Node metadata: the kind of board.
pub const BOARD: &str = "board";
/// Node metadata: the firmware's version.
pub const FIRMWARE: &str = "firmware";
/// Id of the check whose output [`Report::write`] writes.
pub const CHECK: &str = "board";
/// Bytes of [`Report::with_vitals`]. The agent cuts an output that is longer than its check's share of the memory `text`.
pub const MAX_OUTPUT: usize = 128;

/// Keeps vitals that always vary from causing traffic, for a board with `low_bandwidth`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sparing {
    paused_until: Instant,
}

impl Sparing {
    /// Least time between two changes of only the vitals. Each takes about 0.5 % of a remote board's daily traffic.
    pub const PAUSE: Duration = Duration::from_secs(2 * 3600);

    /// Returns the `next` output of [`Report::with_vitals`], or the check's `last` one if the change can wait.
    pub fn choose(&mut self, now: Instant, last: &str, next: Text<MAX_OUTPUT>) -> Text<MAX_OUTPUT> {
        if now >= self.paused_until {
            self.paused_until = now + Self::PAUSE;
        } else if !last.is_empty() && !differs_before_vitals(last, next.as_str()) {
            return Text::new(last);
        }
        next
    }
}

/// Whether two outputs differ in their first two values, which are the reason of the start and the uptime.
pub fn differs_before_vitals(last: &str, next: &str) -> bool {
    let mut values = 0;
    for (old, new) in last.bytes().zip(next.bytes()) {
        if old != new {
            return true;
        }
        values += u8::from(new == b'=');
        if values == 2 && new == b' ' {
            break;
        }
    }
    false
}

/// Why a board started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    /// The power was switched on.
    PowerOn,
    /// The reset pin, e.g. by a button.
    Pin,
    /// The supply voltage dropped for a moment.
    BrownOut,
    /// The watchdog, because the program hung.
    Watchdog,
    /// The program itself, because of new settings or a panic.
    Software,
    /// The chip does not say.
    Unknown,
}

impl Reset {
    /// The word in the output.
    pub const fn as_str(self) -> &'static str {
        match self {
            Reset::PowerOn => "power-on",
            Reset::Pin => "pin",
            Reset::BrownOut => "brown-out",
            Reset::Watchdog => "watchdog",
            Reset::Software => "software",
            Reset::Unknown => "unknown",
        }
    }
}

/// Why a board started, as the history of its node shows it. A planned start never counts as a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartReason<'a> {
    /// What the chip says, if the firmware knows nothing more.
    Reset(Reset),
    /// A panic at this place, such as `udp.rs:212`. It is empty if the firmware does not know it.
    Panic(&'a str),
    /// Planned: `lictor device restart`.
    Requested,
    /// Planned: an OTA update, a rollback by order, or new settings.
    Update,
}

impl StartReason<'_> {
    /// Adds this reason to the start that `agent` [reports](Agent::report_start).
    pub fn report(self, agent: &mut Agent<'_>) {
        match self {
            StartReason::Reset(reset) => agent.set_start_reason(&[reset.as_str()]),
            StartReason::Panic(place) => agent.set_start_reason(&["panic", place]),
            StartReason::Requested => agent.set_start_reason(&["requested"]),
            StartReason::Update => agent.set_start_reason(&["update"]),
        }
    }
}

/// The content of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// Why the board started last.
    pub reset: Reset,
    /// Time since that start.
    pub uptime: Duration,
    /// Number of records that were written to flash since then. `None` if the board saves nothing.
    pub writes: Option<u32>,
    /// Strength of the radio's signal in dBm, on boards with one.
    pub rssi: Option<i8>,
    /// The traffic of the last whole hour.
    pub hour: Option<Traffic>,
}

impl Report {
    /// Appends the output, e.g. `reset=power-on uptime=3h writes=2 sent=500k received=700k`.
    ///
    /// # Errors
    /// `out` is full; 96 bytes are enough.
    pub fn write(&self, out: &mut StringView) -> Result<(), CapacityError> {
        self.write_with([self.reset.as_str(), ""], out)
    }

    /// Like [`Report::write`], for a board that has panicked before this start. `place` says where, e.g. `udp.rs:212`. The
    /// output then begins with `reset=panic udp.rs:212`.
    ///
    /// # Errors
    /// `out` is full; 96 bytes and the length of `place` are enough.
    pub fn write_after_panic(&self, place: &str, out: &mut StringView) -> Result<(), CapacityError> {
        if place.is_empty() { self.write(out) } else { self.write_with(["panic ", place], out) }
    }

    /// Like [`Report::write`], with the reason that `agent` [reports](Agent::start_reason) for the history. That tells a
    /// planned restart or a panic from `software`. [`Report::reset`] takes its place if there is none, or it does not fit.
    ///
    /// # Errors
    /// `out` is full; 96 bytes are enough.
    pub fn write_for(&self, agent: &Agent<'_>, out: &mut StringView) -> Result<(), CapacityError> {
        match agent.start_reason() {
            "" => self.write(out),
            reason => self.write_with([reason, ""], out).or_else(|_| self.write(out)),
        }
    }

    /// Returns the output of [`Report::write_for`] with the [`vitals`], which have the signal in place of [`Report::rssi`].
    /// `reason` is [`Agent::start_reason`].
    pub fn with_vitals(&self, reason: &str) -> Text<MAX_OUTPUT> {
        let mut text = Text::new("reset=");
        text.push(if reason.is_empty() { self.reset.as_str() } else { reason }.as_bytes());
        // The vitals come early, because a small board cuts off the end.
        Report { rssi: None, ..*self }.push_values(vitals::words().as_str(), &mut text);
        text
    }

    /// `reason` has the two parts of the value of `reset`.
    fn write_with(&self, reason: [&str; 2], out: &mut StringView) -> Result<(), CapacityError> {
        let mut text = Text::EMPTY;
        self.push_values("", &mut text);
        let before = out.len();
        let written =
            ["reset=", reason[0], reason[1], text.as_str()].into_iter().try_for_each(|part| out.push_str(part));
        if written.is_err() {
            out.truncate(before);
        }
        written
    }

    /// Appends all but `reset`, with the words `more` after the uptime.
    fn push_values(&self, more: &str, text: &mut Text<MAX_OUTPUT>) {
        let (value, unit) = rounded(self.uptime);
        text.push(b" uptime=");
        text.push_number(value);
        text.push(unit.as_bytes());
        text.push(more.as_bytes());
        if let Some(writes) = self.writes {
            text.push(b" writes=");
            text.push_number(writes.into());
        }
        if let Some(rssi) = self.rssi {
            text.push(if rssi < 0 { b" rssi=-" } else { b" rssi=" });
            text.push_number(rssi.unsigned_abs().into());
        }
        if let Some(Traffic { sent, received }) = self.hour {
            for (name, bytes) in [(&b" sent="[..], sent), (b" received=", received)] {
                text.push(name);
                text.push_number(thousands(bytes).into());
                text.push(b"k");
            }
        }
    }
}

/// The uptime in steps of 1, 5 and 20 minutes, then in hours and days.
fn rounded(uptime: Duration) -> (u64, &'static str) {
    let minutes = uptime.as_micros() / 60_000_000;
    match minutes {
        0..5 => (minutes, "m"),
        5..20 => (minutes / 5 * 5, "m"),
        20..60 => (minutes / 20 * 20, "m"),
        60..1440 => (minutes / 60, "h"),
        _ => (minutes / 1440, "d"),
    }
}

/// Thousands of bytes, rounded up to one digit and zeros, so that an idle link reports the same value every hour.
fn thousands(bytes: u32) -> u32 {
    let thousands = bytes.div_ceil(1000);
    let mut step = 1;
    while thousands / step >= 10 {
        step *= 10;
    }
    thousands.div_ceil(step) * step
}

#[cfg(test)]
mod tests {
    use heapless::String;

    use super::*;

    fn text(report: Report) -> String<96> {
        let mut out = String::new();
        report.write(&mut out).unwrap();
        out
    }

    #[test]
    fn writes_all_known_values() {
        let report = Report {
            reset: Reset::Watchdog,
            uptime: Duration::from_secs(3 * 3600 + 7),
            writes: Some(2),
            rssi: Some(-61),
            hour: Some(Traffic { sent: 468_000, received: 684_001 }),
        };
        assert_eq!(text(report), "reset=watchdog uptime=3h writes=2 rssi=-61 sent=500k received=700k");
        let report = Report {
            reset: Reset::BrownOut,
            uptime: Duration::from_micros(u64::MAX),
            writes: Some(u32::MAX),
            rssi: Some(-128),
            hour: Some(Traffic { sent: u32::MAX, received: u32::MAX }),
        };
        assert!(text(report).ends_with("d writes=4294967295 rssi=-128 sent=5000000k received=5000000k"));
        let report = Report { reset: Reset::PowerOn, uptime: Duration::ZERO, writes: None, rssi: None, hour: None };
        assert_eq!(text(report), "reset=power-on uptime=0m");
        let mut out = String::<96>::new();
        report.write_after_panic("udp.rs:212", &mut out).unwrap();
        assert_eq!(out, "reset=panic udp.rs:212 uptime=0m");
    }

    #[cfg(feature = "net")]
    #[test]
    fn the_reason_is_that_of_the_history() {
        let report = Report { reset: Reset::Software, uptime: Duration::ZERO, writes: None, rssi: None, hour: None };
        let link = crate::link::tests::idle(None);
        let output = || {
            let mut out = String::<32>::new();
            link.with_agent(|agent| report.write_for(agent, &mut out)).unwrap();
            out
        };
        assert_eq!(output(), "reset=software uptime=0m");
        for (reason, expected) in [
            (StartReason::Requested, "reset=requested uptime=0m"),
            (StartReason::Update, "reset=update uptime=0m"),
            (StartReason::Panic("a.rs:1"), "reset=panic a.rs:1 uptime=0m"),
            (StartReason::Panic("too_long_for_it.rs:1"), "reset=software uptime=0m"),
        ] {
            link.set_start_reason(reason);
            assert_eq!(output(), expected);
        }
    }

    #[test]
    fn bytes_are_rounded_up_to_one_digit() {
        let cases = [(0, 0), (1, 1), (1000, 1), (9001, 10), (10_001, 20), (900_000, 900), (901_000, 1000)];
        assert_eq!(cases.map(|(bytes, _)| thousands(bytes)), cases.map(|(_, thousands)| thousands));
    }

    #[test]
    fn a_month_costs_few_writes() {
        let minutes = |minute: u64| Duration::from_secs(60 * minute);
        let changes = (0..30 * 1440).filter(|minute| rounded(minutes(*minute)) != rounded(minutes(minute + 1))).count();
        assert_eq!(changes, 5 + 2 + 3 + 22 + 30);
    }

    #[test]
    fn with_low_bandwidth_only_a_new_uptime_does_not_wait() {
        let (mut sparing, mut last) = (Sparing::default(), Text::EMPTY);
        let steps = [
            (0, "reset=panic a.rs:1 uptime=2d rssi=-60", true),
            (1, "reset=panic a.rs:1 uptime=2d rssi=-70", false),
            (2, "reset=panic a.rs:1 uptime=3d rssi=-70", true),
            (119, "reset=panic a.rs:1 uptime=3d rssi=-80", false),
            (120, "reset=panic a.rs:1 uptime=3d rssi=-80", true),
            (121, "reset=panic a.rs:1 uptime=3d rssi=-60", false),
        ];
        for (minutes, next, is_taken) in steps {
            last = sparing.choose(Instant::ZERO + Duration::from_secs(60 * minutes), last.as_str(), Text::new(next));
            assert_eq!(last.as_str() == next, is_taken, "{minutes}");
        }
    }
}
