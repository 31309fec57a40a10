//! Waits for the addresses at which the agent listens, and announces when a server has lost one.
//!
//! After a power cut, a machine may be up long before its router, or get another address. A server that has data then runs
//! without its address, because nobody else may be there to check hosts and to send the alert.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use agent_base::{bind, os};
use agent_config::Settings;
use agent_health::Announced;
use tokio::time::{Instant, sleep};

use crate::{
    announcer::Announcer,
    driver::{AgentKind, Handle},
    shutdown::{HandledSignal, Signals},
    systemd,
};

/// The longest wait. Home routers need two to three minutes after a power cut.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The same from the moment at which the machine has a default route. It has then probably got another address.
const TIMEOUT_WITH_NETWORK: Duration = Duration::from_secs(30);
/// Time between two checks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A signal has told the agent to stop.
pub(super) struct Interrupted;

/// Waits until the machine has all addresses, or until the timeout. Opening the ports reports one that is still missing.
pub(super) async fn wait(config: &Settings, signals: &mut Signals) -> Result<(), Interrupted> {
    if config.dev {
        return Ok(());
    }
    let addresses = listened_at(config);
    let mut deadline = Instant::now() + TIMEOUT;
    let mut named = None;
    while let Some(missing) = first_missing(&addresses) {
        if named.replace(missing) != Some(missing) {
            let text = format!("Waiting for the address {missing}, which this machine does not have");
            log::warn!("{text}");
            systemd::show(&text);
        }
        if os::default_route().is_some() {
            deadline = deadline.min(Instant::now() + TIMEOUT_WITH_NETWORK);
        }
        if Instant::now() >= deadline {
            if config.server && config.data_dir.as_ref().is_some_and(|folder| folder.join("raft").exists()) {
                bind::allow_missing_addresses();
            }
            break;
        }
        tokio::select! {
            () = sleep(POLL_INTERVAL) => {}
            signal = signals.next() => match signal {
                HandledSignal::Hangup => log::warn!("the agent cannot reload while it waits for its address: restart it"),
                HandledSignal::Interrupt | HandledSignal::Terminate => return Err(Interrupted),
            },
        }
    }
    Ok(())
}

/// Returns a task that announces a missing address for as long as that lasts.
pub(super) fn announce(config: &Settings, handle: &Handle<AgentKind>) -> impl Future<Output = ()> + use<> {
    let announcer = Announcer::new(handle);
    let addresses = of_server(config);
    async move {
        let mut before = None;
        loop {
            let missing = first_missing(&addresses);
            match (before, missing) {
                (None, Some(address)) => log::error!("this machine does not have the server's address {address}"),
                (Some(address), None) => log::info!("this machine has the address {address} again"),
                _ => {}
            }
            before = missing;
            announcer.set(missing.map(|missing| Announced::AddressGone { missing, present: os::main_address() })).await;
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns a function that says whether the server lacks an address, and the machine has not got another one instead. A
/// failed check then says nothing about its host.
pub(super) fn is_offline(config: &Settings) -> impl Fn() -> bool + Send + Sync + use<> {
    let addresses = of_server(config);
    move || first_missing(&addresses).is_some() && !has_network()
}

/// Whether the interface of the default route has an address. The bridges of containers do not count.
fn has_network() -> bool {
    let Some(interface) = os::default_route() else { return false };
    os::network_addresses().is_ok_and(|all| all.iter().any(|address| address.name == interface))
}

/// Returns the addresses that a running server needs.
fn of_server(config: &Settings) -> BTreeSet<IpAddr> {
    let mut addresses = listened_at(config);
    // Behind NAT, the machine never has the advertised address.
    if !bind::is_missing(config.advertise_addr) {
        addresses.insert(config.advertise_addr);
    }
    addresses
}

fn first_missing(addresses: &BTreeSet<IpAddr>) -> Option<IpAddr> {
    addresses.iter().copied().find(|address| bind::is_missing(*address))
}

/// Returns the addresses of the agent's ports that a network may give or take.
fn listened_at(config: &Settings) -> BTreeSet<IpAddr> {
    let mut addresses = BTreeSet::from([config.serf_lan]);
    if config.server {
        addresses.insert(config.bind_addr);
        addresses.extend(config.ports.serf_wan.map(|_| config.serf_wan));
    }
    addresses.extend(config.client_addresses());
    addresses.extend(config.devices.map(|gateway| gateway.address));
    addresses.retain(|address| !address.is_unspecified() && !address.is_loopback());
    addresses
}
