//! `/v1/operator/keyring`: the gossip keys of all members (http.md §8). As in Consul, only servers can list or change
//! them. In a plain Serf pool, every member can, as in Serf.

use agent_base::model::{KeyringReply, KeyringRequest, KeyringResponse, QueryOptions};
use serde::Deserialize;
use serde_json::json;

use super::{Api, ApiRequest, HttpError, Reply, Result};
use crate::http::body;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Body {
    key: String,
}

pub(super) async fn call(api: &Api, ask: &ApiRequest) -> Result {
    let relay_factor = match ask.params.first("relay-factor") {
        "" => 0,
        text => text.parse().ok().filter(|factor| *factor <= 5).ok_or_else(|| {
            bad(match text.parse::<i64>() {
                Ok(_) => "Invalid relay-factor: Relay factor must be in range: [0, 5]".into(),
                Err(_) => format!("Error parsing relay factor: strconv.Atoi: parsing {text:?}: invalid syntax"),
            })
        })?,
    };
    let local_only = match ask.params.first("local-only") {
        "" => false,
        text => agent_base::text::parse_bool(text).ok_or_else(|| {
            bad(format!("Error parsing local-only: strconv.ParseBool: parsing {text:?}: invalid syntax"))
        })?,
    };
    let list = ask.method == "GET";
    if local_only && !list {
        return Err(bad("Invalid use of local-only: local-only can only be set for list requests".into()));
    }
    let body = if list {
        Body::default()
    } else {
        body::decode(&ask.body, &json!({"Key": 0}), false).map_err(|error| bad(error.text))?
    };
    if !api.settings.server && !api.settings.lictor.serf_only {
        return Err(HttpError::new(500, "keyring operations must run against a server node"));
    }
    let operation = match ask.method.as_str() {
        "GET" => "list",
        "POST" => "install",
        "PUT" => "use",
        _ => "remove",
    };
    let request = KeyringRequest {
        operation: operation.to_owned(),
        key: body.key,
        datacenter: api.settings.datacenter.clone(),
        relay_factor,
        local_only,
        options: QueryOptions { token: ask.token.clone(), ..QueryOptions::default() },
        ..KeyringRequest::default()
    };
    let answers = if api.settings.lictor.serf_only {
        vec![api.local.keyring(request).await]
    } else {
        let reply: KeyringReply = api.rpc.call("Internal.KeyringOperation", &request).await?;
        reply.responses.unwrap_or_default()
    };
    // With `partial`, a list has the keys of the members that did answer.
    let is_partial = list
        && agent_base::text::parse_bool(ask.params.first("partial")) == Some(true)
        && answers.iter().any(|answer| answer.keys.as_ref().is_some_and(|keys| !keys.is_empty()));
    if let Some(text) = failures(&answers).filter(|_| !is_partial) {
        return Err(HttpError::new(500, text));
    }
    Ok(if list { Reply::json(&answers) } else { Reply::empty() })
}

fn bad(why: String) -> HttpError {
    HttpError::bad(format!("Bad request: {why}"))
}

/// Returns the errors of all pools in one text, with Consul's format.
fn failures(answers: &[KeyringResponse]) -> Option<String> {
    let mut lines = Vec::new();
    for answer in answers.iter().filter(|answer| !answer.error.is_empty()) {
        let pool = if answer.wan { "WAN".to_owned() } else { format!("{} (LAN)", answer.datacenter) };
        lines.push(format!("{pool} error: {}", answer.error));
        lines.extend(answer.messages.iter().flatten().map(|(node, message)| format!("{node}: {message}")));
    }
    let noun = if lines.len() == 1 { "error" } else { "errors" };
    let list: String = lines.iter().map(|line| format!("\t* {line}\n")).collect();
    (!lines.is_empty()).then(|| format!("{} {noun} occurred:\n{list}\n", lines.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_failure_is_listed() {
        let fine = KeyringResponse::default();
        assert_eq!(failures(std::slice::from_ref(&fine)), None);
        let bad = KeyringResponse {
            datacenter: "dc1".into(),
            error: "1/2 nodes reported failure".into(),
            messages: Some([("n2".to_owned(), "no".to_owned())].into()),
            ..fine
        };
        let text = "2 errors occurred:\n\t* dc1 (LAN) error: 1/2 nodes reported failure\n\t* n2: no\n\n";
        assert_eq!(failures(&[bad]).as_deref(), Some(text));
    }
}
