//! The crashes of boards: which ones a history has, what has caused them, and their groups by place.
//!
//! A crash leaves two events in the history: the restart with its reason, and the report with the backtrace. Older firmware sends
//! no report, and neither does a board that hangs with its interrupts off. Those restarts count too.

mod cause;
mod groups;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use agent_base::model::{BoardCrash, ByteString};
use agent_core::crash::{Cause, Crash};
use agent_embedded::update::Panic;
pub use cause::cause_of;
pub use groups::{Group, Place, groups, keep_latest};

use crate::restarts;

/// The reason for starts around a crash that no server has seen. The board had no room for their reports.
const UNSEEN: &str = "unseen";
/// Maximum number of those that one entry counts for, as for a report. A board could claim any number.
const MAX_UNSEEN: u64 = u8::MAX as u64;
/// A restart is recorded at most this long after its report, in milliseconds.
const RESTART_AFTER_REPORT: u64 = 60_000;

/// What the history of a board has about a crash.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "each one is consumed at once")]
pub enum Event<'a> {
    /// Any restart, with the cause of its entry.
    Restart(&'a str),
    Report(Crash),
}

/// What the reason of a start says about a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason<'a> {
    Watchdog,
    /// With its place, which may be empty. Firmware in C chooses its own text.
    Panic(&'a str),
}

impl<'a> Reason<'a> {
    /// `None`: it was no crash.
    fn parse(reason: &'a str) -> Option<Self> {
        match reason.split_once(' ').unwrap_or((reason, "")) {
            ("watchdog", "") => Some(Reason::Watchdog),
            ("panic", place) => Some(Reason::Panic(place)),
            _ => None,
        }
    }
}

/// An entry for a restart, with the starts that no report has explained yet.
struct Restart<'a> {
    time: u64,
    /// The reason of its last start and its text, if that was a crash.
    crash: Option<(Reason<'a>, &'a str)>,
    /// The number of starts before that one, which no server has seen.
    unseen: u64,
    /// Whether the board has crashed in this time, so that the unseen starts may be crashes too.
    has_crashed: bool,
}

impl Restart<'_> {
    /// Takes up to `count` of its unseen starts for crashes, and reduces `count` by them.
    fn take_unseen(&mut self, count: &mut u64) {
        let taken = self.unseen.min(*count);
        self.has_crashed |= taken > 0;
        self.unseen -= taken;
        *count -= taken;
    }
}

/// Takes the starts after `count` such crashes out of `restarts`. Their report has arrived at `time`.
///
/// Its work does not grow with the count, which a board chooses.
fn explain(restarts: &mut [Restart<'_>], time: u64, crash: &Crash, mut count: u64) {
    let (panic, address) = (panic_of(crash), address(crash.pc()));
    let fits = |reason: Reason<'_>| match reason {
        Reason::Watchdog => crash.cause() == Cause::Hang,
        Reason::Panic(place) if place.starts_with("0x") => place == address,
        Reason::Panic(place) => panic.as_deref() == Some(place) || !place.contains(".rs:"),
    };
    let end = restarts.partition_point(|restart| restart.time <= time + RESTART_AFTER_REPORT);
    // The recent entries are the last one up to the report, and those just after it. A board sends its report as soon as it reaches
    // a server, so the unseen starts of an older entry only count if its reason fits.
    let recent = restarts.partition_point(|restart| restart.time <= time).saturating_sub(1);
    let (older, recent) = restarts[..end].split_at_mut(recent);
    let take_if_it_fits = |restart: &mut Restart<'_>, count: &mut u64| {
        if *count > 0 && restart.crash.take_if(|(reason, _)| fits(*reason)).is_some() {
            *count -= 1;
            restart.take_unseen(count);
        }
    };
    for restart in recent.iter_mut() {
        take_if_it_fits(restart, &mut count);
    }
    for restart in recent {
        restart.take_unseen(&mut count);
    }
    for restart in older.iter_mut().rev() {
        take_if_it_fits(restart, &mut count);
    }
}

/// Whether [`of_board`] would find a crash.
pub fn has_any<'a>(mut events: impl Iterator<Item = Event<'a>>) -> bool {
    events.any(|event| match event {
        Event::Restart(cause) => Reason::parse(restarts::parts_of(cause).0).is_some(),
        Event::Report(_) => true,
    })
}

/// Returns the crashes in the history of `node`. `events` are in the order of their times, which are Unix milliseconds.
pub fn of_board<'a>(node: &str, events: impl Iterator<Item = (u64, Event<'a>)>) -> Vec<BoardCrash> {
    let (mut restarts, mut reports) = (Vec::new(), Vec::new());
    for (time, event) in events {
        match event {
            Event::Restart(cause) => {
                let (text, count) = restarts::parts_of(cause);
                let crash = Reason::parse(text).map(|reason| (reason, text));
                let unseen = count.saturating_sub(1).min(MAX_UNSEEN);
                restarts.push(Restart { time, crash, unseen, has_crashed: crash.is_some() });
            }
            Event::Report(crash) => reports.push((time, crash)),
        }
    }

    let mut found = Found::default();
    let mut counted = BTreeMap::new();
    for (time, crash) in reports {
        // If the reply to a report is lost and the board crashes again, the same report comes with a higher count.
        let content = crash.content_bytes().to_vec();
        let before = counted.insert((crash.id(), content.clone()), crash.count()).unwrap_or(0);
        let count = crash.count().saturating_sub(before).into();
        explain(&mut restarts, time, &crash, count);
        found.add(node, time, count, content, "");
    }
    for Restart { time, crash, unseen, has_crashed } in restarts {
        if let Some((_, reason)) = crash {
            found.add(node, time, 1, Vec::new(), reason);
        }
        if has_crashed && unseen > 0 {
            found.add(node, time, unseen, Vec::new(), UNSEEN);
        }
    }
    found.0.into_values().collect()
}

/// The crashes of a board, by their reports and reasons.
#[derive(Default)]
struct Found<'a>(BTreeMap<(Vec<u8>, &'a str), BoardCrash>);

impl<'a> Found<'a> {
    fn add(&mut self, node: &str, time: u64, count: u64, report: Vec<u8>, reason: &'a str) {
        let crash = self.0.entry((report, reason)).or_insert_with_key(|(report, _)| BoardCrash {
            node: node.to_owned(),
            first: time,
            report: ByteString(report.clone()),
            reason: reason.to_owned(),
            ..BoardCrash::default()
        });
        crash.count += count;
        crash.last = time;
    }
}

/// Returns the report of a crash, if it has one.
pub fn report_of(crash: &BoardCrash) -> Option<Crash> {
    Crash::parse(&crash.report.0)
}

/// Returns the exact file and line of a panic in Rust. There are none for defmt's panics, which all have the same ones.
pub fn exact_place_of(crash: &Crash) -> Option<String> {
    panic_of(crash).filter(|place| !place.starts_with("defmt-"))
}

/// Returns the file and line of a panic in Rust, as the compiler has given them to the firmware.
fn panic_of(crash: &Crash) -> Option<String> {
    let Cause::Panic(words) = crash.cause() else { return None };
    Panic::decode(words).map(|place| place.to_string())
}

fn address(pc: u32) -> String {
    Panic::at_address(pc).to_string()
}
