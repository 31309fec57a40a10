//! Finds out whether this server can forward heartbeats. A follower may receive Raft's messages, and still be unable to call
//! its leader, or to store what the leader has written.
//!
//! Only the server's own probes count. Boards are not trusted, so no call of theirs may close the port for the others. And
//! while the port is closed, there are no boards whose calls could show the recovery.

use std::{sync::Mutex, time::Duration};

use agent_base::sync::lock;
use agent_rpc::RpcError;
use tokio::time::sleep;

use super::LOG;
use crate::{remote::batch, server::Server};

/// Pause between two probes, and the step in which the time without a success is counted.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time without a successful probe after which forwarding is broken. Followers take up to 20 s to give up a dead leader,
/// which must not close all ports. Boards have 60 s to find another server.
const BROKEN_AFTER: Duration = Duration::from_secs(25);
/// Number of successful probes in a row after which it works again. A link that passes a call now and then gets no boards.
const PROBES_TO_RECOVER: u32 = 10;

/// The results of the probes.
#[derive(Default)]
pub(super) struct Forwarding(Mutex<State>);

#[derive(Default)]
struct State {
    is_broken: bool,
    /// Time with a known leader since the last successful probe.
    without_success: Duration,
    successes_in_a_row: u32,
    last_error: String,
}

impl Forwarding {
    /// Whether the probes fail although this server has a leader.
    pub fn is_broken(&self) -> bool {
        lock(&self.0).is_broken
    }

    /// Sends probes until the future is dropped.
    pub async fn monitor(&self, server: &Server) {
        let probe = async {
            loop {
                sleep(INTERVAL).await;
                let result = batch::probe(server).await;
                lock(&self.0).on_probe(result);
            }
        };
        // Steps are counted instead of reading the clock, so that a pause of this process is not a failure.
        let count = async {
            loop {
                sleep(INTERVAL).await;
                if server.consensus().view().leader.is_some() {
                    lock(&self.0).on_interval();
                }
            }
        };
        tokio::join!(probe, count);
    }
}

impl State {
    fn on_probe(&mut self, result: Result<(), RpcError>) {
        if let Err(error) = result {
            self.successes_in_a_row = 0;
            self.last_error = error.to_string();
            return;
        }
        self.without_success = Duration::ZERO;
        self.successes_in_a_row = self.successes_in_a_row.saturating_add(1);
        if self.successes_in_a_row >= PROBES_TO_RECOVER {
            self.is_broken = false;
        }
    }

    fn on_interval(&mut self) {
        self.without_success += INTERVAL;
        if self.without_success >= BROKEN_AFTER && !self.is_broken {
            self.is_broken = true;
            log::warn!(target: LOG, "cannot forward heartbeats to the leader: error=\"{}\"", self.last_error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(state: &mut State, seconds: u32, result: &Result<(), RpcError>) {
        for _ in 0..seconds {
            state.on_probe(result.clone());
            state.on_interval();
        }
    }

    #[test]
    fn short_failures_and_short_recoveries_change_nothing() {
        let mut state = State::default();
        let failure = Err(RpcError::NoLeader);
        for _ in 0..3 {
            run(&mut state, 1, &Ok(()));
            run(&mut state, 22, &failure);
            assert!(!state.is_broken);
        }
        for _ in 0..3 {
            run(&mut state, 3, &failure);
            run(&mut state, 9, &Ok(()));
            assert!(state.is_broken);
        }
        run(&mut state, 1, &Ok(()));
        assert!(!state.is_broken);
    }
}
