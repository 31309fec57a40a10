//! `maint`: sets the maintenance mode of the node or of a service.

use std::collections::BTreeMap;

use agent_base::{
    model::SERVICE_MAINTENANCE,
    product::Product,
    url,
    watched::{self, CheckedBy},
};
use clap::ArgMatches;
use serde::Deserialize;

use super::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome},
    flags,
};

pub(super) const SPEC: Spec = Spec {
    path: "maint",
    synopsis: "Controls node or service maintenance mode",
    usage: "[options]",
    about: "Takes this node, or one of its services, out of DNS and API answers by a critical check, and back in. The mode \
            survives a restart of the agent.\n\nWithout flags, shows what is in maintenance.",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http(command).args([
                flags::switch("disable", "Disable maintenance mode."),
                flags::switch("enable", "Enable maintenance mode."),
                flags::text("reason", "string", "Why; shown as the check's notes."),
                flags::text("service", "string", "The ID of a service or watched host, instead of the whole node."),
                flags::format(),
            ])
        },
        run,
    },
    ours: false,
};

/// The parts of a check that are printed.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    #[serde(rename = "CheckID")]
    id: String,
    node: String,
    notes: String,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    // `maint -enable web` would put the whole node into maintenance.
    flags::no_arguments(matches).map_err(|why| format!("{why}. -service=ID selects a service"))?;
    let wants_json = flags::wants_json(matches)?;
    let (enable, disable) = (flags::is_on(matches, "enable"), flags::is_on(matches, "disable"));
    let reason = flags::value(matches, "reason").unwrap_or_default();
    let service = flags::value(matches, "service").unwrap_or_default();
    if enable && disable {
        return Err("Only one of -enable or -disable may be provided".into());
    }
    if !enable && !reason.is_empty() {
        return Err("Reason may only be provided with -enable".into());
    }
    if !enable && !disable && !service.is_empty() {
        return Err("Service requires either -enable or -disable".into());
    }
    let client = Client::connect(context, matches)?;
    if !enable && !disable {
        return list(context, &client, wants_json);
    }
    let (state, word) = if enable { ("true", "enabled") } else { ("false", "disabled") };
    let (path, done) = if service.is_empty() {
        ("/v1/agent/maintenance".to_owned(), format!("Node maintenance is now {word}"))
    } else {
        let path = format!("/v1/agent/service/maintenance/{}", url::escape_path(service));
        (path, format!("Service maintenance is now {word} for {service:?}"))
    };
    let mut query = if enable { vec![("enable", state), ("reason", reason)] } else { vec![("enable", state)] };
    if !service.is_empty() && context.product != Product::Consul {
        query.push((CheckedBy::NAME, CheckedBy::Auto.as_str()));
    }
    let doing = if enable { "enabling" } else { "disabling" };
    let what = if service.is_empty() { "node" } else { "service" };
    client.put(&path, &query, "").map_err(|error| format!("Error {doing} {what} maintenance: {error}"))?;
    context.say(&done);
    Ok(())
}

fn list(context: &mut Context<'_>, client: &Client, is_json: bool) -> Outcome {
    let agent = context.product.name();
    let doing = |error| format!("Error querying {agent} agent: {error}");
    // Consul first sends a request to this path, so the error for an agent that does not answer contains it.
    let _: serde_json::Value = client.get("/v1/agent/self", &[]).map_err(doing)?;
    let checks: BTreeMap<String, Check> =
        client.get("/v1/agent/checks", &[]).map_err(|error| format!("Error getting checks: {error}"))?;
    let mut checks = Vec::from_iter(checks);
    if context.product != Product::Consul {
        checks.extend(of_watched_hosts(client));
    }
    if is_json {
        let found = checks.iter().filter_map(|(id, check)| {
            let service = match id.as_str() {
                "_node_maintenance" => "",
                id => id.strip_prefix("_service_maintenance:")?,
            };
            Some(serde_json::json!({ "Node": check.node, "ServiceID": service, "Reason": check.notes }))
        });
        return flags::print_json(context, &found.collect::<Vec<_>>());
    }
    for (id, check) in &checks {
        if id == "_node_maintenance" {
            context.say(&format!("Node:\n  Name:   {}\n  Reason: {}\n", check.node, check.notes));
        } else if let Some(service) = id.strip_prefix("_service_maintenance:") {
            context.say(&format!("Service:\n  ID:     {service}\n  Reason: {}\n", check.notes));
        }
    }
    Ok(())
}

/// Returns the maintenance checks of watched hosts by their IDs. The command must also work without servers.
fn of_watched_hosts(client: &Client) -> impl Iterator<Item = (String, Check)> {
    let mark = format!("{}:{}", watched::MARK, watched::MARKED);
    let client = client.clone().with_timeout(std::time::Duration::from_secs(2));
    let failing = client.list::<Check>("/v1/health/state/critical", &[("node-meta", &mark), ("stale", "")]);
    let planned = failing.into_iter().flatten().filter(|check| check.id.starts_with(SERVICE_MAINTENANCE));
    planned.map(|check| (check.id.clone(), check))
}

#[cfg(test)]
mod tests {
    use crate::cli::tests::consul;

    #[test]
    fn flags_that_do_not_go_together() {
        for (args, text) in [
            (&["maint", "-enable", "-disable"][..], "Only one of -enable or -disable may be provided\n"),
            (&["maint", "-reason=x"], "Reason may only be provided with -enable\n"),
            (&["maint", "-disable", "-reason=x"], "Reason may only be provided with -enable\n"),
            (&["maint", "-service=x"], "Service requires either -enable or -disable\n"),
        ] {
            assert_eq!((consul(args).code, consul(args).err.as_str()), (1, text));
        }
    }
}
