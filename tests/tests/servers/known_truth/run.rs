//! The workload: it plays the outages of a schedule, and probes the leader meanwhile.

use std::{fs, time::Duration};

use agent_tests::{
    Result,
    cluster::{Agent, Builder, Cluster, START_TIMEOUT},
    faults::{self, Event, Fault, Step, Workload},
    peers,
    qemu::Board,
    wait,
};
use serde_json::Value;

use super::{
    cluster::{self, BOARD},
    files::Files,
    inbox::Inbox,
    margins::{AFTER, BATCH, FLAPPING, RETRY, SYNC_AFTER_RESTORE},
    outages::Outages,
    schedule::Schedule,
    statuses,
    subject::Source,
    truth::{Time, Truth},
    verdict::Verdict,
};

/// The longest time from the last fault to the last message, unless a problem flaps.
const END_TIMEOUT: Duration = RETRY.saturating_add(AFTER).saturating_add(BATCH);

pub struct Run<'a> {
    pub cluster: Cluster,
    pub board: Board,
    pub dead_server: Option<Agent>,
    pub outages: Outages,
    files: Option<Files>,
    pub truth: Truth,
    pub inbox: Inbox,
    /// When the archive for the next restore was saved.
    pub snapshot_time: Time,
    pub violations: Vec<String>,
    schedule: &'a Schedule,
    /// The position of the leader, if the last probe and all writes after it have succeeded.
    leader: Option<usize>,
}

/// Plays a schedule on a new cluster. If that fails, it prints the timeline, and the error lists all violations.
pub fn play(mut schedule: Schedule, mut builder: Builder<'_>) -> Result<()> {
    if faults::can_fill_disks(&mut schedule.steps) {
        builder = builder.disks();
    }
    let (mut cluster, board) = cluster::start(builder.servers(schedule.servers))?;
    let mut files = None;
    if !schedule.restarts.is_empty() {
        files = Some(Files::start(&mut cluster, schedule.restarts.clone())?);
    }
    let outages = Outages::register(&schedule, &cluster)?;
    cluster::enable_alerts(&cluster)?;
    let mut run = Run {
        cluster,
        board,
        dead_server: None,
        outages,
        files,
        truth: Truth::new(),
        inbox: Inbox::default(),
        snapshot_time: Time::ZERO,
        violations: Vec::new(),
        schedule: &schedule,
        leader: None,
    };
    if let Some(files) = &run.files {
        files.fail(&mut run.truth);
    }
    if let Err(error) = faults::play(&mut run, &schedule.steps).and_then(|()| run.settle()) {
        run.violations.push(format!("the run has stopped: {error}"));
    }
    run.violations.extend(run.verdict().of_messages());
    run.violations.extend(statuses::relapses(&run.truth));
    let (outages, alerts) = (run.truth.outages.len(), run.inbox.alerts.len());
    println!("{schedule}: {outages} outages and {alerts} alerts in {:.0?}", run.truth.now());
    if run.violations.is_empty() {
        return Ok(());
    }
    run.report()?;
    Err(run.violations.join("\n").into())
}

impl Workload for Run<'_> {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn tick(&mut self) -> Result<()> {
        self.inbox.receive(&self.cluster.receiver, &mut self.truth);
        let leader = self.probe();
        if let (Some(_), Err(error)) = (self.leader, &leader) {
            self.truth.note(format!("  {error}"));
        }
        self.leader = leader.ok();
        if let Some(files) = &mut self.files {
            files.advance(&mut self.cluster.clients, &mut self.truth)?;
        }
        let app = &self.cluster.clients[0].http;
        self.outages.advance(Source::Servers, app, &self.inbox, &mut self.truth)?;
        self.outages.advance(Source::Agent, app, &self.inbox, &mut self.truth)
    }

    fn before(&mut self, number: usize, step: &Step) -> Result<()> {
        if let Some(change) = self.schedule.work[number].change {
            self.toggle(change)?;
        }
        if let Some(victim) = self.schedule.work[number].death {
            let leader = self.wait_for_leader()?;
            self.kill_for_good((leader + victim) % self.cluster.servers.len())?;
            self.leader = None;
        }
        self.outages.begin_step(self.truth.now(), number);
        self.pass(step.lead)
    }

    fn during(&mut self, step: &Step, length: Duration) -> Result<()> {
        if Fault::DISKS.contains(&step.fault) { self.wait_for_disk_alert() } else { self.pass(length) }
    }

    fn note(&mut self, event: Event<'_>) -> Result<()> {
        self.follow(event)
    }

    fn wait_for_leader(&mut self) -> Result<usize> {
        self.pass_until(START_TIMEOUT, |run| run.leader.is_some())?;
        Ok(self.leader.ok_or("no leader works")?)
    }
}

impl Run<'_> {
    /// Waits until the open alerts and `lictor status` show what is dead.
    fn settle(&mut self) -> Result<()> {
        let is_settled = |run: &Run| {
            run.outages.is_done()
                && run.files.as_ref().is_none_or(|files| files.is_done(&run.truth))
                && run.verdict().of_end().is_empty()
        };
        self.pass_until(END_TIMEOUT, is_settled)?;
        if self.truth.faults_of(&[Fault::Restore]).next().is_some() {
            self.pass_until(SYNC_AFTER_RESTORE - RETRY, is_settled)?;
        }
        if self.inbox.open().any(|alert| self.inbox.has_returned(alert)) {
            self.pass_until(FLAPPING, is_settled)?;
        }
        self.violations.extend(self.verdict().of_end());
        self.wait_for_leader()?;
        self.violations.extend(statuses::hidden_failures(&self.truth, &self.status()?));
        // A recovery that was too early for an alert may still be on its way to the catalog.
        let invented = |run: &Run| run.status().map(|status| statuses::invented_failures(&run.truth, &status));
        self.pass_until(RETRY, |run| invented(run).is_ok_and(|violations| violations.is_empty()))?;
        self.violations.extend(invented(self)?);
        wait::check(self.outages.is_done(), || "a service still waits for its loss, or for the alert about it".into())
    }

    /// Finds the working leader, and makes the requests that need one. No server forwards them, so none is applied late.
    fn probe(&mut self) -> Result<usize> {
        let at = cluster::working_leader(&self.cluster).ok_or("no leader works")?;
        let leader = &self.cluster.servers[at];
        self.truth.add_probe(&leader.http.get("/v1/health/state/critical")?, &leader.http.get("/v1/catalog/services")?);
        if self.leader != Some(at) {
            self.truth.note_election(&leader.name);
        }
        self.outages.advance(Source::CatalogApi, &leader.http, &self.inbox, &mut self.truth)?;
        Ok(at)
    }

    fn status(&self) -> Result<Value> {
        self.cluster.server().cli().json("status -format=json")
    }

    fn verdict(&self) -> Verdict<'_> {
        Verdict { truth: &self.truth, inbox: &self.inbox }
    }

    /// Prints the timeline, and saves it with the logs.
    fn report(&mut self) -> Result<()> {
        let schedule = self.schedule;
        self.truth.timeline.sort_by_key(|(time, _)| *time);
        let mut lines: Vec<String> =
            self.truth.timeline.iter().map(|(time, event)| format!("{:6.1} {event}", time.as_secs_f32())).collect();
        lines.extend(self.violations.iter().cloned());
        let timeline = lines.join("\n") + "\n";
        let name = format!("servers-{}-faults-{}-seed-{}", schedule.servers, schedule.steps.len(), schedule.seed);
        let folder = peers::root().join("target/known-truth").join(name);
        println!("{schedule}, with logs in {}:\n{timeline}", folder.display());
        fs::create_dir_all(&folder)?;
        for agent in self.cluster.agents().chain(&self.dead_server) {
            fs::write(folder.join(&agent.name), agent.log())?;
        }
        fs::write(folder.join(BOARD), self.board.log())?;
        Ok(fs::write(folder.join("timeline"), timeline)?)
    }
}
