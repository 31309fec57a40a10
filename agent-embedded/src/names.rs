//! Looks up host names with embassy-net's DNS client: the names of the agent's seeds, one after the other, and the
//! names of hosts to which the agent connects.

use core::{cell::RefCell, future::poll_fn, task::Poll};

use agent_core::{agent::Ticket, net::IpAddr};
use embassy_net::{Stack, dns::DnsQueryType};
use heapless::{String, Vec};

use crate::{clock::ip_addr, link::Link};

/// A host name, which has 64 bytes at most.
pub(crate) type Host = String<64>;

/// Names whose addresses the agent needs.
pub(crate) struct Names(RefCell<Vec<(Ticket, Host), 2>>);

impl Names {
    pub(crate) const fn new() -> Self {
        Names(RefCell::new(Vec::new()))
    }

    /// Queues a name; `false` when it is too long or too many wait.
    pub(crate) fn ask(&self, ticket: Ticket, name: &str) -> bool {
        Host::try_from(name).is_ok_and(|name| self.0.borrow_mut().push((ticket, name)).is_ok())
    }
}

/// Looks up names, forever.
pub(crate) async fn resolve(stack: Stack<'_>, link: &Link<'_>) -> ! {
    loop {
        // No waker is needed: this is polled whenever the agent has run.
        poll_fn(|_| if link.names.0.borrow().is_empty() { Poll::Pending } else { Poll::Ready(()) }).await;
        let (ticket, name) = link.names.0.borrow_mut().swap_remove(0);
        let address = look_up(stack, &name).await;
        link.input(|agent, now| agent.handle_resolved(now, ticket, address.as_slice()));
    }
}

/// The address of `name`, if a name server knows one.
pub(crate) async fn look_up(stack: Stack<'_>, name: &str) -> Option<IpAddr> {
    let found = stack.dns_query(name, DnsQueryType::A).await.ok()?;
    found.first().copied().and_then(ip_addr)
}
