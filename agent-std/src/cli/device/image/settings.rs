//! Converts settings for a board, as users write them, into the image that the board reads.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4},
};

use agent_embedded::{
    identity,
    provision::{MAX_IMAGE, MoreSettings, Network, Ports, Settings, UPDATE_KEYS, Wifi},
    registration::Registration,
    serial,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{node_meta, registrations::registrations, rules};
use crate::cli::device::cluster::remote;

/// The settings that a user writes. Flags and the cluster may change the public fields. A board's record stores them.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Input {
    pub name: String,
    pub node_id: String,
    pub datacenter: Option<String>,
    network: Value,
    pub advertise: Option<String>,
    pub seeds: Vec<String>,
    pub serf_only: bool,
    pub require_channel: Option<bool>,
    pub remote: bool,
    pub heartbeat: Option<String>,
    low_bandwidth: bool,
    pub wifi: String,
    pub second_wifi: String,
    country: Option<String>,
    pub update_keys: Vec<String>,
    #[serde(alias = "meta", deserialize_with = "node_meta::deserialize")]
    pub node_meta: BTreeMap<String, String>,
    ports: Option<InputPorts>,
    services: Value,
    checks: Value,
}

impl Default for Input {
    fn default() -> Self {
        Input {
            name: String::new(),
            node_id: String::new(),
            datacenter: None,
            network: json!("dhcp"),
            advertise: None,
            seeds: Vec::new(),
            serf_only: false,
            require_channel: None,
            remote: false,
            heartbeat: None,
            low_bandwidth: false,
            wifi: String::new(),
            second_wifi: String::new(),
            country: None,
            update_keys: Vec::new(),
            node_meta: BTreeMap::new(),
            ports: None,
            services: json!([]),
            checks: json!([]),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Static {
    address: String,
    gateway: Option<Ipv4Addr>,
    dns: Option<Ipv4Addr>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct InputPorts {
    gossip: u16,
    dns: u16,
}

impl Default for InputPorts {
    fn default() -> Self {
        let Ports { gossip, dns } = Ports::default();
        InputPorts { gossip, dns }
    }
}

/// The secrets of a board, with the same content as their files.
#[derive(Clone, Copy, Default)]
pub struct Secrets<'a> {
    /// Gossip keys in base64, one on each line.
    pub keys: &'a str,
    /// The ACL token.
    pub token: &'a str,
    /// The password of the Wi-Fi network.
    pub wifi: &'a str,
    /// That of the second one.
    pub second_wifi: &'a str,
}

/// Returns the image with the settings in the JSON `text`.
///
/// # Errors
/// Which field is invalid, and why.
pub fn image(text: &str, secrets: Secrets<'_>) -> Result<Vec<u8>, String> {
    Input::parse(text)?.image(secrets)
}

impl Input {
    /// Reads JSON.
    ///
    /// # Errors
    /// A field is unknown, or has another type.
    pub fn parse(text: &str) -> Result<Self, String> {
        serde_json::from_str(text).map_err(|error| error.to_string())
    }

    /// Makes the board remote, or makes it gossip. A conversion drops what only fits the other mode: seeds have other ports.
    pub fn convert(&mut self, is_remote: bool) {
        if self.remote != is_remote {
            self.remote = is_remote;
            self.heartbeat = None;
            self.ports = None;
            self.seeds.clear();
        }
    }

    /// Returns the names of its services, or none if they are invalid.
    pub fn service_names(&self) -> Vec<String> {
        let mut room = [0; MAX_IMAGE];
        let mut rest = registrations(self.services.clone(), json!([]), &mut room).unwrap_or_default();
        let mut names = Vec::new();
        while let Some((Registration::Service(service), behind)) = Registration::decode(rest) {
            names.push(service.name.to_owned());
            rest = behind;
        }
        names
    }

    /// Returns the image. Fields are normalised as an agent does it, and the image is checked as on the board.
    ///
    /// # Errors
    /// Which field is invalid, and why.
    pub fn image(&self, secrets: Secrets<'_>) -> Result<Vec<u8>, String> {
        let keys =
            secrets.keys.lines().map(str::trim).filter(|line| !line.is_empty()).map(|line| STANDARD.decode(line));
        // The decoder's error would show a part of the key.
        let keys = keys.collect::<Result<Vec<_>, _>>().map_err(|_| "a gossip key is not base64")?;
        let second_wifi = self.second_network(secrets.second_wifi)?;
        let mut room = [0; MAX_IMAGE];
        if self.serf_only && !self.node_meta.is_empty() {
            return Err("node_meta is stored in the catalog, which serf_only does not use: remove one".to_owned());
        }
        let mut records = node_meta::encode(&self.node_meta)?;
        records.extend(registrations(self.services.clone(), self.checks.clone(), &mut room)?);
        let datacenter = agent_config::datacenter_name(self.datacenter.as_deref().unwrap_or("dc1"))?;
        let node_id = self.node_id.to_ascii_lowercase();
        let mut settings = Settings {
            node_name: self.name.trim(),
            node_id: &node_id,
            datacenter: &datacenter,
            network: network(self.network.clone())?,
            advertise: self.advertise.as_deref().map(|text| rules::advertise(text, self.remote)).transpose()?,
            token: rules::token(secrets.token)?,
            serf_only: self.serf_only,
            low_bandwidth: self.low_bandwidth,
            wifi: wifi("wifi", &self.wifi, secrets.wifi)?,
            ports: self.ports()?,
            registrations: &records,
            ..Settings::default()
        };
        for seed in rules::seeds(&self.seeds)? {
            settings.seeds.push(seed).map_err(|_| "more than 4 seeds")?;
        }
        for key in &keys {
            if !settings.keys.contains(&key.as_slice()) {
                settings.keys.push(key).map_err(|_| "more than 4 gossip keys")?;
            }
        }
        if self.remote {
            remote::check(&settings)?;
        }
        let update_keys = read_update_keys(&self.update_keys)?;
        let mut more = MoreSettings::default();
        (more.country, more.update_keys) = (self.country.as_deref().map(country).transpose()?, &update_keys);
        more.second_wifi = second_wifi;
        more.require_channel = self.require_channel.unwrap_or_default();
        if more.require_channel && (settings.token.is_empty() || settings.serf_only) {
            return Err("require_channel needs a token, which is the key of the channel, and no serf_only".to_owned());
        }
        let mut page = [0; MAX_IMAGE];
        let len = settings.encode_with(&more, &mut page).map_err(|error| error.to_string())?;
        serial::check(&page[..len])?;
        rules::subnet(settings.network)?;
        Ok(page[..len].to_vec())
    }

    /// The advertised address, if it has a port. Without one, remote boards behind one router may share it.
    pub fn advertised_socket(&self) -> Option<SocketAddrV4> {
        self.advertise.as_deref()?.trim().parse().ok()
    }

    fn second_network<'a>(&'a self, password: &'a str) -> Result<Wifi<'a>, String> {
        if !self.second_wifi.is_empty() && (self.wifi.is_empty() || self.wifi == self.second_wifi) {
            return Err(format!(
                "second_wifi needs a first network with another name. To keep only {:?} of two networks, name the other one \
                 with `device set -remove-wifi`",
                self.second_wifi
            ));
        }
        wifi("second_wifi", &self.second_wifi, password)
    }

    fn ports(&self) -> Result<Ports, String> {
        if self.remote {
            if self.ports.is_some() || self.serf_only || self.require_channel == Some(false) {
                return Err("a remote board only uses the channel: remove ports, serf_only and require_channel".into());
            }
            return remote::ports(self.heartbeat.as_deref(), self.low_bandwidth);
        }
        match self.ports {
            _ if self.heartbeat.is_some() => Err("only a remote board has a heartbeat: add -remote".to_owned()),
            Some(InputPorts { gossip: 0, .. }) => Err(identity::Error::Ports.to_string()),
            Some(InputPorts { gossip, dns }) => Ok(Ports { gossip, dns }),
            None => Ok(Ports::default()),
        }
    }
}

/// Returns a warning if a real board cannot join with these settings, or if DNS cannot find it. Only emulated boards run on this machine and can
/// reach its loopback addresses.
pub fn unreachable(settings: &Settings<'_>) -> Option<String> {
    let is_own = |seed: &&str| seed.starts_with("127.") || seed.split(':').next() == Some("localhost");
    let advertised = settings.advertise.map(|(ip, _)| Ipv4Addr::from(ip)).filter(Ipv4Addr::is_loopback);
    let address = settings.seeds.iter().copied().find(|seed| is_own(seed)).map(str::to_owned);
    if let Some(address) = address.or(advertised.map(|ip| ip.to_string())) {
        return Some(format!(
            "Warning: the settings contain {address}, which no other machine can reach. A board needs addresses of its \
             network, also in the -bind of a server"
        ));
    }
    unresolvable(settings)
}

/// Returns a warning if a board cannot look up its seeds or use its gateway, or if DNS cannot find the board or a service. It
/// also applies to emulated boards.
pub fn unresolvable(settings: &Settings<'_>) -> Option<String> {
    let has_dns = !matches!(settings.network, Network::Static { dns: None, .. });
    let is_name = |seed: &str| seed.parse::<IpAddr>().is_err() && seed.parse::<SocketAddr>().is_err();
    match settings.seeds.iter().find(|seed| !has_dns && is_name(seed)) {
        Some(name) => Some(format!("Warning: the board cannot look up {name}, because \"network\" has no \"dns\"")),
        None => (foreign_gateway(settings.network).or_else(|| agent_config::undiscoverable(settings.node_name)))
            .or_else(|| undiscoverable_service(settings.registrations))
            .map(|why| format!("Warning: {why}")),
    }
}

fn foreign_gateway(network: Network) -> Option<String> {
    let Network::Static { address, prefix, gateway: Some(gateway), .. } = network else { return None };
    let common_bits = (u32::from_be_bytes(address) ^ u32::from_be_bytes(gateway)).leading_zeros();
    (common_bits < u32::from(prefix)).then(|| {
        format!(
            "the gateway {} is outside the board's subnet, so no other subnet can be reached",
            Ipv4Addr::from(gateway)
        )
    })
}

fn undiscoverable_service(mut registrations: &[u8]) -> Option<String> {
    loop {
        let (registration, rest) = Registration::decode(registrations)?;
        if let Registration::Service(service) = registration
            && agent_config::undiscoverable(service.name).is_some()
        {
            let name = service.name;
            return Some(format!("DNS cannot find the service {name:?}: use 1 to 63 letters, digits and dashes"));
        }
        registrations = rest;
    }
}

/// Whether an image has a second Wi-Fi network.
pub fn has_second_wifi(image: &[u8]) -> bool {
    MoreSettings::decode(image).is_ok_and(|more| !more.second_wifi.name.is_empty())
}

/// Returns a warning if `board` does not use the country in its settings. `board` begins with the name of its firmware.
pub fn unused_country(board: &str, image: &[u8]) -> Option<&'static str> {
    let has_country = MoreSettings::decode(image).is_ok_and(|more| more.country.is_some());
    (has_country && !board.starts_with("esp32-"))
        .then_some("Warning: \"country\" changes nothing on this board. Only the ESP32 boards use it")
}

/// The name of a network has up to 32 bytes. A password has 8 to 63 bytes, or is a key of 64 digits (IEEE 802.11).
fn wifi<'a>(field: &str, name: &'a str, file: &'a str) -> Result<Wifi<'a>, String> {
    let password = file.trim_end_matches(['\r', '\n']);
    match (name.len(), password.len()) {
        (1..=32, 64) if !password.bytes().all(|byte| byte.is_ascii_hexdigit()) => Err(format!(
            "{field}: the password of a Wi-Fi network has 8 to 63 bytes, or is a key of 64 hexadecimal digits"
        )),
        (0, 0) | (1..=32, 0 | 8..=64) => Ok(Wifi { name, password }),
        (0, _) => Err(format!("there is a password for a Wi-Fi network, and no name: add {field:?}")),
        (33.., _) => Err(format!("{field}: the name is longer than 32 bytes")),
        _ => Err(format!("{field}: the password of a Wi-Fi network has 8 to 64 bytes")),
    }
}

/// Only the form is checked, because the radio's driver knows the countries.
fn country(letters: &str) -> Result<[u8; 2], String> {
    let code = letters.to_ascii_uppercase().into_bytes().try_into().ok();
    code.filter(|code: &[u8; 2]| code.iter().all(u8::is_ascii_uppercase))
        .ok_or_else(|| format!("country: {letters:?} does not have the two letters of a country, such as \"DE\""))
}

fn read_update_keys(texts: &[String]) -> Result<Vec<[u8; 32]>, String> {
    let key = |text: &String| {
        crate::cli::device::ota::key::check_not_private(text).map_err(|why| format!("the update key: {why}"))?;
        let key = STANDARD.decode(text.trim()).ok().and_then(|key| key.try_into().ok());
        key.ok_or_else(|| {
            format!(
                "the update key {text:?} is not a public key: 32 bytes in base64. `device key -out=FILE` prints it \
                 again"
            )
        })
    };
    let keys = texts.iter().map(key).collect::<Result<Vec<_>, _>>()?;
    match keys.as_slice() {
        [everyday, emergency] if everyday == emergency => {
            Err("both update keys are the same, so the second one protects nothing".to_owned())
        }
        keys if keys.len() > UPDATE_KEYS => Err(format!("more than {UPDATE_KEYS} update keys")),
        _ => Ok(keys),
    }
}

fn network(input: Value) -> Result<Network, String> {
    if input == "dhcp" {
        return Ok(Network::Dhcp);
    }
    if !input.is_object() {
        return Err(format!("network {input} is neither \"dhcp\" nor an object with an address"));
    }
    let given: Static = serde_json::from_value(input).map_err(|error| format!("network: {error}"))?;
    let (address, prefix) =
        given.address.split_once('/').ok_or("network: the address needs a prefix, as in 10.0.0.7/24")?;
    let wrong = |error: &dyn std::fmt::Display| format!("network address {}: {error}", given.address);
    Ok(Network::Static {
        address: address.parse::<Ipv4Addr>().map_err(|error| wrong(&error))?.octets(),
        prefix: prefix.parse().map_err(|error| wrong(&error))?,
        gateway: given.gateway.map(|it| it.octets()),
        dns: given.dns.map(|it| it.octets()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::device::record::edit::Edit;

    const KEY: &str = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";

    #[test]
    fn a_remote_board_advertises_without_a_port() {
        let text = r#"{"remote": true, "advertise": "192.0.2.1", "seeds": ["10.0.0.2:8300"]}"#;
        let image = image(text, Secrets { keys: "", token: "secret", ..Secrets::default() }).unwrap();
        assert_eq!(Settings::decode(&image).unwrap().advertise.unwrap().0, [192, 0, 2, 1]);
        assert_eq!(Input::parse(text).unwrap().advertised_socket(), None);
    }

    #[test]
    fn an_image_has_all_that_was_given() {
        let text = r#"{"name": "north", "datacenter": "dc2", "network": {"address": "10.0.0.7/24", "gateway": "10.0.0.1"},
                       "advertise": "192.0.2.1:8301", "seeds": ["10.0.0.2", "consul.example:8301"],
                       "low_bandwidth": true, "wifi": "barn"}"#;
        let secrets =
            Secrets { keys: &format!("{KEY}\n\n"), token: "secret\n", wifi: " twelve hens\n", second_wifi: "" };
        let image = image(text, secrets).unwrap();
        let settings = Settings::decode(&image).ok().unwrap();
        assert_eq!((settings.node_name, settings.datacenter, settings.token), ("north", "dc2", "secret"));
        let network = Network::Static { address: [10, 0, 0, 7], prefix: 24, gateway: Some([10, 0, 0, 1]), dns: None };
        assert_eq!((settings.network, settings.advertise), (network, Some(([192, 0, 2, 1], 8301))));
        assert_eq!((settings.seeds.len(), settings.keys[0].len()), (2, 32));
        assert!(settings.low_bandwidth && !settings.serf_only);
        assert_eq!((settings.wifi.name, settings.wifi.password), ("barn", " twelve hens"));
        assert!(self::image("{}", Secrets::default()).is_ok());
    }

    #[test]
    fn fields_are_normalised_as_by_an_agent() {
        let text =
            r#"{"datacenter": "DC2", "node_id": "8C9F7B3E-0000-4000-8000-00000000000A", "require_channel": true}"#;
        let image =
            image(text, Secrets { keys: &format!("{KEY}\r\n{KEY}"), token: "secret", ..Secrets::default() }).unwrap();
        let settings = Settings::decode(&image).ok().unwrap();
        assert_eq!((settings.datacenter, settings.node_id), ("dc2", "8c9f7b3e-0000-4000-8000-00000000000a"));
        assert!(settings.keys.len() == 1 && MoreSettings::decode(&image).unwrap().require_channel);
    }

    #[test]
    fn newer_settings_are_written_only_if_they_are_used() {
        let other = STANDARD.encode([7; 32]);
        let image = |text: &str, update_keys: &[&String]| {
            let edit = Edit { update_keys: update_keys.iter().map(ToString::to_string).collect(), ..Edit::default() };
            edit.apply(&Input::parse(text)?).ok().unwrap().image(Secrets::default())
        };
        assert_eq!(image("{}", &[]).unwrap()[8], 5, "older firmware reads this format");
        let text = json!({ "country": "de", "update_keys": [KEY] }).to_string();
        let page = image(&text, &[]).unwrap();
        let more = MoreSettings::decode(&page).unwrap();
        assert_eq!((more.country, more.update_keys.len()), (Some(*b"DE"), 1));
        let page = image(&text, &[&other, &KEY.to_owned()]).unwrap();
        let more = MoreSettings::decode(&page).unwrap();
        assert_eq!((more.update_keys.len(), more.update_keys[0]), (2, [7; 32]), "the flags' keys replace the file's");
        assert!(image("{}", &[&other, &other]).unwrap_err().contains("both update keys are the same"));
        assert!(image("{}", &[&other; 3]).unwrap_err().contains("more than 2"));
    }

    #[test]
    fn a_remote_board_has_a_heartbeat_and_no_gossip_key() {
        let heartbeat = |more: Value, keys| {
            let mut text = json!({ "remote": true, "seeds": ["boards.example:8304"] });
            text.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            let image = image(&text.to_string(), Secrets { keys, token: "secret", ..Secrets::default() });
            image.map(|image| Settings::decode(&image).ok().unwrap().ports.heartbeat_secs())
        };
        assert_eq!(heartbeat(json!({}), ""), Ok(Some(30)));
        assert_eq!(heartbeat(json!({ "low_bandwidth": true }), ""), Ok(Some(240)));
        assert_eq!(heartbeat(json!({ "heartbeat": "15m" }), ""), Ok(Some(900)));
        for (more, keys, cause) in [
            (json!({}), KEY, "no gossip key"),
            (json!({ "heartbeat": "9s" }), "", "10s to 15m"),
            (json!({ "heartbeat": "30" }), "", "10s to 15m"),
            (json!({ "heartbeat": "-30s" }), "", "10s to 15m"),
            (json!({ "heartbeat": "30s", "remote": false }), "", "add -remote"),
            (json!({ "ports": { "gossip": 0, "dns": 53 }, "remote": false }), "", "not 0"),
            (json!({ "ports": {} }), "", "remove ports"),
            (json!({ "seeds": [] }), "", "pass -cluster"),
            (json!({ "seeds": ["10.0.0.1"] }), "", "board_port"),
            (json!({ "seeds": ["[fd00::1]:8304"] }), "", "IPv6"),
        ] {
            assert!(heartbeat(more, keys).unwrap_err().contains(cause), "{cause}");
        }
    }

    #[test]
    fn loopback_addresses_cause_a_warning() {
        let warning = |text: &str| {
            let image = image(text, Secrets::default()).unwrap();
            unreachable(&Settings::decode(&image).ok().unwrap())
        };
        assert_eq!(warning(r#"{"seeds": ["192.168.1.10", "consul.example"]}"#), None);
        for text in [
            r#"{"seeds": ["10.0.0.1", "127.0.0.1:8301"]}"#,
            r#"{"seeds": ["localhost:8301"]}"#,
            r#"{"seeds": ["10.0.0.1"], "advertise": "127.0.0.2:8301"}"#,
        ] {
            assert!(warning(text).unwrap().contains("-bind"), "{text}");
        }
    }

    #[test]
    fn names_without_a_name_server_cause_a_warning() {
        let warning = |seed: &str, dns: Option<&str>| {
            let network = json!({ "address": "10.0.0.7/24", "dns": dns });
            let image = image(&json!({ "seeds": [seed], "network": network }).to_string(), Secrets::default()).unwrap();
            unreachable(&Settings::decode(&image).ok().unwrap())
        };
        assert!(warning("consul.example:8301", None).unwrap().contains("cannot look up consul.example"));
        assert_eq!(warning("consul.example:8301", Some("10.0.0.1")), None);
        assert_eq!(warning("10.0.0.2:8301", None), None);
    }

    #[test]
    fn names_that_dns_cannot_find_cause_a_warning() {
        for (name, is_found) in [("door-1 ", true), ("", true), ("Door 1", false), ("door_1", false), ("Tür", false)] {
            let image = image(&json!({ "name": name }).to_string(), Secrets::default()).unwrap();
            let settings = Settings::decode(&image).ok().unwrap();
            assert_eq!((unreachable(&settings).is_none(), settings.node_name), (is_found, name.trim()));
        }
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (text, keys, wanted) in [
            ("{", "", "EOF while parsing"),
            (r#"{"nam": "a"}"#, "", "unknown field `nam`"),
            (r#"{"network": "static"}"#, "", "neither \"dhcp\" nor"),
            (r#"{"network": {"address": "10.0.0.7"}}"#, "", "needs a prefix"),
            (r#"{"network": {"adress": "10.0.0.7/24"}}"#, "", "network: unknown field `adress`"),
            (r#"{"network": 7}"#, "", "neither \"dhcp\" nor"),
            (r#"{"network": {"address": "224.0.0.1/24"}}"#, "", "no address of a board"),
            (r#"{"advertise": "192.0.2.1"}"#, "", "advertise \"192.0.2.1\": an IPv4 address and a port"),
            (r#"{"advertise": "0.0.0.0:1"}"#, "", "must be one that others can reach"),
            (r#"{"advertise": "224.0.0.1:8301"}"#, "", "must be one that others can reach"),
            (r#"{"network": {"address": "10.0.0.255/24"}}"#, "", "first or last address"),
            (r#"{"network": {"address": "10.0.0.0/24"}}"#, "", "first or last address"),
            (r#"{"datacenter": "dc 1"}"#, "", "Please use only [a-z0-9-_]"),
            (r#"{"require_channel": true}"#, "", "needs a token"),
            (r#"{"checks": [{"name": "a", "ttl": "9s", "service_id": "thermo"}]}"#, "", "service_id"),
            (r#"{"services": [{"name": "a", "port": 1}, {"name": "a", "port": 2}]}"#, "", "two services have the ID"),
            (r#"{"node_meta": {"board": "x"}}"#, "", "the key \"board\" is reserved"),
            (r#"{"meta": {"lictor-start": "7"}}"#, "", "the key \"lictor-start\" is reserved"),
            (r#"{"node_meta": {"consul-x": ""}}"#, "", "'consul-' is reserved"),
            (r#"{"node_meta": {"my room": "x"}}"#, "", "('my room', 'x'): Key contains invalid characters"),
            (r#"{"node_meta": {"a": 1, "b": 2, "c": 3, "d": 4, "e": 5}}"#, "", "4 keys, and 80 bytes"),
            (r#"{"node_meta": ["room"]}"#, "", "node_meta must be an object"),
            (r#"{"node_meta": {"room": "x"}, "serf_only": true}"#, "", "serf_only does not use"),
            (r#"{"second_wifi": "barn"}"#, "", "needs a first network"),
            (r#"{"wifi": "barn", "second_wifi": "barn"}"#, "", "with another name"),
            (r#"{"node_id": "7"}"#, "", "not a UUID"),
            (r#"{"seeds": ["a", "b", "c", "d", "e"]}"#, "", "more than 4 seeds"),
            (r#"{"country": "Germany"}"#, "", "two letters"),
            (r#"{"update_keys": ["YQ=="]}"#, "", "\"YQ==\" is not a public key"),
            ("{}", "?", "not base64"),
            ("{}", "YQ==", "16, 24 or 32 bytes"),
        ] {
            let error = image(text, Secrets { keys, ..Secrets::default() }).unwrap_err();
            assert!(error.contains(wanted), "{text}: {error}");
        }
        let no_key = "x".repeat(64);
        for (name, wifi, wanted) in [
            ("", "eight or more", "no name"),
            ("barn", "hens", "has 8 to 64"),
            ("barn", &no_key, "64 hexadecimal digits"),
        ] {
            let error =
                image(&json!({ "wifi": name }).to_string(), Secrets { wifi, ..Secrets::default() }).unwrap_err();
            assert!(error.contains(wanted), "{name}: {error}");
        }
    }
}
