//! Plays a schedule, and probes the leader meanwhile. One thread does both, so the order of all actions is known.

use std::{fs, thread, time::Duration};

use agent_tests::{Result, cluster::START_TIMEOUT, peers, wait};
use serde_json::Value;

use super::{
    cluster::{Cluster, Disks},
    faults::Fault,
    inbox::Inbox,
    margins::{AFTER, BATCH, FLAPPING, RETRY, SYNC_AFTER_RESTORE},
    schedule::Schedule,
    subject::Source,
    truth::{Time, Truth},
    verdict::Verdict,
    workload::Workload,
};

const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// The longest time from the last fault to the last message, unless a problem flaps.
const END_TIMEOUT: Duration = RETRY.saturating_add(AFTER).saturating_add(BATCH);

pub struct Run {
    pub cluster: Cluster,
    pub workload: Workload,
    pub truth: Truth,
    pub inbox: Inbox,
    /// The archive for the next restore, and when it was saved.
    pub snapshot: Option<(Time, Vec<u8>)>,
    pub violations: Vec<String>,
    /// The position of the leader, if the last probe and all writes after it have succeeded.
    leader: Option<usize>,
}

/// Plays a schedule on a new cluster. If that fails, it prints the timeline, and the error lists all violations.
pub fn play(schedule: &Schedule, disks: Disks) -> Result<()> {
    let cluster = Cluster::start(schedule.servers, disks)?;
    let workload = Workload::register(schedule, &cluster)?;
    cluster.enable_alerts()?;
    let (truth, inbox) = (Truth::new(), Inbox::default());
    let mut run = Run { cluster, workload, truth, inbox, snapshot: None, violations: Vec::new(), leader: None };
    if let Err(error) = run.play_steps(schedule).and_then(|()| run.settle()) {
        run.violations.push(format!("the run has stopped: {error}"));
    }
    run.violations.extend(run.verdict().of_messages());
    let (outages, alerts) = (run.truth.outages.len(), run.inbox.alerts.len());
    println!("{schedule}: {outages} outages and {alerts} alerts in {:.0?}", run.truth.now());
    if run.violations.is_empty() {
        return Ok(());
    }
    run.report(schedule)?;
    Err(run.violations.join("\n").into())
}

impl Run {
    /// Lets the workload go on for this long.
    pub fn pass(&mut self, length: Duration) -> Result<()> {
        self.pass_until(length, |_| false).map(drop)
    }

    /// Lets the workload go on until a condition holds. Returns false if it does not within `limit`.
    pub fn pass_until(&mut self, limit: Duration, condition: impl Fn(&Run) -> bool) -> Result<bool> {
        let deadline = self.truth.now() + limit;
        while self.truth.now() < deadline {
            self.tick()?;
            if condition(self) {
                return Ok(true);
            }
            thread::sleep(PROBE_INTERVAL);
        }
        Ok(false)
    }

    pub fn wait_for_leader(&mut self) -> Result<usize> {
        self.pass_until(START_TIMEOUT, |run| run.leader.is_some())?;
        Ok(self.leader.ok_or("no leader works")?)
    }

    fn play_steps(&mut self, schedule: &Schedule) -> Result<()> {
        for (number, step) in schedule.steps.iter().enumerate() {
            if step.saves_snapshot {
                self.save_snapshot()?;
            }
            if let Some(change) = step.change {
                change.toggle(&mut self.cluster, &mut self.truth)?;
            }
            self.workload.begin_step(self.truth.now(), number);
            self.pass(step.lead)?;
            self.disturb(step)?;
            self.wait_for_leader()?;
        }
        Ok(())
    }

    /// Waits until the open alerts and `lictor status` show what is dead.
    fn settle(&mut self) -> Result<()> {
        let is_settled =
            |run: &Run| run.workload.is_done() && run.inbox.has_all_histories() && run.verdict().of_end().is_empty();
        self.pass_until(END_TIMEOUT, is_settled)?;
        if self.truth.faults_of(&[Fault::Restore]).next().is_some() {
            self.pass_until(SYNC_AFTER_RESTORE - RETRY, is_settled)?;
        }
        if self.inbox.open().any(|alert| self.inbox.has_returned(alert)) {
            self.pass_until(FLAPPING, is_settled)?;
        }
        self.violations.extend(self.verdict().of_end());
        let leader = self.wait_for_leader()?;
        let status: Value = serde_json::from_str(&self.cluster.servers[leader].command("status", &["-format=json"])?)?;
        self.violations.extend(self.verdict().of_status(&status));
        wait::check(self.workload.is_done(), || "a service still waits for its loss, or for the alert about it".into())
    }

    fn tick(&mut self) -> Result<()> {
        self.inbox.receive(&self.cluster.receiver, &mut self.truth);
        let leader = self.probe();
        if let (Some(_), Err(error)) = (self.leader, &leader) {
            self.truth.note(format!("  {error}"));
        }
        self.leader = leader.ok();
        self.workload.advance(Source::Servers, &self.cluster.app.http, &self.inbox, &mut self.truth)?;
        self.workload.advance(Source::Agent, &self.cluster.app.http, &self.inbox, &mut self.truth)
    }

    /// Finds the working leader, and makes the requests that need one. No server forwards them, so none is applied late.
    fn probe(&mut self) -> Result<usize> {
        let at = self.cluster.working_leader().ok_or("no leader works")?;
        let leader = &self.cluster.servers[at];
        self.truth.add_probe(&leader.http.get("/v1/health/state/critical")?, &leader.http.get("/v1/catalog/services")?);
        if self.leader != Some(at) {
            self.truth.note_election(&leader.name);
        }
        self.workload.advance(Source::CatalogApi, &leader.http, &self.inbox, &mut self.truth)?;
        self.inbox.read_histories(&self.truth, &leader.http)?;
        Ok(at)
    }

    fn verdict(&self) -> Verdict<'_> {
        Verdict { truth: &self.truth, inbox: &self.inbox }
    }

    /// Prints the timeline, and saves it with the logs.
    fn report(&mut self, schedule: &Schedule) -> Result<()> {
        self.truth.timeline.sort_by_key(|(time, _)| *time);
        let mut lines: Vec<String> =
            self.truth.timeline.iter().map(|(time, event)| format!("{:6.1} {event}", time.as_secs_f32())).collect();
        lines.extend(self.violations.iter().cloned());
        let timeline = lines.join("\n") + "\n";
        let name = format!("servers-{}-faults-{}-seed-{}", schedule.servers, schedule.steps.len(), schedule.seed);
        let folder = peers::root().join("target/known-truth").join(name);
        println!("{schedule}, with logs in {}:\n{timeline}", folder.display());
        self.cluster.save_logs(&folder)?;
        Ok(fs::write(folder.join("timeline"), timeline)?)
    }
}
