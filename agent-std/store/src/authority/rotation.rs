//! Replaces the authority while connections go on.
//!
//! A new root is first only published, so that all agents and proxies trust it before they see a certificate that it
//! has signed. After the activation delay it signs. The old root is trusted for two more lives of a certificate.
//!
//! The functions return the next list of authorities. The first one in such a list signs.

use std::sync::Arc;

use agent_base::{
    ca_config::{CaConfig, CaRules},
    model::GoTime,
    text::uuid,
};

use super::Authority;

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
///
/// # Errors
/// The successor of a root cannot be created.
pub fn aged(known: &[Arc<Authority>], config: &CaConfig, now: GoTime) -> Result<Option<Vec<Authority>>, String> {
    let CaRules { activation_delay, leaf_lifetime, .. } = config.rules()?;
    let Some((active, others)) = known.split_first() else { return Ok(None) };
    let is_needed = |authority: &&Arc<Authority>| {
        authority.ends > now && authority.retired.is_none_or(|since| now < since.plus((2 * leaf_lifetime).into()))
    };
    let mut all: Vec<Authority> =
        std::iter::once(active).chain(others.iter().filter(is_needed)).map(|authority| (**authority).clone()).collect();
    // The operator's own certificate may be trusted outside of the cluster, so only the operator replaces it.
    if active.is_due(now) && config.root_cert().is_empty() && all.iter().all(|other| other.published.is_none()) {
        all.push(Authority { published: Some(now), ..Authority::configured(active.cluster.clone(), config, now)? });
    }
    let has_waited = |since: GoTime| now >= since.plus(activation_delay.into()) || now >= active.ends;
    if let Some(at) = all.iter().position(|authority| authority.published.is_some_and(has_waited)) {
        let next = Authority { published: None, ..all.remove(at) };
        all[0] = all[0].retire(now);
        all.insert(0, next);
    }
    Ok(all.iter().ne(known.iter().map(|authority| &**authority)).then_some(all))
}
