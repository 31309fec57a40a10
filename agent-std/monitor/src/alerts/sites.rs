//! One alert for a site that is offline, instead of one for each of its boards. It has no clock and no I/O.
//!
//! The boards' own alerts are still followed, but they are covered: none is sent while that of the site stands. So a site that
//! is only offline for moments never delays the alert of a board that is dead.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use agent_base::{clock::Elapsed, site};
use agent_health::{
    Absence, ProblemKind,
    sites::{LEAST_SILENT, Presence},
};

use super::{
    alert::{Alert, Key, Level, MAX_OUTPUT, Phase},
    tracker::Tracker,
};
use crate::observer::{NodeKey, key_of};

/// After the first board of a site is back, the others have this long. They retry up to 30 s apart, and an attempt may hang.
const RETURN: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Sites {
    /// The site of each board that has one, as its alerts name it, and the board's presence.
    boards: BTreeMap<NodeKey, (String, Presence)>,
    sites: BTreeMap<String, Attendance>,
    /// The sites with an open alert at which a board is heard again, and until when the others may return.
    returning: BTreeMap<String, Elapsed>,
}

/// The boards of a site.
#[derive(Default, PartialEq)]
struct Attendance {
    heard: usize,
    excused: usize,
    silent: BTreeSet<NodeKey>,
}

impl Sites {
    /// Takes the site and the presence of a node. `None`: it is no board at a site. Returns whether that is news.
    pub fn set(&mut self, key: &NodeKey, board: Option<(String, Presence)>) -> bool {
        if self.boards.get(key) == board.as_ref() {
            return false;
        }
        if let Some((site, presence)) = self.boards.remove(key)
            && let Some(attendance) = self.sites.get_mut(&site)
        {
            match presence {
                Presence::Heard => attendance.heard -= 1,
                Presence::Excused => attendance.excused -= 1,
                Presence::Silent => drop(attendance.silent.remove(key)),
            }
            if *attendance == Attendance::default() {
                self.sites.remove(&site);
            }
        }
        if let Some((site, presence)) = board {
            let attendance = self.sites.entry(site.clone()).or_default();
            match presence {
                Presence::Heard => attendance.heard += 1,
                Presence::Excused => attendance.excused += 1,
                Presence::Silent => drop(attendance.silent.insert(key.clone())),
            }
            self.boards.insert(key.clone(), (site, presence));
        }
        true
    }

    /// Whether the time for the boards of a site to return is over.
    pub fn has_overdue_return(&self, now: Elapsed) -> bool {
        self.returning.values().any(|until| *until <= now)
    }

    /// Adds the alerts of offline sites to `present`, and marks those that they cover. An open alert is never covered.
    pub fn cover(&mut self, present: &mut Vec<Alert>, tracker: &Tracker, now: Elapsed) {
        let open: BTreeSet<Key> = tracker.open().filter(|it| it.kind == ProblemKind::Failed).map(Alert::key).collect();
        let mut failed: BTreeMap<String, Vec<&mut Alert>> = BTreeMap::new();
        for alert in present.iter_mut().filter(|it| it.kind == ProblemKind::Failed && !it.site.is_empty()) {
            if let Some((site, Presence::Silent)) = self.boards.get(&key_of(&alert.node)) {
                failed.entry(site.clone()).or_default().push(alert);
            }
        }
        let former_returns = std::mem::take(&mut self.returning);
        let mut offline = Vec::new();
        for (site, mut boards) in failed {
            let Some(attendance) = self.sites.get(&site) else { continue };
            let mut alert = attendance.alert(&site);
            alert.is_silenced = boards.iter().all(|board| board.is_silenced);
            boards.retain(|board| !open.contains(&board.key()));
            let stands = match (open.contains(&alert.key()), attendance.heard) {
                (false, 0) => attendance.silent.len() >= LEAST_SILENT && boards.iter().any(|board| !board.is_silenced),
                (false, _) => false,
                (true, 0) => true,
                (true, _) => {
                    let until = former_returns.get(&site).copied().unwrap_or(now + RETURN);
                    self.returning.insert(site, until);
                    now < until && !boards.is_empty()
                }
            };
            if stands {
                boards.iter_mut().for_each(|board| board.phase = Phase::Covered);
                alert.since = boards.iter().map(|board| board.since).min().unwrap_or_default();
                offline.push(alert);
            }
        }
        present.extend(offline);
    }

    /// Says why the alert of a site is not there any more.
    pub fn absence(&self, site: &str) -> Absence {
        match self.sites.get(site) {
            None => Absence::Removed,
            Some(attendance) if attendance.heard > 0 => Absence::Recovered,
            Some(_) => Absence::Unknown,
        }
    }
}

impl Attendance {
    fn alert(&self, site: &str) -> Alert {
        /// Room for the number of boards that are not named, in bytes.
        const REST: usize = 20;
        let count = self.silent.len();
        let mut output = match self.heard {
            0 => "the site is offline, and all its boards are silent".to_owned(),
            _ => "the site is coming back, and these boards are the last".to_owned(),
        };
        for (named, board) in self.silent.iter().enumerate() {
            if output.len() + board.len() + REST > MAX_OUTPUT {
                output += &format!(" and {} more", count - named);
                break;
            }
            output += if named == 0 { ": " } else { ", " };
            output += board;
        }
        Alert {
            kind: ProblemKind::Failed,
            site: site.to_owned(),
            check: site::selector(site),
            name: ProblemKind::Failed.title().to_owned(),
            output,
            level: Level::Critical,
            ..Alert::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use agent_base::clock::{Now, UnixTime};

    use super::*;

    const AFTER: Duration = Duration::from_secs(30);

    /// Runs a site with the boards `a`, `b` and `c` for ten minutes. `state` returns a letter for each of them at a second:
    /// `h` for heard, `l` for late, `f` for failed and `m` for maintenance. Returns each message as its second and its alert.
    fn messages(state: impl Fn(u64) -> &'static str) -> Vec<String> {
        let mut sites = Sites::default();
        let mut tracker = Tracker::default();
        let mut messages = Vec::new();
        for second in 0..600 {
            let now = Now { elapsed: Elapsed(second * 1000), unix: UnixTime(second * 1000) };
            let mut present = Vec::new();
            for (node, letter) in ["a", "b", "c"].into_iter().zip(state(second).chars()) {
                let presence = match letter {
                    'h' => Presence::Heard,
                    'm' => Presence::Excused,
                    _ => Presence::Silent,
                };
                sites.set(&key_of(node), Some(("acme".to_owned(), presence)));
                let failed =
                    Alert { kind: ProblemKind::Failed, node: node.into(), site: "acme".into(), ..<_>::default() };
                present.extend((letter == 'f').then_some(failed));
            }
            sites.cover(&mut present, &tracker, now.elapsed);
            let absence =
                |alert: &Alert| if alert.is_of_site() { sites.absence(&alert.site) } else { Absence::Recovered };
            tracker.observe(present, now.unix, absence);
            let due = tracker.advance(now, AFTER);
            for (word, alerts) in [("begins", due.beginnings), ("ends", due.ends)] {
                messages.extend(alerts.iter().map(|alert| format!("{second} {}{} {word}", alert.node, alert.check)));
            }
        }
        messages
    }

    #[test]
    fn boards_that_fail_and_return_one_by_one_are_one_alert() {
        let state = |second| match second {
            0..20 => "lll",
            20..60 => "fll",
            60..200 => "fff",
            200..250 => "hff",
            _ => "hhh",
        };
        assert_eq!(messages(state), ["50 site:acme begins", "259 site:acme ends"]);
    }

    #[test]
    fn a_board_that_does_not_return_gets_its_own_alert() {
        let state = |second| if second < 100 { "fff" } else { "hhf" };
        assert_eq!(messages(state), ["30 site:acme begins", "160 c begins", "169 site:acme ends"]);
    }

    #[test]
    fn a_board_that_was_dead_before_keeps_its_alert() {
        let state = |second| match second {
            100..140 => "fll",
            200..300 => "fff",
            _ => "fhh",
        };
        assert_eq!(messages(state), ["30 a begins", "230 site:acme begins", "309 site:acme ends"]);
    }

    #[test]
    fn neighbours_that_are_often_late_do_not_hide_a_dead_board() {
        let state = |second| if second % 20 < 3 { "fll" } else { "fhh" };
        assert_eq!(messages(state), ["30 a begins"]);
    }

    #[test]
    fn a_maintenance_is_no_recovery() {
        assert_eq!(messages(|second| if second < 100 { "fff" } else { "mmm" }), ["30 site:acme begins"]);
    }

    #[test]
    fn a_large_site_names_as_many_boards_as_fit() {
        let silent = (0..500).map(|number| key_of(&format!("board-{number:03}"))).collect();
        let output = Attendance { silent, ..Attendance::default() }.alert("acme").output;
        assert!(
            output.starts_with("the site is offline, and all its boards are silent: board-000, board-001"),
            "{output}"
        );
        assert!(output.ends_with("board-029 and 470 more"), "{output}");
    }
}
