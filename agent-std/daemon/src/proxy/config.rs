//! What a proxy listens on and where connections go from there, read from its registration.

use std::{collections::BTreeMap, fmt, time::Duration};

use agent_config::definition::{proxy_number, proxy_port as port};
use serde_json::Value;

use super::LOG;

/// Default of `local_connect_timeout_ms`, as in Consul.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Default of `handshake_timeout_ms` and of `connect_timeout_ms`, as in Consul.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Where a service and its proxy reach each other by default.
pub(super) const LOOPBACK: &str = "127.0.0.1";

/// All settings of a proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Config {
    /// The name of the service for which it speaks.
    pub service: String,
    /// A public listener whose host is empty belongs on the agent's address: see [`Config::bound_to`].
    pub listeners: BTreeMap<Address, Route>,
}

/// An address or a host name, and a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// Without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

/// Where the connections of a listener go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// From other services to the proxy's own.
    Public {
        /// Where that service listens.
        local: Address,
        /// Time limit for connecting to it.
        connect_timeout: Duration,
        /// Time limit for a caller's handshake.
        handshake_timeout: Duration,
    },
    /// From the proxy's own service to another one.
    Upstream {
        /// The other one.
        destination: Destination,
        /// Time limit for finding an instance, connecting to it and the handshake.
        connect_timeout: Duration,
    },
}

/// What an upstream calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// The name of a service, or the name or ID of a prepared query.
    pub name: String,
    /// Whether it is a prepared query.
    pub is_query: bool,
    /// Empty for the agent's own.
    pub datacenter: String,
}

impl Config {
    /// Reads a service of the kind `connect-proxy`, as the HTTP API shows it.
    ///
    /// # Errors
    /// The field that is wrong.
    pub fn of(registration: &Value) -> Result<Self, String> {
        if registration["Kind"] != "connect-proxy" {
            return Err("the service is not of the kind connect-proxy".to_owned());
        }
        let (proxy, own) = (&registration["Proxy"], &registration["Proxy"]["Config"]);
        let host = text(own, "bind_address")?.or(text(registration, "Address")?).unwrap_or_default();
        let public = Address::new(host, port(own, "bind_port")?.or(port(registration, "Port")?).unwrap_or_default());
        let local = text(proxy, "LocalServiceAddress")?.unwrap_or(LOOPBACK);
        let route = Route::Public {
            local: Address::new(local, port(proxy, "LocalServicePort")?.unwrap_or_default()),
            connect_timeout: limit(own, "local_connect_timeout_ms", LOCAL_CONNECT_TIMEOUT),
            handshake_timeout: limit(own, "handshake_timeout_ms", TIMEOUT),
        };
        let mut listeners = vec![(public, route)];
        for upstream in proxy["Upstreams"].as_array().into_iter().flatten() {
            listeners.push(self::upstream(upstream)?);
        }
        Config::new(text(proxy, "DestinationServiceName")?.ok_or("DestinationServiceName is missing")?, listeners)
    }

    /// # Errors
    /// Two listeners have the same address, or one has no port.
    pub fn new(service: &str, listeners: Vec<(Address, Route)>) -> Result<Self, String> {
        let mut config = Config { service: service.to_owned(), listeners: BTreeMap::new() };
        for (address, route) in listeners {
            if address.port == 0 {
                return Err(format!("the listener for {route} has no port"));
            }
            if config.listeners.insert(address.clone(), route).is_some() {
                return Err(format!("two listeners have the address {address}"));
            }
        }
        Ok(config)
    }

    /// Whether the public listener has no address of its own.
    pub fn needs_host(&self) -> bool {
        self.listeners.keys().any(|address| address.host.is_empty())
    }

    /// Puts a public listener without an address on each of `hosts`.
    ///
    /// # Errors
    /// As [`Config::new`].
    pub fn bound_to(self, hosts: &[String]) -> Result<Self, String> {
        let mut listeners = Vec::new();
        for (address, route) in self.listeners {
            if address.host.is_empty() {
                listeners.extend(hosts.iter().map(|host| (Address::new(host, address.port), route.clone())));
            } else {
                listeners.push((address, route));
            }
        }
        Config::new(&self.service, listeners)
    }
}

impl Address {
    /// `host` may be in brackets.
    pub fn new(host: &str, port: u16) -> Self {
        Address { host: host.trim_start_matches('[').trim_end_matches(']').to_owned(), port }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl Route {
    /// A route to the proxy's own service at `local`, with the default time limits.
    pub fn public(local: Address) -> Self {
        Route::Public { local, connect_timeout: LOCAL_CONNECT_TIMEOUT, handshake_timeout: TIMEOUT }
    }

    /// A route to another service, with the default time limit.
    pub fn upstream(destination: Destination) -> Self {
        Route::Upstream { destination, connect_timeout: TIMEOUT }
    }

    /// Whether both differ in time limits at most.
    pub(super) fn leads_to_same(&self, other: &Route) -> bool {
        match (self, other) {
            (Route::Public { local: one, .. }, Route::Public { local: other, .. }) => one == other,
            (Route::Upstream { destination: one, .. }, Route::Upstream { destination: other, .. }) => one == other,
            _ => false,
        }
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Route::Public { local, .. } => write!(f, "callers of {local}"),
            Route::Upstream { destination, .. } => write!(f, "the upstream {destination}"),
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.name, if self.is_query { ".query" } else { "" })?;
        if self.datacenter.is_empty() { Ok(()) } else { write!(f, " in {}", self.datacenter) }
    }
}

fn upstream(given: &Value) -> Result<(Address, Route), String> {
    let destination = Destination {
        name: text(given, "DestinationName")?.ok_or("an upstream has no DestinationName")?.to_owned(),
        is_query: match text(given, "DestinationType")? {
            None | Some("service") => false,
            Some("prepared_query") => true,
            Some(other) => return Err(format!("DestinationType must be service or prepared_query, not {other:?}")),
        },
        datacenter: text(given, "Datacenter")?.unwrap_or_default().to_owned(),
    };
    let host = text(given, "LocalBindAddress")?.unwrap_or(LOOPBACK);
    let connect_timeout = limit(&given["Config"], "connect_timeout_ms", TIMEOUT);
    let address = Address::new(host, port(given, "LocalBindPort")?.unwrap_or_default());
    Ok((address, Route::Upstream { destination, connect_timeout }))
}

/// Returns a field that is not empty.
fn text<'a>(object: &'a Value, name: &str) -> Result<Option<&'a str>, String> {
    match &object[name] {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text.as_str()).filter(|text| !text.is_empty())),
        other => Err(format!("{name} must be a text, not {other}")),
    }
}

/// Returns a time limit. A wrong one must not take the whole proxy down.
fn limit(config: &Value, name: &str, default: Duration) -> Duration {
    let millis = proxy_number(config, name).inspect_err(|why| log::warn!(target: LOG, "{why}, so its default applies"));
    millis.ok().flatten().map_or(default, |millis| Duration::from_millis(millis.into()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(address: &str, mut proxy: Value) -> Result<Vec<(String, Route)>, String> {
        proxy["DestinationServiceName"] = "web".into();
        let config = Config::of(&json!({"Kind": "connect-proxy", "Address": address, "Port": 21000, "Proxy": proxy}))?;
        let config = config.bound_to(&["10.0.0.1".to_owned()])?;
        Ok(config.listeners.into_iter().map(|(address, route)| (address.to_string(), route)).collect())
    }

    #[test]
    fn the_public_listener_is_where_the_most_specific_setting_says() {
        let bound = |address, config: Value| read(address, json!({"Config": config})).unwrap().remove(0).0;
        assert_eq!(bound("", json!(null)), "10.0.0.1:21000");
        assert_eq!(bound("fd00::1", json!({})), "[fd00::1]:21000");
        assert_eq!(bound("10.0.0.2", json!({"bind_address": "0.0.0.0", "bind_port": "9"})), "0.0.0.0:9");
    }

    #[test]
    fn upstreams_and_time_limits_are_read() {
        let query = json!({
            "DestinationType": "prepared_query", "DestinationName": "near", "Datacenter": "dc2",
            "LocalBindAddress": "127.0.0.2", "LocalBindPort": 2, "Config": {"connect_timeout_ms": 30.0},
        });
        let routes = read(
            "",
            json!({
                "LocalServicePort": 80, "Config": {"local_connect_timeout_ms": 10, "handshake_timeout_ms": "20"},
                "Upstreams": [{"DestinationName": "db", "LocalBindPort": 1}, query],
            }),
        );
        let [connect_timeout, handshake_timeout, upstream] = [10, 20, 30].map(Duration::from_millis);
        let db = Destination { name: "db".into(), is_query: false, datacenter: String::new() };
        let near = Destination { name: "near".into(), is_query: true, datacenter: "dc2".into() };
        let wanted = [
            ("10.0.0.1:21000", Route::Public { local: Address::new(LOOPBACK, 80), connect_timeout, handshake_timeout }),
            ("127.0.0.1:1", Route::upstream(db)),
            ("127.0.0.2:2", Route::Upstream { destination: near, connect_timeout: upstream }),
        ];
        assert_eq!(routes.unwrap(), wanted.map(|(address, route)| (address.to_owned(), route)));
    }

    #[test]
    fn a_wrong_time_limit_has_its_default() {
        let routes = read("", json!({"LocalServicePort": 80, "Config": {"handshake_timeout_ms": "1s"}})).unwrap();
        assert_eq!(routes[0].1, Route::public(Address::new(LOOPBACK, 80)));
    }

    #[test]
    fn errors_name_the_field() {
        for (proxy, why) in [
            (json!({"Config": {"bind_port": 70000}}), "bind_port must be a port, not 70000"),
            (json!({"Config": {"bind_address": 1}}), "bind_address must be a text, not 1"),
            (json!({"Upstreams": [{"DestinationName": "db"}]}), "the listener for the upstream db has no port"),
            (json!({"Upstreams": [{"DestinationName": "db", "LocalBindPort": 21000}]}), "two listeners have"),
        ] {
            let error = read(LOOPBACK, proxy).unwrap_err();
            assert!(error.starts_with(why), "{error}");
        }
    }
}
