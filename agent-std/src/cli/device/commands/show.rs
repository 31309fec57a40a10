//! `device show`: prints the settings in an image without its secrets.

use std::{collections::BTreeMap, io::Read, net::Ipv4Addr};

use agent_embedded::{
    credentials::{self, Credentials},
    provision::{MoreSettings, Network, NodeMeta, Settings},
    registration::{Check, Kind as CheckKind, Registration},
    serial,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::ArgMatches;
use serde_json::{Value, json};

use crate::cli::{
    CommandKind, Spec,
    context::{Context, Outcome, single},
    flags,
    table::{columns, row},
};

pub(crate) const SPEC: Spec = Spec {
    path: "device show",
    synopsis: "Shows the settings or credentials in an image",
    usage: "[options] IMAGE",
    about: "Reads an image that `{cmd} device provision` or `{cmd} device credentials` made, or a page that was read \
            out of a board's flash, and shows its contents. Secrets are counted, never shown. \"-\" is standard \
            input.\n\n\
            $ {cmd} device show board.img",
    kind: CommandKind::Leaf { flags: |command| command.arg(flags::format()), run },
    ours: true,
};

/// Maximum length of an image in bytes. A page of flash is far shorter.
const MAX_PAGE: u64 = 1 << 20;

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let path = single(&flags::values(matches, "args"), "Missing IMAGE argument")?;
    let mut page = Vec::new();
    let read = match path.as_str() {
        "-" => context.input.take(MAX_PAGE).read_to_end(&mut page),
        path => std::fs::File::open(path).and_then(|file| file.take(MAX_PAGE).read_to_end(&mut page)),
    };
    read.map_err(|error| format!("Error reading {path}: {error}"))?;
    let wrong = |error: &dyn std::fmt::Display| format!("Error in {path}: {error}");
    let shown = match Credentials::decode(&page) {
        Ok(credentials) => shown_credentials(&credentials),
        Err(credentials::Error::Absent) => {
            let settings = Settings::decode(&page).map_err(|error| wrong(&error))?;
            serial::check(&page).map_err(|error| wrong(&error))?;
            let more = MoreSettings::decode(&page).map_err(|error| wrong(&error))?;
            shown(&settings, &more).map_err(|error| wrong(&error))?
        }
        Err(error) => return Err(wrong(&error).into()),
    };
    if flags::wants_json(matches)? {
        context.say(&serde_json::to_string_pretty(&shown).map_err(|error| error.to_string())?);
        return Ok(());
    }
    let rows: Vec<Vec<String>> =
        shown.as_object().into_iter().flatten().map(|(name, value)| row([name, &plain(value)])).collect();
    context.say(&columns(&rows));
    Ok(())
}

/// Returns the fields as `device provision` accepts them. Instead of secrets, there is only their number, or whether
/// there are any.
///
/// # Errors
/// The image has registrations of a type that this program does not know.
fn shown(settings: &Settings<'_>, more: &MoreSettings<'_>) -> Result<Value, &'static str> {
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
            Registration::Check(check) => checks.push(shown_check(&check)),
            Registration::Service(service) => services.push(json!({
                "id": service.id,
                "name": service.name,
                "address": service.address,
                "port": service.port,
                "tags": service.tags.as_slice(),
                "checks": service.checks.iter().map(shown_check).collect::<Vec<_>>(),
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
        "keys": settings.keys.len(),
        "has_token": !settings.token.is_empty(),
        "require_channel": more.require_channel,
        "remote": settings.is_remote(),
        "heartbeat": settings.ports.heartbeat_secs().map(|seconds| format!("{seconds}s")),
        "serf_only": settings.serf_only,
        "low_bandwidth": settings.low_bandwidth,
        "wifi": settings.wifi.name,
        "has_wifi_password": !settings.wifi.password.is_empty(),
        "country": more.country.map(|letters| String::from_utf8_lossy(&letters).into_owned()),
        "update_keys": more.update_keys.iter().map(|key| STANDARD.encode(key)).collect::<Vec<_>>(),
        "ports": (!settings.is_remote()).then(|| json!({ "gossip": settings.ports.gossip, "dns": settings.ports.dns })),
        "node_meta": meta.collect::<BTreeMap<_, _>>(),
        "services": services,
        "checks": checks,
    }))
}

fn shown_check(check: &Check<'_>) -> Value {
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

fn shown_credentials(credentials: &Credentials<'_>) -> Value {
    let (ip, port) = credentials.time_server;
    json!({
        "server_name": credentials.server_name,
        "time_server": format!("{}:{port}", Ipv4Addr::from(ip)),
        "authority_octets": credentials.authority.len(),
        "certificate_octets": credentials.certificate.len(),
        "has_key": !credentials.key.is_empty(),
    })
}

fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        Value::Array(list) => list.iter().map(plain).collect::<Vec<_>>().join(","),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| format!("{name}={}", plain(value))).collect::<Vec<_>>().join(" ")
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;
    use agent_embedded::provision::Wifi;

    use super::*;
    use crate::cli::tests::run_with;

    #[test]
    fn secrets_are_counted_but_not_shown() {
        let wifi = Wifi { name: "barn", password: "twelve hens" };
        let mut settings = Settings { token: "secret", wifi, ..Settings::default() };
        settings.keys.push(b"sixteen bytes !!").unwrap();
        let shown = shown(&settings, &MoreSettings::default()).unwrap();
        assert_eq!((&shown["keys"], &shown["has_token"]), (&json!(1), &json!(true)));
        assert_eq!(shown["require_channel"], false);
        let text = shown.to_string();
        assert!(!text.contains("secret") && !text.contains("sixteen") && !text.contains("hens"), "{text}");
    }

    #[test]
    fn unknown_registrations_are_an_error() {
        let settings = Settings { registrations: &[9], ..Settings::default() };
        assert!(shown(&settings, &MoreSettings::default()).unwrap_err().starts_with("services or checks of a kind"));
    }

    #[test]
    fn no_image_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("image").display().to_string();
        std::fs::write(&path, [0xff; 64]).unwrap();
        let ran = run_with(Product::Lictor, &["device", "show", &path], &[], "");
        assert_eq!((ran.code, ran.out.as_str()), (1, ""));
        assert_eq!(ran.err, format!("Error in {path}: the settings page is blank: write settings to it\n"));
    }
}
