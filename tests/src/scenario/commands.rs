//! Every command of one program works with an agent of the other one.

use std::{fs, process::Command, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

use super::steps::{answers, has_status, other_than, says, spawn};
use crate::{
    Result,
    cli::{Cli, has, is_refused, output},
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    http::text,
    process::Process,
    subject::Program,
    wait,
};

/// The commands of `program` work with a server of `kind`.
pub fn work(program: Program, kind: Program) -> Result<()> {
    // When a server of Consul 1.8.7 leaves, it waits for `leave_drain_time` before it ends. The default is 5 s.
    let performance = json!({ "raft_multiplier": 1, "leave_drain_time": "100ms" });
    let settings = json!({ "disable_remote_exec": false, "performance": performance });
    let mut cluster = Cluster::plain().program(kind).settings(settings).start()?;
    let agent = cluster.server();
    agent.node(&agent.name).wait_for_check("serfHealth", "passing")?;
    let cli = &cluster.cli().with_program(program)?;
    let other = &cluster.cli().with_program(other_than(program))?;
    // `debug` runs for at least ten seconds, so the other commands are tested at the same time.
    let debug = spawn(cli, "debug", "debug -duration=10s -interval=5s -output=found")?;
    follows_the_log(cli, agent)?;
    shows_the_cluster(cli, &agent.name)?;
    watches(cli, &cluster)?;
    locks(cli, other, &cluster)?;
    locks_for_several(cli, other, &cluster)?;
    executes(cli, &agent.name)?;
    maintains(cli, agent)?;
    goes_back(cli)?;
    if (program, kind) == (Program::Consul, Program::Lictor) {
        finds_no_mesh(cli)?;
    }
    says(cli, "reload", &["Configuration reload triggered"])?;
    debugs(debug, &cluster)?;
    says(cli, "leave", &["Graceful leave complete"])?;
    wait::check(cluster.servers[0].ended()?.success(), || "the agent did not end well".into())
}

/// The commands of `program` work with our agent if their environment names the default namespace. Consul's then name
/// it in every request.
pub fn work_in_the_default_namespace(program: Program) -> Result<()> {
    let cluster = Cluster::plain().start()?;
    let cli = cluster.cli().with_program(program)?.with_variable("CONSUL_NAMESPACE", "default");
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
        says(&cli, command, &[])?;
    }
    // This key would be another one.
    let foreign = cli.with_variable("CONSUL_NAMESPACE", "team").outcome("kv get a")?;
    wait::check(foreign.code != 0, || "a key of another namespace is found".into())
}

/// When a lock is lost, everything ends that `lock` has started: what runs behind a shell or in the background, what
/// has lost its parent, and what does not want to end.
pub fn lost_lock_ends_all(program: Program, kind: Program) -> Result<()> {
    let cluster = Cluster::plain().program(kind).start()?;
    fs::write(cluster.path("work"), "while :; do echo >> ticks-$1; sleep 0.1; done")?;
    let job = "sh work orphan & (sh work lost &); (trap '' TERM; sh work deaf); echo done";
    let mut lock = spawn(&cluster.cli().with_program(program)?, "lock", &["lock", "job", job])?;
    let ticks = || ["orphan", "lost", "deaf"].map(|name| fs::metadata(cluster.path(&format!("ticks-{name}"))));
    wait::until("all programs", SETTLE_TIMEOUT, || {
        wait::check(ticks().iter().all(std::result::Result::is_ok), || format!("{:?}", ticks()))
    })?;
    let key = cluster.get("/v1/kv/job/.lock")?;
    cluster.request("PUT", &format!("/v1/session/destroy/{}", text(&key[0], "Session")), "")?;
    lock.wait(SETTLE_TIMEOUT)?;
    let sizes = || ticks().map(|found| found.map_or(0, |found| found.len()));
    let before = sizes();
    wait::holds("the end of all programs", Duration::from_millis(500), || {
        wait::check(sizes() == before, || format!("{before:?} became {:?}", sizes()))
    })
}

/// `monitor` shows new lines of the log. With our agents, it first shows the most recent old lines, too.
fn follows_the_log(cli: &Cli, agent: &Agent) -> Result<()> {
    let synced = |name: &str| format!("Synced service: service={name}");
    says(cli, "services register -name=early", &["Registered service: early"])?;
    agent.wait_for_log(&synced("early"))?;
    let monitor = spawn(cli, "monitor", "monitor -log-level=debug")?;
    if agent.kind() == Program::Lictor {
        monitor.wait_for_log(&synced("early"), SETTLE_TIMEOUT)?;
    }
    // The real agent does not show when `monitor` is connected, so log new lines until one of them appears.
    wait::until("a new line", SETTLE_TIMEOUT, || {
        cli.run("services deregister -id=late")?;
        cli.run("services register -name=late")?;
        has(&monitor.log(), &synced("late"))
    })
}

fn shows_the_cluster(cli: &Cli, name: &str) -> Result<()> {
    // An agent that is alive stays in the cluster, whoever wants it to leave.
    cli.run(&["force-leave", name])?;
    says(cli, "members", &[name, "alive", "server", "dc1"])?;
    says(cli, "info", &["agent:\n", "raft:\n", "\tstate = Leader\n", "serf_lan:\n", "\tmembers = 1\n"])?;
    says(cli, "catalog nodes -detailed", &[name, "lan="])?;
    says(cli, "catalog services", &["consul\n", "early\n"])?;
    says(cli, "catalog datacenters", &["dc1\n"])?;
    says(cli, "operator raft list-peers", &[name, "leader", "true"])
}

/// `watch` runs its child at every change, for each type.
fn watches(cli: &Cli, cluster: &Cluster) -> Result<()> {
    change(cli, cluster, "first")?;
    let types = [
        "-type=key -key=watched/key",
        "-type=keyprefix -prefix=watched/",
        "-type=services",
        "-type=nodes",
        "-type=service -service=web -tag=web",
        "-type=checks -service=web",
        "-type=event -name=deploy",
    ];
    let start = |(number, flags)| spawn(cli, &format!("watch-{number}"), &format!("watch {flags} cat"));
    let watches = types.iter().enumerate().map(start).collect::<Result<Vec<_>>>()?;
    for word in ["first", "second"] {
        let coded = STANDARD.encode(word);
        for watch in &watches {
            wait::until(&format!("the {word} news"), SETTLE_TIMEOUT, || {
                let log = watch.log();
                wait::check(log.contains(word) || log.contains(&coded), || log)
            })?;
        }
        if word == "first" {
            change(cli, cluster, "second")?;
        }
    }
    Ok(())
}

/// Changes everything that is watched, with commands if there are any for it, and otherwise by HTTP.
fn change(cli: &Cli, cluster: &Cluster, word: &str) -> Result<()> {
    says(cli, &["kv", "put", "watched/key", word], &["Success! Data written to: watched/key"])?;
    let service = json!({"service": {"name": "web", "tags": ["web", word], "check": {"ttl": "600s", "notes": word}}});
    fs::write(cluster.path("web.json"), service.to_string())?;
    says(cli, "services register web.json", &["Registered service: web"])?;
    cluster
        .put("/v1/catalog/register", &json!({"Node": "other", "Address": "192.0.2.1", "NodeMeta": {"word": word}}))?;
    says(cli, &["event", "-name=deploy", word], &["Event ID: "])
}

/// `lock` keeps out the commands of the other program, too. The next one gets the lock when the first child ends.
fn locks(cli: &Cli, other: &Cli, cluster: &Cluster) -> Result<()> {
    let holder = hold(cli, "holder", &["jobs/backup"])?;
    holder.wait_for_log("holder has it", SETTLE_TIMEOUT)?;
    answers(cluster.server(), "/v1/kv/jobs/backup/.lock", |key| !text(&key[0], "Session").is_empty())?;
    let stolen = other.run(&["lock", "-timeout=100ms", "jobs/backup", "echo stolen"]);
    is_refused(stolen, "Shutdown triggered or timeout during lock acquisition")?;
    let next = hold(other, "next", &["jobs/backup"])?;
    release(cluster, "holder", holder)?;
    next.wait_for_log("next has it", SETTLE_TIMEOUT)?;
    release(cluster, "next", next)?;
    has_status(cluster.server().http.ask("/v1/kv/jobs/?recurse")?, 404)
}

/// `lock -n=2` lets two holders have the lock at the same time, even if they are commands of different programs.
fn locks_for_several(cli: &Cli, other: &Cli, cluster: &Cluster) -> Result<()> {
    let limit = ["-n=2", "jobs/crawl"];
    let holders = [("one", hold(cli, "one", &limit)?), ("two", hold(other, "two", &limit)?)];
    for (name, holder) in &holders {
        holder.wait_for_log(&format!("{name} has it"), SETTLE_TIMEOUT)?;
    }
    let third = cli.run(&["lock", "-n=2", "-timeout=100ms", "jobs/crawl", "echo stolen"]);
    wait::check(third.is_err(), || format!("a third one has it: {third:?}"))?;
    for (name, holder) in holders {
        release(cluster, name, holder)?;
    }
    says(cli, &["lock", "-n=2", "jobs/crawl", "echo free"], &["free"])
}

/// Starts a child under a lock. It says `NAME has it`, and ends when there is a file `NAME.end`.
fn hold(cli: &Cli, name: &str, lock: &[&str]) -> Result<Process> {
    let child = format!("echo {name} has it; until [ -e {name}.end ]; do sleep 0.1; done");
    spawn(cli, name, &[&["lock"], lock, &[&child]].concat())
}

/// Ends a child that `hold` has started, and waits until its command has released the lock.
fn release(cluster: &Cluster, name: &str, mut holder: Process) -> Result<()> {
    fs::write(cluster.path(&format!("{name}.end")), "")?;
    wait::check(holder.wait(SETTLE_TIMEOUT)?.success(), || holder.log())
}

fn executes(cli: &Cli, name: &str) -> Result<()> {
    let (script, line) = (format!("echo $((40 + 2)) of {name}"), format!("    {name}: 42 of {name}\n"));
    let wanted = [line.as_str(), "1 / 1 node(s) completed / acknowledged\n"];
    says(cli, &["exec", "-wait=500ms", "-wait-repl=10ms", &script], &wanted)
}

fn maintains(cli: &Cli, agent: &Agent) -> Result<()> {
    says(cli, "maint -enable -reason=disks", &["Node maintenance is now enabled"])?;
    says(cli, "maint -enable -service=web -reason=tests", &["Service maintenance is now enabled"])?;
    says(cli, "maint", &["Node:\n", "Reason: disks", "Service:\n", "Reason: tests"])?;
    agent.node(&agent.name).wait_for_check("_node_maintenance", "critical")?;
    agent.node(&agent.name).wait_for_check("_service_maintenance:web", "critical")?;
    says(cli, "maint -disable -service=web", &["Service maintenance is now disabled"])?;
    says(cli, "maint -disable", &["Node maintenance is now disabled"])
}

/// A snapshot brings back a deleted key.
fn goes_back(cli: &Cli) -> Result<()> {
    says(cli, "kv put kept yes", &["Success!"])?;
    says(cli, "snapshot save all.snap", &["Saved and verified snapshot to index "])?;
    says(cli, "snapshot inspect all.snap", &["Index", "Term"])?;
    says(cli, "kv delete kept", &["Success! Deleted key: kept"])?;
    says(cli, "snapshot restore all.snap", &["Restored snapshot"])?;
    says(cli, "kv get kept", &["yes\n"])
}

/// The service mesh is off: nothing can be configured, and there are no intentions.
fn finds_no_mesh(cli: &Cli) -> Result<()> {
    is_refused(cli.run("connect ca get-config"), "Connect must be enabled")?;
    is_refused(cli.run("connect ca set-config -config-file=web.json"), "Connect must be enabled")?;
    is_refused(cli.run("intention create web db"), "Connect must be enabled")?;
    is_refused(cli.run("intention get web db"), "not found")
}

fn debugs(mut debug: Process, cluster: &Cluster) -> Result<()> {
    wait::check(debug.wait(Duration::from_secs(60))?.success(), || debug.log())?;
    has(&debug.log(), "Saved debug archive: found.tar.gz")?;
    let files = output(Command::new("tar").arg("-tzf").arg(cluster.path("found.tar.gz")))?;
    for name in ["agent.json", "host.json", "cluster.json", "consul.log", "metrics.json"] {
        wait::check(files.lines().any(|file| file.ends_with(name)), || format!("no {name} in {files}"))?;
    }
    Ok(())
}
