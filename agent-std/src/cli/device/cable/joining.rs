//! Waits until a board has joined, and says what has become of it.

use std::{
    thread,
    time::{Duration, Instant},
};

use agent_base::{
    model::{DirEntry, PASSING, SERF_HEALTH, WARNING},
    text::one_line,
    url::escape_path,
};
use agent_core::agent::START_KEY;
use agent_embedded::report::BOARD;
use agent_health::{
    registration::UNREGISTERED,
    restarts::{self, Start},
};
use serde_json::Value;

use super::emulated::Emulator;
use crate::cli::{
    client::{Client, ClientError, text},
    context::Context,
    interrupt::Interrupt,
};

/// Time between two looks at the catalog.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a board that has joined may need for its services, and for the first results of their checks.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// What the catalog has about a board.
#[derive(Default)]
struct Seen {
    /// The answer of `/v1/catalog/node`, or null.
    entry: Value,
    checks: Vec<Value>,
}

impl Seen {
    fn read(client: &Client, name: &str) -> Result<Self, ClientError> {
        let entry = client.read(&format!("/v1/catalog/node/{name}"), &[])?;
        Ok(Seen { entry, checks: client.list(&format!("/v1/health/node/{name}"), &[])? })
    }

    fn meta(&self, key: &str) -> &str {
        text(&self.entry["Node"]["Meta"], key)
    }

    /// Whether the servers have ever heard from it.
    fn has_address(&self) -> bool {
        !text(&self.entry["Node"], "Address").is_empty()
    }

    /// The status that the servers give it. A warning means that it answers, but cannot register.
    fn liveness(&self) -> &str {
        self.checks.iter().find(|check| check["CheckID"] == SERF_HEALTH).map_or("", |check| text(check, "Status"))
    }

    /// Whether it is alive, and has registered itself.
    fn has_joined(&self) -> bool {
        let is_alive = self.liveness() == PASSING;
        let has_registered = !self.meta(START_KEY).is_empty() || !self.meta(BOARD).is_empty();
        is_alive && has_registered && self.meta(UNREGISTERED).is_empty()
    }

    fn services(&self) -> Vec<&str> {
        let all = self.entry["Services"].as_object().into_iter().flatten();
        let mut names: Vec<&str> = all.map(|(_, service)| text(service, "Service")).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    fn problems(&self) -> Vec<String> {
        let failing = self.checks.iter().filter(|check| check["Status"] != PASSING);
        let describe = |check: &Value| match check["CheckID"] == SERF_HEALTH {
            true => one_line(text(check, "Output")),
            false => {
                one_line(&format!("{} is {}: {}", text(check, "Name"), text(check, "Status"), text(check, "Output")))
            }
        };
        failing.map(describe).collect()
    }
}

/// Takes back [`Waiter::announce_restart`], for a board that was not flashed.
pub(crate) fn forget_restart(client: &Client, name: &str) {
    let _ = client.delete(&order_path(name), &[]);
}

fn order_path(name: &str) -> String {
    format!("/v1/kv/{}", escape_path(&restarts::order_key(name)))
}

/// Waits for one board.
pub(crate) struct Waiter<'a> {
    client: &'a Client,
    name: &'a str,
    timeout: Duration,
    interrupt: &'a Interrupt,
    /// The start that the board has reported before. The servers need some seconds to notice that a board is off, so
    /// only another start shows that it has joined again.
    old_start: Option<String>,
    /// The last start that the catalog has, also if the board is off.
    last_start: String,
    /// Whether the board is expected to register another start than that.
    must_restart: bool,
}

impl<'a> Waiter<'a> {
    /// Call it before the board starts.
    ///
    /// # Errors
    /// The catalog cannot be read.
    pub fn new(client: &'a Client, name: &'a str, timeout: Duration, interrupt: &'a Interrupt) -> Result<Self, String> {
        let before = Seen::read(client, name).map_err(|error| format!("Error reading the catalog: {error}"))?;
        let last_start = before.meta(START_KEY).to_owned();
        let old_start = Some(last_start.clone()).filter(|start| !start.is_empty() && before.has_joined());
        Ok(Waiter { client, name, timeout, interrupt, old_start, must_restart: !last_start.is_empty(), last_start })
    }

    /// Tells the servers that the next start is planned, because the board cannot know that. Without the right to that key, the
    /// restart only counts as unplanned.
    pub fn announce_restart(&self) {
        let Some(start) = Start::parse(&self.last_start) else { return };
        let path = order_path(self.name);
        let former =
            self.client.find::<Vec<DirEntry>>(&path, &[]).ok().flatten().and_then(|mut keys| keys.pop()?.value);
        let order = restarts::order(&String::from_utf8_lossy(&former.unwrap_or_default().0), start);
        let _ = self.client.put(&path, &[], order);
    }

    /// For a board that does not restart, or that has a new node.
    pub fn accept_present_start(&mut self) {
        self.old_start = None;
        self.must_restart = false;
    }

    /// Returns the text for the user. `advice` is for a board of which nothing is heard.
    ///
    /// # Errors
    /// Why it has not joined.
    pub fn wait(
        &mut self,
        context: &mut Context<'_>,
        emulator: Option<&Emulator>,
        advice: &str,
    ) -> Result<String, String> {
        let (name, deadline) = (self.name, Instant::now() + self.timeout);
        context.complain(&format!("Waiting until {name} has joined"));
        let mut joined_at = None;
        loop {
            self.interrupt.check()?;
            if let Some(emulator) = emulator.filter(|emulator| !emulator.is_running()) {
                return Err(format!("The emulator of {name} has ended:\n\n{}\n", emulator.last_lines()));
            }
            let seen = Seen::read(self.client, name);
            if seen.as_ref().is_ok_and(|seen| !seen.has_joined()) {
                // It was off, and may count from 1 again.
                self.old_start = None;
            }
            match &seen {
                Ok(seen) if seen.has_joined() && self.old_start.as_deref() != Some(seen.meta(START_KEY)) => {
                    // A board that was off is alive by gossip before it has registered again.
                    let is_stale = self.must_restart && seen.meta(START_KEY) == self.last_start;
                    let is_settled = !is_stale && !seen.services().is_empty() && seen.problems().is_empty();
                    if is_settled || joined_at.get_or_insert_with(Instant::now).elapsed() >= SETTLE_TIMEOUT {
                        return Ok(self.report(seen));
                    }
                }
                _ if Instant::now() >= deadline => return Err(self.reason(seen, advice)),
                _ => {}
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn report(&self, seen: &Seen) -> String {
        let (name, address) = (self.name, one_line(text(&seen.entry["Node"], "Address")));
        let agent = self.client.read("/v1/agent/self", &[]).unwrap_or_default();
        let domain = agent["DebugConfig"]["DNSDomain"].as_str().unwrap_or("consul").trim_end_matches('.');
        let mut lines = vec![format!("{name} has joined. Its DNS name is {name}.node.{domain} ({address}).")];
        lines
            .extend(seen.services().iter().map(|service| format!("It offers {}.service.{domain}.", one_line(service))));
        lines.extend(seen.problems().iter().map(|problem| format!("It has a problem: {problem}")));
        lines.join("\n")
    }

    fn reason(&self, seen: Result<Seen, ClientError>, advice: &str) -> String {
        let why = match seen {
            Err(error) => format!("The catalog cannot be read: {error}"),
            // It is in the network, so the advice does not apply.
            Ok(seen) if seen.has_address() && seen.liveness() == WARNING => {
                format!("The servers report: {}", seen.problems().join("; "))
            }
            Ok(seen) if seen.has_address() && seen.liveness() != PASSING => format!("It does not answer. {advice}"),
            Ok(seen) if seen.has_address() => format!("It has not registered a new start. {advice}"),
            Ok(_) => format!("The servers have heard nothing from it. {advice}"),
        };
        format!("{} has not joined within {} s. {why}", self.name, self.timeout.as_secs())
    }
}
