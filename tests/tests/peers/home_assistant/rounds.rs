//! What happens in the house. After each round, Home Assistant and Lictor must agree.
//!
//! Where they differ on purpose, the rounds stay clear of it. Above all, Home Assistant reads retained messages in an
//! order that depends on chance, so those of one entity agree with each other before it reads them again.

use serde_json::{Value, json};

use super::house::{House, Kind, Message};

/// What happens around the messages of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// They are written before both programs start.
    Start,
    Live,
    /// They are written while the gateway is stopped.
    GatewayRestart,
    /// They are written after a restart of the broker.
    BrokerRestart,
}

pub struct Round {
    pub title: &'static str,
    pub event: Event,
    pub messages: Vec<Message>,
    /// Devices that Home Assistant has unloaded for their migration, and that keep their nodes.
    pub moving: Vec<String>,
}

pub fn all(house: &mut House) -> Vec<Round> {
    let round = |title, event, messages| Round { title, event, messages, moving: Vec::new() };
    let (before, after) = (announcements(house, 0), announcements(house, 1));
    let mut rounds = vec![
        round("retained announcements", Event::Start, before),
        round("live announcements", Event::Live, after),
        round("any messages", Event::Live, any(house, true)),
        round("the bridge fails", Event::Live, any(house, false)),
        round("the bridge is back", Event::Live, any(house, true)),
        round("last wills", Event::Live, last_wills(house)),
        round("changes without a gateway", Event::GatewayRestart, unheard(house)),
    ];
    let (moving, begin, end) = migration(house);
    let messages = [agreeing(house), begin, removals(house)].concat();
    rounds.push(Round { moving, ..round("removals, and migrations begin", Event::Live, messages) });
    rounds.push(round("migrations end", Event::Live, end));
    rounds.push(round("the broker restarts", Event::BrokerRestart, Vec::new()));
    rounds.push(round("any messages again", Event::Live, any(house, true)));
    for (number, round) in rounds.iter_mut().enumerate() {
        // Each round ends with a new device. A program that shows it has read everything before it.
        let name = format!("round-{number}");
        let config = json!({"avty_t": name, "stat_t": "s", "uniq_id": name, "dev": {"ids": name, "name": name}});
        round.messages.push((format!("homeassistant/sensor/{name}/config"), config.to_string(), true));
        round.messages.push((name, "online".to_owned(), true));
    }
    rounds
}

/// Every other device appears, and is available.
fn announcements(house: &House, half: usize) -> Vec<Message> {
    let mut messages = vec![House::bridge(true)];
    for (_, device) in house.devices.iter().enumerate().filter(|(number, _)| (number + number / 10) % 2 == half) {
        messages.extend(device.announcements.iter().map(|(topic, value)| (topic.clone(), value.to_string(), true)));
        messages.extend(device.groups.iter().flatten().map(|source| house.message(source, true)));
        if matches!(device.kind, Kind::Expiring | Kind::Mute) {
            messages.push((format!("home/hall/{}", device.name), "online".to_owned(), true));
        }
    }
    messages
}

fn states(house: &House) -> Vec<Message> {
    house.devices.iter().filter_map(|device| Some((device.state.clone()?, "21".to_owned(), false))).collect()
}

/// Topics say anything in any order.
fn any(house: &mut House, is_bridge_on: bool) -> Vec<Message> {
    let sources: Vec<_> = house.devices.iter().flat_map(|device| &device.groups).flatten().cloned().collect();
    let mut messages = vec![House::bridge(is_bridge_on)];
    for source in &sources {
        let is_on = house.one_in(2);
        let (topic, payload, may_retain) = house.message(source, is_on);
        messages.push((topic, payload, may_retain && !house.one_in(4)));
    }
    shuffle(house, &mut messages);
    for (topic, _) in &sources {
        if house.one_in(2) {
            messages.push(house.odd_message(topic));
        }
    }
    [messages, states(house)].concat()
}

fn shuffle(house: &mut House, messages: &mut [Message]) {
    for index in 1..messages.len() {
        messages.swap(index, house.random.below(index + 1));
    }
}

/// All topics of each entity agree, and the broker retains them.
fn agreeing(house: &mut House) -> Vec<Message> {
    let groups: Vec<_> = house.devices.iter().flat_map(|device| &device.groups).cloned().collect();
    let mut messages = Vec::new();
    for group in &groups {
        let is_on = house.one_in(2) || !house.is_retainable(group);
        messages.extend(group.iter().map(|source| house.message(source, is_on)));
    }
    [messages, states(house)].concat()
}

/// Whether a device dies in [`last_wills`]. Only such a device has all entities depend on one rule.
fn leaves_will(house: &House, number: usize) -> bool {
    number.is_multiple_of(3) && house.devices[number].kind == Kind::Separate && house.devices[number].groups.len() == 1
}

/// Some devices die, and the broker keeps an "available" of each: on another topic, or because the will is not retained.
fn last_wills(house: &mut House) -> Vec<Message> {
    let mut messages = agreeing(house);
    for number in 0..house.devices.len() {
        if leaves_will(house, number) {
            let group = house.devices[number].groups[0].clone();
            messages.extend(group.iter().map(|source| house.message(source, true)));
            let (topic, payload, may_retain) = house.message(&group[0], false);
            messages.push((topic, payload, may_retain && house.one_in(2)));
        }
    }
    messages
}

/// Some other devices come back or die as a whole.
fn unheard(house: &mut House) -> Vec<Message> {
    let mut messages = Vec::new();
    for number in 0..house.devices.len() {
        if house.one_in(4) && !leaves_will(house, number) && house.devices[number].kind != Kind::Expiring {
            let groups = house.devices[number].groups.clone();
            let is_on = house.one_in(2) || !groups.iter().all(|group| house.is_retainable(group));
            messages.extend(groups.iter().flatten().map(|source| house.message(source, is_on)));
        }
    }
    [messages, states(house)].concat()
}

/// Returns the devices that move to device-based discovery, and the messages that begin and end this.
fn migration(house: &House) -> (Vec<String>, Vec<Message>, Vec<Message>) {
    let (mut moving, mut begin, mut end) = (Vec::new(), Vec::new(), Vec::new());
    for device in house.devices.iter().step_by(4).filter(|device| device.kind == Kind::Separate) {
        let [(topic, entity)] = device.announcements.as_slice() else { continue };
        let mut component = entity.as_object().unwrap().clone();
        let described = component.remove("dev").or_else(|| component.remove("device")).unwrap();
        if described.to_string().contains("-strip") {
            continue;
        }
        component.insert("p".to_owned(), topic.split('/').nth(1).into());
        let config = json!({"dev": described, "o": {"name": "generator"}, "cmps": {"only": component}});
        moving.push(device.name.clone());
        begin.push((topic.clone(), json!({"migrate_discovery": true}).to_string(), true));
        end.push((format!("homeassistant/device/{}/config", device.name), config.to_string(), true));
        end.push((topic.clone(), String::new(), true));
    }
    (moving, begin, end)
}

/// Some devices are removed, and some lose a component.
fn removals(house: &House) -> Vec<Message> {
    let mut messages = Vec::new();
    for (number, device) in house.devices.iter().enumerate().filter(|(number, _)| number % 4 != 0) {
        let (topic, mut config) = device.announcements[0].clone();
        let key = if config.get("cmps").is_some() { "cmps" } else { "components" };
        let second = config.get_mut(key).and_then(|components| components.get_mut("c1"));
        if number.is_multiple_of(7) {
            messages.extend(device.announcements.iter().map(|(topic, _)| (topic.clone(), String::new(), true)));
        } else if let Some(Value::Object(second)) = second {
            second.retain(|key, _| key == "p" || key == "platform");
            messages.push((topic, config.to_string(), true));
        }
    }
    messages
}
