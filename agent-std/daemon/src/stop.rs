//! Waits for a signal, a request or a failure that ends the agent. Depending on which it is, the agent leaves the
//! cluster first; [`crate::shutdown`] decides this for signals.

use std::{sync::Arc, time::Duration};

use agent_api::http::local::LocalAgent as _;
use agent_config::Settings;
use agent_core::agent::{Command, Outcome};
use tokio::{sync::mpsc, task::JoinSet, time::Instant};

use super::{StartError, local::Local, serf_snapshot, server::Running, systemd, wan::Wan};
use crate::{
    driver::{AgentKind, Handle},
    shutdown::{HandledSignal, LEAVE_TIMEOUT, SignalAction, Signals},
};

/// How long the agent still answers HTTP requests after it has left. The client that requested the stop waits for its
/// answer.
const LAST_ANSWERS_TIME: Duration = Duration::from_millis(100);
/// A server stops waiting for its removal this long before its leave would count as failed.
const LEAVE_RESERVE: Duration = Duration::from_millis(500);

/// Why the agent has stopped.
#[derive(Debug)]
pub(super) enum Ended {
    /// The process exits with this code.
    Exit(u8),
    /// A server cannot use its disk. These are the settings of its last reload.
    StorageFailed(Arc<Settings>),
}

/// The parts of the agent that can end it, or that have something to do before it ends.
pub(super) struct StopParts<'a> {
    pub config: &'a Settings,
    pub lan: &'a Handle<AgentKind>,
    pub wan: Option<&'a Wan>,
    pub local: &'a Local,
    /// The server, if this agent is one.
    pub running: Option<&'a Arc<Running>>,
}

impl StopParts<'_> {
    /// Waits for a reason to stop, stops, and returns that reason. `given_up` receives the reason when no seed could
    /// be joined. `joining` can take long if addresses are behind a firewall, so signals are handled in the meantime.
    ///
    /// # Errors
    /// That of `joining`.
    pub async fn until_stopped(
        &self,
        signals: &mut Signals,
        given_up: &mut mpsc::Receiver<&'static str>,
        joining: impl Future<Output = Result<(), StartError>>,
    ) -> Result<Ended, StartError> {
        let failed = async {
            match self.running {
                Some(running) => running.failed().await,
                None => std::future::pending().await,
            }
        };
        let joining = async {
            match joining.await {
                Ok(()) => std::future::pending().await,
                Err(error) => error,
            }
        };
        tokio::pin!(failed, joining);
        loop {
            let wish = tokio::select! {
                error = &mut joining => return Err(error),
                kind = signals.next() => {
                    log::info!("Caught: signal={kind}");
                    kind.wish(&self.local.settings().borrow())
                }
                () = self.local.told_to_leave() => SignalAction::Leave,
                Some(why) = given_up.recv() => {
                    log::error!("Retry join failed: error=\"agent: {why}\"");
                    return Ok(Ended::Exit(1));
                }
                why = &mut failed => {
                    log::error!("{why}; this server stops, so that it never acknowledges what is not on disk");
                    return Ok(Ended::StorageFailed(self.local.settings().borrow().clone()));
                }
            };
            match wish {
                SignalAction::Reload => self.reload().await,
                SignalAction::Stop => {
                    log::info!("Graceful shutdown disabled. Exiting");
                    return Ok(Ended::Exit(systemd::code_after_signal()));
                }
                SignalAction::Leave => return Ok(Ended::Exit(self.leave(signals).await)),
            }
        }
    }

    /// Stops the server, if there is one, and ends `tasks`. Returns false if another signal to stop has arrived first.
    pub async fn end(&self, tasks: &mut JoinSet<()>, signals: &mut Signals) -> bool {
        let end = async {
            self.local.keep_results().await;
            // If the disk hangs, the agent stops without them.
            let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.save_members()).await;
            if let Some(running) = self.running {
                running.stop().await;
            }
            tasks.shutdown().await;
        };
        let again = async { while signals.next().await == HandledSignal::Hangup {} };
        tokio::select! {
            biased;
            () = end => true,
            () = again => {
                log::warn!("second signal to stop: the agent exits immediately");
                false
            }
        }
    }

    /// Writes the snapshots of the pools, which do not yet have the members that joined in the last second.
    async fn save_members(&self) {
        if let Some(path) = serf_snapshot::path(self.config, false) {
            serf_snapshot::save(self.lan, &path).await;
        }
        if let Some(wan) = self.wan {
            wan.save_members(self.config).await;
        }
    }

    async fn reload(&self) {
        systemd::begins_reload();
        let failure = self.local.reload().await.err().map(|error| error.to_string());
        if let Some(error) = &failure {
            log::error!("Reload config failed: error=\"{error}\"");
        }
        systemd::ends_reload(failure.as_deref());
    }

    /// Leaves the cluster, and returns the exit code.
    async fn leave(&self, signals: &mut Signals) -> u8 {
        log::info!("Gracefully shutting down agent...");
        if let Some(running) = self.running {
            running.begin_leave();
        }
        let result = signals.while_leaving(self.leave_pools()).await;
        if let Some(path) = serf_snapshot::path(self.config, false) {
            // If the disk hangs, the agent stops without the snapshot.
            let _ = tokio::time::timeout(LEAVE_TIMEOUT, serf_snapshot::save(self.lan, &path)).await;
        }
        self.local.answer_leave(result);
        match result {
            Ok(()) => log::info!("Graceful exit completed"),
            Err(error) => log::warn!("{error}"),
        }
        tokio::time::sleep(LAST_ANSWERS_TIME).await;
        u8::from(result.is_err())
    }

    /// Leaves the gossip pools, and on a server also raft. Returns whether the agent has left both pools.
    async fn leave_pools(&self) -> bool {
        // If other servers have failed, each wait takes its whole time, and that of a pool is 13 s. So they run at the same
        // time, and the wait for the removal only gets what remains of `LEAVE_TIMEOUT`.
        let deadline = Instant::now() + LEAVE_TIMEOUT - LEAVE_RESERVE;
        let leadership = async {
            if let Some(running) = self.running {
                running.hand_over().await;
            }
        };
        let lan = async {
            let left = self.lan.finish(|agent, now| agent.command(now, Command::Leave)).await;
            if let Some(running) = self.running {
                running.removed(deadline).await;
            }
            left
        };
        let wan = async {
            match self.wan {
                Some(wan) => wan.leave(self.config).await,
                None => true,
            }
        };
        let ((), lan, wan) = tokio::join!(leadership, lan, wan);
        matches!(lan, Ok(Outcome::Ok)) && wan
    }
}
