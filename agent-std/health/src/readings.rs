//! The readings of boards and devices: the numbers in the outputs of their checks. Metrics, plots, lists and commands all
//! get them from [`Item::readings`].
//!
//! ```text
//! checks ─> outputs that are current ─> numbers (`words`) ─> the 16 with the best `Rank` ─> Readings ─> `plots`
//! ```

pub mod plots;
#[cfg(test)]
mod tests;
mod words;

use std::{borrow::Cow, collections::BTreeMap, fmt};

use agent_base::{
    listed::CheckView,
    model::{SERF_HEALTH, is_maintenance},
};
use agent_embedded::report;
use serde::Serialize;

use self::words::{Number, UNNAMED};
use crate::{
    Item, NodeKind, ProblemKind, Severity,
    device::{self, DeviceOutput},
};

/// Maximum number of readings of a node. Each is a series in Prometheus, and a plot in the memory of each server.
pub const MAX_READINGS: usize = 16;
/// Maximum length of a reading's name, in bytes.
const MAX_NAME: usize = 32;
/// Maximum length of the ID of its check, in bytes. Longer ones are not cut, because two of them could become equal.
const MAX_CHECK: usize = 128;
/// Maximum number of names that [`known_names`] returns.
const MAX_KNOWN: usize = 50;

/// The name of the strength of a Wi-Fi signal.
pub const SIGNAL: &str = "rssi";
/// The name of the charge of a battery.
pub const BATTERY: &str = "battery";
/// What our firmware measures itself, with the units that it omits.
const BUILT_IN: [(&str, &str); 4] = [(SIGNAL, "dBm"), ("heap", "B"), ("stack", "B"), (BATTERY, "%")];
/// The number of a board's writes to its flash.
const WRITES: &str = "writes";

/// How the output of an expired TTL check begins, in Consul and in all our firmware. The former output follows.
const TTL_EXPIRED: &str = "TTL expired";

/// A number in the output of a check.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Reading<'a> {
    /// The ID of the check.
    pub check: &'a str,
    /// The name of the check's service, which a reader needs the right to read. It is empty for a check of the node.
    #[serde(skip)]
    pub service: &'a str,
    /// It is `value` for the number with which an output begins.
    pub name: &'a str,
    /// It is finite, also as an `f32`.
    pub value: f64,
    /// Empty if it is unknown. It is only for people to read.
    pub unit: &'a str,
}

/// The readings of a node.
#[derive(Debug, Default)]
pub struct Readings<'a> {
    /// At most [`MAX_READINGS`], no two of which have the same check and name. The built-in ones come first.
    pub current: Vec<Reading<'a>>,
    /// Number of further current readings, which exceed a limit.
    pub left_out: usize,
    /// Whether the output of any check was skipped, because it may be out of date.
    pub has_outdated: bool,
}

/// Which readings stay if a node has too many, from the best to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    BuiltIn,
    Own,
    /// A counter of our firmware, or a number on a web page.
    Incidental,
}

impl<'a> Reading<'a> {
    /// Whether it is part of the report of a board or device, and has this name.
    pub(crate) fn is_reported(&self, name: &str) -> bool {
        self.name == name && [report::CHECK, device::CHECK].contains(&self.check)
    }

    /// Returns `CHECK/NAME`.
    fn full_name(&self) -> String {
        format!("{}/{}", self.check, self.name)
    }

    fn title(&self) -> &'a str {
        title(self.check, self.name)
    }
}

/// Writes the value with its unit.
impl fmt::Display for Reading<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.unit.is_empty() { write!(f, "{}", self.value) } else { write!(f, "{} {}", self.value, self.unit) }
    }
}

/// Returns what users call a reading: its name, or the ID of its check if the output names none.
fn title<'a>(check: &'a str, name: &'a str) -> &'a str {
    if name == UNNAMED { check } else { name }
}

impl<'a> Readings<'a> {
    /// Returns the readings with what users call them. If several have the same title, it becomes `CHECK/NAME`.
    pub fn titled(&self) -> impl Iterator<Item = (Cow<'a, str>, Reading<'a>)> {
        self.current.iter().map(|reading| {
            let is_shared = self.current.iter().filter(|other| other.title() == reading.title()).count() > 1;
            (if is_shared { reading.full_name().into() } else { reading.title().into() }, *reading)
        })
    }

    /// Returns the first reading with this title, or with this `CHECK/NAME`.
    pub fn find(&self, wanted: &str) -> Option<Reading<'a>> {
        let full_name = wanted.rsplit_once('/');
        self.current.iter().copied().find(|it| it.title() == wanted || full_name == Some((it.check, it.name)))
    }
}

/// Returns the titles of the readings of many nodes, sorted. If there are too many, those of the most nodes stay.
pub fn known_names<'a>(nodes: impl IntoIterator<Item = Readings<'a>>) -> Vec<Cow<'a, str>> {
    let mut counts: BTreeMap<Cow<'a, str>, usize> = BTreeMap::new();
    for readings in nodes {
        readings.titled().for_each(|(title, _)| *counts.entry(title).or_default() += 1);
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let mut names: Vec<_> = counts.into_iter().take(MAX_KNOWN).map(|(title, _)| title).collect();
    names.sort();
    names
}

/// Sorts by a value. Items without one come last, and keep their order.
pub fn sort_by_value<T>(items: &mut Vec<T>, value: impl Fn(&T) -> Option<f64>) {
    let mut keyed: Vec<_> = items.drain(..).map(|item| (value(&item).unwrap_or(f64::INFINITY), item)).collect();
    keyed.sort_by(|(a, _), (b, _)| a.total_cmp(b));
    items.extend(keyed.into_iter().map(|(_, item)| item));
}

impl<'a> Item<'a> {
    /// Returns the readings of a board or device. Other items have none. The cost is O(n log n) in the length of its outputs.
    pub fn readings(&self) -> Readings<'a> {
        let mut readings = Readings::default();
        let (Some(node), Some(kind)) = (self.node, NodeKind::of_item(self).filter(|kind| kind.is_embedded())) else {
            return readings;
        };
        let is_node_current = self.is_current();
        let mut ranked = Vec::new();
        for &check in node.checks.iter().filter(|check| may_have_readings(kind, **check)) {
            if !is_node_current || self.is_outdated(check) {
                readings.has_outdated = true;
                continue;
            }
            for (position, number) in without_duplicates(words::numbers(check.output())).into_iter().enumerate() {
                if number.name.len() > MAX_NAME || check.id().len() > MAX_CHECK {
                    readings.left_out += 1;
                    continue;
                }
                let reading = reading(check, number);
                ranked.push((rank(check, &reading), position, reading));
            }
        }
        // Checks take turns, so one with many numbers does not push out the others.
        ranked.sort_by_key(|(rank, position, reading)| (*rank, *position, reading.check));
        readings.left_out += ranked.len().saturating_sub(MAX_READINGS);
        ranked.truncate(MAX_READINGS);
        ranked.sort_by_key(|(rank, position, reading)| (*rank, reading.check, *position));
        readings.current = ranked.into_iter().map(|(_, _, reading)| reading).collect();
        readings
    }

    /// Whether a board or device answers or reports in time. `None` if that is unknown.
    pub(crate) fn is_up(&self) -> Option<bool> {
        let Some(check) = self.node?.checks.iter().find(|check| check.id() == device::CHECK) else {
            return Some(!self.failed && !self.has_never_joined());
        };
        if self.findings.iter().any(|finding| finding.kind == ProblemKind::Unheard) {
            return None;
        }
        // A sleeping device may also report in time that it is critical. A broker says that a device is offline.
        let is_offline = self.meta(device::BROKER).is_some() && Severity::parse(check.status()) == Severity::Critical;
        match DeviceOutput::parse(check.output()) {
            DeviceOutput::Report(_) | DeviceOutput::OnlyShared(_) => Some(!is_offline),
            DeviceOutput::Late(_) => Some(false),
            DeviceOutput::Unheard(_) | DeviceOutput::Unknown(_) | DeviceOutput::BrokerLost(_) => None,
        }
    }

    /// Returns the output of the check `board` or `device`, unless it may be out of date.
    pub(crate) fn current_report(&self) -> Option<&'a str> {
        let check = self.node?.checks.iter().find(|check| [report::CHECK, device::CHECK].contains(&check.id()))?;
        (self.is_current() && !self.is_outdated(*check)).then(|| check.output())
    }

    /// Whether the catalog gets the new outputs of this board or device.
    fn is_current(&self) -> bool {
        let mut kinds = self.findings.iter().map(|finding| finding.kind);
        let is_cut_off = kinds.any(|kind| matches!(kind, ProblemKind::Registration | ProblemKind::Late));
        self.is_up() == Some(true) && !self.failed && !self.lacks_gateway && !is_cut_off
    }

    /// Whether the output of one check may be out of date, although its node is current.
    fn is_outdated(&self, check: CheckView<'_>) -> bool {
        let mut denials = self.findings.iter().filter_map(|finding| finding.denied.as_ref());
        check.output().starts_with(TTL_EXPIRED)
            || denials.any(|denied| denied.has_check(check.id()) || denied.has_service(check.service_id()))
    }
}

/// Servers, operators and the gateway of an MQTT device write texts such as `3 of 5 entities are not available`.
fn may_have_readings(kind: NodeKind, check: CheckView<'_>) -> bool {
    let is_of_gateway = kind == NodeKind::Mqtt && check.id() == device::CHECK;
    check.id() != SERF_HEALTH && !is_maintenance(check.id()) && !is_of_gateway
}

/// If a name occurs several times, its last value counts, as in [`reported`](crate::reported).
fn without_duplicates(numbers: Vec<Number<'_>>) -> Vec<Number<'_>> {
    let last: BTreeMap<&str, usize> = numbers.iter().enumerate().map(|(at, number)| (number.name, at)).collect();
    let numbers = numbers.into_iter().enumerate();
    numbers.filter(|(at, number)| last[number.name] == *at).map(|(_, number)| number).collect()
}

fn reading<'a>(check: CheckView<'a>, Number { name, value, unit }: Number<'a>) -> Reading<'a> {
    let unit = match BUILT_IN.iter().find(|(built_in, _)| *built_in == name) {
        Some((_, omitted)) if unit.is_empty() && check.id() == report::CHECK => omitted,
        _ => unit,
    };
    Reading { check: check.id(), service: check.service_name(), name, value, unit }
}

fn rank(check: CheckView<'_>, reading: &Reading<'_>) -> Rank {
    if BUILT_IN.iter().any(|(name, _)| reading.is_reported(name)) {
        Rank::BuiltIn
    } else if check.kind() == "http" || (reading.check, reading.name) == (report::CHECK, WRITES) {
        Rank::Incidental
    } else {
        Rank::Own
    }
}
