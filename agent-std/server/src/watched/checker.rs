//! The leader's task for one watched host.

use std::time::Duration;

use agent_base::{
    log_seldom,
    model::{CRITICAL, CheckDefinition, HealthCheck, TxnCheckOp, TxnOp},
    sync::lock,
    watched::{CHECK, Trial},
};
use agent_config::definition::{Check, SECOND_RUN};
use agent_store::state::{NodeKey, command::Command};
use tokio::time::{Instant, sleep, sleep_until};

use super::{IsOffline, Probe};
use crate::server::Server;

/// Minimum time between two writes that only change the output: the default of `check_update_interval`.
const OUTPUT_INTERVAL: Duration = Duration::from_secs(300);
/// Maximum time until the next run, if a result could not be used.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// If a run ends this long after its timeout, the server was paused, and the result says nothing about the host.
const PAUSED: Duration = Duration::from_secs(2);
/// If its followers need longer than this to confirm the leader, it may have been without a network. TCP repeats a lost
/// packet after 200 ms at the earliest.
const PROMPT: Duration = Duration::from_millis(150);

/// What a task checks.
pub(super) struct Job {
    pub key: NodeKey,
    pub definition: CheckDefinition,
    /// The time until its first run.
    pub delay: Duration,
}

struct Checker {
    server: Server,
    job: Job,
    is_offline: IsOffline,
    /// When this task has last written a result.
    written: Option<Instant>,
}

/// Runs until it is aborted.
pub(super) async fn run(server: Server, job: Job, is_offline: IsOffline) {
    let check = Check::of_watched_host(&job.definition);
    let mut checker = Checker { server, job, is_offline, written: None };
    match check {
        Ok(check) => checker.repeat(&check).await,
        // An archive or an older leader has stored this definition.
        Err(why) => loop {
            let output = format!("This check cannot run: {why}");
            checker.record(Trial { status: CRITICAL.into(), output, ..Trial::default() }, RETRY_INTERVAL).await;
            sleep(RETRY_INTERVAL).await;
        },
    }
}

impl Checker {
    /// The second run is at a random point of the interval, so that checks do not stay in step.
    async fn repeat(&mut self, check: &Check) {
        let Some((interval, timeout)) = check.kind.interval_and_timeout() else { return };
        let probe = (self.server.shared.config.probes)(check);
        let phase = interval.mul_f64(rand::random());
        sleep(if self.job.delay < interval { self.job.delay } else { phase }).await;
        let first = self.check_once(&probe, interval, timeout).await;
        // After a power cut, the server is often ready before the host.
        if first == CRITICAL && phase > SECOND_RUN {
            sleep(SECOND_RUN).await;
            self.check_once(&probe, interval, timeout).await;
        }
        sleep(phase).await;
        loop {
            let began = Instant::now();
            let was_critical = self.is_critical();
            let status = self.check_once(&probe, interval, timeout).await;
            // With a long interval, one lost request would last until its alert.
            let wait = if status == CRITICAL && !was_critical { interval.min(SECOND_RUN) } else { interval };
            // The random part moves apart checks that delay each other.
            sleep_until(began + wait + began.elapsed().min(timeout).mul_f64(rand::random())).await;
        }
    }

    /// Runs the check until the catalog has its result, and returns that status.
    async fn check_once(&mut self, probe: &Probe, interval: Duration, timeout: Duration) -> String {
        let mut is_repeated = false;
        loop {
            let turn = self.server.shared.watched.runs.acquire().await;
            let began = Instant::now();
            let was_offline = (self.is_offline)();
            let result = probe().await;
            drop(turn);
            let status = result.status.clone();
            if began.elapsed() > timeout + PAUSED {
                continue;
            }
            if status == CRITICAL && (was_offline || (self.is_offline)()) {
                lock(&self.server.shared.watched.hosts).outdate(&self.job.key);
                sleep(interval.min(RETRY_INTERVAL)).await;
                continue;
            }
            if status == CRITICAL && !is_repeated && !self.is_critical() && !self.has_network().await {
                is_repeated = true;
                continue;
            }
            if self.record(result, interval + 2 * timeout).await {
                return status;
            }
            sleep(interval.min(RETRY_INTERVAL)).await;
        }
    }

    fn is_critical(&self) -> bool {
        let state = self.server.store().state();
        state.node(&self.job.key).and_then(|entry| entry.checks.get(CHECK)).is_some_and(|it| it.status() == CRITICAL)
    }

    /// Whether the leader reaches its followers now. If it does not, this waits until it does, or has lost its leadership.
    async fn has_network(&self) -> bool {
        let began = Instant::now();
        let _turn = self.server.shared.watched.writes.acquire().await;
        self.server.consensus().read_barrier().await.is_ok() && began.elapsed() < PROMPT
    }

    /// Returns whether the catalog has the status of `result`. The next result is due after `wait`.
    async fn record(&mut self, result: Trial, wait: Duration) -> bool {
        let state = self.server.store().state();
        let stored = state.node(&self.job.key).and_then(|entry| entry.checks.get(CHECK)).cloned();
        drop(state);
        let Some(stored) = stored.filter(|check| check.definition() == Some(&self.job.definition)) else {
            return false;
        };
        let is_other_status = stored.status() != result.status;
        let is_output_due = self.written.is_none_or(|at| at.elapsed() >= OUTPUT_INTERVAL);
        if is_other_status || is_output_due && stored.output() != result.output {
            let check = HealthCheck { status: result.status, output: result.output, ..stored.to_stored_model() };
            let written = Box::pin(self.write(check)).await;
            self.written = Some(Instant::now());
            if let (Err(why), true) = (written, is_other_status) {
                log_seldom!(warn, "the status of a watched host is not saved: node={:?} error={why:?}", self.job.key);
                lock(&self.server.shared.watched.hosts).outdate(&self.job.key);
                return false;
            }
        }
        lock(&self.server.shared.watched.hosts).confirm(&self.job.key, wait);
        true
    }

    /// Replaces the check, unless somebody has changed or removed it meanwhile.
    async fn write(&self, check: HealthCheck) -> Result<(), String> {
        let _turn = self.server.shared.watched.writes.acquire().await;
        // A leader that has lost its network sees all hosts fail. If that were in its log, it could be committed later.
        self.server.consensus().read_barrier().await.map_err(|error| error.to_string())?;
        let op = TxnOp { check: Some(TxnCheckOp { verb: "cas".into(), check }), ..TxnOp::default() };
        let outcome = self.server.propose(Command::Txn(vec![op])).await.map_err(|error| error.to_string())?;
        match outcome.txn.and_then(|reply| reply.errors?.pop()) {
            Some(error) => Err(error.what),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    };

    use agent_base::{
        clock::UnixTime,
        model::{Empty, PASSING},
    };
    use agent_health::ProblemKind;
    use agent_rpc::{Rpc, authorizer::AllowAll};
    use serde_json::json;

    use super::*;
    use crate::{fake_consensus, server::ServerConfig, watched::Probes};

    const INTERVAL: Duration = Duration::from_secs(300);

    /// Returns a server with the store of `other`, which checks the passing host `nas` with `probe`.
    async fn watch(other: &Server, probe: Probe) -> Server {
        let probes: Probes = Arc::new(move |_| Arc::clone(&probe));
        let server = Server::new(ServerConfig { probes, ..fake_consensus::beside(other, Arc::new(AllowAll)) });
        let definition = json!({"TCP": "nas:1", "Interval": INTERVAL.as_nanos() as u64});
        let host = json!({
            "Node": "nas", "Address": "10.0.0.2", "NodeMeta": {"lictor-watch": "true"}, "Service": {"Service": "nas"},
            "Check": {"CheckID": CHECK, "ServiceID": "nas", "Status": PASSING, "Definition": definition},
        });
        let _: Option<Empty> = Rpc::new(server.clone()).call("Catalog.Register", &host).await.unwrap();
        tokio::spawn(crate::watched::run(server.clone(), Arc::new(|| false)));
        server
    }

    /// Lets one run of a passing check fail, and returns for how many seconds the host is critical. After that run, the
    /// leader needs `barrier_seconds` to reach its followers.
    async fn critical_seconds(barrier_seconds: u64) -> u64 {
        let fails = Arc::new(AtomicBool::new(false));
        let next_fails = Arc::clone(&fails);
        let probe: Probe = Arc::new(move || {
            let status = if next_fails.swap(false, Ordering::Relaxed) { CRITICAL } else { PASSING };
            Box::pin(std::future::ready(Trial { status: status.into(), output: status.into(), ..Trial::default() }))
        });
        let (server, consensus) = fake_consensus::server();
        let server = watch(&server, probe).await;
        sleep(2 * INTERVAL).await;

        consensus.barrier_seconds.store(barrier_seconds, Ordering::Relaxed);
        fails.store(true, Ordering::Relaxed);
        let mut seconds = 0;
        for _ in 0..3 * INTERVAL.as_secs() {
            sleep(Duration::from_secs(1)).await;
            let state = server.store().state();
            seconds += u64::from(state.node("nas").unwrap().checks.get(CHECK).unwrap().status() == CRITICAL);
        }
        assert!(!fails.load(Ordering::Relaxed));
        seconds
    }

    #[tokio::test(start_paused = true)]
    async fn one_failure_does_not_last_for_a_long_interval() {
        let seconds = critical_seconds(0).await;
        assert!(seconds.abs_diff(SECOND_RUN.as_secs()) <= 1, "{seconds}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_without_a_network_does_not_blame_the_host() {
        assert_eq!(critical_seconds(2).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_without_a_result_is_unknown_at_once_and_a_problem_of_the_cluster_if_that_lasts() {
        let server = watch(&fake_consensus::server().0, Arc::new(|| Box::pin(std::future::pending()))).await;
        let found = || {
            let all = server.findings(UnixTime::now());
            Vec::from_iter(all.iter().map(|finding| (finding.kind, server.is_briefly_unchecked(finding))))
        };
        sleep(Duration::from_secs(29)).await;
        assert_eq!(found(), [(ProblemKind::Unchecked, true)]);
        sleep(Duration::from_secs(3)).await;
        assert_eq!(found(), [(ProblemKind::Unchecked, false), (ProblemKind::Watching, false)]);
    }
}
