//! Whether an entity is available, by the rules of Home Assistant.
//!
//! Home Assistant calls everything else "unavailable". Here, what cannot be read or was not said yet is told apart.

use std::sync::Arc;

use super::{
    template::{Payload, Template},
    topic::has_wildcard,
};

/// How much of a message that cannot be read is quoted, in characters.
const MAX_QUOTE: usize = 60;

/// How the topics of a rule are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// All must say that the entity is available.
    All,
    /// One is enough.
    Any,
    /// The last message decides.
    Latest,
}

/// Topics that say whether an entity is available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rule {
    pub mode: Mode,
    pub sources: Vec<Arc<Source>>,
}

/// One of these topics, and what its messages mean.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Source {
    pub topic: String,
    pub template: Option<Template>,
    /// The template uses something that cannot be evaluated here. Home Assistant may read the messages on which it fails.
    pub is_unsupported: bool,
    pub available: String,
    pub not_available: String,
}

/// What a source or a rule says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Available,
    /// With the topic and the message that say so.
    NotAvailable(String),
    /// The messages cannot be read, or their order is unknown.
    Unknown(String),
    /// The topic that would decide has said nothing yet.
    Silent(String),
}

/// What a source has last said.
#[derive(Clone, Debug)]
pub(super) struct Reading {
    pub verdict: Verdict,
    /// Grows with each live message. Retained messages have no order, and no number.
    pub number: Option<u64>,
    /// It is from before the current connection to the broker.
    pub is_former: bool,
    /// The message that says "available", if the template depends on the time of day. Later ones may be unreadable.
    pub heartbeat: Option<Box<[u8]>>,
    /// Why the first invalid message after this one was ignored.
    pub ignored: Option<String>,
}

/// What a rule says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Judgement {
    pub verdict: Verdict,
    /// A live message has said that the entity is available.
    pub is_live: bool,
    /// No message that is missing could change the verdict.
    pub is_complete: bool,
}

impl Source {
    /// Home Assistant accepts a wildcard in an availability topic, but drops all messages that match it.
    pub fn is_readable(&self) -> bool {
        !has_wildcard(&self.topic)
    }

    /// Whether the meaning of a message may change with the time of day.
    pub fn uses_clock(&self) -> bool {
        self.template.as_ref().is_some_and(Template::uses_clock)
    }

    /// Returns what a message says.
    pub fn read(&self, payload: &Payload<'_>) -> Verdict {
        let Source { topic, template, available, not_available, .. } = self;
        match payload.apply(template.as_ref()) {
            Ok(said) if said == *available => Verdict::Available,
            Ok(said) if said == *not_available => Verdict::NotAvailable(format!("{topic}: {said}")),
            Ok(said) => {
                let said: String = said.chars().take(MAX_QUOTE).collect();
                Verdict::Unknown(format!("{topic} says {said:?}, and not {available:?} or {not_available:?}"))
            }
            Err(why) => Verdict::Unknown(format!("{topic}: {why}")),
        }
    }

    /// Returns roughly how many bytes it needs.
    pub fn size(&self) -> usize {
        let Source { topic, template, available, not_available, .. } = self;
        let texts = topic.len() + template.as_ref().map_or(0, Template::len) + available.len() + not_available.len();
        size_of::<Self>() + texts
    }
}

impl Reading {
    pub fn new(verdict: Verdict, number: Option<u64>) -> Self {
        Reading { verdict, number, is_former: false, heartbeat: None, ignored: None }
    }

    pub fn is_off(&self) -> bool {
        matches!(self.verdict, Verdict::NotAvailable(_))
    }

    pub fn is_on(&self) -> bool {
        self.verdict == Verdict::Available
    }
}

impl Rule {
    /// Combines what each topic has last said.
    pub fn judge<'a>(&self, reading: impl Fn(&Source) -> Option<&'a Reading>) -> Judgement {
        let (mut said, mut silent) = (Vec::new(), None);
        for source in &self.sources {
            match reading(source) {
                Some(found) => said.push(found),
                None => silent = Some(Verdict::Silent(format!("{} says nothing", source.topic))),
            }
        }
        let find = |wanted: fn(&Reading) -> bool| said.iter().find(|it| wanted(it)).map(|it| it.verdict.clone());
        let (on, off) = (find(Reading::is_on), find(Reading::is_off));
        let unknown = find(|reading| !reading.is_on() && !reading.is_off());
        let is_complete = self.mode != Mode::Latest || silent.is_none() && unknown.is_none();
        let live = said.iter().filter(|it| it.number.is_some() && (it.is_on() || it.is_off()));
        let verdict = match (self.mode, live.max_by_key(|reading| reading.number), on, off) {
            (Mode::All, _, on, off) => off.or(unknown).or(silent).or(on),
            (Mode::Any, _, on, off) => on.or(unknown).or(off).or(silent),
            (Mode::Latest, Some(last), ..) => Some(last.verdict.clone()),
            (Mode::Latest, None, Some(_), Some(Verdict::NotAvailable(why))) => {
                Some(Verdict::Unknown(format!("retained messages disagree, and their order is unknown. {why}")))
            }
            (Mode::Latest, None, on, off) => on.or(off).or(unknown).or(silent),
        };
        let is_live = said.iter().any(|reading| reading.is_on() && reading.number.is_some());
        Judgement { verdict: verdict.unwrap_or(Verdict::Available), is_live, is_complete }
    }

    /// Whether `other` has all topics of this rule, and more.
    pub fn is_part_of(&self, other: &Rule) -> bool {
        self.sources.len() < other.sources.len() && self.sources.iter().all(|source| other.has(&source.topic))
    }

    pub fn has(&self, topic: &str) -> bool {
        self.sources.iter().any(|source| source.topic == topic)
    }
}
