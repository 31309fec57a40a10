//! `/v1/internal/ui/list/plots`: the readings of a board or device, with a day of each.

use agent_base::{
    error_kind::ErrorKind,
    feature::Feature,
    model::{ListingReply, NodeRequest},
};

use super::{Api, ApiRequest, HttpError, Result, finished, read_always};

pub(super) async fn of_node(api: &Api, ask: &ApiRequest) -> Result {
    let (datacenter, node) = (api.datacenter(ask), ask.params.first("node"));
    if node.is_empty() {
        return Err(HttpError::bad("Missing node name"));
    }
    let args = |options| NodeRequest { datacenter: datacenter.clone(), node: node.to_owned(), options };
    match read_always::<_, ListingReply>(api, ask, "Internal.Plots", args).await {
        Ok(reply) => Ok(finished(ask, reply.page, reply.meta)),
        Err(error) if error.kind == ErrorKind::UnknownMethod => {
            Err(HttpError::new(501, format!("Plots need servers with Lictor {} or later", Feature::READINGS.since)))
        }
        Err(error) => Err(error),
    }
}
