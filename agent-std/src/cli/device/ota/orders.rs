//! Carries out a [`Rollout`]: holds the lock, reads the catalog, and writes the orders.
//!
//! The lock and all orders belong to one session, so the servers delete them when the command ends, however it ends. Each write is a
//! transaction that also counts up the flags of the lock. So it fails without the lock, and a restored snapshot is noticed.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant},
};

use agent_base::{os::command_signals::Signals, time::unix_now, url::escape_path};
use agent_embedded::update::StoreKey;
use agent_rollout::{Action, Baseline, Board, Boards, Rollout, Summary};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::fleet;
use crate::cli::{
    client::{Client, ClientError},
    context::{Context, Failure, Outcome},
    device::error::Error,
    health::{self, Notes, Snapshot},
    http_agent::{HttpAgent, succeeded},
    session::{Session, TTL},
};

/// Time between two looks at the catalog.
const POLL: Duration = Duration::from_secs(2);
/// Timeout of a request. An agent waits up to 7 s for a leader.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long the servers may not answer during a rollout.
const OUTAGE: Duration = Duration::from_secs(60);
/// Time after which the lock of a command that was killed is free: its session expires, and then servers wait as long again.
const LOCK_TIMEOUT: Duration = Duration::from_secs(45);
const ROLL_BACK: &str = "Boards on trial roll back by themselves. Run the command again to continue";

/// What a command sends to which boards.
pub trait Job {
    /// What it is, for other commands that wait for the lock.
    fn title(&self) -> String;
    /// Its boards.
    fn boards(&mut self, snapshot: &Snapshot) -> Boards;
    /// Adds the boards that the `baselines` of earlier commands make a part of it.
    fn resume(&mut self, _snapshot: &Snapshot, _baselines: &BTreeMap<String, Baseline>) {}
    /// The order to try, or with `keep` the confirmation.
    fn order(&self, board: &str, attempt: u32, keep: bool) -> Vec<u8>;
    /// Notes in its record that a board has kept what it got. The command may be killed before the rollout ends.
    fn note_kept(&self, name: &str, board: &Board) -> Result<(), Error>;
    /// The name that a board has once it has obeyed, if that is another one.
    fn next_name(&self, _board: &str) -> Option<&str> {
        None
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Pair {
    pub key: String,
    value: Option<String>,
    #[serde(default)]
    flags: u64,
    #[serde(default)]
    pub session: String,
}

impl Pair {
    pub fn bytes(&self) -> Vec<u8> {
        self.value.as_ref().and_then(|value| STANDARD.decode(value).ok()).unwrap_or_default()
    }
}

struct Lock {
    session: Session,
    title: String,
    /// The number of writes that have succeeded.
    writes: u64,
}

/// Why a command has not got the lock.
pub enum NoLock {
    /// Another try may succeed.
    NotNow(String),
    /// The servers refuse the token.
    Refused(String),
}

impl NoLock {
    fn of(doing: &str, right: &str, error: &ClientError) -> Self {
        match is_final(error) {
            true => {
                NoLock::Refused(format!("Error {doing}, which needs {right} (see -cluster and -token-file): {error}"))
            }
            false => NoLock::NotNow(format!("Error {doing}: {error}")),
        }
    }
}

/// The servers.
pub struct Cluster {
    remote: HttpAgent,
    lock: Option<Lock>,
}

/// Runs `work` until it ends or the user interrupts it, and then deletes the lock and all orders. `interrupted` is the outcome
/// if the user interrupts it while it does not have the lock.
pub fn with_cluster(client: &Client, interrupted: Outcome, work: impl AsyncFnOnce(&mut Cluster) -> Outcome) -> Outcome {
    client.run(async |remote| {
        let mut cluster = Cluster { remote: remote.clone(), lock: None };
        // A stale answer could say that a lost lock is still held, or that a board is still healthy.
        cluster.remote.common.retain(|(name, _)| *name != "stale");
        let mut signals = Signals::listen().map_err(|error| error.to_string())?;
        let outcome = tokio::select! {
            outcome = work(&mut cluster) => Some(outcome),
            () = signals.stop() => None,
        };
        let was_locked = cluster.lock.is_some();
        cluster.unlock().await;
        outcome.unwrap_or(if was_locked { Err(format!("Interrupted. {ROLL_BACK}").into()) } else { interrupted })
    })
}

/// Prints a summary.
///
/// # Errors
/// Not all boards are done. The text is the last line.
pub fn report(context: &mut Context<'_>, summary: &Summary) -> Outcome {
    summary.lines.iter().for_each(|line| context.complain(line));
    if !summary.is_success() {
        return Err(summary.last_line.clone().into());
    }
    context.say(&summary.last_line);
    Ok(())
}

/// Whether the same request would fail again.
pub fn is_final(error: &ClientError) -> bool {
    matches!(error, ClientError::Status { status: 400..429, .. })
}

/// Returns an operation of a transaction that writes a key.
pub fn set(key: &str, value: &[u8]) -> Value {
    json!({"KV": {"Verb": "set", "Key": key, "Value": STANDARD.encode(value)}})
}

/// The same for a verb without a value: `delete` or `delete-tree`.
pub fn delete(verb: &str, key: &str) -> Value {
    json!({"KV": {"Verb": verb, "Key": key}})
}

async fn limited<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    timeout(TIMEOUT, request).await.map_err(|_| ClientError::Timeout(TIMEOUT))?
}

impl Cluster {
    /// Reads JSON. What does not exist is empty.
    pub async fn get<T: DeserializeOwned + Default>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, ClientError> {
        let answer = limited(self.remote.get(path, query)).await?;
        if answer.status().as_u16() == 404 {
            return Ok(T::default());
        }
        Ok(serde_json::from_slice::<Option<T>>(&succeeded(answer)?)?.unwrap_or_default())
    }

    /// Reads all keys with a prefix.
    pub async fn tree(&self, prefix: &str) -> Result<Vec<Pair>, ClientError> {
        self.get(&format!("/v1/kv/{}", escape_path(prefix)), &[("recurse", "")]).await
    }

    /// Returns the names directly below a prefix. Those of folders end with a slash.
    pub async fn names(&self, prefix: &str) -> Result<Vec<String>, ClientError> {
        let path = format!("/v1/kv/{}", escape_path(prefix));
        let keys: Vec<String> = self.get(&path, &[("keys", ""), ("separator", "/")]).await?;
        Ok(keys.iter().filter_map(|key| key.strip_prefix(prefix)).map(str::to_owned).collect())
    }

    /// Whether the cluster checks tokens.
    pub async fn has_acls(&self) -> bool {
        !limited(self.remote.get("/v1/acl/token/self", &[])).await.is_ok_and(|answer| answer.status().as_u16() == 401)
    }

    /// Reads the catalog and the findings.
    pub async fn snapshot(&self) -> Result<Snapshot, ClientError> {
        let nodes: Vec<health::Node> = self.get("/v1/internal/ui/nodes", &[]).await?;
        let datacenter = self.remote.common.iter().find(|(name, _)| *name == "dc").map(|(_, name)| name.as_str());
        let findings = match self.get(health::FINDINGS, &[("registrations", "")]).await {
            Ok(Some(findings)) => findings,
            Ok(None) | Err(_) => health::announced(self.get("/v1/agent/members", &[]).await?, datacenter),
        };
        Ok(Snapshot::new(nodes.into_iter().map(Into::into).collect(), findings))
    }

    /// The same at the start of a command.
    ///
    /// # Errors
    /// There is no answer, or ACLs hide a part.
    pub async fn whole_snapshot(&self) -> Result<Snapshot, String> {
        let mut snapshot = self.snapshot().await.map_err(|error| format!("Error reading the catalog: {error}"))?;
        // Consul's agents do not have this route.
        let notes = self.get::<Notes>("/v1/internal/ui/list/nodes", &[("limit", "1")]).await;
        snapshot.is_partial |= notes.is_ok_and(|notes| notes.hidden);
        fleet::check_rights(&snapshot).map(|()| snapshot)
    }

    /// Makes sure that no other command gives orders.
    ///
    /// # Errors
    /// Another one has not ended in time, or the servers do not answer, or refuse the token.
    pub async fn lock(&mut self, context: &mut Context<'_>, title: String) -> Result<(), NoLock> {
        let key = StoreKey::Lock;
        let session = json!({"Name": title, "TTL": TTL, "Behavior": "delete", "LockDelay": "1ms"});
        let session = limited(Session::create(&self.remote, session)).await;
        let session = session.map_err(|error| NoLock::of("creating a session", "session:write", &error))?;
        let (end, mut has_said) = (Instant::now() + LOCK_TIMEOUT, false);
        let why = loop {
            let (path, query) = (format!("/v1/kv/{key}"), [("acquire", session.id())]);
            match limited(self.remote.put(&path, &query, title.clone())).await {
                Ok(answer) if answer.trim_ascii() == b"true" => {
                    self.lock = Some(Lock { session, title, writes: 0 });
                    return Ok(());
                }
                Ok(_) => {}
                Err(error) => {
                    break NoLock::of(
                        &format!("locking {key}"),
                        &format!("write access to {}", StoreKey::Orders),
                        &error,
                    );
                }
            }
            let held =
                self.tree(&key.to_string()).await.unwrap_or_default().first().map(Pair::bytes).unwrap_or_default();
            let held = String::from_utf8_lossy(&held).replace(char::is_control, " ");
            let holder = if held.is_empty() { "device update".to_owned() } else { held };
            if Instant::now() > end {
                break NoLock::NotNow(format!("Another update is running, and holds {key}: {holder}"));
            }
            if !std::mem::replace(&mut has_said, true) {
                context.say(&format!(
                    "Waiting up to {} s for another command to finish: {holder}",
                    LOCK_TIMEOUT.as_secs()
                ));
            }
            sleep(POLL).await;
        };
        // If there is no answer, the session expires.
        let _ = limited(session.destroy()).await;
        Err(why)
    }

    /// The same for a command that does not wait any longer.
    ///
    /// # Errors
    /// It does not have the lock.
    pub async fn lock_or_fail(&mut self, context: &mut Context<'_>, job: &impl Job) -> Result<(), String> {
        self.lock(context, job.title()).await.map_err(|(NoLock::NotNow(why) | NoLock::Refused(why))| why)
    }

    /// Deletes the lock and all orders.
    pub async fn unlock(&mut self) {
        if let Some(lock) = self.lock.take() {
            // If there is no answer, the session expires.
            let _ = limited(lock.session.destroy()).await;
        }
    }

    async fn is_locked(&self) -> Result<bool, ClientError> {
        let pairs = self.tree(&StoreKey::Lock.to_string()).await?;
        let is_ours =
            |lock: &Lock| pairs.iter().any(|pair| pair.session == lock.session.id() && pair.flags >= lock.writes);
        Ok(self.lock.as_ref().is_some_and(is_ours))
    }

    /// Writes up to 62 operations at once, if the command still has the lock.
    pub async fn write(&mut self, operations: &[Value]) -> Result<(), ClientError> {
        let Some(Lock { session, title, writes }) = &mut self.lock else { return Err(ClientError::BareStatus(409)) };
        let (key, id, title) = (StoreKey::Lock.to_string(), session.id(), STANDARD.encode(title));
        let fence = [
            json!({"KV": {"Verb": "check-session", "Key": key, "Session": id}}),
            json!({"KV": {"Verb": "lock", "Key": key, "Session": id, "Flags": *writes + 1, "Value": title}}),
        ];
        limited(self.remote.put("/v1/txn", &[], Value::from([&fence[..], operations].concat()).to_string())).await?;
        *writes += 1;
        Ok(())
    }

    /// Begins a round without writing anything, and returns its boards.
    pub async fn begin(&self, job: &mut impl Job, rollout: &mut Rollout) -> Result<Boards, ClientError> {
        let (prefix, snapshot) = (Baseline::prefix(), self.snapshot().await?);
        let read = |pair: &Pair| {
            Some((pair.key.strip_prefix(&prefix)?.to_owned(), serde_json::from_slice(&pair.bytes()).ok()?))
        };
        let baselines: BTreeMap<String, Baseline> = self.tree(&prefix).await?.iter().filter_map(read).collect();
        job.resume(&snapshot, &baselines);
        let boards = job.boards(&snapshot);
        let clock = unix_now().as_secs();
        rollout.begin(clock as u32, baselines, &boards);
        Ok(boards)
    }

    /// Prints what a round would do.
    ///
    /// # Errors
    /// The servers do not answer.
    pub async fn preview(&self, context: &mut Context<'_>, job: &mut impl Job, rollout: &mut Rollout) -> Outcome {
        let boards = self.begin(job, rollout).await.map_err(|error| format!("Error reading the catalog: {error}"))?;
        rollout.preview(&boards).iter().for_each(|line| context.say(line));
        Ok(())
    }

    /// Runs one round of a rollout. The command must have the lock.
    ///
    /// # Errors
    /// It has lost the lock or the servers.
    pub async fn roll_out(
        &mut self,
        context: &mut Context<'_>,
        job: &mut impl Job,
        rollout: &mut Rollout,
    ) -> Result<Summary, Failure> {
        let failed = |error: ClientError| format!("Error giving orders: {error}. {ROLL_BACK}");
        let mut boards = self.begin(job, rollout).await.map_err(failed)?;
        // Older commands, and restored snapshots, leave orders behind.
        let left = self.names(&StoreKey::Orders.to_string()).await.map_err(failed)?;
        let mut actions: VecDeque<Action> =
            left.into_iter().filter(|name| boards.contains_key(name)).map(Action::Withdraw).collect();
        let (start, mut failing) = (Instant::now(), None);
        let mut noted = BTreeSet::new();
        loop {
            let step = async {
                if !self.is_locked().await? {
                    return Err(ClientError::BareStatus(409));
                }
                self.carry_out(context, job, &mut actions).await?;
                if !rollout.is_over() {
                    boards = job.boards(&self.snapshot().await?);
                    actions.extend(rollout.step(start.elapsed(), &boards));
                }
                for (name, board) in &boards {
                    if rollout.has_kept(name)
                        && noted.insert(name.clone())
                        && let Err(error) = job.note_kept(name, board)
                    {
                        context.complain(&format!("Warning: the record of {name} is not up to date yet. {error}"));
                    }
                }
                self.carry_out(context, job, &mut actions).await
            };
            match step.await {
                Ok(()) if rollout.is_over() => return Ok(rollout.summary(&boards)),
                Ok(()) => failing = None,
                Err(ClientError::BareStatus(409)) => {
                    let why = "its session has expired, or a snapshot was restored";
                    return Err(format!("Lost the lock {}: {why}. {ROLL_BACK}", StoreKey::Lock).into());
                }
                Err(error) if is_final(&error) || failing.is_some_and(|since: Instant| since.elapsed() > OUTAGE) => {
                    return Err(failed(error).into());
                }
                // The servers may be electing a leader.
                Err(error) if failing.is_none() => {
                    context.complain(&format!("Warning: {error}. Trying again for up to {} s", OUTAGE.as_secs()));
                    failing = Some(Instant::now());
                }
                Err(_) => {}
            }
            sleep(POLL).await;
        }
    }

    /// Takes actions from the queue until it is empty, or one fails.
    async fn carry_out(
        &mut self,
        context: &mut Context<'_>,
        job: &impl Job,
        actions: &mut VecDeque<Action>,
    ) -> Result<(), ClientError> {
        let session = self.lock.as_ref().map(|lock| lock.session.id().to_owned());
        let orders = |board: &str, order: Option<Vec<u8>>| {
            let value = order.map(|order| STANDARD.encode(order));
            let names = [board].into_iter().chain(job.next_name(board));
            let operations = names.map(|name| StoreKey::Order(name).to_string()).flat_map(|key| {
                // The key may still belong to the session of a dead command.
                let lock = value
                    .as_ref()
                    .map(|value| json!({"KV": {"Verb": "lock", "Key": key, "Session": session, "Value": value}}));
                [Some(delete("delete", &key)), lock].into_iter().flatten()
            });
            operations.collect::<Vec<Value>>()
        };
        let remember = |board: &str, before: Option<&Baseline>| {
            let key = Baseline::prefix() + board;
            before.map_or_else(|| delete("delete", &key), |before| set(&key, json!(before).to_string().as_bytes()))
        };
        while let Some(action) = actions.front() {
            match action {
                Action::Say(line) => context.say(line),
                Action::Order(board, attempt, before) => {
                    let order = orders(board, Some(job.order(board, *attempt, false)));
                    self.write(&[order, vec![remember(board, Some(before))]].concat()).await?;
                }
                Action::Confirm(board, attempt) => {
                    self.write(&orders(board, Some(job.order(board, *attempt, true)))).await?
                }
                Action::Withdraw(board) => self.write(&orders(board, None)).await?,
                Action::Remember(board, before) => self.write(&[remember(board, before.as_ref())]).await?,
            }
            actions.pop_front();
        }
        Ok(())
    }
}
