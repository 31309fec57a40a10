//! Builds entities from messages in the format of Home Assistant's MQTT discovery, with its abbreviations, defaults
//! and types. One message describes one entity, or all components of a device.
//!
//! Only the keys on which identity and availability depend are read and checked. `docs/reference/mqtt.md` lists the
//! differences from Home Assistant, and the test `home_assistant` compares both.

mod device;
#[cfg(test)]
mod tests;

use std::{collections::HashMap, sync::Arc};

use serde_json::{Map, Value};

pub(super) use self::device::{connection, identifier};
use super::{
    availability::{Mode, Rule, Source},
    entity::{Announcement, DeviceInfo, Entity, promise},
    template::{MAX_TEMPLATE, Template, text, truth},
    topic,
};

/// Maximum number of entities of a device.
pub(super) const MAX_ENTITIES: usize = 1000;
/// Maximum number of availability topics of an entity. Real ones have up to three.
const MAX_SOURCES: usize = 16;
/// The longest payload that means "available" or "not available", and the longest `unique_id`, in bytes.
const MAX_WORD: usize = 1024;

/// The long and the short name of a key.
type Key = (&'static str, &'static str);
type Object = Map<String, Value>;

const BASE: Key = ("~", "~");
const DEVICE: Key = ("device", "dev");
const COMPONENTS: Key = ("components", "cmps");
const CHILD_DEVICES: Key = ("child_devices", "cdevs");
const PLATFORM: Key = ("platform", "p");
const MIGRATE: Key = ("migrate_discovery", "migr_discvry");
const UNIQUE_ID: Key = ("unique_id", "uniq_id");
const ENABLED: Key = ("enabled_by_default", "en");
const STATE_TOPIC: Key = ("state_topic", "stat_t");
/// Where thermostats, covers, lights and others publish beside, or instead of, [`STATE_TOPIC`].
const MORE_STATES: [Key; 11] = [
    ("action_topic", "act_t"),
    ("activity_state_topic", "act_stat_t"),
    ("brightness_state_topic", "bri_stat_t"),
    ("current_humidity_topic", "curr_hum_t"),
    ("current_temperature_topic", "curr_temp_t"),
    ("json_attributes_topic", "json_attr_t"),
    ("mode_state_topic", "mode_stat_t"),
    ("percentage_state_topic", "pct_stat_t"),
    ("position_topic", "pos_t"),
    ("temperature_state_topic", "temp_stat_t"),
    ("tilt_status_topic", "tilt_status_t"),
];
/// The same for triggers and tags.
const EVENT_TOPIC: Key = ("topic", "t");
const DEVICE_CLASS: Key = ("device_class", "dev_cla");
const EXPIRE_AFTER: Key = ("expire_after", "exp_aft");
const AVAILABILITY: Key = ("availability", "avty");
const MODE: Key = ("availability_mode", "avty_mode");
const AVAILABLE: Key = ("payload_available", "pl_avail");
const NOT_AVAILABLE: Key = ("payload_not_available", "pl_not_avail");
/// The keys for the topic and its template: of an entity, and of an item in its list [`AVAILABILITY`].
const SINGLE: (Key, Key) = (("availability_topic", "avty_t"), ("availability_template", "avty_tpl"));
const LISTED: (Key, Key) = (("topic", "t"), ("value_template", "val_tpl"));

/// Reads an announcement. `platform` is the first level of its topic after the prefix, such as `sensor` or `device`.
/// Returns `None` if it only says that its entities move to another topic.
///
/// # Errors
/// Why none of it can be used.
pub(super) fn parse(platform: &str, payload: &[u8]) -> Result<Option<Announcement>, String> {
    let root: Object = serde_json::from_slice(payload).map_err(|error| format!("it is not a JSON object: {error}"))?;
    if get(&root, MIGRATE) == Some(&Value::Bool(true)) {
        return Ok(None);
    }
    let described = get(&root, DEVICE).ok_or("it names no device")?;
    let described = described.as_object().ok_or("`device` is not an object")?;
    let mut builder = Builder::default();
    if platform != "device" {
        let device = device::parse_with_child(described)?;
        let entity = builder.entity(platform, Config { own: &root, shared: None }, &Arc::new(device))?;
        builder.found.entities.insert(String::new(), Ok(entity));
        return Ok(Some(builder.found));
    }
    let device = Arc::new(device::parse(described)?);
    let children = get(&root, CHILD_DEVICES);
    if children.is_none() || get(&root, COMPONENTS).is_some() {
        builder.components(&root, &root, &device)?;
    }
    for child in list(children) {
        let child = child.as_object().ok_or("a child device is not an object")?;
        builder.components(child, &root, &Arc::new(device::parse_child(child, &device)?))?;
    }
    if builder.found.entities.is_empty() {
        builder.found.defects.push("it has no components, or only removes some".to_owned());
    }
    Ok(Some(builder.found))
}

/// Returns the value of a key. If both names are there, the short one counts.
fn get(object: &Object, (long, short): Key) -> Option<&Value> {
    object.get(short).or_else(|| object.get(long))
}

/// Returns the items of a list, which may also be a single item or `null`.
fn list(value: Option<&Value>) -> &[Value] {
    match value {
        None | Some(Value::Null) => &[],
        Some(Value::Array(items)) => items,
        Some(one) => std::slice::from_ref(one),
    }
}

/// The keys of an entity. Those at the top of a device's message are defaults for each of its components.
#[derive(Clone, Copy)]
struct Config<'a> {
    own: &'a Object,
    shared: Option<&'a Object>,
}

impl<'a> Config<'a> {
    fn get(self, key: Key) -> Option<&'a Value> {
        get(self.own, key).or_else(|| get(self.shared?, key))
    }

    /// Reads a string of up to `limit` bytes. Numbers and booleans count as strings.
    fn string(self, key: Key, limit: usize) -> Result<Option<String>, String> {
        let read = |value: &Value| match value.as_str() {
            Some(text) if text.len() > limit => Err(format!("`{}` has more than {limit} bytes", key.0)),
            _ => text(value).ok_or_else(|| format!("`{}` is not a string", key.0)),
        };
        self.get(key).map(read).transpose()
    }

    /// Reads a topic, in which `~` at the end, or else at the beginning, stands for `base`.
    fn topic(self, key: Key, base: Option<&str>) -> Result<Option<String>, String> {
        let Some(given) = self.string(key, topic::MAX_TOPIC)? else { return Ok(None) };
        let topic = match (base, given.strip_suffix('~'), given.strip_prefix('~')) {
            (Some(base), Some(rest), _) => format!("{rest}{base}"),
            (Some(base), None, Some(rest)) => format!("{base}{rest}"),
            _ => given,
        };
        topic::check(&topic).map_err(|why| format!("`{}` {why}", key.0))?;
        Ok(Some(topic))
    }

    /// Reads `expire_after` as Python's `int` does. 0 stands for never.
    fn expire_after(self) -> Result<Option<u32>, String> {
        let seconds = match self.get(EXPIRE_AFTER) {
            None => Some(0),
            Some(Value::Bool(flag)) => Some(u64::from(*flag)),
            Some(Value::String(digits)) => digits.trim().parse().ok(),
            Some(other) => other.as_f64().filter(|seconds| *seconds > -1.0).map(|seconds| seconds as u64),
        };
        let seconds = seconds.ok_or("`expire_after` is not a number of seconds")?;
        Ok((seconds > 0).then(|| promise(seconds)))
    }
}

#[derive(Default)]
struct Builder {
    found: Announcement,
    /// Components often inherit the same templates, which are then checked and stored once. The value says whether
    /// the check has failed.
    templates: HashMap<Template, bool>,
}

impl Builder {
    /// Adds the components that `owner` lists.
    fn components(&mut self, owner: &Object, root: &Object, device: &Arc<DeviceInfo>) -> Result<(), String> {
        let components = get(owner, COMPONENTS).and_then(Value::as_object).ok_or("it has no object `components`")?;
        if self.found.entities.len() + components.len() > MAX_ENTITIES {
            return Err(format!("it has more than {MAX_ENTITIES} components"));
        }
        for (key, component) in components {
            let entity = match component.as_object() {
                // A component with nothing but its platform is removed.
                Some(own) if own.keys().all(|key| key == PLATFORM.0 || key == PLATFORM.1) => continue,
                Some(own) => match get(own, PLATFORM).and_then(Value::as_str) {
                    Some(platform) => self.entity(platform, Config { own, shared: Some(root) }, device),
                    None => Err("it has no `platform`".to_owned()),
                },
                None => Err("it is not an object".to_owned()),
            };
            if self.found.entities.insert(key.clone(), entity).is_some() {
                return Err(format!("two components have the key {key:?}"));
            }
        }
        Ok(())
    }

    fn entity(&mut self, platform: &str, config: Config<'_>, device: &Arc<DeviceInfo>) -> Result<Entity, String> {
        let base = config.string(BASE, topic::MAX_TOPIC)?;
        let base = base.as_deref();
        // Triggers and tags have no availability, and only sensors expire.
        let is_entity = !matches!(platform, "device_automation" | "tag");
        let is_sensor = matches!(platform, "sensor" | "binary_sensor");
        let expire_after = if is_sensor { config.expire_after()? } else { None };
        let is_connectivity = config.get(DEVICE_CLASS).is_some_and(|class| class == "connectivity");
        let state = match config.topic(STATE_TOPIC, base) {
            Ok(None) if expire_after.is_some() => return Err("it has `expire_after`, but no `state_topic`".to_owned()),
            Err(why) if expire_after.is_some() => return Err(why),
            // Such a state is often the last will, which is no sign of life.
            _ if is_connectivity && expire_after.is_none() => None,
            state => state.unwrap_or_default(),
        };
        let more_states = match is_entity {
            _ if is_connectivity || expire_after.is_some() => &[][..],
            true => &MORE_STATES,
            false => &[EVENT_TOPIC],
        };
        let own = Config { shared: None, ..config };
        Ok(Entity {
            device: device.clone(),
            unique_id: own.string(UNIQUE_ID, MAX_WORD).unwrap_or_default().map(|id| format!("{platform}/{id}")),
            is_enabled: own.get(ENABLED).and_then(text).and_then(|word| truth(&word)).unwrap_or(true),
            rule: if is_entity { self.rule(config, base)? } else { None },
            state,
            expire_after,
            sleep: None,
            address_topic: None,
            more_states: more_states.iter().filter_map(|&key| config.topic(key, base).ok()?).collect(),
        })
    }

    fn rule(&mut self, config: Config<'_>, base: Option<&str>) -> Result<Option<Arc<Rule>>, String> {
        let mode = match config.string(MODE, MAX_WORD)?.as_deref() {
            None | Some("latest") => Mode::Latest,
            Some("all") => Mode::All,
            Some("any") => Mode::Any,
            Some(other) => return Err(format!("`availability_mode` is {other:?}, and not all, any or latest")),
        };
        let mut sources = Vec::new();
        if config.get(SINGLE.0).is_some() {
            if config.get(AVAILABILITY).is_some() {
                return Err("it has both `availability` and `availability_topic`".to_owned());
            }
            sources.push(self.source(config, SINGLE, base)?);
        }
        let items = list(config.get(AVAILABILITY));
        if items.len() > MAX_SOURCES {
            return Err(format!("`availability` has more than {MAX_SOURCES} topics"));
        }
        for item in items {
            // The items have their own defaults, and inherit nothing from the entity.
            let own = item.as_object().ok_or("an item of `availability` is not an object")?;
            let source = self.source(Config { own, shared: None }, LISTED, base)?;
            // Of two items with one topic, the last one counts.
            sources.retain(|known| known.topic != source.topic);
            sources.push(source);
        }
        Ok((!sources.is_empty()).then(|| Arc::new(Rule { mode, sources })))
    }

    fn source(&mut self, config: Config<'_>, keys: (Key, Key), base: Option<&str>) -> Result<Arc<Source>, String> {
        let payload = |key, default: &str| config.string(key, MAX_WORD).map(|word| word.unwrap_or(default.to_owned()));
        let topic = config.topic(keys.0, base)?.ok_or("an item of `availability` has no `topic`")?;
        let template = config.string(keys.1, MAX_TEMPLATE)?.map(|text| self.template(&text));
        let source = Source {
            topic,
            is_unsupported: template.as_ref().is_some_and(|template| self.templates[template]),
            template,
            available: payload(AVAILABLE, "online")?,
            not_available: payload(NOT_AVAILABLE, "offline")?,
        };
        if !source.is_readable() && self.found.defects.is_empty() {
            let topic = &source.topic;
            self.found.defects.push(format!("the availability topic {topic} has a wildcard, and is never read"));
        }
        Ok(Arc::new(source))
    }

    /// A template that cannot be evaluated here may work in Home Assistant. So its entity stays, and is unknown.
    fn template(&mut self, text: &str) -> Template {
        let template = Template::new(text);
        if let Some((known, _)) = self.templates.get_key_value(&template) {
            return known.clone();
        }
        let defect = template.check().err();
        self.templates.insert(template.clone(), defect.is_some());
        self.found.defects.extend(defect.map(|why| format!("its availability template cannot be used: {why}")));
        template
    }
}
