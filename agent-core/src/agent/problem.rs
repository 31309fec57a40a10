//! Finds out why the agent cannot register, and publishes the reason in a gossip tag (channel.md §6).

use super::{Agent, SyncProblem};
use crate::{
    rpc::{ChannelMode, Failure},
    time::{Duration, Instant},
    wire::channel::Refusal,
};

/// The problem that lasts, and the one that may replace it.
pub(super) struct Problem {
    current: Option<SyncProblem>,
    pub(super) latest: Option<SyncProblem>,
    /// When `latest` becomes `current`, or when the tag is written again. [`Instant::END`]: there is nothing to do.
    pub(super) due: Instant,
    is_published: bool,
    pub(super) is_incomplete: bool,
}

impl Problem {
    pub(super) const NONE: Self =
        Problem { current: None, latest: None, due: Instant::END, is_published: false, is_incomplete: false };
}

/// How long a problem must last before it counts, so that a restart of one server does not change the tags of all boards.
fn delay(problem: Option<SyncProblem>) -> Duration {
    Duration::from_secs(match problem {
        None => 0,
        // Longer than the backoff of anti-entropy, after which another server is tried.
        Some(SyncProblem::NoServer) => 35,
        // Gossip may not have brought the tags of all servers yet.
        Some(SyncProblem::NoChannel) => 10,
        Some(_) => 2,
    })
}

/// Time until the next attempt if there was no room for the tag.
const RETRY: Duration = Duration::from_secs(30);

impl Agent<'_> {
    /// Why this agent cannot register its node, a service or a check. `None`: it can, or has only just begun to fail.
    pub fn sync_problem(&self) -> Option<SyncProblem> {
        self.problem.current
    }

    /// From now on, publishes [`Agent::sync_problem`] in the gossip tag [`SyncProblem::TAG`], and logs it. Lictor's
    /// servers show it as a problem of the node.
    pub fn publish_sync_problems(&mut self) {
        self.problem.is_published = true;
        self.renew_problem_tag();
    }

    /// Notes that a service or check that this agent should have was refused, and that nobody else sees that error. Until the
    /// next start, [`Agent::sync_problem`] is [`SyncProblem::Incomplete`] unless there is another one.
    pub fn mark_incomplete(&mut self) {
        self.problem.is_incomplete = true;
    }

    /// Writes the tag again, because the application has replaced all tags.
    pub(super) fn renew_problem_tag(&mut self) {
        if self.problem.current.is_some() && self.problem.due == Instant::END {
            self.problem.due = self.now;
        }
    }

    /// Notes how the last attempt to register has ended.
    pub(super) fn note_problem(&mut self, now: Instant, problem: Option<SyncProblem>) {
        let problem = match problem {
            Some(SyncProblem::Denied) if self.node.token.is_empty() => Some(SyncProblem::NoToken),
            None if self.problem.is_incomplete => Some(SyncProblem::Incomplete),
            other => other,
        };
        if problem != self.problem.latest {
            (self.problem.latest, self.problem.due) = (problem, now + delay(problem));
        }
    }

    /// Adopts the latest problem if it has lasted.
    pub(super) fn on_problem_time(&mut self, now: Instant) {
        let problem = &mut self.problem;
        if now < problem.due {
            return;
        }
        let is_new = core::mem::replace(&mut problem.current, problem.latest) != problem.latest;
        problem.due = Instant::END;
        if !problem.is_published {
            return;
        }
        match problem.current {
            Some(current) if is_new => warn!("cannot register in the catalog: {}", current.as_str()),
            None if is_new => info!("registered in the catalog again"),
            _ => {}
        }
        let value = problem.current.map(SyncProblem::as_str);
        if self.gossip().is_some_and(|gossip| !(gossip.set_tag)(&mut self.pool, SyncProblem::TAG, value)) {
            self.problem.due = now + RETRY;
        }
    }

    /// Why no call can be made now. `None`: there is a server to call.
    pub(super) fn missing_server(&self) -> Option<SyncProblem> {
        if self.session.is_open() {
            return None;
        }
        let mode = self.channel.mode(self.now, self.node.token);
        let server = self.known_server();
        let has_channel = server.is_some_and(|server| server.has_channel);
        match mode {
            _ if server.is_none() => Some(SyncProblem::NoServer),
            ChannelMode::Off => None,
            ChannelMode::Required if self.node.token.is_empty() => Some(SyncProblem::NoToken),
            ChannelMode::Preferred if !has_channel => None,
            _ if has_channel && self.channel.has_entropy() && self.session.tunnel().is_some() => None,
            _ => Some(SyncProblem::NoChannel),
        }
    }

    /// What the failure of the connection for calls means.
    pub(super) fn explain_failure(&mut self, failure: Failure) -> SyncProblem {
        let server = self.session.server;
        let refusal = match failure {
            Failure::Refused(refusal) => refusal,
            Failure::HungUp if server.has_tls => match self.channel.end_fallback() {
                Some(refusal) => refusal,
                None if server.has_channel && self.node.token.is_empty() => return SyncProblem::NoToken,
                None => return SyncProblem::TlsRequired,
            },
            Failure::HungUp | Failure::NoAnswer => return SyncProblem::NoServer,
        };
        match refusal {
            Refusal::UnknownToken => SyncProblem::TokenRefused,
            Refusal::UnknownVersion | Refusal::NotEnabled => SyncProblem::NoChannel,
            Refusal::NotReady => SyncProblem::NoServer,
        }
    }
}
