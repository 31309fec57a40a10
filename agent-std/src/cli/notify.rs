//! `notify`: sets alerts up, and makes a server send a test alert.

pub(super) mod setup;

use std::{collections::BTreeMap, thread, time::Duration};

use agent_health::{Announced, Delivery};
use clap::ArgMatches;

use super::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Outcome, none},
    flags,
    member::Member,
    members::trouble_lines,
};

pub(super) const GROUP: Spec = Spec {
    path: "notify",
    synopsis: "Sets up and tests the alerts that servers send",
    usage: "<subcommand> [options]",
    about: "Servers send an alert when a problem starts and when it is resolved, if their config files have a block \
            such as lictor { notify { url = \"https://ntfy.sh/TOPIC\" } }.\n\n\
            $ sudo {cmd} notify setup",
    kind: CommandKind::Group,
    ours: true,
};

pub(super) const TEST: Spec = Spec {
    path: "notify test",
    synopsis: "Sends a test alert, and shows why it failed",
    usage: "[options]",
    about: "Makes the leader send a test alert to its receiver and call heartbeat_url, with the settings of its last \
            start or reload. Run it on any server. Without a leader, that server sends the test, and says so. It warns of \
            servers with another receiver, and fails while a server cannot deliver real alerts. It needs the permission \
            agent:write.\n\n\
            $ {cmd} notify test",
    kind: CommandKind::Leaf { flags: flags::http, run },
    ours: true,
};

/// The server waits up to 30 s for the receiver, and 10 s for the heartbeat.
const TIMEOUT: Duration = Duration::from_secs(60);
/// After a reload, a server needs a moment to retry and to announce its success: this many polls, at this interval.
const POLLS: (u32, Duration) = (8, Duration::from_millis(250));

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let client = Client::connect(context, matches)?.with_timeout(TIMEOUT);
    let lines = request_test(&client, &[("leader", "")])?;
    lines.iter().for_each(|line| context.say(line));
    let mut servers = deliveries(&client);
    for _ in 0..POLLS.0 {
        if servers.values().any(|delivery| matches!(delivery, Some(Delivery::Failing(_)))) {
            thread::sleep(POLLS.1);
            servers = deliveries(&client);
        }
    }
    let text = "no alerts are sent while this server leads. Give it the same block, and run `lictor reload` there";
    // The tag of a server that was just reloaded may not be there yet.
    let is_announced = servers.values().any(Option::is_some);
    let without = servers.iter().filter(|(_, delivery)| is_announced && delivery.is_none());
    let warnings = trouble_lines(without.map(|(name, _)| (name.as_str(), text)));
    warnings.iter().for_each(|line| context.complain(&format!("Warning: {line}")));
    let failing = servers.iter().filter_map(|(name, delivery)| {
        let Some(Delivery::Failing(cause)) = delivery else { return None };
        let cause = cause.text().unwrap_or_else(|| "the cause is unknown".to_owned());
        Some(format!(
            "{} cannot deliver real alerts: {cause}. Its log has the details. It retries by itself, and at once after \
             `lictor reload`",
            agent_base::text::one_line(name)
        ))
    });
    let failing: Vec<String> = failing.collect();
    if failing.is_empty() { Ok(()) } else { Err(failing.join("\n").into()) }
}

/// Makes the agent itself send a test message, and returns its report.
fn send_test(client: &Client) -> Result<Vec<String>, String> {
    request_test(client, &[])
}

fn request_test(client: &Client, query: &[(&str, &str)]) -> Result<Vec<String>, String> {
    let answer = client.put("/v1/agent/notify/test", query, "").map_err(|error| match error {
        ClientError::Status { status: 404, .. } => {
            "This agent does not support alerts: it is a Consul agent, or an older version of Lictor".to_owned()
        }
        ClientError::Status { status: 500, body } => body,
        error => format!("Error sending a test alert: {error}"),
    })?;
    serde_json::from_slice(&answer).map_err(|error| ClientError::from(error).to_string())
}

/// Returns what each live server announces about its receiver, by its name.
fn deliveries(client: &Client) -> BTreeMap<String, Option<Delivery>> {
    let members: Vec<Member> = client.get("/v1/agent/members", &[]).unwrap_or_default();
    let servers = members.iter().filter(|member| member.is_server() && member.is_alive());
    let deliveries = servers.map(|server| {
        let delivery = Announced::parse(server.all_tags())
            .find_map(|one| if let Announced::Notify(delivery) = one { Some(delivery) } else { None });
        (server.name.clone(), delivery)
    });
    deliveries.collect()
}
