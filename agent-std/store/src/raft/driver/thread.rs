//! The thread that owns the [`Node`].

use std::{
    collections::VecDeque,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::Ordering,
        mpsc::{self, RecvTimeoutError},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use agent_base::{metrics::Count, time::unix_millis};
use tokio::{
    runtime::Handle,
    sync::{oneshot, watch},
};

use super::{Clock, Leadership, Request, SharedLease};
use crate::raft::{
    disk::StorageError,
    disk_full::{OTHERS_FULL, Room},
    log_lines,
    node::{CommandAnswer, Done, Node, Outbox, ProposeError, Reply, Role, StateMachine, Status},
    servers::Servers,
    transport::Transport,
};

/// Limit of requests that the node processes together. It bounds the time between two syncs.
const MAX_BATCH_REQUESTS: usize = 1024;

/// Shows the state of the node to other threads.
pub(super) struct Publish {
    /// This server's address, for the log.
    pub(super) own: SocketAddr,
    pub(super) status: watch::Sender<Status>,
    pub(super) leadership: watch::Sender<Leadership>,
    pub(super) servers: watch::Sender<Arc<Servers>>,
    pub(super) lost: watch::Sender<bool>,
    pub(super) lease: Arc<SharedLease>,
}

impl Publish {
    pub(super) fn publish<S: StateMachine>(&self, node: &Node<S>) {
        let status = node.status();
        // Store the applied index first: a reader that sees the lease must see at least this state.
        self.lease.applied.store(status.applied_index, Ordering::Release);
        let until = node.lease().map_or(0, |lease| lease.until.as_micros() as u64);
        // A change of the servers is published before any answer to it is read, so before another voter can decide anything.
        let is_alone = until > 0 && node.servers().voters() == 1 && !node.servers().is_joint();
        self.lease.is_alone.store(is_alone, Ordering::Release);
        self.lease.until_micros.store(until, Ordering::Release);
        let leadership =
            Leadership { term: status.term, leader: status.leader.clone(), is_self: status.role == Role::Leader };
        log_lines::role(self.own, &self.status.borrow(), &status, node.servers());
        if self.status.borrow().role != status.role {
            match status.role {
                Role::Leader => Count::RaftLeader.one(),
                Role::Candidate => {
                    Count::RaftCandidate.one();
                    Count::RaftHeartbeatTimeout.one();
                }
                Role::Follower => Count::RaftFollower.one(),
            }
        }
        // Publish the status first, because a task that waits for the leadership reads the status next.
        replace(&self.status, status);
        replace(&self.leadership, leadership);
        replace(&self.lost, node.has_lost_entries());
        if **self.servers.borrow() != *node.servers() {
            let _ = self.servers.send(Arc::new(node.servers().clone()));
        }
    }

    pub(super) fn ended<S: StateMachine>(&self, node: &Node<S>) {
        self.lease.until_micros.store(0, Ordering::Release);
        let term = node.status().term;
        replace(&self.leadership, Leadership { term, leader: None, is_self: false });
    }
}

fn replace<T: PartialEq>(channel: &watch::Sender<T>, value: T) {
    channel.send_if_modified(|old| {
        let changed = *old != value;
        *old = value;
        changed
    });
}

pub(super) struct Thread<S> {
    pub(super) node: Node<S>,
    pub(super) queue: mpsc::Receiver<Request>,
    pub(super) out: Outbox,
    pub(super) transport: Transport,
    pub(super) publish: Publish,
    pub(super) clock: Clock,
    pub(super) tick: Duration,
    pub(super) room: Room,
    /// The commands of the present batch. They are proposed together at its end.
    pub(super) commands: Vec<(Vec<u8>, Reply<CommandAnswer>)>,
    /// The thread that writes a snapshot.
    pub(super) writer: Option<JoinHandle<()>>,
}

impl<S: StateMachine> Thread<S> {
    pub(super) fn run(&mut self, requests: &mpsc::Sender<Request>) -> Result<(), StorageError> {
        let mut last_tick = Instant::now();
        let mut batch = VecDeque::new();
        self.node.set_room(self.room.is_left());
        loop {
            self.dispatch(requests);
            // Sleep through ticks at which the node has nothing to do.
            let quiet = self.node.quiet_ticks();
            let wake = last_tick + self.tick * (quiet + 1);
            let pause = wake.saturating_duration_since(Instant::now());
            let pause = self.node.deadline().map_or(pause, |due| pause.min(due.saturating_sub(self.clock.elapsed())));
            match self.queue.recv_timeout(pause) {
                Ok(request) => batch.push_back(request),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            let now = Instant::now();
            // If the thread wakes up more than a tick late, all missed ticks count as one. The server was stalled, so
            // it cannot know whether the leader was silent during that time.
            if now < wake + self.tick {
                let slept = ((now - last_tick).as_micros() / self.tick.as_micros()) as u32;
                for _ in 0..slept.min(quiet) {
                    self.node.tick();
                    last_tick += self.tick;
                }
            }
            batch.extend(self.queue.try_iter().take(MAX_BATCH_REQUESTS));
            self.node.set_time(self.clock.elapsed(), unix_millis());
            self.room.look_again();
            for request in batch.drain(..) {
                if let Request::Stop(reply) = request {
                    self.node.propose_all(self.commands.drain(..));
                    self.node.process(&mut self.out)?;
                    self.dispatch(requests);
                    let _ = reply.send(Ok(()));
                    return Ok(());
                }
                self.handle(request)?;
            }
            self.node.propose_all(self.commands.drain(..));
            if Instant::now() >= last_tick + self.tick {
                self.node.tick();
                last_tick = Instant::now();
            }
            self.node.process(&mut self.out)?;
        }
    }

    fn handle(&mut self, request: Request) -> Result<(), StorageError> {
        match request {
            Request::Asked(request, room) => {
                drop(room);
                self.handle(*request)?;
            }
            Request::Propose(command, reply) => self.propose(command, reply),
            Request::ProposeUrgent(command, reply) => self.propose_urgent(command, reply),
            Request::Barrier(reply) => self.node.read_barrier(reply),
            Request::AddServer(server, reply) => self.node.add_server(server, reply),
            Request::RemoveServer(id, reply) => self.node.remove_server(&id, reply),
            Request::ReplaceServers(gone, put, reply) => self.node.replace_servers(gone, put, reply),
            Request::Transfer(target, reply) => {
                self.node.transfer(target.as_deref(), reply);
                // The other server may lead as soon as it gets the request. From then on, no read may rely on this
                // server's lease.
                self.publish.publish(&self.node);
            }
            Request::Bootstrap(servers, reply) => {
                self.node.bootstrap(Servers::new(servers))?;
                let _ = reply.send(Ok(()));
            }
            Request::Message(message, _room) => {
                // The answer tells the leader whether this disk is full.
                if !self.node.is_leader() {
                    self.node.set_room(self.room.is_left());
                }
                self.node.step(message);
            }
            Request::Snapshot(message, received) => self.node.step_snapshot(message, received),
            Request::SnapshotSent(to, stored) => self.node.on_snapshot_sent(to, stored),
            Request::Unreachable(to) => self.node.on_unreachable(to),
            Request::Ended(server) => self.node.on_ended(server),
            Request::SnapshotWritten(result) => self.node.on_snapshot_written(result)?,
            Request::Stop(_) => {}
        }
        Ok(())
    }

    /// Takes a command, if the disks have room for it.
    fn propose(&mut self, command: Vec<u8>, reply: Reply<CommandAnswer>) {
        match self.lack_of_room() {
            Some(why) => drop(reply.send(Err(why))),
            None => self.commands.push((command, reply)),
        }
    }

    /// Takes a command, if the disks or their reserves have room for it.
    fn propose_urgent(&mut self, command: Vec<u8>, reply: Reply<CommandAnswer>) {
        match self.lack_of_room() {
            Some(ProposeError::DiskFull(_)) if self.room.spend_reserve(command.len()) => {}
            Some(why) => return drop(reply.send(Err(why))),
            None => self.room.forget_spent_reserve(),
        }
        self.commands.push((command, reply));
    }

    /// Returns why a leader cannot store a command. If only others can, it hands its leadership over.
    fn lack_of_room(&mut self) -> Option<ProposeError> {
        if !self.node.is_leader() {
            return None;
        }
        if self.room.is_left() {
            return self.node.are_followers_full().then_some(ProposeError::DiskFull(OTHERS_FULL));
        }
        if let Some(successor) = self.node.successor_with_room().cloned()
            && self.room.hand_over()
        {
            log::warn!("raft: leadership is handed to {}, whose disk has room", successor.name);
            let (done, _) = oneshot::channel();
            self.node.transfer(Some(&successor.id), done);
            // End the lease before the other server can lead, as in `handle`.
            self.publish.publish(&self.node);
        }
        Some(self.room.refusal())
    }

    fn dispatch(&mut self, requests: &mpsc::Sender<Request>) {
        // Publish first. A vote among the messages may make another server the leader, and from then on no read may
        // rely on this server's lease.
        self.publish.publish(&self.node);
        self.transport.send(self.out.messages.drain(..), self.node.servers());
        answer(&mut self.out.answers);
        self.node.announce();
        if let Some(job) = self.out.job.take() {
            let (index, done) = (job.meta.index, requests.clone());
            let spawned = std::thread::Builder::new().name("raft-snapshot".into()).spawn(move || {
                let _ = done.send(Request::SnapshotWritten(job.run()));
            });
            match spawned {
                Ok(writer) => self.writer = Some(writer),
                // The node tries again later, as after a full disk.
                Err(error) => {
                    let source = io::Error::other(format!("cannot start its thread: {error}"));
                    let _ = requests.send(Request::SnapshotWritten(Err(StorageError::Snapshot { index, source })));
                }
            }
        }
    }
}

/// Wakes the callers. A task does that if there are several, because each wake-up from this thread is a system call.
fn answer(answers: &mut Vec<Done>) {
    match Handle::try_current() {
        Ok(runtime) if answers.len() > 2 => {
            let answers = std::mem::take(answers);
            runtime.spawn(async { answers.into_iter().for_each(Done::send) });
        }
        _ => answers.drain(..).for_each(Done::send),
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use agent_base::connect::tcp_connector;

    use super::*;
    use crate::raft::sim;

    #[tokio::test]
    async fn the_lease_is_over_before_another_server_is_asked_to_lead() {
        let node = sim::leader_within_its_lease();
        let (requests, queue) = mpsc::channel();
        let own = node.status().leader.expect("it leads");
        let address = own.address;
        let unused = tcp_connector(IpAddr::from([127, 0, 0, 1]));
        let transport = Transport::new(own, node.snapshots().clone(), unused, Arc::new(|_| false), requests);
        let lease = Arc::<SharedLease>::default();
        let publish = Publish {
            own: address,
            status: watch::Sender::new(node.status()),
            leadership: watch::Sender::default(),
            servers: watch::Sender::default(),
            lost: watch::Sender::new(false),
            lease: lease.clone(),
        };
        publish.publish(&node);
        assert_ne!(lease.until_micros.load(Ordering::Acquire), 0);
        assert!(!lease.is_alone.load(Ordering::Acquire), "consistent reads must ask the other voters");
        let (clock, tick, out) = (Clock::start(), Duration::from_millis(100), Outbox::default());
        let room = Room::new(Arc::new(crate::raft::faulty_disk::MemoryDisk::new(1)));
        let mut thread =
            Thread { node, queue, out, transport, publish, clock, tick, room, commands: Vec::new(), writer: None };
        let (reply, _answer) = oneshot::channel();
        // The messages leave later, when the node processes the request.
        thread.handle(Request::Transfer(None, reply)).expect("asks no disk");
        assert_eq!(lease.until_micros.load(Ordering::Acquire), 0);
    }
}
