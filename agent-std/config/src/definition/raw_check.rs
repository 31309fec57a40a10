//! Check definitions as users write them.

use std::{collections::BTreeMap, time::Duration};

use agent_core::checks::Health;
use serde::Deserialize;

use super::{
    check::{Check, CheckKind, CheckTls, NETWORK_TIMEOUT, OUTPUT_MAX_SIZE, Protocol, SCRIPT_TIMEOUT, UnsupportedKind},
    url::{self, Address},
};
use crate::{duration::RawDuration, secret::Secret};

/// Default timeout for a run in a container, 10 minutes. Consul has none, so that slow programs work there.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(600);

/// Minimum time between two runs, as in Consul. Over HTTP, a number without a unit means nanoseconds.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// The header that replaces the user and password of a URL.
const AUTHORIZATION: &str = "Authorization";

/// A check definition as users write it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct RawCheck {
    id: Option<String>,
    name: Option<String>,
    notes: Option<String>,
    service_id: Option<String>,
    token: Secret,
    status: Option<String>,
    interval: RawDuration,
    timeout: RawDuration,
    ttl: RawDuration,
    http: Option<String>,
    method: Option<String>,
    header: Option<BTreeMap<String, Vec<String>>>,
    body: Option<String>,
    tls_skip_verify: Option<bool>,
    tcp: Option<String>,
    args: Option<Vec<String>>,
    shell: Option<String>,
    docker_container_id: Option<String>,
    grpc: Option<String>,
    grpc_use_tls: Option<bool>,
    h2ping: Option<String>,
    h2ping_use_tls: Option<bool>,
    udp: Option<String>,
    os_service: Option<String>,
    tcp_use_tls: Option<bool>,
    tls_server_name: Option<String>,
    disable_redirects: Option<bool>,
    alias_node: Option<String>,
    alias_service: Option<String>,
    success_before_passing: Option<i64>,
    failures_before_critical: Option<i64>,
    failures_before_warning: Option<i64>,
    deregister_critical_service_after: RawDuration,
    output_max_size: Option<i64>,
}

/// What is wrong with the definition of a check. The texts are Consul's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    /// It has no name.
    #[error("Missing check name")]
    NoName,
    /// Its first status is none of the three.
    #[error("Status for checks must 'passing', 'warning', 'critical'")]
    Status,
    /// A duration cannot be read. The text begins with the name of its field.
    #[error("{0}")]
    Duration(String),
    /// Its fields do not fit together.
    #[error("Invalid check: {0}")]
    Invalid(&'static str),
}

impl From<CheckError> for String {
    fn from(error: CheckError) -> Self {
        error.to_string()
    }
}

impl RawCheck {
    /// Whether the definition is empty. Consul ignores an empty check in the definition of a service.
    pub fn is_empty(&self) -> bool {
        let RawCheck { id, name, notes, service_id, status, http, method, body, tcp, shell, grpc, .. } = self;
        let texts = [id, name, notes, service_id, status, http, method, body, tcp, shell, grpc];
        let more = [&self.docker_container_id, &self.alias_node, &self.alias_service, &self.h2ping, &self.udp];
        let spans = [&self.interval, &self.timeout, &self.ttl, &self.deregister_critical_service_after];
        let counts = [self.success_before_passing, self.failures_before_critical, self.output_max_size];
        texts
            .into_iter()
            .chain(more)
            .chain([&self.os_service])
            .all(|text| text.as_deref().unwrap_or_default().is_empty())
            && spans.into_iter().all(|span| span.resolve("").is_ok_and(|span| span.is_zero()))
            && counts.into_iter().all(|count| count.unwrap_or(0) == 0)
            && self.args.as_deref().unwrap_or_default().is_empty()
            && self.header.as_ref().is_none_or(BTreeMap::is_empty)
            && !self.tls_skip_verify.unwrap_or(false)
            && self.token.is_empty()
    }

    /// Returns warnings for the user about settings that Lictor accepts but does not apply.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Ok(interval) = self.interval.resolve("interval")
            && !interval.is_zero()
            && interval < MIN_INTERVAL
        {
            warnings.push(format!("interval is {interval:?}; the minimum, 1s, is used instead"));
        }
        if self.failures_before_warning.unwrap_or(0) > self.failures_before_critical.unwrap_or(0).max(1) {
            warnings
                .push("failures_before_warning has no effect: it is higher than failures_before_critical".to_owned());
        }
        let targets = [
            ("http", &self.http),
            ("tcp", &self.tcp),
            ("grpc", &self.grpc),
            ("h2ping", &self.h2ping),
            ("udp", &self.udp),
            ("os_service", &self.os_service),
        ];
        let given = targets.into_iter().filter(|(_, target)| target.as_ref().is_some_and(|it| !it.trim().is_empty()));
        let has_args = self.args.as_ref().is_some_and(|args| !args.is_empty());
        let mut given = given.map(|(name, _)| name).chain(has_args.then_some("args"));
        if let Some(used) = given.next() {
            warnings
                .extend(given.map(|other| format!("{other} has no effect beside {used}: make it a check of its own")));
        }
        warnings
    }

    /// Validates the definition. The defaults are for the checks of a service. A check of the node has no defaults. If
    /// it has no ID, its name is used.
    ///
    /// # Errors
    /// Consul's text for the first problem.
    pub fn resolve(self, default_id: Option<&str>, default_name: Option<&str>) -> Result<Check, CheckError> {
        let text = |value: Option<String>| value.unwrap_or_default();
        let name = text(self.name);
        let name = if name.is_empty() { default_name.unwrap_or_default().to_owned() } else { name };
        if name.is_empty() {
            return Err(CheckError::NoName);
        }
        let status = match self.status.as_deref() {
            None | Some("" | "critical") => Health::Critical,
            Some("warning") => Health::Warning,
            Some("passing") => Health::Passing,
            Some(_) => return Err(CheckError::Status),
        };
        let interval = self.interval.resolve("interval").map_err(CheckError::Duration)?;
        let timeout = self.timeout.resolve("timeout").map_err(CheckError::Duration)?;
        // Some clients write a small number and mean seconds, but it is read as nanoseconds. The core counts in
        // microseconds, and would refuse a TTL below one.
        let ttl = match self.ttl.resolve("ttl").map_err(CheckError::Duration)? {
            Duration::ZERO => Duration::ZERO,
            ttl => ttl.max(Duration::from_micros(1)),
        };
        // As in Go, an address without a host is on this machine.
        let local = |address: Option<String>| match text(address).trim() {
            port if port.starts_with(':') => format!("localhost{port}"),
            address => address.to_owned(),
        };
        // If there are several targets, only the first one in Consul's order is used.
        let (http, tcp, grpc) = (text(self.http), local(self.tcp), local(self.grpc));
        let (h2ping, udp, os_service) = (local(self.h2ping), local(self.udp), text(self.os_service));
        let (args, container) = (self.args.unwrap_or_default(), text(self.docker_container_id));
        let (node, service) = (text(self.alias_node), text(self.alias_service));
        let is_alias = !node.is_empty() || !service.is_empty();
        let runs = [&http, &tcp, &grpc, &h2ping, &udp, &os_service].iter().any(|target| !target.is_empty())
            || !args.is_empty();
        // As in Consul, an interval and all other fields of checks that run have no effect on an alias check.
        if is_alias && (runs || !ttl.is_zero()) {
            return Err(CheckError::Invalid("an alias check has nothing to run: leave ttl and targets out"));
        }
        if runs && interval.is_zero() {
            return Err(CheckError::Invalid("Interval must be > 0 for Script, HTTP, or TCP checks"));
        }
        if (runs || !interval.is_zero()) && !ttl.is_zero() {
            return Err(CheckError::Invalid("Interval and TTL cannot both be specified"));
        }
        if !runs && !is_alias && ttl.is_zero() {
            return Err(CheckError::Invalid("TTL must be > 0 for TTL checks"));
        }
        let interval = interval.max(MIN_INTERVAL);
        let or = |timeout: Duration, default: Duration| if timeout.is_zero() { default } else { timeout };
        let network_timeout = or(timeout, NETWORK_TIMEOUT);
        let (tls_skip_verify, tls_server_name) = (self.tls_skip_verify.unwrap_or(false), text(self.tls_server_name));
        let tls = CheckTls { server_name: tls_server_name.clone(), skip_verify: tls_skip_verify };
        let probe = |protocol, target, has_tls: bool| CheckKind::Probe {
            protocol,
            target,
            tls: has_tls.then_some(tls),
            interval,
            timeout: network_timeout,
        };
        let kind = if !http.is_empty() {
            let Address { url, authorization } = url::read(&http);
            let headers = self.header.unwrap_or_default().into_iter();
            let mut headers: Vec<(String, String)> =
                headers.flat_map(|(name, values)| values.into_iter().map(move |v| (name.clone(), v))).collect();
            if let Some(value) = authorization
                && !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(AUTHORIZATION))
            {
                headers.push((AUTHORIZATION.to_owned(), value));
            }
            CheckKind::Http {
                url,
                method: text(self.method),
                headers,
                body: text(self.body),
                tls_skip_verify,
                tls_server_name,
                disable_redirects: self.disable_redirects.unwrap_or(false),
                interval,
                timeout: network_timeout,
            }
        } else if !tcp.is_empty() && self.tcp_use_tls == Some(true) {
            probe(Protocol::Tcp, tcp, true)
        } else if !tcp.is_empty() {
            CheckKind::Tcp { target: tcp, interval, timeout: network_timeout }
        } else if !grpc.is_empty() {
            CheckKind::Grpc {
                target: grpc,
                use_tls: self.grpc_use_tls.unwrap_or(false),
                tls_skip_verify,
                tls_server_name,
                interval,
                timeout: network_timeout,
            }
        } else if !h2ping.is_empty() {
            probe(Protocol::H2Ping, h2ping, self.h2ping_use_tls.unwrap_or(true))
        } else if !udp.is_empty() {
            probe(Protocol::Udp, udp, false)
        } else if !os_service.is_empty() {
            let kind = UnsupportedKind::OsService;
            CheckKind::Unsupported { kind, target: os_service, interval, timeout: network_timeout }
        } else if !args.is_empty() && !container.is_empty() {
            CheckKind::Docker { container, args, interval, timeout: or(timeout, DOCKER_TIMEOUT) }
        } else if !args.is_empty() {
            CheckKind::Script { args, interval, timeout: or(timeout, SCRIPT_TIMEOUT) }
        } else if is_alias {
            CheckKind::Alias { node, service }
        } else {
            CheckKind::Ttl(ttl)
        };
        let id = text(self.id);
        let id = if id.is_empty() { default_id.unwrap_or(&name).to_owned() } else { id };
        let count = |given: Option<i64>| match given {
            Some(given) if !is_alias => u8::try_from(given.max(0)).unwrap_or(u8::MAX),
            _ => 0,
        };
        let output_max_size = match self.output_max_size.unwrap_or(0) {
            0 => OUTPUT_MAX_SIZE,
            size => usize::try_from(size).map_err(|_| CheckError::Invalid("MaxOutputSize must be positive"))?,
        };
        let service_id = text(self.service_id);
        let mut check = Check {
            id,
            name,
            notes: text(self.notes),
            is_separate: !service_id.is_empty(),
            service_id,
            token: self.token,
            status,
            kind,
            deregister_critical_after: self
                .deregister_critical_service_after
                .resolve("deregister_critical_service_after")
                .map_err(CheckError::Duration)?,
            success_before_passing: count(self.success_before_passing),
            failures_before_warning: count(self.failures_before_warning),
            failures_before_critical: count(self.failures_before_critical),
            output_max_size,
            hides_url_and_page: false,
        };
        if check.obstacle().is_some() {
            // The check cannot run, so no other state would be true.
            check.status = Health::Critical;
        }
        Ok(check)
    }
}
