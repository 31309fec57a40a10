//! `status`: what the overview of the web UI shows, as text or as the result of a Nagios plugin.

mod check;
mod text;

use std::{path::Path, time::Duration};

use agent_base::{bind, feature::Feature, peer::Peer};
use agent_health::{ExpectedServers, Finding, Leader, Overview, versions::Versions};
use clap::ArgMatches;
use serde::Deserialize;
use serde_json::{Value, json};

pub(super) use self::check::UNKNOWN;
use super::{
    CommandKind, Spec,
    client::{Client, ClientError},
    cluster::folder,
    connect::ca::warn_of_end,
    context::{Context, Failure, Outcome, none},
    device::record::seeds::Seeds,
    flags,
    health::versions_of,
    hints, missing_servers,
    own_server::{
        address,
        server::{NAME, Server},
    },
};

pub(super) const SPEC: Spec = Spec {
    path: "status",
    synopsis: "Shows the health of the cluster, and the causes of problems",
    usage: "[options]",
    about: "Shows the servers, how many nodes, services, boards and devices are healthy, which version runs where, \
            the features that wait for the upgrade of a server, and the current problems. \
            Checks that fail with the same output are one problem. The exit code is 1 if the cluster has no \
            leader.\n\n\
            $ {cmd} status\n\n\
            For Nagios, Icinga or cron:\n\n\
            $ {cmd} status -check",
    kind: CommandKind::Leaf {
        flags: |command| {
            let site =
                flags::text("site", "name", "Show only the nodes of this site, and the problems of the whole cluster.");
            flags::http_and_server(command).arg(flags::format()).arg(site).arg(flags::switch("check", {
                "Print a summary first, and exit like a Nagios plugin: 0 OK, 1 warning, 2 critical, 3 unknown. The result is \
                 unknown if the agent does not answer, or if ACLs hide something. Maintenance and silenced problems are OK."
            }))
        },
        run,
    },
    ours: true,
};

/// Timeout of each request. An agent waits up to 7 s for a leader.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The number of problems to ask for. The table shows fewer.
const MOST_PROBLEMS: &str = "500";
const NO_ANSWER: &str = "this agent gets no status from any server, so the state of the cluster is unknown";
const NOT_BEGUN: &str = "There is no leader: the cluster has not bootstrapped, or has not added this server yet.";

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Servers {
    rows: Vec<ServerRow>,
    #[serde(flatten)]
    versions: Versions,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ServerRow {
    name: String,
    alive: bool,
    server: bool,
    trouble: String,
}

/// The answers of the agent. They stay JSON, because `-format=json` prints them whole.
struct Answers {
    leader: Value,
    expected: Option<ExpectedServers>,
    /// The servers and the overview, or why they cannot be read. `None` if the cluster has not begun.
    catalog: Option<Result<(Value, Value), String>>,
    /// The leader's address and port, if there is one.
    leader_address: String,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let outcome = show(context, matches);
    let outcome = match own_server(context, matches) {
        Some(server) if !server.answers() => outcome.map_err(|failure| explain_silence(context, &server, failure)),
        Some(server) if !server.record.saves_files => {
            let command = server.command(context);
            context.complain(&format!("Warning: this server's backups are incomplete. Run `{command} setup` once"));
            outcome
        }
        _ => outcome,
    };
    match outcome {
        Err(Failure::Text(why) | Failure::Usage(why)) if flags::is_on(matches, "check") => {
            let (code, line) = check::unknown(&why);
            context.say(&line);
            Err(Failure::Code(code))
        }
        outcome => outcome,
    }
}

/// Returns the server of `setup`, unless the command names another agent.
fn own_server(context: &Context<'_>, matches: &ArgMatches) -> Option<Server> {
    Server::of_user(context).filter(|_| !Server::is_bypassed(context, matches))
}

/// Adds to an error why the server of `setup` does not answer at its socket, and what to do.
fn explain_silence(context: &Context<'_>, server: &Server, failure: Failure) -> Failure {
    let Failure::Text(error) = failure else { return failure };
    // The hint for terminals would repeat this.
    hints::forget_failed_request(context);
    if agent_daemon::is_unwritable(&server.data_dir()) {
        return format!("Error reading the status: {}", Finding::unwritable_disk(NAME).text).into();
    }
    let why = if bind::is_missing(server.record.address) {
        address::how_to_follow(context, server, "setup")
    } else {
        format!(
            "Your server is not running. `{} setup` starts it, or says why it does not start.",
            server.command(context)
        )
    };
    format!("{error}\n\n{why}").into()
}

/// Says so if no server has a receiver for alerts.
fn note_missing_receiver(context: &mut Context<'_>, matches: &ArgMatches, client: &Client) {
    let Ok(alerts) = client.get::<Value>("/v1/internal/ui/list/alerts", &[]) else { return };
    let servers = alerts["Servers"].as_array().map_or(&[][..], Vec::as_slice);
    if alerts["Hidden"] == true || servers.is_empty() || servers.iter().any(|server| server["HasReceiver"] == true) {
        return;
    }
    let advice = match own_server(context, matches) {
        Some(server) => format!("`{} notify setup` sets one", server.command(context)),
        None => format!("`{} notify -help` says how to set one", context.product.command()),
    };
    context.complain(&format!("Note: no alerts are sent, because no receiver is set. {advice}."));
}

fn show(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let (wants_json, is_check) = (flags::wants_json(matches)?, flags::is_on(matches, "check"));
    let site = flags::site(matches)?;
    let client = Client::connect(context, matches)?.with_timeout(TIMEOUT);
    let Answers { leader: whole_leader, expected, catalog, leader_address } = ask(&client, site.as_deref())?;
    let leader: Leader = read(&whole_leader)?;
    let missing = expected.as_ref().and_then(|servers| missing_servers::describe(servers, Path::new(folder::DEFAULT)));
    let more = missing.as_ref().map(|text| format!("\n\n{text}")).unwrap_or_default();
    let mut all = json!({ "Leader": whole_leader, "ExpectedServers": expected });
    let (result, report) = match &catalog {
        None => (check::no_leader(), NOT_BEGUN.to_owned()),
        Some(Err(why)) if leader.leader || !is_check => return Err(format!("{why}{more}").into()),
        Some(Err(why)) if leader.has_lost_quorum() => (check::no_leader(), why.clone()),
        // Perhaps only this agent is cut off.
        Some(Err(why)) => (check::unknown(NO_ANSWER), why.clone()),
        Some(Ok((servers, whole_overview))) => {
            (all["Servers"], all["Overview"]) = (servers.clone(), whole_overview.clone());
            let (mut servers, overview): (Servers, Overview<'_>) = (read(servers)?, read(whole_overview)?);
            if site.is_some() && overview.site.is_empty() {
                return Err(flags::SITE_IS_IGNORED.to_owned().into());
            }
            // An agent of 0.1.0 does not say where each version runs.
            if servers.versions.nodes_by_version.is_empty() && !servers.rows.is_empty() {
                match client.get::<Vec<_>>("/v1/agent/members", &[]) {
                    Ok(members) => servers.versions = versions_of(&members),
                    Err(error) => context.complain(&format!("Warning: the versions of members are unknown: {error}")),
                }
            }
            servers.versions.nodes_by_version.merge(&overview.remote_boards_by_version);
            all["Versions"] = json!(servers.versions);
            let author = Peer::from_reply(overview.version, whole_overview.get("Hidden").is_some());
            let shown = text::Shown {
                leader: &leader,
                leader_address: &leader_address,
                expected: expected.as_ref(),
                members: &servers.rows,
                overview: &overview,
                versions: &servers.versions,
                is_current: author.supports(Feature::FINDINGS),
            };
            (check::judge(&shown, missing.as_deref()), shown.text())
        }
    };
    match (wants_json, is_check) {
        (true, _) => flags::print_json(context, &all)?,
        (false, true) => context.say(&format!("{}\n{}", result.1, check::plain(&(report + &more)))),
        (false, false) => context.say(&(report + &more)),
    }
    if let Some(warning) = expected.as_ref().and_then(missing_servers::bootstrap_warning) {
        context.complain(&warning);
    }
    warn_of_end(context, &client);
    if !wants_json && leader.leader {
        note_missing_receiver(context, matches, &client);
        Seeds::of_command(context, matches, &client, site.as_deref()).warn(context);
    }
    match if is_check { result.0 } else { u8::from(!leader.leader) } {
        0 => Ok(()),
        code => Err(Failure::Code(code)),
    }
}

fn ask(client: &Client, site: Option<&str>) -> Result<Answers, String> {
    let failed = |error: ClientError| match error {
        ClientError::Status { status: 404, .. } => {
            "This agent is not a Lictor agent, and has no status. Use the commands members and catalog".to_owned()
        }
        ClientError::Status { status: 403, .. } => {
            format!("Error reading the status: {error}. Pass a valid token. A new cluster has none before `acl enable`")
        }
        // A server that waits for its disk says why.
        ClientError::Status { status: 503, body } => format!("Error reading the status: {body}"),
        error => format!("Error reading the status: {error}"),
    };
    let leader: Value = client.get("/v1/internal/ui/list/leader", &[]).map_err(failed)?;
    let has_leader = leader["Leader"] == true;
    let expected: Option<ExpectedServers> = client.get(missing_servers::PATH, &[]).ok();
    // Before that, there is no catalog to show, and no token is valid.
    let has_begun = has_leader || expected.as_ref().is_none_or(|servers| servers.has_begun);
    let has_lost_data = expected.as_ref().is_some_and(|servers| servers.has_lost_data);
    let failed = |error: ClientError| match error {
        ClientError::Status { status: 403, .. } if has_lost_data => {
            format!("Error reading the status: {}", Finding::lost_data("").text)
        }
        error => failed(error),
    };
    let catalog = has_begun.then(|| {
        let servers = client.get("/v1/internal/ui/list/servers", &[]).map_err(failed)?;
        // Without a leader, any server says what it knows. With one, a server that is cut off must not answer.
        let mut query = vec![("limit", MOST_PROBLEMS)];
        query.extend((!has_leader).then_some(("stale", "")));
        query.extend(site.map(|site| ("site", site)));
        let overview = client.get("/v1/internal/ui/overview", &query);
        Ok((servers, overview.map_err(failed)?))
    });
    let leader_address = has_leader.then(|| client.get("/v1/status/leader", &[]).ok()).flatten().unwrap_or_default();
    Ok(Answers { leader, expected, catalog, leader_address })
}

fn read<'a, T: Deserialize<'a>>(value: &'a Value) -> Result<T, String> {
    T::deserialize(value).map_err(|error| format!("Error reading the status: {error}"))
}

#[cfg(test)]
mod tests;
