//! Access to a running state machine for other tasks.

use std::{
    collections::HashSet,
    net::SocketAddr,
    sync::{Arc, Mutex, atomic::Ordering},
};

use agent_base::{number::AtomicU64, sync::lock};
use agent_core::{
    agent::{CommandError, Outcome, Ticket},
    time,
};
use tokio::sync::{broadcast, mpsc, oneshot};

use super::{MachineJob, MachineKind, Notice, QueryAnswer, Waiter};
use crate::announcer::Publisher;

/// Maximum number of jobs in the loop's queue. Senders wait while it is full.
const JOBS: usize = 64;
/// Maximum number of events that are kept for slow subscribers.
const NOTICES: usize = 1024;

/// Access to a running machine for other tasks. Cheap to clone. The loop ends when the last handle is dropped.
pub struct Handle<K: MachineKind> {
    jobs: mpsc::Sender<MachineJob<K>>,
    notices: broadcast::Sender<Notice>,
    unsent: Arc<AtomicU64>,
    senders: Senders,
    /// The problems that this member announces in its tags.
    pub(crate) publisher: Arc<Mutex<Publisher>>,
}

/// The addresses from which datagrams have come, while somebody wants to know them.
pub(super) type Senders = Arc<Mutex<Option<HashSet<SocketAddr>>>>;

impl<K: MachineKind> Clone for Handle<K> {
    fn clone(&self) -> Self {
        Handle {
            jobs: self.jobs.clone(),
            notices: self.notices.clone(),
            unsent: self.unsent.clone(),
            senders: self.senders.clone(),
            publisher: self.publisher.clone(),
        }
    }
}

/// The loop has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the agent has stopped")]
pub struct Stopped;

/// A command failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandFailed {
    /// The machine refused the command and has changed nothing.
    #[error(transparent)]
    Refused(#[from] CommandError),
    /// See [`Stopped`].
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// Creates a handle, and the inbox for [`run`](super::run).
pub fn channel<K: MachineKind>() -> (Handle<K>, Inbox<K>) {
    let (jobs, inbox) = mpsc::channel(JOBS);
    let (notices, _) = broadcast::channel(NOTICES);
    let unsent = Arc::new(AtomicU64::new(0));
    let senders = Senders::default();
    let handle = Handle {
        jobs,
        notices: notices.clone(),
        unsent: unsent.clone(),
        senders: senders.clone(),
        publisher: Arc::default(),
    };
    (handle, Inbox { jobs: inbox, notices, unsent, senders })
}

/// The loop's end of the channels to all handles.
pub struct Inbox<K: MachineKind> {
    pub(super) jobs: mpsc::Receiver<MachineJob<K>>,
    pub(super) notices: broadcast::Sender<Notice>,
    pub(super) unsent: Arc<AtomicU64>,
    pub(super) senders: Senders,
}

impl<K: MachineKind> Handle<K> {
    /// Runs `job` inside the loop and returns its result. Keep the job short, because the machine does nothing else
    /// meanwhile.
    ///
    /// # Errors
    /// The loop has ended.
    pub async fn with<T: Send + 'static>(
        &self,
        job: impl for<'m> FnOnce(&mut K::Machine<'m>, time::Instant) -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        let (reply, result) = oneshot::channel();
        let job: MachineJob<K> = Box::new(move |machine, now| {
            // If the caller was cancelled, the result is not needed.
            let _ = reply.send(job(machine, now));
            None
        });
        self.jobs.send(job).await.map_err(|_| Stopped)?;
        result.await.map_err(|_| Stopped)
    }

    /// Makes the loop add the senders of datagrams to this set, or stops that. Returns the previous set.
    pub(crate) fn note_senders(&self, set: Option<HashSet<SocketAddr>>) -> Option<HashSet<SocketAddr>> {
        std::mem::replace(&mut lock(&self.senders), set)
    }

    /// Tells all subscribers of a change for which the machine has no event. Call it inside a job, so that it keeps its
    /// place among the other notices.
    pub(crate) fn publish(&self, notice: Notice) {
        let _ = self.notices.send(notice);
    }

    /// Starts a command and waits until it has finished.
    ///
    /// # Errors
    /// The machine refused it, or the loop ended first.
    pub async fn finish(
        &self,
        command: impl for<'m> FnOnce(&mut K::Machine<'m>, time::Instant) -> Result<Ticket, CommandError> + Send + 'static,
    ) -> Result<Outcome, CommandFailed> {
        let (reply, result) = oneshot::channel();
        let (outcome, finished) = oneshot::channel();
        let job: MachineJob<K> = Box::new(move |machine, now| {
            let accepted = command(machine, now);
            let waiter = accepted.ok().map(|ticket| Waiter { ticket, outcome, answers: None });
            let _ = reply.send(accepted.map(|_| ()));
            waiter
        });
        self.jobs.send(job).await.map_err(|_| Stopped)?;
        result.await.map_err(|_| Stopped)??;
        finished.await.map_err(|_| CommandFailed::Stopped(Stopped))
    }

    /// Sends a query to the members, which `command` starts. Returns the answers and acknowledgements when no more can
    /// arrive. With the names of `members`, it returns only theirs, as soon as all of them have answered.
    ///
    /// # Errors
    /// The machine refused it, or the loop ended first.
    pub async fn ask(
        &self,
        members: Option<&HashSet<String>>,
        command: impl for<'m> FnOnce(&mut K::Machine<'m>, time::Instant) -> Result<Ticket, CommandError> + Send + 'static,
    ) -> Result<Vec<QueryAnswer>, CommandFailed> {
        // The number of members and the timeout of the query limit what is queued here.
        let (sender, answers) = mpsc::unbounded_channel();
        let (reply, result) = oneshot::channel();
        let (outcome, finished) = oneshot::channel();
        let job: MachineJob<K> = Box::new(move |machine, now| {
            let accepted = command(machine, now);
            let waiter = accepted.ok().map(|ticket| Waiter { ticket, outcome, answers: Some(sender) });
            let _ = reply.send(accepted.map(|_| ()));
            waiter
        });
        self.jobs.send(job).await.map_err(|_| Stopped)?;
        result.await.map_err(|_| Stopped)??;
        Ok(collect(members, answers, finished).await)
    }

    /// Subscribes to all events from now on. A subscriber that is too slow learns how many events it has missed, and
    /// must read the tables of members, services and checks again.
    pub fn subscribe(&self) -> broadcast::Receiver<Notice> {
        self.notices.subscribe()
    }

    /// Number of datagrams that the socket has not accepted since the start.
    pub fn unsent(&self) -> u64 {
        self.unsent.load(Ordering::Relaxed)
    }
}

/// Collects the answers of a query, as [`Handle::ask`] says.
async fn collect<T>(
    members: Option<&HashSet<String>>,
    mut answers: mpsc::UnboundedReceiver<QueryAnswer>,
    mut finished: oneshot::Receiver<T>,
) -> Vec<QueryAnswer> {
    let mut heard: Vec<QueryAnswer> = Vec::new();
    while members.is_none_or(|members| heard.len() < members.len()) {
        tokio::select! {
            biased;
            Some(answer) = answers.recv() => {
                // A member that has just left, or that seems failed, may still answer. It must not count for another one.
                let is_wanted = members.is_none_or(|members| members.contains(&answer.from));
                // A member may send an acknowledgement and an answer, and other members may relay copies of both.
                // Count each of them once.
                let same = |known: &QueryAnswer| (&known.from, known.payload.is_some()) == (&answer.from, answer.payload.is_some());
                if is_wanted && !heard.iter().any(same) {
                    heard.push(answer);
                }
            }
            _ = &mut finished => break,
        }
    }
    heard
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_answer_of_a_member_that_has_left_does_not_replace_another() {
        let (sender, answers) = mpsc::unbounded_channel();
        let (_outcome, finished) = oneshot::channel::<()>();
        for from in ["server", "left", "server", "board"] {
            sender.send(QueryAnswer { from: from.into(), payload: Some(Vec::new()) }).unwrap();
        }
        let heard = collect(Some(&["server".into(), "board".into()].into()), answers, finished).await;
        assert_eq!(heard.iter().map(|answer| answer.from.as_str()).collect::<Vec<_>>(), ["server", "board"]);
    }
}
