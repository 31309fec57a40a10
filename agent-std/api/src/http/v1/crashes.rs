//! `/v1/health/crashes`. Only Lictor's servers have it.

use agent_base::{
    error_kind::ErrorKind,
    feature::Feature,
    model::{CrashesReply, CrashesRequest, QueryMeta},
};
use agent_health::crashes::{Place, groups};
use serde_json::json;

use super::{Api, ApiRequest, HttpError, Reply, Result, history::within, internal::read_always};
use crate::http::read::{Indexed, shown};

impl Indexed for CrashesReply {
    fn meta(&self) -> &QueryMeta {
        &self.meta
    }
}

/// With `?grouped`, the answer has `Groups` in place of `Crashes`. No agent has the ELF files, so the place of a fault is an address.
pub(super) async fn list(api: &Api, ask: &ApiRequest) -> Result {
    let [node, site] = ["node", "site"].map(|name| ask.params.first(name).to_owned());
    let request =
        CrashesRequest { datacenter: api.datacenter(ask), node, site, within: within(ask)?, ..<_>::default() };
    let read = read_always(api, ask, "Internal.Crashes", |options| CrashesRequest { options, ..request.clone() });
    let CrashesReply { crashes, meta } = read.await.map_err(unsupported)?;
    let Some(found) = crashes else {
        let why = match (&*request.node, &*request.site) {
            ("", "") => "No leader has recorded a history yet".to_owned(),
            ("", site) => format!("This token sees the history of no node at the site {site:?}"),
            (node, "") => format!("There is no history of {node:?}, or this token may not read it"),
            (node, site) => format!("This token sees no history of {node:?} at the site {site:?}"),
        };
        return Ok(Reply { meta: Some(meta), ..Reply::text(404, why) });
    };
    if !ask.params.has("grouped") {
        return Ok(shown(ask, &found, &meta));
    }
    let groups = groups(&found.crashes, Place::of);
    let page =
        json!({"CompleteSince": found.complete_since, "More": found.more, "Hidden": found.hidden, "Groups": groups});
    Ok(shown(ask, &page, &meta))
}

fn unsupported(error: HttpError) -> HttpError {
    if error.kind != ErrorKind::UnknownMethod {
        return error;
    }
    let Feature { name, since, .. } = Feature::CRASH_REPORTS;
    HttpError::new(501, format!("The servers of this datacenter keep no {name}: they need Lictor {since} or later"))
}
