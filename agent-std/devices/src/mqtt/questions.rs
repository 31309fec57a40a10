//! What to ask a broker for, and when.
//!
//! Brokers drop messages if too many wait for a client: mosquitto does so above 1,000, also with those that it has
//! kept. So only one question is asked at a time, and the next one when all answers have arrived. The announcements of
//! a large house are too many for one question. Then smaller ones follow:
//!
//! 1. Devices of the same kind have entities with the same names, so each of these names finds all of them.
//! 2. Where topics have no such names, what one device calls itself in its topics is replaced by `+`. This finds its kin, and
//!    then their announcements by their whole topics.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{announced::CONFIG, topic::has_wildcard};

/// A broker may have dropped messages if it had this many to send.
const MANY: usize = 1000;
/// How many topics of single devices are asked for at once.
const TOPICS: usize = 500;

/// The questions to a broker.
pub(super) struct Questions {
    /// Begins the topics of announcements. It ends with a slash.
    prefix: String,
    /// Topics of single devices that were not asked for yet.
    topics: VecDeque<String>,
    /// What was asked last, until it is answered.
    asked: Option<Asked>,
    /// Which device has an entity of this name. `None`: several have one, so it was asked for or will be.
    entities: BTreeMap<Box<str>, Option<Box<str>>>,
    /// Names of entities that were not asked for yet.
    names: BTreeSet<Box<str>>,
    /// Questions for the kin of devices, by their topics.
    kin: BTreeMap<String, Kin>,
    /// Topics on which kin may have announced themselves.
    guesses: VecDeque<String>,
    /// Number of announcements that the last question has brought.
    heard: usize,
    /// The broker has more than it can send at once.
    has_many: bool,
}

enum Asked {
    All,
    Entity(String),
    Kin(String, Kin),
    Guesses(Vec<String>),
    Topics,
}

/// What the topics of devices of one kind have in common.
struct Kin {
    /// What is before and behind the device's word in one of its topics.
    around: (String, String),
    /// The topics of the announcements of one device, with [`WORD`] in place of its word.
    announcements: Vec<String>,
}

/// Stands for what a device calls itself. No topic contains it.
const WORD: &str = "\0";
/// Maximum number of kinds of devices whose kin is looked for.
const KINDS: usize = 20;

/// What to do next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Ask for these topics.
    Ask(Vec<String>),
    /// This question was answered, and its topics are also in another one.
    End(Vec<String>),
    /// There were too many answers. [`Questions::look_for_kin`] helps.
    Look,
    /// Wait for the answer, or for something to ask.
    Wait,
}

impl Questions {
    /// `prefix` begins the topics of announcements.
    pub fn new(prefix: &str) -> Self {
        Questions {
            prefix: format!("{prefix}/"),
            topics: VecDeque::new(),
            asked: None,
            entities: BTreeMap::new(),
            names: BTreeSet::new(),
            kin: BTreeMap::new(),
            guesses: VecDeque::new(),
            heard: 0,
            has_many: false,
        }
    }

    /// Notes that all announcements are being asked for.
    pub fn begin(&mut self) {
        self.asked = Some(Asked::All);
    }

    /// Adds topics of single devices.
    pub fn add(&mut self, topics: Vec<String>) {
        self.topics.extend(topics);
    }

    /// Looks for the kin of a device. `announcements` and `topics` are the device's.
    pub fn look_for_kin<'a>(&mut self, announcements: &[&str], topics: impl Iterator<Item = &'a str>) {
        for topic in topics.filter(|topic| !has_wildcard(topic)) {
            let mut at = 0;
            for word in topic.split('/') {
                let around = (topic[..at].to_owned(), topic[at + word.len()..].to_owned());
                at += word.len() + 1;
                let filter = format!("{}+{}", around.0, around.1);
                if word.len() > 1 && announcements.iter().all(|own| own.contains(word)) && self.kin.len() < KINDS {
                    let of_kin = || announcements.iter().map(|own| own.replace(word, WORD)).collect();
                    self.kin.entry(filter).or_insert_with(|| Kin { around, announcements: of_kin() });
                    return;
                }
            }
        }
    }

    /// Notes a message that the broker has kept.
    pub fn hear(&mut self, topic: &str) {
        if let Some(Asked::Kin(_, Kin { around, announcements })) = &self.asked
            && let Some(word) = topic.strip_prefix(&*around.0).and_then(|rest| rest.strip_suffix(&*around.1))
        {
            self.guesses.extend(announcements.iter().map(|of_kin| of_kin.replace(WORD, word)));
        }
        let Some(rest) = topic.strip_prefix(&self.prefix).and_then(|rest| rest.strip_suffix(CONFIG)) else { return };
        self.heard += 1;
        let mut words = rest.split('/').skip(1);
        let (Some(device), Some(entity)) = (words.next(), words.next()) else { return };
        match self.entities.get_mut(entity) {
            None => drop(self.entities.insert(entity.into(), Some(device.into()))),
            Some(known) if known.as_deref().is_some_and(|other| other != device) => {
                *known = None;
                self.names.insert(entity.into());
            }
            Some(_) => {}
        }
    }

    /// All messages have arrived that the last question has brought. `is_known` tells whether there was an announcement
    /// on a topic.
    pub fn end(&mut self, is_known: impl Fn(&str) -> bool) -> Next {
        let heard = std::mem::take(&mut self.heard);
        match self.asked.take() {
            Some(Asked::All) => {
                self.has_many = heard >= MANY;
                if self.has_many { Next::Look } else { Next::Wait }
            }
            Some(Asked::Entity(filter)) => {
                if heard >= 2 * MANY {
                    log::warn!(
                        "the MQTT broker has {heard} announcements for {filter}. If devices are missing, it drops some: set its \
                         max_queued_messages to 100000"
                    );
                }
                Next::End(vec![filter])
            }
            Some(Asked::Kin(filter, _)) => {
                self.guesses.retain(|topic| !is_known(topic));
                Next::End(vec![filter])
            }
            Some(Asked::Guesses(topics)) => Next::End(topics),
            Some(Asked::Topics) | None => Next::Wait,
        }
    }

    /// Whether all announcements that the broker has kept were asked for.
    pub fn has_all(&self) -> bool {
        let is_busy = self.asked.as_ref().is_some_and(|asked| !matches!(asked, Asked::Topics));
        let has_more = !self.names.is_empty() || !self.kin.is_empty() || !self.guesses.is_empty();
        !(is_busy || self.has_many && has_more)
    }

    /// Whether the broker has answered everything that there is to ask.
    pub fn is_done(&self) -> bool {
        self.has_all() && self.asked.is_none() && self.topics.is_empty()
    }

    /// Returns what to ask next.
    pub fn next(&mut self) -> Next {
        if self.asked.is_some() {
            return Next::Wait;
        }
        if let Some(name) = self.names.pop_first().filter(|_| self.has_many) {
            let filter = format!("{}+/+/{name}{CONFIG}", self.prefix);
            self.asked = Some(Asked::Entity(filter.clone()));
            return Next::Ask(vec![filter]);
        }
        if !self.guesses.is_empty() {
            let some: Vec<String> = self.guesses.drain(..self.guesses.len().min(TOPICS)).collect();
            self.asked = Some(Asked::Guesses(some.clone()));
            return Next::Ask(some);
        }
        if let Some((filter, kin)) = self.kin.pop_first() {
            self.asked = Some(Asked::Kin(filter.clone(), kin));
            return Next::Ask(vec![filter]);
        }
        if self.topics.is_empty() {
            return Next::Wait;
        }
        self.asked = Some(Asked::Topics);
        Next::Ask(self.topics.drain(..self.topics.len().min(TOPICS)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Answers all questions, each with at most `limit` announcements. Returns how many devices were found.
    fn found(devices: usize, entities: usize, limit: usize) -> usize {
        let topics: Vec<[String; 2]> = (0..devices)
            .flat_map(|device| (0..entities).map(move |entity| [format!("d{device}"), format!("e{entity}")]))
            .collect();
        let (mut questions, mut known) = (Questions::new("ha"), BTreeSet::new());
        let mut answer = |questions: &mut Questions, wanted: Option<&str>| {
            let fits =
                topics.iter().filter(|[_, entity]| wanted.is_none_or(|wanted| wanted.contains(&format!("/{entity}/"))));
            for [device, entity] in fits.take(limit) {
                questions.hear(&format!("ha/sensor/{device}/{entity}/config"));
                known.insert(device.clone());
            }
        };
        questions.begin();
        answer(&mut questions, None);
        assert_eq!((questions.next(), questions.has_all()), (Next::Wait, false));
        assert_eq!(questions.end(|_| false), if devices * entities < MANY { Next::Wait } else { Next::Look });
        while let Next::Ask(filters) = questions.next() {
            answer(&mut questions, Some(&filters[0]));
            assert_eq!(questions.end(|_| false), Next::End(filters));
        }
        assert!(questions.has_all());
        known.len()
    }

    #[test]
    fn a_large_house_is_asked_for_in_parts() {
        assert_eq!(found(1000, 15, 1500), 1000);
        assert_eq!(found(60, 15, 1500), 60);
    }

    #[test]
    fn kin_is_found_where_entities_have_no_names() {
        let mut questions = Questions::new("ha");
        questions.begin();
        (0..MANY).for_each(|number| questions.hear(&format!("ha/sensor/d1_e{number}/config")));
        assert_eq!(questions.end(|_| false), Next::Look);
        let announced = ["ha/sensor/d1_a/config", "ha/light/d1_b/config"];
        questions.look_for_kin(&announced, ["home/d1/status", "bridge/state"].into_iter());
        assert_eq!(questions.next(), Next::Ask(vec!["home/+/status".to_owned()]));
        ["home/d1/status", "home/d2/status", "other/d3/status"].into_iter().for_each(|topic| questions.hear(topic));
        assert_eq!(questions.end(|topic| announced.contains(&topic)), Next::End(vec!["home/+/status".to_owned()]));
        let guesses = ["ha/sensor/d2_a/config", "ha/light/d2_b/config"].map(str::to_owned).to_vec();
        assert_eq!((questions.has_all(), questions.next()), (false, Next::Ask(guesses.clone())));
        assert_eq!((questions.end(|_| false), questions.next()), (Next::End(guesses), Next::Wait));
        assert!(questions.has_all());
    }

    #[test]
    fn topics_of_devices_are_asked_for_in_turn() {
        let mut questions = Questions::new("ha");
        questions.add((0..700).map(|number| number.to_string()).collect());
        let counts = [(); 3].map(|()| match (questions.next(), questions.end(|_| false)) {
            (Next::Ask(topics), Next::Wait) => topics.len(),
            _ => 0,
        });
        assert_eq!(counts, [500, 200, 0]);
    }
}
