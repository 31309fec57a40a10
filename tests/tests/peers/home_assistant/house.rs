//! Generates devices in all forms of Home Assistant's discovery format, and their messages.

use agent_core::rand::Rng;
use serde_json::{Map, Value, json};

use super::dialects::{self, Dialect, NOW, ODD};

/// A topic, a payload, and whether the broker retains it.
pub type Message = (String, String, bool);
type Object = Map<String, Value>;

/// The availability topic of the bridge that many devices are behind.
const BRIDGE: &str = "bridge/state";

/// Platforms, with the keys that they require besides the topics of their state and commands.
const PLATFORMS: [(&str, &str); 28] = [
    ("sensor", "{}"),
    ("binary_sensor", "{}"),
    ("switch", "{}"),
    ("light", "{}"),
    ("light", r#"{"schema": "json"}"#),
    ("alarm_control_panel", "{}"),
    ("button", "{}"),
    ("climate", "{}"),
    ("cover", "{}"),
    ("date", "{}"),
    ("datetime", "{}"),
    ("device_tracker", "{}"),
    ("event", r#"{"event_types": ["press"]}"#),
    ("fan", "{}"),
    ("humidifier", r#"{"target_humidity_command_topic": "humidity"}"#),
    ("lawn_mower", "{}"),
    ("lock", "{}"),
    ("notify", "{}"),
    ("number", "{}"),
    ("scene", "{}"),
    ("select", r#"{"options": ["a"]}"#),
    ("siren", "{}"),
    ("text", "{}"),
    ("time", "{}"),
    ("update", "{}"),
    ("vacuum", "{}"),
    ("valve", "{}"),
    ("water_heater", "{}"),
];

/// Keys for which Home Assistant refuses a sensor.
const INVALID: [&str; 9] = [
    r#"{"avty_t": "a", "avty": [{"t": "b"}]}"#,
    r#"{"avty_t": "a", "avty_mode": "ALL"}"#,
    r#"{"avty_t": "a+/b"}"#,
    r#"{"avty_t": ""}"#,
    r#"{"avty_t": "a", "pl_avail": null}"#,
    r#"{"avty": [{"t": "a"}, {"pl_avail": "1"}]}"#,
    r#"{"avty": ["a"]}"#,
    r#"{"avty_t": "a", "exp_aft": "1.5"}"#,
    r#"{"avty_t": "a", "exp_aft": -1}"#,
];

const ABBREVIATIONS: [(&str, &str); 21] = [
    ("avty", "availability"),
    ("avty_t", "availability_topic"),
    ("avty_tpl", "availability_template"),
    ("avty_mode", "availability_mode"),
    ("pl_avail", "payload_available"),
    ("pl_not_avail", "payload_not_available"),
    ("t", "topic"),
    ("val_tpl", "value_template"),
    ("stat_t", "state_topic"),
    ("exp_aft", "expire_after"),
    ("uniq_id", "unique_id"),
    ("en", "enabled_by_default"),
    ("dev", "device"),
    ("ids", "identifiers"),
    ("cns", "connections"),
    ("cmps", "components"),
    ("cdev", "child_device"),
    ("cdevs", "child_devices"),
    ("p", "platform"),
    ("o", "origin"),
    ("mf", "manufacturer"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// One message for each entity.
    Separate,
    /// One message for all of them.
    Components,
    /// A sensor with `expire_after`.
    Expiring,
    /// Home Assistant refuses its only entity.
    Invalid,
    /// Its availability topic has a wildcard or an empty template, or never says anything.
    Mute,
}

/// Topics that say whether some entities are available, each with the index of its dialect.
type Group = Vec<(String, usize)>;

pub struct Device {
    pub name: String,
    pub kind: Kind,
    pub announcements: Vec<(String, Value)>,
    pub groups: Vec<Group>,
    /// Where a sensor that expires keeps writing.
    pub state: Option<String>,
}

pub struct House {
    pub devices: Vec<Device>,
    /// How many entities have an availability that is compared.
    pub entities: usize,
    pub random: Rng,
    dialects: Vec<Dialect>,
    /// Counts sources, so that even a small house has each dialect.
    sources: usize,
    now: u64,
}

impl House {
    /// Generates at least this many entities. `now` is the time in seconds since 1970.
    pub fn new(entities: usize, now: u64) -> Self {
        let (random, dialects) = (Rng::from_seed(&[63; 32]), dialects::all());
        let mut house = House { devices: Vec::new(), entities: 0, random, dialects, sources: 0, now };
        while house.entities < entities {
            let number = house.devices.len();
            let kind = match number % 10 {
                0..=3 => Kind::Separate,
                4..=6 => Kind::Components,
                7 => Kind::Expiring,
                8 => Kind::Invalid,
                _ if number % 40 == 9 => Kind::Mute,
                _ => Kind::Expiring,
            };
            let name = format!("d{number}");
            let mut device = Device { name, kind, announcements: Vec::new(), groups: Vec::new(), state: None };
            match kind {
                Kind::Separate => house.separate(&mut device),
                Kind::Components => house.components(&mut device),
                Kind::Expiring | Kind::Invalid | Kind::Mute => house.sensor(&mut device, number / 10),
            }
            device.announcements.iter_mut().for_each(|(_, value)| house.spell(value));
            house.devices.push(device);
        }
        house
    }

    pub fn one_in(&mut self, count: usize) -> bool {
        self.random.below(count) == 0
    }

    /// Returns the retained message by which a topic says "available" or "not available".
    pub fn message(&self, (topic, dialect): &(String, usize), is_on: bool) -> Message {
        let payload = self.dialects[*dialect].messages[usize::from(!is_on)];
        // An empty message cannot be retained.
        (topic.clone(), payload.replace(NOW, &self.now.to_string()), !payload.is_empty())
    }

    /// Whether the broker can retain that these topics are off.
    pub fn is_retainable(&self, group: &Group) -> bool {
        group.iter().all(|source| self.message(source, false).2)
    }

    pub fn odd_message(&mut self, topic: &str) -> Message {
        (topic.to_owned(), ODD[self.random.below(ODD.len())].to_owned(), false)
    }

    pub fn bridge(is_on: bool) -> Message {
        (BRIDGE.to_owned(), if is_on { "online" } else { "offline" }.to_owned(), true)
    }

    fn separate(&mut self, device: &mut Device) {
        let name = device.name.clone();
        let mac = format!("02:00:00:00:{:02x}:{:02x}", self.devices.len() >> 8, self.devices.len() & 0xff);
        let is_child = self.one_in(10);
        let (mut keys, mut has_bridge) = (Object::new(), false);
        let mut entities = Vec::new();
        for index in 0..[1, 1, 1, 2, 3, 4][self.random.below(6)] {
            if index == 0 || self.one_in(2) {
                keys = self.availability(device, true);
                has_bridge |= Value::from(keys.clone()).to_string().contains(BRIDGE);
            }
            entities.push(self.entity(&format!("{name}_{index}"), keys.clone()));
        }
        let extras = self.extras(&name, has_bridge);
        let count = entities.len() + extras.len();
        for (index, (platform, mut entity)) in entities.into_iter().chain(extras).enumerate() {
            // The order of retained messages is unknown, so all must share something with all others.
            entity["dev"] = match self.random.below(3) {
                _ if is_child => json!({"ids": format!("{name}-strip"), "cdev": {"ids": [name], "name": name}}),
                0 => json!({"cns": [["mac", mac.to_uppercase().replace(':', "-")]], "name": name}),
                1 => json!({"ids": [format!("{name}-{index}"), name], "cns": [["mac", mac]], "name": name}),
                _ if count == 1 => json!({"ids": 1_000_000 + self.devices.len(), "name": name, "mf": "Maker"}),
                _ => json!({"ids": name, "cns": [["mac", mac.replace(':', "")]], "name": name}),
            };
            let separator = if self.one_in(2) { '/' } else { '_' };
            device.announcements.push((format!("homeassistant/{platform}/{name}{separator}e{index}/config"), entity));
        }
    }

    fn components(&mut self, device: &mut Device) {
        let name = device.name.clone();
        let top = self.availability(device, false);
        let inherited = device.groups[0].clone();
        let mut components = Object::new();
        for index in 0..1 + self.random.below(4) {
            let topic = format!("{name}/own{index}");
            let own = match self.random.below(4) {
                _ if index == 0 => Object::new(),
                // It keeps the payloads and the template.
                0 | 1 if top.contains_key("avty_t") => {
                    device.groups.push(vec![(topic.clone(), inherited[0].1)]);
                    object(json!({"avty_t": topic}))
                }
                // It keeps the mode.
                0 if top.contains_key("avty") => {
                    let group = ["a", "b"].map(|end| (format!("{topic}{end}"), self.next_dialect())).to_vec();
                    let items: Vec<Value> =
                        group.iter().map(|source| self.item(source, "t", "val_tpl").into()).collect();
                    device.groups.push(group);
                    object(json!({"avty": items}))
                }
                1 if top.contains_key("avty") && top.get("avty_mode") != Some(&json!("all")) => {
                    object(json!({"avty_mode": "all"}))
                }
                _ => Object::new(),
            };
            let (platform, mut entity) = self.entity(&format!("{name}_{index}"), own);
            entity["p"] = platform.into();
            components.insert(format!("c{index}"), entity);
        }
        // Home Assistant refuses a component that has one kind of availability, and inherits the other.
        let conflict = if top.contains_key("avty") { json!({"avty_t": "a"}) } else { json!({"avty": {"t": "a"}}) };
        for (key, mut extra) in [("conflict", conflict), ("disabled", json!({"en": "off"}))] {
            if self.one_in(8) {
                extra
                    .as_object_mut()
                    .unwrap()
                    .extend(object(json!({"p": "sensor", "stat_t": "s", "uniq_id": format!("{name}_{key}")})));
                components.insert(key.to_owned(), extra);
            }
        }
        let mut root = Value::from(top);
        root["o"] = json!({"name": "generator"});
        if self.one_in(6) {
            root["dev"] = json!({"ids": format!("{name}-strip")});
            root["cdevs"] = json!([{"ids": name, "name": name, "cmps": components}]);
        } else {
            root["dev"] = json!({"ids": [name], "name": name});
            root["cmps"] = components.into();
        }
        let node = if self.one_in(2) { "node/" } else { "" };
        device.announcements.push((format!("homeassistant/device/{node}{name}/config"), root));
    }

    /// Makes a device with one sensor. `variant` counts such devices.
    fn sensor(&mut self, device: &mut Device, variant: usize) {
        let name = device.name.clone();
        let mut sensor = json!({"uniq_id": format!("{name}_0"), "stat_t": format!("home/hall/{name}")});
        let keys = match device.kind {
            Kind::Invalid => serde_json::from_str(INVALID[variant % INVALID.len()]).unwrap(),
            Kind::Mute => match variant / 4 % 3 {
                0 => json!({"avty_t": format!("home/+/{name}")}),
                1 => json!({"avty_t": format!("home/hall/{name}"), "avty_tpl": ""}),
                _ => json!({"avty_t": format!("{name}/never")}),
            },
            _ => {
                let filters = [format!("home/hall/{name}"), format!("+/+/{name}"), format!("home/+/{name}/#")];
                let seconds = [json!(7200), json!("7200"), json!(7200.5), json!(6), json!(" 6 ")];
                let choice = self.random.below(seconds.len());
                device.state = (choice < 3).then(|| filters[0].clone());
                let mut keys = if self.one_in(2) { self.availability(device, true) } else { Object::new() };
                keys.extend(object(json!({"exp_aft": seconds[choice], "stat_t": filters[variant % filters.len()]})));
                keys.into()
            }
        };
        self.entities += usize::from(device.kind != Kind::Invalid);
        sensor.as_object_mut().unwrap().extend(object(keys));
        sensor["dev"] = json!({"ids": name, "name": name});
        let platform = if self.one_in(2) { "sensor" } else { "binary_sensor" };
        device.announcements.push((format!("homeassistant/{platform}/{name}/config"), sensor));
    }

    /// Returns an entity of some platform.
    fn entity(&mut self, id: &str, keys: Object) -> (&'static str, Value) {
        let (platform, required) = PLATFORMS[self.entities % PLATFORMS.len()];
        self.entities += 1;
        let mut entity: Object = serde_json::from_str(required).unwrap();
        entity.extend(object(json!({"uniq_id": id, "name": id, "stat_t": "unused/state", "cmd_t": "unused/set"})));
        if !platform.ends_with("sensor") && self.one_in(10) {
            // Only sensors expire.
            entity.insert("exp_aft".to_owned(), 5.into());
        } else if self.one_in(10) {
            entity.insert("exp_aft".to_owned(), 0.into());
        }
        entity.extend(keys);
        (platform, entity.into())
    }

    /// Returns entities that say nothing about whether their device works. The end of their ID tells which kind they are.
    fn extras(&mut self, name: &str, has_bridge: bool) -> Vec<(&'static str, Value)> {
        let sensor = |end: &str, keys: Value| {
            let mut entity = object(json!({"uniq_id": format!("{name}_{end}"), "stat_t": "unused/state"}));
            entity.extend(object(keys));
            ("sensor", Value::from(entity))
        };
        let trigger = json!({"atype": "trigger", "t": "unused/press", "type": "press", "stype": "one", "avty_t": "a"});
        let mut extras = vec![
            sensor("plain", json!({})),
            sensor("disabled", json!({"en": false, "avty_t": "a"})),
            ("device_automation", trigger),
        ];
        extras.retain(|_| self.one_in(10));
        if has_bridge && self.one_in(2) {
            self.entities += 1;
            extras.push(sensor("bridge", json!({"avty_t": BRIDGE})));
        }
        extras
    }

    /// Adds a group of topics to a device, and returns the keys for them.
    fn availability(&mut self, device: &mut Device, may_have_base: bool) -> Object {
        let base = format!("{}/g{}", device.name, device.groups.len());
        let form = self.random.below(6);
        let count = if form < 3 { 1 } else { 1 + self.random.below(3) };
        let (start, end) = (may_have_base && self.one_in(3), self.one_in(4));
        let topic =
            |index: usize, base: &str| if end { format!("t{index}/{base}") } else { format!("{base}/t{index}") };
        let group: Group = (0..count).map(|index| (topic(index, &base), self.next_dialect())).collect();
        let written = |index: usize| (topic(index, if start { "~" } else { &base }), group[index].1);
        let mut items: Vec<Value> = (0..count).map(|index| self.item(&written(index), "t", "val_tpl").into()).collect();
        let mut keys = match form {
            0 | 1 => self.item(&written(0), "avty_t", "avty_tpl"),
            // The items of a list do not take the entity's payloads.
            2 => object(json!({"avty": items[0], "pl_avail": "unused"})),
            _ => {
                if self.one_in(8) {
                    items.insert(0, json!({"t": written(0).0, "pl_avail": "replaced"}));
                }
                let mode = ["all", "all", "any", "latest", ""][self.random.below(5)];
                items.extend((mode == "all" && self.one_in(2)).then(|| json!({"t": BRIDGE})));
                object(if mode.is_empty() { json!({"avty": items}) } else { json!({"avty": items, "avty_mode": mode}) })
            }
        };
        keys.extend(start.then(|| ("~".to_owned(), base.into())));
        device.groups.push(group);
        keys
    }

    fn next_dialect(&mut self) -> usize {
        self.sources += 1;
        self.sources % self.dialects.len()
    }

    fn item(&self, (topic, dialect): &(String, usize), topic_key: &str, template_key: &str) -> Object {
        let Dialect { template, payloads, .. } = &self.dialects[*dialect];
        let mut item = object(json!({topic_key: topic}));
        item.extend(template.iter().map(|template| (template_key.to_owned(), json!(template))));
        item.extend(
            ["pl_avail", "pl_not_avail"].map(str::to_owned).into_iter().zip(payloads.iter().flatten().cloned()),
        );
        item
    }

    /// Writes some keys with their long names.
    fn spell(&mut self, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.spell(item)),
            Value::Object(keys) => {
                keys.values_mut().for_each(|inner| self.spell(inner));
                for (short, long) in ABBREVIATIONS {
                    if keys.contains_key(short) && self.one_in(3) {
                        let inner = keys.remove(short).unwrap();
                        keys.insert(long.to_owned(), inner);
                    }
                }
            }
            _ => {}
        }
    }
}

fn object(value: Value) -> Object {
    serde_json::from_value(value).unwrap()
}
