//! Converts between an agent's definitions and those of [watched hosts](agent_base::watched) in the catalog.

use std::time::Duration;

use agent_base::{
    model::{CheckDefinition, HealthCheck, Map, NodeService, ServiceAddress, Weights, is_zero},
    watched::{self, Host},
};
use serde_json::json;

use super::{Check, CheckKind, OUTPUT_MAX_SIZE, RawCheck, Service};

/// The longest timeout of a check whose first result a request waits for.
pub const MAX_WATCH_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit for the URL and headers of a watched host, in bytes of JSON. Each change of its status writes them again.
const MAX_DEFINITION: usize = 8192;

impl Check {
    /// Returns the check that servers run for a definition in the catalog.
    ///
    /// # Errors
    /// Servers do not run such a check. The text has no secret.
    pub fn of_watched_host(definition: &CheckDefinition) -> Result<Check, String> {
        let given = json!(definition);
        let is_used = |field: &str| match field {
            "HTTP" | "TCP" | "Interval" | "Timeout" => true,
            "TLSSkipVerify" => definition.tcp.is_empty(),
            "Header" => definition.tcp.is_empty() || definition.header.iter().all(Map::is_empty),
            "Method" => definition.method == "GET",
            _ => false,
        };
        if let Some((field, _)) = given.as_object().into_iter().flatten().find(|(field, _)| !is_used(field)) {
            return Err(format!("servers run no check with this {field}"));
        }
        if definition.http.trim().is_empty() == definition.tcp.trim().is_empty() {
            return Err("the check of a watched host needs either HTTP or TCP".to_owned());
        }
        if definition.timeout.duration() > MAX_WATCH_TIMEOUT {
            return Err(format!("servers run no check with a timeout above {MAX_WATCH_TIMEOUT:?}"));
        }
        if given.to_string().len() > MAX_DEFINITION {
            return Err(format!("servers run no check with more than {MAX_DEFINITION} bytes"));
        }
        let raw = json!({
            "name": watched::CHECK, "http": definition.http, "tcp": definition.tcp, "header": definition.header,
            "tls_skip_verify": definition.tls_skip_verify, "interval": definition.interval.0, "timeout": definition.timeout.0,
        });
        let raw: RawCheck = serde_json::from_value(raw).map_err(|_| "each Header needs a list of values")?;
        let check = raw.resolve(None, None)?;
        if check.obstacle().is_some() {
            // The obstacle's own text quotes the path.
            return Err("the check needs a valid URL with http:// or https://, or a host and a port".to_owned());
        }
        Ok(check)
    }

    /// Returns the definition of an HTTP or TCP check as the catalog has it.
    fn to_definition(&self) -> Option<CheckDefinition> {
        let (interval, timeout) = self.kind.interval_and_timeout()?;
        let common = CheckDefinition {
            interval: interval.into(),
            timeout: timeout.into(),
            deregister_critical_service_after: self.deregister_critical_after.into(),
            ..CheckDefinition::default()
        };
        match self.kind.clone() {
            CheckKind::Tcp { target, .. } => Some(CheckDefinition { tcp: target, ..common }),
            CheckKind::Http {
                url, method, headers, body, tls_skip_verify, tls_server_name, disable_redirects, ..
            } => {
                let mut header: Option<Map<Option<Vec<String>>>> = None;
                for (name, value) in headers {
                    header.get_or_insert_default().entry(name).or_default().get_or_insert_default().push(value);
                }
                Some(CheckDefinition {
                    http: url,
                    method,
                    header,
                    body,
                    tls_skip_verify,
                    tls_server_name,
                    disable_redirects,
                    ..common
                })
            }
            _ => None,
        }
    }

    /// Returns the host and the port that an HTTP or TCP check connects to. An IPv6 address has no brackets.
    pub fn endpoint(&self) -> Option<(String, u16)> {
        let (host, port) = match &self.kind {
            CheckKind::Tcp { target, .. } => {
                let (host, port) = target.rsplit_once(':')?;
                (host.to_owned(), port.parse().ok()?)
            }
            CheckKind::Http { url, .. } => {
                let url: hyper::Uri = url.parse().ok()?;
                let usual = if url.scheme_str() == Some("https") { 443 } else { 80 };
                (url.host()?.replace("%25", "%"), url.port_u16().unwrap_or(usual))
            }
            _ => return None,
        };
        Some((host.trim_matches(['[', ']']).to_owned(), port))
    }
}

impl Service {
    /// Returns this service as a watched host, without an agent and a result.
    ///
    /// # Errors
    /// The service needs an agent. The text says why.
    pub fn to_watched_host(&self) -> Result<Host, String> {
        if self.address.is_empty() {
            return Err("it has no address of its own".to_owned());
        }
        if !is_zero(&self.mesh) || self.sidecar.is_some() {
            return Err("it has a kind, named ports or settings for the service mesh".to_owned());
        }
        let [check] = &self.checks[..] else { return Err("a watched host has exactly one check".to_owned()) };
        if !self.token.is_empty() || !check.token.is_empty() {
            return Err("it has a token of its own".to_owned());
        }
        if check.success_before_passing > 1 || check.failures_before_critical > 1 || check.failures_before_warning > 0 {
            return Err("servers do not count the successes or failures of a check".to_owned());
        }
        if check.output_max_size != OUTPUT_MAX_SIZE {
            return Err("servers store no page, so output_max_size has no effect".to_owned());
        }
        let definition = check.to_definition().ok_or("servers only run HTTP and TCP checks")?;
        Check::of_watched_host(&definition)?;
        let check = HealthCheck { name: check.name.clone(), notes: check.notes.clone(), definition, ..<_>::default() };
        Ok(Host { service: self.to_model(), check, ..Host::default() })
    }

    fn to_model(&self) -> NodeService {
        let tagged =
            |(tag, (address, port)): (String, (String, u16))| (tag, ServiceAddress { address, port: port.into() });
        NodeService {
            id: self.id.clone(),
            service: self.name.clone(),
            tags: Some(self.tags.clone()),
            address: self.address.clone(),
            tagged_addresses: Some(self.tagged_addresses.clone().into_iter().map(tagged).collect()),
            meta: Some(self.meta.clone()),
            port: self.port.into(),
            weights: Some(Weights { passing: self.weights.0.into(), warning: self.weights.1.into() }),
            enable_tag_override: self.enable_tag_override,
            ..NodeService::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::definition::RawService;

    fn service(mut check: Value) -> Service {
        check["interval"] = "30s".into();
        let raw = json!({"name": "nas", "address": "10.0.0.2", "check": check});
        serde_json::from_value::<RawService>(raw).unwrap().resolve().unwrap()
    }

    #[test]
    fn servers_run_the_check_that_the_agent_would() {
        for check in [
            json!({"tcp": "[fd00::2]:445", "timeout": "2s"}),
            json!({"http": "https://user:word@bücher.example/a b?key=%2F", "tls_skip_verify": true}),
        ] {
            let service = service(check);
            let stored = service.to_watched_host().unwrap().check.definition;
            assert_eq!(Check::of_watched_host(&stored).unwrap().kind, service.checks[0].kind);
        }
    }

    #[test]
    fn what_servers_would_drop_is_refused() {
        for (check, cause) in [
            (json!({"args": ["true"]}), "only run HTTP and TCP"),
            (json!({"http": "http://nas/", "method": "PUT"}), "Method"),
            (json!({"http": "http://nas/", "disable_redirects": true}), "DisableRedirects"),
            (json!({"http": "rtsp://nas/"}), "valid URL"),
            (json!({"tcp": "nas:1", "failures_before_critical": 3}), "do not count"),
            (json!({"tcp": "nas:1", "deregister_critical_service_after": "1h"}), "DeregisterCritical"),
            (json!({"tcp": "nas:1", "timeout": "2m"}), "timeout above 60s"),
        ] {
            let why = service(check).to_watched_host().unwrap_err();
            assert!(why.contains(cause), "{why}");
        }
    }
}
