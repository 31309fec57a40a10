//! The key `device` of an announcement.

use std::net::{IpAddr, SocketAddr};

use super::{Key, Object, get, list};
use crate::{
    catalog::About,
    mqtt::{
        entity::{DeviceInfo, is_reachable},
        template::text,
    },
};

/// The longest identifier in bytes: Consul's limit for a value of node metadata.
const MAX_IDENTIFIER: usize = 512;
/// Maximum number of identifiers, and of connections.
const MAX_IDENTIFIERS: usize = 32;

const IDENTIFIERS: Key = ("identifiers", "ids");
const CONNECTIONS: Key = ("connections", "cns");
const URL: Key = ("configuration_url", "cu");
const CHILD: Key = ("child_device", "cdev");
const NAME: Key = ("name", "name");
const MANUFACTURER: Key = ("manufacturer", "mf");
const MODEL: Key = ("model", "mdl");
const MODEL_ID: Key = ("model_id", "mdl_id");
const AREA: Key = ("suggested_area", "sa");

/// Reads the description of a device.
pub(super) fn parse(device: &Object) -> Result<DeviceInfo, String> {
    let identifiers = identifiers(device)?;
    let pairs = list(get(device, CONNECTIONS)).iter().filter_map(|pair| text(pair.get(0)?).zip(text(pair.get(1)?)));
    let pairs: Vec<_> = pairs.filter(|(_, value)| !value.is_empty()).take(MAX_IDENTIFIERS).collect();
    let id = identifiers.first().or(pairs.first().map(|(_, value)| value)).ok_or("its device has no identifier")?;
    let word = |key| get(device, key).and_then(text);
    let about = [word(NAME), word(MANUFACTURER), word(MODEL).or_else(|| word(MODEL_ID)), word(AREA)];
    let connected = pairs.iter().filter_map(|(_, value)| value.trim().parse().ok());
    // DHCP gives an IP address to one device after the other.
    let lasting = pairs.iter().filter(|(_, value)| value.trim().parse::<IpAddr>().is_err());
    let lasting = lasting.filter(|(kind, value)| kind != "mac" || !is_placeholder(value));
    Ok(DeviceInfo {
        id: identifier(id.clone())?,
        connections: lasting.map(|(kind, value)| connection(kind, value)).collect(),
        about: About::new(about.each_ref().map(|value| value.as_deref().unwrap_or_default())),
        address: connected.chain(word(URL).and_then(|url| address_in(&url))).find(is_reachable),
        identifiers,
    })
}

/// Reads the device of a single entity, which may be a child device.
pub(super) fn parse_with_child(device: &Object) -> Result<DeviceInfo, String> {
    let parent = parse(device)?;
    match get(device, CHILD) {
        Some(child) => parse_child(child.as_object().ok_or("`child_device` is not an object")?, &parent),
        None => Ok(parent),
    }
}

/// Reads a part of a device that is a device of its own, such as an outlet of a power strip.
pub(super) fn parse_child(child: &Object, parent: &DeviceInfo) -> Result<DeviceInfo, String> {
    let identifiers = identifiers(child)?;
    let id = identifiers.first().ok_or("its child device has no identifier")?.clone();
    let About { name, manufacturer, model, area } = &parent.about;
    let own = get(child, NAME).and_then(text);
    let about = About::new([own.as_deref().unwrap_or(name), manufacturer, model, area]);
    Ok(DeviceInfo { id, identifiers, connections: Vec::new(), about, address: parent.address })
}

/// Checks the length of an identifier.
pub(in crate::mqtt) fn identifier(id: String) -> Result<String, String> {
    match id.len() {
        0..=MAX_IDENTIFIER => Ok(id),
        _ => Err(format!("an identifier of its device has more than {MAX_IDENTIFIER} bytes")),
    }
}

/// Returns a connection as one text, which is the same for all spellings of a MAC address.
pub(in crate::mqtt) fn connection(kind: &str, value: &str) -> String {
    match kind {
        "mac" => format!("mac:{}", value.replace([':', '-', '.'], "").to_ascii_lowercase()),
        _ => format!("{kind}:{value}"),
    }
}

/// Whether firmware has written this in place of a MAC address that it does not know.
fn is_placeholder(mac: &str) -> bool {
    let digits = mac.trim().replace([':', '-', '.'], "").to_ascii_lowercase();
    ["unknown", "none", "null", "n/a"].contains(&&*digits)
        || ['0', 'f'].iter().any(|&c| digits.chars().all(|it| it == c))
}

fn identifiers(device: &Object) -> Result<Vec<String>, String> {
    let given = list(get(device, IDENTIFIERS)).iter().filter_map(text);
    given.filter(|id| !id.is_empty()).take(MAX_IDENTIFIERS).map(identifier).collect()
}

/// Returns the host of a URL if it is an IP address. A host name is as often the manufacturer's as the device's.
fn address_in(url: &str) -> Option<IpAddr> {
    let rest = url.trim().split_once("://").map_or(url, |(_, rest)| rest);
    let host = rest.split(['/', '?', '#']).next()?.rsplit('@').next()?;
    let with_port = host.parse().ok().map(|address: SocketAddr| address.ip());
    with_port.or_else(|| host.trim_matches(['[', ']']).parse().ok())
}
