//! `services move`: gives the servers the hosts that an agent watches itself.

use std::collections::BTreeMap;

use agent_base::{url, watched::CheckedBy};
use clap::ArgMatches;
use serde_json::Value;

use super::report::{self, checked_by};
use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "services move",
    synopsis: "Moves the hosts that this agent watches to the servers",
    usage: "[options] [ID...]",
    about: "Before 0.4, an agent kept the addresses that it watched in its own data directory. This command makes each a watched \
            host, which the servers check and every snapshot has. Without IDs, it tries all services of the agent. \
            It says why a service stays, and can be repeated.\n\n$ {cmd} services move",
    kind: CommandKind::Leaf {
        flags: |command| {
            let help = "With servers, the named services also move if they seem to need this agent.";
            flags::http(command).arg(flags::text(CheckedBy::NAME, "string", help))
        },
        run,
    },
    ours: true,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let named = flags::values(matches, "args");
    let wish = checked_by(matches)?.unwrap_or_default();
    if wish != CheckedBy::Auto && named.is_empty() {
        return Err("-checked-by needs the IDs of the services".into());
    }
    let client = Client::connect(context, matches)?;
    report::require_support(&client, CheckedBy::Servers)?;
    let ids = if named.is_empty() { all_ids(&client)? } else { named.clone() };
    if ids.is_empty() {
        context.say("The token sees no service on this agent.");
    }
    let mut failures = 0;
    let mut has_moved = false;
    for id in ids {
        match report::put(&client, &format!("/v1/agent/service/move/{}", url::escape_path(&id)), wish, "") {
            Ok(report) if report.watched => {
                context.say(&format!("Moved service: {id}"));
                report::print(context, &report);
                has_moved = true;
            }
            Ok(report) => {
                context.say(&format!("{id} stays with this agent: {}", report.notes.join(" ")));
                failures += usize::from(!named.is_empty());
            }
            Err(error) => {
                context.complain(&format!("Error moving service {id:?}: {error}"));
                failures += 1;
            }
        }
    }
    if has_moved {
        let advice = crate::cli::backup::advice(context, matches);
        context.say(&format!("Restoring an earlier backup would end the watching of these hosts. {advice}"));
    }
    if failures > 0 {
        return Err(format!("Services that have not moved: {failures}").into());
    }
    Ok(())
}

/// Returns the IDs of the agent's services.
fn all_ids(client: &Client) -> Result<Vec<String>, String> {
    let all: BTreeMap<String, Value> =
        client.get("/v1/agent/services", &[]).map_err(|error| format!("Error listing services: {error}"))?;
    Ok(all.into_keys().collect())
}
