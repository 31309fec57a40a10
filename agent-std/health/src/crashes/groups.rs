//! Groups the crashes of all boards by their place.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use agent_base::model::BoardCrash;
use agent_core::crash::{Cause, Crash};
use serde::Serialize;

use super::{Reason, address, cause_of, exact_place_of, report_of};

const UNKNOWN: &str = "unknown";
/// Number of callers that tell panics apart. The first few are the same for all, such as `abort` and `assert`.
const CALLERS_OF_PANIC: usize = 8;

/// Where firmware has crashed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// What users read.
    text: String,
    key: Key,
}

/// What the crashes of a group have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    /// A place in the source, which is the same in all builds.
    Source(String),
    /// Addresses in a build, from the start of its code. The programs for the two slots of an RP2040 have the same ones, and the
    /// same length.
    Offsets { len: u32, offsets: Vec<u32> },
    /// The reason of a start that names no place.
    Reason(String),
}

impl Place {
    /// A place in the source, such as `main.rs:83`.
    pub fn in_source(text: String) -> Self {
        Place { key: Key::Source(text.clone()), text }
    }

    /// The place that is known without the ELF file: the file and line of a panic, or else an address.
    pub fn of(crash: &BoardCrash) -> Self {
        if let Some(report) = report_of(crash) {
            return exact_place_of(&report).map_or_else(|| Place::at_address(&report), Place::in_source);
        }
        match Reason::parse(&crash.reason) {
            Some(Reason::Panic(place)) if !place.is_empty() => Place::in_source(place.to_owned()),
            _ => Place { text: UNKNOWN.to_owned(), key: Key::Reason(crash.reason.clone()) },
        }
    }

    fn at_address(report: &Crash) -> Self {
        let first_caller = report.callers().next().map_or(0, |caller| caller.address);
        let addresses = match report.cause() {
            // A hang is caught anywhere in its loop, but the function always has the same caller.
            Cause::Hang if report.is_scan() => vec![report.lr()],
            Cause::Hang => vec![first_caller],
            Cause::Panic(_) => {
                let callers = report.callers().take(CALLERS_OF_PANIC).map(|caller| caller.address);
                [report.pc(), report.lr()].into_iter().chain(callers).collect()
            }
            _ => vec![report.pc()],
        };
        let (start, len) = report.code().place();
        // An address outside of the code is the same in both slots.
        let offset = |address: u32| address.checked_sub(start).filter(|offset| *offset < len).unwrap_or(!address);
        Place {
            text: address(report.pc()),
            key: Key::Offsets { len, offsets: addresses.into_iter().map(offset).collect() },
        }
    }
}

/// The crashes at one place.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Group<'a> {
    pub place: String,
    /// That of [`Group::example`].
    pub cause: String,
    /// The names of the boards. The one that has crashed last comes first.
    pub boards: Vec<&'a str>,
    pub count: u64,
    /// As far as the reports name them. 0 is firmware from a cable.
    pub releases: BTreeSet<u32>,
    /// In Unix milliseconds.
    pub first: u64,
    pub last: u64,
    /// The latest report of the board that has sent one first, so that no later board can rename the group. Without any, it is the
    /// latest crash.
    #[serde(skip)]
    pub example: &'a BoardCrash,
}

/// Returns the groups, the one with the most boards first. The latest of `crashes` must come first.
pub fn groups<'a>(crashes: &'a [BoardCrash], place_of: impl Fn(&BoardCrash) -> Place) -> Vec<Group<'a>> {
    // A start after a fault has only its address. The board's report of the same fault has the place.
    let fault = |crash: &'a BoardCrash| Some(((&crash.node, reason_of_fault(&report_of(crash)?)?), crash));
    let faults: BTreeMap<_, _> = crashes.iter().rev().filter_map(fault).collect();
    let place_of =
        |crash: &BoardCrash| place_of(faults.get(&(&crash.node, crash.reason.clone())).map_or(crash, |it| it));
    let mut members: BTreeMap<Key, Vec<&BoardCrash>> = BTreeMap::new();
    for crash in crashes {
        members.entry(place_of(crash).key).or_default().push(crash);
    }
    let mut groups: Vec<_> = members.into_values().map(|crashes| group(&crashes, place_of)).collect();
    // One board that crashes again and again must not come before a bug of the whole fleet.
    groups.sort_by_key(|group| Reverse((group.boards.len(), group.last)));
    groups
}

fn reason_of_fault(report: &Crash) -> Option<String> {
    let is_fault = matches!(report.cause(), Cause::CortexM { .. } | Cause::RiscV { .. });
    is_fault.then(|| format!("panic {}", address(report.pc())))
}

/// Cuts `crashes` to `limit`, and puts the latest first. Returns whether it has dropped any.
///
/// Each place keeps its latest crash as long as possible, so that a frequent bug does not hide a rare one.
pub fn keep_latest(crashes: &mut Vec<BoardCrash>, limit: usize) -> bool {
    crashes.sort_by_key(|crash| Reverse(crash.last));
    if crashes.len() <= limit {
        return false;
    }
    let mut seen = BTreeSet::new();
    let (mut kept, repeated): (Vec<_>, Vec<_>) = crashes.drain(..).partition(|crash| seen.insert(Place::of(crash).key));
    kept.extend(repeated);
    kept.truncate(limit);
    kept.sort_by_key(|crash| Reverse(crash.last));
    *crashes = kept;
    true
}

fn group<'a>(crashes: &[&'a BoardCrash], place_of: impl Fn(&BoardCrash) -> Place) -> Group<'a> {
    let reported = || crashes.iter().filter(|crash| !crash.report.0.is_empty());
    let first_board = reported().min_by_key(|crash| crash.first).map(|crash| &crash.node);
    let example = reported().find(|crash| Some(&crash.node) == first_board).unwrap_or(&crashes[0]);
    let mut seen = BTreeSet::new();
    Group {
        place: place_of(example).text,
        cause: cause_of(example),
        boards: crashes.iter().map(|crash| crash.node.as_str()).filter(|node| seen.insert(*node)).collect(),
        count: crashes.iter().map(|crash| crash.count).sum(),
        releases: crashes.iter().filter_map(|crash| report_of(crash)?.release()).collect(),
        first: crashes.iter().map(|crash| crash.first).min().unwrap_or_default(),
        last: crashes[0].last,
        example,
    }
}
