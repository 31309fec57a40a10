//! Disturbs the servers.

use std::{fs, time::Duration};

use agent_tests::{Result, cluster::SETTLE_TIMEOUT, wait};

use super::{
    cluster::BOARD,
    machines::Change,
    margins::{self, AFTER, BATCH},
    run::Run,
    schedule::Step,
    subject::Subject,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill,
    /// All servers, a client and the board lose their power, and only the servers return.
    PowerCut,
    Pause,
    CutOff,
    RollingRestart,
    Restore,
    /// The operator makes room while the servers run.
    FullDisk,
    /// The operator stops the servers, makes room, and starts them.
    FullDiskAndRestart,
    WrongClock,
    /// The servers are also killed, and start with the right time.
    WrongClockAndKill,
}

use Fault::{
    CutOff, FullDisk, FullDiskAndRestart, Kill, Pause, PowerCut, Restore, RollingRestart, WrongClock, WrongClockAndKill,
};

impl Fault {
    pub const ALL: [Fault; 10] = [
        Kill,
        PowerCut,
        Pause,
        CutOff,
        RollingRestart,
        Restore,
        FullDisk,
        FullDiskAndRestart,
        WrongClock,
        WrongClockAndKill,
    ];
    /// The faults that can interrupt the leader, or the calls of agents.
    pub const INTERRUPTIONS: [Fault; 9] =
        [Kill, PowerCut, Pause, CutOff, RollingRestart, Restore, FullDisk, FullDiskAndRestart, WrongClockAndKill];
    pub const DISKS: [Fault; 2] = [FullDisk, FullDiskAndRestart];
    pub const CLOCKS: [Fault; 2] = [WrongClock, WrongClockAndKill];
}

impl Run {
    /// Causes the fault of a step, and repairs it. The workload goes on meanwhile.
    pub fn disturb(&mut self, step: &Step) -> Result<()> {
        let leader = self.wait_for_leader()?;
        let servers = &self.cluster.servers;
        let victims: &[usize] = &step.victims.clone().map(|at| (leader + at) % servers.len()).collect::<Vec<_>>();
        let names: Vec<&str> = victims.iter().map(|at| servers[*at].name.as_str()).collect();
        self.truth.begin_fault(step.fault, &names.join(", "));
        match step.fault {
            Kill => self.crash(victims, step.length)?,
            PowerCut => {
                Change::ClientPower.fail(&mut self.cluster, &mut self.truth)?;
                Change::BoardPower.fail(&mut self.cluster, &mut self.truth)?;
                self.crash(victims, step.length)?;
            }
            Pause => self.pause(victims, step.length)?,
            CutOff => self.cut_off(victims, step.length)?,
            RollingRestart => self.restart_one_by_one(victims)?,
            Restore => self.restore(leader)?,
            FullDisk => {
                self.fill_disks(victims)?;
                self.make_room(victims)?;
            }
            FullDiskAndRestart => {
                self.fill_disks(victims)?;
                self.stop(victims)?;
                self.make_room(victims)?;
                self.start(victims)?;
            }
            WrongClock => {
                self.set_clocks(victims, step.clock_step)?;
                self.pass(step.length)?;
                self.set_clocks(victims, 0)?;
            }
            WrongClockAndKill => {
                self.set_clocks(victims, step.clock_step)?;
                self.pass(step.length / 2)?;
                self.kill(victims)?;
                self.pass(step.length / 2)?;
                self.set_clocks(victims, 0)?;
                if step.clock_step > 0 {
                    // "If the clock was ahead, and was corrected while the agent was stopped, delete the file"
                    victims.iter().try_for_each(|at| fs::remove_file(self.cluster.servers[*at].data("latest-time")))?;
                }
                self.start(victims)?;
            }
        }
        self.truth.end_fault(step.fault);
        Ok(())
    }

    pub fn save_snapshot(&mut self) -> Result<()> {
        let leader = self.wait_for_leader()?;
        let archive = self.cluster.servers[leader].http.get_bytes("/v1/snapshot")?;
        self.truth.note("a snapshot is saved".into());
        self.snapshot = Some((self.truth.now(), archive));
        Ok(())
    }

    fn restore(&mut self, leader: usize) -> Result<()> {
        let (saved, archive) = self.snapshot.take().ok_or("the schedule has saved no snapshot")?;
        let start = self.truth.now();
        let http = &self.cluster.servers[leader].http;
        wait::until("the restore", SETTLE_TIMEOUT, || http.put_bytes("/v1/snapshot", &archive))?;
        // "Checks have their status from the snapshot until their agents sync" (servers.md). "Alerts that are open on the
        // leader or in the snapshot are sent again" (alerts.md).
        for subject in self.truth.subjects() {
            if margins::possibly_down(&self.truth, &subject).iter().any(|span| span.contains(&saved)) {
                self.truth.doubt(&subject, start.saturating_sub(AFTER)..self.truth.now());
            }
        }
        self.workload.roll_back(saved, &mut self.truth);
        Ok(())
    }

    fn crash(&mut self, victims: &[usize], length: Duration) -> Result<()> {
        self.kill(victims)?;
        self.pass(length)?;
        self.start(victims)
    }

    fn restart_one_by_one(&mut self, victims: &[usize]) -> Result<()> {
        for &at in victims {
            self.stop(&[at])?;
            self.start(&[at])?;
            self.cluster.servers[at].ready()?;
            self.wait_for_leader()?;
        }
        Ok(())
    }

    fn pause(&mut self, victims: &[usize], length: Duration) -> Result<()> {
        for &at in victims {
            self.cluster.servers[at].pause()?;
            self.cluster.paused.push(at);
            self.truth.fail(&self.server(at));
        }
        self.pass(length)?;
        for at in std::mem::take(&mut self.cluster.paused) {
            self.truth.recover(&self.server(at));
            self.cluster.servers[at].resume()?;
        }
        Ok(())
    }

    fn cut_off(&mut self, victims: &[usize], length: Duration) -> Result<()> {
        let hosts: Vec<u8> = victims.iter().map(|at| self.cluster.servers[*at].host).collect();
        let start = self.truth.now();
        self.cluster.proxy.part_gossip_too(&hosts);
        self.pass(length)?;
        self.cluster.proxy.heal();

        // A node has failed if it "is unreachable" (alerts.md) for the majority of the servers.
        let is_majority = victims.len() > self.cluster.servers.len() / 2;
        let (inside, outside): (Vec<_>, Vec<_>) = self.cluster.agents().partition(|agent| hosts.contains(&agent.host));
        let unreachable = if is_majority { outside } else { inside };
        for agent in unreachable {
            self.truth.doubt(&Subject::node(&agent.name), start..self.truth.now());
        }
        if is_majority {
            self.truth.doubt(&Subject::node(BOARD), start..self.truth.now());
        }
        Ok(())
    }

    /// Fills the disks, and waits for the alert about that.
    fn fill_disks(&mut self, victims: &[usize]) -> Result<()> {
        let start = self.truth.now();
        for &at in victims {
            let Some(disk) = self.cluster.servers[at].disk() else { return Ok(()) };
            disk.fill()?;
        }
        let is_reported = |run: &Run| run.inbox.open().any(|alert| alert.key.kind == "disk");
        self.pass(AFTER)?;
        if !self.pass_until(BATCH, is_reported)? {
            self.violations.push(format!("unreported: the disks that were filled at {start:.1?}"));
        }
        // "A follower that exhausts this reserve counts as failed until it has space" (servers.md).
        for &at in victims {
            self.truth.doubt(&self.server(at), start..self.truth.now());
        }
        Ok(())
    }

    fn make_room(&self, victims: &[usize]) -> Result<()> {
        victims.iter().filter_map(|at| self.cluster.servers[*at].disk()).try_for_each(|disk| disk.make_room())
    }

    fn set_clocks(&mut self, victims: &[usize], seconds: i64) -> Result<()> {
        self.truth.note(format!("the clocks are off by {seconds} s"));
        victims.iter().try_for_each(|at| self.cluster.servers[*at].set_clock(seconds * 1000))
    }

    fn kill(&mut self, victims: &[usize]) -> Result<()> {
        for &at in victims {
            self.cluster.servers[at].kill()?;
            self.truth.fail(&self.server(at));
        }
        Ok(())
    }

    fn stop(&mut self, victims: &[usize]) -> Result<()> {
        for &at in victims {
            self.cluster.servers[at].terminate()?;
            self.truth.fail(&self.server(at));
        }
        Ok(())
    }

    fn start(&mut self, victims: &[usize]) -> Result<()> {
        for &at in victims {
            self.truth.recover(&self.server(at));
            self.cluster.servers[at].restart()?;
        }
        Ok(())
    }

    fn server(&self, at: usize) -> Subject {
        Subject::node(&self.cluster.servers[at].name)
    }
}
