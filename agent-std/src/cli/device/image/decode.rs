//! Converts an image back into the settings that users write.

use std::{collections::BTreeMap, net::Ipv4Addr};

use agent_embedded::{
    provision::{MoreSettings, Network, NodeMeta, Settings},
    registration::{Check, Kind as CheckKind, Registration},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

/// Returns the fields as `device provision` accepts them. They have no secrets.
///
/// # Errors
/// The image has registrations of a type that this program does not know.
pub fn fields(settings: &Settings<'_>, more: &MoreSettings<'_>) -> Result<Value, &'static str> {
    let network = match settings.network {
        Network::Dhcp => json!("dhcp"),
        Network::Static { address, prefix, gateway, dns } => json!({
            "address": format!("{}/{prefix}", Ipv4Addr::from(address)),
            "gateway": gateway.map(Ipv4Addr::from),
            "dns": dns.map(Ipv4Addr::from),
        }),
    };
    let (meta, mut rest) = NodeMeta::split(settings.registrations);
    let (mut services, mut checks) = (Vec::new(), Vec::new());
    while !rest.is_empty() {
        let (registration, behind) = Registration::decode(rest)
            .ok_or("services or checks of a kind that this program does not know: update it")?;
        match registration {
            Registration::Check(check) => checks.push(check_fields(&check)),
            Registration::Service(service) => services.push(json!({
                "id": service.id,
                "name": service.name,
                "address": service.address,
                "port": service.port,
                "tags": service.tags.as_slice(),
                "checks": service.checks.iter().map(check_fields).collect::<Vec<_>>(),
            })),
        }
        rest = behind;
    }
    Ok(json!({
        "name": settings.node_name,
        "node_id": settings.node_id,
        "datacenter": settings.datacenter,
        "network": network,
        "advertise": settings.advertise.map(|(ip, port)| format!("{}:{port}", Ipv4Addr::from(ip))),
        "seeds": settings.seeds.as_slice(),
        "require_channel": more.require_channel,
        "remote": settings.is_remote(),
        "heartbeat": settings.ports.heartbeat_secs().map(|seconds| format!("{seconds}s")),
        "serf_only": settings.serf_only,
        "low_bandwidth": settings.low_bandwidth,
        "wifi": settings.wifi.name,
        "second_wifi": more.second_wifi.name,
        "country": more.country.map(|letters| String::from_utf8_lossy(&letters).into_owned()),
        "update_keys": more.update_keys.iter().map(|key| STANDARD.encode(key)).collect::<Vec<_>>(),
        "ports": (!settings.is_remote()).then(|| json!({ "gossip": settings.ports.gossip, "dns": settings.ports.dns })),
        "node_meta": meta.collect::<BTreeMap<_, _>>(),
        "services": services,
        "checks": checks,
    }))
}

fn check_fields(check: &Check<'_>) -> Value {
    let every = format!("{}s", check.seconds);
    let mut shown = match check.kind {
        CheckKind::Ttl => json!({ "ttl": every }),
        CheckKind::Tcp(target) => json!({ "tcp": target, "interval": every }),
        CheckKind::Http(url) => json!({ "http": url, "interval": every }),
        CheckKind::Probe(number) => json!({ "args": [number.to_string()], "interval": every }),
    };
    (shown["id"], shown["name"]) = (json!(check.id), json!(check.name));
    shown
}
