//! Raft as the simulation needs it: one log, which a leader with a quorum extends at once. Raft's own simulation tests the rest.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use agent_base::BoxFuture;
use agent_store::{
    consensus::{Consensus, ConsensusError, ConsensusView},
    raft,
    state::{Store, command::Command},
};
use tokio::net::TcpStream;

pub const SERVERS: usize = 3;

/// The log, and what each server knows of it. Clones share it.
#[derive(Clone, Default)]
pub struct Network(Arc<Mutex<Shared>>);

/// What a server can know about its clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClockPast {
    #[default]
    Steady,
    SteppedInLastMinute,
    /// It has seen no step.
    WrongSinceStart,
}

#[derive(Default)]
struct Shared {
    /// The true Unix time.
    time: u64,
    /// The time and the command of each entry.
    log: Vec<(u64, Vec<u8>)>,
    term: u64,
    elected: Option<usize>,
    is_cut_off: bool,
    /// The next proposal of a server times out. It is applied all the same if this is true.
    timeout: Option<bool>,
    machines: [Machine; SERVERS],
}

#[derive(Default)]
struct Machine {
    store: Arc<Store>,
    applied: usize,
    /// How far its clock is ahead, in milliseconds.
    ahead: i64,
    /// The true time of the last step of its clock, unless its server has restarted since.
    stepped: Option<u64>,
    is_paused: bool,
    /// The term that it knows, and whether it believes that it leads.
    term: u64,
    is_leader: bool,
}

impl Shared {
    fn leader(&self) -> Option<usize> {
        self.elected.filter(|id| !self.is_cut_off && !self.machines[*id].is_paused)
    }

    fn clock(&self, id: usize) -> u64 {
        self.time.saturating_add_signed(self.machines[id].ahead)
    }

    /// Returns the result of the last entry.
    fn apply(&mut self, id: usize) -> Vec<u8> {
        let machine = &mut self.machines[id];
        let mut answer = Vec::new();
        for (time, command) in &self.log[machine.applied..] {
            machine.applied += 1;
            answer = machine.store.apply(machine.applied as u64, *time, command);
        }
        answer
    }

    fn append(&mut self, id: usize, command: Vec<u8>) -> Vec<u8> {
        self.log.push((self.clock(id), command));
        self.apply(id)
    }
}

impl Network {
    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap()
    }

    pub fn set_time(&self, unix_millis: u64) {
        self.lock().time = unix_millis;
    }

    /// The server that leads, runs, and has a quorum.
    pub fn leader(&self) -> Option<usize> {
        self.lock().leader()
    }

    /// The server that has won the last election, unless it has lost its leadership since.
    pub fn elected(&self) -> Option<usize> {
        self.lock().elected
    }

    /// Begins a term. Other servers learn that with [`Network::catch_up`].
    pub fn elect(&self, id: Option<usize>) {
        let mut shared = self.lock();
        shared.term += 1;
        shared.elected = id;
        drop(shared);
        id.into_iter().for_each(|id| self.catch_up(id));
    }

    /// Tells a server the term, and applies the log to its store.
    pub fn catch_up(&self, id: usize) {
        let mut shared = self.lock();
        shared.machines[id].term = shared.term;
        shared.machines[id].is_leader = shared.elected == Some(id);
        shared.apply(id);
    }

    /// Takes the quorum from the leader, or gives it back.
    pub fn cut_off(&self, is_cut_off: bool) {
        self.lock().is_cut_off = is_cut_off;
    }

    pub fn let_next_proposal_time_out(&self, is_applied: bool) {
        self.lock().timeout = Some(is_applied);
    }

    pub fn has_timeout_pending(&self) -> bool {
        self.lock().timeout.is_some()
    }

    pub fn is_paused(&self, id: usize) -> bool {
        self.lock().machines[id].is_paused
    }

    pub fn pause(&self, id: usize, is_paused: bool) {
        self.lock().machines[id].is_paused = is_paused;
    }

    pub fn clock(&self, id: usize) -> u64 {
        self.lock().clock(id)
    }

    pub fn is_clock_right(&self, id: usize) -> bool {
        self.clock_error(id) == 0
    }

    /// How far the clock of a server is ahead, in milliseconds.
    pub fn clock_error(&self, id: usize) -> i64 {
        self.lock().machines[id].ahead
    }

    pub fn clock_past(&self, id: usize) -> ClockPast {
        let shared = self.lock();
        let machine = &shared.machines[id];
        match machine.stepped {
            None if machine.ahead != 0 => ClockPast::WrongSinceStart,
            Some(time) if shared.time <= time + 60_000 => ClockPast::SteppedInLastMinute,
            _ => ClockPast::Steady,
        }
    }

    pub fn set_clock(&self, id: usize, ahead: i64) {
        let mut shared = self.lock();
        shared.machines[id].ahead = ahead;
        shared.machines[id].stepped = Some(shared.time);
    }

    pub fn store(&self, id: usize) -> Arc<Store> {
        Arc::clone(&self.lock().machines[id].store)
    }

    /// A server has restarted, and has loaded its state into `store`.
    pub fn replace_store(&self, id: usize, store: Arc<Store>) {
        let machine = &mut self.lock().machines[id];
        machine.store = store;
        machine.is_leader = false;
        machine.stepped = None;
    }

    /// Writes for a client. There must be a leader.
    pub fn write(&self, command: Command) {
        let mut shared = self.lock();
        let leader = shared.leader().unwrap();
        shared.append(leader, command.encode().unwrap());
    }
}

/// One server's view of the network.
pub struct Seat {
    pub network: Network,
    pub id: usize,
}

impl Seat {
    fn leads(&self) -> Result<(), ConsensusError> {
        if self.network.leader() == Some(self.id) { Ok(()) } else { Err(ConsensusError::NotLeader) }
    }
}

impl Consensus for Seat {
    fn propose(&self, command: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, ConsensusError>> {
        Box::pin(async move {
            self.leads()?;
            let mut shared = self.network.lock();
            let timeout = shared.timeout.take();
            let answer = if timeout == Some(false) { Vec::new() } else { shared.append(self.id, command) };
            timeout.map_or(Ok(answer), |_| Err(ConsensusError::Unclear("timeout".into())))
        })
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), ConsensusError>> {
        Box::pin(async { self.leads() })
    }

    fn lease_read(&self) -> BoxFuture<'_, Result<(), ConsensusError>> {
        Box::pin(async { self.leads() })
    }

    fn view(&self) -> ConsensusView {
        let machine = &self.network.lock().machines[self.id];
        ConsensusView { term: machine.term, is_leader: machine.is_leader, ..ConsensusView::default() }
    }

    fn heartbeat(&self) -> Duration {
        Duration::ZERO
    }

    fn room(&self) -> std::io::Result<u64> {
        Ok(u64::MAX)
    }

    fn leadership_change(&self, _: &ConsensusView) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn configuration(&self) -> (Vec<raft::Server>, u64) {
        (Vec::new(), 0)
    }

    fn remove_server(&self, _: &str) -> BoxFuture<'_, Result<(), ConsensusError>> {
        Box::pin(async { Err(ConsensusError::Refused("the servers are fixed".into())) })
    }

    fn accept(&self, _: TcpStream, _: SocketAddr) {}
}
