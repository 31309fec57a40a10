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

use super::Probe;
use crate::server::Server;

/// Minimum time between two writes that only change the output: the default of `check_update_interval`.
const OUTPUT_INTERVAL: Duration = Duration::from_secs(300);
/// Maximum time until the next run, if a result could not be used.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// If a run ends this long after its timeout, the server was paused, and the result says nothing about the host.
const PAUSED: Duration = Duration::from_secs(2);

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
    /// When this task has last written a result.
    written: Option<Instant>,
}

/// Runs until it is aborted.
pub(super) async fn run(server: Server, job: Job) {
    let check = Check::of_watched_host(&job.definition);
    let mut checker = Checker { server, job, written: None };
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
            self.check_once(&probe, interval, timeout).await;
            // The random part moves apart checks that delay each other.
            sleep_until(began + interval + began.elapsed().min(timeout).mul_f64(rand::random())).await;
        }
    }

    /// Runs the check until the catalog has its result, and returns that status.
    async fn check_once(&mut self, probe: &Probe, interval: Duration, timeout: Duration) -> String {
        loop {
            let turn = self.server.shared.watched.runs.acquire().await;
            let began = Instant::now();
            let result = probe().await;
            drop(turn);
            let status = result.status.clone();
            if began.elapsed() > timeout + PAUSED {
                continue;
            }
            if self.record(result, interval + 2 * timeout).await {
                return status;
            }
            sleep(interval.min(RETRY_INTERVAL)).await;
        }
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
