//! What fails at the brokers.

use std::time::Duration;

use super::{GATEWAYS, PLACES, SECOND, State, World};
use crate::sim::{HOUR, MINUTE};

impl World {
    /// Something fails: a broker, a gateway, the leader, a token or a device.
    pub fn fault(&mut self) {
        self.faults += 1;
        self.next_fault = self.now + self.up_to(HOUR);
        let longest = [10 * SECOND, MINUTE, 10 * MINUTE][self.random.below(3)];
        let (kind, time) = (self.random.below(6), self.up_to(longest));
        let number = self.random.below(GATEWAYS);
        self.last_fault = format!("fault {kind} of gateway {number} for {time:?} at {:?}", self.now);
        match kind {
            0 => {
                let broker = self.random.below(PLACES.len());
                self.stop_broker(broker, time + 2 * SECOND);
            }
            1 => {
                // Its own restart, or gossip, ends its session.
                let found = self.up_to(20 * SECOND);
                self.free(number, found.min(time));
                self.stations[number].state = State::Off(self.now + time);
            }
            2 => {
                self.catalog.leaderless_until = self.now + self.up_to(30 * SECOND);
                self.brokers.iter_mut().for_each(|broker| broker.disturbed = self.now);
            }
            3 => {
                (self.stations[number].may_write, self.allowed_at[number]) = (false, self.now + time);
                if let Some(broker) = self.brokers.get_mut(number / 2) {
                    broker.disturbed = self.now + time;
                }
            }
            _ => self.fail_thing(kind == 4),
        }
    }

    /// A broker ends in order, or it crashes. Perhaps it has stored nothing.
    fn stop_broker(&mut self, broker: usize, time: Duration) {
        // A second failure does not shorten an outage, for whose end the devices already wait.
        let time = time.max(self.brokers[broker].starts_at.saturating_sub(self.now));
        let is_crash = self.random.below(2) == 0;
        for index in 0..self.things.len() {
            let thing = &mut self.things[index];
            if thing.broker != broker {
                continue;
            }
            let had_will = thing.will_at.take().is_some() || thing.is_connected;
            let (topic, _, off) = thing.online();
            thing.is_lost |= thing.is_dead && had_will && is_crash;
            if had_will && !is_crash {
                self.publish(broker, &topic, off, true);
            }
            let pause = time + self.up_to(MINUTE);
            let thing = &mut self.things[index];
            if std::mem::take(&mut thing.is_connected) || thing.next < self.now + pause {
                thing.next = self.now + pause;
            }
        }
        if self.random.below(3) == 0 {
            self.brokers[broker].kept.clear();
        }
        let broker = &mut self.brokers[broker];
        (broker.is_up, broker.starts_at, broker.disturbed) = (false, self.now + time, self.now + time);
        self.last_fault += if is_crash { ", a crash" } else { ", an ordinary end" };
    }

    /// A device restarts, or dies for some time. Dead ones come back.
    fn fail_thing(&mut self, is_restart: bool) {
        let (index, time) = (self.random.below(self.things.len()), self.up_to(90 * SECOND));
        let now = self.now;
        let thing = &mut self.things[index];
        let was_connected = std::mem::take(&mut thing.is_connected);
        if thing.is_dead || is_restart {
            if was_connected {
                // The broker finds that the former connection has ended.
                thing.will_at = Some(now);
            }
            (thing.is_dead, thing.is_lost, thing.changed, thing.next) = (false, false, now, now + 2 * SECOND);
        } else {
            (thing.is_dead, thing.changed) = (true, now);
            thing.will_at = was_connected.then_some(now + time);
            // A broker that has crashed still has its last `online`, and nobody will correct that.
            let (topic, on, _) = thing.online();
            thing.is_lost =
                !was_connected && self.brokers[thing.broker].kept.get(&topic).is_some_and(|last| last == on);
        }
    }
}
