//! `/v1/health/history` and `/v1/operator/silences`. Only Lictor's servers have them.

use agent_base::{
    error_kind::ErrorKind,
    feature::Feature,
    model::{
        DcRequest, EntryType, History, HistoryFilter, HistoryReply, HistoryRequest, QueryMeta, Silence, SilenceRequest,
        SilencesReply,
    },
    peer::Peer,
};
use agent_health::Search;
use serde_json::json;

use super::{
    Api, ApiRequest, HttpError, Reply, Result,
    internal::{number, read_always},
    rights::name_on_call,
    unknown_site,
};
use crate::http::{
    body,
    read::{Indexed, options_at_once, shown},
};

/// Milliseconds that may pass between two reads of the history for one request.
const SECOND_READ: u64 = 60_000;

impl Indexed for HistoryReply {
    fn meta(&self) -> &QueryMeta {
        &self.meta
    }
}

impl Indexed for SilencesReply {
    fn meta(&self) -> &QueryMeta {
        &self.meta
    }
}

pub(super) async fn history(api: &Api, ask: &ApiRequest) -> Result {
    let given = |name: &str| ask.params.first(name).to_owned();
    let (name, node, service) = (given("name"), given("node"), given("service"));
    if [&name, &node, &service].iter().filter(|it| !it.is_empty()).count() > 1 {
        return Err(HttpError::bad("Bad request: Must specify only one of ?name, ?node or ?service"));
    }
    let request = HistoryRequest {
        datacenter: api.datacenter(ask),
        node: format!("{name}{node}"),
        service_name: format!("{name}{service}"),
        within: within(ask)?,
        limit: number(ask, "limit", 0)?,
        filter: filter(ask)?,
        ..HistoryRequest::default()
    };
    let read = read_always(api, ask, "Internal.History", |options| HistoryRequest { options, ..request.clone() });
    let HistoryReply { mut history, version, meta } = match read.await {
        Ok(reply) => reply,
        Err(error) => return Err(unknown_site::classify(api, ask, unsupported(error)).await),
    };
    if request.filter != HistoryFilter::default()
        && !Peer::from_reply(&version, false).supports(Feature::HISTORY_FILTERS)
        && let Some(unfiltered) = &history
    {
        history = filtered_here(api, ask, request, unfiltered.now).await?;
    }
    let why = match format!("{name}{node}{service}") {
        _ if history.is_some() => return Ok(shown(ask, &history, &meta)),
        name if name.is_empty() => "No leader has recorded a history yet".to_owned(),
        name => format!("There is no history of {name:?}, or this token may not read it"),
    };
    Ok(Reply { meta: Some(meta), ..Reply::text(404, why) })
}

/// Returns the milliseconds of `?since`, or 0 without it.
pub(super) fn within(ask: &ApiRequest) -> std::result::Result<u64, HttpError> {
    match ask.params.first("since") {
        "" => Ok(0),
        text => humantime::parse_duration(text)
            .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1))
            .map_err(|_| HttpError::bad(format!("Invalid since: {text:?} is no duration such as 12h or 7d"))),
    }
}

/// Applies the type and the range for a server that ignores them. `now` is its time in Unix milliseconds.
async fn filtered_here(
    api: &Api,
    ask: &ApiRequest,
    request: HistoryRequest,
    now: u64,
) -> std::result::Result<Option<History>, HttpError> {
    let too_old = || {
        let since = Feature::HISTORY_FILTERS.since;
        HttpError::new(501, format!("This filter of the history needs Lictor {since} or later on the servers"))
    };
    let filter = request.filter.clone();
    if !filter.site.is_empty() || !filter.search.is_empty() {
        return Err(too_old());
    }
    let limit = request.limit;
    // The shorter the time, the more likely all of its entries fit into one answer.
    let needed = now.saturating_sub(filter.from) + SECOND_READ;
    let within = if request.within == 0 { needed } else { request.within.min(needed) };
    let all = HistoryRequest { within, limit: 0, options: options_at_once(api, ask)?, ..request };
    let reply: HistoryReply = api.rpc.call("Internal.History", &all).await?;
    reply.history.map(|history| narrowed(history, &filter, limit).ok_or_else(too_old)).transpose()
}

/// Keeps the latest `limit` entries of the filter's type and range, or all for 0. Returns `None` if the server may have left out some
/// of those.
fn narrowed(mut history: History, filter: &HistoryFilter, limit: u64) -> Option<History> {
    history.entries.retain(|entry| {
        let is_too_early = entry.end > 0 && entry.end < filter.from;
        let is_too_late = filter.until > 0 && entry.start >= filter.until;
        let fits = entry.what == EntryType::Unknown || filter.what.is_none_or(|what| what == entry.what);
        fits && !is_too_early && !is_too_late
    });
    let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    if history.more && history.entries.len() < limit {
        return None;
    }
    history.more |= history.entries.len() > limit;
    history.entries.truncate(limit);
    Some(history)
}

fn filter(ask: &ApiRequest) -> std::result::Result<HistoryFilter, HttpError> {
    let what = match ask.params.first("type") {
        "" => None,
        "problem" => Some(EntryType::Problem),
        "restart" => Some(EntryType::Restart),
        "update" => Some(EntryType::Update),
        "replaced" => Some(EntryType::Replaced),
        "removed" => Some(EntryType::Removed),
        "unknown" => Some(EntryType::Unknown),
        _ => {
            return Err(HttpError::bad(
                "Invalid type: only problem, restart, update, replaced, removed and unknown are known",
            ));
        }
    };
    let filter = HistoryFilter {
        site: ask.params.first("site").to_owned(),
        search: ask.params.first("q").to_owned(),
        what,
        from: number(ask, "from", 0)?,
        until: number(ask, "until", 0)?,
    };
    Search::parse(&filter.search).map_err(HttpError::bad)?;
    if filter.until > 0 && filter.until <= filter.from {
        return Err(HttpError::bad("Invalid until: it must be after from"));
    }
    Ok(filter)
}

pub(super) async fn silences(api: &Api, ask: &ApiRequest) -> Result {
    let datacenter = api.datacenter(ask);
    if ask.method == "GET" {
        let args = |options| DcRequest { datacenter: datacenter.clone(), options, ..DcRequest::default() };
        let reply: SilencesReply = read_always(api, ask, "Internal.Silences", args).await.map_err(unsupported)?;
        return Ok(shown(ask, &reply.silences.unwrap_or_default(), &reply.meta));
    }
    let ends = ask.method == "DELETE";
    let silence = if ends {
        let [node, service, problem] = ["node", "service", "problem"].map(|name| ask.params.first(name).to_owned());
        Silence { node, service, problem, ..Silence::default() }
    } else {
        // `Since` is accepted so that a listed silence can be sent back. The leader sets it.
        let known = json!({"Node": 0, "Service": 0, "Problem": 0, "Since": 0, "Until": 0, "Reason": 0});
        body::decode(&ask.body, &known, true)?
    };
    let request = SilenceRequest { datacenter, silence, ends, token: ask.token.clone() };
    let why: String = match api.rpc.call("Operator.Silence", &request).await {
        Ok(why) => why,
        Err(error) => return Err(name_on_call(api, ask, unsupported(error.into())).await),
    };
    if why.is_empty() { Ok(Reply::json(&true)) } else { Err(HttpError::bad(format!("Bad request: {why}"))) }
}

fn unsupported(error: HttpError) -> HttpError {
    match error.kind {
        ErrorKind::UnknownMethod => {
            HttpError::new(501, "The history and silences need Lictor 0.2 or later on the servers of this datacenter")
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::HistoryEntry;

    use super::*;

    #[test]
    fn the_agent_filters_for_an_older_server_unless_entries_may_be_missing() {
        let entry = |what, start, end| HistoryEntry { what, start, end, ..HistoryEntry::default() };
        let entries = vec![
            entry(EntryType::Problem, 30, 0),
            entry(EntryType::Restart, 25, 25),
            entry(EntryType::Unknown, 22, 23),
            entry(EntryType::Problem, 15, 0),
            entry(EntryType::Problem, 10, 19),
        ];
        let filter = HistoryFilter { what: Some(EntryType::Problem), from: 20, until: 30, ..HistoryFilter::default() };
        let starts = |more, limit| {
            let history = narrowed(History { entries: entries.clone(), more, ..History::default() }, &filter, limit)?;
            Some((Vec::from_iter(history.entries.iter().map(|entry| entry.start)), history.more))
        };
        assert_eq!(starts(false, 0), Some((vec![22, 15], false)));
        assert_eq!(starts(false, 1), Some((vec![22], true)));
        assert_eq!(starts(true, 2), Some((vec![22, 15], true)));
        assert_eq!(starts(true, 3), None);
    }
}
