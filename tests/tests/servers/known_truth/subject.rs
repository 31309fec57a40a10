//! Something that can fail, and its name in alerts and `lictor status`.

use std::fmt;

use agent_tests::http::{list, text};
use serde_json::Value;

/// How a subject's state reaches the catalog. `margins` has a delay for each source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Gossip,
    Agent,
    CatalogApi,
    /// The leader checks a watched host.
    Servers,
}

/// A node or a check. An agent's service has one check, whose ID and name are the name of the service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub source: Source,
    pub node: String,
    pub check: String,
}

impl Subject {
    pub fn node(name: &str) -> Self {
        Subject::new(Source::Gossip, name, "serfHealth")
    }

    pub fn new(source: Source, node: &str, check: &str) -> Self {
        Subject { source, node: node.to_owned(), check: check.to_owned() }
    }

    /// Whether an alert with these fields is about this subject.
    pub fn matches(&self, kind: &str, node: &str, check: &str) -> bool {
        if self.source == Source::Gossip {
            return kind == "failed" && node == self.node;
        }
        kind == "check" && node == self.node && check == self.check
    }

    /// Whether a problem of `lictor status` is about this subject.
    pub fn is_part_of(&self, problem: &Value) -> bool {
        if self.source == Source::Gossip {
            return problem["Kind"] == "failed" && list(&problem["Nodes"]).iter().any(|node| *node == self.node);
        }
        if self.source == Source::Servers {
            return problem["Kind"] == "check" && list(&problem["Nodes"]).iter().any(|node| *node == self.node);
        }
        let mut names = vec![text(problem, "Name"), text(problem, "ServiceName")];
        names.extend(list(&problem["Services"]).iter().map(|service| text(service, "Name")));
        names.contains(&self.check.as_str())
    }
}

/// Returns the critical problems in the JSON of `lictor status`.
pub fn critical_problems(status: &Value) -> impl Iterator<Item = &Value> {
    list(&status["Overview"]["Problems"]).iter().filter(|problem| problem["Status"] == "critical")
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.source == Source::Gossip {
            return write!(f, "node {}", self.node);
        }
        write!(f, "{}/{}", self.node, self.check)
    }
}
