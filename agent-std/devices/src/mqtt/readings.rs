//! What the availability topics of a device have last said.
//!
//! A retained message may be older than a live one that came before it: the last will of many devices is not retained,
//! and a broker that has crashed loads what it saved some time ago. So a retained "available" never replaces "not
//! available". Its topic is then stale, which the node's metadata keeps for the next gateway.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use super::{
    availability::{Reading, Source, Verdict},
    subscriptions::MAX_PAYLOAD,
    template::Payload,
};

/// Separates stale topics in the metadata. No topic contains it.
const SEPARATOR: &str = "+";
/// Maximum number of stale topics that no device has. Each has at most 1 KB.
const MAX_UNOWNED: usize = crate::gateway::MAX_DEVICES;

#[derive(Default)]
pub(super) struct Readings {
    by_source: HashMap<Arc<Source>, Reading>,
    /// Topics whose retained message is known to be older than their last "not available".
    stale: BTreeSet<String>,
}

impl Readings {
    pub fn get(&self, source: &Source) -> Option<&Reading> {
        self.by_source.get(source)
    }

    pub fn is_empty(&self) -> bool {
        self.by_source.is_empty()
    }

    /// Returns the topics that have said something.
    pub fn topics(&self) -> HashSet<String> {
        self.by_source.keys().map(|source| source.topic.clone()).collect()
    }

    pub fn is_stale(&self, topic: &str) -> bool {
        self.stale.contains(topic)
    }

    /// Returns why a message after the last "available" was invalid. It may have been a last will.
    pub fn ignored(&self) -> Option<&str> {
        self.by_source.values().filter_map(|reading| reading.ignored.as_deref()).min()
    }

    /// Takes a message. `number` is `None` if it is retained.
    pub fn read(&mut self, source: &Arc<Source>, payload: &Payload<'_>, number: Option<u64>) {
        let new = Reading::new(source.read(payload), number);
        // With a template, messages that say nothing about availability are common.
        if let (Verdict::Unknown(why), None, false) = (&new.verdict, &source.template, payload.bytes().is_empty())
            && let Some(known) = self.by_source.get_mut(source).filter(|known| known.is_on())
        {
            known.ignored.get_or_insert_with(|| why.clone());
        }
        let is_heartbeat = new.is_on() && source.uses_clock() && payload.bytes().len() <= MAX_PAYLOAD;
        self.take(source, Reading { heartbeat: is_heartbeat.then(|| payload.bytes().into()), ..new });
    }

    /// Takes what a source says.
    pub fn take(&mut self, source: &Arc<Source>, mut new: Reading) {
        let (topic, number) = (&source.topic, new.number);
        if new.is_on() && number.is_some() || new.is_off() && number.is_none() {
            self.stale.remove(topic);
        }
        let is_valid = new.is_on() || new.is_off();
        match self.by_source.get(source).filter(|known| known.is_on() || known.is_off()) {
            // As in Home Assistant, an invalid message is ignored. But if the template is unsupported, the message may
            // mean "not available", so the entity becomes unknown.
            Some(known) if !is_valid && (known.is_off() || !source.is_unsupported) => return,
            Some(known) if number.is_none() => {
                if known.is_off() && new.is_on() {
                    self.stale.insert(topic.clone());
                }
                if known.is_off() || known.number.is_some() {
                    return;
                }
            }
            None if new.is_on() && self.stale.contains(topic) => new = outdated(source),
            _ => {}
        }
        self.by_source.insert(source.clone(), new);
    }

    /// A new connection begins, and the broker says everything again. Of a critical device, the reasons are kept.
    pub fn begin_anew(&mut self, is_critical: bool) {
        self.by_source.retain(|source, reading| is_critical && reading.is_off() || !source.is_readable());
        self.by_source.values_mut().for_each(|reading| reading.is_former = true);
    }

    /// Forgets all sources but these. Stale topics that are not needed any more move to `unowned`, and come back from
    /// there, so that deleting and repeating an announcement revives nothing.
    pub fn retain(&mut self, sources: &HashSet<&Arc<Source>>, unowned: &mut HashSet<String>) {
        self.by_source.retain(|source, _| sources.contains(source));
        let unneeded = self.stale.extract_if(.., |topic| sources.iter().all(|source| source.topic != *topic));
        let unneeded: Vec<String> = unneeded.collect();
        let room = MAX_UNOWNED.saturating_sub(unowned.len());
        unowned.extend(unneeded.into_iter().take(room));
        for source in sources {
            if unowned.remove(&source.topic) {
                self.restore(&source.topic);
            }
        }
    }

    /// Returns the stale topics as the node's metadata has them.
    pub fn stale(&self) -> String {
        self.stale.iter().map(String::as_str).collect::<Vec<_>>().join(SEPARATOR)
    }

    /// Takes the stale topics that an earlier gateway has found.
    pub fn restore(&mut self, stale: &str) {
        for topic in stale.split(SEPARATOR).filter(|topic| !topic.is_empty()) {
            let mut is_stale = true;
            for (source, reading) in self.by_source.iter_mut().filter(|(source, _)| source.topic == topic) {
                match (reading.number, reading.is_on()) {
                    (None, true) => *reading = outdated(source),
                    (None, false) => is_stale &= !reading.is_off(),
                    (Some(_), is_on) => is_stale &= !is_on,
                }
            }
            self.stale.extend(is_stale.then(|| topic.to_owned()));
        }
    }

    /// Makes all topics stale whose "available" is only retained.
    pub fn distrust_retained(&mut self) {
        for (source, reading) in self.by_source.iter_mut().filter(|(_, it)| it.is_on() && it.number.is_none()) {
            *reading = outdated(source);
            self.stale.insert(source.topic.clone());
        }
    }

    /// Whether a retained message is distrusted that the device may have written while nobody listened.
    pub fn is_in_doubt(&self) -> bool {
        let mut all = self.by_source.iter();
        !self.stale.is_empty() && all.any(|(source, reading)| reading.is_former && self.stale.contains(&source.topic))
    }

    /// The device or its bridge has shown that it works, so the retained messages on these topics are true. Returns
    /// those that were in doubt.
    pub fn confirm(&mut self, is_confirmed: impl Fn(&str) -> bool) -> BTreeSet<String> {
        let mut confirmed = BTreeSet::new();
        for (source, reading) in &mut self.by_source {
            if reading.is_former && self.stale.contains(&source.topic) && is_confirmed(&source.topic) {
                *reading = Reading::new(Verdict::Available, None);
                confirmed.insert(source.topic.clone());
            }
        }
        self.stale.retain(|topic| !confirmed.contains(topic));
        confirmed
    }
}

fn outdated(source: &Source) -> Reading {
    let verdict = Verdict::NotAvailable(format!("{}: {}", source.topic, source.not_available));
    Reading { is_former: true, ..Reading::new(verdict, None) }
}
