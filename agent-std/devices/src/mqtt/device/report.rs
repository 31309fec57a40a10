//! What to write into the catalog about a device, given what its node says now.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use agent_embedded::sleeping::{MAX_TEXT, Status};

use super::{Clock, Device, STEADY_STATE_SECONDS};
use crate::{
    catalog::{DeviceOutput, Entry, Silence},
    device::{NEVER, Said},
    mqtt::status::Health,
};

impl Device {
    /// Whether [`Device::report`] may have something to say.
    pub fn has_news(&self) -> bool {
        self.news.is_some() || self.is_vouched()
    }

    /// The broker vouches for a device until it goes to sleep.
    fn is_vouched(&self) -> bool {
        self.sleep.is_some() && self.is_awake && self.is_available()
    }

    /// Returns what to write about the device, and whether it has shown that it works. `node` is what the catalog has.
    /// `None`: the news wait, because the broker may be restarting.
    pub fn report(
        &mut self,
        clock: Clock,
        node: Option<&Entry>,
        id: &Arc<str>,
        broker: &Arc<str>,
    ) -> Option<(Option<Said>, bool)> {
        self.former.take_if(|_| node.is_some());
        let former = self.former.clone();
        // A new name is no sign of life. The old node is removed at once, so the new one must not wait.
        let (own, node) = (node, node.or(former.as_deref()));
        // After a restart, only the node's timeout shows that the device publishes states that do not expire.
        if !std::mem::replace(&mut self.has_reported, true)
            && node.is_some_and(|node| node.within == STEADY_STATE_SECONDS)
            && self.entities().any(|entity| entity.expire_after.is_none() && entity.states().next().is_some())
        {
            self.last_steady_state.get_or_insert(self.since);
        }
        let is_off = !self.is_asleep() && self.health.is_some() && !self.is_available();
        if is_off && clock.now < self.doubtful_until && own.is_some_and(|node| node.status == Status::Passing) {
            return None;
        }
        let is_alive =
            self.news.take().unwrap_or(true) || self.has_fresh_state(clock.now) && node.is_some_and(Entry::is_late);
        let found = self.health_with_promise(clock, node);
        let kept = node.filter(|node| found.as_ref().is_some_and(|(health, _)| self.must_keep(node, health)));
        self.is_doubted = kept.is_some() || self.readings.is_in_doubt();
        self.is_undecided = kept.is_some() || found.is_none();
        let (status, text, within) = match (kept, found) {
            (Some(node), _) => (node.status, node.output.clone(), node.within),
            (None, Some((mut health, within))) => {
                if health.status != Status::Passing
                    && self.readings.is_in_doubt()
                    && !DeviceOutput::is_late(&health.text)
                {
                    health.text += ". The broker now retains \"available\", but only a live message proves it";
                }
                let plain = health.text.chars().map(|c| if c.is_control() { ' ' } else { c });
                (health.status, plain.take(MAX_TEXT).collect::<String>().into(), within)
            }
            (None, None) => return Some((None, is_alive)),
        };
        self.is_reported_critical = status == Status::Critical;
        let known = self.published.iter().find(|it| node.is_some_and(|node| node.address.parse() == Ok(**it)));
        let address = self.address.or(known.or(self.published.first()).copied());
        let address = address.map_or_else(|| broker.clone(), |own| own.to_string().into());
        let (about, stale) = (Some(self.about.clone()).filter(|about| !about.is_empty()), self.readings.stale().into());
        Some((Some(Said { status, within, text, address, id: id.clone(), about, stale }), is_alive))
    }

    fn has_fresh_state(&self, now: Duration) -> bool {
        self.last_state
            .zip(self.timeout())
            .is_some_and(|(last, within)| now < last + Duration::from_secs(within.into()))
    }

    /// Adds sleep and `expire_after` to what the availability topics say. Returns the promise, too, which the gateway
    /// watches. `None`: nothing says yet how the device is.
    fn health_with_promise(&self, clock: Clock, node: Option<&Entry>) -> Option<(Health, u32)> {
        let health = match self.sleep {
            Some((within, is_live)) if self.is_asleep() => {
                let health = match (node.map(|node| node.status), self.overslept) {
                    // Once there is a node, the gateway's own timer decides, whatever the device's clock says.
                    (None, Some(since)) => late(since, within),
                    (Some(Status::Warning), _) if !is_live => Health::unknown("it has not woken up since the outage"),
                    _ => Health::passing(is_live),
                };
                return Some((health, within));
            }
            _ => self.health.clone()?,
        };
        let Some(within) = self.timeout() else {
            let sleep = self.sleep.filter(|_| health.status == Status::Passing);
            return Some((health, sleep.map_or(NEVER, |(within, _)| within)));
        };
        let is_fresh = self.has_fresh_state(clock.now);
        if let Some(node) = node.filter(|node| node.is_late() && !is_fresh) {
            // Only a state ends this, and not a bridge that goes and comes back.
            return Some((Health { status: node.status, text: node.output.to_string(), is_certain: true }, within));
        }
        if health.status == Status::Critical {
            return Some((health, NEVER));
        }
        // As in Home Assistant, a new device is available by a retained state, or by an entity that needs none.
        let is_trusted =
            node.map_or(self.has_retained_state || self.has_steady_entity, |node| node.status == Status::Passing);
        if is_fresh || is_trusted || health.status == Status::Warning {
            return Some((health, within));
        }
        let silent = clock.now.saturating_sub(self.last_state.unwrap_or_default().max(self.since));
        if silent.as_secs() >= within.into() {
            return Some((late(clock.date.checked_sub(silent).unwrap_or(clock.date), within), within));
        }
        // A device that was off for another reason is not known to be dead any more.
        let is_certain = health.is_certain && !self.readings.is_empty();
        let waiting = Health { is_certain, ..Health::unknown("it has written no state yet") };
        (node.is_some() || self.is_overdue).then_some((waiting, within))
    }

    /// Whether the node keeps its status, because only doubtful retained messages say that the device is better.
    fn must_keep(&self, node: &Entry, health: &Health) -> bool {
        let is_better = match (node.status, health.status) {
            (Status::Critical, status) => status != Status::Critical,
            (Status::Warning, Status::Passing) => !self.is_overdue,
            _ => false,
        };
        is_better && !health.is_certain && !(self.is_confirmed && health.status == Status::Passing)
    }
}

/// Returns the health of a device that has been silent for more than `within` seconds.
fn late(since: SystemTime, within: u32) -> Health {
    let since = humantime::format_rfc3339_seconds(since).to_string();
    let text = DeviceOutput::Late(Silence { since: &since, within, before: None }).to_string();
    Health { status: Status::Critical, text, is_certain: true }
}
