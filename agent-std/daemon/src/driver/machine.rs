//! The state machines that the loop can run: an agent, or a gossip pool alone (the WAN pool of a server).

use std::net::{IpAddr, SocketAddr};

use agent_core::{
    agent::{Agent, CheckId, Command, CommandError, JoinError, Outcome, Output, Port, StreamId, StreamInput, Ticket},
    checks::Health,
    pool::Pool,
    time::Instant,
};
use tokio::sync::{mpsc, oneshot};

/// A state machine of the core. The methods are documented at [`Output`] and at the machines themselves.
pub trait Machine: Send {
    /// Time has passed.
    fn handle_timeout(&mut self, now: Instant);
    /// A datagram arrived.
    fn handle_datagram(&mut self, now: Instant, port: Port, from: SocketAddr, data: &mut [u8]);
    /// A peer has connected. If this returns `None`, the connection must be closed.
    fn handle_accept(&mut self, now: Instant, port: Port, from: SocketAddr) -> Option<StreamId>;
    /// Something happened on a stream. Returns how many bytes the machine has consumed.
    fn handle_stream(&mut self, now: Instant, id: StreamId, input: StreamInput<'_>) -> usize;
    /// See [`Pool::explain`].
    fn explain(&mut self, id: StreamId, why: JoinError);
    /// Writes the next bytes to send into `out` and returns their number.
    fn fill_stream(&mut self, now: Instant, id: StreamId, out: &mut [u8]) -> usize;
    /// A name was looked up.
    fn handle_resolved(&mut self, now: Instant, ticket: Ticket, addresses: &[IpAddr]);
    /// A check that the host runs has finished.
    fn handle_check(&mut self, now: Instant, id: CheckId, health: Health, output: &str);
    /// Returns what the driver has to do next.
    fn poll_output(&mut self, buf: &mut [u8]) -> Output<'_>;
    /// Starts a command.
    ///
    /// # Errors
    /// When the machine refuses the command.
    fn command(&mut self, now: Instant, command: Command<'_>) -> Result<Ticket, CommandError>;
    /// Read access to its gossip pool.
    fn pool(&self) -> &Pool<'_>;
    /// See [`Pool::hold_keys`].
    fn hold_keys(&mut self);
    /// See [`Pool::keys_kept`].
    fn keys_kept(&mut self, kept: Result<(), &str>);
}

/// Stands for the type of a machine, but without the lifetime of the memory that the machine borrows. So jobs for the
/// machine can be sent between tasks.
pub trait MachineKind: 'static {
    /// The machine.
    type Machine<'m>: Machine;
}

/// A job that runs inside the loop and has access to the machine.
pub type MachineJob<K> =
    Box<dyn for<'m> FnOnce(&mut <K as MachineKind>::Machine<'m>, Instant) -> Option<Waiter> + Send>;

/// Receives the outcome of a command.
pub struct Waiter {
    /// The command.
    pub ticket: Ticket,
    /// Channel for its outcome.
    pub outcome: oneshot::Sender<Outcome>,
    /// Channel for the answers, if the command is a query.
    pub answers: Option<mpsc::UnboundedSender<QueryAnswer>>,
}

/// A member's answer to a query of ours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryAnswer {
    /// The member's name.
    pub from: String,
    /// The payload of the answer, or `None` if this is only an acknowledgement.
    pub payload: Option<Vec<u8>>,
}

/// Implements the methods that an agent and a pool have in common.
macro_rules! common_methods {
    ($machine:ident) => {
        fn handle_timeout(&mut self, now: Instant) {
            $machine::handle_timeout(self, now);
        }

        fn handle_stream(&mut self, now: Instant, id: StreamId, input: StreamInput<'_>) -> usize {
            $machine::handle_stream(self, now, id, input)
        }

        fn explain(&mut self, id: StreamId, why: JoinError) {
            $machine::explain(self, id, why);
        }

        fn fill_stream(&mut self, now: Instant, id: StreamId, out: &mut [u8]) -> usize {
            $machine::fill_stream(self, now, id, out)
        }

        fn handle_resolved(&mut self, now: Instant, ticket: Ticket, addresses: &[IpAddr]) {
            $machine::handle_resolved(self, now, ticket, addresses);
        }

        fn poll_output(&mut self, buf: &mut [u8]) -> Output<'_> {
            $machine::poll_output(self, buf)
        }

        fn hold_keys(&mut self) {
            $machine::hold_keys(self);
        }

        fn keys_kept(&mut self, kept: Result<(), &str>) {
            $machine::keys_kept(self, kept);
        }
    };
}

/// Stands for [`Agent`], the state machine of an agent.
#[derive(Debug)]
pub enum AgentKind {}

impl MachineKind for AgentKind {
    type Machine<'m> = Agent<'m>;
}

impl Machine for Agent<'_> {
    common_methods!(Agent);

    fn handle_datagram(&mut self, now: Instant, port: Port, from: SocketAddr, data: &mut [u8]) {
        Agent::handle_datagram(self, now, port, from, data);
    }

    fn handle_accept(&mut self, now: Instant, port: Port, from: SocketAddr) -> Option<StreamId> {
        Agent::handle_accept(self, now, port, from)
    }

    fn handle_check(&mut self, now: Instant, id: CheckId, health: Health, output: &str) {
        Agent::handle_check(self, now, id, health, output);
    }

    fn command(&mut self, now: Instant, command: Command<'_>) -> Result<Ticket, CommandError> {
        Agent::command(self, now, command)
    }

    fn pool(&self) -> &Pool<'_> {
        Agent::pool(self)
    }
}

/// Stands for [`Pool`], a gossip pool without an agent.
#[derive(Debug)]
pub enum PoolKind {}

impl MachineKind for PoolKind {
    type Machine<'m> = Pool<'m>;
}

impl Machine for Pool<'_> {
    common_methods!(Pool);

    fn handle_datagram(&mut self, now: Instant, _: Port, from: SocketAddr, data: &mut [u8]) {
        Pool::handle_datagram(self, now, from, data);
    }

    fn handle_accept(&mut self, now: Instant, _: Port, from: SocketAddr) -> Option<StreamId> {
        Pool::handle_accept(self, now, from)
    }

    fn handle_check(&mut self, _: Instant, _: CheckId, _: Health, _: &str) {
        // A pool has no checks.
    }

    fn command(&mut self, now: Instant, command: Command<'_>) -> Result<Ticket, CommandError> {
        match command {
            Command::Join { seed, ignore_old } => self.join(now, seed, ignore_old),
            Command::Leave => self.leave(now),
            Command::ForceLeave { node, prune } => self.force_leave(now, node, prune),
            Command::SetTags(tags) => self.set_tags(now, tags),
            Command::SetAddress(address) => self.set_address(now, address),
            Command::UserEvent { name, payload, coalesce } => self.user_event(now, name, payload, coalesce),
            Command::Query { name, payload, filters, ack, relay_factor } => {
                self.query(now, name, payload, filters, ack, relay_factor)
            }
            _ => Err(CommandError::Invalid("a pool alone has no services and checks")),
        }
    }

    fn pool(&self) -> &Pool<'_> {
        self
    }
}
