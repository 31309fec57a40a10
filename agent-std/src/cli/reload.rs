//! `reload`: makes the agent read its configuration files again.

use std::collections::BTreeMap;

use agent_daemon::RESTART_FOR;
use clap::ArgMatches;
use serde::Deserialize;

use super::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome},
    flags,
};

pub(super) const SPEC: Spec = Spec {
    path: "reload",
    synopsis: "Triggers the agent to reload configuration files",
    usage: "",
    about: "Makes the agent reload its config files, like the signal SIGHUP. Lists the changed settings that need a \
            restart. The exit code is 1 if a file, or a service or check in it, cannot be used. `{cmd} status` shows \
            that as a problem until a reload succeeds.",
    kind: CommandKind::Leaf { flags: flags::http, run },
    ours: false,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let client = Client::connect(context, matches)?;
    client.put("/v1/agent/reload", &[], "").map_err(|error| format!("Error reloading: {error}"))?;
    context.say("Configuration reload triggered");
    // The answer is empty, as in Consul. Only our agents say which changes wait for a restart.
    let itself: Itself = client.get("/v1/agent/self", &[]).unwrap_or_default();
    if let Some(names) = itself.stats.get("agent").and_then(|agent| agent.get(RESTART_FOR)) {
        context.complain(&format!("These changes need a restart of the agent: {names}"));
    }
    Ok(())
}

/// The part of `/v1/agent/self` with the agent's states.
#[derive(Default, Deserialize)]
struct Itself {
    #[serde(default, rename = "Stats")]
    stats: BTreeMap<String, BTreeMap<String, String>>,
}
