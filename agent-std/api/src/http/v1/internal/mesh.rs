//! `/v1/internal/ui/list/mesh`: whether the service mesh is on, and when its root ends.
//!
//! The web UI, `members` and `status` ask this in every cluster. The routes of the roots would answer with an error if
//! the mesh is off, and each such answer is an error in the agent's log.

use std::time::Duration;

use agent_base::{
    error_kind::ErrorKind,
    model::{CaRootsReply, DcRequest, DiscoveryChainReply, GoTime, QueryOptions},
};
use agent_rpc::RpcError;
use serde::Serialize;
use tokio::time::timeout;

use super::{Api, ApiRequest, Reply, Result};

/// How long a server may take to answer. Any server may, from its memory.
const PATIENCE: Duration = Duration::from_secs(2);

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Mesh {
    /// `None` if no server answers.
    enabled: Option<bool>,
    /// The end of the root that signs.
    root_ends: Option<GoTime>,
}

/// Returns the state of the mesh. Everybody may read the roots, so the token does not matter.
pub(super) async fn state(api: &Api, ask: &ApiRequest) -> Result {
    let mesh = timeout(PATIENCE, known(api, api.datacenter(ask))).await;
    Ok(Reply::json(&mesh.ok().flatten().unwrap_or_default()))
}

/// Asks the servers. Returns `None` if none answers.
async fn known(api: &Api, datacenter: String) -> Option<Mesh> {
    let options = QueryOptions { allow_stale: true, ..QueryOptions::default() };
    let request = DcRequest { datacenter, options, ..DcRequest::default() };
    // Servers also have roots for `auto_encrypt` alone. Only with the mesh do they look at a question for a chain, even
    // if they then refuse it for another reason.
    let (roots, chain) = tokio::join!(
        api.rpc.call::<_, CaRootsReply>("ConnectCA.Roots", &request),
        api.rpc.call::<_, DiscoveryChainReply>("DiscoveryChain.Get", &request),
    );
    let is_off = |error: &RpcError| error.kind() == ErrorKind::MeshOff;
    if roots.as_ref().is_err_and(is_off) || chain.as_ref().is_err_and(is_off) {
        return Some(Mesh { enabled: Some(false), root_ends: None });
    }
    let active = roots.ok()?.roots.into_iter().flatten().find(|root| root.active);
    Some(Mesh { enabled: Some(true), root_ends: active.map(|root| root.not_after) })
}
