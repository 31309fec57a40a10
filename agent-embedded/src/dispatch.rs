//! Carries out the outputs of the agent, except for those of gossip. The main loops of gossiping and remote boards share this.

use core::{pin::pin, task::Context};

use agent_core::{
    agent::{Asked, CheckId, Command, Event, Output, Port, Purpose, StreamId, StreamInput, Target, Ticket},
    checks::Health,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    serf::EVENTS,
    time::Instant,
};
use embassy_net::Stack;

use crate::{
    Answer, Host, NetworkEvent, Text,
    clock::{now, wake_at},
    link::{Job, Link},
    resolver::Need,
};

/// Minimum time between two reports of another machine with our address.
#[cfg(feature = "usage")]
const TWIN: agent_core::time::Duration = agent_core::time::Duration::from_secs(10);

/// Why [`Dispatcher::drain`] has returned.
pub(crate) enum Drained {
    /// The packet buffer has a datagram to send: port, receiver and length.
    Send(Port, SocketAddr, usize),
    /// The name of a seed cannot be looked up: it is too long, or too many names are waiting.
    Unresolved(Ticket),
    /// The firmware has written its answer to this query.
    Answer(Asked),
    /// The agent has nothing to do until this time.
    Wait(Option<Instant>),
}

/// Work that [`Dispatcher::drain`] has to do after the agent is no longer borrowed.
enum Step {
    /// The stream could not be opened.
    Refuse(StreamId),
    Checked(CheckId, Health),
    Next,
    Return(Drained),
}

pub(crate) struct Dispatcher<'a, 'm, H> {
    link: &'a Link<'m>,
    host: &'a mut H,
    stack: Stack<'a>,
    /// The stack's address when it was last checked.
    address: Option<Ipv4Addr>,
    #[cfg(feature = "usage")]
    twin_told: Option<Instant>,
}

impl<'a, 'm, H: Host> Dispatcher<'a, 'm, H> {
    pub fn new(stack: Stack<'a>, link: &'a Link<'m>, host: &'a mut H) -> Self {
        Dispatcher {
            link,
            host,
            stack,
            address: address(stack),
            #[cfg(feature = "usage")]
            twin_told: None,
        }
    }

    /// Tells the agent if the stack's address has changed, unless the settings make the agent advertise another address
    /// than the stack's. Called whenever the main loop runs, which is at least at every probe or heartbeat.
    pub fn follow(&mut self) {
        let current = address(self.stack);
        #[cfg(feature = "usage")]
        self.look_for_twin(current);
        let Some(new) = current.filter(|new| self.address != Some(*new)) else { return };
        let old = self.address.replace(new);
        let Dispatcher { link, host, .. } = self;
        link.with(|agent| {
            let own = agent.pool().local().address;
            if old.is_some_and(|old| own.ip() == IpAddr::V4(old)) {
                link.count(|counters| counters.moved = counters.moved.wrapping_add(1));
                host.network(NetworkEvent::Moved(new));
                // The agent refuses this only while it leaves, when no member needs our address any more.
                let _ = agent.command(now(), Command::SetAddress(SocketAddr::new(IpAddr::V4(new), own.port())));
            }
        });
    }

    /// Reports another machine with our address.
    #[cfg(feature = "usage")]
    fn look_for_twin(&mut self, current: Option<Ipv4Addr>) {
        let (Some(tap), Some(address)) = (self.link.meter.tap.get(), current) else { return };
        tap.set_address(address, self.link.ports.get().gossip);
        let now = now();
        if let Some(mac) = tap.take_twin()
            && self.twin_told.is_none_or(|at| now.saturating_since(at) >= TWIN)
        {
            self.twin_told = Some(now);
            self.link.count(|counters| counters.twins = counters.twins.wrapping_add(1));
            self.host.network(NetworkEvent::Twin(mac));
        }
    }

    /// Does the agent's work until there is none, or some that only a gossiping board has.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn drain(&mut self, packet: &mut [u8], answer: &mut Answer) -> Drained {
        #[cfg(feature = "update")]
        crate::update::end_overdue_trial();
        let mut text = Text::new();
        loop {
            match self.next(packet, &mut text, answer) {
                Step::Refuse(id) => {
                    self.link.count(|counters| counters.refused += 1);
                    self.link.stream(id, StreamInput::Failed);
                }
                Step::Checked(id, health) => self.link.with(|agent| agent.handle_check(now(), id, health, &text)),
                Step::Next => {}
                Step::Return(drained) => {
                    self.link.pass_on_request();
                    return drained;
                }
            }
        }
    }

    fn next(&mut self, packet: &mut [u8], text: &mut Text, answer: &mut Answer) -> Step {
        let Dispatcher { link, host, .. } = self;
        link.with(|agent| {
            match agent.poll_output(packet) {
                Output::Transmit { port, to, len } => return Step::Return(Drained::Send(port, to, len)),
                // While it waited behind a connection to a dead host, a check would use up its own timeout.
                Output::Connect { id, purpose: Purpose::Check { .. }, .. } if !link.has_free_socket() => {
                    agent.postpone_check(now(), id);
                }
                Output::Connect { id, to, purpose, timeout } => {
                    let is_queued = match (to, purpose) {
                        (_, Purpose::Check { tls: Some(_), .. }) => false,
                        (Target::Address(to), _) => {
                            link.queue(Job { id, to, is_rpc: purpose == Purpose::Rpc, deadline: now() + timeout })
                        }
                        (Target::Name(name, port), _) => link.names.ask(link, name, Need::of(id, port, purpose)),
                    };
                    if !is_queued {
                        return Step::Refuse(id);
                    }
                }
                Output::Writable { id } => link.touch(id, |slot| slot.writable.set(true)),
                Output::Resume { id } => link.touch(id, |slot| slot.stalled.set(false)),
                Output::Close { id } => link.close(id),
                Output::Resolve { ticket, name } => {
                    if !link.names.ask(link, name, Need::Seed(ticket)) {
                        return Step::Return(Drained::Unresolved(ticket));
                    }
                }
                Output::RunCheck { id, check, timeout: _ } => {
                    text.clear();
                    return Step::Checked(id, host.check(check, text));
                }
                #[cfg(feature = "update")]
                Output::Event(event) if link.inbox.get().is_some_and(|inbox| inbox.take(&event)) => {}
                Output::Event(event) => {
                    #[cfg(feature = "persist")]
                    link.state_changed.signal(());
                    host.event(&event);
                    answer.clear();
                    if EVENTS
                        && let Event::Query { query, name, payload } = event
                        && host.answer(name, payload, answer)
                    {
                        return Step::Return(Drained::Answer(query));
                    }
                }
                Output::Wait { until, why: _ } => return Step::Return(Drained::Wait(until)),
            }
            Step::Next
        })
    }

    /// Whether a stream, a request of the firmware or the deadline `until` needs the agent. If not, the task is woken then.
    pub fn has_work(&self, until: Option<Instant>, cx: &mut Context<'_>) -> bool {
        let mut has_work = pin!(self.link.kick.wait()).poll(cx).is_ready();
        if let Some(until) = until {
            has_work |= now() >= until;
            wake_at(until, cx);
        }
        has_work
    }
}

/// The address that the stack has now.
fn address(stack: Stack<'_>) -> Option<Ipv4Addr> {
    stack.config_v4().map(|config| config.address.address())
}
