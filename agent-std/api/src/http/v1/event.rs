//! `/v1/event`: user events (http.md §8).

use agent_base::{
    effort,
    model::{ByteString, QueryMeta},
    pattern::{self, Pattern},
    text::format_uuid,
};

use super::{Api, ApiRequest, HttpError, Reply, Resource, Result, named};
use crate::http::{
    local::{REMOTE_EXEC_EVENT, UserEvent},
    read,
};

/// Maximum length of a filter in bytes. No event is that long.
const MAX_FILTER: usize = 9 << 10;

pub(super) async fn fire(api: &Api, ask: &ApiRequest) -> Result {
    let name = named(ask, "Missing name")?.to_owned();
    let filter = |name: &str| ask.params.first(name).to_owned();
    let event = UserEvent {
        id: uuid()?,
        name,
        payload: (!ask.body.is_empty()).then(|| ByteString(ask.body.to_vec())),
        node_filter: filter("node"),
        service_filter: filter("service"),
        tag_filter: filter("tag"),
        version: 1,
        ltime: 0,
    };
    if !event.tag_filter.is_empty() && event.service_filter.is_empty() {
        return Err(HttpError::new(500, "Cannot provide tag filter without service filter"));
    }
    for (kind, pattern) in
        [("node", &event.node_filter), ("service", &event.service_filter), ("tag", &event.tag_filter)]
    {
        check_filter(pattern).await.map_err(|why| HttpError::new(500, format!("Invalid {kind} filter: {why}")))?;
    }
    api.local.fire(event.clone(), api.datacenter(ask), ask.token.clone()).await?;
    Ok(Reply::json(&event))
}

/// Returns why `filter` is not a regular expression.
async fn check_filter(filter: &str) -> std::result::Result<(), String> {
    if filter.is_empty() {
        return Ok(());
    }
    if filter.len() > MAX_FILTER {
        return Err(format!("it is longer than {MAX_FILTER} bytes"));
    }
    let compiled = effort::run(|mut effort| async move { Pattern::new(filter, pattern::MAX_SIZE, &mut effort).await });
    compiled.await.map_err(|error| error.to_string())?.map(drop).map_err(|text| {
        let why = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
        format!("error parsing regexp: {why}")
    })
}

pub(super) async fn list(api: &Api, ask: &ApiRequest) -> Result {
    let options = read::options(api, ask)?;
    let (mut changes, mut is_over) = (api.local.changes(), false);
    let deadline = tokio::time::Instant::now() + read::wait_here(&options);
    loop {
        changes.borrow_and_update();
        let mut events = api.local.events().await;
        // As in Consul, the events of the command `exec` are not shown.
        events.retain(|event| event.name != REMOTE_EXEC_EVENT);
        let all = events.len();
        {
            // The token may lose its rights during the wait.
            let may = api.authorizer(ask).await?;
            events.retain(|event| may.reads(Resource::Event(&event.name)));
        }
        let is_partial = events.len() < all;
        // Filter the events first, because the index is that of the last event in the answer. Only the first `name`
        // counts.
        if ask.params.has("name") {
            events.retain(|event| event.name == ask.params.first("name"));
        }
        let index = events.last().map_or(1, |event| index_of(&event.id));
        if is_over || options.min_query_index == 0 || index != options.min_query_index {
            return Ok(listed(&events, index).partial(ask, is_partial));
        }
        // The index can also become lower, so block as long as it is the same.
        is_over = !matches!(tokio::time::timeout_at(deadline, changes.changed()).await, Ok(Ok(())));
    }
}

/// Creates an answer with the header for the index, but without the headers about the leader.
fn listed(events: &[UserEvent], index: u64) -> Reply {
    let meta = QueryMeta { index, ..QueryMeta::default() };
    Reply::json(events).with_header("X-Consul-Index", meta.index.to_string())
}

/// Returns the index of an event: the two halves of its UUID, combined by XOR.
fn index_of(id: &str) -> u64 {
    let digits: String = id.chars().filter(char::is_ascii_hexdigit).collect();
    let half = |range| digits.get(range).and_then(|half| u64::from_str_radix(half, 16).ok()).unwrap_or(0);
    half(0..16) ^ half(16..32)
}

/// Returns a random id in the form of a UUID, as Consul does.
fn uuid() -> std::result::Result<String, HttpError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| HttpError::new(500, format!("no random numbers: {error}")))?;
    Ok(format_uuid(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_is_consuls() {
        // Id and `X-Consul-Index` of an answer from Consul 1.8.7.
        assert_eq!(index_of("2f62a20e-c51f-eaf5-dedc-71984715da41"), 17_419_593_052_095_918_260);
        assert_eq!(uuid().unwrap().len(), 36);
    }
}
