//! Refuses what newer Consul versions have, and what cannot be ignored.
//!
//! Unknown parameters are ignored, as in Consul. But if a parameter limits a request or sends it elsewhere, the answer
//! without it would be wrong. Such a request is refused with an error that names the parameter. So is one that a server
//! of an older version would carry out without one of its fields.

use agent_base::feature::Feature;
use agent_core::pool::MemberStatus;

use super::{Api, reply::HttpError, router::Endpoint, server::ApiRequest};

impl Api {
    /// Returns an error if a live server of the request's datacenter lacks a feature. Clients only know the servers of
    /// their own datacenter.
    pub(super) async fn require_feature(&self, ask: &ApiRequest, feature: Feature) -> Result<(), HttpError> {
        let supported = self.require_feature_in(&self.datacenter(ask), feature).await;
        supported.map_err(|why| HttpError::bad(format!("Bad request: {why}")))
    }

    /// Like [`Api::require_feature`], for this datacenter.
    pub(super) async fn require_feature_in(&self, datacenter: &str, feature: Feature) -> Result<(), String> {
        for member in self.local.servers(datacenter != self.settings.datacenter).await {
            if member.status == MemberStatus::Alive as u8 && member.tags.get("dc").is_some_and(|dc| dc == datacenter) {
                feature.require(&member.name, member.peer())?;
            }
        }
        Ok(())
    }
}

/// Refuses parameters that would change the answer but are not supported.
///
/// # Errors
/// 400 with the parameter's name.
pub(super) fn check(endpoint: Endpoint, ask: &ApiRequest) -> Result<(), HttpError> {
    let given = |name: &str| !ask.params.first(name).is_empty();
    let refuse =
        |name: &str, why: &str| Err(HttpError::bad(format!("Bad request: Invalid query parameter: {name:?} - {why}")));
    for name in ["namespace", "ap", "partition", "sg", "sameness-group"] {
        if given(name) && ask.params.first(name) != "default" {
            return refuse(name, "there are no tenants: that is a Consul Enterprise feature");
        }
    }
    if given("peer") {
        return refuse("peer", "lictor has no cluster peering");
    }
    if ask.params.has("merge-central-config") {
        return refuse("merge-central-config", "lictor does not merge configuration entries into proxies");
    }
    if given("filter") && is_unfiltered(endpoint, ask) {
        return refuse("filter", "lictor does not filter this list");
    }
    if endpoint == Endpoint::ConfigEntries && ask.method == "DELETE" && given("cas") {
        return refuse("cas", "lictor deletes a configuration entry whatever its index");
    }
    Ok(())
}

/// Whether this is a read of a list whose entries no filter can select.
fn is_unfiltered(endpoint: Endpoint, ask: &ApiRequest) -> bool {
    use Endpoint::*;
    match endpoint {
        ConfigEntries => true,
        Kv => ask.method == "GET" && (ask.params.has("recurse") || ask.params.has("keys")),
        AclAuthMethods | AclBindingRules | AclPolicies | AclRoles | AclTokens | CoordinateNodes | EventList
        | Queries | SessionList | SessionNode => ask.method == "GET",
        _ => false,
    }
}
