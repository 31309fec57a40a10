//! `exec`: runs a command on all nodes that allow it.
//!
//! The job is in the KV store below `<prefix>/<session>/`, and an event tells the agents where to find it. There, each
//! agent writes that it has started (`<node>/ack`), the command's output (`<node>/out/<number>`) and its exit code
//! (`<node>/exit`). If there is no output for a while, the agent writes an empty one as a heartbeat. The session holds
//! all these keys. The keys and the event are the same as in Consul.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use agent_base::{go_duration::parse_duration, os::command_signals::Signals, url::escape_path};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::ArgMatches;
use regex::Regex;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Failure, Outcome},
    flags,
    http_agent::{HttpAgent, index_of, succeeded},
    members::first_words,
    session::{Session, TTL},
};

pub(super) const SPEC: Spec = Spec {
    path: "exec",
    synopsis: "Executes a command on {Name} nodes",
    usage: "[options] [-|command...]",
    about: "Runs a command on all nodes, or on those that the filters leave, and shows what it prints there. Only nodes with \
            disable_remote_exec = false take part; by default none does. With '-' the command is a script from standard \
            input.\n\n$ {cmd} exec -service=web uptime",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).args([
                flags::text("node", "string", "Only nodes whose name matches this regular expression."),
                flags::text("prefix", "string", "Prefix in the KV store for the job. The default is _rexec."),
                flags::text("service", "string", "Only nodes with a service whose name matches."),
                flags::switch("shell", "Run the command with a shell. The default is true."),
                flags::text("tag", "string", "Only services with a tag that matches. Needs -service."),
                flags::switch("verbose", "Print details of the progress."),
                flags::text("wait", "duration", "Exit after this long without a response. The default is 2s."),
                flags::text("wait-repl", "duration", {
                    "Time for the job to reach all servers before nodes are notified. The default is 200ms."
                }),
            ])
        },
        run,
    },
    ours: false,
};

/// The command to run, and the nodes to run it on.
struct Job {
    spec: Value,
    prefix: String,
    filters: Vec<(&'static str, String)>,
    wait: Duration,
    replication: Duration,
    verbose: bool,
}

impl Job {
    fn read(context: &mut Context<'_>, matches: &ArgMatches) -> Result<Job, Failure> {
        let span = |name: &str, default: &str| {
            let text = flags::value(matches, name).unwrap_or(default);
            match parse_duration(text) {
                // A negative time expires at once in Consul.
                Ok(span) if span.0 < 0 => Ok(Duration::ZERO),
                Ok(span) => Ok(span.duration()),
                Err(_) => Err(format!("invalid value {text:?} for flag -{name}: parse error")),
            }
        };
        let (wait, replication) = (span("wait", "2s")?, span("wait-repl", "200ms")?);
        let shell = matches.get_one::<bool>("shell").copied().unwrap_or(true);
        let args = flags::values(matches, "args");
        let wait_nanos = u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX);
        let spec = match &args[..] {
            [dash] if dash == "-" => {
                if !shell {
                    return Err("Cannot configure -shell=false when reading from stdin".into());
                }
                let mut script = Vec::new();
                context.input.read_to_end(&mut script).map_err(|error| format!("Failed to read stdin: {error}"))?;
                if script.is_empty() {
                    return Err(nothing());
                }
                json!({"Command": "", "Script": STANDARD.encode(script), "Wait": wait_nanos})
            }
            args if args.iter().all(String::is_empty) => return Err(nothing()),
            args if shell => json!({"Command": args.join(" "), "Script": null, "Wait": wait_nanos}),
            args => json!({"Command": "", "Args": args, "Script": null, "Wait": wait_nanos}),
        };
        let mut filters = Vec::new();
        for name in ["node", "service", "tag"] {
            let pattern = flags::value(matches, name).unwrap_or_default();
            Regex::new(pattern).map_err(|error| {
                let why = first_words(&error);
                format!("Failed to compile {name} filter regexp: error parsing regexp: {why}")
            })?;
            if !pattern.is_empty() {
                filters.push((name, pattern.to_owned()));
            }
        }
        if filters.iter().any(|(name, _)| *name == "tag") && !filters.iter().any(|(name, _)| *name == "service") {
            return Err("Cannot provide tag filter without service filter.".into());
        }
        let prefix = flags::value(matches, "prefix").unwrap_or("_rexec").trim_matches('/').to_owned();
        let prefix = if prefix.is_empty() { "_rexec".to_owned() } else { prefix };
        Ok(Job { spec, prefix, filters, wait, replication, verbose: flags::is_on(matches, "verbose") })
    }
}

fn nothing() -> Failure {
    Failure::Usage("Must specify a command to execute".to_owned())
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let job = Job::read(context, matches)?;
    let client = Client::connect(context, matches)?;
    let itself: Value = client
        .get("/v1/agent/self", &[])
        .map_err(|error| format!("Error querying {} agent: {error}", context.product.name()))?;
    let home = itself["Config"]["Datacenter"].as_str().unwrap_or_default();
    let foreign = flags::value(matches, "datacenter").is_some_and(|given| !given.is_empty() && given != home);
    if foreign && job.verbose {
        context.say("Remote exec in foreign datacenter, using Session TTL");
    }
    client.run(async |remote| {
        let mut signals = Signals::listen().map_err(|error| error.to_string())?;
        let mut definition = json!({"Name": "Remote Exec", "Behavior": "delete", "TTL": TTL});
        if foreign {
            // A session must belong to a node of its datacenter, so we use one of the servers there.
            let node = a_server(remote).await.map_err(|error| format!("Failed to create session: {error}"))?;
            definition["Node"] = node.into();
            definition["Checks"] = json!([]);
        }
        let session = Session::create(remote, definition).await;
        let session = session.map_err(|error| format!("Failed to create session: {error}"))?;
        let folder = format!("{}/{}", job.prefix, session.id());
        let outcome = tokio::select! {
            outcome = carry_out(context, &job, remote, session.id(), &folder) => outcome,
            () = signals.stop() => Err(Failure::Code(1)),
        };
        // Destroy the session first, so that agents cannot write further keys after the others are deleted. If this
        // fails, the session expires by itself.
        let _ = session.destroy().await;
        let path = format!("/v1/kv/{}", escape_path(&folder));
        if let Err(error) = remote.delete(&path, &[("recurse", "")]).await {
            context.complain(&format!("Failed to destroy data: {error}"));
        }
        outcome
    })
}

/// Returns a live server of the datacenter that receives the requests.
async fn a_server(remote: &HttpAgent) -> Result<String, String> {
    let answer = remote.get("/v1/health/service/consul", &[("passing", "1")]).await;
    let body = answer.and_then(succeeded).map_err(|error| error.to_string())?;
    let servers: Value = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    let name = servers[0]["Node"]["Node"].as_str().ok_or("no consul servers found in remote datacenter")?;
    Ok(name.to_owned())
}

async fn carry_out(context: &mut Context<'_>, job: &Job, remote: &HttpAgent, session: &str, folder: &str) -> Outcome {
    let note = |context: &mut Context<'_>, text: String| {
        if job.verbose {
            context.say(&text);
        }
    };
    note(context, format!("Created remote execution session: {session}"));
    let path = format!("/v1/kv/{}", escape_path(&format!("{folder}/job")));
    let written = remote.put(&path, &[("acquire", session)], job.spec.to_string()).await;
    let written = written.map_err(|error| format!("Failed to create job file: {error}"))?;
    if written.trim_ascii() != b"true" {
        return Err("Failed to create job file: failed to acquire key".into());
    }
    note(context, "Uploaded remote execution spec".to_owned());
    tokio::time::sleep(job.replication).await;
    let payload = json!({"Prefix": job.prefix, "Session": session}).to_string();
    let filters: Vec<(&str, &str)> = job.filters.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let fired = remote.put("/v1/event/fire/_rexec", &filters, payload).await;
    let fired = fired.map_err(|error| format!("Failed to fire event: {error}"))?;
    let fired: Value = serde_json::from_slice(&fired).map_err(|error| format!("Failed to fire event: {error}"))?;
    note(context, format!("Fired remote execution event: {}", fired["ID"].as_str().unwrap_or_default()));
    let begun = Instant::now();
    let nodes = results(context, job, remote, folder).await?;
    let done = nodes.values().flatten().count();
    context.say(&format!("{done} / {} node(s) completed / acknowledged", nodes.len()));
    note(context, format!("Completed in {:.2} seconds", begun.elapsed().as_secs_f64()));
    if nodes.values().all(|code| *code == Some(0)) { Ok(()) } else { Err(Failure::Code(2)) }
}

/// Prints the results until there are no new ones for a while. Returns the exit code of each node that has started, or
/// `None` if the node has not finished.
async fn results(
    context: &mut Context<'_>,
    job: &Job,
    remote: &HttpAgent,
    folder: &str,
) -> Result<BTreeMap<String, Option<i64>>, Failure> {
    let failed = |error: ClientError| Failure::Text(format!("Failed to list results: {error}"));
    let (mut index, mut seen) = (0, HashSet::new());
    let mut nodes: BTreeMap<String, Option<i64>> = BTreeMap::new();
    let mut heard = Instant::now();
    loop {
        // Wait longer while some nodes are still running the command.
        let patience = if nodes.values().any(Option::is_none) { job.wait * 2 } else { job.wait };
        let left = (heard + patience).saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(nodes);
        }
        let (index_text, wait) = (index.to_string(), format!("{}ms", left.as_millis().max(1)));
        let query = [("keys", ""), ("index", &index_text), ("wait", &wait)];
        // The server may wait longer than we have asked it to.
        let path = format!("/v1/kv/{}/", escape_path(folder));
        let asked = remote.get(&path, &query);
        let Ok(answer) = tokio::time::timeout(left, asked).await else { continue };
        let answer = answer.map_err(failed)?;
        index = index_of(&answer);
        if answer.status().as_u16() == 404 {
            continue;
        }
        let mut keys: Vec<String> = serde_json::from_slice(&succeeded(answer).map_err(failed)?)
            .map_err(|error| Failure::Text(format!("Failed to list results: {error}")))?;
        // Print the output of a node before its exit code.
        keys.sort_by_key(|key| key.ends_with("/exit"));
        for key in keys {
            let Some(name) = key.strip_prefix(folder).and_then(|rest| rest.strip_prefix('/')) else { continue };
            let Some((node, what)) = name.split_once('/').filter(|_| seen.insert(key.clone())) else { continue };
            heard = Instant::now();
            let arrow = |text: &str| format!("==> {node}: {text}");
            if what == "ack" {
                nodes.entry(node.to_owned()).or_default();
                if job.verbose {
                    context.say(&arrow("acknowledged"));
                }
                continue;
            }
            let value = remote.get(&format!("/v1/kv/{}", escape_path(&key)), &[("raw", "")]).await;
            let value = value.and_then(succeeded).map_err(failed)?;
            let text = String::from_utf8_lossy(&value);
            if what == "exit" {
                let code = text.trim().parse().unwrap_or(-1);
                nodes.insert(node.to_owned(), Some(code));
                context.say(&arrow(&format!("finished with exit code {code}")));
            } else if !what.starts_with("out/") {
                continue;
            } else if text.is_empty() {
                if job.verbose {
                    context.say(&arrow("heartbeat received"));
                }
            } else {
                let lines: Vec<String> = text.split('\n').map(|line| format!("    {node}: {line}")).collect();
                context.say_raw(lines.join("\n").trim_end());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::cli::tests::consul;

    #[test]
    fn refusals_are_consuls() {
        assert!(consul(&["exec"]).err.starts_with("Must specify a command to execute\n\nUsage: consul exec "));
        for (args, why) in [
            (&["-tag=x", "a"][..], "Cannot provide tag filter without service filter."),
            (&["-shell=false", "-"], "Cannot configure -shell=false when reading from stdin"),
            (&["-wait=x", "a"], "invalid value \"x\" for flag -wait: parse error"),
        ] {
            let ran = consul(&[&["exec"], args].concat());
            assert_eq!((ran.code, ran.err), (1, format!("{why}\n")));
        }
        assert!(consul(&["exec", "-node=(", "a"]).err.starts_with("Failed to compile node filter regexp: "));
    }
}
