//! What the faults of the servers mean for the truth.

use agent_tests::{
    Result,
    faults::{Event, Fault, Workload as _},
};

use super::{
    cluster::BOARD,
    machines::Change,
    margins::{self, AFTER, BATCH},
    run::Run,
    subject::Subject,
    truth::Span,
};

impl Run<'_> {
    pub fn follow(&mut self, event: Event<'_>) -> Result<()> {
        match event {
            Event::SnapshotSaved => {
                self.truth.note("a snapshot is saved".into());
                self.snapshot_time = self.truth.now();
            }
            Event::Begins(fault, victims) => {
                let names: Vec<&str> = victims.iter().map(|at| self.cluster.servers[*at].name.as_str()).collect();
                self.truth.begin_fault(fault, &names.join(", "));
                // A client and the board lose their power too, and only the servers return.
                if fault == Fault::PowerCut {
                    self.switch_off(Change::ClientPower)?;
                    self.switch_off(Change::BoardPower)?;
                }
            }
            Event::Down(at) => self.truth.fail(&self.server(at)),
            Event::Up(at) => self.truth.recover(&self.server(at)),
            Event::ClocksOff(seconds) => self.truth.note(format!("the clocks are off by {seconds} s")),
            Event::Ends(fault, victims) => {
                let span = self.truth.end_fault(fault);
                match fault {
                    Fault::CutOff => self.doubt_unreachable(victims, &span),
                    Fault::Restore => self.doubt_restored(&span),
                    // "A follower that exhausts this reserve counts as failed until it has space" (servers.md).
                    Fault::FullDisk | Fault::FullDiskAndRestart => {
                        victims.iter().for_each(|at| self.truth.doubt(&self.server(*at), span.clone()));
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Waits for the alert about disks that have just been filled.
    pub fn wait_for_disk_alert(&mut self) -> Result<()> {
        let start = self.truth.now();
        self.pass(AFTER)?;
        if !self.pass_until(BATCH, |run| run.inbox.open().any(|alert| alert.key.kind == "disk"))? {
            self.violations.push(format!("unreported: the disks that were filled at {start:.1?}"));
        }
        Ok(())
    }

    /// A node has failed if it "is unreachable" (alerts.md) for the majority of the servers.
    fn doubt_unreachable(&mut self, victims: &[usize], cut: &Span) {
        let hosts: Vec<u8> = victims.iter().map(|at| self.cluster.servers[*at].host).collect();
        let servers = self.cluster.servers.len();
        let has_majority_inside = victims.len() > servers / 2;
        let has_majority_outside = servers - victims.len() > servers / 2;
        for agent in self.cluster.agents() {
            let has_majority = if hosts.contains(&agent.host) { has_majority_inside } else { has_majority_outside };
            if !has_majority {
                self.truth.doubt(&Subject::node(&agent.name), cut.clone());
            }
        }
        if !has_majority_outside {
            self.truth.doubt(&Subject::node(BOARD), cut.clone());
        }
    }

    /// "Checks have their status from the snapshot until their agents sync" (servers.md). "Alerts that are open on the
    /// leader or in the snapshot are sent again" (alerts.md).
    fn doubt_restored(&mut self, restore: &Span) {
        for subject in self.truth.subjects() {
            if margins::possibly_down(&self.truth, &subject).iter().any(|span| span.contains(&self.snapshot_time)) {
                self.truth.doubt(&subject, restore.start.saturating_sub(AFTER)..restore.end);
            }
        }
        self.outages.roll_back(self.snapshot_time, &mut self.truth);
    }

    fn server(&self, at: usize) -> Subject {
        Subject::node(&self.cluster.servers[at].name)
    }
}
