//! The second service that `connect { sidecar_service {…} }` defines.
//!
//! Its defaults come in two steps. Those that follow from the definition are filled in at once. Only the running agent
//! knows which port is free, so it calls [`Service::complete_sidecar`] for the others.

use std::{iter, net::IpAddr};

use agent_base::model::CONNECT_PROXY;
use serde_json::{Value, json};

use super::{Check, RawCheck, RawService, Service};

/// Ends the ID of a sidecar, and its default name.
const SUFFIX: &str = "-sidecar-proxy";

/// Returns the ID that the sidecar of the service with this ID has.
pub fn sidecar_id(service_id: &str) -> String {
    format!("{service_id}{SUFFIX}")
}

/// Returns the ID of the service whose sidecar would have this ID.
pub fn owner_id(sidecar_id: &str) -> Option<&str> {
    sidecar_id.strip_suffix(SUFFIX)
}

impl RawService {
    /// Checks this definition of the sidecar of `service`, and fills in what follows from that service.
    pub(super) fn resolve_sidecar(mut self, service: &Service) -> Result<Service, String> {
        self.id = Some(sidecar_id(&service.id));
        or(self.name.get_or_insert_default(), format!("{}{SUFFIX}", service.name));
        or(self.kind.get_or_insert_default(), CONNECT_PROXY.to_owned());
        or(self.address.get_or_insert_default(), service.address.clone());
        or(self.tags.get_or_insert_default(), service.tags.clone());
        or(self.meta.get_or_insert_default(), service.meta.clone());
        or(&mut self.proxy.destination_service_name, service.name.clone());
        or(&mut self.proxy.destination_service_id, service.id.clone());
        or(&mut self.proxy.local_service_address, "127.0.0.1".to_owned());
        or(&mut self.proxy.local_service_port, service.port.into());
        self.resolve_as(true)
    }
}

/// Gives a field that is zero its default.
fn or<T: Default + PartialEq>(field: &mut T, default: T) {
    if *field == T::default() {
        *field = default;
    }
}

impl Service {
    /// Returns this service, and then its sidecar if it has one.
    pub fn and_sidecar(&self) -> impl Iterator<Item = &Service> {
        iter::once(self).chain(self.sidecar.as_deref())
    }

    /// Removes the sidecar from this definition, and returns it. Without a token of its own, it gets this service's.
    pub fn take_sidecar(&mut self) -> Option<Service> {
        let mut sidecar = *self.sidecar.take()?;
        or(&mut sidecar.token, self.token.clone());
        Some(sidecar)
    }

    /// If this is a sidecar, returns the ID of the service in whose definition it was.
    pub fn sidecar_of(&self) -> Option<&str> {
        owner_id(&self.id).filter(|_| self.mesh.is_sidecar)
    }

    /// Gives a sidecar its port, and the default checks unless it has its own. `agent` is the address at which proxies
    /// listen if they have none of their own.
    pub fn complete_sidecar(&mut self, port: u16, agent: IpAddr) {
        self.port = port;
        for (address, tagged_port) in self.tagged_addresses.values_mut() {
            if *address == self.address {
                or(tagged_port, port);
            }
        }
        if self.checks.is_empty() {
            self.checks = self.default_checks(agent);
        }
    }

    fn default_checks(&self, agent: IpAddr) -> Vec<Check> {
        let service = self.sidecar_of().unwrap_or_default();
        let checks = [
            json!({ "name": "Connect Sidecar Listening", "tcp": self.listener(agent), "interval": "10s" }),
            json!({ "name": format!("Connect Sidecar Aliasing {service}"), "alias_service": service }),
        ];
        let resolve = |(check, number): (Value, u8)| {
            let raw: RawCheck = serde_json::from_value(check).ok()?;
            let check = raw.resolve(Some(&format!("service:{}:{number}", self.id)), None).ok()?;
            Some(Check { service_id: self.id.clone(), ..check })
        };
        checks.into_iter().zip(1..).filter_map(resolve).collect()
    }

    /// Returns `host:port` at which the proxy of this sidecar accepts connections.
    fn listener(&self, agent: IpAddr) -> String {
        let setting = |name: &str| self.mesh.proxy.config.as_ref()?.get(name);
        let bound = setting("bind_address").and_then(Value::as_str).unwrap_or_default();
        // A proxy that listens at all addresses is also at the one that others use.
        let hosts = [bound, &self.address].map(|host| host.trim_matches(['[', ']']));
        let host = hosts.into_iter().find(|host| !matches!(*host, "" | "0.0.0.0" | "::"));
        let host = host.map_or_else(|| agent.to_string(), str::to_owned);
        let port = setting("bind_port").and_then(|port| match port {
            Value::String(text) => text.parse().ok(),
            number => u16::try_from(number.as_u64()?).ok(),
        });
        let port = port.filter(|&port| port != 0).unwrap_or(self.port);
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::CheckKind;

    fn raw(sidecar: Value) -> RawService {
        let service = json!({
            "name": "db", "id": "db1", "port": 5432, "tags": ["a"], "meta": {"k": "v"}, "token": "t",
            "connect": {"sidecar_service": sidecar},
        });
        serde_json::from_value(service).unwrap()
    }

    fn sidecar(given: Value) -> Service {
        let mut sidecar = raw(given).resolve().unwrap().take_sidecar().unwrap();
        sidecar.complete_sidecar(21_000, [10, 0, 0, 1].into());
        sidecar
    }

    #[test]
    fn defaults_come_from_the_service() {
        let it = sidecar(json!({}));
        assert_eq!((&*it.id, &*it.name, &*it.mesh.kind), ("db1-sidecar-proxy", "db-sidecar-proxy", "connect-proxy"));
        assert_eq!((&*it.tags[0], &*it.meta["k"], it.token.expose(), it.sidecar_of()), ("a", "v", "t", Some("db1")));
        let proxy = json!({
            "DestinationServiceName": "db", "DestinationServiceID": "db1", "LocalServiceAddress": "127.0.0.1",
            "LocalServicePort": 5432, "MeshGateway": {}, "Expose": {},
        });
        assert_eq!(json!(it.mesh.proxy), proxy);
        let checks: Vec<_> = it.checks.iter().map(|check| (&*check.id, &*check.name)).collect();
        assert_eq!(checks[0], ("service:db1-sidecar-proxy:1", "Connect Sidecar Listening"));
        assert_eq!(checks[1..], [("service:db1-sidecar-proxy:2", "Connect Sidecar Aliasing db1")]);
        assert_eq!(it.checks[1].kind, CheckKind::Alias { node: String::new(), service: "db1".into() });

        let own = sidecar(json!({"name": "x", "address": "10.0.0.2", "token": "own", "check": {"ttl": "1s"}}));
        assert_eq!((&*own.name, own.token.expose(), own.checks.len()), ("x", "own", 1));
        assert_eq!(own.tagged_addresses["lan_ipv4"], ("10.0.0.2".to_owned(), 21_000));
    }

    #[test]
    fn the_check_dials_where_the_proxy_listens() {
        for (address, config, wanted) in [
            ("", json!({}), "10.0.0.1:21000"),
            ("fd00::2", json!({}), "[fd00::2]:21000"),
            ("10.0.0.2", json!({"bind_address": "10.0.0.3", "bind_port": 9}), "10.0.0.3:9"),
            ("db.example", json!([{"bind_address": "0.0.0.0"}, {"bind_port": "9"}]), "db.example:9"),
        ] {
            let it = sidecar(json!({"address": address, "proxy": {"config": config}}));
            assert!(matches!(&it.checks[0].kind, CheckKind::Tcp { target, .. } if target == wanted), "{it:?}");
        }
    }

    #[test]
    fn what_needs_envoy_is_named_and_the_service_stays() {
        let upstreams = json!([
            {"destination_name": "a", "local_bind_port": 1},
            {"destination_name": "a", "local_bind_port": 2, "destination_peer": "far"},
        ]);
        let given = json!({"proxy": {"expose": {"checks": true}, "upstreams": upstreams}});
        let wanted = [
            "sidecar_service: expose has no effect: it needs Envoy, which lictor does not configure",
            "sidecar_service: the upstream \"a\" is left out: lictor has no destination_peer",
        ];
        assert_eq!(raw(given.clone()).warnings(), wanted);
        let proxy = sidecar(given).mesh.proxy;
        assert_eq!((proxy.expose.checks, proxy.upstreams.unwrap().len()), (true, 1));
    }

    #[test]
    fn mistakes_in_a_proxy_are_named() {
        let upstream = |more: Value| {
            let mut upstream = json!({"destination_name": "a", "local_bind_port": 1});
            agent_base::merge::merge(&mut upstream, more);
            json!({"upstreams": [upstream]})
        };
        for (proxy, why) in [
            (json!({"config": [{"bind_port": "x"}]}), "bind_port must be a number"),
            (json!({"config": {"bind_address": 1}}), "bind_address must be a text"),
            (upstream(json!({"local_bind_address": "127.0.0.1:1"})), "its port belongs in local_bind_port"),
        ] {
            let error = raw(json!({"proxy": proxy})).resolve().unwrap_err();
            assert!(error.contains(why), "{error}");
        }
        let slow = raw(json!({"proxy": upstream(json!({"config": [{"connect_timeout_ms": "5s"}]}))}));
        let [warning] = &slow.warnings()[..] else { panic!("{:?}", slow.warnings()) };
        assert!(warning.contains("connect_timeout_ms must be a number") && warning.ends_with("its default applies"));
        assert!(slow.resolve().is_ok());
        let beside: RawService = serde_json::from_value(json!({"name": "web", "proxy": upstream(json!({}))})).unwrap();
        assert!(beside.warnings()[0].starts_with("proxy has no effect here"));
    }
}
