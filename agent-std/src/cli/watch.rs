//! `watch`: prints the current state, or runs a program with it, now and after every change. The agent's `watches` use
//! the same code.

use std::process::Stdio;

use agent_base::{
    os::command_signals::{Signals, forward, stops},
    url::escape_path,
};
use agent_daemon::{
    child,
    watches::{
        follow::{Change, Follower, IndexedJson, Source},
        plan::{Plan, Refusal, View},
    },
};
use bytes::Bytes;
use clap::ArgMatches;
use hyper::Response;
use serde_json::{Map, Value};
use tokio::{io::AsyncWriteExt, process::Command};

use super::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Failure, Outcome},
    flags,
    http_agent::{HttpAgent, index_of, succeeded},
};

pub(super) const SPEC: Spec = Spec {
    path: "watch",
    synopsis: "Watch for changes in {Name}",
    usage: "[options] [child...]",
    about: "Shows a view of the cluster as JSON and exits. With a child process it keeps running: the child is run \
            now and at every change, with the JSON on its standard input and the index in CONSUL_INDEX.\n\n\
            $ {cmd} watch -type=service -service=web ./new-backends",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).args([
                flags::text("key", "string", "The key to watch. Only for type key."),
                flags::text("name", "string", "Name of the events to watch. Only for type event."),
                flags::text(
                    "passingonly",
                    "[true|false]",
                    "Only instances whose checks all pass. Only for type service.",
                ),
                flags::text("prefix", "string", "Prefix of the keys to watch. Only for type keyprefix."),
                flags::text(
                    "service",
                    "string",
                    "The service to watch. For the types service and connect_leaf, and optional for type checks.",
                ),
                flags::switch("shell", "Run the child with the shell in SHELL, or /bin/sh. The default is true."),
                flags::text("state", "string", "The state of checks to watch. Optional for type checks."),
                flags::list(
                    "tag",
                    "value",
                    "Only instances with this tag. For type service. May be given several times.",
                ),
                flags::text(
                    "type",
                    "string",
                    "What to watch: key, keyprefix, services, nodes, service, checks, event, connect_roots or connect_leaf.",
                ),
            ])
        },
        run,
    },
    ours: false,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let kind = flags::value(matches, "type").unwrap_or_default();
    if kind.is_empty() {
        return Err(Failure::Usage("Watch type must be specified".to_owned()));
    }
    let plan = match Plan::read(params(matches)?) {
        Ok(plan) => plan,
        Err(Refusal::Wrong(why)) => return Err(why.into()),
        Err(Refusal::Missing(_)) => return Err(format!("Type {kind} is not supported in the CLI tool").into()),
    };
    let client = Client::connect(context, matches)?;
    // The token of a service may have its certificate, but rarely the right to read the agent.
    let probe = match &plan.view {
        View::ConnectRoots | View::ConnectLeaf(_) => path(&plan.view, &mut Vec::new()),
        _ => "/v1/agent/self".to_owned(),
    };
    let _: Value =
        client.get(&probe, &[]).map_err(|error| format!("Error querying {} agent: {error}", context.product.name()))?;
    let args = flags::values(matches, "args");
    let shell = matches.get_one::<bool>("shell").copied().unwrap_or(true);
    client.run(async |remote| {
        let mut signals = Signals::listen().map_err(|error| error.to_string())?;
        let mut follower = Follower::new(plan, report);
        loop {
            let change = tokio::select! {
                change = follower.next(remote) => change,
                () = signals.stop() => return Ok(()),
            };
            if args.is_empty() {
                context.say(&indented(&change.json));
                return Ok(());
            }
            let command = if shell { child::shell(&args.join(" ")) } else { child::program(&args) };
            if !tell(command, change, &mut signals).await? {
                return Ok(());
            }
        }
    })
}

/// Returns the flags that say what to watch.
fn params(matches: &ArgMatches) -> Result<Map<String, Value>, Failure> {
    let mut params = Map::new();
    for name in ["type", "key", "prefix", "service", "state", "name"] {
        if let Some(value) = flags::value(matches, name).filter(|value| !value.is_empty()) {
            params.insert(name.to_owned(), value.into());
        }
    }
    let tags = flags::values(matches, "tag");
    if !tags.is_empty() {
        params.insert("tag".to_owned(), tags.into());
    }
    if let Some(word) = flags::value(matches, "passingonly").filter(|word| !word.is_empty()) {
        let on = agent_base::text::parse_bool(word).ok_or_else(|| {
            format!("Failed to parse passingonly flag: strconv.ParseBool: parsing {word:?}: invalid syntax")
        })?;
        params.insert("passingonly".to_owned(), on.into());
    }
    if flags::is_on(matches, "stale") {
        params.insert("stale".to_owned(), true.into());
    }
    Ok(params)
}

/// Indents compact JSON as Go does.
fn indented(json: &str) -> String {
    let mut out = String::with_capacity(json.len() * 2);
    let (mut depth, mut in_string, mut escaped) = (0_usize, false, false);
    let line = |out: &mut String, depth: usize| {
        out.push('\n');
        out.extend(std::iter::repeat_n("    ", depth));
    };
    let mut rest = json.chars().peekable();
    while let Some(character) = rest.next() {
        if in_string {
            out.push(character);
            in_string = escaped || character != '"';
            escaped = !escaped && character == '\\';
            continue;
        }
        match character {
            '{' | '[' => {
                out.push(character);
                match rest.next_if(|next| matches!(next, '}' | ']')) {
                    Some(end) => out.push(end),
                    None => {
                        depth += 1;
                        line(&mut out, depth);
                    }
                }
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                line(&mut out, depth);
                out.push(character);
            }
            ',' => {
                out.push(character);
                line(&mut out, depth);
            }
            ':' => out.push_str(": "),
            _ => {
                in_string = character == '"';
                out.push(character);
            }
        }
    }
    out
}

/// Runs the child once. Returns false if a signal has ended the watch.
async fn tell(mut command: Command, change: Change, signals: &mut Signals) -> Result<bool, Failure> {
    signals.listen_for_child().map_err(|error| error.to_string())?;
    command.env("CONSUL_INDEX", change.index.to_string()).stdin(Stdio::piped());
    let mut child =
        command.spawn().map_err(|error| format!("Error starting handler: {}", child::not_started(&command, &error)))?;
    let stdin = child.stdin.take();
    let feed = async {
        if let Some(mut stdin) = stdin {
            // Some programs do not read their input.
            let _ = stdin.write_all((change.json + "\n").as_bytes()).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::pin!(feed);
    let status = loop {
        tokio::select! {
            status = child.wait() => break status,
            signal = signals.next() => {
                forward(&child, signal);
                if stops(signal) {
                    return Ok(false);
                }
            }
            () = &mut feed => {}
        }
    };
    match status {
        Ok(status) if status.success() => Ok(true),
        Ok(status) => Err(format!("Error executing handler: {}", child::ended(status)).into()),
        Err(error) => Err(format!("Error executing handler: {error}").into()),
    }
}

/// Writes an error to standard error, in the format of Consul's log.
fn report(sentence: &str) {
    let now = humantime::format_rfc3339_millis(std::time::SystemTime::now());
    eprintln!("{now} [ERROR] watch.watch: {sentence}");
}

impl Source for HttpAgent {
    async fn ask(&self, plan: &Plan, index: u64) -> Result<IndexedJson, String> {
        let text = index.to_string();
        // Without an index, the answer comes at once.
        let mut query: Vec<(&str, &str)> = if index > 0 { vec![("index", &text)] } else { Vec::new() };
        let path = path(&plan.view, &mut query);
        let answer: Response<Bytes> = self.get(&path, &query).await.map_err(|error| error.to_string())?;
        let index = index_of(&answer);
        if answer.status().as_u16() == 404 && matches!(plan.view, View::Key(_) | View::KeyPrefix(_)) {
            return Ok((index, None));
        }
        let body = succeeded(answer).map_err(|error| error.to_string())?;
        Ok((index, Some(body.into())))
    }
}

/// Returns the path at which the HTTP API has `view`, and adds its parameters to `query`.
fn path<'a>(view: &'a View, query: &mut Vec<(&str, &'a str)>) -> String {
    match view {
        View::Key(key) => format!("/v1/kv/{}", escape_path(key)),
        View::KeyPrefix(prefix) => {
            query.push(("recurse", ""));
            format!("/v1/kv/{}", escape_path(prefix))
        }
        View::Services => "/v1/catalog/services".to_owned(),
        View::Nodes => "/v1/catalog/nodes".to_owned(),
        View::Service { name, tags, passing_only } => {
            query.extend(tags.iter().map(|tag| ("tag", tag.as_str())));
            if *passing_only {
                query.push(("passing", "1"));
            }
            format!("/v1/health/service/{}", escape_path(name))
        }
        View::ChecksOf(service) => format!("/v1/health/checks/{}", escape_path(service)),
        View::ChecksIn(state) => format!("/v1/health/state/{}", escape_path(state)),
        View::Event(name) => {
            if !name.is_empty() {
                query.push(("name", name));
            }
            "/v1/event/list".to_owned()
        }
        View::ConnectRoots => "/v1/agent/connect/ca/roots".to_owned(),
        View::ConnectLeaf(service) => format!("/v1/agent/connect/ca/leaf/{}", escape_path(service)),
    }
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;

    use super::indented;
    use crate::cli::tests::{consul, run_with};

    #[test]
    fn output_is_indented_like_gos() {
        assert_eq!(indented("null"), "null");
        assert_eq!(indented("[]"), "[]");
        let wanted = "{\n    \"a:{\": [\n        1,\n        {}\n    ],\n    \"b\": \"x\\\"],\"\n}";
        assert_eq!(indented(r#"{"a:{":[1,{}],"b":"x\"],"}"#), wanted);
    }

    #[test]
    fn refusals_are_consuls() {
        for (args, why) in [
            (&["-type=bogus"][..], "Unsupported watch type: bogus"),
            (&["-type=key"], "Must specify a single key to watch"),
            (&["-type=service", "-service=web", "-passingonly=maybe"], {
                "Failed to parse passingonly flag: strconv.ParseBool: parsing \"maybe\": invalid syntax"
            }),
            (&["-type=event", "-stale"], "Invalid parameters: [stale]"),
            (&["-type=connect_leaf"], "Must specify a single service to watch"),
            (&["-type=agent_service"], "Type agent_service is not supported in the CLI tool"),
        ] {
            let ran = consul(&[&["watch"], args].concat());
            assert_eq!((ran.code, ran.err), (1, format!("{why}\n")));
        }
        assert!(consul(&["watch"]).err.starts_with("Watch type must be specified\n\nUsage: consul watch "));
        let ran = run_with(Product::Consul, &["watch", "-type=nodes"], &[("CONSUL_HTTP_ADDR", "127.0.0.1:1")], "");
        assert!(ran.err.starts_with("Error querying Consul agent: Get \"http://127.0.0.1:1/v1/agent/self\": dial "));
    }
}
