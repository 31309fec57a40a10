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
pub use groups::{Group, Place, groups};

use crate::restarts;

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

    /// Whether the start after this crash can have this reason.
    fn fits(self, crash: &Crash) -> bool {
        match self {
            Reason::Watchdog => crash.cause() == Cause::Hang,
            Reason::Panic(place) if place.contains(".rs:") => panic_of(crash).is_some_and(|own| own == place),
            Reason::Panic(place) if place.starts_with("0x") => place == address(crash.pc()),
            Reason::Panic(_) => true,
        }
    }
}

/// Returns the crashes in the history of `node`. `events` are in the order of their times, which are Unix milliseconds.
pub fn of_board<'a>(node: &str, events: impl Iterator<Item = (u64, Event<'a>)>) -> Vec<BoardCrash> {
    let (mut restarts, mut reports) = (Vec::new(), Vec::new());
    for (time, event) in events {
        match event {
            Event::Restart(cause) => {
                let text = restarts::reason_in(cause);
                restarts.extend(Reason::parse(text).map(|reason| (time, reason, text)));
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
        for _ in before..crash.count() {
            let earlier = restarts.partition_point(|(at, ..)| *at <= time + RESTART_AFTER_REPORT);
            let Some(own) = restarts[..earlier].iter().rposition(|(_, reason, _)| reason.fits(&crash)) else { break };
            restarts.remove(own);
        }
        found.add(node, time, crash.count().saturating_sub(before), content, "");
    }
    for (time, _, reason) in restarts {
        found.add(node, time, 1, Vec::new(), reason);
    }
    found.0.into_values().collect()
}

/// The crashes of a board, by their reports and reasons.
#[derive(Default)]
struct Found<'a>(BTreeMap<(Vec<u8>, &'a str), BoardCrash>);

impl<'a> Found<'a> {
    fn add(&mut self, node: &str, time: u64, count: u8, report: Vec<u8>, reason: &'a str) {
        let crash = self.0.entry((report, reason)).or_insert_with_key(|(report, _)| BoardCrash {
            node: node.to_owned(),
            first: time,
            report: ByteString(report.clone()),
            reason: reason.to_owned(),
            ..BoardCrash::default()
        });
        crash.count += u64::from(count);
        crash.last = time;
    }
}

/// Returns the report of a crash, if it has one.
pub fn report_of(crash: &BoardCrash) -> Option<Crash> {
    Crash::parse(&crash.report.0)
}

/// Returns the file and line of a panic in Rust, as the compiler has given them to the firmware.
pub fn panic_of(crash: &Crash) -> Option<String> {
    let Cause::Panic(words) = crash.cause() else { return None };
    Panic::decode(words).map(|place| place.to_string())
}

fn address(pc: u32) -> String {
    Panic::at_address(pc).to_string()
}
