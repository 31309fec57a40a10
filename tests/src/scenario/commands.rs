//! Every command of one program works with an agent of the other one.

use std::{fs, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

use super::cli::Cli;
use crate::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    http::text,
    ports::Network,
    process::Process,
    subject::Program,
    wait,
};

/// The commands of `program` work with a server of `kind`.
///
/// # Errors
///
/// When a command does not do what it should. The message says which one.
pub fn work(program: Program, kind: Program) -> Result<()> {
    let network = Network::free()?;
    // When a server of Consul 1.8.7 leaves, it waits for `leave_drain_time` before it ends. The default is 5 s.
    let performance = json!({ "raft_multiplier": 1, "leave_drain_time": "100ms" });
    let settings = json!({ "disable_remote_exec": false, "performance": performance });
    let mut agent = Agent::start(network, 1, kind, Role::Server(1), &settings)?;
    agent.ready()?;
    wait::until("its health", SETTLE_TIMEOUT, || agent.shows_check(&agent.name, "serfHealth", "passing"))?;
    let folder = tempfile::tempdir()?;
    let cli = Cli { program, agent: &agent, folder: folder.path() };
    // `debug` runs for at least ten seconds, so the other commands are tested at the same time.
    let debug = cli.start("debug", &["debug"], &["-duration=10s", "-interval=5s", "-output=found"])?;
    cli.follows_the_log(kind)?;
    cli.shows_the_cluster()?;
    cli.watches()?;
    cli.locks()?;
    cli.locks_for_several()?;
    cli.executes()?;
    cli.maintains()?;
    cli.goes_back()?;
    if (program, kind) == (Program::Consul, Program::Lictor) {
        cli.finds_no_mesh()?;
    }
    cli.says(&["reload"], &[], &["Configuration reload triggered"])?;
    cli.debugs(debug)?;
    cli.says(&["leave"], &[], &["Graceful leave complete"])?;
    wait::check(agent.ended()?.success(), || "the agent did not end well".into())
}

/// The commands of `program` work with our agent if their environment names the default namespace. Consul's then name
/// it in every request.
///
/// # Errors
///
/// When a command fails. The message says which one.
pub fn work_in_the_default_namespace(program: Program) -> Result<()> {
    let mut agent = Agent::start(Network::free()?, 1, Program::Lictor, Role::Server(1), &json!({}))?;
    agent.ready()?;
    let folder = tempfile::tempdir()?;
    let cli = Cli { program, agent: &agent, folder: folder.path() };
    let run = |namespace: &str, command: &str| -> Result<bool> {
        let words: Vec<&str> = command.split(' ').collect();
        Ok(cli.command(&words, &[])?.env("CONSUL_NAMESPACE", namespace).output()?.status.success())
    };
    for command in [
        "members",
        "info",
        "event -name=deploy",
        "catalog nodes",
        "catalog services",
        "operator raft list-peers",
        "kv put a b",
        "kv get a",
        "services register -name=web",
        "snapshot save all.snap",
        "snapshot restore all.snap",
    ] {
        wait::check(run("default", command)?, || format!("{program:?}: {command} fails"))?;
    }
    // This key would be another one.
    wait::check(!run("team", "kv get a")?, || "a key of another namespace is found".into())
}

/// When a lock is lost, everything ends that `lock` has started: what runs behind a shell or in the background, what
/// has lost its parent, and what does not want to end.
///
/// # Errors
///
/// When something still runs. The message says what.
pub fn lost_lock_ends_all(program: Program, kind: Program) -> Result<()> {
    let network = Network::free()?;
    let mut agent = Agent::start(network, 1, kind, Role::Server(1), &json!({}))?;
    agent.ready()?;
    let folder = tempfile::tempdir()?;
    let cli = Cli { program, agent: &agent, folder: folder.path() };
    fs::write(folder.path().join("work"), "while :; do echo >> ticks-$1; sleep 0.1; done")?;
    let job = "sh work orphan & (sh work lost &); (trap '' TERM; sh work deaf); echo done";
    let mut lock = cli.start("lock", &["lock"], &["job", job])?;
    let ticks = || ["orphan", "lost", "deaf"].map(|name| fs::metadata(folder.path().join(format!("ticks-{name}"))));
    wait::until("all programs", SETTLE_TIMEOUT, || {
        wait::check(ticks().iter().all(std::result::Result::is_ok), || format!("{:?}", ticks()))
    })?;
    let key = agent.http.get("/v1/kv/job/.lock")?;
    agent.http.put(&format!("/v1/session/destroy/{}", text(&key[0], "Session")), "")?;
    lock.wait(SETTLE_TIMEOUT)?;
    let sizes = || ticks().map(|found| found.map_or(0, |found| found.len()));
    let before = sizes();
    wait::holds("the end of all programs", Duration::from_millis(500), || {
        wait::check(sizes() == before, || format!("{before:?} became {:?}", sizes()))
    })
}

impl Cli<'_> {
    /// `monitor` shows new lines of the log. With our agents, it first shows the most recent old lines, too.
    fn follows_the_log(&self, kind: Program) -> Result<()> {
        let synced = |name: &str| format!("Synced service: service={name}");
        self.says(&["services", "register"], &["-name=early"], &["Registered service: early"])?;
        wait::until("a line in the log", SETTLE_TIMEOUT, || {
            wait::check(self.agent.log().contains(&synced("early")), || self.agent.log())
        })?;
        let monitor = self.start("monitor", &["monitor"], &["-log-level=debug"])?;
        if kind == Program::Lictor {
            shows(&monitor, &synced("early"))?;
        }
        // The real agent does not show when `monitor` is connected, so log new lines until one of them appears.
        wait::until("a new line", SETTLE_TIMEOUT, || {
            self.run(&["services", "deregister"], &["-id=late"])?;
            self.run(&["services", "register"], &["-name=late"])?;
            wait::check(monitor.log().contains(&synced("late")), || monitor.log())
        })
    }

    fn shows_the_cluster(&self) -> Result<()> {
        let name = self.agent.name.as_str();
        // An agent that is alive stays in the cluster, whoever wants it to leave.
        self.says(&["force-leave"], &[name], &[])?;
        self.says(&["members"], &[], &[name, "alive", "server", "dc1"])?;
        self.says(&["info"], &[], &["agent:\n", "raft:\n", "\tstate = Leader\n", "serf_lan:\n", "\tmembers = 1\n"])?;
        self.says(&["catalog", "nodes"], &["-detailed"], &[name, "lan="])?;
        self.says(&["catalog", "services"], &[], &["consul\n", "early\n"])?;
        self.says(&["catalog", "datacenters"], &[], &["dc1\n"])?;
        self.says(&["operator", "raft", "list-peers"], &[], &[name, "leader", "true"])
    }

    /// `watch` runs its child at every change, for each type.
    fn watches(&self) -> Result<()> {
        self.change("first")?;
        let types: [&[&str]; 7] = [
            &["-type=key", "-key=watched/key"],
            &["-type=keyprefix", "-prefix=watched/"],
            &["-type=services"],
            &["-type=nodes"],
            &["-type=service", "-service=web", "-tag=web"],
            &["-type=checks", "-service=web"],
            &["-type=event", "-name=deploy"],
        ];
        let start = |flags: &&[&str]| self.start(flags[0], &["watch"], &[*flags, &["cat"]].concat());
        let watches = types.iter().map(start).collect::<Result<Vec<_>>>()?;
        for word in ["first", "second"] {
            let coded = STANDARD.encode(word);
            for watch in &watches {
                wait::until(&format!("the {word} news"), SETTLE_TIMEOUT, || {
                    let log = watch.log();
                    wait::check(log.contains(word) || log.contains(&coded), || log)
                })?;
            }
            if word == "first" {
                self.change("second")?;
            }
        }
        Ok(())
    }

    /// Changes everything that is watched, with commands if there are any for it, and otherwise by HTTP.
    fn change(&self, word: &str) -> Result<()> {
        self.says(&["kv", "put"], &["watched/key", word], &["Success! Data written to: watched/key"])?;
        let service =
            json!({"service": {"name": "web", "tags": ["web", word], "check": {"ttl": "600s", "notes": word}}});
        fs::write(self.folder.join("web.json"), service.to_string())?;
        self.says(&["services", "register"], &["web.json"], &["Registered service: web"])?;
        let node = json!({"Node": "other", "Address": "192.0.2.1", "NodeMeta": {"word": word}});
        self.agent.http.put("/v1/catalog/register", &node.to_string())?;
        self.says(&["event"], &["-name=deploy", word], &["Event ID: "])
    }

    /// `lock` keeps out the commands of the other program, too. The next one gets the lock when the first child ends.
    fn locks(&self) -> Result<()> {
        let holder = self.hold("holder", &["jobs/backup"])?;
        shows(&holder, "holder has it")?;
        let key = self.agent.http.get("/v1/kv/jobs/backup/.lock")?;
        wait::check(!text(&key[0], "Session").is_empty(), || key.to_string())?;
        let other = self.other();
        let refused = other.run(&["lock"], &["-timeout=100ms", "jobs/backup", "echo stolen"]);
        let why = "Shutdown triggered or timeout during lock acquisition";
        wait::check(refused.as_ref().is_err_and(|error| error.to_string().contains(why)), || format!("{refused:?}"))?;
        let next = other.hold("next", &["jobs/backup"])?;
        self.ends("holder", holder)?;
        shows(&next, "next has it")?;
        self.ends("next", next)?;
        wait::check(self.agent.http.ask("/v1/kv/jobs/?recurse")?.status == 404, || "keys are left".into())
    }

    /// `lock -n=2` lets two holders have the lock at the same time, even if they are commands of different programs.
    fn locks_for_several(&self) -> Result<()> {
        let (limit, other) = (["-n=2", "jobs/crawl"], self.other());
        let holders = [("one", self.hold("one", &limit)?), ("two", other.hold("two", &limit)?)];
        for (name, holder) in &holders {
            shows(holder, &format!("{name} has it"))?;
        }
        let third = self.run(&["lock"], &["-n=2", "-timeout=100ms", "jobs/crawl", "echo stolen"]);
        wait::check(third.is_err(), || format!("a third one has it: {third:?}"))?;
        for (name, holder) in holders {
            self.ends(name, holder)?;
        }
        self.says(&["lock"], &["-n=2", "jobs/crawl", "echo free"], &["free"])
    }

    /// The other program with the same agent.
    fn other(&self) -> Cli<'_> {
        let program = if self.program == Program::Consul { Program::Lictor } else { Program::Consul };
        Cli { program, agent: self.agent, folder: self.folder }
    }

    /// Starts a child under a lock. It says `NAME has it`, and ends when there is a file `NAME.end`.
    fn hold(&self, name: &str, lock: &[&str]) -> Result<Process> {
        let child = format!("echo {name} has it; until [ -e {name}.end ]; do sleep 0.1; done");
        self.start(name, &["lock"], &[lock, &[&child]].concat())
    }

    /// Ends a child that `hold` has started, and waits until its command has released the lock.
    fn ends(&self, name: &str, mut holder: Process) -> Result<()> {
        fs::write(self.folder.join(format!("{name}.end")), "")?;
        wait::check(holder.wait(SETTLE_TIMEOUT)?.success(), || holder.log())
    }

    fn executes(&self) -> Result<()> {
        let name = &self.agent.name;
        let (script, line) = (format!("echo $((40 + 2)) of {name}"), format!("    {name}: 42 of {name}\n"));
        let wanted = [line.as_str(), "1 / 1 node(s) completed / acknowledged\n"];
        self.says(&["exec"], &["-wait=500ms", "-wait-repl=10ms", &script], &wanted)
    }

    fn maintains(&self) -> Result<()> {
        self.says(&["maint"], &["-enable", "-reason=disks"], &["Node maintenance is now enabled"])?;
        self.says(&["maint"], &["-enable", "-service=web", "-reason=tests"], &["Service maintenance is now enabled"])?;
        self.says(&["maint"], &[], &["Node:\n", "Reason: disks", "Service:\n", "Reason: tests"])?;
        wait::until("the catalog", SETTLE_TIMEOUT, || {
            self.agent.shows_check(&self.agent.name, "_node_maintenance", "critical")?;
            self.agent.shows_check(&self.agent.name, "_service_maintenance:web", "critical")
        })?;
        self.says(&["maint"], &["-disable", "-service=web"], &["Service maintenance is now disabled"])?;
        self.says(&["maint"], &["-disable"], &["Node maintenance is now disabled"])
    }

    /// A snapshot brings back a deleted key.
    fn goes_back(&self) -> Result<()> {
        self.says(&["kv", "put"], &["kept", "yes"], &["Success!"])?;
        self.says(&["snapshot", "save"], &["all.snap"], &["Saved and verified snapshot to index "])?;
        self.says(&["snapshot", "inspect"], &["all.snap"], &["Index", "Term"])?;
        self.says(&["kv", "delete"], &["kept"], &["Success! Deleted key: kept"])?;
        self.says(&["snapshot", "restore"], &["all.snap"], &["Restored snapshot"])?;
        self.says(&["kv", "get"], &["kept"], &["yes\n"])
    }

    /// The service mesh is off: nothing can be configured, and there are no intentions.
    fn finds_no_mesh(&self) -> Result<()> {
        let commands: [(&[&str], &str); 4] = [
            (&["connect", "ca", "get-config"], "Connect must be enabled"),
            (&["connect", "ca", "set-config", "-config-file=web.json"], "Connect must be enabled"),
            (&["intention", "create", "web", "db"], "Connect must be enabled"),
            (&["intention", "get", "web", "db"], "not found"),
        ];
        for (command, why) in commands {
            let answer = self.run(command, &[]);
            let is_told = answer.as_ref().is_err_and(|error| error.to_string().contains(why));
            wait::check(is_told, || format!("{command:?}: {answer:?}"))?;
        }
        Ok(())
    }

    fn debugs(&self, mut debug: Process) -> Result<()> {
        wait::check(debug.wait(Duration::from_secs(60))?.success(), || debug.log())?;
        wait::check(debug.log().contains("Saved debug archive: found.tar.gz"), || debug.log())?;
        let listed =
            std::process::Command::new("tar").args(["-tzf", "found.tar.gz"]).current_dir(self.folder).output()?;
        let files = String::from_utf8_lossy(&listed.stdout);
        for name in ["agent.json", "host.json", "cluster.json", "consul.log", "metrics.json"] {
            wait::check(files.lines().any(|file| file.ends_with(name)), || format!("no {name} in {files}"))?;
        }
        Ok(())
    }
}

/// Waits until a command has printed `words`.
fn shows(process: &Process, words: &str) -> Result<()> {
    wait::until(&format!("{words:?}"), SETTLE_TIMEOUT, || wait::check(process.log().contains(words), || process.log()))
}
