//! The driver's main loop: passes everything that happens to the agent, and does the work that the agent asks for.

use core::{
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll},
};

use agent_core::{
    agent::{Command, Event, HostCheck, Port},
    checks::Health,
    net::{Ipv4Addr, SocketAddr},
    time::Instant,
};
use embassy_futures::yield_now;
use embassy_net::Stack;
use embassy_time::Timer;
use heapless::{String, Vec};

use crate::{
    clock::now,
    dispatch::{Dispatcher, Drained},
    fmt::log,
    link::{Link, SLOTS},
    names::{NameBuffers, resolve},
    network::recover,
    tcp::{self, TcpBuffers},
    udp::{DATAGRAM, GOSSIP_TX, Metadata, Sent, Udp, UdpBuffers},
};

/// Number of sockets that [`run`] opens: three for datagrams, the others for streams, with `host-names` one for look-ups, with `tls`
/// one for SNTP, and with `mdns` one for the search for agents. The stack also needs room for the firmware's own sockets, for
/// that of DHCP, and with `names` for that of embassy-net's DNS client.
pub const SOCKETS: usize = 3
    + SLOTS
    + cfg!(feature = "host-names") as usize
    + cfg!(feature = "tls") as usize
    + cfg!(feature = "mdns") as usize;

/// Longest text of a check's result, and longest answer to a query, in bytes.
pub const OUTPUT: usize = 96;
/// Number of attempts to send a datagram while the queue is full. The network task runs between two attempts. More
/// attempts would only delay the agent.
const TRIES: u8 = 8;
/// The agent waits for [`MOMENT`] before each of the last attempts. A cable takes a frame at once, but a radio needs some
/// time.
const WAITS: u8 = 4;
const MOMENT: embassy_time::Duration = embassy_time::Duration::from_millis(1);

/// What the firmware does for its agent.
pub trait Host {
    /// Runs the check that was registered with `check.key`, and may write a line about the result. Must not block,
    /// because the agent does nothing else in the meantime.
    fn check(&mut self, check: HostCheck<'_>, output: &mut Text) -> Health;

    /// Called for every event. The agent is borrowed during the call, so using the [`Link`] panics.
    fn event(&mut self, event: &Event<'_>) {
        let _ = event;
    }

    /// Called when the network has changed. As with [`Host::event`], the agent is borrowed during the call.
    fn network(&mut self, event: NetworkEvent) {
        let _ = event;
    }

    /// Answers a member's query: if it returns `true`, the content of `answer` is sent. Must not block. The agent is
    /// borrowed during the call.
    fn answer(&mut self, name: &str, payload: &[u8], answer: &mut Answer) -> bool {
        let _ = (name, payload, answer);
        false
    }
}

/// A change in the network that concerns the board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkEvent {
    /// The board has another address, which the agent tells all members.
    Moved(Ipv4Addr),
    /// The machine with this MAC address uses our IP address. Reported at most once in ten seconds, and only with
    /// [`Link::tap`].
    Twin([u8; 6]),
}

/// The text about a check's result.
pub type Text = String<OUTPUT>;
/// The answer to a query.
pub type Answer = Vec<u8, OUTPUT>;

/// Memory lent to [`run`]. It is all zero, so that a static is in .bss:
/// `static BUFFERS: ConstStaticCell<Buffers> = ConstStaticCell::new(Buffers::EMPTY);`
pub struct Buffers {
    packet: [u8; DATAGRAM],
    udp: UdpBuffers,
    tcp: [TcpBuffers; SLOTS],
    names: NameBuffers,
}

impl Buffers {
    /// Buffers for one agent.
    pub const EMPTY: Buffers = Buffers {
        packet: [0; DATAGRAM],
        udp: UdpBuffers::EMPTY,
        tcp: [const { TcpBuffers::EMPTY }; SLOTS],
        names: NameBuffers::EMPTY,
    };
}

/// Runs the agent of `link` on `stack` forever. Call it in a task of its own; the network's runner needs another one.
///
/// The stack must already have its address, because the agent was told which address to advertise.
///
/// # Panics
/// When the stack has no room for [`SOCKETS`] sockets, or when called twice for one link.
pub async fn run(stack: Stack<'_>, link: &Link<'_>, buffers: &mut Buffers, host: &mut impl Host) -> ! {
    let Buffers { packet, udp, tcp, names } = buffers;
    #[cfg(feature = "channel")]
    if link.with_agent(|agent| agent.is_remote()) {
        crate::remote::run(stack, link, tcp, names, host).await
    }
    let mut meta = Metadata::EMPTY;
    let udp = Udp::new(stack, link.ports.get(), udp, &mut meta);
    // Each future is pinned where it is created. An array of futures would first be built on the stack. This would
    // enlarge the frame of this function, on top of which all the futures run.
    let [a, b, c, rest @ ..] = tcp;
    let (a, b, c) =
        (pin!(tcp::run(stack, link, 0, a)), pin!(tcp::run(stack, link, 1, b)), pin!(tcp::run(stack, link, 2, c)));
    let d = pin!(run_watch_socket(stack, link, rest));
    let mut pump = Pump { link, udp, packet, dispatcher: Dispatcher::new(stack, link, host), unsent: None, tries: 0 };
    let (pump, names, recovery) = (pin!(pump.run()), pin!(resolve(stack, link, names)), pin!(recover(stack, link)));
    // The sockets come after the agent, so that they see its requests at once.
    let mut all = [apart(pump), apart(names), apart(a), apart(b), apart(c), apart(d), apart(recovery)];
    poll_fn(|cx| poll_all(&mut all, cx)).await
}

/// Polls futures of which none ends.
pub(crate) fn poll_all<T>(all: &mut [Pin<&mut (dyn Future<Output = T> + '_)>], cx: &mut Context<'_>) -> Poll<T> {
    all.iter_mut().map(|part| part.as_mut().poll(cx)).find(Poll::is_ready).unwrap_or(Poll::Pending)
}

/// Hides the type of a future, so that its code is not inlined into the caller's. If all these futures were inlined,
/// their stack frames would add up, although only one of them runs at a time.
pub(crate) fn apart<'a, T>(
    future: Pin<&'a mut (impl Future<Output = T> + 'a)>,
) -> Pin<&'a mut (dyn Future<Output = T> + 'a)> {
    future
}

/// Runs the socket that is reserved for a watch.
#[cfg(feature = "watch")]
async fn run_watch_socket(stack: Stack<'_>, link: &Link<'_>, [buffers]: &mut [TcpBuffers; 1]) -> ! {
    tcp::run(stack, link, 3, buffers).await
}

/// Without the feature `watch`, there is no such socket.
#[cfg(not(feature = "watch"))]
async fn run_watch_socket(_stack: Stack<'_>, _link: &Link<'_>, []: &mut [TcpBuffers; 0]) -> ! {
    core::future::pending().await
}

#[cfg_attr(target_pointer_width = "32", repr(C))] // hot fields first, for Thumb's short load offsets
struct Pump<'a, 'm, H> {
    link: &'a Link<'m>,
    packet: &'a mut [u8; DATAGRAM],
    dispatcher: Dispatcher<'a, 'm, H>,
    /// Tries left for the datagram in `unsent`.
    tries: u8,
    /// A datagram in `packet` that waits for room in its socket's queue: port, receiver and length.
    unsent: Option<(Port, SocketAddr, usize)>,
    udp: Udp<'a>,
}

impl<H: Host> Pump<'_, '_, H> {
    async fn run(&mut self) -> ! {
        loop {
            self.unstick();
            self.dispatcher.follow();
            self.link.with(|agent| agent.handle_timeout(now()));
            let until = loop {
                match self.drain() {
                    Some(_) if self.receive() => {}
                    Some(until) => break until,
                    // Let the network empty the queue. During a flood of datagrams this loop does not end, so timeouts
                    // and sockets that are stuck must be handled here too.
                    None => {
                        // Record that the loop runs. Otherwise it would count as stuck during a long flood.
                        self.link.returns.set(Some(now()));
                        self.wait_for_room().await;
                        self.unstick();
                        self.link.with(|agent| agent.handle_timeout(now()));
                    }
                }
            };
            self.link.returns.set(until);
            poll_fn(|cx| self.sleep(until, cx)).await;
            #[cfg(feature = "usage")]
            self.link.woke();
        }
    }

    /// Lets the network send something before the next attempt.
    async fn wait_for_room(&self) {
        if self.tries > WAITS {
            yield_now().await;
        } else {
            Timer::after(MOMENT).await;
        }
    }

    /// Empties the sockets in which a datagram waits for a neighbour that does not answer.
    fn unstick(&mut self) {
        let stuck = self.udp.unstick();
        self.link.count(|counters| counters.stuck += stuck);
    }

    /// Hands one waiting datagram to the agent.
    fn receive(&mut self) -> bool {
        let Some((len, port, from)) = self.udp.receive(self.packet) else {
            #[cfg(feature = "usage")]
            self.link.count_lost();
            return false;
        };
        #[cfg(feature = "usage")]
        if port == Port::Gossip {
            let read = &self.link.meter.read;
            read.set(read.get() + 1);
        }
        let data = &mut self.packet[..len];
        self.link.with(|agent| agent.handle_datagram(now(), port, from, data));
        true
    }

    /// Does all the work that the agent has now. Returns the time until which the agent has nothing to do, or `None` if
    /// a datagram waits for room in the queue of its socket.
    #[inline(never)] // keeps this frame off the caller's stack
    fn drain(&mut self) -> Option<Option<Instant>> {
        let mut answer = Answer::new();
        loop {
            if let Some((port, to, len)) = self.unsent {
                if !self.send(port, to, len) {
                    return None;
                }
                self.unsent = None;
            }
            match self.dispatcher.drain(&mut self.packet[..GOSSIP_TX], &mut answer) {
                Drained::Send(port, to, len) => (self.unsent, self.tries) = (Some((port, to, len)), TRIES),
                Drained::Unresolved(ticket) => self.link.with(|agent| agent.handle_resolved(now(), ticket, &[])),
                Drained::Answer(query) => {
                    let answer = Command::Answer { query, payload: &answer };
                    if self.link.with(|agent| agent.command(now(), answer)).is_err() {
                        log!(warn, "a query could not be answered any more");
                    }
                }
                Drained::Wait(until) => return Some(until),
            }
        }
    }

    /// Sends the datagram that `poll_output` has left in the packet buffer, or drops and counts it. Returns `false` if
    /// its socket's queue is full.
    fn send(&mut self, port: Port, to: SocketAddr, len: usize) -> bool {
        match self.udp.send(port, to, &self.packet[..len]) {
            Sent::Yes => {}
            Sent::Never => self.link.count(|counters| counters.unsendable += 1),
            Sent::Full => {
                self.tries -= 1;
                if self.tries > 0 {
                    return false;
                }
                self.link.count(|counters| counters.dropped += 1);
                log!(debug, "a datagram was dropped: the queue is full");
            }
        }
        true
    }

    /// Waits until there is something to do for the agent: a datagram, a stream, a request of the firmware or a
    /// deadline.
    fn sleep(&self, until: Option<Instant>, cx: &mut Context<'_>) -> Poll<()> {
        let is_over = self.dispatcher.has_work(until, cx) | self.udp.poll_receive(cx);
        if is_over { Poll::Ready(()) } else { Poll::Pending }
    }
}

#[cfg(test)]
mod tests {
    use embassy_futures::{block_on, select::select3};
    use embassy_net::{Config, Ipv4Cidr, StackResources, StaticConfigV4};
    use embassy_net_driver_channel::{
        State,
        driver::{HardwareAddress, LinkState},
        new,
    };
    use embassy_time::with_timeout;

    use super::*;
    use crate::{link::tests::idle, provision::Ports};

    struct Nothing;

    impl Host for Nothing {
        fn check(&mut self, _check: HostCheck<'_>, _output: &mut Text) -> Health {
            Health::Passing
        }
    }

    fn pump<'a, 'm>(
        stack: Stack<'a>,
        link: &'a Link<'m>,
        host: &'a mut Nothing,
        packet: &'a mut [u8; DATAGRAM],
        udp: Udp<'a>,
    ) -> Pump<'a, 'm, Nothing> {
        Pump { link, udp, packet, dispatcher: Dispatcher::new(stack, link, host), unsent: None, tries: 0 }
    }

    const OWN: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

    fn config() -> Config {
        let address = Ipv4Cidr::new(OWN, 24);
        Config::ipv4_static(StaticConfigV4 { address, gateway: None, dns_servers: Default::default() })
    }

    /// The agent's task runs late. More has arrived by then than its socket has room for.
    #[cfg(feature = "usage")]
    #[test]
    fn lost_datagrams_are_counted() {
        const COUNT: u32 = 5;
        const LEN: usize = 1400;
        static TAP: crate::Tap = crate::Tap::new();
        let mut state = State::<1514, 1, 1>::new();
        let (mut cable, device) = new(&mut state, HardwareAddress::Ethernet([2, 0, 0, 0, 0, 1]));
        let mut resources = StackResources::<4>::new();
        let (stack, mut runner) = embassy_net::new(TAP.wrap(device), config(), &mut resources, 1);
        cable.set_link_state(LinkState::Up);
        let (link, mut buffers, mut meta) = (idle(None), UdpBuffers::EMPTY, Metadata::EMPTY);
        link.tap(&TAP);
        let udp = Udp::new(stack, Ports::default(), &mut buffers, &mut meta);
        let (host, packet) = (&mut Nothing, &mut [0; DATAGRAM]);
        let mut pump = pump(stack, &link, host, packet, udp);

        // Ethernet and IPv4 with a checksum, then UDP without one.
        let mut frame = vec![2, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 2, 8, 0];
        let [high, low] = (28 + LEN as u16).to_be_bytes();
        frame.extend([0x45, 0, high, low, 0, 0, 0, 0, 64, 17, 0, 0, 10, 0, 0, 2, 10, 0, 0, 1]);
        let sum: u32 = frame[14..].chunks(2).map(|half| u32::from(u16::from_be_bytes([half[0], half[1]]))).sum();
        let sum = !((sum & 0xffff) + (sum >> 16)) as u16;
        frame[24..26].copy_from_slice(&sum.to_be_bytes());
        frame.extend([8301_u16, 8301, 8 + LEN as u16, 0].into_iter().flat_map(u16::to_be_bytes));
        frame.resize(frame.len() + LEN, 0);

        let test = async {
            stack.wait_config_up().await;
            pump.dispatcher.follow();
            for _ in 0..COUNT {
                cable.rx_buf().await[..frame.len()].copy_from_slice(&frame);
                cable.rx_done(frame.len());
            }
            while TAP.traffic().received < COUNT * (28 + LEN as u32) {
                yield_now().await;
            }
            let mut read = 0;
            while pump.receive() {
                read += 1;
            }
            assert!((1..COUNT).contains(&read) && read + link.lost() == COUNT, "{read} read, {} lost", link.lost());
        };
        block_on(embassy_futures::select::select(runner.run(), async {
            with_timeout(embassy_time::Duration::from_secs(10), test).await.expect("it ends")
        }));
    }

    /// A radio takes a frame only every millisecond, and the queue has room for a single long datagram.
    #[test]
    fn a_slow_radio_loses_no_datagram() {
        const COUNT: u8 = 12;
        let mut state = State::<1514, 1, 4>::new();
        let (mut radio, device) = new(&mut state, HardwareAddress::Ethernet([2, 0, 0, 0, 0, 1]));
        let mut resources = StackResources::<4>::new();
        let (stack, mut runner) = embassy_net::new(device, config(), &mut resources, 1);
        radio.set_link_state(LinkState::Up);
        let (link, mut buffers, mut meta) = (idle(None), UdpBuffers::EMPTY, Metadata::EMPTY);
        let udp = Udp::new(stack, Ports::default(), &mut buffers, &mut meta);
        let (host, packet) = (&mut Nothing, &mut [0; DATAGRAM]);
        let mut pump = pump(stack, &link, host, packet, udp);
        let test = async {
            stack.wait_config_up().await;
            for _ in 0..COUNT {
                pump.tries = TRIES;
                // Everybody gets it, so no address must be looked up.
                while !pump.send(Port::Gossip, (Ipv4Addr::new(10, 0, 0, 255), 8301).into(), 1400) {
                    pump.wait_for_room().await;
                }
            }
        };
        let slow = async {
            loop {
                radio.tx_buf().await;
                Timer::after_millis(1).await;
                radio.tx_done();
            }
        };
        let test = with_timeout(embassy_time::Duration::from_secs(10), test);
        block_on(select3(runner.run(), slow, test));
        assert_eq!(link.counters(), Default::default());
    }
}
