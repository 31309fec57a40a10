//! `notify test`: makes a server send a test alert.

use std::time::Duration;

use clap::ArgMatches;

use super::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Outcome, none},
    flags,
    members::trouble_lines,
};

pub(super) const GROUP: Spec = Spec {
    path: "notify",
    synopsis: "Tests the alerts that servers send",
    usage: "<subcommand> [options]",
    about: "Servers send an alert when a problem starts and when it is resolved, if their config files have a block \
            such as lictor { notify { url = \"https://ntfy.sh/TOPIC\" } }.",
    kind: CommandKind::Group,
    ours: true,
};

pub(super) const TEST: Spec = Spec {
    path: "notify test",
    synopsis: "Sends a test alert, and shows why it failed",
    usage: "[options]",
    about: "Makes a server send a test alert to its receiver and call heartbeat_url, with the settings of its last \
            start or reload. Run it on each server, because any of them may become the leader. It needs the \
            permission agent:write.\n\n\
            $ {cmd} notify test",
    kind: CommandKind::Leaf { flags: flags::http, run },
    ours: true,
};

/// The server waits up to 30 s for a program, and 10 s for the heartbeat.
const TIMEOUT: Duration = Duration::from_secs(60);

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let client = Client::connect(context, matches)?.with_timeout(TIMEOUT);
    let answer = client.put("/v1/agent/notify/test", &[], "").map_err(|error| match error {
        ClientError::Status { status: 404, .. } => {
            "This agent does not support alerts: it is a Consul agent, or an older version of Lictor".to_owned()
        }
        ClientError::Status { status: 500, body } => body,
        error => format!("Error sending a test alert: {error}"),
    })?;
    let lines: Vec<String> = serde_json::from_slice(&answer).map_err(|error| ClientError::from(error).to_string())?;
    lines.iter().for_each(|line| context.say(line));
    let members: Vec<serde_json::Value> = client.get("/v1/agent/members", &[]).unwrap_or_default();
    let is_server = |member: &&serde_json::Value| member["Tags"]["role"] == "consul" && member["Status"] == 1;
    let (with, without): (Vec<_>, Vec<_>) =
        members.iter().filter(is_server).partition(|server| server["Tags"]["notify"].is_string());
    let text = "no alerts are sent while this server leads. Give it the same block, and run `lictor reload` there";
    // The tag of a server that was just reloaded may not be there yet.
    let names = without.iter().filter(|_| !with.is_empty()).filter_map(|server| Some((server["Name"].as_str()?, text)));
    trouble_lines(names).iter().for_each(|line| context.complain(&format!("Warning: {line}")));
    Ok(())
}
