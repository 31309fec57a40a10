//! `intention check`: asks whether one service may connect to another, and names the rule that decides.

use clap::ArgMatches;
use serde::Deserialize;

use super::{ALL, Intention, PATH, matching, split_name};
use crate::cli::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Failure, Outcome},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "intention check",
    synopsis: "Check whether a connection between two services is allowed.",
    usage: "[options] SRC DST",
    about: "Prints Allowed or Denied for a connection from the service SRC to the service DST. The intention that decides, \
            or the default, is named on standard error. The exit code is 0 if the connection is allowed, 1 if it is \
            denied, and 2 if there is no answer.\n\n$ {cmd} intention check web db",
    kind: CommandKind::Leaf { flags: flags::http_and_server, run },
    ours: false,
};

/// The answer of `/v1/connect/intentions/check`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Decision {
    pub allowed: bool,
    /// Only our agents send this.
    #[serde(default)]
    reason: String,
}

/// Asks whether `source` may connect to `destination`.
pub(super) fn decide(client: &Client, source: &str, destination: &str) -> Result<Decision, ClientError> {
    let query = [("source", source), ("destination", destination), ("source-type", "consul"), ("explain", "1")];
    client.get(&format!("{PATH}/check"), &query)
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    match answer(context, matches) {
        Ok(true) => Ok(()),
        Ok(false) => {
            // A refused question for the reason must not look like the cause of the denial.
            if let Ok(mut failed) = context.terminal.failed.lock() {
                *failed = None;
            }
            Err(Failure::Code(1))
        }
        Err(text) => {
            context.complain(&text);
            Err(Failure::Code(2))
        }
    }
}

/// Prints the decision and its reason. Returns whether the connection is allowed.
fn answer(context: &mut Context<'_>, matches: &ArgMatches) -> Result<bool, String> {
    let [source, destination] = &flags::values(matches, "args")[..] else {
        return Err("Error: command requires exactly two arguments: src and dst".to_owned());
    };
    let client = Client::connect(context, matches)?;
    let Decision { allowed, reason } =
        decide(&client, source, destination).map_err(|error| format!("Error checking the connection: {error}"))?;
    context.say(if allowed { "Allowed" } else { "Denied" });
    let _ = context.out.flush();
    let reason = Some(reason)
        .filter(|reason| !reason.is_empty())
        .or_else(|| derived_reason(&matching(&client, "destination", destination).ok()?, source, allowed));
    if let Some(reason) = reason {
        context.complain(&reason);
    }
    Ok(allowed)
}

/// Returns why Consul's servers have decided so, from the intentions of the destination. They compare the source with
/// regard to case. Returns `None` if the intentions contradict the decision, because they have changed since.
fn derived_reason(intentions: &[Intention], source: &str, allowed: bool) -> Option<String> {
    let (namespace, name) = split_name(source);
    let fits = |rule: &str, given: &str| rule == ALL || rule == given;
    let Some(rule) =
        intentions.iter().find(|one| fits(&one.source_namespace, namespace) && fits(&one.source_name, name))
    else {
        return Some("No intention matches, so the default applies".to_owned());
    };
    ((rule.action == "allow") == allowed).then(|| {
        format!(
            "Matched intention: {} {}/{} => {}/{} (ID: {}, Precedence: {})",
            rule.action.to_uppercase(),
            rule.source_namespace,
            rule.source_name,
            rule.destination_namespace,
            rule.destination_name,
            rule.id,
            rule.precedence
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_first_intention_that_fits_is_the_reason() {
        let rule = |namespace: &str, source: &str, action: &str, precedence: u8| {
            json!({ "ID": "i", "SourceNS": namespace, "SourceName": source, "DestinationNS": "default",
                    "DestinationName": "db", "Action": action, "Precedence": precedence })
        };
        let rules =
            json!([rule("a", "web", "deny", 9), rule("default", "web", "allow", 9), rule("default", "*", "deny", 8)]);
        let rules: Vec<Intention> = serde_json::from_value(rules).unwrap();
        let reason = |source, allowed| derived_reason(&rules, source, allowed);
        assert_eq!(
            reason("web", true).unwrap(),
            "Matched intention: ALLOW default/web => default/db (ID: i, Precedence: 9)"
        );
        assert!(reason("api", false).unwrap().contains("DENY default/* => default/db"));
        assert!(reason("b/web", true).unwrap().starts_with("No intention matches"));
        assert_eq!(reason("web", false), None);
    }
}
