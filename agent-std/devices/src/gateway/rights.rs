//! What a gateway does whose token was deleted or has lost its rights. It cannot write that a device is late, so others must do its work.
//! They learn it by gossip, which needs no token.

use std::time::Duration;

use super::{Gateway, READ_PAUSE};
use crate::device::Gateways;

/// A gateway that sees nothing for this long has lost its rights. After its start, it is not in the catalog yet.
const BLIND_TIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Rights {
    /// The servers do not know the token.
    pub is_refused: bool,
    /// Since when it sees neither devices nor itself: the servers leave out what a token may not read.
    blind_since: Option<Duration>,
    /// This has lasted for [`BLIND_TIME`].
    is_blind: bool,
}

impl Gateway {
    /// Whether other gateways must do the work of this one.
    pub fn is_powerless(&self) -> bool {
        self.rights.is_refused || self.rights.is_blind
    }

    /// Whether another gateway should hear this device, because the servers refuse what this one writes about it.
    pub fn is_refused(&self, name: &str) -> bool {
        self.is_powerless() || self.devices.get(name).is_some_and(|device| device.is_refused)
    }

    /// Returns the devices whose last change the servers have refused, by name.
    pub fn refused_nodes(&self) -> impl Iterator<Item = &str> {
        self.devices.iter().filter(|(_, device)| device.is_refused).map(|(name, _)| &**name)
    }

    /// The servers do not know the token.
    pub fn read_refused(&mut self, now: Duration) {
        self.rights.is_refused = true;
        self.read_failed(now);
    }

    /// Takes the gateways that were read with the catalog. [`Gateway::take_nodes`] must follow.
    pub fn take_others(&mut self, now: Duration, others: Gateways) {
        if self.gateways.as_ref() != Some(&others) && !self.own.reads_broker {
            self.read_soon(now);
        }
        self.gateways = Some(others);
    }

    /// Compares what the catalog shows with what it must have.
    pub(super) fn look_at_rights(&mut self, now: Duration, is_empty: bool) {
        let sees_itself =
            |others: &Gateways| others.work.contains(&*self.own.name) || others.failed.contains(&*self.own.name);
        let is_blind = is_empty && !self.own.reads_broker && !self.gateways.as_ref().is_some_and(sees_itself);
        let since = *self.rights.blind_since.get_or_insert(now);
        if !is_blind {
            self.rights.blind_since = None;
        } else if !self.rights.is_blind {
            self.read_at = self.read_at.min((since + BLIND_TIME).max(now + READ_PAUSE));
        }
        let was_powerless = self.is_powerless();
        self.rights.is_refused = false;
        self.rights.is_blind = is_blind && now >= since + BLIND_TIME;
        if was_powerless && !self.is_powerless() {
            self.start_again(now);
        }
    }

    /// Watches all devices as after a start: meanwhile, others have heard them, or nobody has.
    fn start_again(&mut self, now: Duration) {
        for device in self.devices.values_mut() {
            if !device.has_news(&self.own) && !device.is_pending {
                device.said = None;
            }
            device.since = device.since.map(|_| now);
        }
        self.look_at = now;
    }
}
