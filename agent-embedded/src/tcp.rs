//! Streams, with one socket each. Listeners accept connections; dialers make the connections that the agent asks for.

use core::{
    future::{Future, poll_fn},
    pin::pin,
    task::{Context, Poll},
};

use agent_core::{
    agent::{Agent, Port, StreamInput},
    net::SocketAddr,
    time::{self, Instant},
};
use embassy_futures::poll_once;
use embassy_net::{
    Stack,
    tcp::{State, TcpSocket},
};
use embassy_time::Duration;

use crate::{
    clock::{endpoint, now, socket_addr, wake_at},
    link::{Link, Slot},
};

/// Number of sockets that accept gossip streams. A device has no memory for a second one. While the socket is busy,
/// other members are refused, and try again later. DNS queries are answered only over UDP.
pub(crate) const LISTENERS: usize = 1;
/// Number of sockets that connect to others: one for RPC, one for push/pull, pings and checks, and one that a watch
/// occupies.
pub(crate) const DIALERS: usize = if cfg!(feature = "watch") { 3 } else { 2 };

/// Bytes of a socket's receive queue. Less than a segment works too, with more round trips.
const RX: usize = 536;
/// Bytes of a socket's send queue. A device sends little: its own state, a registration, a DNS answer.
const TX: usize = 400;
/// A connection that we have made counts as dead after this time without data. It is longer than the time for which the
/// core keeps an unused connection to a server.
const SILENCE: Duration = Duration::from_secs(150);
/// The same for an accepted connection. It is shorter, because that connection keeps all others waiting.
const LISTENER_SILENCE: Duration = Duration::from_secs(60);
/// Longest time for sending the last bytes and closing a connection.
const FAREWELL: time::Duration = time::Duration::from_secs(5);

/// The queues of one socket.
pub(crate) struct TcpBuffers {
    rx: [u8; RX],
    tx: [u8; TX],
}

impl TcpBuffers {
    pub(crate) const EMPTY: TcpBuffers = TcpBuffers { rx: [0; RX], tx: [0; TX] };
}

/// Runs the socket of `link.slots[number]` forever.
pub(crate) async fn run(stack: Stack<'_>, link: &Link<'_>, number: usize, buffers: &mut TcpBuffers) -> ! {
    let mut socket = TcpSocket::new(stack, &mut buffers.rx, &mut buffers.tx);
    let (slot, is_listener) = (&link.slots[number], number < LISTENERS);
    slot.is_dialer.set(!is_listener);
    // The connection of a remote board is silent between heartbeats, for which the agent has its own timeout.
    if !link.with_agent(Agent::is_remote) {
        socket.set_timeout(Some(if is_listener { LISTENER_SILENCE } else { SILENCE }));
    }
    let mut line = Line { link, slot, is_listener, socket, phase: Phase::Idle, until: Instant::ZERO };
    loop {
        poll_fn(|cx| line.poll(cx)).await;
        #[cfg(feature = "tls")]
        if let (Phase::Securing, Some(id)) = (&line.phase, slot.id.get()) {
            crate::secure::exchange(link, slot, &mut line.socket, id).await;
            line.phase = line.end();
        }
    }
}

/// A socket and the stream that it carries. It is a state machine, because an `async` function would take more flash.
/// The driver's task polls all of its sockets whenever it wakes, after the agent.
struct Line<'a, 'm> {
    link: &'a Link<'m>,
    slot: &'a Slot,
    is_listener: bool,
    socket: TcpSocket<'a>,
    phase: Phase,
    /// Deadline for opening or closing the connection.
    until: Instant,
}

enum Phase {
    /// There is no connection, and none to make.
    Idle,
    /// Waits for an incoming connection, or for an answer to our own.
    Opening,
    /// Carries bytes between the agent and the peer.
    Open,
    /// The peer has finished sending.
    HalfOpen,
    /// Sends the rest of the queue, and waits until the peer has acknowledged it.
    Closing,
    /// A reset, if one is due, must be sent before the socket is used again.
    Ending,
    /// [`run`] lets TLS carry the bytes.
    #[cfg(feature = "tls")]
    Securing,
}

impl Line<'_, '_> {
    /// Does all work that is possible now. Ready if [`run`] has to await what comes next.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(phase) = self.step(cx) {
            self.phase = phase;
        }
        match self.phase {
            Phase::Opening | Phase::Closing | Phase::Ending => {
                wake_at(self.until, cx);
                Poll::Pending
            }
            Phase::Idle | Phase::Open | Phase::HalfOpen => Poll::Pending,
            #[cfg(feature = "tls")]
            Phase::Securing => Poll::Ready(()),
        }
    }

    /// Returns the next phase, or the same one if there may be more to do in it. Returns `None` if it has to wait.
    fn step(&mut self, cx: &mut Context<'_>) -> Option<Phase> {
        let is_late = now() >= self.until;
        match self.phase {
            Phase::Idle if self.is_listener => {
                // This fails only for port 0, which settings cannot have.
                let _ = poll_once(self.socket.accept(self.link.ports.get().gossip));
                self.until = Instant::END;
                Some(Phase::Opening)
            }
            Phase::Idle => {
                let job = self.link.take_job()?;
                self.slot.open(job.id, job.is_rpc);
                self.until = job.deadline;
                Some(self.connect(job.to))
            }
            Phase::Opening if self.slot.close.get() => Some(self.end()),
            Phase::Opening => {
                let _ = pin!(self.socket.wait_write_ready()).poll(cx);
                match self.socket.state() {
                    State::Listen | State::SynSent | State::SynReceived if !is_late => None,
                    State::Listen | State::SynSent | State::SynReceived | State::Closed | State::TimeWait => {
                        Some(self.fail())
                    }
                    _ => Some(self.opened()),
                }
            }
            Phase::Open | Phase::HalfOpen => self.exchange(cx),
            Phase::Closing | Phase::Ending if !is_late && pin!(self.socket.flush()).poll(cx).is_pending() => None,
            Phase::Closing => Some(self.end()),
            Phase::Ending => {
                self.clear();
                Some(Phase::Idle)
            }
            #[cfg(feature = "tls")]
            Phase::Securing => None,
        }
    }

    /// Begins to connect.
    fn connect(&mut self, to: SocketAddr) -> Phase {
        match endpoint(to).map(|to| poll_once(self.socket.connect(to))) {
            None | Some(Poll::Ready(Err(_))) => self.fail(),
            Some(_) => Phase::Opening,
        }
    }

    /// Tells the agent that there is a connection.
    fn opened(&mut self) -> Phase {
        if let Some(id) = self.slot.id.get() {
            #[cfg(feature = "tls")]
            if self.slot.is_rpc.get() && self.link.secure.get().is_some() {
                return Phase::Securing;
            }
            self.link.stream(id, StreamInput::Open);
            return Phase::Open;
        }
        let from = self.socket.remote_endpoint().and_then(socket_addr);
        match from.and_then(|from| self.link.input(|agent, now| agent.handle_accept(now, Port::Gossip, from))) {
            Some(id) => {
                self.slot.open(id, false);
                Phase::Open
            }
            None => self.end(),
        }
    }

    /// Moves as many bytes as possible in both directions.
    fn exchange(&mut self, cx: &mut Context<'_>) -> Option<Phase> {
        let (link, slot, socket) = (self.link, self.slot, &mut self.socket);
        let id = slot.id.get()?;
        while slot.writable.get() {
            let filled = socket.write_with(|room| {
                // The first byte tells the server which protocol follows; 0 is RPC without a multiplexer.
                if let [first, ..] = room
                    && slot.is_rpc.take()
                {
                    *first = 0;
                    return (1, 1);
                }
                let len = link.input(|agent, now| agent.fill_stream(now, id, room));
                (len, len)
            });
            let filled = pin!(filled).poll(cx);
            match filled {
                Poll::Ready(Ok(len)) => slot.writable.set(len > 0),
                Poll::Ready(Err(_)) => return Some(self.fail()),
                Poll::Pending => break,
            }
        }
        if slot.close.get() {
            socket.close();
            self.until = now() + FAREWELL;
            return Some(Phase::Closing);
        }
        if slot.stalled.get() || matches!(self.phase, Phase::HalfOpen) {
            return None;
        }
        // Bytes that the agent does not take stay in the socket, which slows down the peer.
        let taken = socket.read_with(|data| {
            let len = link.stream(id, StreamInput::Data(data));
            (len, len < data.len())
        });
        let taken = pin!(taken).poll(cx);
        match taken {
            Poll::Ready(Ok(is_stalled)) => {
                slot.stalled.set(is_stalled);
                Some(Phase::Open)
            }
            Poll::Ready(Err(_)) if socket.state() == State::CloseWait => {
                link.stream(id, StreamInput::Eof);
                Some(Phase::HalfOpen)
            }
            Poll::Ready(Err(_)) => Some(self.fail()),
            Poll::Pending => None,
        }
    }

    /// Tells the agent that its stream has failed.
    fn fail(&mut self) -> Phase {
        if let Some(id) = self.slot.id.get() {
            self.link.stream(id, StreamInput::Failed);
        }
        self.end()
    }

    /// Resets the socket for the next connection.
    fn end(&mut self) -> Phase {
        self.slot.id.set(None);
        self.slot.close.set(false);
        let is_unanswered = self.socket.state() == State::SynSent;
        self.socket.abort();
        // A peer that has not answered needs no reset. If it answers later, the stack sends one.
        self.until = if is_unanswered { Instant::ZERO } else { now() + FAREWELL };
        Phase::Ending
    }

    /// Drops a reset that could not be sent, for which the stack would ask ARP forever. Only a new use of the socket does
    /// that, so it listens for a moment in which the stack does not run.
    fn clear(&mut self) {
        let _ = poll_once(self.socket.accept(1));
        self.socket.abort();
    }
}

#[cfg(test)]
mod tests {
    use embassy_futures::{block_on, select::select};
    use embassy_net::{Config, Ipv4Address, Ipv4Cidr, StackResources, StaticConfigV4, driver::Driver};
    use embassy_net_driver_channel::{
        State as Channel,
        driver::{HardwareAddress, LinkState},
        new,
    };
    use embassy_time::with_timeout;

    use super::*;
    use crate::{Paced, link::tests::idle};

    /// Connects to a neighbour that does not answer, until the socket is free again. Nothing may then wait in it.
    fn dial_a_dead_host(device: impl Driver, until: Instant) {
        let address = Ipv4Cidr::new(Ipv4Address::new(10, 0, 0, 1), 24);
        let config = Config::ipv4_static(StaticConfigV4 { address, gateway: None, dns_servers: Default::default() });
        let mut resources = StackResources::<2>::new();
        let (stack, mut runner) = embassy_net::new(device, config, &mut resources, 1);
        let link = idle(None);
        let mut buffers = TcpBuffers::EMPTY;
        let socket = TcpSocket::new(stack, &mut buffers.rx, &mut buffers.tx);
        let slot = &link.slots[LISTENERS];
        let mut line = Line { link: &link, slot, is_listener: false, socket, phase: Phase::Idle, until };
        line.phase = line.connect(([10, 0, 0, 9], 9100).into());
        assert!(matches!(line.phase, Phase::Opening));
        let ended = poll_fn(|cx| {
            let _ = line.poll(cx);
            if matches!(line.phase, Phase::Idle) { Poll::Ready(()) } else { Poll::Pending }
        });
        block_on(select(runner.run(), async { with_timeout(Duration::from_secs(30), ended).await.expect("it ends") }));
        assert_eq!(line.socket.remote_endpoint(), None);
    }

    #[test]
    fn a_connection_that_times_out_leaves_nothing_to_send() {
        let mut channel = Channel::<1514, 1, 16>::new();
        let (_cable, device) = new(&mut channel, HardwareAddress::Ethernet([2, 0, 0, 0, 0, 1]));
        dial_a_dead_host(device, now() + time::Duration::from_millis(50));
    }

    #[test]
    fn a_paced_driver_ends_a_connection_to_a_dead_host_before_its_timeout() {
        let mut channel = Channel::<1514, 1, 16>::new();
        let (mut cable, device) = new(&mut channel, HardwareAddress::Ethernet([2, 0, 0, 0, 0, 1]));
        cable.set_link_state(LinkState::Up);
        dial_a_dead_host(Paced::new(device), Instant::END);
    }
}
