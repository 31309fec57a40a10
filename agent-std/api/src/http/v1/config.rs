//! `/v1/config`: configuration entries.

use agent_base::{
    config_entry::{ConfigEntry, SERVICE_INTENTIONS, check_kind},
    feature::Feature,
    model::{AllConfigEntriesReply, ConfigEntriesReply, ConfigEntryQuery, ConfigEntryReply, ConfigEntryRequest, Empty},
};

use super::{Api, ApiRequest, HttpError, Reply, Result, bare};
use crate::http::body;

pub(super) async fn put(api: &Api, ask: &ApiRequest) -> Result {
    let failed = |why: &str| HttpError::bad(format!("Bad request: Request decoding failed: {why}"));
    let value = body::first_value(&ask.body).map_err(|why| failed(&why))?;
    let entry = ConfigEntry::from_user(value).map_err(|why| failed(&why))?;
    require_kind(api, ask, entry.kind()).await?;
    let (op, entry) = match ask.params.first("cas") {
        "" => ("upsert", entry),
        index => {
            let number = index
                .parse()
                .map_err(|_| HttpError::new(500, format!("strconv.ParseUint: parsing {index:?}: invalid syntax")))?;
            let created = entry.create_index();
            ("upsert-cas", entry.at(created, number))
        }
    };
    Ok(Reply::json(&api.rpc.call::<_, bool>("ConfigEntry.Apply", &request(api, ask, op, entry)).await?))
}

async fn require_kind(api: &Api, ask: &ApiRequest, kind: &str) -> std::result::Result<(), HttpError> {
    if kind == SERVICE_INTENTIONS { api.require_feature(ask, Feature::INTENTION_ENTRIES).await } else { Ok(()) }
}

fn request(api: &Api, ask: &ApiRequest, op: &str, entry: ConfigEntry) -> ConfigEntryRequest {
    ConfigEntryRequest { datacenter: api.datacenter(ask), op: op.into(), entry, token: ask.token.clone() }
}

/// `/v1/config/<kind>` and `/v1/config/<kind>/<name>`. A name may contain slashes.
pub(super) async fn below(api: &Api, ask: &ApiRequest) -> Result {
    let (kind, name) = match ask.rest.split_once('/') {
        Some((kind, name)) => (kind, Some(name)),
        None => (ask.rest.as_str(), None),
    };
    require_kind(api, ask, kind).await?;
    if ask.method == "DELETE" {
        let name = name.ok_or_else(|| HttpError::new(404, "Must provide both a kind and name to delete"))?;
        check_kind(kind).map_err(|error| HttpError::bad(error.to_string()))?;
        let request = request(api, ask, "delete", ConfigEntry::named(kind, name));
        return Ok(Reply::json(&api.rpc.call::<_, Empty>("ConfigEntry.Delete", &request).await?));
    }
    let datacenter = api.datacenter(ask);
    let query = ConfigEntryQuery {
        datacenter,
        kind: kind.into(),
        name: name.unwrap_or_default().into(),
        ..ConfigEntryQuery::default()
    };
    let args = |options| ConfigEntryQuery { options, ..query.clone() };
    if name.is_some() {
        let reply: ConfigEntryReply = api.read(ask, "ConfigEntry.Get", args).await.map_err(bare)?;
        return Ok(match reply.entry {
            Some(entry) => Reply::read(&entry, &reply.meta),
            None => {
                let text = format!("Config entry not found for {kind:?} / {:?}", query.name);
                Reply { meta: Some(reply.meta), ..Reply::text(404, text) }
            }
        });
    }
    if kind.is_empty() {
        let reply: AllConfigEntriesReply = api.read(ask, "ConfigEntry.ListAll", args).await.map_err(bare)?;
        return Ok(Reply::read(&reply.entries, &reply.meta));
    }
    let reply: ConfigEntriesReply = api.read(ask, "ConfigEntry.List", args).await.map_err(bare)?;
    Ok(Reply::read(&reply.entries, &reply.meta))
}
