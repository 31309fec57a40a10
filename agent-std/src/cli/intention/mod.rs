//! `intention`: which service may connect to which.

pub(super) mod check;
pub(super) mod create;
pub(super) mod delete;
pub(super) mod get;
pub(super) mod list;
pub(super) mod matching;

use std::{collections::BTreeMap, fmt};

use agent_base::{name_case::same, url};
use clap::ArgMatches;
use serde::{Deserialize, Serialize};

use super::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Failure},
    flags,
};

pub(super) const GROUP: Spec = Spec {
    path: "intention",
    synopsis: "Interact with Connect service intentions",
    usage: "<subcommand> [options] [args]",
    about: "Intentions say which service of the mesh may connect to which. This denies all callers of db, allows web, \
            and checks whether web may call db:\n\n\
            $ {cmd} intention create -deny '*' db\n\n\
            $ {cmd} intention create web db\n\n\
            $ {cmd} intention check web db",
    kind: CommandKind::Group,
    ours: false,
};

const PATH: &str = "/v1/connect/intentions";
/// The name that stands for all services, or all namespaces.
const ALL: &str = "*";
/// The only namespace that has services.
const DEFAULT: &str = "default";

/// An intention, as the HTTP API has it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
struct Intention {
    #[serde(rename = "ID")]
    id: String,
    description: String,
    #[serde(rename = "SourceNS")]
    source_namespace: String,
    source_name: String,
    #[serde(rename = "DestinationNS")]
    destination_namespace: String,
    destination_name: String,
    source_type: String,
    action: String,
    default_addr: String,
    default_port: i64,
    meta: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing)]
    precedence: i64,
    #[serde(skip_serializing)]
    created_at: String,
}

impl Intention {
    fn source(&self) -> String {
        full_name(&self.source_namespace, &self.source_name)
    }

    fn destination(&self) -> String {
        full_name(&self.destination_namespace, &self.destination_name)
    }
}

impl fmt::Display for Intention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} => {} ({})", self.source(), self.destination(), self.action)
    }
}

/// Returns a name as people write it, which is without the default namespace.
fn full_name(namespace: &str, name: &str) -> String {
    if namespace.is_empty() || same(namespace, DEFAULT) { name.to_owned() } else { format!("{namespace}/{name}") }
}

/// Returns the namespace and the name of `NAME` or `NAMESPACE/NAME`.
fn split_name(text: &str) -> (&str, &str) {
    text.split_once('/').unwrap_or((DEFAULT, text))
}

fn path_of(id: &str) -> String {
    format!("{PATH}/{}", url::escape_path(id))
}

/// Returns the intentions that the token may see.
fn all(client: &Client) -> Result<Vec<Intention>, ClientError> {
    Ok(client.get::<Option<_>>(PATH, &[])?.unwrap_or_default())
}

/// Returns the intentions that apply to `name`, the strongest first. `by` is `source` or `destination`.
fn matching(client: &Client, by: &str, name: &str) -> Result<Vec<Intention>, ClientError> {
    let mut found: BTreeMap<String, Option<Vec<Intention>>> =
        client.get(&format!("{PATH}/match"), &[("by", by), ("name", name)])?;
    Ok(found.remove(name).flatten().unwrap_or_default())
}

/// Returns the intention with these names, in any letter case. Consul 1.8.7 has no route for this, so the list is searched.
fn named(client: &Client, source: &str, destination: &str) -> Result<Option<Intention>, ClientError> {
    let is_named = |own: String, given: &str| {
        let (namespace, name) = split_name(given);
        same(&own, &full_name(namespace, name))
    };
    // The list of all intentions may be too large for one answer.
    let candidates = all(client).or_else(|error| matching(client, "destination", destination).map_err(|_| error))?;
    Ok(candidates.into_iter().find(|one| is_named(one.source(), source) && is_named(one.destination(), destination)))
}

/// Returns a client, and the ID that the arguments `ID` or `SRC DST` mean.
fn chosen(context: &Context<'_>, matches: &ArgMatches) -> Result<(Client, String), Failure> {
    let client = Client::connect(context, matches)?;
    let id = match &flags::values(matches, "args")[..] {
        [id] => id.clone(),
        [source, destination] => {
            let found = named(&client, source, destination).map_err(|error| format!("Error: {error}"))?;
            let missing =
                || format!("Error: Intention with source {source:?} and destination {destination:?} not found.");
            found.ok_or_else(missing)?.id
        }
        _ => return Err("Error: command requires exactly 1 or 2 arguments".into()),
    };
    Ok((client, id))
}

#[cfg(test)]
mod tests {
    use crate::cli::tests::consul;

    #[test]
    fn wrong_arguments_have_consuls_texts_and_codes() {
        for (line, code, text) in [
            ("create a", 1, "Error: Must specify two arguments: source and destination"),
            ("create a -deny", 1, "Error: Must specify two arguments: source and destination"),
            ("create -allow -deny a b", 1, "Only one of -allow or -deny may be specified."),
            ("create a/b/c d", 1, "Error: Invalid intention source: target can contain at most one '/'"),
            ("create a b/c/d", 1, "Error: Invalid intention destination: target can contain at most one '/'"),
            ("create -file /no/file", 1, "Error: open /no/file: no such file or directory"),
            ("get", 1, "Error: command requires exactly 1 or 2 arguments"),
            ("delete a b c", 1, "Error: command requires exactly 1 or 2 arguments"),
            ("match", 1, "Error: command requires exactly one argument: src or dst"),
            ("match -source -destination a", 1, "Error: only one of -source or -destination may be specified"),
            ("check a", 2, "Error: command requires exactly two arguments: src and dst"),
        ] {
            let ran = consul(&["intention"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
            assert_eq!((ran.code, ran.out.as_str(), ran.err.trim_end()), (code, "", text), "{line}");
        }
    }

    /// A script must be able to tell a denial from a question that got no answer.
    #[test]
    fn a_check_without_an_agent_is_no_denial() {
        let ran = consul(&["intention", "check", "-http-addr=127.0.0.1:1", "a", "b"]);
        assert!(ran.code == 2 && ran.err.starts_with("Error checking the connection: Get "), "{ran:?}");
    }
}
