//! The problems of members that this agent has seen in gossip itself, such as two members with one name.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use agent_health::MAX_OBSERVED;

/// Time for which a problem is stored after its last report.
const PROBLEM_TTL: Duration = Duration::from_secs(600);
/// The same time for problems of this agent. They are reported every minute while they last, but nothing reports their
/// end.
const OWN_PROBLEM_TTL: Duration = Duration::from_secs(180);

/// Problems of members by the member's name, and until when they are shown.
#[derive(Debug, Default)]
pub(super) struct Troubles(BTreeMap<String, (Instant, String)>);

impl Troubles {
    /// Records a problem of a member, whether it is new or continues.
    pub fn begin(&mut self, now: Instant, member: String, text: String, own: &str) {
        self.0.retain(|_, (until, _)| *until > now);
        if self.0.len() < MAX_OBSERVED || self.0.contains_key(&member) {
            let until = now + if member == own { OWN_PROBLEM_TTL } else { PROBLEM_TTL };
            self.0.insert(member, (until, text));
        }
    }

    /// Removes the problem of a member that has joined, changed or gone, because it may be out of date. A problem that
    /// persists is reported again.
    pub fn end(&mut self, member: &str) {
        self.0.remove(member);
    }

    /// Returns the members that have a problem.
    pub fn members(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    /// Returns the problem of the member, or an empty text if there is none.
    pub fn of(&self, now: Instant, member: &str) -> String {
        self.0.get(member).filter(|(until, _)| *until > now).map(|(_, text)| text.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_are_shown_until_the_member_changes_or_they_expire() {
        let (now, mut troubles) = (Instant::now(), Troubles::default());
        for name in ["moved", "deaf", "own"] {
            troubles.begin(now, name.into(), format!("{name} has trouble"), "own");
        }
        assert_eq!(troubles.of(now, "moved"), "moved has trouble");
        troubles.end("moved");
        let shown =
            |after: u64| ["moved", "deaf", "own"].map(|name| troubles.of(now + Duration::from_secs(after), name));
        assert_eq!(shown(120), ["", "deaf has trouble", "own has trouble"]);
        assert_eq!(shown(200), ["", "deaf has trouble", ""]);
        assert_eq!(shown(600), ["", "", ""]);
    }

    #[test]
    fn a_problem_that_continues_stays_when_there_are_many() {
        let (now, mut troubles) = (Instant::now(), Troubles::default());
        for number in 0..=MAX_OBSERVED {
            troubles.begin(now, number.to_string(), "deaf".into(), "own");
        }
        let later = now + PROBLEM_TTL / 2;
        troubles.begin(later, "0".into(), "still deaf".into(), "own");
        assert_eq!(troubles.of(now + PROBLEM_TTL, "0"), "still deaf");
        assert_eq!(troubles.of(now, &MAX_OBSERVED.to_string()), "");
    }
}
