//! Tests the real command line against a real client agent of three servers, before and after their leader is killed.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::KEY;
use crate::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT, START_TIMEOUT, Status},
    dns::{self, Record},
    http::{list, text},
    ports::Network,
    process::Process,
    subject::Program,
    wait,
};

/// Everything that operators and applications do works, even after the leader has died. A lock that was held before
/// is still held.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn works_through_a_leaders_death(kind: Program) -> Result<()> {
    let network = Network::free()?;
    let settings = json!({ "encrypt": KEY });
    let mut servers = Vec::new();
    for host in 1..=3 {
        servers.push(Agent::start(network, host, kind, Role::Server(3), &settings)?);
    }
    for server in &mut servers {
        server.ready()?;
    }
    let mut client = Agent::start(network, 4, Program::Consul, Role::Client(3), &settings)?;
    client.ready()?;
    let folder = tempfile::tempdir()?;
    let cli = Cli { program: Program::Consul, agent: &client, folder: folder.path() };
    for agent in servers.iter().chain([&client]) {
        wait::until("everybody's health", SETTLE_TIMEOUT, || client.shows_check(&agent.name, "serfHealth", "passing"))?;
    }
    let service =
        json!({ "Name": "web", "Port": 8080, "Check": { "CheckID": "web-up", "TTL": "600s", "Status": "passing" } });
    client.http.put("/v1/agent/service/register", &service.to_string())?;

    let held = Held::take(&client)?;
    let watch = cli.watch("watched")?;
    client.http.put("/v1/kv/watched", "one")?;
    seen(&watch, "b25l")?;
    cli.everything("before", &servers)?;

    let leader = super::rpc::leader(&servers)?;
    let mut killed = servers.remove(leader);
    killed.kill()?;
    wait::until("a write after the leader's death", START_TIMEOUT, || client.http.put("/v1/kv/after", "x").map(drop))?;
    wait::until("the dead leader's state", SETTLE_TIMEOUT, || client.sees(&killed.name, Status::Failed))?;
    held.lasts(&client)?;
    client.http.put("/v1/kv/watched", "two")?;
    seen(&watch, "dHdv")?;
    cli.everything("after", &servers)?;
    held.ends(&client)
}

/// Waits until a watch has reported this value, which is in base64.
fn seen(watch: &Process, value: &str) -> Result<()> {
    wait::until("the watch's news", SETTLE_TIMEOUT, || wait::check(watch.log().contains(value), || watch.log()))
}

/// A session with a TTL, and a lock that it holds.
struct Held {
    session: String,
}

impl Held {
    fn take(client: &Agent) -> Result<Self> {
        let body = json!({ "TTL": "60s", "LockDelay": "0s", "Name": "holder" }).to_string();
        let session: Value = serde_json::from_str(&client.http.put("/v1/session/create", &body)?.body)?;
        let session = text(&session, "ID").to_owned();
        let locked = client.http.put(&format!("/v1/kv/held?acquire={session}"), "x")?;
        wait::check(locked.body.trim() == "true", || format!("{locked:?}"))?;
        Ok(Held { session })
    }

    fn lasts(&self, client: &Agent) -> Result<()> {
        let renewed = client.http.put(&format!("/v1/session/renew/{}", self.session), "")?;
        wait::check(renewed.body.contains(&self.session), || format!("{renewed:?}"))?;
        let row = client.http.get("/v1/kv/held?consistent")?;
        wait::check(list(&row).iter().any(|row| text(row, "Session") == self.session), || row.to_string())
    }

    fn ends(&self, client: &Agent) -> Result<()> {
        client.http.put(&format!("/v1/session/destroy/{}", self.session), "")?;
        let row = client.http.get("/v1/kv/held?consistent")?;
        wait::check(list(&row).iter().all(|row| text(row, "Session").is_empty()), || row.to_string())
    }
}

/// The command line of a program, used with an agent of either program.
pub(super) struct Cli<'a> {
    pub program: Program,
    pub agent: &'a Agent,
    /// The directory in which the commands run.
    pub folder: &'a Path,
}

impl Cli<'_> {
    pub fn command(&self, words: &[&str], flags: &[&str]) -> Result<Command> {
        let mut command = Command::new(self.program.program()?);
        command.args(words).args(flags).env("CONSUL_HTTP_ADDR", self.agent.http.address().to_string());
        command.current_dir(self.folder).stdin(Stdio::null());
        Ok(command)
    }

    /// Starts a command. It runs until the returned `Process` is dropped, unless it ends by itself. Its output is in
    /// the file `name`.
    pub fn start(&self, name: &str, words: &[&str], flags: &[&str]) -> Result<Process> {
        Process::start(name, self.command(words, flags)?, &self.folder.join(name))
    }

    /// Runs a command. Returns its output if it succeeds.
    pub fn run(&self, words: &[&str], flags: &[&str]) -> Result<String> {
        let output = self.command(words, flags)?.output()?;
        let out = String::from_utf8_lossy(&output.stdout).into_owned();
        let complaint = || format!("{words:?} {flags:?}: {out}{}", String::from_utf8_lossy(&output.stderr));
        if output.status.success() { Ok(out) } else { Err(complaint().into()) }
    }

    /// Works like [`Cli::run`], and checks that the output has all of `wanted`.
    pub fn says(&self, words: &[&str], flags: &[&str], wanted: &[&str]) -> Result<()> {
        let out = self.run(words, flags)?;
        let missing: Vec<_> = wanted.iter().filter(|wanted| !out.contains(**wanted)).collect();
        wait::check(missing.is_empty(), || format!("{words:?} {flags:?} does not say {missing:?}, but {out}"))
    }

    /// Starts a watch of a key. It runs until the returned `Process` is dropped.
    fn watch(&self, key: &str) -> Result<Process> {
        self.start("watch", &["watch"], &["-type=key", &format!("-key={key}"), "cat"])
    }

    /// Uses the commands for the cluster, keys, snapshots, locks, events and configuration entries, and changes the
    /// health of a service. `living` are the servers that run.
    fn everything(&self, when: &str, living: &[Agent]) -> Result<()> {
        let client = self.agent;
        let names: Vec<&str> = living.iter().map(|server| server.name.as_str()).chain([client.name.as_str()]).collect();
        self.says(&["members"], &[], &names)?;
        self.says(&["catalog", "nodes"], &[], &names)?;
        self.says(&["catalog", "services"], &[], &["consul", "web"])?;
        self.says(&["catalog", "datacenters"], &[], &["dc1"])?;
        self.says(&["operator", "raft", "list-peers"], &[], &["leader", living[0].name.as_str(), "true"])?;
        self.says(&["operator", "autopilot", "get-config"], &[], &["CleanupDeadServers"])?;

        let key = format!("cli/{when}");
        self.says(&["kv", "put"], &[&key, when], &["Success!"])?;
        self.says(&["kv", "get"], &[&key], &[when])?;
        self.says(&["kv", "get"], &["-recurse", "cli/"], &[&format!("{key}:{when}")])?;
        self.says(&["kv", "export"], &["cli/"], &[&key])?;
        self.says(&["kv", "delete"], &[&key], &["Success!"])?;
        wait::check(self.run(&["kv", "get"], &[&key]).is_err(), || format!("{key} is still there"))?;

        self.says(&["snapshot", "save"], &["all.snap"], &["Saved and verified snapshot"])?;
        self.says(&["snapshot", "inspect"], &["all.snap"], &["Index", "Term"])?;
        client.http.put("/v1/kv/too-late", "x")?;
        self.says(&["snapshot", "restore"], &["all.snap"], &["Restored snapshot"])?;
        let late = client.http.ask("/v1/kv/too-late?consistent")?;
        wait::check(late.status == 404, || format!("what the archive does not have is still there: {late:?}"))?;
        fs::remove_file(self.folder.join("all.snap"))?;

        self.says(&["lock"], &[&format!("lock/{when}"), "echo inside"], &["inside"])?;
        let locks = client.http.get(&format!("/v1/kv/lock/{when}/?recurse&consistent")).unwrap_or_default();
        wait::check(list(&locks).iter().all(|row| text(row, "Session").is_empty()), || format!("left: {locks}"))?;

        self.says(&["event"], &[&format!("-name=event-{when}"), "payload"], &["Event ID"])?;
        for agent in living.iter().chain([client]) {
            wait::until("the event", SETTLE_TIMEOUT, || {
                let events = agent.http.get(&format!("/v1/event/list?name=event-{when}"))?;
                wait::check(list(&events).len() == 1, || format!("{} has {events}", agent.name))
            })?;
        }
        self.config_entries(living)?;
        self.service()
    }

    /// Writes, shows, lists and deletes configuration entries of two kinds, one of which is sent as a string that
    /// contains msgpack.
    fn config_entries(&self, living: &[Agent]) -> Result<()> {
        fs::write(
            self.folder.join("all.hcl"),
            r#"Kind = "proxy-defaults" Name = "global" Config { protocol = "http" }"#,
        )?;
        let splits = r#"[{"Weight": 99.5}, {"Weight": 0.5, "Service": "api"}]"#;
        let web = format!(r#"{{"Kind": "service-splitter", "Name": "web", "Splits": {splits}}}"#);
        fs::write(self.folder.join("web.json"), web)?;
        let both = [("proxy-defaults", "global", "all.hcl"), ("service-splitter", "web", "web.json")];
        for (kind, name, file) in both {
            self.says(&["config", "write"], &[file], &[&format!("Config entry written: {kind}/{name}")])?;
            self.says(&["config", "list"], &["-kind", kind], &[name])?;
        }
        let shown = |kind: &str, name: &str| self.run(&["config", "read"], &["-kind", kind, "-name", name]);
        let (all, web) = (shown("proxy-defaults", "global")?, shown("service-splitter", "web")?);
        wait::check(all.contains(r#""protocol": "http""#) && web.contains(r#""Weight": 99.5"#), || {
            format!("{all}{web}")
        })?;
        for server in living {
            let entry = server.http.get("/v1/config/service-splitter/web")?;
            wait::check(entry == serde_json::from_str::<Value>(&web)?, || format!("{} has {entry}", server.name))?;
        }
        // Consul refuses to delete the first entry while the second one needs it.
        for (kind, name, _) in both.iter().rev() {
            self.says(&["config", "delete"], &["-kind", kind, "-name", name], &["Config entry deleted"])?;
            wait::check(shown(kind, name).is_err(), || format!("{kind}/{name} is still there"))?;
        }
        Ok(())
    }

    /// The check of a service fails and passes again. The catalog and DNS follow.
    fn service(&self) -> Result<()> {
        let client = self.agent;
        let target = format!("{}.node.dc1.consul", client.name);
        for (word, status, answers) in [("fail", "critical", false), ("pass", "passing", true)] {
            client.http.put(&format!("/v1/agent/check/{word}/web-up"), "")?;
            wait::until("the check's new state", SETTLE_TIMEOUT, || {
                client.shows_check(&client.name, "web-up", status)
            })?;
            wait::until("the service over DNS", SETTLE_TIMEOUT, || {
                let answer = dns::ask(client.dns(), "web.service.consul", dns::RecordType::Srv)?;
                let found = answer.records.contains(&Record::Srv(8080, target.clone()));
                wait::check(found == answers, || format!("{answer:?}"))
            })?;
        }
        Ok(())
    }
}

/// Idle servers write only their network coordinates. So there must come a time when raft's log has had no other entries
/// for `span`. On a busy machine, round-trip times and coordinates never settle: the leader's own tests show that it only
/// writes those that have moved.
///
/// # Errors
///
/// When something is written again and again.
pub fn idle_servers_write_nothing(kind: Program, span: Duration) -> Result<()> {
    let network = Network::free()?;
    let mut servers = Vec::new();
    for host in 1..=3 {
        servers.push(Agent::start(network, host, kind, Role::Server(3), &json!({}))?);
    }
    for server in &mut servers {
        server.ready()?;
    }
    for server in &servers {
        wait::until("everybody's health", SETTLE_TIMEOUT, || {
            servers[0].shows_check(&server.name, "serfHealth", "passing")
        })?;
    }
    let server = &servers[0];
    // The log begins with the entries that every start writes.
    let (mut quiet, mut last) = (Instant::now(), 0);
    wait::until("a span without another entry than coordinates", START_TIMEOUT + 3 * span, || {
        let info = server.http.get("/v1/agent/self")?;
        let raft = &info["Stats"]["raft"];
        let applied: u64 = text(raft, "applied_index").parse().map_err(|error| format!("{error}: {raft}"))?;
        let places = server.http.ask("/v1/coordinate/nodes?stale")?.index;
        let is_coordinates = applied == last + 1 && places == Some(applied);
        if applied != last && !is_coordinates {
            quiet = Instant::now();
        }
        last = applied;
        let age = quiet.elapsed();
        wait::check(age >= span, || format!("the last other entry is {age:.1?} old, and the log ends at {last}"))
    })
}
