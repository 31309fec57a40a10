//! The servers that a datacenter should have, as one agent sees them.

use serde::{Deserialize, Serialize};

/// The answer of `/v1/internal/ui/list/expected-servers`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExpectedServers {
    /// False if the server that was asked belongs to no cluster yet.
    pub has_begun: bool,
    /// The number of servers that there should be.
    pub expected: usize,
    /// The servers that are alive.
    pub found: Vec<ServerName>,
    /// The other servers, as far as the agent knows them.
    pub missing: Vec<ServerName>,
    /// The addresses of the servers that are alive, and would begin a cluster alone if they lost their data.
    pub bootstrapping: Vec<String>,
    /// Whether the server has started over without its data. It then knows no token, so nothing else can say that.
    pub has_lost_data: bool,
}

/// What is known of a server.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServerName {
    /// Its node name. Empty if it has never joined, or if the token may not read it.
    pub name: String,
    /// Its IP address.
    pub address: String,
}

impl ExpectedServers {
    /// Says which servers are here and which are missing. Returns `None` if none is missing.
    pub fn shortage(&self) -> Option<String> {
        let ExpectedServers { expected, found, missing, .. } = self;
        if missing.is_empty() && found.len() >= *expected {
            return None;
        }
        let names: Vec<&str> =
            found.iter().map(|one| if one.name.is_empty() { &one.address } else { &one.name }.as_str()).collect();
        let mut text = match found.len() {
            0 => "No server found".to_owned(),
            count if count < *expected => format!("{count} of {expected} expected servers found: {}", names.join(", ")),
            _ => format!("Servers found: {}", names.join(", ")),
        };
        let shown = |ServerName { name, address }: &ServerName| match name.as_str() {
            "" => address.clone(),
            name => format!("{name} ({address})"),
        };
        if !missing.is_empty() {
            text += &format!(". Missing: {}", missing.iter().map(shown).collect::<Vec<_>>().join(", "));
        }
        Some(text)
    }
}
