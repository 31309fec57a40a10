//! `device restart`: restarts one board, or several in groups.

use std::{
    collections::BTreeMap,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use agent_base::text::one_line;
use agent_core::agent::START_KEY;
use agent_embedded::update::{Status, UPDATE};
use agent_rollout::{Board, Boards, Goal, Plan};
use clap::ArgMatches;
use hyper::Method;
use serde_json::Value;

use super::selection::{self, Selection};
use crate::cli::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Outcome},
    device::{
        inspect::control::{Target, explain},
        ota::{fleet, stages},
        record::access::Access,
    },
    flags,
    health::Snapshot,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device restart",
    synopsis: "Restarts boards",
    usage: "[options] NAME... | -site=NAME | -where=KEY=VALUE | -all",
    about: "Restarts a board, and waits until it has registered its new start. The restart is planned, so it counts \
            neither as a crash nor as a problem. If the board does not answer within 20 seconds, the request is \
            dropped, and is never carried out later. For a remote board, the command repeats it until the next \
            connection, for up to 5 minutes. The token needs on_call:write or operator:write, and node:read for the board.\n\n\
            Several boards go in groups, as in `{cmd} device update`. If one does not come back, or is worse than before, no \
            further group follows.\n\n\
            $ {cmd} device restart oven\n\
            $ {cmd} device restart -site=acme",
    kind: CommandKind::Leaf {
        flags: |command| {
            let timeout = flags::text("timeout", "duration", "How long to wait for the new start. The default is 2m.");
            let stages = stages::flags("How long to wait after a group before its health counts. The default is 10s.");
            let stages = stages.map(|flag| if flag.get_id() == "dry-run" { flag } else { flags::advanced(flag) });
            flags::http_and_cluster(command)
                .args(selection::flags())
                .args(selection::more_flags())
                .arg(timeout)
                .args(stages)
        },
        run,
    },
    ours: true,
};

/// Time between two looks at the catalog.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a board may be worse than before, as in a rollout. Checks begin as critical when a board starts.
const SETTLE: Duration = Duration::from_secs(60);

/// Why a board is not done.
enum Miss {
    /// It has not restarted.
    LeftOut(String),
    /// It has not come back as it was, or that is unknown.
    Failed(String),
}

/// A board that has accepted the request.
struct Restarting<'a> {
    target: &'a Target,
    /// The numbers of starts that are not the new one.
    old: [String; 2],
}

/// A restart of several boards.
struct Fleet<'a> {
    client: &'a Client,
    datacenter: Option<&'a str>,
    plan: Plan,
    timeout: Duration,
    /// How the boards were before, by their names in lower case.
    before: Boards,
    restarted: Vec<&'a String>,
    misses: BTreeMap<&'a String, Miss>,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let timeout = flags::duration(matches, "timeout", "2m")?;
    let selection = Selection::read(matches, false)?;
    let has_stages = stages::NAMES.iter().any(|flag| flags::is_given(matches, flag));
    if let Some(name) = selection.single().filter(|_| !has_stages) {
        return restart_one(context, &Target::new(Client::for_cluster(context, matches)?, name.clone()), timeout);
    }
    let plan = stages::plan(matches, Goal::Settings, "10s")?;
    let (access, datacenter) = (Access::optional(context, matches)?, flags::value(matches, "datacenter"));
    let names = selection.resolve(context, &access, datacenter)?;
    stages::overruled(matches, &plan.limits, names.len()).iter().for_each(|line| context.complain(line));
    let mut fleet = Fleet {
        client: &access.client,
        datacenter,
        plan,
        timeout,
        before: read_boards(context, &access.client, datacenter)?,
        restarted: Vec::new(),
        misses: BTreeMap::new(),
    };
    let waiting = fleet.leave_out_absent(&names);
    if flags::is_on(matches, "dry-run") {
        fleet.preview(context, &waiting);
        return Ok(());
    }
    fleet.restart(context, &waiting)?;
    fleet.report(context, &names)
}

fn restart_one(context: &mut Context<'_>, target: &Target, timeout: Duration) -> Outcome {
    let restarting = target.patiently(context, || request(target)).map_err(Miss::into_text)?;
    context.say(&format!("{} is restarting", target.name));
    let (time, reason) = restarting.wait(timeout).map_err(Miss::into_text)?;
    report_start(context, &target.name, time, &reason);
    Ok(())
}

fn request(target: &Target) -> Result<Restarting<'_>, Miss> {
    let (name, failed) = (&target.name, |error| format!("Error restarting the board: {}", explain(&error)));
    let before = target.node().map_err(|error| Miss::LeftOut(failed(error)))?;
    if before.is_null() {
        return Err(Miss::LeftOut(no_node(name)));
    }
    let reply = target.ask(Method::PUT, "restart", &[]).map_err(|error| match error {
        ClientError::Transport { .. } | ClientError::Timeout(_) => {
            Miss::Failed(format!("{}. It is unknown whether {name} restarts", failed(error)))
        }
        // The board may have got the request.
        ClientError::Status { status: 502, .. } => Miss::Failed(failed(error)),
        // Firmware in C refuses it then.
        ClientError::Status { status: 409, .. } if is_on_trial(&before) => Miss::LeftOut(format!(
            "{name} is on trial, and a restart would roll it back. Let `device update` end first"
        )),
        error => Miss::LeftOut(failed(error)),
    })?;
    // The catalog may not have had the current start yet.
    Ok(Restarting { target, old: [split(&reply.start).0, start_of(&before).0].map(str::to_owned) })
}

fn is_on_trial(node: &Value) -> bool {
    node["Meta"][UPDATE].as_str().is_some_and(|status| Status::parse(status).is_trial())
}

impl Restarting<'_> {
    /// Returns the time until the new start, and the reason that the board gives for it.
    fn wait(&self, timeout: Duration) -> Result<(Duration, String), Miss> {
        let (began, mut last_error) = (Instant::now(), String::new());
        while began.elapsed() < timeout {
            sleep(POLL_INTERVAL);
            let node = self.target.node();
            last_error = node.as_ref().err().map_or(String::new(), |error| format!(". The last error was: {error}"));
            let Ok(node) = node else { continue };
            let (count, reason) = start_of(&node);
            if !count.is_empty() && self.old.iter().all(|old| old != count) {
                return Ok((began.elapsed(), reason.to_owned()));
            }
        }
        let (name, secs) = (&self.target.name, timeout.as_secs());
        Err(Miss::Failed(format!(
            "{name} has accepted the restart, but has not registered a new start within {secs} s{last_error}"
        )))
    }
}

impl<'a> Fleet<'a> {
    /// Returns the boards that answer, the healthy ones first.
    fn leave_out_absent(&mut self, names: &'a [String]) -> Vec<&'a String> {
        let mut waiting = Vec::new();
        for name in names {
            match self.before.get(&name.to_ascii_lowercase()) {
                Some(board) if board.is_member => waiting.push((board.severity(), name)),
                Some(_) => drop(self.misses.insert(name, Miss::LeftOut("it does not answer".to_owned()))),
                None => drop(self.misses.insert(name, Miss::LeftOut(no_node(name)))),
            }
        }
        waiting.sort_by_key(|(severity, _)| *severity);
        waiting.into_iter().map(|(_, name)| name).collect()
    }

    fn preview(self, context: &mut Context<'_>, waiting: &[&String]) {
        for (number, group) in (1..).zip(self.plan.limits.groups(waiting)) {
            context.say(&format!("Group {number}: {}", Vec::from_iter(group.iter().map(|it| it.as_str())).join(", ")));
        }
        let total = waiting.len() + self.misses.len();
        for (name, miss) in self.misses {
            context.say(&format!("{name}: {}", miss.into_text()));
        }
        context.say(&format!("Dry run: {} of {total} boards would restart", waiting.len()));
    }

    fn restart(&mut self, context: &mut Context<'_>, mut waiting: &[&'a String]) -> Result<(), String> {
        let limits = self.plan.limits;
        let (mut size, most) = (limits.canary, limits.most.of(waiting.len()).max(limits.canary));
        let mut number = 0;
        while !waiting.is_empty() && !self.is_stopped() {
            let (group, rest) = waiting.split_at(size.min(waiting.len()));
            number += 1;
            context.say(&format!("Group {number}: {} of {} waiting boards", group.len(), waiting.len()));
            waiting = rest;
            // A board that was left out is no canary.
            if self.restart_group(context, group) > 0 {
                sleep(limits.watch + if waiting.is_empty() { Duration::ZERO } else { limits.pause });
                self.check_health(context)?;
                size = size.saturating_mul(2).min(most);
            }
        }
        Ok(())
    }

    /// Restarts boards at the same time. Returns how many are back.
    fn restart_group(&mut self, context: &mut Context<'_>, group: &[&'a String]) -> usize {
        let (client, timeout, before) = (self.client, self.timeout, self.restarted.len());
        thread::scope(|scope| {
            let start = |name: &&String| {
                let target = Target::new(client.clone(), (*name).clone());
                scope.spawn(move || request(&target)?.wait(timeout))
            };
            let running: Vec<_> = group.iter().map(start).collect();
            for (name, thread) in group.iter().zip(running) {
                match thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                    Ok((time, reason)) => {
                        report_start(context, name, time, &reason);
                        self.restarted.push(name);
                    }
                    Err(miss) => self.note(context, name, miss),
                }
            }
        });
        self.restarted.len() - before
    }

    /// Waits until no board that has restarted is worse than before. One that stays so has failed.
    fn check_health(&mut self, context: &mut Context<'_>) -> Result<(), String> {
        let (began, gone) = (Instant::now(), Board::default());
        loop {
            let boards = read_boards(context, self.client, self.datacenter)?;
            let judge = |name: &&'a String| {
                let key = name.to_ascii_lowercase();
                Some((*name, boards.get(&key).unwrap_or(&gone).worse_than(&self.before[&key], &self.plan.ignored)?))
            };
            let worse: Vec<_> = self.restarted.iter().filter_map(judge).collect();
            if worse.is_empty() || began.elapsed() > SETTLE {
                for (name, why) in worse {
                    self.restarted.retain(|other| *other != name);
                    self.note(context, name, Miss::Failed(format!("it has restarted, but {why}")));
                }
                return Ok(());
            }
            sleep(4 * POLL_INTERVAL);
        }
    }

    fn note(&mut self, context: &mut Context<'_>, name: &'a String, miss: Miss) {
        match &miss {
            Miss::LeftOut(_) => context.say(&format!("{name}: skipped")),
            Miss::Failed(why) => context.say(&format!("{name}: failed: {why}")),
        }
        self.misses.insert(name, miss);
    }

    fn failures(&self) -> usize {
        self.misses.values().filter(|miss| matches!(miss, Miss::Failed(_))).count()
    }

    fn is_stopped(&self) -> bool {
        self.failures() > self.plan.limits.tolerate
    }

    fn report(mut self, context: &mut Context<'_>, names: &[String]) -> Outcome {
        let (done, failed, total) = (self.restarted.len(), self.failures(), names.len());
        if done == total {
            context.say(&format!("All boards have restarted: {done} of {total}"));
            return Ok(());
        }
        let start = if self.is_stopped() { "The restart has stopped. " } else { "" };
        for name in names.iter().filter(|name| !self.restarted.contains(name)) {
            let why = self.misses.remove(name).map(Miss::into_text);
            context.complain(&format!(
                "{name}: {}",
                why.as_deref().unwrap_or("it was not asked, because others have failed")
            ));
        }
        let left_out = total - done - failed;
        Err(format!("{start}{done} of {total} boards have restarted; failed: {failed}, left out: {left_out}").into())
    }
}

impl Miss {
    fn into_text(self) -> String {
        let (Miss::LeftOut(why) | Miss::Failed(why)) = self;
        why
    }
}

/// Returns how all nodes are, by their names in lower case.
fn read_boards(context: &mut Context<'_>, client: &Client, datacenter: Option<&str>) -> Result<Boards, String> {
    let snapshot =
        Snapshot::read(context, client, datacenter).map_err(|error| format!("Error reading the catalog: {error}"))?;
    fleet::check_rights(&snapshot)?;
    let nodes = snapshot.nodes.iter();
    Ok(nodes
        .map(|node| (node.node.to_ascii_lowercase(), fleet::board(node, snapshot.findings_of(&node.node))))
        .collect())
}

fn report_start(context: &mut Context<'_>, name: &str, time: Duration, reason: &str) {
    context.say(&format!("{name} has restarted, and is back after {} s", time.as_secs().max(1)));
    if reason != "requested" {
        let reason = if reason.is_empty() { "no reason".to_owned() } else { format!("{:?}", one_line(reason)) };
        context.complain(&format!("Warning: it reports {reason} for this start, instead of \"requested\""));
    }
}

fn no_node(name: &str) -> String {
    format!("There is no node {name}, or the token lacks node:read for it")
}

/// Returns the number and the reason of a node's start.
fn start_of(node: &Value) -> (&str, &str) {
    split(node["Meta"][START_KEY].as_str().unwrap_or_default())
}

fn split(start: &str) -> (&str, &str) {
    start.split_once(' ').unwrap_or((start, ""))
}
