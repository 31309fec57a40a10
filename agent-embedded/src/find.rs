//! Lets firmware find services.

use core::task::Poll;

use agent_core::agent::{Endpoint, FindError};
use embassy_time::{Duration, Timer};

use crate::{Link, clock::now};

/// Time between two looks for the answer of a server.
const POLL: Duration = Duration::from_millis(20);

impl Link<'_> {
    /// Returns the address and port of a healthy instance of `service`, within 5 s.
    ///
    /// Instances take turns, so call it again after a failed connection. While no server answers, it returns the last known
    /// instances, marked as [stale](Endpoint::is_stale). It remembers those of four services, until the board restarts. The
    /// token must be able to read the service and its nodes, as that of `lictor device provision -cluster` is.
    ///
    /// ```no_run
    /// # async fn example(lictor: agent_embedded::Handle, mut socket: embassy_net::tcp::TcpSocket<'_>) {
    /// while let Ok(broker) = lictor.find("mqtt").await {
    ///     if socket.connect(broker.address).await.is_ok() {
    ///         break;
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`FindError`] says why there is none. Just after the start, that is [`FindError::NoServer`] until the agent has joined.
    ///
    /// # Panics
    /// As [`Link::command`].
    #[doc(alias = "discover", alias = "lookup", alias = "resolve")]
    pub async fn find(&self, service: &str) -> Result<Endpoint, FindError> {
        let since = now();
        let mut finder = self.finder.lock().await;
        loop {
            // Also the first one, so that a loop of calls lets the agent run.
            Timer::after(POLL).await;
            if let Poll::Ready(found) = self.input(|agent, now| finder.poll(agent, now, service, since)) {
                return found;
            }
        }
    }
}
