//! Replaces the authority while connections go on.
//!
//! A new root is first only published, so that all agents and proxies trust it before they see a certificate that it
//! has signed. After the activation delay it signs. The old root is trusted for two more lives of a certificate.
//!
//! The leader's clock may be wrong. So a root that is replaced only because of the time keeps its key, and signs again if
//! that time turns out to be wrong. Nothing is removed before the clock has run steadily for a while.
//!
//! The functions return the next list of authorities. The first one in such a list signs.

use std::{sync::Arc, time::Duration};

use agent_base::{
    ca_config::{CaConfig, CaRules},
    model::GoTime,
    text::uuid,
};

use super::{Authority, CLOCK_SKEW};

/// A root without a key is only removed after the clock has run steadily for this time. It outlasts the correction of a
/// clock that was wrong at boot.
const SETTLING_TIME: Duration = Duration::from_secs(30);

/// Returns the list after an operator has changed the configuration from `old` to `new`. The first root of a
/// cluster signs at once.
///
/// # Errors
/// The key or the certificate in `new` cannot be used.
pub fn reconfigured(
    known: &[Arc<Authority>],
    (old, new): (&CaConfig, &CaConfig),
    now: GoTime,
) -> Result<Vec<Authority>, String> {
    let mut all: Vec<Authority> = known.iter().map(|authority| (**authority).clone()).collect();
    let Some(active) = known.first() else { return Ok(vec![Authority::configured(uuid(), new, now)?]) };
    if (old.private_key().trim(), old.root_cert().trim()) == (new.private_key().trim(), new.root_cert().trim()) {
        return Ok(all);
    }
    let next = Authority::configured(active.cluster.clone(), new, now)?;
    // A root that still waits has signed nothing.
    all.retain(|authority| authority.published.is_none());
    // The former keys may have been stolen, so none of them may come back.
    all.iter_mut().skip(1).for_each(|authority| *authority = authority.retire(now));
    let is_active = match new.root_cert() {
        "" => next.has_key_of(active),
        _ => next.certificate == active.certificate,
    };
    if !is_active {
        all.retain(|authority| authority.certificate != next.certificate);
        all.push(Authority { published: Some(now), ..next });
    }
    Ok(all)
}

/// Returns the list if the passing of time has changed it: a root begins to sign, is due, or is no longer needed.
/// `steady` is for how long, by a monotonic clock, the leader has seen this list without a jump of its wall clock.
///
/// # Errors
/// The successor of a root cannot be created.
pub fn aged(
    known: &[Arc<Authority>],
    config: &CaConfig,
    now: GoTime,
    steady: Duration,
) -> Result<Option<Vec<Authority>>, String> {
    let CaRules { activation_delay, leaf_lifetime, .. } = config.rules()?;
    let mut all = known.iter().map(|authority| (**authority).clone());
    let Some(mut active) = all.next() else { return Ok(None) };
    let mut others: Vec<Authority> = all.collect();
    let cluster = active.cluster.clone();
    let successor =
        || Ok::<_, String>(Authority { published: Some(now), ..Authority::configured(cluster.clone(), config, now)? });
    // The operator's own certificate may be trusted outside of the cluster, so only the operator replaces it.
    if config.root_cert().is_empty() {
        let is_sound = |root: &Authority| root.is_valid(now) && !root.is_due(now);
        let can_return = |root: &Authority| root.retired.is_some() && root.has_key() && is_sound(root);
        if let Some(former) = others.iter_mut().find(|root| !active.is_valid(now) && can_return(root)) {
            std::mem::swap(former, &mut active);
            (active.retired, former.retired) = (None, Some(now));
        }
        // A root that still waits has signed nothing. Without the wrong time, there would be no reason for this one.
        others.retain(|root| !(root.published.is_some_and(|since| active.is_due(since)) && is_sound(&active)));
        match others.iter_mut().find(|root| root.published.is_some()) {
            Some(waiting) if !waiting.is_valid(now) => *waiting = successor()?,
            None if !is_sound(&active) => others.push(successor()?),
            _ => {}
        }
    }
    for since in others.iter_mut().flat_map(|root| [&mut root.published, &mut root.retired]).flatten() {
        if *since > now.plus(CLOCK_SKEW.into()) {
            *since = now;
        }
    }
    others.retain(|root| {
        let trusted_for = 2 * leaf_lifetime;
        let is_over = root.ends <= now || root.retired.is_some_and(|since| now >= since.plus(trusted_for.into()));
        root.published.is_some() || !is_over || steady < if root.has_key() { trusted_for } else { SETTLING_TIME }
    });
    let has_waited = |since: GoTime| now >= since.plus(activation_delay.into()) || !active.is_valid(now);
    if let Some(at) = others.iter().position(|root| root.published.is_some_and(has_waited) && root.is_valid(now)) {
        let next = others.remove(at);
        let is_by_clock = config.root_cert().is_empty()
            && next.published.is_some_and(|since| active.is_due(since) || !active.is_valid(since));
        let former = std::mem::replace(&mut active, Authority { published: None, ..next });
        others.insert(0, if is_by_clock { Authority { retired: Some(now), ..former } } else { former.retire(now) });
    }
    let all: Vec<Authority> = std::iter::once(active).chain(others).collect();
    Ok(all.iter().ne(known.iter().map(|authority| &**authority)).then_some(all))
}
