//! Upgrades the three servers of a secure cluster one at a time, as the manual says, while each of them gets writes.

use std::{
    collections::BTreeSet,
    path::{self, Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard},
    thread,
    time::Duration,
};

use crate::{
    Result,
    cli::Cli,
    cluster::{Agent, Cluster, START_TIMEOUT},
    faults::Load,
    http::{list, text},
    subject::Program,
    wait,
};

/// Limits the rate of writes, also while a server refuses connections.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// So many more acknowledged writes show that a server takes them.
const PROGRESS: usize = 20;

/// A cluster during its upgrade.
pub struct Upgrade {
    /// Its commands stay those of the old release until the test replaces its `program`.
    pub cluster: Cluster,
    /// The `lictor` of the old release.
    pub old: PathBuf,
    /// Today's `lictor`.
    pub new: PathBuf,
    writers: Vec<Writer>,
}

/// Writes new keys through one server, until it is dropped.
struct Writer {
    name: String,
    acknowledged: Arc<Mutex<Vec<String>>>,
    _load: Load,
}

impl Upgrade {
    /// Saves a snapshot of a cluster that runs an old release, and starts the writes.
    pub fn begin(cluster: Cluster) -> Result<Self> {
        let new = path::absolute(Program::Lictor.program()?)?;
        wait::until("a snapshot", START_TIMEOUT, || cluster.manage("snapshot save before-upgrade.snap"))?;
        let writers = cluster.servers.iter().map(Writer::start).collect();
        Ok(Upgrade { old: cluster.program.clone(), new, cluster, writers })
    }

    /// Returns the names of the servers that run `program`.
    pub fn running(&self, program: &Path) -> Vec<String> {
        let servers = self.cluster.servers.iter().filter(|server| server.program == program);
        servers.map(|server| server.name.clone()).collect()
    }

    /// Waits until all servers are healthy voters, and returns the leader's name.
    ///
    /// # Errors
    /// That takes longer than [`START_TIMEOUT`].
    pub fn healthy_leader(&self) -> Result<String> {
        wait::until("three healthy voters", START_TIMEOUT, || {
            let health = self.cluster.get("/v1/operator/autopilot/health")?;
            wait::check(health["Healthy"] == true && health["FailureTolerance"] == 1, || health.to_string())?;
            let leader = list(&health["Servers"]).iter().find(|server| server["Leader"] == true).ok_or("no leader")?;
            Ok(text(leader, "Name").to_owned())
        })
    }

    /// Upgrades one more server, and waits until it is healthy. Unless `leader_last` is set, an old leader comes first.
    ///
    /// # Errors
    /// All are upgraded, or a running server takes no writes.
    pub fn next_server(&mut self, leader_last: bool) -> Result<()> {
        self.take_writes()?;
        let leader = self.healthy_leader()?;
        let waiting = self.running(&self.old).into_iter();
        let next = waiting.min_by_key(|name| (*name == leader) == leader_last).ok_or("all are upgraded")?;
        self.restart(&next, &self.new.clone(), PROGRESS)
    }

    /// Stops the server `name` until each of the others has taken `missed` writes. Starts it with `program`, and waits until it
    /// is healthy.
    ///
    /// # Errors
    /// There is no such server, or a running one takes no writes.
    pub fn restart(&mut self, name: &str, program: &Path, missed: usize) -> Result<()> {
        let server = self.cluster.servers.iter_mut().find(|server| server.name == name).ok_or("no such server")?;
        server.terminate()?;
        self.writers.iter().filter(|writer| writer.name != name).try_for_each(|writer| writer.writes(missed))?;
        program.clone_into(&mut server.program);
        server.restart()?;
        self.take_writes()?;
        self.healthy_leader().map(drop)
    }

    /// Waits until `status -check` of `program` exits with `code` at every server, and `is_right` accepts its output.
    pub fn status(&self, program: &Path, code: i32, is_right: impl Fn(&Agent, &str) -> bool) -> Result<()> {
        self.cluster.servers.iter().try_for_each(|server| {
            let cli = Cli::new(program, &server.path("")).at(server.http.address()).with_token(&self.cluster.token);
            wait::until(&format!("the status at {}", server.name), START_TIMEOUT, || {
                let outcome = cli.outcome("status -check")?;
                wait::check(outcome.code == code && is_right(server, &outcome.out), || format!("{outcome:?}"))
            })
        })
    }

    /// Checks that each server has all writes that were acknowledged so far, and still refuses one without a token. Returns
    /// their number.
    pub fn has_all_writes(&self) -> Result<usize> {
        self.take_writes()?;
        let written: Vec<String> = self.writers.iter().flat_map(|writer| writer.keys().clone()).collect();
        for server in &self.cluster.servers {
            wait::until(&format!("all acknowledged writes on {}", server.name), START_TIMEOUT, || {
                let stored: BTreeSet<String> = serde_json::from_value(server.api().get("/v1/kv/upgrade/?keys&stale")?)?;
                let lost: Vec<_> = written.iter().filter(|key| !stored.contains(*key)).collect();
                wait::check(lost.is_empty(), || format!("missing: {lost:?}"))
            })?;
            let anonymous = server.http.send("PUT", "/v1/kv/anonymous", "", "x")?.status();
            wait::check(anonymous == 403, || format!("a write without a token: {anonymous}"))?;
        }
        Ok(written.len())
    }

    fn take_writes(&self) -> Result<()> {
        self.writers.iter().try_for_each(|writer| writer.writes(PROGRESS))
    }
}

/// Returns the rest of the line of `shown` that begins with `prefix`, or nothing if there is none.
pub fn rest_of_line<'a>(shown: &'a str, prefix: &str) -> &'a str {
    shown.lines().find_map(|line| line.strip_prefix(prefix)).unwrap_or_default()
}

impl Writer {
    fn start(server: &Agent) -> Self {
        let acknowledged: Arc<Mutex<Vec<String>>> = Arc::default();
        let keys = acknowledged.clone();
        let prefix = format!("upgrade/{}", server.name);
        let http = server.api();
        // The pause is a part of the work, so that no burst of writes follows an election.
        let load = Load::start("writes", Duration::ZERO, move |number| {
            let key = format!("{prefix}/{number}");
            if http.put(&format!("/v1/kv/{key}"), "x").is_ok() {
                keys.lock().expect("no holder panics").push(key);
            }
            thread::sleep(WRITE_INTERVAL);
            Ok(())
        });
        Writer { name: server.name.clone(), acknowledged, _load: load }
    }

    fn keys(&self) -> MutexGuard<'_, Vec<String>> {
        self.acknowledged.lock().expect("no holder panics")
    }

    /// Waits until `more` further writes are acknowledged.
    fn writes(&self, more: usize) -> Result<()> {
        let goal = self.keys().len() + more;
        wait::until(&format!("writes through {}", self.name), START_TIMEOUT, || {
            let count = self.keys().len();
            wait::check(count >= goal, || format!("{count} of {goal}"))
        })
    }
}
