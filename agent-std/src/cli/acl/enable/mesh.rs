//! What ACLs change in the service mesh: calls without an intention are refused, and whoever may write a service gets
//! its private key.

use std::collections::BTreeSet;

use agent_base::model::IntentionVerdict;
use serde_json::Value;

use super::Machine;
use crate::cli::{
    acl::path,
    client::{Client, ClientError, text},
};

/// Says who gets the keys of services with the tokens of this command.
pub(super) const KEYS: &str = "\
    A token that may write a service also gets its certificate and key in the service mesh, and can call in its name. The \
    default token of each machine may write the services that were registered there, so every program that reaches that \
    agent gets their keys without a token. To prevent that, register each service with a token of its own, and remove it \
    from the policy programs-NODE. The same holds for the token of a gateway and the services of its devices.\n";

/// Whether the servers have the service mesh.
pub(super) fn is_on(client: &Client) -> bool {
    client.read("/v1/connect/ca/configuration", &[]).is_ok()
}

/// Returns which calls will be refused, with the commands that allow them. `command` is the name of this program.
pub(super) fn refusals(client: &Client, machines: &[Machine], command: &str) -> Result<String, String> {
    let failed = |error: ClientError| format!("Error reading the calls of the service mesh: {error}");
    let by_setting = IntentionVerdict::by_default(Some(true), None).reason;
    let mut commands = String::new();
    for (source, destination) in upstreams(client, machines).map_err(failed)? {
        let question = [("source", source.as_str()), ("destination", &destination), ("explain", "1")];
        let verdict = client.read("/v1/connect/intentions/check", &question).map_err(failed)?;
        let reason = text(&verdict, "Reason");
        if verdict["Allowed"] == true && !reason.starts_with(IntentionVerdict::MATCHED) && reason != by_setting {
            commands +=
                &format!("    {command} intention create -allow {} {}\n", quoted(&source), quoted(&destination));
        }
    }
    let found = match commands.as_str() {
        "" => "No upstream of a registered proxy will lose its access.\n".to_owned(),
        _ => format!("These upstreams have none. Allow them before you restart the servers:\n\n{commands}"),
    };
    Ok(format!(
        "In the service mesh, calls that no intention allows will be refused, unless the servers have \
         default_intention_policy = \"allow\". {found}\nThe calls of native services, and of proxies that have their \
         upstreams in flags, are not known here: create intentions for them, too.\n"
    ))
}

/// Returns the source and the destination of each upstream of a registered proxy.
fn upstreams(client: &Client, machines: &[Machine]) -> Result<BTreeSet<(String, String)>, ClientError> {
    let mut calls = BTreeSet::new();
    for machine in machines.iter().filter(|machine| machine.is_here) {
        let node = client.read(&path("/v1/catalog/node", &machine.name), &[])?;
        for proxy in node["Services"].as_object().into_iter().flatten().map(|(_, service)| &service["Proxy"]) {
            for upstream in proxy["Upstreams"].as_array().into_iter().flatten() {
                let source = text(proxy, "DestinationServiceName").to_owned();
                calls.extend(destination(client, upstream)?.map(|destination| (source, destination)));
            }
        }
    }
    Ok(calls)
}

/// Returns the service that an upstream calls, or `None` if its prepared query does not exist.
fn destination(client: &Client, upstream: &Value) -> Result<Option<String>, ClientError> {
    let name = text(upstream, "DestinationName");
    if text(upstream, "DestinationType") != "prepared_query" {
        return Ok(Some(name.to_owned()));
    }
    let explained = client.find_object(&format!("{}/explain", path("/v1/query", name)))?;
    Ok(explained.map(|explained| text(&explained["Query"]["Service"], "Service").to_owned()))
}

/// Returns a name as one word for a shell. Whoever registers a proxy chooses these names.
fn quoted(name: &str) -> String {
    let is_plain = name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter));
    let printable = name.replace(char::is_control, "?");
    if is_plain { printable } else { format!("'{}'", printable.replace('\'', r"'\''")) }
}
