//! `device restart` and `device identify`, and the request to a board that they share with `device logs`.

use std::{
    sync::mpsc::{self, RecvTimeoutError},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use agent_base::{
    feature::Feature,
    model::{BoardReply, MAX_IDENTIFY_SECS, MAX_REQUEST_WAIT_SECS},
    text::one_line,
};
use agent_core::agent::START_KEY;
use clap::ArgMatches;
use hyper::Method;
use serde_json::Value;

use crate::cli::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Failure, Outcome, single},
    flags,
};

pub(crate) const RESTART: Spec = Spec {
    path: "device restart",
    synopsis: "Restarts a board",
    usage: "[options] NAME",
    about: "Restarts a board, and waits until it has registered its new start. The restart is planned, so it counts \
            neither as a crash nor as a problem. If the board does not answer within 20 seconds, the request is \
            dropped, and is never carried out later. For a remote board, the command repeats it until the next \
            connection, for up to 5 minutes. The token needs on_call:write or operator:write, and node:read for the board.\n\n\
            $ {cmd} device restart oven",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_cluster(command).arg(flags::text(
                "timeout",
                "duration",
                "How long to wait for the new start. The default is 2m.",
            ))
        },
        run: restart,
    },
    ours: true,
};

pub(crate) const IDENTIFY: Spec = Spec {
    path: "device identify",
    synopsis: "Blinks the LED of a board",
    usage: "[options] NAME",
    about: "Makes the LED of a board flash three times a second, so that you can find it. A later request replaces an \
            earlier one. The token needs on_call:write or operator:write.\n\n\
            $ {cmd} device identify -duration=5m oven",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_cluster(command).arg(flags::text(
                "duration",
                "duration",
                "How long it blinks, from 1s to 1h. The default is 30s.",
            ))
        },
        run: identify,
    },
    ours: true,
};

/// Timeout of a request. An election may come before the leader's wait for the board.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Time after which the user is told why a request takes so long. Only a remote board's is repeated.
const NOTICE_AFTER: Duration = Duration::from_secs(22);
/// Time between two looks at the catalog for the new start.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A board, and the agent through which it is reached.
pub(crate) struct Target {
    pub client: Client,
    pub name: String,
}

impl Target {
    pub fn of(context: &Context<'_>, matches: &ArgMatches) -> Result<Self, Failure> {
        let name = single(&flags::values(matches, "args"), "Missing NAME argument")?;
        let client = Client::for_cluster(context, matches)?;
        Ok(Target { client: client.with_timeout(REQUEST_TIMEOUT), name })
    }

    /// Sends a request, and returns the board's answer. It is repeated for as long as the agent says that it was dropped, and
    /// that the board may still connect.
    pub fn ask(&self, method: Method, action: &str, query: &[(&str, &str)]) -> Result<BoardReply, ClientError> {
        let path = format!("/v1/operator/board/{action}/{}", self.name);
        let began = Instant::now();
        loop {
            let waited = began.elapsed().as_secs();
            let text = waited.to_string();
            let query = [query, &[("waited", text.as_str())]].concat();
            match self.client.ask(method.clone(), &path, &query, "") {
                Err(ClientError::Status { status: 202, .. }) if waited < MAX_REQUEST_WAIT_SECS => {}
                answer => return Ok(serde_json::from_slice(&answer?)?),
            }
        }
    }

    /// Runs `requests`, and says what they wait for if that takes long.
    pub fn patiently<T: Send>(&self, context: &mut Context<'_>, requests: impl FnOnce() -> T + Send) -> T {
        let (is_running, ended) = mpsc::channel::<()>();
        thread::scope(|scope| {
            let running = scope.spawn(move || {
                let _is_running = is_running;
                requests()
            });
            if ended.recv_timeout(NOTICE_AFTER) == Err(RecvTimeoutError::Timeout) {
                let minutes = MAX_REQUEST_WAIT_SECS / 60;
                context.complain(&format!(
                    "Waiting for a slow link or the next connection of {}, at most {minutes} minutes",
                    self.name
                ));
            }
            running.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Returns the board's node in the catalog, or null.
    pub fn node(&self) -> Result<Value, ClientError> {
        self.client.get::<Value>(&format!("/v1/catalog/node/{}", self.name), &[]).map(|found| found["Node"].clone())
    }
}

/// Returns the cause of a failed request.
pub(crate) fn explain(error: &ClientError) -> String {
    let Feature { name, since, .. } = Feature::BOARD_REQUESTS;
    match error {
        ClientError::Status { status: 404, .. } => {
            format!(
                "this agent does not support {name}: it needs Lictor {since} or later. Select another with -http-addr"
            )
        }
        ClientError::Status { status: 400 | 409 | 429 | 502 | 504, body } => body.trim().to_owned(),
        _ => error.to_string(),
    }
}

fn restart(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let timeout = flags::duration(matches, "timeout", "2m")?;
    let target = Target::of(context, matches)?;
    let (name, failed) = (&target.name, |error| format!("Error restarting the board: {}", explain(&error)));
    let before = target.node().map_err(failed)?;
    if before.is_null() {
        return Err(format!("There is no node {name}, or the token lacks node:read for it").into());
    }
    let reply = target.patiently(context, || target.ask(Method::PUT, "restart", &[])).map_err(|error| match error {
        ClientError::Transport { .. } | ClientError::Timeout(_) => {
            format!("{}. It is unknown whether {name} restarts", failed(error))
        }
        error => failed(error),
    })?;
    // The catalog may not have had the current start yet.
    let old = [split(&reply.start).0, start_of(&before).0];
    let (began, mut last_error) = (Instant::now(), String::new());
    context.say(&format!("{name} is restarting"));
    while began.elapsed() < timeout {
        sleep(POLL_INTERVAL);
        let node = target.node();
        last_error = node.as_ref().err().map_or(String::new(), |error| format!(". The last error was: {error}"));
        let Ok(node) = node else { continue };
        let (count, reason) = start_of(&node);
        if !count.is_empty() && !old.contains(&count) {
            context.say(&format!("{name} has restarted, and is back after {} s", began.elapsed().as_secs().max(1)));
            if reason != "requested" {
                let reason = if reason.is_empty() { "no reason".to_owned() } else { format!("{:?}", one_line(reason)) };
                context.complain(&format!("Warning: it reports {reason} for this start, instead of \"requested\""));
            }
            return Ok(());
        }
    }
    let secs = timeout.as_secs();
    Err(format!("{name} has accepted the restart, but has not registered a new start within {secs} s{last_error}")
        .into())
}

fn identify(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let secs = flags::duration(matches, "duration", "30s")?.as_secs();
    if secs > MAX_IDENTIFY_SECS.into() {
        return Err("-duration must be at most 1h".into());
    }
    let target = Target::of(context, matches)?;
    let asked = target.patiently(context, || target.ask(Method::PUT, "identify", &[("duration", &format!("{secs}s"))]));
    asked.map_err(|error| format!("Error identifying the board: {}", explain(&error)))?;
    context.say(&format!("The LED of {} flashes three times a second, for {secs} s", target.name));
    Ok(())
}

/// Returns the number and the reason of a node's start.
fn start_of(node: &Value) -> (&str, &str) {
    split(node["Meta"][START_KEY].as_str().unwrap_or_default())
}

fn split(start: &str) -> (&str, &str) {
    start.split_once(' ').unwrap_or((start, ""))
}
