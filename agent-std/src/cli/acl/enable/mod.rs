//! `acl enable`: turns ACLs on, step by step. Each run finds out how far the cluster is, creates what the next step
//! needs, and says which agents to restart and what will be refused.
//!
//! ```text
//! servers without ACLs ─1─▶ tokens are checked, everything is allowed ─2─▶ each agent has its tokens ─3─▶ deny by default
//! ```
//!
//! Rules take effect at once, whatever the default policy is. So between steps 2 and 3, the tokens also have the
//! [transition policy](agent_rpc::acl::TRANSITION_POLICY).
//!
//! The machines of `cluster create` have the settings of the last step from the start. They only need their tokens.

pub(in crate::cli) mod agent_tokens;
pub(in crate::cli) mod boards;
mod mesh;
mod place;
mod refusals;
mod rights;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use agent_rpc::acl::WOULD_REFUSE;
use clap::ArgMatches;
use hyper::Method;
use serde_json::{Value, json};

use super::{given, object_type::ANONYMOUS};
use crate::cli::{
    CommandKind, Spec,
    client::{Client, ClientError, text},
    cluster::{
        folder::{self, Acls, MANAGEMENT, Tokens},
        silently,
    },
    context::{Context, Outcome, none},
    flags,
    member::Member,
    missing_servers,
    own_server::{
        home::{check_agent, cluster_directory},
        server::Server,
    },
};

pub(crate) const SPEC: Spec = Spec {
    path: "acl enable",
    synopsis: "Enables ACLs, step by step",
    usage: "[options]",
    about: "Activates the tokens of a new cluster, or enables ACLs in a running one. It writes a config file for each \
            agent to the cluster directory, and lists the agents to restart and the requests that will be denied. \
            Repeat it until it reports that ACLs are on.\n\n\
            $ {cmd} acl enable",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http(command).arg(flags::text("dir", "string", {
                "The cluster directory, with the config files and tokens of the machines. The default is cluster."
            }))
        },
        run,
    },
    ours: true,
};

/// How long a new cluster may need for its first leader. It takes some seconds.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which the user learns which servers a new cluster is waiting for.
const QUIET_TIME: Duration = Duration::from_secs(3);
/// How long a machine needs to join that was started before the servers. With the files of `cluster create`, it tries every
/// two seconds.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The secret of the token for requests without a token.
const ANONYMOUS_SECRET: &str = "anonymous";
/// Time between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// What a member's tags say about ACLs.
impl Member {
    /// Whether this is an agent with Consul's settings for ACLs. Boards and members of Serf are not. An agent that has
    /// failed may return, and then needs its tokens.
    fn is_agent(&self) -> bool {
        (self.is_alive() || self.has_failed()) && self.tags.contains_key("acls")
    }

    /// Whether the next step has to wait until this agent checks tokens.
    fn is_waiting(&self) -> bool {
        self.is_alive() && !self.checks_tokens()
    }

    fn checks_tokens(&self) -> bool {
        self.tags.get("acls").is_some_and(|acls| acls != "0")
    }
}

/// An agent that gets tokens.
struct Machine {
    name: String,
    is_server: bool,
    /// Whether it is in the cluster, and the catalog has its services.
    is_here: bool,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let dir = given(matches, "dir").unwrap_or(folder::DEFAULT);
    check_agent(context, matches, dir)?;
    let folder = cluster_directory(context, dir);
    let client = connect(context, matches, &folder)?;
    wait_for_leader(context, &client, &folder)?;
    let members = agents(&client, &folder)?;
    place::check(&client, &folder, &members, has_own_token(context, matches))?;
    let waiting: Vec<&Member> = members.iter().filter(|one| one.is_server() && one.is_waiting()).collect();
    if !waiting.is_empty() {
        return check_tokens(context, &client, &folder, &members, &waiting);
    }
    manage(context, matches, &folder)?;
    // With the new token, all members are visible.
    let client = connect(context, matches, &folder)?;
    Ok(activate(context, &client, &folder)?)
}

/// Takes the next step in a cluster whose servers check tokens. `client` has a management token.
pub(in crate::cli) fn activate(context: &mut Context<'_>, client: &Client, folder: &Path) -> Result<(), String> {
    let notes_tokens = agent_tokens::is_of_setup(folder) || agent_tokens::are_noted(client)?;
    if notes_tokens {
        agent_tokens::refuse_revoked(context, client, folder)?;
    }
    let mut members = agents(client, folder)?;
    boards::leave_out(client, &mut members)?;
    let machines = machines(client, folder, &members)?;
    let allows = allows_by_default(client)?;
    if allows {
        place::remember(client, folder)?;
    }
    let mut new = Vec::new();
    for machine in &machines {
        let known = folder::acls(folder, &machine.name)?;
        let tokens = known.as_ref().and_then(|acls| acls.tokens.clone());
        let secrets = tokens.clone().unwrap_or_else(Tokens::new);
        rights::give(client, machine, &secrets, allows, folder::is_gateway(folder, &machine.name))?;
        if tokens.is_none() {
            // Until the cluster denies by default, so must no agent.
            let acls = Acls { denies: !allows, tokens: Some(secrets) };
            saved(context, &folder::write_acls(folder, &machine.name, &acls)?);
            new.push(machine);
        }
    }
    if notes_tokens {
        agent_tokens::remember(client, folder)?;
    }
    let waiting: Vec<&Member> = members.iter().filter(|one| one.is_waiting()).collect();
    if !new.is_empty() || !waiting.is_empty() {
        return hand_out(context, &new, &waiting, allows);
    }
    if allows { deny(context, client, folder, &members, &machines) } else { done(context, client, folder, &machines) }
}

/// Returns the API with the management token of the folder.
fn connect(context: &Context<'_>, matches: &ArgMatches, folder: &Path) -> Result<Client, String> {
    let file = folder.join(MANAGEMENT);
    let own = file.exists().then(|| folder::secret(&file, || Ok(String::new()))).transpose()?;
    let env = |name: &str| match (&own, name) {
        (Some(secret), "CONSUL_HTTP_TOKEN") => Some(secret.clone()),
        (Some(_), "CONSUL_HTTP_TOKEN_FILE") => None,
        (_, "CONSUL_HTTP_ADDR") => context.env(name).or_else(|| Server::address_for(context, folder)),
        _ => (context.env)(name),
    };
    silently(context, &env, |with_token| Client::connect(with_token, matches))
}

/// Waits until the cluster has a leader, and meanwhile says which servers are missing.
pub(in crate::cli) fn wait_for_leader(context: &mut Context<'_>, client: &Client, folder: &Path) -> Result<(), String> {
    let (began, is_new, mut said) = (Instant::now(), !folder::machines(folder).is_empty(), None);
    loop {
        match patiently(is_new, || match client.read("/v1/status/leader", &[]) {
            // A client has found no server yet.
            Err(ClientError::Status { status: 500, .. }) => Ok(false),
            leader => leader.map(|leader| leader != ""),
        }) {
            Ok(true) => return Ok(()),
            Ok(false) => std::thread::sleep(RETRY_INTERVAL),
            Err(error) => return Err(format!("Error retrieving members: {error}")),
        }
        if began.elapsed() < QUIET_TIME {
            continue;
        }
        let servers =
            client.read(missing_servers::PATH, &[]).ok().and_then(|answer| serde_json::from_value(answer).ok());
        let missing = servers.and_then(|servers| missing_servers::describe(&servers, folder));
        if began.elapsed() >= START_TIMEOUT {
            let why = missing.unwrap_or_else(|| "See the logs of the servers for the cause".to_owned());
            return Err(format!("The cluster has no leader, so nothing was changed. {why}"));
        }
        if let Some(text) = missing.filter(|text| said.as_ref() != Some(text)) {
            context.complain(&format!("Waiting for a leader. {text}"));
            said = Some(text);
        }
    }
}

/// Returns the agents that the token may see.
fn agents(client: &Client, folder: &Path) -> Result<Vec<Member>, String> {
    let is_new = !folder::machines(folder).is_empty();
    let members = match patiently(is_new, || client.list::<Value>("/v1/agent/members", &[])) {
        // The tokens of a new cluster are not valid yet, so nobody may see its members.
        Err(ClientError::Status { status: 403, .. }) => Vec::new(),
        members => members.map_err(|error| format!("Error retrieving members: {error}"))?,
    };
    let members = members.into_iter().filter_map(|member| serde_json::from_value(member).ok());
    Ok(members.filter(Member::is_agent).collect())
}

/// Repeats a request while a new cluster has no leader, and while its agent is starting.
fn patiently<T>(is_new: bool, mut ask: impl FnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match ask() {
            Err(ClientError::Transport { .. } | ClientError::Status { status: 500, .. })
                if is_new && Instant::now() < deadline =>
            {
                std::thread::sleep(RETRY_INTERVAL);
            }
            answer => return answer,
        }
    }
}

/// Step 1: the servers check tokens, and allow everything.
fn check_tokens(
    context: &mut Context<'_>,
    client: &Client,
    folder: &Path,
    members: &[Member],
    waiting: &[&Member],
) -> Outcome {
    context.say(
        "Step 1 of 3: the servers begin to check tokens. Nothing is refused, except what ACLs never allow: requests with an \
         unknown token, and snapshots without a management token. Step 2 saves one.\n",
    );
    let known = folder::machines(folder);
    for server in members.iter().filter(|one| one.is_server()) {
        if folder::acls(folder, &server.name)?.is_none() {
            let path = folder::write_acls(folder, &server.name, &Acls { denies: false, tokens: None })?;
            saved(context, &path);
        }
    }
    place::remember(client, folder)?;
    copy_and(context, "restart these servers one after the other", waiting.iter().map(|one| one.name.as_str()));
    if waiting.iter().any(|server| known.contains(&server.name)) {
        overridden(context, "enabled = false");
    }
    again(context);
    Ok(())
}

/// Makes sure that the folder has a management token, unless the user gives one.
fn manage(context: &mut Context<'_>, matches: &ArgMatches, folder: &Path) -> Result<(), String> {
    let file = folder.join(MANAGEMENT);
    if file.exists() || has_own_token(context, matches) {
        return Ok(());
    }
    // There is only one bootstrap, so its token must not be lost in a folder that cannot be written.
    let trial = file.with_extension("trial");
    folder::write(&trial, "")?;
    let _ = std::fs::remove_file(trial);
    let client = Client::connect(context, matches)?;
    let token =
        patiently(true, || client.put_object("/v1/acl/bootstrap", &json!({}))).map_err(|error| match error {
            ClientError::Status { status: 403, .. } => {
                "The cluster has a management token already: pass it with -token-file or -token".to_owned()
            }
            ClientError::Status { status: 401, .. } => {
                "The agent here does not check tokens yet: run this command on a server".to_owned()
            }
            error => format!("Failed ACL bootstrapping: {error}"),
        })?;
    folder::secret(&file, || Ok(text(&token, "SecretID").to_owned()))?;
    saved(context, &file);
    Ok(())
}

fn has_own_token(context: &Context<'_>, matches: &ArgMatches) -> bool {
    ["token", "token-file"].iter().any(|flag| given(matches, flag).is_some())
        || ["CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE"].iter().any(|name| context.env(name).is_some())
}

/// Returns all machines: the members, the agents that only the catalog still knows because they are off, and those in the
/// folder that have not started yet.
fn machines(client: &Client, folder: &Path, members: &[Member]) -> Result<Vec<Machine>, String> {
    let here = |name: &str| members.iter().find(|member| member.name == name);
    let mut all: Vec<Machine> = members
        .iter()
        .map(|member| Machine { name: member.name.clone(), is_server: member.is_server(), is_here: true })
        .collect();
    let failed = |error: ClientError| format!("Error reading the catalog: {error}");
    let servers = client.list::<Value>("/v1/catalog/service/consul", &[]).map_err(failed)?;
    for node in client.list::<Value>("/v1/catalog/nodes", &[]).map_err(failed)? {
        let name = text(&node, "Node");
        if boards::kind_of(&node).is_machine() && here(name).is_none() {
            let is_server = servers.iter().any(|server| text(server, "Node") == name);
            all.push(Machine { name: name.to_owned(), is_server, is_here: true });
        }
    }
    for name in folder::machines(folder) {
        if all.iter().all(|machine| machine.name != name) {
            all.push(Machine { is_server: folder::is_server(folder, &name)?, name, is_here: false });
        }
    }
    Ok(all)
}

/// Whether the cluster allows what no rule mentions.
fn allows_by_default(client: &Client) -> Result<bool, String> {
    // The leader answers this. Other servers may already have another default policy.
    match client.ask_as(ANONYMOUS_SECRET, Method::GET, &format!("/v1/kv/{WOULD_REFUSE}")) {
        Ok(_) | Err(ClientError::Status { status: 404, .. }) => {}
        Err(ClientError::Status { status: 403, .. }) => return Ok(false),
        Err(error) => return Err(format!("Error reading a key: {error}")),
    }
    // Perhaps a rule for requests without a token has allowed it. Then another kind of object tells.
    for resource in ["key", "event", "session", "query"] {
        let question = [("resource", resource), ("access", "read"), ("segment", WOULD_REFUSE), ("token", ANONYMOUS)];
        let answer = client
            .read("/v1/acl/check", &question)
            .map_err(|error| format!("Error reading the default policy: {error}"))?;
        if text(&answer, "Policy") == "default" {
            return Ok(resource == "key" || answer["Allow"] == true);
        }
    }
    Ok(false)
}

/// Step 2: each agent gets its tokens. Unless the cluster `allows` by default, step 3 was done before these agents came.
fn hand_out(context: &mut Context<'_>, new: &[&Machine], waiting: &[&Member], allows: bool) -> Result<(), String> {
    let effect = if allows { "Nothing is refused" } else { "The cluster already refuses what no rule allows" };
    context.say(&format!("Step 2 of 3: each agent gets its own tokens. {effect}.\n"));
    let (servers, clients): (Vec<&Machine>, Vec<&Machine>) = new.iter().copied().partition(|machine| machine.is_server);
    if !servers.is_empty() {
        let command = format!("run `{} reload` on these servers", context.product.command());
        copy_and(context, &command, servers.iter().map(|machine| machine.name.as_str()));
    }
    let mut names: Vec<&str> = clients.iter().map(|machine| machine.name.as_str()).collect();
    names.extend(waiting.iter().map(|member| member.name.as_str()));
    names.sort_unstable();
    names.dedup();
    if !names.is_empty() {
        copy_and(context, "restart these clients", names.into_iter());
    }
    if new.is_empty() {
        overridden(context, "enabled = false");
    }
    context.say(
        "\nThen give each program that uses keys, sessions or events a token of its own. Until you continue, the agents \
         list the programs that still need one.",
    );
    again(context);
    Ok(())
}

/// Step 3: what no rule allows is refused.
fn deny(
    context: &mut Context<'_>,
    client: &Client,
    folder: &Path,
    members: &[Member],
    machines: &[Machine],
) -> Result<(), String> {
    context.say("Step 3 of 3: what no rule allows is refused.\n");
    context.say(&refusals::list(client, members, machines)?);
    if let Some(boards) = boards::refusals(client)? {
        context.say(&boards);
    }
    if let Some(gateways) = rights::gateway_refusals(client, folder)? {
        context.say(&gateways);
    }
    if mesh::is_on(client) {
        context.say(&mesh::refusals(client, machines, context.product.command())?);
        context.say(mesh::KEYS);
    }
    let mut is_repeated = true;
    for name in folder::machines(folder) {
        if let Some(acls) = folder::acls(folder, &name)?
            && !acls.denies
        {
            saved(context, &folder::write_acls(folder, &name, &Acls { denies: true, ..acls })?);
            is_repeated = false;
        }
    }
    let leader =
        client.read("/v1/status/leader", &[]).map_err(|error| format!("Error querying the leader: {error}"))?;
    let leader = leader.as_str().and_then(|address| address.rsplit_once(':')).map_or("", |(host, _)| host);
    let mut order: Vec<&Member> = members.iter().filter(|one| one.is_alive()).collect();
    // Servers first, and the leader as the last of them, so that there is only one election.
    order.sort_by_key(|one| (!one.is_server(), one.addr == leader.trim_matches(['[', ']']), one.name.clone()));
    copy_and(context, "restart these agents one after the other", order.iter().map(|one| one.name.as_str()));
    if is_repeated {
        overridden(context, "default_policy = \"allow\"");
    }
    again(context);
    Ok(())
}

fn done(context: &mut Context<'_>, client: &Client, folder: &Path, machines: &[Machine]) -> Result<(), String> {
    rights::end_transition(client)?;
    refusals::forget(client)?;
    let missing = missing(client, machines);
    let (management, command) = (folder.join(MANAGEMENT), context.product.command());
    context.say(&match machines.len() {
        1 => "ACLs are on, and 1 agent has its tokens.".to_owned(),
        count => format!("ACLs are on, and {count} agents have their tokens."),
    });
    if !missing.is_empty() {
        let names = missing.join(", ");
        context.say(&format!("These have not joined yet, and cannot register services until they do: {names}"));
    }
    if let Some(address) = web_ui(client) {
        context.say(&format!("\nThe web UI is at {address}. Log in there with the management token."));
    }
    if management.exists() && Server::address_for(context, folder).is_none() {
        context.say(&format!(
            "\nTo use the management token, which has all permissions:\n\n    export CONSUL_HTTP_TOKEN_FILE={}\n    \
             {command} members",
            std::path::absolute(&management).unwrap_or(management).display()
        ));
    }
    Ok(())
}

/// Waits a moment for the machines that have not joined yet. Returns the names of those that are still missing.
fn missing<'a>(client: &Client, machines: &'a [Machine]) -> Vec<&'a str> {
    let deadline = Instant::now() + JOIN_TIMEOUT;
    let mut missing: Vec<&str> = machines.iter().filter(|one| !one.is_here).map(|one| one.name.as_str()).collect();
    while !missing.is_empty() && Instant::now() < deadline {
        std::thread::sleep(RETRY_INTERVAL);
        let members = client.list::<Value>("/v1/agent/members", &[]).unwrap_or_default();
        missing.retain(|name| members.iter().all(|member| text(member, "Name") != *name));
    }
    missing
}

/// Returns the address of the agent's web UI, if it is on.
fn web_ui(client: &Client) -> Option<String> {
    let agent = client.read("/v1/agent/self", &[]).ok()?;
    let settings = &agent["DebugConfig"];
    let address = settings["HTTPAddrs"][0].as_str()?.strip_prefix("tcp://")?;
    let ui = &settings["UIConfig"];
    (ui["Enabled"] == true).then(|| format!("http://{address}{}", text(ui, "ContentPath")))
}

fn saved(context: &mut Context<'_>, path: &Path) {
    context.say(&format!("==> Saved {}", path.display()));
}

fn copy_and<'a>(context: &mut Context<'_>, action: &str, names: impl Iterator<Item = &'a str>) {
    let names = names.collect::<Vec<_>>().join(", ");
    context.say(&format!("\nCopy the acl.hcl of each machine to its config directory, and {action}:\n\n    {names}"));
}

/// Explains why a step may have had no effect.
fn overridden(context: &mut Context<'_>, setting: &str) {
    context.say(&format!(
        "\nIf you have done that already, another config file there has `acl {{ {setting} }}`. Files are read in the order of \
         their names, and the last one wins: remove the setting from it."
    ));
}

fn again(context: &mut Context<'_>) {
    context.say(&format!("\nThen run `{} acl enable` again.", context.product.command()));
}
