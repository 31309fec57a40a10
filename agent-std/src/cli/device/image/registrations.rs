//! Encodes services and checks for a board's settings. Users write them as in an agent's configuration file.

use std::collections::HashSet;

use agent_config::{
    definition::{self, CheckKind, NETWORK_TIMEOUT, OUTPUT_MAX_SIZE, SCRIPT_TIMEOUT},
    load::{Format, Loaded, parse},
};
use agent_embedded::registration::{Check, Kind, Registration, Service};
use serde_json::{Value, json};

/// The IDs of the service and the check that only servers write.
const RESERVED: [&str; 2] = ["consul", agent_base::model::SERF_HEALTH];
/// Number of services and of checks that most firmware in `boards/` has room for, beside its own.
const ROOM: (usize, usize) = (3, 5);

/// Encodes `services` and `checks` into `out`, and returns the bytes.
///
/// # Errors
/// A definition is invalid, or a part of it is not supported in a board's settings.
pub fn registrations(services: Value, checks: Value, out: &mut [u8]) -> Result<&[u8], String> {
    let text = json!({ "services": services, "checks": checks }).to_string();
    let Loaded { keys, .. } = Loaded::from_json(parse(text.as_bytes(), Format::Json)?)?;
    let all = out.len();
    let mut rest = &mut *out;
    // A later definition would replace an earlier one with the same ID.
    let mut ids = HashSet::new();
    let mut claim = |kind: &'static str, id: &str| match ids.insert((kind, id.to_owned())) {
        true if RESERVED.contains(&id) => Err(format!("the ID {id:?} is reserved for servers: choose another one")),
        true => Ok(()),
        false => Err(format!("two {kind} have the ID {id:?}: give each an \"id\" of its own")),
    };
    for raw in keys.services {
        let service = raw.resolve()?;
        claim("services", &service.id)?;
        service.checks.iter().try_for_each(|check| claim("checks", &check.id))?;
        rest = encode(Registration::Service(of_service(&service)?), rest)?;
    }
    for raw in keys.checks {
        let check = raw.resolve(None, None)?;
        claim("checks", &check.id)?;
        if !check.service_id.is_empty() {
            return Err(format!("{}: a board's settings have no service_id: put the check into its service", check.id));
        }
        rest = encode(Registration::Check(of_check(&check)?), rest)?;
    }
    let len = all - rest.len();
    Ok(&out[..len])
}

/// Returns a warning if encoded registrations are more than the firmware in `boards/` has room for.
pub fn crowded(mut encoded: &[u8]) -> Option<String> {
    let (mut services, mut checks) = (0, 0);
    while let Some((registration, rest)) = Registration::decode(encoded) {
        match registration {
            Registration::Service(service) => (services, checks) = (services + 1, checks + service.checks.len()),
            Registration::Check(_) => checks += 1,
        }
        encoded = rest;
    }
    (services > ROOM.0 || checks > ROOM.1).then(|| {
        format!(
            "Warning: the settings have {services} services and {checks} checks. Beside its own, most firmware in boards/ has \
             room for {} and {}",
            ROOM.0, ROOM.1
        )
    })
}

fn encode<'o>(registration: Registration<'_>, out: &'o mut [u8]) -> Result<&'o mut [u8], String> {
    registration.encode(out).ok_or_else(|| "services and checks do not fit the settings: drop some".to_owned())
}

/// Returns an error if one of `others` does not have its default value. A board's settings cannot contain these fields.
fn plain(name: &str, others: &[(&str, bool)]) -> Result<(), String> {
    match others.iter().find(|(_, is_default)| !is_default) {
        Some((key, _)) => {
            Err(format!("{name}: a board's settings have no room for {key}; its firmware can register it"))
        }
        None => Ok(()),
    }
}

/// Tags of the addresses that an agent derives from a service's own address. A board's settings need not contain them.
const OWN_ADDRESS: [&str; 4] = ["lan_ipv4", "wan_ipv4", "lan_ipv6", "wan_ipv6"];

fn of_service(service: &definition::Service) -> Result<Service<'_>, String> {
    let definition::Service { id, name, tags, address, port, checks, .. } = service;
    if service.sidecar.is_some() || service.mesh != definition::Mesh::default() {
        return Err(format!("{name}: boards are not in the service mesh: remove connect, kind and proxy"));
    }
    let mut tagged = service.tagged_addresses.iter();
    let are_own = tagged.all(|(tag, (at, to))| OWN_ADDRESS.contains(&tag.as_str()) && (at, to) == (address, port));
    plain(
        name,
        &[
            ("meta", service.meta.is_empty()),
            ("tagged_addresses", are_own),
            ("weights", service.weights == (1, 1)),
            ("enable_tag_override", !service.enable_tag_override),
            ("token", service.token.is_empty()),
        ],
    )?;
    let mut given = Service { id, name, address, port: *port, ..Service::default() };
    for tag in tags {
        given.tags.push(tag).map_err(|_| format!("{name}: more than 4 tags"))?;
    }
    for check in checks {
        given.checks.push(of_check(check)?).map_err(|_| format!("{name}: more than 4 checks"))?;
    }
    Ok(given)
}

fn of_check(check: &definition::Check) -> Result<Check<'_>, String> {
    let definition::Check { id, name, kind, .. } = check;
    let is_get = |method: &str| method.is_empty() || method == "GET";
    plain(
        id,
        &[
            ("notes", check.notes.is_empty()),
            ("token", check.token.is_empty()),
            ("status", check.status == agent_core::checks::Health::Critical),
            ("deregister_critical_service_after", check.deregister_critical_after.is_zero()),
            ("success_before_passing", check.success_before_passing == 0),
            ("failures_before_warning", check.failures_before_warning == 0),
            ("failures_before_critical", check.failures_before_critical == 0),
            ("output_max_size", check.output_max_size == OUTPUT_MAX_SIZE),
        ],
    )?;
    if let Some(obstacle) = check.obstacle() {
        return Err(format!("{id}: {}", obstacle.why));
    }
    // If a check has no timeout of its own, a board uses the same default.
    let (kind, every) = match kind {
        CheckKind::Ttl(ttl) => (Kind::Ttl, ttl),
        CheckKind::Tcp { target, interval, timeout } => {
            plain(id, &[("timeout", *timeout == NETWORK_TIMEOUT)])?;
            (Kind::Tcp(target), interval)
        }
        CheckKind::Http {
            url,
            method,
            headers,
            body,
            tls_skip_verify,
            tls_server_name,
            disable_redirects,
            interval,
            timeout,
        } => {
            if url.starts_with("https://") {
                return Err(format!("{id}: a board's checks have no TLS: give an http URL"));
            }
            if url.split(['/', '?']).nth(2).is_some_and(|authority| authority.contains("%25")) {
                return Err(format!("{id}: a board has one network interface: leave the zone out of the URL"));
            }
            plain(
                id,
                &[
                    ("method", is_get(method)),
                    ("header", headers.is_empty()),
                    ("body", body.is_empty()),
                    ("tls_skip_verify", !tls_skip_verify),
                    ("tls_server_name", tls_server_name.is_empty()),
                    ("disable_redirects", !disable_redirects),
                    ("timeout", *timeout == NETWORK_TIMEOUT),
                ],
            )?;
            (Kind::Http(url), interval)
        }
        CheckKind::Script { args, interval, timeout } => {
            plain(id, &[("timeout", *timeout == SCRIPT_TIMEOUT)])?;
            match args.as_slice() {
                [number] if number.parse::<u8>().is_ok() => (Kind::Probe(number.parse().unwrap_or_default()), interval),
                _ => {
                    return Err(format!(
                        "{id}: on a board args are the number of one of its firmware's probes, as in [\"0\"]"
                    ));
                }
            }
        }
        CheckKind::Probe { .. } => return Err(format!("{id}: a board's checks have no tcp_use_tls, h2ping and udp")),
        CheckKind::Maintenance
        | CheckKind::Alias { .. }
        | CheckKind::Grpc { .. }
        | CheckKind::Docker { .. }
        | CheckKind::Unsupported { .. } => {
            return Err(format!("{id}: one of ttl, tcp, http and args is needed"));
        }
    };
    let seconds = u32::try_from(every.as_secs()).ok().filter(|&seconds| seconds > 0 && every.subsec_nanos() == 0);
    let seconds = seconds.ok_or_else(|| format!("{id}: a board counts whole seconds, and at least one"))?;
    Ok(Check { id, name, kind, seconds })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definitions_become_registrations() {
        let services = json!([{ "name": "web", "port": 80, "tags": ["north"], "checks": [
            { "ttl": "30s" }, { "id": "heat", "args": ["1"], "interval": "1m" },
        ]}]);
        let checks = json!([
            { "name": "door", "tcp": "10.0.0.9:80", "interval": "10s" },
            { "name": "page", "http": "http://10.0.0.9/", "interval": "10s" },
        ]);
        let mut room = [0; 512];
        let bytes = registrations(services, checks, &mut room).unwrap();
        let (Registration::Service(service), rest) = Registration::decode(bytes).unwrap() else { panic!("{bytes:?}") };
        assert_eq!((service.name, service.port, service.tags.as_slice()), ("web", 80, &["north"][..]));
        let kinds: Vec<_> = service.checks.iter().map(|check| (check.id, check.kind, check.seconds)).collect();
        assert_eq!(kinds, [("service:web:1", Kind::Ttl, 30), ("heat", Kind::Probe(1), 60)]);
        let (Registration::Check(check), rest) = Registration::decode(rest).unwrap() else { panic!("{rest:?}") };
        assert_eq!((check.id, check.kind), ("door", Kind::Tcp("10.0.0.9:80")));
        let (Registration::Check(check), []) = Registration::decode(rest).unwrap() else { panic!("{rest:?}") };
        assert_eq!((check.id, check.kind), ("page", Kind::Http("http://10.0.0.9/")));
    }

    #[test]
    fn a_service_may_be_on_another_machine() {
        for address in ["10.0.0.9", "2001:db8::9", "pump.example"] {
            let mut room = [0; 128];
            let service = json!([{ "name": "pump", "address": address, "port": 502 }]);
            let bytes = registrations(service, json!([]), &mut room).unwrap();
            let Some((Registration::Service(service), [])) = Registration::decode(bytes) else { panic!("{bytes:?}") };
            assert_eq!((service.address, service.port), (address, 502));
        }
    }

    #[test]
    fn what_a_board_does_not_take_is_named() {
        let service = |fields: Value| {
            let mut service = json!({ "name": "web" });
            service.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            registrations(json!([service]), json!([]), &mut [0; 64]).unwrap_err()
        };
        for (fields, wanted) in [
            (json!({ "prot": 80 }), "prot"),
            (json!({ "meta": { "a": "b" } }), "no room for meta"),
            (
                json!({ "address": "10.0.0.9", "tagged_addresses": { "wan": { "address": "192.0.2.1" } } }),
                "no room for tagged_addresses",
            ),
            (json!({ "port": 80, "connect": { "sidecar_service": {} } }), "not in the service mesh"),
            (json!({ "port": 80, "connect": { "native": true } }), "not in the service mesh"),
            (json!({ "tags": ["a", "b", "c", "d", "e"] }), "more than 4 tags"),
            (json!({ "check": { "ttl": "1500ms" } }), "whole seconds"),
            (json!({ "check": { "args": ["/bin/true"], "interval": "1s" } }), "its firmware's probes"),
            (json!({ "check": { "http": "http://a/", "method": "PUT", "interval": "1s" } }), "no room for method"),
            (json!({ "check": { "http": "https://a/", "interval": "1s" } }), "give an http URL"),
            (
                json!({ "check": { "http": "http://a/", "tls_skip_verify": true, "interval": "1s" } }),
                "no room for tls_skip_verify",
            ),
            (json!({ "check": { "http": "http://a/", "timeout": "2s", "interval": "1s" } }), "no room for timeout"),
            (json!({ "check": { "tcp": "a:1", "timeout": "2s", "interval": "1s" } }), "no room for timeout"),
            (json!({ "check": { "args": ["0"], "timeout": "2s", "interval": "1s" } }), "no room for timeout"),
            (json!({ "check": { "ttl": "1s", "output_max_size": 9 } }), "no room for output_max_size"),
            (json!({ "id": "x".repeat(80) }), "do not fit"),
        ] {
            let error = service(fields);
            assert!(error.contains(wanted), "{error}");
        }
    }
}
