//! The list of announcements that cannot be used. The gateway that reads a broker stores it in a key, and
//! `lictor device list` shows it on any machine.

use std::collections::{BTreeMap, HashSet};

use agent_base::{model::is_zero, text::one_line};
use serde::{Deserialize, Serialize};

/// The key with the [`UnusableList`] of a broker is that of its lock, followed by this. The reader's session holds it,
/// so a key without a session is out of date.
pub const UNUSABLE: &str = "/unusable";

/// Maximum size of a list in bytes, well below the 512 KB that a key can have.
const MAX_LIST: usize = 400 << 10;
/// Longer topics and reasons are cut, in characters.
const MAX_TEXT: usize = 300;
/// Maximum number of topics whose reasons are remembered, and of reasons for each.
const MAX_TOPICS: usize = 10_000;
const MAX_REASONS: usize = 20;

/// The announcements on one broker that cannot be used, in JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UnusableList {
    /// Sorted by topic.
    pub announcements: Vec<Unusable>,
    /// At least this many more did not fit into the list.
    pub omitted: usize,
    /// For the next gateway: when the broker has started, in seconds since 1970, if it tells that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker_start: Option<u64>,
}

/// An announcement, or a part of one, that cannot be used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Unusable {
    /// Where it is on the broker.
    pub topic: String,
    /// Why it cannot be used.
    pub reason: String,
    /// A later announcement has replaced it. Retained messages have no order, so the next gateway learns this here.
    #[serde(skip_serializing_if = "is_zero")]
    pub leftover: bool,
}

impl Unusable {
    /// Shortens both texts to one line of limited length.
    pub(super) fn new(topic: &str, reason: &str) -> Self {
        Unusable { topic: shortened(topic), reason: shortened(reason), leftover: false }
    }
}

/// What is wrong with announcements, by their topics.
#[derive(Default)]
pub(super) struct Reasons {
    by_topic: BTreeMap<String, Vec<String>>,
    is_full: bool,
}

impl Reasons {
    /// Replaces the reasons of a topic.
    pub fn set(&mut self, topic: &str, mut reasons: Vec<String>) {
        let topic = shortened(topic);
        self.by_topic.remove(&topic);
        self.is_full &= self.by_topic.len() + 1 >= MAX_TOPICS;
        if reasons.len() > MAX_REASONS {
            let more = reasons.split_off(MAX_REASONS).len();
            reasons.push(format!("and {more} more problems"));
        }
        match (reasons.is_empty(), self.by_topic.len() < MAX_TOPICS) {
            (true, _) => {}
            (false, true) => drop(self.by_topic.insert(topic, reasons.iter().map(|why| shortened(why)).collect())),
            (false, false) => self.is_full = true,
        }
    }

    pub fn has(&self, topic: &str) -> bool {
        self.by_topic.contains_key(topic)
    }

    /// Returns these reasons together with `more`.
    pub fn list(&self, more: impl Iterator<Item = Unusable>) -> UnusableList {
        let known = self.by_topic.iter().flat_map(|(topic, all)| all.iter().map(|why| Unusable::new(topic, why)));
        let mut announcements: Vec<Unusable> = known.chain(more).collect();
        announcements.sort_unstable();
        let mut bytes = 0;
        let fitting = announcements.iter().take_while(|one| {
            bytes += serde_json::to_string(one).map_or(0, |json| json.len() + 1);
            bytes <= MAX_LIST
        });
        let count = fitting.count();
        let omitted = announcements.split_off(count).len() + usize::from(self.is_full);
        UnusableList { announcements, omitted, broker_start: None }
    }
}

impl UnusableList {
    /// Logs what `before` did not have.
    pub(super) fn log_since(&self, before: &UnusableList) {
        let known: HashSet<&Unusable> = before.announcements.iter().collect();
        for Unusable { topic, reason, .. } in self.announcements.iter().filter(|one| !known.contains(one)) {
            log::warn!("the MQTT announcement {topic} cannot be used: {reason}");
        }
    }
}

fn shortened(text: &str) -> String {
    one_line(&text.chars().take(MAX_TEXT).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A list as gateways have first written it. Never rewrite this text.
    const LIST: &str = r#"{"Announcements":[{"Topic":"ha/light/a/config","Reason":"it names no device"}],"Omitted":0}"#;

    #[test]
    fn the_format_stays() {
        let mut reasons = Reasons::default();
        reasons.set("ha/light/a/config", vec!["it names no device".to_owned()]);
        let list = reasons.list(std::iter::empty());
        assert_eq!(serde_json::from_str::<UnusableList>(LIST).unwrap(), list);
        assert_eq!(serde_json::to_string(&list).unwrap(), LIST);
    }

    #[test]
    fn the_format_for_the_next_gateway_stays() {
        // Never rewrite this text.
        let stored = r#"{"Announcements":[{"Topic":"ha/light/a/config","Reason":"why","Leftover":true}],"Omitted":0,"BrokerStart":7}"#;
        let leftover = Unusable { leftover: true, ..Unusable::new("ha/light/a/config", "why") };
        let list = UnusableList { broker_start: Some(7), ..Reasons::default().list(std::iter::once(leftover)) };
        assert_eq!(serde_json::from_str::<UnusableList>(stored).unwrap(), list);
        assert_eq!(serde_json::to_string(&list).unwrap(), stored);
    }

    #[test]
    fn a_long_list_fits_into_a_key_and_says_what_is_missing() {
        let mut reasons = Reasons::default();
        (0..1000).for_each(|number| reasons.set(&format!("{number}{}", "\"".repeat(999)), vec!["why".to_owned()]));
        let list = reasons.list(std::iter::empty());
        assert!(serde_json::to_vec(&list).unwrap().len() < 512 << 10);
        assert!(list.omitted > 0);
        assert_eq!(list.announcements.len() + list.omitted, 1000);
    }
}
