//! Compares the alerts that a receiver has got with those that the test has caused.

use std::collections::BTreeMap;

use agent_tests::{
    Result,
    cluster::Cluster,
    http::{list, text},
    receiver::Receiver,
    wait,
};
use serde_json::json;

use super::TIMEOUT;

/// The fields by which receivers tell alerts apart, and their beginning.
const IDENTITY: [&str; 6] = ["kind", "severity", "site", "service", "check", "since"];

/// What was said about each node, the oldest first, such as `firing` or `resolved, removed`.
type Said = BTreeMap<String, Vec<String>>;

pub struct Alerts {
    receiver: Receiver,
    expected: Said,
}

impl Alerts {
    /// Makes the servers send their alerts here.
    pub fn enable(cluster: &Cluster) -> Result<Self> {
        let receiver = Receiver::start()?;
        cluster.set_notify(&json!({"url": receiver.url("/"), "after": "10s"}))?;
        Ok(Alerts { receiver, expected: Said::new() })
    }

    /// Waits until the receiver has got one more alert about each of `nodes`, and nothing that was not expected.
    pub fn expect(&mut self, nodes: &[&str], status: &str) -> Result<()> {
        for node in nodes {
            self.expected.entry((*node).to_owned()).or_default().push(status.to_owned());
        }
        wait::until(&format!("{status} for {nodes:?}"), TIMEOUT, || {
            let mut said = self.said();
            // On a busy machine, a server's restart lasts long enough for an alert. That must end.
            said.retain(|node, said| {
                !(is_about_servers(node) && said.last().is_some_and(|it| it.starts_with("resolved")))
            });
            wait::check(said == self.expected, || format!("{said:?} instead of {:?}", self.expected))
        })
    }

    fn said(&self) -> Said {
        let mut said = Said::new();
        let mut first = BTreeMap::new();
        for message in self.receiver.messages() {
            if message["reset"] == true || message["dropped"] != 0 {
                said.entry("all".to_owned()).or_default().push(text(&message, "title").to_owned());
            }
            for alert in list(&message["alerts"]) {
                let subject = match (text(alert, "node"), text(alert, "service")) {
                    ("", _) => text(alert, "kind"),
                    // An address that the server's agent watches.
                    ("server-1", service) if !service.is_empty() => service,
                    (node, _) => node,
                };
                let mut words = vec![text(&message, "status")];
                words.extend(["removed", "missed"].into_iter().filter(|mark| alert[mark] == true));
                let identity = IDENTITY.map(|field| text(alert, field).to_owned());
                if *first.entry(subject.to_owned()).or_insert_with(|| identity.clone()) != identity {
                    words.push("as another alert");
                }
                said.entry(subject.to_owned()).or_default().push(words.join(", "));
            }
        }
        said
    }
}

fn is_about_servers(subject: &str) -> bool {
    subject.starts_with("server-") || subject == "servers"
}
