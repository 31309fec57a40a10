//! A secure cluster of 0.1.0 is upgraded server by server under writes, as the manual says.

use std::{
    collections::BTreeSet,
    env,
    path::{self, Path, PathBuf},
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use agent_tests::{
    Result,
    cluster::START_TIMEOUT,
    http::{Client, list, text},
    released,
    secure_cluster::SecureCluster,
    subject::Program,
    wait,
};

/// The last release that is called 0.1.0.
const RELEASE: &str = "e5116f6a";
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Limits the rate of writes, also while a server refuses connections.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// Writes new keys through one server.
struct Writer {
    name: String,
    http: Client,
    acknowledged: Mutex<Vec<String>>,
}

impl Writer {
    fn run(&self, token: &str, stop: &AtomicBool) {
        for number in (0_u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
            let key = format!("upgrade/{}/{number}", self.name);
            if self.http.send("PUT", &format!("/v1/kv/{key}"), token, "x").is_ok_and(|answer| answer.status() == 200) {
                self.acknowledged.lock().unwrap().push(key);
            }
            thread::sleep(WRITE_INTERVAL);
        }
    }

    fn makes_progress(&self) -> Result<()> {
        let count = || self.acknowledged.lock().unwrap().len();
        let goal = count() + 20;
        wait::until(&format!("writes through {}", self.name), START_TIMEOUT, || {
            wait::check(count() >= goal, || format!("{} of {goal}", count()))
        })
    }
}

/// The program of the release: `LICTOR_OLD_BIN`, or else built from git.
fn old_program() -> Result<PathBuf> {
    if let Some(program) = env::var_os("LICTOR_OLD_BIN") {
        return Ok(path::absolute(program)?);
    }
    let sources = released::sources(RELEASE, RELEASE)?;
    released::cargo(&sources, &["build", "--locked", "--package", "agent-std"])?;
    Ok(sources.join("target/debug/lictor"))
}

/// Waits until `status -check` of `program` finds no problem at any server, and `is_right` accepts its output.
fn status(cluster: &SecureCluster, program: &Path, is_right: impl Fn(&str) -> bool) -> Result<()> {
    cluster.servers.iter().try_for_each(|server| {
        wait::until(&format!("the status at {}", server.name), START_TIMEOUT, || {
            let mut command = Command::new(program);
            command.env_clear().env("CONSUL_HTTP_TOKEN", &cluster.token);
            let output =
                command.args(["status", "-check", &format!("-http-addr={}", server.http.address())]).output()?;
            let shown = String::from_utf8_lossy(&output.stdout);
            wait::check(output.status.success() && is_right(&shown), || format!("{output:?}"))
        })
    })
}

/// Waits until all three servers are healthy voters, and returns the leader's name.
fn healthy_leader(cluster: &SecureCluster) -> Result<String> {
    wait::until("three healthy voters", START_TIMEOUT, || {
        let health = cluster.get("/v1/operator/autopilot/health")?;
        wait::check(health["Healthy"] == true && health["FailureTolerance"] == 1, || health.to_string())?;
        let leader = list(&health["Servers"]).iter().find(|server| server["Leader"] == true).ok_or("no leader")?;
        Ok(text(leader, "Name").to_owned())
    })
}

fn upgrade_servers(cluster: &mut SecureCluster, writers: &[Writer], old: &Path, leader_last: bool) -> Result<()> {
    let new = path::absolute(Program::Lictor.program()?)?;
    loop {
        writers.iter().try_for_each(Writer::makes_progress)?;
        let leader = healthy_leader(cluster)?;
        let running = |program: &Path| {
            let servers = cluster.servers.iter().filter(|server| server.program == program);
            servers.map(|server| server.name.as_str()).collect::<Vec<_>>().join(", ")
        };
        let (waiting, upgraded) = (running(old), running(&new));
        let versions = match (waiting.as_str(), upgraded.as_str()) {
            (_, "") => vec!["lictor 0.1.0 on 3 nodes\n".to_owned()],
            ("", _) => vec![format!("lictor {VERSION} on 3 nodes\n")],
            _ => vec![format!("lictor 0.1.0 on {waiting}\n"), format!("lictor {VERSION} on {upgraded}\n")],
        };
        status(cluster, &new, |shown| {
            let prefix = "To use remote boards, these servers need Lictor 0.2.0: ";
            let holding_back = shown.lines().find_map(|line| line.strip_prefix(prefix)).unwrap_or_default();
            holding_back == waiting && versions.iter().all(|line| shown.contains(line))
        })?;
        status(cluster, old, |shown| shown.contains("3 passing"))?;

        let waiting = cluster.servers.iter_mut().filter(|server| server.program == old);
        let Some(next) = waiting.min_by_key(|server| (server.name == leader) == leader_last) else { return Ok(()) };
        next.stop()?;
        writers.iter().filter(|writer| writer.name != next.name).try_for_each(Writer::makes_progress)?;
        next.program.clone_from(&new);
        next.start()?;
    }
}

fn upgrade(old: &Path, leader_last: bool) -> Result<()> {
    let mut cluster = SecureCluster::start_program(old, 3)?;
    let token = cluster.token.clone();
    let writers = cluster.servers.iter().map(|server| Writer {
        name: server.name.clone(),
        http: server.http.clone(),
        acknowledged: Mutex::default(),
    });
    let writers: Vec<Writer> = writers.collect();
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for writer in &writers {
            scope.spawn(|| writer.run(&token, &stop));
        }
        let result = upgrade_servers(&mut cluster, &writers, old, leader_last);
        stop.store(true, Ordering::Relaxed);
        result
    })?;

    let written: Vec<String> =
        writers.into_iter().flat_map(|writer| writer.acknowledged.into_inner().unwrap()).collect();
    println!("{} writes were acknowledged", written.len());
    for server in &cluster.servers {
        wait::until(&format!("all acknowledged writes on {}", server.name), START_TIMEOUT, || {
            let stored: BTreeSet<String> =
                serde_json::from_value(server.request("GET", "/v1/kv/upgrade/?keys&stale", &token, "")?)?;
            let lost: Vec<&String> = written.iter().filter(|key| !stored.contains(*key)).collect();
            wait::check(lost.is_empty(), || format!("missing: {lost:?}"))
        })?;
        let anonymous = server.http.send("PUT", "/v1/kv/anonymous", "", "x")?.status();
        wait::check(anonymous == 403, || format!("a write without a token: {anonymous}"))?;
    }
    Ok(())
}

#[test]
fn no_write_is_lost_and_status_shows_the_versions() {
    let old = old_program().unwrap();
    upgrade(&old, true).expect("the leader last");
    upgrade(&old, false).expect("the leader first");
}
