//! What a board knows about its network. [`Paced`](crate::Paced) and [`wifi`](crate::wifi) learn it before there is an agent, and
//! have no reference to one later, so it is in a static.

use core::{
    cell::RefCell,
    future::poll_fn,
    task::{Context, Poll},
};

use agent_core::time::Duration;
use embassy_net::Stack;
use embassy_sync::blocking_mutex::CriticalSectionMutex;

use crate::{
    clock::{now, wake_at},
    link::Link,
    outage::{Cause, Outage},
    recovery::Action,
    resolver::SearchDomains,
};

/// Time between two looks at the network while no server is reached.
const WHILE_AWAY: Duration = Duration::from_secs(3);

static NETWORK: CriticalSectionMutex<RefCell<Network>> = CriticalSectionMutex::new(RefCell::new(Network {
    outage: Outage::NONE,
    wifi_failure: None,
    wifi_name: None,
    lacks_lease: false,
    reaches_server: false,
    wants_lease: false,
    search: SearchDomains::NONE,
}));

pub(crate) struct Network {
    outage: Outage,
    /// What a missing link means. `None`: the board has no radio.
    wifi_failure: Option<Cause>,
    /// The Wi-Fi network that the radio has joined, until the agent knows it.
    wifi_name: Option<&'static str>,
    /// Whether there is a link, but no address.
    pub(crate) lacks_lease: bool,
    /// Whether there is an agent, and it reaches a server.
    pub(crate) reaches_server: bool,
    /// Whether the DHCP server is to be asked.
    pub(crate) wants_lease: bool,
    pub(crate) search: SearchDomains,
}

impl Network {
    /// Notes the state of the link and of the DHCP lease.
    pub(crate) fn note(&mut self, has_link: bool, has_address: bool) {
        self.lacks_lease = has_link && !has_address;
        self.outage.note(millis(), self.missing(has_link, has_address));
    }

    /// Notes why the radio is in no network, until it has joined one.
    pub(crate) fn on_wifi_failure(&mut self, cause: Cause) {
        self.wifi_failure = Some(cause);
        self.note(false, false);
    }

    /// Notes that the radio has joined a network. Its `name` is only for firmware that uses both networks of its settings: see
    /// [`Agent::report_wifi`](agent_core::agent::Agent::report_wifi).
    pub(crate) fn on_wifi_joined(&mut self, name: Option<&'static str>) {
        self.wifi_failure = Some(Cause::NoWifi);
        self.wifi_name = name;
    }

    fn missing(&self, has_link: bool, has_address: bool) -> Option<Cause> {
        if !has_link {
            return self.wifi_failure.or(Some(Cause::NoLink));
        }
        (!has_address).then_some(Cause::NoLease)
    }
}

/// Runs `f` in a critical section, so it must be short.
pub(crate) fn with<R>(f: impl FnOnce(&mut Network) -> R) -> R {
    NETWORK.lock(|network| f(&mut network.borrow_mut()))
}

/// Lets the board [recover](crate::recovery) from outages, forever.
pub(crate) async fn recover(stack: Stack<'_>, link: &Link<'_>) -> ! {
    // This is polled whenever the agent has run.
    poll_fn(|cx| {
        step(stack, link, cx);
        Poll::Pending
    })
    .await
}

fn step(stack: Stack<'_>, link: &Link<'_>, cx: &mut Context<'_>) {
    let (has_link, has_address) = (stack.is_link_up(), stack.is_config_up());
    let (mut outage, missing, wifi_name) =
        with(|network| (network.outage, network.missing(has_link, has_address), network.wifi_name.take()));
    let (action, reaches_server) = link.with(|agent| {
        if let Some(name) = wifi_name {
            agent.report_wifi(name);
        }
        let action = link.recovery.borrow_mut().step(agent, &mut outage, missing, millis());
        (action, missing.is_none() && agent.reaches_server())
    });
    let reached_server = with(|network| {
        network.outage = outage;
        network.wants_lease |= action == Some(Action::RenewLease);
        core::mem::replace(&mut network.reaches_server, reaches_server)
    });
    #[cfg(feature = "persist")]
    if action == Some(Action::Save) {
        link.state_changed.signal(());
    }
    if !reaches_server {
        wake_at(now() + WHILE_AWAY, cx);
    } else if !reached_server || wifi_name.is_some() {
        // The agent may have something to report.
        link.kick.signal(());
    }
}

pub(crate) fn millis() -> u32 {
    now().saturating_since(agent_core::time::Instant::ZERO).as_millis() as u32
}
