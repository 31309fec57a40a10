//! Hints that lead on from an error: the nearest name, the missing right, how to start an agent, why there is no
//! leader.
//!
//! They are written to standard error, and only if that is a terminal. So scripts see the same as without them.

use std::time::Duration;

use agent_base::{
    error_kind::{self, ErrorKind},
    product::Product,
};
use agent_config::schema::{FILE, Key, SERVICE, Shape};
use agent_daemon::missing_leader::FoundServers;
use clap::{ArgMatches, Command};
use hyper::Method;

use super::{
    Spec, TAKE_DATA,
    cluster::folder::MANAGEMENT,
    commands,
    context::{Context, Failure},
    flags,
    http_agent::HttpAgent,
    member::Member,
    own_server::{secrets, server::Server},
};

/// A file with a service.
pub const EXAMPLE: &str = r#"{"service": {"name": "web", "port": 8080}}"#;
/// Maximum time for the question which servers are here.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A request that the agent refused or did not answer.
#[derive(Clone)]
pub struct FailedRequest {
    pub(super) remote: HttpAgent,
    pub method: Method,
    pub path: String,
    /// 0 if there was no answer.
    pub status: u16,
    /// The answer, or the reason why there is none.
    pub text: String,
    /// What the text means.
    pub kind: ErrorKind,
}

/// Returns the candidate that `word` was probably meant to be.
pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let distance = |name: &&str| strsim::osa_distance(&word, name);
    let found = candidates.into_iter().min_by_key(distance)?;
    // A third of the letters may be wrong, and at least one.
    (distance(&found) <= (word.chars().count() / 3).max(1)).then_some(found)
}

/// Words that people try in a group of commands, and the commands that answer them.
const MEANT: [(&str, &str, &str); 14] = [
    ("", "health", "status"),
    ("", "init", "setup"),
    ("", "install", "setup"),
    ("", "nodes", "catalog nodes"),
    ("", "overview", "status"),
    ("", "ps", "status"),
    ("", "start", "setup"),
    ("", "top", "status"),
    ("device", "create", "setup"),
    ("device", "delete", "remove"),
    ("device", "edit", "set"),
    ("device", "view", "show"),
    ("device", "reboot", "restart"),
    ("device", "reset", "restart"),
];

/// Returns a hint for an unknown command. `args` are all arguments, and `group` is the group of commands before the
/// unknown word.
pub fn unknown_command(product: Product, group: &str, word: &str) -> Option<String> {
    let shown = commands().iter().filter(|spec| product == Product::Lictor || !spec.ours);
    let names = shown.filter_map(|spec| match spec.path.rsplit_once(' ') {
        Some((parent, name)) => (parent == group).then_some(name),
        None => group.is_empty().then_some(spec.path),
    });
    let meant =
        MEANT.iter().find(|(within, tried, _)| *within == group && product == Product::Lictor && *tried == word);
    let name = meant.map(|(.., name)| *name).or_else(|| nearest(word, names))?;
    let space = if group.is_empty() { "" } else { " " };
    Some(format!("there is no command {group}{space}{word}. Did you mean {} {group}{space}{name}?", product.command()))
}

/// Returns a hint for an unknown flag.
pub fn unknown_flag(command: &Command, flag: &str) -> Option<String> {
    if (command.get_name(), flag) == ("add", "board") {
        return Some("`device setup` adds a board. This command is for sleeping devices".to_owned());
    }
    let name = nearest(flag, command.get_arguments().filter_map(clap::Arg::get_long))?;
    Some(format!("did you mean -{name}?"))
}

/// Returns a hint if one of the arguments is a flag of a command that takes data. It does not show the flag's value.
pub fn late_flag(spec: &Spec, matches: &ArgMatches) -> Option<String> {
    if !TAKE_DATA.contains(&spec.path) {
        return None;
    }
    let command = spec.command();
    let args = flags::values(matches, "args");
    let name = args
        .iter()
        .filter_map(|arg| arg.strip_prefix('-')?.trim_start_matches('-').split('=').next())
        .find(|name| command.get_arguments().any(|flag| flag.get_long() == Some(name)))?;
    Some(format!("-{name} was taken as an argument. `{}` needs its flags before all arguments", spec.path))
}

/// Returns a hint for a command that has failed.
pub fn after(context: &Context<'_>, spec: &Spec, failure: &Failure) -> Option<String> {
    if let Failure::Text(text) | Failure::Usage(text) = failure {
        if let Some(hint) = unknown_keys(text) {
            return Some(hint);
        }
        if spec.path == "agent" && ErrorKind::of(text) == ErrorKind::NoDataDir {
            let command = context.product.command();
            return Some(format!(
                "set the agent's data directory with -data-dir=DIR, or start `{command} agent -dev` to try things \
                 without one"
            ));
        }
    }
    let failed = context.terminal.failed.lock().ok()?.take()?;
    let command = context.product.command();
    let is_explained =
        failed.kind == ErrorKind::NotListening || (failed.kind == ErrorKind::Denied && failed.remote.token.is_none());
    if let Some(server) = Server::of_user(context).filter(|server| is_explained && !server.answers()) {
        return Some(format!(
            "your own server does not answer: `{} setup` starts it, or says why not",
            server.command(context)
        ));
    }
    let sent_own_token = |server: &Server| failed.remote.token == secrets::current(server, MANAGEMENT);
    if let Some(server) = Server::of_user(context).filter(sent_own_token)
        && failed.kind == ErrorKind::UnknownToken
    {
        let command = server.command(context);
        return Some(format!(
            "your server may have lost its data: `{command} setup` finds out, and says how to restore it"
        ));
    }
    match failed.kind {
        ErrorKind::NotListening if failed.status == 0 && context.product == Product::Lictor => Some(format!(
            "is an agent running there? `sudo {command} setup` makes this machine a server, and `{command} agent -dev` \
             starts one to try things. -http-addr or CONSUL_HTTP_ADDR sets the address of another one"
        )),
        ErrorKind::NotListening if failed.status == 0 => Some(format!(
            "is an agent running there? `{command} agent -dev` starts one to try things. -http-addr or \
                 CONSUL_HTTP_ADDR sets the address of another one"
        )),
        ErrorKind::UnknownToken => {
            let mut hint = "the cluster does not know this token: see -token and CONSUL_HTTP_TOKEN".to_owned();
            if context.product == Product::Lictor {
                hint += &format!(". A new cluster knows its tokens after `{command} acl enable`");
                hint += &format!(", and `{command} status` lists the servers that it is waiting for");
            }
            Some(hint)
        }
        ErrorKind::Bootstrapped => Some(
            "the first token exists already. If it is lost, write the number of the reset index to the file \
             acl-bootstrap-reset in the leader's data directory, and repeat this command"
                .to_owned(),
        ),
        ErrorKind::Denied => {
            let said = error_kind::missing_right(&failed.text).map(str::to_owned);
            let right = said.or_else(|| missing_right(&failed.method, &failed.path))?;
            let token = if failed.remote.token.is_some() { "the token lacks" } else { "this needs a token with" };
            Some(format!("{token} the permission {right}: see -token and CONSUL_HTTP_TOKEN"))
        }
        ErrorKind::AclsOff if context.product == Product::Lictor => {
            Some(format!("the cluster does not check tokens yet: `{command} acl enable` enables ACLs, step by step"))
        }
        ErrorKind::MeshOff => Some(format!(
            "the service mesh is off: set `connect {{ enabled = true }}` on all servers, and restart them. If \
                 they have it, `{command} status` shows the setting that disables it"
        )),
        ErrorKind::DuplicateIntention => {
            Some("-replace overwrites it. Use the names exactly as they are shown".to_owned())
        }
        ErrorKind::NoLeader => Some(missing_leader(&failed.remote)),
        ErrorKind::NoServers => {
            Some("this client agent has found no server: check its retry_join, and port 8301 of the servers".to_owned())
        }
        _ => None,
    }
}

/// Prevents the hint of [`after`] for a request whose failure the command explains itself.
pub fn forget_failed_request(context: &Context<'_>) {
    agent_base::sync::lock(&context.terminal.failed).take();
}

/// Returns the right that a refused request needs, in the words of ACL rules. Servers only say that some right is
/// missing.
fn missing_right(method: &Method, path: &str) -> Option<String> {
    let access = if *method == Method::GET { "read" } else { "write" };
    let mut parts = path.trim_start_matches("/v1/").splitn(3, '/');
    let (kind, action, rest) = (parts.next()?, parts.next().unwrap_or(""), parts.next().unwrap_or(""));
    let whole = |name: &str| agent_base::url::unescape(name, false).unwrap_or_else(|_| name.to_owned());
    let on = |right: &str, name: &str| match name {
        "" => format!("{right}:{access}"),
        name => format!("{right}:{access} on {}", whole(name)),
    };
    Some(match (kind, action) {
        ("kv", _) => on("key", path.trim_start_matches("/v1/kv/")),
        ("acl", _) => format!("acl:{access}"),
        // An archive contains the secrets of all tokens.
        ("snapshot", _) if access == "read" => "acl:write or snapshot:read".to_owned(),
        ("snapshot", _) => "acl:write".to_owned(),
        ("operator", "keyring") => format!("keyring:{access}"),
        ("operator", _) | ("agent", "force-leave") => format!("operator:{access}"),
        ("event", "fire") => on("event", rest),
        ("session", _) => format!("session:{access}"),
        ("query", _) => format!("query:{access}"),
        ("connect", "ca") => "operator:write".to_owned(),
        ("connect", "intentions") if rest == "check" => "service:read on the destination".to_owned(),
        ("connect", "intentions") if access == "read" => "intentions:read on the service".to_owned(),
        ("connect", "intentions") => "intentions:write on the destination".to_owned(),
        ("agent", "service") => format!("service:{access}"),
        ("agent", "maintenance") => format!("node:{access}"),
        ("agent", _) => format!("agent:{access}"),
        _ => return None,
    })
}

/// Says how many servers the cluster has, and what to check. Asks the agent, which knows that without a leader.
fn missing_leader(remote: &HttpAgent) -> String {
    let members = async {
        let answer = tokio::time::timeout(TIMEOUT, remote.get("/v1/agent/members", &[])).await.ok()?.ok()?;
        serde_json::from_slice::<Vec<Member>>(answer.body()).ok()
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let members = runtime.ok().and_then(|runtime| runtime.block_on(members)).unwrap_or_default();
    match found_servers(&members) {
        Some(found) => found.to_string(),
        None => "check retry_join on every server, and that they reach each other at port 8301".to_owned(),
    }
}

/// Returns the servers among `members`, or `None` if the token may not see them.
fn found_servers(members: &[Member]) -> Option<FoundServers> {
    let servers: Vec<&Member> = members.iter().filter(|member| member.is_server()).collect();
    let names = |is_wanted: fn(&Member) -> bool| -> Vec<String> {
        servers.iter().filter(|member| is_wanted(member)).map(|member| member.name.clone()).collect()
    };
    let alive = names(Member::is_alive);
    let failed = names(Member::has_failed);
    // Servers have this tag until they belong to a cluster.
    let expect = servers.iter().filter_map(|member| member.tags.get("expect")?.parse().ok()).max();
    let expected = expect.unwrap_or(alive.len() + failed.len());
    Some(FoundServers { expected, port: servers.first()?.port, alive, failed })
}

/// Returns the names that unknown configuration keys in an error were probably meant to be.
fn unknown_keys(text: &str) -> Option<String> {
    let paths = error_kind::invalid_keys(text);
    if let Some(key) = paths.clone().find(|path| SERVICE.iter().any(|key| key.name == *path)) {
        return Some(format!("{key} belongs to a service. Write it as in {EXAMPLE}"));
    }
    let found: Vec<String> = paths.filter_map(nearest_key).collect();
    (!found.is_empty()).then(|| format!("did you mean {}?", found.join(", ")))
}

/// Returns the nearest known key for the last part of a path such as `service.check[0].intervall`.
fn nearest_key(path: &str) -> Option<String> {
    let mut keys: &[Key] = FILE;
    let mut parts = path.split('.').peekable();
    while let Some(part) = parts.next() {
        let name = part.split('[').next().unwrap_or(part);
        if parts.peek().is_none() {
            let near = nearest(name, keys.iter().map(|key| key.name))?;
            let (before, _) = path.rsplit_once('.').map_or(("", ""), |(before, last)| (before, last));
            return Some(if before.is_empty() { near.to_owned() } else { format!("{before}.{near}") });
        }
        let known = keys.iter().find(|key| key.name.eq_ignore_ascii_case(name))?;
        let shape = if let Shape::List(one) = known.shape { *one } else { known.shape };
        let (Shape::Block(below) | Shape::Blocks(below)) = shape else { return None };
        keys = below;
    }
    None
}

/// Returns the command whose help `help NAME` asks for. Consul has no command `help`.
pub fn of_help(product: Product, args: &[String]) -> Option<&'static Spec> {
    let [help, rest @ ..] = args else { return None };
    let name = rest.iter().filter(|arg| !arg.starts_with('-')).cloned().collect::<Vec<_>>().join(" ");
    (product == Product::Lictor && help == "help").then(|| super::find(&name)).flatten()
}

#[cfg(test)]
mod tests;
