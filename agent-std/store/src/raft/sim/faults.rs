//! Causes the faults of a run. At the end, stops all faults and checks that the servers agree.

use tokio::sync::oneshot;

use super::{machine::content, world::World};
use crate::raft::{
    faulty_disk::Fault,
    servers::{Server, Suffrage},
};

/// Longest pause of a server in milliseconds: twice the longest election timeout of a server with `raft_multiplier` 1,
/// and longer than any lease.
const LONG_PAUSE: u64 = 4000;
/// A day in milliseconds.
const DAY: u64 = 86_400_000;

impl World {
    fn change_servers(&mut self) {
        let Some(leader) = self.leader() else { return };
        let number = self.random.below(self.hosts.len() as u64) as usize;
        let mut server = self.hosts[number].server.clone();
        server.suffrage = Suffrage::Staging;
        let (reply, _) = oneshot::channel();
        // Keep at least three voters, so that the run makes progress.
        let voters = self.node(leader).servers().voters();
        if number != leader && voters > 3 && self.random.one_in(2) {
            self.node(leader).remove_server(&server.id, reply);
        } else {
            self.node(leader).add_server(server, reply);
        }
        self.process(leader);
    }

    /// Replaces as many voters as there are non-voters, all at once. If there are no non-voters, a voter becomes one.
    fn exchange_servers(&mut self) {
        let Some(leader) = self.leader() else { return };
        let servers = self.node(leader).servers().clone();
        let own = &self.hosts[leader].server.id;
        let of = |suffrage| servers.iter().filter(move |server| server.suffrage == suffrage && server.id != *own);
        let mut put: Vec<Server> =
            of(Suffrage::NonVoter).map(|server| Server { suffrage: Suffrage::Voter, ..server.clone() }).collect();
        if put.is_empty() && servers.voters() > 3 {
            put.extend(
                of(Suffrage::Voter).next().map(|voter| Server { suffrage: Suffrage::NonVoter, ..voter.clone() }),
            );
        }
        let gone: Vec<String> = of(Suffrage::Voter).take(put.len()).map(|server| server.id.clone()).collect();
        self.replace_servers(leader, gone, put);
    }

    fn replace_servers(&mut self, leader: usize, gone: Vec<String>, put: Vec<Server>) {
        self.trap = !self.quiet && self.random.one_in(2);
        let (reply, _) = oneshot::channel();
        self.node(leader).replace_servers(gone, put, reply);
        self.process(leader);
    }

    pub(super) fn trouble(&mut self) {
        let number = self.random.below(self.hosts.len() as u64) as usize;
        let kind = self.random.below(20);
        self.trace.add(&[self.now, number as u64, kind]);
        match kind {
            0 => self.loss = self.random.below(30),
            1 => self.loss = 0,
            2 | 3 => {
                for number in 0..self.hosts.len() {
                    self.group[number] = self.random.below(2);
                }
            }
            4 | 5 => self.group.fill(0),
            6 if self.hosts[number].node.is_some() => self.stop(number, true),
            7 if self.hosts[number].node.is_some() => self.stop(number, false),
            8 if self.hosts[number].node.is_some() => self.fail_disk(number),
            9 => self.change_servers(),
            10 => {
                if let Some(leader) = self.leader() {
                    let (reply, _) = oneshot::channel();
                    self.node(leader).transfer(None, reply);
                    self.process(leader);
                }
            }
            // A process is paused and continues later. Most often it is the leader.
            11 | 12 => {
                let number = self.leader().unwrap_or(number);
                let until = self.now + 1 + self.random.below(LONG_PAUSE);
                self.hosts[number].paused_until = self.hosts[number].paused_until.max(until);
            }
            // An operator or the time service sets the clock.
            13 => self.hosts[number].ahead = self.random.below(2 * DAY),
            14 => self.hosts[number].slow = if self.random.one_in(2) { 1 + self.random.below(100) } else { 0 },
            15 if self.may_flip(number) => self.flip(number),
            16 => self.exchange_servers(),
            // A firewall closes the port of a server, which still runs. Most often it is the leader.
            17 => {
                let number = self.leader().unwrap_or(number);
                self.hosts[number].refuses_until = self.now + 1 + self.random.below(LONG_PAUSE);
            }
            // A supervisor restarts a killed server at once. Most often it is the leader.
            18 => {
                let number = self.leader().unwrap_or(number);
                if self.hosts[number].node.is_some() {
                    let pause = self.random.below(200);
                    self.restart(number, pause);
                }
            }
            _ => {
                self.repair_servers();
                for number in 0..self.hosts.len() {
                    if self.hosts[number].node.is_none() {
                        self.start(number);
                    }
                }
            }
        }
    }

    /// Kills a server, and starts it again after `pause` milliseconds.
    pub(super) fn restart(&mut self, number: usize, pause: u64) {
        self.stop(number, false);
        self.run(pause);
        self.start(number);
    }

    fn fail_disk(&mut self, number: usize) {
        let after = self.random.below(5);
        let fault = match self.random.below(3) {
            0 => Fault::SyncFails(after),
            1 => Fault::Full(after * 100),
            _ => Fault::ReadFails(after),
        };
        self.hosts[number].disk.set_fault(Some(fault));
    }

    /// Raft survives the loss of one server's data only if no other server is being replaced and all servers know
    /// that. A server that does not know yet that a removal is committed still counts the removed one for its quorum.
    fn may_flip(&self, number: usize) -> bool {
        let Some(leader) = self.leader().and_then(|leader| self.hosts[leader].node.as_ref()) else { return false };
        let servers = leader.servers();
        let known = |server: &Server| {
            let host = self.hosts.iter().find(|host| host.server.id == server.id);
            let node = host.filter(|host| host.flipped.is_none()).and_then(|host| host.node.as_ref());
            node.is_some_and(|node| node.servers() == servers)
        };
        servers.voters() >= 3 && !servers.is_joint() && servers.iter().all(known) && self.hosts[number].node.is_some()
    }

    /// Stops the server and flips one bit on its disk.
    fn flip(&mut self, number: usize) {
        self.stop(number, false);
        let disk = self.hosts[number].disk.clone();
        let mut names = disk.names();
        let kept = |name: &str| name == "mark" || name.starts_with("log-") || name.starts_with("snapshot-");
        names.retain(|name| kept(name) && disk.size(name) > 0);
        if names.is_empty() {
            return;
        }
        let name = names.swap_remove(self.random.below(names.len() as u64) as usize);
        disk.flip(&name, self.random.below(disk.size(&name) * 8));
        self.hosts[number].flipped = Some(name);
    }

    /// Removes replaced servers from the configuration, and adds their successors.
    fn repair_servers(&mut self) {
        let Some(leader) = self.leader() else { return };
        let servers = self.node(leader).servers().clone();
        let is_ours = |server: &&Server| self.hosts.iter().any(|host| host.server.id == server.id);
        let gone: Vec<String> =
            servers.iter().filter(|server| !is_ours(server)).map(|server| server.id.clone()).collect();
        let missing = self.hosts.iter().map(|host| &host.server).find(|server| servers.by_id(&server.id).is_none());
        let missing = missing.cloned();
        // About half of the missing servers start as non-voters. `exchange_servers` makes them voters later.
        let suffrage = if self.random.one_in(2) { Suffrage::Staging } else { Suffrage::NonVoter };
        let missing = missing.map(|server| Server { suffrage, ..server });
        let (reply, _) = oneshot::channel();
        match missing {
            // The new server may have the address of a removed one.
            missing if !gone.is_empty() && self.random.one_in(2) => {
                self.replace_servers(leader, gone, missing.into_iter().collect());
            }
            _ if !gone.is_empty() => self.node(leader).remove_server(&gone[0], reply),
            Some(server) => self.node(leader).add_server(server, reply),
            None => {}
        }
        self.process(leader);
    }

    /// Ends all faults. Then all servers must agree on everything that was acknowledged.
    pub(super) fn settle(&mut self) {
        self.loss = 0;
        self.group.fill(0);
        self.quiet = true;
        self.trap = false;
        for number in 0..self.hosts.len() {
            self.hosts[number].disk.set_fault(None);
            self.hosts[number].slow = 0;
            if self.hosts[number].node.is_none() {
                self.start(number);
            }
        }
        let mut nudged = false;
        for _ in 0..60_000 {
            self.step();
            if self.now.is_multiple_of(1000) {
                self.repair_servers();
                self.nudge();
                nudged = self.leader().is_some();
            }
            if nudged && self.agreed() {
                return self.compare();
            }
        }
        let nodes = self.hosts.iter().filter_map(|host| host.node.as_ref());
        let states: Vec<_> = nodes.map(|node| (node.status(), node.servers().clone())).collect();
        panic!("no agreement a minute after all faults ended: {states:#?}");
    }

    fn members(&self) -> Vec<usize> {
        let Some(leader) = self.leader() else { return Vec::new() };
        let servers = self.hosts[leader].node.as_ref().expect("leads").servers();
        (0..self.hosts.len()).filter(|number| servers.by_id(&self.hosts[*number].server.id).is_some()).collect()
    }

    fn agreed(&self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let status = |number: usize| self.hosts[number].node.as_ref().expect("all run").status();
        let reached = status(leader);
        let all = self.members().into_iter().all(|number| status(number).applied_index == reached.last_log_index);
        all && self.clients_are_idle() && reached.applied_index == reached.last_log_index
    }

    fn compare(&mut self) {
        let index = self.leader().map(|leader| self.node(leader).status().applied_index).expect("agreed on one");
        let reference = self.reference.state(index);
        for number in self.members() {
            let state = self.node(number).machine().state();
            assert_eq!(content(&state), content(&reference), "server {number} has another state");
        }
        self.read_all(&reference);
        if let Err(violation) = self.histories.check() {
            panic!("{violation}");
        }
    }
}
