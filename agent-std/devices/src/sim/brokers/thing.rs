//! Devices that announce themselves at a broker.

use std::time::Duration;

use serde_json::json;

use super::{DOOR, METER, SECOND, State, World};
use crate::sim::MINUTE;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The broker has its last will. Its states only count if it has come back together with the broker.
    Lamp,
    /// It writes its state now and then.
    Meter,
    /// It sleeps, and tells so before.
    Door,
}

pub struct Thing {
    pub broker: usize,
    pub number: usize,
    pub node: String,
    pub kind: Kind,
    pub is_dead: bool,
    pub is_connected: bool,
    /// When it connects or writes next.
    pub next: Duration,
    /// When the broker notices that it is gone.
    pub will_at: Option<Duration>,
    /// When it last died or came back.
    pub changed: Duration,
    /// The broker has crashed, and has forgotten its last will.
    pub is_lost: bool,
}

impl Thing {
    pub fn id(&self) -> String {
        format!("0x{}{:02}", self.broker, self.number)
    }

    pub fn online(&self) -> (String, &'static str, &'static str) {
        match self.kind {
            Kind::Door => (format!("tele/{}/LWT", self.id()), "Online", "Offline"),
            Kind::Lamp | Kind::Meter => (format!("{}/status", self.id()), "online", "offline"),
        }
    }

    pub fn announcement(&self) -> (String, String) {
        let (id, name) = (self.id(), &self.node);
        let device = json!({"ids": id, "name": name});
        let (topic, value) = match self.kind {
            Kind::Lamp => (
                format!("homeassistant/light/{id}/config"),
                json!({"avty_t": format!("{id}/status"), "stat_t": format!("{id}/state"), "dev": device}),
            ),
            Kind::Meter => (
                format!("homeassistant/sensor/{id}/config"),
                json!({"stat_t": format!("{id}/state"), "exp_aft": METER, "dev": device}),
            ),
            Kind::Door => (
                format!("tasmota/discovery/{id}/config"),
                json!({"ip": "192.168.7.40", "dn": name, "mac": id, "ofln": "Offline", "onln": "Online", "t": id,
                    "ft": "%prefix%/%topic%/", "tp": ["cmnd", "stat", "tele"]}),
            ),
        };
        (topic, value.to_string())
    }
}

impl World {
    /// A device does what is due.
    pub fn live(&mut self, index: usize) {
        let thing = &mut self.things[index];
        let (broker, now) = (thing.broker, self.now);
        if !self.brokers[broker].is_up {
            return;
        }
        if thing.will_at.is_none_or(|at| at > now) && (thing.is_dead || thing.next > now) {
            return;
        }
        let (topic, on, off) = thing.online();
        let (announcement, state) = (thing.announcement(), format!("{}/state", thing.id()));
        if thing.will_at.take_if(|at| *at <= now).is_some() {
            return self.publish(broker, &topic, off, true);
        }
        let (is_new, kind) = (!std::mem::replace(&mut thing.is_connected, true), thing.kind);
        match kind {
            Kind::Lamp | Kind::Meter => thing.next = now + 4 * MINUTE,
            Kind::Door if is_new => thing.next = now + 10 * SECOND,
            Kind::Door => (thing.next, thing.is_connected) = (now + Duration::from_secs(DOOR), false),
        }
        if is_new {
            self.publish(broker, &announcement.0, &announcement.1, true);
            self.publish(broker, &topic, on, true);
        }
        match kind {
            Kind::Lamp | Kind::Meter => self.publish(broker, &state, "21", false),
            Kind::Door if !is_new => {
                let sleep = json!({"DeepSleep": {"DeepSleep": 1_766_370_000, "Wakeup": 1_766_370_000 + DOOR}});
                let asleep = topic.replace("LWT", "DEEPSLEEP");
                self.publish(broker, &asleep, &sleep.to_string(), true);
                self.publish(broker, &topic, off, true);
            }
            Kind::Door => {}
        }
    }

    /// The broker passes a message on, and keeps it if the device wants that.
    pub fn publish(&mut self, broker: usize, topic: &str, payload: &str, keep: bool) {
        if keep {
            self.brokers[broker].kept.insert(topic.to_owned(), payload.to_owned());
        }
        if let Some(reader) = self.brokers[broker].reader
            && matches!(self.stations[reader].state, State::Listening(..))
        {
            self.tell(reader, topic, payload, false);
        }
    }
}
