//! The part of Raft that a server needs.

use std::{net::SocketAddr, time::Duration};

use agent_base::{BoxFuture, connect::Stream, model::Nanos};
use tokio::net::TcpStream;

use crate::raft::{Leadership, ProposeError, Raft, Role, Server};

/// Why Raft refused a request or did not answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsensusError {
    /// This server is not the leader. Nothing was proposed.
    #[error("not the leader")]
    NotLeader,
    /// It is unknown whether the command was or will be carried out.
    #[error("{0}")]
    Unclear(String),
    /// Raft takes no request at present: it is busy, or disks are full. Nothing was proposed.
    #[error("{0}")]
    Unavailable(String),
    /// Raft refused the request. Nothing was proposed.
    #[error("{0}")]
    Refused(String),
}

/// The current state of Raft on this server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsensusView {
    /// Raft's term.
    pub term: u64,
    /// Whether this server is the leader.
    pub is_leader: bool,
    /// The leader's RPC address, if it is known.
    pub leader: Option<SocketAddr>,
    /// Time since the last contact with the leader. `None` if there has not been any, see [`Raft::last_contact`].
    pub last_contact: Option<Duration>,
    /// Index of the last log entry.
    pub last_index: u64,
    /// Term of the last log entry.
    pub last_term: u64,
    /// Index of the last log entry that the store contains.
    pub applied_index: u64,
}

impl ConsensusView {
    /// How stale this server's state may be. The maximum if the server has never had contact with a leader.
    ///
    /// As in Consul, it is zero on a leader whose followers answer each `heartbeat`. But between two of them, a successor
    /// is possible. So a read with a `max_stale` that is too short for this gets the exact value. Zero means no limit.
    pub fn last_contact(&self, heartbeat: Duration, max_stale: Nanos) -> Nanos {
        let harmless = if max_stale > Nanos(0) { heartbeat.min(max_stale.duration()) } else { heartbeat };
        match self.last_contact {
            Some(age) if self.is_leader && age <= harmless => Nanos(0),
            age => age.map_or(Nanos(i64::MAX), Nanos::from),
        }
    }

    /// Returns the term, whether this server is the leader, and the leader's address.
    pub fn leadership(&self) -> (u64, bool, Option<SocketAddr>) {
        (self.term, self.is_leader, self.leader)
    }
}

/// Raft as a server uses it.
pub trait Consensus: Send + Sync + 'static {
    /// Proposes a command and waits until it has been carried out. Returns the store's answer.
    fn propose(&self, command: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, ConsensusError>>;
    /// Like [`Consensus::propose`], but full disks take the command as long as their reserves allow it.
    fn propose_urgent(&self, command: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, ConsensusError>> {
        self.propose(command)
    }
    /// Waits until this leader's store contains everything that was committed before the call. Asks a majority whether
    /// this server still is the leader.
    fn read_barrier(&self) -> BoxFuture<'_, Result<(), ConsensusError>>;
    /// Like [`Consensus::read_barrier`], but relies on the leader's lease and does not ask a majority.
    fn lease_read(&self) -> BoxFuture<'_, Result<(), ConsensusError>>;
    /// Returns the current state. This must be cheap, because every read calls it.
    fn view(&self) -> ConsensusView;
    /// Time between two heartbeats of a leader.
    fn heartbeat(&self) -> Duration;
    /// Returns how many bytes are free for the log on this server's disk.
    fn room(&self) -> std::io::Result<u64>;
    /// Waits until the term or the leader is no longer the same as in `seen`.
    fn leadership_change(&self, seen: &ConsensusView) -> BoxFuture<'_, ()>;
    /// Returns the servers, and the index of the log entry that contains this configuration.
    fn configuration(&self) -> (Vec<Server>, u64);
    /// Removes the server with this node id from the configuration. Only the leader can do this. To remove the leader
    /// itself, it first hands over leadership and returns [`ConsensusError::NotLeader`]. Then the caller has to ask the
    /// new leader.
    fn remove_server(&self, id: &str) -> BoxFuture<'_, Result<(), ConsensusError>>;
    /// Hands leadership to the server with this node id, or else to the one with the newest log. Returns when this
    /// server no longer leads.
    fn transfer_leadership<'a>(&'a self, _id: Option<&'a str>) -> BoxFuture<'a, Result<(), ConsensusError>> {
        Box::pin(async { Err(ConsensusError::Refused("there is no other voter to hand leadership to".into())) })
    }
    /// Takes over a connection from another server. Its first byte was 1 and has already been read.
    fn accept(&self, stream: TcpStream, peer: SocketAddr);
    /// Like [`Consensus::accept`], for a connection over TLS. The default implementation closes it.
    fn accept_secured(&self, stream: Box<dyn Stream>, peer: SocketAddr) {
        log::warn!("raft over TLS is not supported here: the connection of {peer} is closed");
        drop(stream);
    }
}

impl From<ProposeError> for ConsensusError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { .. } | ProposeError::NoLeader => ConsensusError::NotLeader,
            ProposeError::LeadershipLost | ProposeError::Timeout | ProposeError::Stopped => {
                ConsensusError::Unclear(error.to_string())
            }
            // This server will not know the next leader. With this text, agents ask another server.
            ProposeError::Ended => ConsensusError::Refused("No cluster leader".to_owned()),
            ProposeError::Busy | ProposeError::DiskFull(_) => ConsensusError::Unavailable(error.to_string()),
            ProposeError::TooLarge { .. } | ProposeError::Refused(_) => ConsensusError::Refused(error.to_string()),
        }
    }
}

/// Returns the leader's RPC address. If two servers were restarted with each other's address, the configuration may
/// have this server's address for the leader although this server does not lead. Then the address counts as unknown.
/// Otherwise a call to the leader would come back to this server forever.
fn leader_address(own: SocketAddr, leader: Option<&Server>, is_self: bool) -> Option<SocketAddr> {
    leader.map(|leader| leader.address).filter(|address| is_self || *address != own)
}

impl Consensus for Raft {
    fn propose(&self, command: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, ConsensusError>> {
        Box::pin(async move { Ok(Raft::propose(self, command).await?) })
    }

    fn propose_urgent(&self, command: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, ConsensusError>> {
        Box::pin(async move { Ok(Raft::propose_urgent(self, command).await?) })
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), ConsensusError>> {
        Box::pin(async move { Ok(Raft::read_barrier(self).await.map(drop)?) })
    }

    fn lease_read(&self) -> BoxFuture<'_, Result<(), ConsensusError>> {
        Box::pin(async move { Ok(Raft::lease_read(self).await.map(drop)?) })
    }

    fn view(&self) -> ConsensusView {
        self.look(|status, last_contact| ConsensusView {
            term: status.term,
            is_leader: status.role == Role::Leader,
            leader: leader_address(self.address(), status.leader.as_ref(), status.role == Role::Leader),
            last_contact,
            last_index: status.last_log_index,
            last_term: status.last_log_term,
            applied_index: status.applied_index,
        })
    }

    fn heartbeat(&self) -> Duration {
        Raft::heartbeat(self)
    }

    fn room(&self) -> std::io::Result<u64> {
        Raft::room(self)
    }

    fn leadership_change(&self, seen: &ConsensusView) -> BoxFuture<'_, ()> {
        let (mut leadership, seen, own) = (self.leader_changes(), seen.leadership(), self.address());
        Box::pin(async move {
            let changed = |current: &Leadership| {
                (current.term, current.is_self, leader_address(own, current.leader.as_ref(), current.is_self)) != seen
            };
            // Raft has stopped, so there will be no changes.
            if leadership.wait_for(changed).await.is_err() {
                std::future::pending().await
            }
        })
    }

    fn configuration(&self) -> (Vec<Server>, u64) {
        let index = self.status().configuration_index;
        (self.servers().iter().cloned().collect(), index)
    }

    fn remove_server(&self, id: &str) -> BoxFuture<'_, Result<(), ConsensusError>> {
        let id = id.to_owned();
        Box::pin(async move {
            let own = self.status().leader.is_some_and(|leader| leader.id.eq_ignore_ascii_case(&id));
            if own && self.servers().voters() > 1 {
                Raft::transfer_leadership(self, None).await?;
                return Err(ConsensusError::NotLeader);
            }
            Ok(Raft::remove_server(self, &id).await?)
        })
    }

    fn transfer_leadership<'a>(&'a self, id: Option<&'a str>) -> BoxFuture<'a, Result<(), ConsensusError>> {
        Box::pin(async move {
            Raft::transfer_leadership(self, id).await.map_err(|error| match error {
                ProposeError::Timeout => ConsensusError::Refused("the other server has not taken over in time".into()),
                error => error.into(),
            })
        })
    }

    fn accept(&self, stream: TcpStream, peer: SocketAddr) {
        Raft::accept(self, stream, peer);
    }

    fn accept_secured(&self, stream: Box<dyn Stream>, peer: SocketAddr) {
        Raft::accept(self, stream, peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_shows_its_age_if_answers_are_overdue_or_a_read_allows_less() {
        let millis = Duration::from_millis;
        for (is_leader, age, max_stale, shown) in [
            (true, 400, 0, 0),
            (true, 400, 5000, 0),
            (true, 400, 100, 400),
            (true, 1100, 0, 1100),
            (false, 400, 0, 400),
        ] {
            let view = ConsensusView { is_leader, last_contact: Some(millis(age)), ..ConsensusView::default() };
            assert_eq!(view.last_contact(millis(1000), millis(max_stale).into()), millis(shown).into());
        }
    }
}
