//! The starts of boards, and when their restarts are a problem.

use std::collections::BTreeMap;

use agent_base::{listed::NodeView, time::span};
use agent_embedded::{core::agent::START_KEY, report::CHECK};

use crate::{Finding, ProblemKind, reported};

/// So many unplanned restarts within `WITHIN` are a problem.
pub const COUNT: usize = 3;
/// A day, in milliseconds.
const WITHIN: u64 = 24 * 3600 * 1000;
/// The problem lasts at least this long after the last restart, in milliseconds.
const QUIET: u64 = 15 * 60 * 1000;

/// The prefix of the keys of [`order_key`].
const ORDER_KEYS: &str = "lictor/restarts/";

/// Returns the key that announces a restart by cable, whose reason the board cannot know. Its value is from [`order`].
/// It is a stored format.
pub fn order_key(node: &str) -> String {
    format!("{ORDER_KEYS}{}", node.to_ascii_lowercase())
}

/// Returns the value of an [`order_key`] that ends `start`: its ID, after that of the start before it if the `former` value has
/// ended that one. The history may not have recorded that restart yet.
pub fn order(former: &str, start: Start<'_>) -> String {
    match former.split(' ').find(|id| start.count_since(id) == 1) {
        Some(before) => format!("{before} {}", start.id),
        None => start.id.to_owned(),
    }
}

/// Whether the value of an [`order_key`] ends the start with this ID.
pub fn is_ended_by(order: &[u8], id: &str) -> bool {
    order.split(|byte| *byte == b' ').any(|ended| ended == id.as_bytes())
}

/// A start of a board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start<'a> {
    /// The number of all its starts, or a random text if the board saves nothing.
    pub id: &'a str,
    /// Such as `brown-out` or `panic udp.rs:212`.
    pub reason: &'a str,
}

impl<'a> Start<'a> {
    /// Returns the latest start of a node. Firmware before 0.2 reports none.
    pub fn of(node: &NodeView<'a>) -> Option<Self> {
        Start::parse(node.meta?.get(START_KEY)?)
    }

    /// Reads the value of a node's metadata.
    pub fn parse(value: &'a str) -> Option<Self> {
        let (id, reason) = value.split_once(' ').unwrap_or((value, "unknown"));
        (!id.is_empty()).then_some(Start { id, reason })
    }

    /// Returns the start that a shorter uptime shows. This works with older firmware, unless it restarts within a minute.
    pub fn by_uptime(before: &NodeView<'_>, node: &NodeView<'a>) -> Option<Self> {
        let minutes = |node: &NodeView<'_>| {
            let uptime = value(node, "uptime")?;
            let mut units = [('m', 1), ('h', 60), ('d', 1440)].into_iter();
            units.find_map(|(unit, factor)| uptime.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(factor))
        };
        // A board that has just started has no report for a moment.
        let has_restarted = minutes(node).map_or_else(|| report(node) == Some(""), |now| Some(now) < minutes(before));
        let reason = value(node, "reset").unwrap_or("unknown");
        (has_restarted && minutes(before).is_some()).then_some(Start { id: "", reason })
    }

    /// Whether an operator or an update has caused it.
    pub fn is_planned(self) -> bool {
        matches!(self.reason, "requested" | "update")
    }

    /// Whether a cable can have caused it. A crash is no part of an order.
    pub fn may_be_by_cable(self) -> bool {
        matches!(self.reason, "power-on" | "pin" | "software" | "watchdog" | "unknown")
    }

    /// The number of starts since the one with this ID, or 0 if that is unknown.
    pub fn count_since(self, id: &str) -> u64 {
        let numbers = self.id.parse::<u64>().ok().zip(id.parse().ok());
        numbers.map_or(0, |(now, before)| now.saturating_sub(before))
    }
}

/// What follows the reason in the history, if the servers have not seen each start. It is stored.
const SEVERAL: &str = " (the last of ";

/// Returns the cause of a restart for the history. `count` is the number of starts since the last one that it has.
pub fn cause(reason: &str, count: u64) -> String {
    if count <= 1 { reason.to_owned() } else { format!("{reason}{SEVERAL}{count} restarts)") }
}

/// Returns the reason and the count in a [`cause`].
pub fn parts_of(cause: &str) -> (&str, u64) {
    let Some((reason, rest)) = cause.rsplit_once(SEVERAL) else { return (cause, 1) };
    (reason, rest.split(' ').next().and_then(|digits| digits.parse().ok()).unwrap_or(1))
}

/// Returns the names and values in the `output` of a board's report. If that lacks the reason of the last reset, it comes from
/// the board's start.
pub fn with_reason<'a>(node: &NodeView<'a>, output: &'a str) -> BTreeMap<&'a str, &'a str> {
    let mut values: BTreeMap<_, _> = reported(output).collect();
    if let Some(start) = Start::of(node).filter(|_| values.get("reset").is_none_or(|reset| *reset == "unknown")) {
        values.extend((start.reason != "unknown").then_some(("reset", start.reason)));
    }
    values
}

fn report<'a>(node: &NodeView<'a>) -> Option<&'a str> {
    node.checks.iter().find(|check| check.id() == CHECK).map(|check| check.output())
}

fn value<'a>(node: &NodeView<'a>, name: &str) -> Option<&'a str> {
    reported(report(node)?).find(|(own, _)| *own == name).map(|(_, value)| value)
}

/// Returns a finding without its node, if a board with unplanned restarts at these `times` keeps restarting. That ends when
/// it has run twice as long as its last three restarts were apart, so a repaired board is not blamed for a whole day. All
/// times are Unix milliseconds, and `reason` is that of the last restart.
pub fn finding(times: &[u64], reason: &str, now: u64) -> Option<Finding> {
    let [first, .., last] = *times.last_chunk::<COUNT>()?;
    let apart = last.saturating_sub(first);
    (apart <= WITHIN && now.abs_diff(last) < (2 * apart).clamp(QUIET, WITHIN)).then(|| {
        let apart = span(std::time::Duration::from_millis(apart));
        let text = format!(
            "{COUNT} restarts within {apart} (last reason: {reason}). `lictor history` lists all, and `lictor device \
             crashes` and `logs` show why"
        );
        Finding::new(ProblemKind::Restarts, "", text)
    })
}

#[cfg(test)]
mod tests {
    use agent_base::model::NodeInfo;
    use serde_json::json;

    use super::*;

    #[test]
    fn three_restarts_within_a_day_are_a_problem_until_the_board_has_run_for_a_while() {
        let is_problem = |minutes: &[u64], now: u64| {
            finding(&minutes.iter().map(|it| it * 60_000).collect::<Vec<_>>(), "pin", now * 60_000).is_some()
        };
        assert!(!is_problem(&[1, 2], 2));
        assert_eq!([3, 17, 18].map(|now| is_problem(&[1, 2, 3], now)), [true, true, false]);
        assert_eq!([600, 1799, 1800].map(|now| is_problem(&[0, 300, 600], now)), [true, true, false]);
        assert!(!is_problem(&[0, 1440, 2880], 2880), "a timer switch restarts it once a day");
    }

    #[test]
    fn an_order_keeps_the_one_just_before_it() {
        let after = |former, id| order(former, Start { id, reason: "pin" });
        assert_eq!([after("", "3"), after("3", "4"), after("3 4", "4"), after("3 4", "5")], ["3", "3 4", "3 4", "4 5"]);
        assert_eq!([after("3 4", "6"), after("3 4", "1"), after("a1", "b2")], ["6", "1", "b2"]);
        assert_eq!(["3", "4", "5", "34"].map(|id| is_ended_by(b"3 4", id)), [true, true, false, false]);
    }

    #[test]
    fn a_report_without_a_reason_gets_that_of_the_start() {
        let node: NodeInfo = serde_json::from_value(json!({"Meta": {START_KEY: "4 panic a.rs:1"}})).unwrap();
        let reset = ["", "reset=unknown", "reset=pin"].map(|output| with_reason(&(&node).into(), output)["reset"]);
        assert_eq!(reset, ["panic a.rs:1", "panic a.rs:1", "pin"]);
    }

    #[test]
    fn older_firmware_shows_a_restart_by_its_uptime() {
        let reason = |before: &str, now: &str| {
            let node = |output| json!({"Checks": [{"CheckID": "board", "Output": output}]});
            let [before, now] = [before, now].map(|it| serde_json::from_value::<NodeInfo>(node(it)).unwrap());
            Start::by_uptime(&(&before).into(), &(&now).into()).map(|start| start.reason.to_owned())
        };
        assert_eq!(reason("uptime=2h", "reset=panic udp.rs:7 uptime=5m").as_deref(), Some("panic udp.rs:7"));
        assert_eq!(reason("uptime=0m", "").as_deref(), Some("unknown"));
        for (before, now) in [("uptime=40m", "uptime=1h"), ("", "uptime=0m"), ("uptime=1d", "TTL expired"), ("", "")] {
            assert_eq!(reason(before, now), None, "{before} {now}");
        }
    }
}
