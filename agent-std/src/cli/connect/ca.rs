//! `connect ca`: the configuration of the authority that signs the certificates of services.

use std::{collections::BTreeMap, time::Duration};

use agent_base::{go_json, model::GoTime};
use agent_config::load::encoding;
use clap::ArgMatches;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, ser::PrettyFormatter};

use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome},
    flags, input,
};

pub(crate) const GROUP: Spec = Spec {
    path: "connect ca",
    synopsis: "Interact with the Consul Connect Certificate Authority (CA)",
    usage: "<subcommand> [options] [args]",
    about: "Shows and changes the configuration of the certificate authority (CA) that signs the certificates of \
            services.\n\n\
            $ {cmd} connect ca get-config > ca.json\n\n\
            $ {cmd} connect ca set-config -config-file ca.json",
    kind: CommandKind::Group,
    ours: false,
};

pub(crate) const GET: Spec = Spec {
    path: "connect ca get-config",
    synopsis: "Display the current Connect Certificate Authority (CA) configuration",
    usage: "[options]",
    about: "Shows the configuration of the CA as JSON. This needs the permission operator:write.",
    kind: CommandKind::Leaf { flags: flags::http_and_server, run: get },
    ours: false,
};

pub(crate) const SET: Spec = Spec {
    path: "connect ca set-config",
    synopsis: "Modify the current Connect CA configuration",
    usage: "[options] -config-file FILE",
    about: "Replaces the whole configuration of the CA, so start from the output of get-config. Another PrivateKey \
            replaces the root, and then all certificates of services are renewed.\n\n\
            $ {cmd} connect ca set-config -config-file ca.json",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).arg(flags::text(
                "config-file",
                "value",
                "File with the configuration in JSON.",
            ))
        },
        run: set,
    },
    ours: false,
};

const PATH: &str = "/v1/connect/ca/configuration";
/// The fields of a configuration in the HTTP API.
const FIELDS: [&str; 6] = ["Provider", "Config", "State", "ForceWithoutCrossSigning", "CreateIndex", "ModifyIndex"];

/// How long before the end of the root people are warned, in days.
const WARNING_DAYS: u64 = 30;
/// How long a command waits for the end of the root after it has printed its result. A server far away needs that long.
const PATIENCE: Duration = Duration::from_millis(250);

/// The fields that Consul's command shows, in its order.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
struct Configuration {
    provider: String,
    config: Option<BTreeMap<String, Value>>,
    state: Option<BTreeMap<String, String>>,
    create_index: u64,
    modify_index: u64,
}

/// The part of `/v1/connect/ca/roots` that commands need.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Roots {
    roots: Vec<Root>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Root {
    active: bool,
    create_index: u64,
}

impl Roots {
    fn active(&self) -> Option<&Root> {
        self.roots.iter().find(|root| root.active)
    }

    /// Whether a root is published, but does not sign yet.
    fn has_next(&self) -> bool {
        self.active().is_some_and(|active| self.roots.iter().any(|root| root.create_index > active.create_index))
    }
}

fn get(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let configuration: Configuration = Client::connect(context, matches)?
        .get(PATH, &[])
        .map_err(|error| format!("Error querying CA configuration: {error}"))?;
    let mut text = Vec::new();
    configuration
        .serialize(&mut serde_json::Serializer::with_formatter(&mut text, PrettyFormatter::with_indent(b"\t")))
        .map_err(|error| format!("Error formatting CA configuration: {error}"))?;
    context.say(&String::from_utf8_lossy(&text));
    Ok(())
}

fn set(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    let client = Client::connect(context, matches)?;
    let file = flags::value(matches, "config-file").filter(|file| !file.is_empty());
    let file = file.ok_or("The -config-file flag is required")?;
    let bytes = input::short(file.as_ref(), file).map_err(|why| format!("Error reading config file: {why}"))?;
    let fields = parse(&bytes).map_err(|why| format!("Error parsing config file: {why}"))?;
    // Consul's command leaves other fields out, and its agent would refuse them.
    let (known, unknown): (Map<_, _>, Map<_, _>) =
        fields.into_iter().partition(|(name, _)| FIELDS.iter().any(|known| known.eq_ignore_ascii_case(name)));
    for name in unknown.keys() {
        context.complain(&format!("The field {name:?} is ignored. Settings of the authority belong into \"Config\"."));
    }
    let body = Value::from(known).to_string();
    client.put(PATH, &[], body).map_err(|error| format!("Error setting CA configuration: {error}"))?;
    context.say("Configuration updated!");
    if client.get::<Roots>("/v1/connect/ca/roots", &[]).is_ok_and(|roots| roots.has_next()) {
        let config = client.get::<Configuration>(PATH, &[]).ok().and_then(|configuration| configuration.config);
        let delay = config.as_ref().and_then(|config| config.get("ActivationDelay")?.as_str());
        let delay = delay.map_or_else(String::new, |delay| format!(" ({delay})"));
        context.complain(&format!(
            "A new root is published. It signs only after the ActivationDelay{delay}, so that all services trust it by \
             then. Until that time, the old root signs."
        ));
    }
    Ok(())
}

/// Returns the fields of a file with an object in JSON. Errors never quote it, because it may have a private key.
fn parse(bytes: &[u8]) -> Result<Map<String, Value>, String> {
    let text = encoding::decode(bytes)?;
    match serde_json::from_str(&text).map_err(|error| go_json::sentence(text.as_bytes(), &error))? {
        Value::Object(fields) => Ok(fields),
        _ => Err("the configuration must be an object in JSON, as get-config shows it".to_owned()),
    }
}

/// Warns on standard error if the root ends soon: servers do not replace the operator's own certificate, and Consul's
/// replace none. Says nothing if that is not known at once.
pub(crate) fn warn_of_end(context: &mut Context<'_>, client: &Client) {
    let ends = client.run(async |remote| {
        let answer = tokio::time::timeout(PATIENCE, remote.get("/v1/internal/ui/list/mesh", &[])).await.ok()?.ok()?;
        GoTime::parse_rfc3339(serde_json::from_slice::<Value>(answer.body()).ok()?["RootEnds"].as_str()?)
    });
    if let Some(when) = ends.and_then(|ends| near_end(ends, GoTime::now())) {
        context.complain(&format!(
            "Warning: the root certificate of the cluster's CA {when}. No certificate that it has signed is valid \
             after that. `{} connect ca set-config` replaces it",
            context.product.command()
        ));
    }
}

/// Says when a certificate ends, if that is soon or in the past.
fn near_end(ends: GoTime, now: GoTime) -> Option<String> {
    if ends <= now {
        return Some(format!("expired at {ends}"));
    }
    (ends <= now.plus(Duration::from_secs(WARNING_DAYS * 86_400).into())).then(|| format!("expires at {ends}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_younger_root_is_the_next_one() {
        let has_next = |inactive: u64| {
            let roots = json!([{ "Active": true, "CreateIndex": 9 }, { "Active": false, "CreateIndex": inactive }]);
            serde_json::from_value::<Roots>(json!({ "Roots": roots })).unwrap().has_next()
        };
        assert!(has_next(12) && !has_next(5));
    }

    #[test]
    fn the_warning_begins_30_days_before_the_end() {
        let time = |text| GoTime::parse_rfc3339(text).unwrap();
        let at = |now| near_end(time("2030-01-31T12:00:00Z"), time(now));
        assert_eq!(at("2030-01-01T11:59:59Z"), None);
        assert_eq!(at("2030-01-01T12:00:00Z").unwrap(), "expires at 2030-01-31T12:00:00Z");
        assert_eq!(at("2030-02-01T00:00:00Z").unwrap(), "expired at 2030-01-31T12:00:00Z");
    }

    #[test]
    fn errors_do_not_quote_the_file() {
        for text in ["\"secret\"", "{\"PrivateKey\": \"secret\nkey\"}", "{\"PrivateKey\": \"secret"] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
