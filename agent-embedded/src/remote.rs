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
    names::{NameBuffers, resolve},
    network::recover,
    tcp::{self, LISTENERS, TcpBuffers},
};

/// Number of sockets that a remote board opens. The stack also needs room for others, as [`SOCKETS`](crate::SOCKETS) says.
pub const REMOTE_SOCKETS: usize = REMOTE_CONNECTIONS + cfg!(feature = "host-names") as usize;

/// The buffers of a [`Place`](crate::Place) for firmware without gossip.
pub struct RemoteBuffers {
    pub(crate) tcp: [TcpBuffers; REMOTE_CONNECTIONS],
    pub(crate) names: NameBuffers,
}

impl RemoteBuffers {
    pub(crate) const EMPTY: Self = RemoteBuffers { tcp: [const { TcpBuffers::EMPTY }; _], names: NameBuffers::EMPTY };
}

/// Runs the remote agent of `link` forever.
pub(crate) async fn run(
    stack: Stack<'_>,
    link: &Link<'_>,
    buffers: &mut [TcpBuffers],
    names: &mut NameBuffers,
    host: &mut impl Host,
) -> ! {
    let mut buffers = buffers.iter_mut().take(REMOTE_CONNECTIONS);
    let first = pin!(run_socket(stack, link, LISTENERS, buffers.next()));
    let second = pin!(run_socket(stack, link, LISTENERS + 1, buffers.next()));
    let agent = pin!(run_agent(link, Dispatcher::new(stack, link, host)));
    let (names, recovery) = (pin!(resolve(stack, link, names)), pin!(recover(stack, link)));
    // The sockets come after the agent, so that they see its requests at once.
    let mut all = [apart(agent), apart(names), apart(first), apart(second), apart(recovery)];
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
