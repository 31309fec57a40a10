//! A device behind a broker: its entities, and what was said about them.

mod report;

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    net::IpAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use agent_embedded::sleeping::Status;

use super::{
    OVERDUE_TIME,
    availability::{Mode, Reading, Source, Verdict},
    entity::Entity,
    esphome,
    readings::Readings,
    status::{self, Current, Health, Leftover, Member, Place},
    subscriptions::Subscriptions,
    tasmota,
    template::Payload,
};
use crate::catalog::{About, Entry};

/// A broker that is stopped writes the last wills of all devices just before it ends the connections.
const LAST_WILL_TIME: Duration = Duration::from_secs(2);
/// A device goes off within this time after it has announced its sleep.
const FALLING_ASLEEP_TIME: Duration = Duration::from_secs(3);
/// The last will of a device's old connection arrives within this time after a rename. A broker notices a dead
/// connection after 1.5 times the keepalive, which is up to two minutes on common devices.
const KEEPALIVE_TIME: Duration = Duration::from_secs(300);
/// Devices send their availability within a second or two of their announcement.
const SILENT_TIME: Duration = Duration::from_secs(10);
/// For how many seconds a state without `expire_after` shows that its device works. Nothing announces the interval of
/// such states. By default, it is one minute in ESPHome and five in Tasmota, so this allows for a lost message.
const STEADY_STATE_SECONDS: u32 = 900;

/// The time since the gateway's start, and the time of day.
#[derive(Clone, Copy)]
pub(super) struct Clock {
    pub now: Duration,
    pub date: SystemTime,
}

/// A message on a topic that a device needs.
pub(super) struct Heard<'a> {
    /// The topic filter that it matches.
    pub filter: &'a str,
    pub payload: &'a Payload<'a>,
    /// See [`Reading::number`].
    pub number: Option<u64>,
}

#[derive(Default)]
pub(super) struct Device {
    pub members: BTreeMap<Place, Member>,
    /// The announcements with entities that do not count.
    pub leftovers: BTreeMap<Arc<str>, Leftover>,
    /// What its node may have as its identifier.
    pub ids: BTreeSet<String>,
    /// The connections by which it is found.
    pub connections: BTreeSet<String>,
    /// The topics that are read for it.
    pub topics: BTreeSet<Box<str>>,
    /// When one of its announcements has changed, or the device has first spoken, until this was considered.
    pub changed: Option<Duration>,
    /// When a change of its announcements was last evaluated.
    considered: Duration,
    /// Name of its node.
    pub node: Option<Box<str>>,
    /// The node that it had before it was renamed, until the new one is written.
    pub former: Option<Box<Entry>>,
    pub about: Arc<About>,
    pub address: Option<IpAddr>,
    /// What ESPHome has published as its address. A renamed device may have several.
    published: Vec<IpAddr>,
    /// Another gateway has the device, too, and looks after its node.
    pub is_elsewhere: bool,
    /// There is something to say. See [`Report::is_alive`](super::announced::Report::is_alive).
    news: Option<bool>,
    /// Before this time, that it is off may only mean that the broker restarts.
    doubtful_until: Duration,
    /// The broker has restarted since the device was last available, and the device had its time to reconnect.
    has_had_grace: bool,
    /// When the broker was first asked about it.
    since: Duration,
    /// The broker had time enough to say how the device is, so what is missing now is unknown.
    is_overdue: bool,
    readings: Readings,
    /// What its availability topics say.
    health: Option<Health>,
    /// The longest `expire_after` of its entities.
    promise: Option<u32>,
    /// The first of these times has passed.
    has_waited: bool,
    /// An entity without `expire_after` has an availability topic that no other device has.
    has_steady_entity: bool,
    /// When it last published a state that restarts its timeout, and whether the broker has retained one that expires.
    last_state: Option<Duration>,
    has_retained_state: bool,
    /// When it last published a state that does not expire. `None` once only its expiring sensors still publish.
    last_steady_state: Option<Duration>,
    /// Its node keeps a worse status than retained messages suggest, so its states are read for a sign of life.
    is_doubted: bool,
    /// It has written a state since it was last off.
    is_confirmed: bool,
    /// Topics whose doubtful retained "available" it has proved true, until other devices with these topics are told.
    pub confirmed: BTreeSet<String>,
    /// This gateway has compared it with its node at least once.
    has_reported: bool,
    /// Its last report was critical. The servers may not have stored that yet.
    is_reported_critical: bool,
    /// The last report could not say how it is.
    is_undecided: bool,
    /// One of its templates depends on the time of day.
    uses_clock: bool,
    /// Within how many seconds it is back from a sleep, and whether a live message has said so.
    sleep: Option<(u32, bool)>,
    /// When a retained sleep began that should have ended long ago.
    overslept: Option<SystemTime>,
    /// It was online after its last sleep, so it must announce the next one.
    is_awake: bool,
    /// Only a retained "available" says that it is awake. If it goes off before this time, a retained sleep was the newer one.
    may_fall_asleep_until: Duration,
}

impl Device {
    /// Returns a device that has just announced itself.
    pub fn new(now: Duration) -> Self {
        Device { since: now, doubtful_until: now + LAST_WILL_TIME, ..Device::default() }
    }

    /// The connection to the broker has ended, and it says everything again.
    pub fn begin_anew(&mut self, now: Duration, is_critical: bool) {
        self.since = now;
        self.last_steady_state = self.last_steady_state.and(Some(now));
        // A connection that breaks again and again must not hide a failure for ever.
        if !std::mem::replace(&mut self.has_had_grace, true) {
            self.doubtful_until = now + OVERDUE_TIME;
        }
        self.is_overdue = false;
        self.is_confirmed = false;
        self.is_undecided = true;
        // It may have gone to sleep in the meantime.
        self.is_awake = false;
        self.sleep = self.sleep.map(|(within, _)| (within, false));
        self.readings.begin_anew(is_critical || self.is_reported_critical);
        self.health = None;
    }

    pub fn entities(&self) -> impl Iterator<Item = &Entity> {
        self.members.values().map(|member| &member.entity)
    }

    /// Whether a node has one of its identifiers, or none, as in the first release.
    pub fn may_own(&self, node: &Entry) -> bool {
        node.id.is_empty() || self.ids.contains(&*node.id)
    }

    /// Whether something says how the device is.
    pub fn is_watched(&self) -> bool {
        self.entities().any(Entity::is_watched)
    }

    /// Whether the broker has said anything about the device, or had time enough to do so.
    pub fn has_spoken(&self) -> bool {
        let has_state = self.last_state.is_some() || self.has_retained_state || self.sleep.is_some();
        has_state || self.is_overdue || self.has_waited || self.health.is_some() && !self.readings.is_empty()
    }

    /// Whether it is too early for users to miss its node.
    pub fn is_new(&self, now: Duration) -> bool {
        now < self.since + SILENT_TIME
    }

    /// Returns a topic on which a message must arrive before its status can be written, once users begin to miss it.
    pub fn awaited_topic(&self, now: Duration) -> Option<&str> {
        if self.is_elsewhere || self.is_new(now) || self.has_spoken() && !self.is_undecided {
            return None;
        }
        let silent = self.entities().flat_map(Entity::sources).find(|source| self.readings.get(source).is_none());
        let state =
            || self.entities().filter(|entity| entity.expire_after.is_some()).find_map(|it| it.state.as_deref());
        silent.map(|source| &*source.topic).or_else(state)
    }

    /// See [`Readings::ignored`].
    pub fn ignored_message(&self) -> Option<&str> {
        self.readings.ignored()
    }

    /// Returns the seconds within which it must publish a state.
    fn timeout(&self) -> Option<u32> {
        Some(self.promise?.max(self.last_steady_state.map_or(0, |_| STEADY_STATE_SECONDS)))
    }

    fn is_asleep(&self) -> bool {
        self.sleep.is_some() && !self.is_awake
    }

    /// Whether it has announced a sleep during this connection to the broker.
    fn has_live_sleep(&self) -> bool {
        self.sleep.is_some_and(|(_, is_live)| is_live)
    }

    fn is_available(&self) -> bool {
        self.health.as_ref().is_some_and(|health| health.status == Status::Passing)
    }

    /// Returns the topics that it needs, in the order in which to subscribe to them.
    pub fn wanted_topics(&self) -> impl Iterator<Item = &str> {
        let needs_states = self.is_doubted || self.entities().any(|entity| entity.expire_after.is_some());
        let states = self.entities().filter(move |_| needs_states).flat_map(Entity::states);
        self.entities().flat_map(Entity::topics).chain(states)
    }

    /// Returns the availability topics without which it cannot work. A bridge that has a substitute is not among them.
    fn needed_topics(&self) -> BTreeSet<String> {
        let rules = self.entities().filter_map(|entity| entity.rule.as_ref());
        let strict = rules.filter(|rule| rule.mode == Mode::All || rule.sources.len() == 1);
        strict.flat_map(|rule| &rule.sources).map(|source| source.topic.clone()).collect()
    }

    /// Notes that there is something to report.
    pub fn add_news(&mut self, is_alive: bool) {
        self.news = Some(is_alive || self.news == Some(true));
    }

    /// Takes a message. Returns whether it is a new "not available", which the broker may not have retained.
    pub fn hear(&mut self, now: Duration, heard: &Heard<'_>, topics: &Subscriptions) -> bool {
        let Heard { filter, payload, number } = *heard;
        let is_live = number.is_some();
        if self.entities().any(|entity| entity.address_topic.as_deref() == Some(filter)) {
            self.judge_again(topics);
        }
        let sources = self.entities().flat_map(Entity::sources);
        let sources: HashSet<_> = sources.filter(|it| it.topic == filter && it.is_readable()).cloned().collect();
        let has_gone = !sources.is_empty() && self.read(now, heard, &sources, topics);
        if self.entities().any(|entity| entity.sleep.as_deref() == Some(filter)) {
            if let Some(within) = tasmota::sleep(payload.bytes()) {
                self.sleep = Some((within, is_live || self.has_live_sleep()));
                self.overslept = tasmota::overdue_since(payload.bytes(), payload.date()).filter(|_| !is_live);
                // A retained message may be older than the time when the device was last online.
                self.is_awake &= !is_live;
                self.add_news(is_live);
            }
            return false;
        }
        let with_state = self.entities().filter(|entity| entity.states().any(|topic| topic == filter));
        let Some(expires) = with_state.map(|entity| entity.expire_after.is_some()).max() else { return has_gone };
        let is_sign_of_life = is_live && sources.is_empty() && !payload.bytes().is_empty();
        if expires {
            self.last_steady_state
                .take_if(|last| is_live && now.saturating_sub(*last).as_secs() >= STEADY_STATE_SECONDS.into());
            self.last_state = is_live.then_some(now).or(self.last_state);
            self.has_retained_state |= !is_live;
            self.add_news(is_live);
        } else if is_sign_of_life && self.promise.is_some() && !topics.is_shared(filter) {
            (self.last_state, self.last_steady_state) = (Some(now), Some(now));
            self.add_news(true);
        }
        if is_sign_of_life && !self.is_confirmed {
            self.is_confirmed = true;
            let needed = self.needed_topics();
            self.confirmed.extend(self.readings.confirm(|_| true).intersection(&needed).cloned());
            self.judge(topics);
            self.add_news(false);
        }
        has_gone
    }

    /// Takes a message on an availability topic.
    fn read(
        &mut self,
        now: Duration,
        heard: &Heard<'_>,
        sources: &HashSet<Arc<Source>>,
        topics: &Subscriptions,
    ) -> bool {
        let stale = self.readings.stale();
        let mut has_gone = false;
        for source in sources {
            let is_off = |readings: &Readings| readings.get(source).is_some_and(Reading::is_off);
            let is_known = is_off(&self.readings) && !self.readings.is_stale(&source.topic);
            self.readings.read(source, heard.payload, heard.number);
            has_gone |= heard.number.is_some() && !is_known && is_off(&self.readings);
        }
        let is_about = |entity: &Entity| entity.rule.as_ref().map(|rule| rule.has(heard.filter));
        let is_own_news = heard.number.is_some() && !topics.is_shared(heard.filter);
        let says_on =
            |source: &Arc<Source>| self.readings.get(source).is_some_and(|it| it.is_on() && it.number == heard.number);
        if is_own_news && self.readings.is_in_doubt() && sources.iter().any(says_on) {
            // Only a bridge that works can say this.
            let needed = self.needed_topics();
            self.confirmed.extend(self.readings.confirm(|topic| topics.is_shared(topic) && needed.contains(topic)));
        }
        if is_own_news && self.entities().any(|entity| is_about(entity) == Some(false)) {
            let is_failure = has_gone && self.changed.is_none() && now >= self.considered + KEEPALIVE_TIME;
            for member in self.members.values_mut() {
                let readings = member.entity.sources().filter_map(|source| self.readings.get(source));
                // Only valid messages count: whoever cleans up after a leftover sends an empty one to its topic.
                for reading in readings.filter(|it| it.number == heard.number) {
                    if reading.is_on() {
                        member.available = heard.number;
                    } else if reading.is_off() {
                        member.gone = heard.number;
                        member.failed = heard.number.filter(|_| is_failure).or(member.failed);
                    }
                }
            }
        }
        let has_changed = self.judge(topics);
        self.follow_sleep(now, heard.number.is_some(), has_gone);
        if heard.number.is_some() && !self.is_available() && !self.is_asleep() {
            let end = now + LAST_WILL_TIME;
            self.doubtful_until = if has_changed { end } else { end.min(self.doubtful_until) };
        }
        self.is_confirmed &= !has_gone;
        // The end of its connection does not count while it sleeps.
        if (has_changed || stale != self.readings.stale() || self.readings.is_in_doubt()) && !self.is_asleep() {
            self.add_news(heard.number.is_some() && self.promise.is_none());
        }
        has_gone && !self.is_asleep()
    }

    /// Decides after a message on an availability topic whether the device is awake. A device announces its sleep while it is
    /// still available, and the subscriptions may be made at just that moment.
    fn follow_sleep(&mut self, now: Duration, is_live: bool, has_gone: bool) {
        if !self.is_available() {
            if has_gone && now < self.may_fall_asleep_until && self.sleep.is_some() && self.overslept.is_none() {
                self.is_awake = false;
                self.add_news(false);
            }
        } else if is_live {
            self.is_awake = true;
            self.may_fall_asleep_until = Duration::ZERO;
        } else if !self.is_awake && !self.has_live_sleep() {
            self.is_awake = true;
            self.may_fall_asleep_until = now + FALLING_ASLEEP_TIME;
        }
    }

    /// Evaluates anew after its announcements have changed. Other devices may have the same topics, so the broker does not
    /// send their messages again. See [`Readings::retain`] for `unowned`.
    pub fn consider(&mut self, clock: Clock, topics: &Subscriptions, unowned: &mut HashSet<String>) {
        self.considered = clock.now;
        let sources: HashSet<_> = self.members.values().flat_map(|member| member.entity.sources()).collect();
        let followed = self.readings.topics();
        self.readings.retain(&sources, unowned);
        self.uses_clock = sources.iter().any(|source| source.uses_clock());
        for source in sources {
            if !source.is_readable() {
                let verdict = Verdict::Unknown(format!("{} has a wildcard", source.topic));
                self.readings.take(source, Reading::new(verdict, None));
            } else if let (None, Some((number, bytes))) = (self.readings.get(source), topics.last(&source.topic)) {
                // A message from before the device followed the topic may be older than its own retained ones.
                let number = number.filter(|_| followed.contains(&source.topic));
                self.readings.read(source, &Payload::new(bytes, clock.date), number);
            }
        }
        self.judge(topics);
        self.is_awake |= self.sleep.is_none() && self.is_available();
        self.add_news(false);
    }

    /// Takes over what an earlier gateway has found out about the device's node. If the broker `has_restarted` since,
    /// retained messages that would revive it may be from before its failure.
    pub fn restore(&mut self, node: &Entry, has_restarted: bool, topics: &Subscriptions) {
        if !node.stale.is_empty() {
            self.readings.restore(&node.stale);
            self.judge(topics);
        }
        let is_better = self.health.as_ref().is_some_and(|health| health.status != Status::Critical);
        if has_restarted && node.status == Status::Critical && is_better {
            self.readings.distrust_retained();
            self.judge(topics);
        }
    }

    /// Another device has proved that the retained "available" on this topic of their bridge is true.
    pub fn confirm(&mut self, topic: &str, topics: &Subscriptions) {
        if !self.readings.confirm(|stale| stale == topic).is_empty() {
            self.judge(topics);
            self.add_news(false);
        }
    }

    /// Evaluates templates that depend on the time of day again, so that a heartbeat that has stopped is noticed.
    pub fn check_heartbeats(&mut self, date: SystemTime, number: u64, topics: &Subscriptions) {
        if !self.uses_clock {
            return;
        }
        let mut has_stopped = false;
        for source in self.members.values().flat_map(|member| member.entity.sources()) {
            if source.uses_clock()
                && let Some(reading) = self.readings.get(source).filter(|reading| reading.is_on())
                && let Some(bytes) = reading.heartbeat.as_deref().or_else(|| Some(topics.last(&source.topic)?.1))
            {
                let off = match source.read(&Payload::new(bytes, date)) {
                    off @ Verdict::NotAvailable(_) => off,
                    // The message was valid when it arrived. A template without `else` now renders nothing for it.
                    Verdict::Unknown(_) if reading.heartbeat.is_some() => {
                        Verdict::NotAvailable(format!("{}: its last heartbeat has expired", source.topic))
                    }
                    _ => continue,
                };
                self.readings.take(source, Reading::new(off, Some(number)));
                has_stopped = true;
            }
        }
        if has_stopped && self.judge(topics) {
            self.doubtful_until = Duration::ZERO;
            self.add_news(false);
        }
    }

    /// Evaluates anew after it has published its address, or another device has begun or ceased to share one of its
    /// topics.
    pub fn judge_again(&mut self, topics: &Subscriptions) {
        if self.judge(topics) && !self.is_asleep() {
            self.add_news(false);
        }
    }

    /// Combines the availability of its entities. Returns whether the result has changed.
    fn judge(&mut self, topics: &Subscriptions) -> bool {
        let Current { entities, leftovers } = status::current(&self.members, |topic| topics.is_shared(topic));
        self.leftovers = leftovers;
        let rules = entities.iter().filter_map(|entity| entity.rule.as_deref());
        let judged: Vec<_> = rules.map(|rule| (rule, rule.judge(|source| self.readings.get(source)))).collect();
        let health = status::combine(&judged, |topic| topics.is_shared(topic), self.is_overdue);
        self.promise = entities.iter().filter_map(|entity| entity.expire_after).max();
        let mut steady = entities.iter().filter(|entity| entity.expire_after.is_none());
        self.has_steady_entity = steady.any(|entity| entity.sources().any(|source| !topics.is_shared(&source.topic)));
        let is_available = |entity: &&Entity| {
            let verdict = entity.rule.as_ref().map(|rule| rule.judge(|source| self.readings.get(source)).verdict);
            verdict == Some(Verdict::Available)
        };
        let located = entities.iter().copied().filter(|entity| entity.address_topic.is_some());
        let mut published = esphome::addresses(located.clone().filter(is_available), topics);
        if published.is_empty() {
            published = esphome::addresses(located, topics);
        }
        // A broker that has restarted may have forgotten it.
        if !published.is_empty() && published != self.published {
            self.published = published;
            self.add_news(false);
        }
        let has_changed = health != self.health;
        self.health = health;
        self.has_had_grace &= !self.is_available();
        has_changed
    }

    /// Notes that the broker had time enough, or that the device had for its first state.
    pub fn check_overdue(&mut self, now: Duration, topics: &Subscriptions) {
        let is_overdue = now >= self.since + OVERDUE_TIME;
        let has_waited = self.timeout().is_some_and(|within| now >= self.since + Duration::from_secs(within.into()));
        if (is_overdue, has_waited) == (self.is_overdue, self.has_waited) {
            return;
        }
        self.is_overdue = is_overdue;
        self.has_waited = has_waited;
        if self.judge(topics) || self.is_undecided {
            self.add_news(false);
        }
        if self.node.is_none() && self.is_watched() {
            self.changed.get_or_insert(now);
        }
    }
}
