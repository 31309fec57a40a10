//! Commands of the application.

use super::{Agent, Command, CommandError, Ticket};
use crate::{checks::ttl, local::CheckDef, net::SocketAddr, time::Instant};

/// Tickets of the agent itself start here. Those of the pool start at 1.
const OWN_TICKETS: u32 = 1 << 31;

impl Agent<'_> {
    /// Carries out a command of the application. Commands that depend on other members end later, with
    /// [`Event::Finished`](super::Event::Finished). Commands about services and checks are done when this returns.
    ///
    /// # Errors
    /// See [`CommandError`]. Nothing was changed.
    #[inline(always)] // so that code for commands that an application never uses is not linked
    pub fn command(&mut self, now: Instant, command: Command<'_>) -> Result<Ticket, CommandError> {
        let gossip = self.gossip();
        let rng = &mut self.rng;
        // The pool creates tickets for its commands. All other commands get theirs in `finish_command`.
        let done = match command {
            Command::Join { .. }
            | Command::ForceLeave { .. }
            | Command::SetTags(_)
            | Command::UserEvent { .. }
            | Command::Query { .. }
            | Command::Answer { .. }
                if gossip.is_none() =>
            {
                Err(CommandError::invalid("a remote board does not gossip"))
            }
            Command::Join { seed, ignore_old } => self.pool.join(now, seed, ignore_old).map(Some),
            Command::Leave => match gossip {
                Some(gossip) => (gossip.leave)(&mut self.pool, now).map(Some),
                None => self.remote.leave(now).map(Some),
            },
            Command::ForceLeave { node, prune } => self.pool.force_leave(now, node, prune).map(Some),
            Command::SetTags(tags) => self.pool.set_tags(now, tags).map(Some).inspect(|_| self.renew_problem_tag()),
            Command::SetAddress(address) => self.set_address(now, address),
            Command::UserEvent { name, payload, coalesce } => {
                self.pool.user_event(now, name, payload, coalesce).map(Some)
            }
            Command::Query { name, payload, filters, ack, relay_factor } => {
                self.pool.query(now, name, payload, filters, ack, relay_factor).map(Some)
            }
            Command::Answer { query, payload } => self.pool.answer(now, &query, payload).map(|()| None),
            Command::Register(def) => self.local.register(now, rng, def).map(|()| None),
            #[cfg(feature = "reasons")]
            Command::Deregister { id } if self.channel.is_off() => self.local.deregister_on_request(id).map(|()| None),
            Command::Deregister { id } => self.local.deregister(id).map(|()| None),
            Command::RegisterCheck(def) => self.local.register_check(now, rng, def).map(|()| None),
            Command::DeregisterCheck { id } => self.local.deregister_check(id).map(|()| None),
            Command::UpdateTtl { id, health, output } => {
                ttl::update(now, rng, &mut self.local, id, health, output).map(|()| None)
            }
            Command::Watch { key } => self.watch_key(now, key).map(|()| None),
            Command::Sync => {
                self.sync.on_command(now);
                Ok(None)
            }
        };
        self.finish_command(now, done)
    }

    /// Like [`Command::RegisterCheck`], but the check never uses the token of its service. For an application that lets
    /// others register checks, who must not write anything about a service in the name of its owner.
    ///
    /// # Errors
    /// See [`CommandError`]. Nothing was changed.
    pub fn register_separate_check(&mut self, now: Instant, def: &CheckDef<'_>) -> Result<(), CommandError> {
        let done = self.local.register_separate_check(now, &mut self.rng, def);
        self.finish_command(now, done.map(|()| None)).map(drop)
    }

    /// Like [`Command::Register`], for a service that takes part in the service mesh. `fields` is a msgpack map with
    /// any of `Kind`, `Proxy`, `Connect` and `LocallyRegisteredAsSidecar`, as `Catalog.Register` carries them. Servers
    /// accept only `Connect.Native` of them on the channel of boards.
    ///
    /// # Errors
    /// See [`CommandError`]. Nothing was changed.
    #[cfg(feature = "mesh")]
    pub fn register_in_mesh(
        &mut self,
        now: Instant,
        def: &crate::local::ServiceDef<'_>,
        fields: &[u8],
    ) -> Result<(), CommandError> {
        let done = self.local.register_with(now, &mut self.rng, def, crate::local::mesh::MeshFields::of(fields)?);
        self.finish_command(now, done.map(|()| None)).map(drop)
    }

    fn set_address(&mut self, now: Instant, address: SocketAddr) -> Result<Option<Ticket>, CommandError> {
        let moves = address != self.pool.own_address();
        let done = match self.gossip() {
            Some(gossip) => (gossip.set_address)(&mut self.pool, now, address).map(Some),
            None => {
                self.pool.store_address(address);
                Ok(None)
            }
        };
        if moves && done.is_ok() {
            self.sync.on_moved(now, &mut self.local);
        }
        done
    }

    #[inline(never)]
    fn finish_command(
        &mut self,
        now: Instant,
        done: Result<Option<Ticket>, CommandError>,
    ) -> Result<Ticket, CommandError> {
        self.settle(now);
        if let Some(ticket) = done? {
            return Ok(ticket);
        }
        self.last_ticket = (self.last_ticket + 1) % OWN_TICKETS;
        Ok(Ticket(OWN_TICKETS + self.last_ticket))
    }
}
