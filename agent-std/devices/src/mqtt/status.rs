//! The rule that makes the status of a device from the availability of its entities:
//!
//! 1. Leftovers do not count: an entity is one if another was announced or "available" later, and has the same
//!    `unique_id` or belongs to the device under its new name. It still counts if it was in use after the other was
//!    announced.
//! 2. An entity that only depends on a bridge is no sign of life: other devices have its topics, too, or they are a part
//!    of another entity's. But if most entities are available, the others only have an extra condition.
//! 3. The device is passing if all other entities are available, critical if none is, and a warning otherwise.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    sync::Arc,
};

use agent_embedded::sleeping::Status;
use agent_health::device::DeviceOutput;

use super::{
    availability::{Judgement, Rule, Verdict},
    entity::{DeviceInfo, Entity},
};

/// A device works if it has this many available entities for each unavailable one. Usually, only one or two entities
/// depend on the bridge alone, and only a few have an extra condition.
const MOST: usize = 3;

/// Where an entity is announced: the topic, and the key of its component.
pub(super) type Place = (Arc<str>, String);

/// An entity of a device.
#[derive(Debug)]
pub(super) struct Member {
    pub entity: Entity,
    /// The number of its last live announcement.
    pub announced: Option<u64>,
    /// The number of the last live "available" that was about it, and not about all entities or other devices.
    pub available: Option<u64>,
    /// The same for "not available".
    pub gone: Option<u64>,
    /// The last `gone` that came too long after the device's announcements to be the last will from before a rename.
    pub failed: Option<u64>,
    /// The previous gateway has found it to be a leftover.
    pub was_leftover: bool,
}

impl Member {
    /// Returns an entity of which no live message is known.
    pub fn new(entity: Entity, was_leftover: bool) -> Self {
        Member { entity, announced: None, available: None, gone: None, failed: None, was_leftover }
    }

    /// The number of the last live message that has shown it to work.
    pub fn seen(&self) -> Option<u64> {
        self.announced.max(self.available)
    }

    /// Is greater for an entity that was in use later. A last will only decides if nothing else does: the broker sends
    /// it when the old connection times out, which may be after the renamed device is back.
    fn recency(&self) -> (Option<u64>, bool, Option<u64>) {
        self.seen().map_or((None, !self.was_leftover, self.gone), |seen| (Some(seen), true, None))
    }
}

/// How a device is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Health {
    pub status: Status,
    pub text: String,
    /// It may replace a worse status. Retained messages that are incomplete or that disagree may not.
    pub is_certain: bool,
}

impl Health {
    pub fn passing(is_certain: bool) -> Self {
        Health { status: Status::Passing, text: "online".to_owned(), is_certain }
    }

    pub fn unknown(why: &str) -> Self {
        Health { status: Status::Warning, text: DeviceOutput::Unknown(why).to_string(), is_certain: false }
    }
}

/// Why an entity does not count, with the topic of the announcement that counts instead.
#[derive(Debug)]
pub(super) enum Leftover {
    Renamed(Arc<str>),
    Moved(Arc<str>),
}

impl fmt::Display for Leftover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Leftover::Renamed(later) => write!(f, "it is a leftover: {later} gives its device another name"),
            Leftover::Moved(later) => write!(f, "it is a leftover: {later} has the same `unique_id`"),
        }
    }
}

/// The entities that say how a device is, and the announcements of those that are left over.
#[derive(Default)]
pub(super) struct Current<'a> {
    pub entities: Vec<&'a Entity>,
    pub leftovers: BTreeMap<Arc<str>, Leftover>,
}

/// Sorts out the leftovers. Entities that are disabled by default only count if no other does. `is_shared` says
/// whether other devices have a topic, too.
pub(super) fn current<'a>(members: &'a BTreeMap<Place, Member>, is_shared: impl Fn(&str) -> bool) -> Current<'a> {
    let mut members: Vec<_> = members.iter().filter(|(_, member)| member.entity.is_watched()).collect();
    if members.iter().any(|(_, member)| member.entity.is_enabled) {
        members.retain(|(_, member)| member.entity.is_enabled);
    }
    members.sort_by_key(|(_, member)| member.recency());
    let name = |member: &Member| member.entity.device.about.name.to_lowercase();
    // With different identifiers, they may be two devices that share only an alias. Neither may hide the other.
    let hardware = |member: &'a Member| {
        let DeviceInfo { id, about, .. } = &*member.entity.device;
        (!about.name.is_empty()).then_some((id, &about.manufacturer, &about.model))
    };
    let last_named: HashMap<_, _> = members.iter().filter_map(|&one| Some((hardware(one.1)?, one))).collect();
    let mut counts = HashMap::<_, usize>::new();
    members.iter().for_each(|(_, member)| *counts.entry(name(member)).or_default() += 1);
    // A renamed device announces its entities again. One that is added by hand often only spells the name differently.
    let is_renamed = |old: String, new: String| old != new && 2 * counts[&new] >= counts[&old];
    let last_by_id: HashMap<_, _> =
        members.iter().filter_map(|&one| Some((one.1.entity.unique_id.as_deref()?, one))).collect();
    let has_own_topic = |member: &Member| member.entity.sources().any(|source| !is_shared(&source.topic));
    let mut current = Current::default();
    for ((topic, _), member) in members {
        let knows_less = |later: &Member| match (&later.entity.rule, &member.entity.rule) {
            (Some(later), Some(earlier)) => later.is_part_of(earlier),
            (later, earlier) => later.is_none() && earlier.is_some(),
        };
        let successor = |&((topic, _), later): &(&Place, &Member)| {
            let is_in_use = member.available.max(member.failed) > later.announced;
            (later.recency() > member.recency() && !is_in_use && !knows_less(later)).then(|| topic.clone())
        };
        let renamed =
            hardware(member).and_then(|it| last_named.get(&it)).filter(|last| is_renamed(name(member), name(last.1)));
        let moved = member.entity.unique_id.as_deref().and_then(|id| last_by_id.get(id));
        let moved = moved.filter(|(_, later)| has_own_topic(later) || !has_own_topic(member));
        let renamed = renamed.and_then(successor).map(Leftover::Renamed);
        match renamed.or_else(|| moved.and_then(successor).map(Leftover::Moved)) {
            Some(why) => drop(current.leftovers.insert(topic.clone(), why)),
            None => current.entities.push(&member.entity),
        }
    }
    current
}

/// Combines the availability of entities. `is_shared` says whether other devices have a topic, too. Returns `None` if
/// it is too early to say: topics that are silent only count when they are overdue.
pub(super) fn combine(
    entities: &[(&Rule, Judgement)],
    is_shared: impl Fn(&str) -> bool,
    is_overdue: bool,
) -> Option<Health> {
    let is_available = |judgement: &Judgement| judgement.verdict == Verdict::Available;
    let mut alive: Vec<_> = entities.iter().filter(|(_, judgement)| is_available(judgement)).collect();
    let missing = entities.len() - alive.len();
    if missing > 0 {
        let has_own_topic = |rule: &Rule| rule.sources.iter().any(|source| !is_shared(&source.topic));
        let has_own_topics = entities.iter().any(|(rule, _)| has_own_topic(rule));
        alive.retain(|(rule, _)| has_own_topic(rule) || !has_own_topics);
    }
    if alive.len() < MOST * missing {
        let mut by_size: Vec<&Rule> = entities.iter().map(|(rule, _)| *rule).collect();
        by_size.sort_by_key(|rule| rule.sources.len());
        alive.retain(|(rule, _)| {
            let mut larger = by_size.iter().rev().take_while(|other| other.sources.len() > rule.sources.len());
            !larger.any(|other| rule.is_part_of(other))
        });
    }
    let (mut off, mut unknown, mut silent) = (None, None, None);
    for (_, judgement) in entities.iter().rev() {
        match &judgement.verdict {
            Verdict::Available => {}
            Verdict::NotAvailable(why) => off = Some(why),
            Verdict::Unknown(why) => unknown = Some(why),
            Verdict::Silent(why) => silent = Some(why),
        }
    }
    let is_live = alive.iter().any(|(_, judgement)| judgement.is_live);
    let is_complete = missing == 0 && alive.iter().all(|(_, judgement)| judgement.is_complete);
    let unknown = unknown.or(silent.filter(|_| is_overdue));
    match (alive.is_empty() && missing > 0, off, unknown) {
        (true, Some(why), _) => Some(Health { status: Status::Critical, text: why.clone(), is_certain: true }),
        (true, None, why) => why.map(|why| Health::unknown(why)),
        (false, None, None) => {
            let mut health = Health::passing(is_live || is_complete);
            let topics = entities.iter().flat_map(|(rule, _)| &rule.sources).map(|source| &*source.topic);
            if !entities.is_empty() && topics.clone().all(&is_shared) {
                let topics = Vec::from_iter(BTreeSet::from_iter(topics)).join(" and ");
                health.text = DeviceOutput::OnlyShared(&format!("{topics}, which other devices share")).to_string();
            }
            Some(health)
        }
        (false, None, Some(why)) => Some(Health { is_certain: is_live, ..Health::unknown(why) }),
        (false, Some(why), _) => {
            let text = format!("{missing} of {} entities are not available. {why}", entities.len());
            Some(Health { status: Status::Warning, text, is_certain: is_live })
        }
    }
}
