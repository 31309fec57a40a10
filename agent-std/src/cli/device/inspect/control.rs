//! `device identify`, and the request to a board that it shares with `device restart` and `device logs`.

use std::{
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use agent_base::{
    feature::Feature,
    model::{BoardReply, MAX_IDENTIFY_SECS, MAX_REQUEST_WAIT_SECS},
};
use clap::ArgMatches;
use hyper::Method;
use serde_json::Value;

use crate::cli::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Failure, Outcome, single},
    flags,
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

/// A board, and the agent through which it is reached.
pub(crate) struct Target {
    pub client: Client,
    pub name: String,
}

impl Target {
    pub fn of(context: &Context<'_>, matches: &ArgMatches) -> Result<Self, Failure> {
        let name = single(&flags::values(matches, "args"), "Missing NAME argument")?;
        Ok(Target::new(Client::for_cluster(context, matches)?, name))
    }

    pub fn new(client: Client, name: String) -> Self {
        Target { client: client.with_timeout(REQUEST_TIMEOUT), name }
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
