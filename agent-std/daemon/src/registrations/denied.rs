//! Announces which services and checks of this agent the servers refuse, because their tokens lack the right.
//!
//! The catalog keeps their last known state then: a service that is down would stay "passing", and nobody would notice.
//! The agent cannot write that into the catalog itself, so it uses a gossip tag. All agents show it as a problem, and
//! the leader writes it into the node's check `serfHealth`. A second tag makes the leader mark refused checks critical.
//!
//! A gateway for devices does the same if the servers refuse its token, so that others do its work.

use std::time::Duration;

use agent_core::{checks::Health, local};
use agent_health::tags::{DENIED, DENIED_CRITICAL};
use tokio::sync::{broadcast::error::RecvError, watch};

use crate::{
    driver::{AgentKind, Handle, Notice},
    tags::Announcement,
};

/// Time between a change and its announcement, so that one announcement covers several changes.
const DELAY: Duration = Duration::from_secs(1);
/// Maximum length of the names in bytes, because all tags of a member together have at most 512.
const MAX_NAMES: usize = 120;

/// Keeps the tag up to date until the driver stops. `is_powerless`: the servers refuse the token of the gateway for devices.
pub(crate) async fn announce(handle: Handle<AgentKind>, mut is_powerless: watch::Receiver<bool>) {
    let mut notices = handle.subscribe();
    let [mut tag, mut critical_tag] = [DENIED, DENIED_CRITICAL].map(|tag| Announcement::new(tag, handle.clone()));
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
        let found = handle.with(|agent, _| (denied(agent.local()), critical(agent.local()))).await;
        let Ok((mut names, critical)) = found else { return };
        if *is_powerless.borrow_and_update() {
            // The first names are never left out.
            names.insert(0, agent_devices::SERVICE.to_owned());
        }
        // The leader looks at all tags when one changes, and must not find a check here that has just recovered.
        critical_tag.set(&critical).await;
        tag.set(&shorten(names)).await;
    }
}

/// Returns the services that the servers refuse, and the checks whose service they accept.
fn denied(local: &local::Local<'_>) -> Vec<String> {
    if !local.has_denied() {
        return Vec::new();
    }
    let services = local.services().filter(|service| service.is_denied());
    let mut names: Vec<String> = services.map(|service| format!("service:{}", service.id())).collect();
    let is_of_denied = |check: &local::Check<'_>| local.service(check.service_id()).is_some_and(|it| it.is_denied());
    let checks = local.checks().filter(|check| check.is_denied() && !is_of_denied(check));
    let mut checks: Vec<String> = checks.map(|check| format!("check:{}", check.id())).collect();
    names.sort();
    checks.sort();
    names.extend(checks);
    names
}

/// Returns the value of [`DENIED_CRITICAL`].
fn critical(local: &local::Local<'_>) -> String {
    if !local.has_denied() {
        return String::new();
    }
    let is_of_denied = |check: &local::Check<'_>| local.service(check.service_id()).is_some_and(|it| it.is_denied());
    let denied = local.checks().filter(|check| check.is_denied() || is_of_denied(check));
    let mut ids: Vec<&str> =
        denied.filter(|check| check.health() == Health::Critical).map(|check| check.id()).collect();
    ids.sort_unstable();
    let mut length = 0;
    ids.retain(|id| {
        length += id.len() + 1;
        length <= MAX_NAMES
    });
    ids.join(",")
}

/// Joins names to a text of limited length.
fn shorten(names: Vec<String>) -> String {
    let mut text = String::new();
    for (index, name) in names.iter().enumerate() {
        if text.len() + name.len() > MAX_NAMES {
            let rest = names.len() - index;
            return if text.is_empty() {
                format!("{rest} services or checks")
            } else {
                format!("{text} and {rest} more")
            };
        }
        text += if index == 0 { "" } else { "," };
        text += name;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_are_counted() {
        let names = |count: usize, len: usize| (0..count).map(|_| "x".repeat(len)).collect::<Vec<_>>();
        assert_eq!(shorten(Vec::new()), "");
        assert_eq!(shorten(names(2, 3)), "xxx,xxx");
        assert!(shorten(names(100, 30)).ends_with("x and 97 more"));
        assert_eq!(shorten(names(1, 200)), "1 services or checks");
    }
}
