//! `/v1/health/history` and `/v1/operator/silences`. Only Lictor's servers have them.

use agent_base::{
    error_kind::ErrorKind,
    feature::Feature,
    model::{
        DcRequest, EntryType, HistoryFilter, HistoryReply, HistoryRequest, QueryMeta, Silence, SilenceRequest,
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
};
use crate::http::{
    body,
    read::{Indexed, shown},
};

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
    let within = match ask.params.first("since") {
        "" => 0,
        text => humantime::parse_duration(text)
            .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1))
            .map_err(|_| HttpError::bad(format!("Invalid since: {text:?} is no duration such as 12h or 7d")))?,
    };
    let request = HistoryRequest {
        datacenter: api.datacenter(ask),
        node: format!("{name}{node}"),
        service_name: format!("{name}{service}"),
        within,
        limit: number(ask, "limit", 0)?,
        filter: filter(ask)?,
        ..HistoryRequest::default()
    };
    let read = read_always(api, ask, "Internal.History", |options| HistoryRequest { options, ..request.clone() });
    let HistoryReply { history, version, meta } = read.await.map_err(unsupported)?;
    if request.filter != HistoryFilter::default()
        && !Peer::from_reply(&version, false).supports(Feature::HISTORY_FILTERS)
    {
        let since = Feature::HISTORY_FILTERS.since;
        let text = format!("The parameters site, q, type, from and until need Lictor {since} or later on the servers");
        return Err(HttpError::new(501, text));
    }
    let why = match format!("{name}{node}{service}") {
        _ if history.is_some() => return Ok(shown(ask, &history, &meta)),
        name if name.is_empty() => "No leader has recorded a history yet".to_owned(),
        name => format!("There is no history of {name:?}, or this token may not read it"),
    };
    Ok(Reply { meta: Some(meta), ..Reply::text(404, why) })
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
