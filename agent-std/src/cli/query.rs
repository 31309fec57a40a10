//! `query`: sends a query to the members of the gossip pool, as `serf query` does.

use std::collections::BTreeMap;

use agent_base::{model::ByteString, url};
use clap::ArgMatches;
use serde::Deserialize;
use serde_json::json;

use super::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Failure, Outcome},
    flags,
};

pub(super) const SPEC: Spec = Spec {
    path: "query",
    synopsis: "Sends a query to the members of the gossip pool",
    usage: "[options] NAME [PAYLOAD]",
    about: "Sends a query to all members, or to those that match all filters, and shows their acknowledgements and \
            responses. Boards respond, and so do Serf agents with a handler. It takes a few seconds, more in large \
            pools.\n\n\
            $ {cmd} query -tag role=node -node board-7 temperature",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http(command).args([
                flags::list("node", "name", "Only this member. May be given several times."),
                flags::list("tag", "key=regexp", "Only members whose tag matches. May be given up to 8 times."),
                flags::switch("no-ack", "Do not request acknowledgements."),
                flags::text("relay-factor", "int", "Number of members that relay each response, 0 to 5."),
                flags::format(),
            ])
        },
        run,
    },
    ours: true,
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answers {
    acks: Vec<String>,
    responses: BTreeMap<String, ByteString>,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let args = flags::values(matches, "args");
    let (name, payload) = match &args[..] {
        [] => return Err(Failure::Usage("A query name must be specified.".to_owned())),
        [name] => (name, ""),
        [name, payload] => (name, payload.as_str()),
        _ => {
            let text = "Too many command line arguments. Only a name and payload must be specified.";
            return Err(Failure::Usage(text.to_owned()));
        }
    };
    let (nodes, tags) = (flags::values(matches, "node"), flags::values(matches, "tag"));
    if let Some(tag) = tags.iter().find(|tag| !tag.contains('=')) {
        return Err(format!("Error: Invalid tag: '{tag}'").into());
    }
    let mut query: Vec<(&str, &str)> = nodes.iter().map(|node| ("node", node.as_str())).collect();
    query.extend(tags.iter().map(|tag| ("tag", tag.as_str())));
    query.extend(flags::value(matches, "relay-factor").map(|factor| ("relay-factor", factor)));
    if flags::is_on(matches, "no-ack") {
        query.push(("ack", "false"));
    }
    let is_json = flags::wants_json(matches)?;
    let client = Client::connect(context, matches)?;
    let path = format!("/v1/agent/query/{}", url::escape_path(name));
    let answer =
        client.put(&path, &query, payload.to_owned()).map_err(|error| format!("Error sending query: {error}"))?;
    let answers: Answers = serde_json::from_slice(&answer).map_err(|error| format!("Error sending query: {error}"))?;
    let said = |payload: &ByteString| String::from_utf8_lossy(&payload.0).into_owned();
    if is_json {
        let responses: BTreeMap<&String, String> =
            answers.responses.iter().map(|(from, payload)| (from, said(payload))).collect();
        let all = json!({ "Acks": answers.acks, "Responses": responses });
        context.say(&format!("{all:#}"));
        return Ok(());
    }
    context.say(&format!("Query '{name}' dispatched"));
    answers.acks.iter().for_each(|from| context.say(&format!("Ack from '{from}'")));
    for (from, payload) in &answers.responses {
        context.say(&format!("Response from '{from}': {}", said(payload).trim_end_matches('\n')));
    }
    context.say(&format!("Total Acks: {}", answers.acks.len()));
    context.say(&format!("Total Responses: {}", answers.responses.len()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::cli::tests::consul;

    #[test]
    fn refusals() {
        assert!(consul(&["query"]).err.starts_with("A query name must be specified.\n\nUsage: consul query"));
        assert!(consul(&["query", "a", "b", "c"]).err.starts_with("Too many command line arguments. "));
        assert_eq!(consul(&["query", "-tag=web", "a"]).err, "Error: Invalid tag: 'web'\n");
    }
}
