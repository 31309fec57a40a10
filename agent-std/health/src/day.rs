//! The last 24 hours of the overview: how many nodes had problems at which time.

use agent_base::{
    listed::{CheckView, NodeView},
    model::{CRITICAL, SERF_HEALTH, is_maintenance},
};
use serde::Serialize;

use super::{Node, Severity};

/// Length of a slice in milliseconds. Slices begin at full quarters of an hour, so that a page need not move them.
const SLICE: u64 = 15 * 60 * 1000;
/// Number of slices in 24 hours. A node has one bit for each of them.
const SLICES: u32 = 96;
/// A new check is critical until its first result. If that ends within this many milliseconds, it is no problem.
const FIRST_RESULT: u64 = 2 * 60 * 1000;

/// Numbers of nodes for each slice of the last 24 hours, the oldest first. A node counts once: with its worst status.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Day {
    /// End of the last slice, in Unix milliseconds.
    end: u64,
    /// When the oldest of the added checks was registered, in Unix milliseconds. Earlier slices are empty.
    begin: u64,
    /// Length of a slice in milliseconds.
    slice: u64,
    critical: Vec<u32>,
    warning: Vec<u32>,
    /// Nodes without a known problem, with a check that has changed so often since that its earlier status is unknown.
    unknown: Vec<u32>,
}

impl Day {
    /// 24 hours without nodes. `now` is in Unix milliseconds.
    pub fn ending(now: u64) -> Self {
        let none = || vec![0; SLICES as usize];
        let end = (now / SLICE + 1) * SLICE;
        Day { end, begin: now, slice: SLICE, critical: none(), warning: none(), unknown: none() }
    }

    /// Adds a node. `past` returns the periods of a check, the oldest first: when each began in Unix milliseconds, and
    /// the status then, or `None` if that is unknown.
    pub fn add<'a, P>(&mut self, node: &'a NodeView<'a>, past: impl Fn(CheckView<'a>) -> P)
    where
        P: IntoIterator<Item = (u64, Option<&'a str>)>,
    {
        let (mut critical, mut warning, mut unknown) = (0, 0, 0);
        let node = Node::new(node);
        if node.has_never_joined {
            return;
        }
        for check in node.checks.iter().filter(|check| !is_maintenance(check.id())) {
            let is_excused =
                check.id() != SERF_HEALTH && (node.maintenance.is_some() || node.is_maintained(check.service_id()));
            let mut periods = past(*check).into_iter().enumerate().peekable();
            while let Some((number, (from, status))) = periods.next() {
                self.begin = self.begin.min(from);
                let ended = periods.peek().map(|(_, (next, _))| *next);
                let Some(until) = ended.or((!is_excused).then_some(self.end)) else { continue };
                // A provisioned board may wait in a drawer for weeks.
                let longest = if check.id() == SERF_HEALTH { u64::MAX } else { FIRST_RESULT };
                let has_waited = ended.is_some_and(|ended| ended.saturating_sub(from) < longest);
                if number == 0 && status == Some(CRITICAL) && has_waited {
                    continue;
                }
                let slices = self.slices(from, until);
                match status.map(Severity::parse) {
                    None => unknown |= slices,
                    Some(Severity::Passing | Severity::Maintenance) => {}
                    Some(Severity::Warning) => warning |= slices,
                    Some(Severity::Critical) => critical |= slices,
                }
            }
        }
        warning &= !critical;
        unknown &= !(critical | warning);
        for (numbers, slices) in
            [(&mut self.critical, critical), (&mut self.warning, warning), (&mut self.unknown, unknown)]
        {
            if slices != 0 {
                numbers.iter_mut().enumerate().for_each(|(at, number)| *number += u32::from(slices >> at & 1 == 1));
            }
        }
    }

    /// One bit for each slice that overlaps with this time.
    fn slices(&self, from: u64, until: u64) -> u128 {
        let begin = self.end.saturating_sub(SLICE * u64::from(SLICES));
        let (from, until) = (from.clamp(begin, self.end) - begin, until.clamp(begin, self.end) - begin);
        let (first, end) = (from / SLICE, until.div_ceil(SLICE));
        if until == 0 || first >= end { 0 } else { ((1 << (end - first)) - 1) << first }
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::{HealthCheck, NODE_MAINTENANCE, NodeInfo};

    use super::*;

    const HOUR: u64 = 4 * SLICE;
    /// The end of the day in these tests.
    const END: u64 = 1000 * HOUR;

    /// The slices that count one node with each status, as first and last number.
    fn counted(checks: &[(&str, &str)], periods: &[(u64, Option<&'static str>)]) -> [Option<(usize, usize)>; 3] {
        let check = |(id, status): &(&str, &str)| HealthCheck {
            check_id: (*id).into(),
            status: (*status).into(),
            ..<_>::default()
        };
        let info = NodeInfo { checks: Some(checks.iter().map(check).collect()), ..<_>::default() };
        let mut day = Day::ending(END - 1);
        assert_eq!(day.end, END);
        day.add(&NodeView::from(&info), |_| periods.to_vec());
        [day.critical, day.warning, day.unknown].map(|numbers| {
            let first = numbers.iter().position(|number| *number > 0)?;
            Some((first, numbers.iter().rposition(|number| *number > 0)?))
        })
    }

    #[test]
    fn a_node_counts_while_a_check_fails() {
        let web = [("web", "critical")];
        assert_eq!(counted(&web, &[(0, Some("critical"))]), [Some((0, 95)), None, None]);
        let past =
            [(END - 30 * HOUR, Some("passing")), (END - 2 * HOUR, Some("warning")), (END - HOUR, Some("critical"))];
        assert_eq!(counted(&web, &past), [Some((92, 95)), Some((88, 91)), None]);
        // A minute within a slice counts as the whole slice.
        let short =
            [(0, Some("passing")), (END - 2 * HOUR + 1, Some("critical")), (END - 2 * HOUR + 2, Some("passing"))];
        assert_eq!(counted(&web, &short), [Some((88, 88)), None, None]);
        assert_eq!(counted(&web, &short[1..]), [None; 3], "a new check has waited for its first result");
        let joined = [(0, Some("critical")), (END - HOUR, Some("passing"))];
        assert_eq!(counted(&[(SERF_HEALTH, "passing")], &joined), [None; 3], "a provisioned board has joined");
        assert_eq!(counted(&web, &[(0, None), (END - HOUR, Some("passing"))]), [None, None, Some((0, 91))]);
        assert_eq!(counted(&web, &[(0, Some("critical")), (END - 24 * HOUR, Some("passing"))]), [None; 3]);
    }

    #[test]
    fn maintenance_is_no_problem() {
        let periods = [(0, Some("warning")), (END - HOUR, Some("critical"))];
        let checks = [("web", "critical"), (NODE_MAINTENANCE, "critical")];
        assert_eq!(counted(&checks, &periods), [None, Some((0, 91)), None]);
    }
}
