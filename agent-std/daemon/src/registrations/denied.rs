//! Announces which services and checks of this agent the servers refuse, because their tokens lack the right.
//!
//! The catalog keeps their last known state then: a service that is down would stay "passing", and nobody would notice.
//! The agent cannot write that into the catalog itself, so it uses a gossip tag. All agents show it as a problem, and
//! the leader writes it into the node's check `serfHealth`. A second tag makes the leader mark refused checks critical.
//!
//! A gateway for devices does the same if the servers refuse its token, so that others do its work.

use std::time::Duration;

use agent_core::{checks::Health, local};
use agent_health::{Announced, Denied};
use tokio::sync::{broadcast::error::RecvError, watch};

use crate::{
    announcer::Announcer,
    driver::{AgentKind, Handle, Notice},
};

/// Time between a change and its announcement, so that one announcement covers several changes.
const DELAY: Duration = Duration::from_secs(1);

/// Keeps the tag up to date until the driver stops. `is_powerless`: the servers refuse the token of the gateway for devices.
pub(crate) async fn announce(handle: Handle<AgentKind>, mut is_powerless: watch::Receiver<bool>) {
    let mut notices = handle.subscribe();
    let announcer = Announcer::new(&handle);
    loop {
        tokio::select! {
            notice = notices.recv() => match notice {
                Ok(Notice::Local | Notice::Lagged) | Err(RecvError::Lagged(_)) => {}
                Ok(_) => continue,
                Err(RecvError::Closed) => return,
            },
            changed = is_powerless.changed() => if changed.is_err() { return },
        }
        tokio::time::sleep(DELAY).await;
        notices = notices.resubscribe();
        let gateway = *is_powerless.borrow_and_update();
        let found = handle.with(move |agent, _| [denied(agent.local(), gateway), critical(agent.local())]).await;
        let Ok(found) = found else { return };
        announcer.set(found.into_iter().flatten()).await;
    }
}

/// Lists the services that the servers refuse, and the checks whose service they accept.
fn denied(local: &local::Local<'_>, gateway: bool) -> Option<Announced> {
    if !gateway && !local.has_denied() {
        return None;
    }
    let services = local.services().filter(|service| service.is_denied());
    let mut services: Vec<String> = services.map(|service| service.id().to_owned()).collect();
    let is_of_denied = |check: &local::Check<'_>| local.service(check.service_id()).is_some_and(|it| it.is_denied());
    let checks = local.checks().filter(|check| check.is_denied() && !is_of_denied(check));
    let mut checks: Vec<String> = checks.map(|check| check.id().to_owned()).collect();
    services.sort();
    checks.sort();
    Denied::new(gateway, services, checks).map(Announced::Denied)
}

/// Lists the refused checks that are critical.
fn critical(local: &local::Local<'_>) -> Option<Announced> {
    if !local.has_denied() {
        return None;
    }
    let is_of_denied = |check: &local::Check<'_>| local.service(check.service_id()).is_some_and(|it| it.is_denied());
    let denied = local.checks().filter(|check| check.is_denied() || is_of_denied(check));
    let mut ids: Vec<&str> =
        denied.filter(|check| check.health() == Health::Critical).map(|check| check.id()).collect();
    ids.sort_unstable();
    let mut length = 0;
    ids.retain(|id| {
        length += id.len() + 1;
        length <= Denied::MAX_LIST
    });
    (!ids.is_empty()).then(|| Announced::DeniedCritical(ids.join(",")))
}
