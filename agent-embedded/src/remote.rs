//! The driver's main loop for a remote board. It opens no UDP socket, and listens on no port.

use core::{
    future::{pending, poll_fn},
    pin::pin,
    task::Poll,
};

use agent_core::agent::REMOTE_CONNECTIONS;
use embassy_net::Stack;

use crate::{
    Answer, Host,
    clock::now,
    dispatch::{Dispatcher, Drained},
    driver::{apart, poll_all},
    link::Link,
    tcp::{self, LISTENERS, TcpBuffers},
};

/// Number of sockets that a remote board opens. The stack also needs room for the firmware's own sockets, and for those of
/// DHCP and the name look-up.
pub const REMOTE_SOCKETS: usize = REMOTE_CONNECTIONS;

/// The buffers of a [`Place`](crate::Place) for firmware without gossip.
pub struct RemoteBuffers(pub(crate) [TcpBuffers; REMOTE_SOCKETS]);

impl RemoteBuffers {
    pub(crate) const EMPTY: Self = RemoteBuffers([const { TcpBuffers::EMPTY }; _]);
}

/// Runs the remote agent of `link` forever.
pub(crate) async fn run(stack: Stack<'_>, link: &Link<'_>, buffers: &mut [TcpBuffers], host: &mut impl Host) -> ! {
    let mut buffers = buffers.iter_mut().take(REMOTE_SOCKETS);
    let first = pin!(run_socket(stack, link, LISTENERS, buffers.next()));
    let second = pin!(run_socket(stack, link, LISTENERS + 1, buffers.next()));
    let agent = pin!(run_agent(link, Dispatcher::new(stack, link, host)));
    // The sockets come after the agent, so that they see its requests at once.
    let mut all = [apart(agent), apart(first), apart(second)];
    poll_fn(|cx| poll_all(&mut all, cx)).await
}

async fn run_socket(stack: Stack<'_>, link: &Link<'_>, number: usize, buffers: Option<&mut TcpBuffers>) -> ! {
    match buffers {
        Some(buffers) => tcp::run(stack, link, number, buffers).await,
        None => pending().await,
    }
}

async fn run_agent(link: &Link<'_>, mut dispatcher: Dispatcher<'_, '_, impl Host>) -> ! {
    loop {
        dispatcher.follow();
        link.with(|agent| agent.handle_timeout(now()));
        // A remote agent has no other outputs.
        let Drained::Wait(until) = dispatcher.drain(&mut [], &mut Answer::new()) else { continue };
        link.returns.set(until);
        poll_fn(|cx| if dispatcher.has_work(until, cx) { Poll::Ready(()) } else { Poll::Pending }).await;
        #[cfg(feature = "usage")]
        link.woke();
    }
}
