//! Tells a board's driver whether the agent reaches a server, so that it can recover from an outage.

use super::{Agent, SyncProblem, Target};

impl Agent<'_> {
    /// Whether the network leads to a server. One that refuses the token counts too, and in a plain Serf pool any member does.
    /// An agent that leaves needs none, so this is then `true`.
    pub fn reaches_server(&self) -> bool {
        if let Some(gossip) = self.gossip() {
            // A server also stays alive while only other members reach it, because they relay our probes.
            let is_cut_off = self.sync_problem() == Some(SyncProblem::NoServer) && self.known_server().is_some();
            return (gossip.hears_server)(&self.pool, self.now) && (!is_cut_off || self.pool.is_leaving());
        }
        let is_refused = matches!(
            self.problem.latest,
            Some(SyncProblem::TokenRefused | SyncProblem::Denied | SyncProblem::Rejected)
        );
        self.remote.is_accepted || self.remote.has_begun_to_leave() || is_refused
    }

    /// The seed to which a remote agent is connected, or one of the live servers that a gossiping agent knows.
    pub fn current_server(&self) -> Option<Target<'_>> {
        if self.is_remote() {
            return self.remote.is_accepted.then(|| self.remote_target());
        }
        self.known_server().map(|server| Target::Address(server.address))
    }

    /// A number from the agent's generator, such as the ID of a driver's DNS query. It is not fit for keys.
    pub fn random_number(&mut self) -> u32 {
        self.rng.next_u32()
    }
}
