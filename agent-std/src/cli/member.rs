//! A member of a gossip pool, as an agent lists it in `/v1/agent/members`.

use std::{collections::BTreeMap, net::IpAddr};

use agent_base::{member::is_server, peer::Peer};
use serde::{Deserialize, Deserializer, Serialize};

/// Serf's number for a member that runs.
const ALIVE: u8 = 1;
/// The same for one that should leave, but has not failed or left yet.
const LEAVING: u8 = 2;
/// The same for one that has left.
const LEFT: u8 = 3;
/// The same for one that nobody reaches, although it has not left.
const FAILED: u8 = 4;

/// The part of an entry that commands need. `members -format=json` prints these fields.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Member {
    pub name: String,
    /// Its IP address, as the agent writes it.
    #[serde(default)]
    pub addr: String,
    /// Its gossip port.
    #[serde(default)]
    pub port: u16,
    #[serde(default, deserialize_with = "tags")]
    pub tags: BTreeMap<String, String>,
    /// Serf's number for its status.
    pub status: u8,
    /// A problem with this member. Only our agents report it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub trouble: String,
}

/// Reads tags. Go encodes an empty map as null.
fn tags<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

impl Member {
    pub fn is_alive(&self) -> bool {
        self.status == ALIVE
    }

    pub fn has_left(&self) -> bool {
        self.status == LEFT
    }

    pub fn has_failed(&self) -> bool {
        self.status == FAILED
    }

    /// Whether it still takes part in gossip, also after `force-leave`.
    pub fn answers(&self) -> bool {
        [ALIVE, LEAVING].contains(&self.status)
    }

    /// Returns Serf's name for its status.
    pub fn status_name(&self) -> &'static str {
        ["none", "alive", "leaving", "left", "failed"].get(usize::from(self.status)).copied().unwrap_or("unknown")
    }

    /// Returns its IP address, or `None` if the agent has not given a valid one.
    pub fn ip(&self) -> Option<IpAddr> {
        self.addr.parse().ok()
    }

    /// Returns its gossip address with the port.
    pub fn address(&self) -> String {
        if self.addr.contains(':') {
            format!("[{}]:{}", self.addr, self.port)
        } else {
            format!("{}:{}", self.addr, self.port)
        }
    }

    /// Returns the value of a gossip tag. It is empty if the member does not have the tag.
    pub fn tag(&self, name: &str) -> &str {
        self.tags.get(name).map_or("", String::as_str)
    }

    /// Returns the names and values of all its tags.
    pub fn all_tags(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        self.tags.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Its program and version.
    pub fn peer(&self) -> Peer {
        Peer::from_tags(|name| Some(self.tag(name)))
    }

    pub fn is_board(&self) -> bool {
        self.peer().is_board()
    }

    pub fn is_server(&self) -> bool {
        is_server(|name| Some(self.tag(name)))
    }

    /// Whether it belongs to `datacenter`, which is the value of the flag.
    pub fn is_in(&self, datacenter: Option<&str>) -> bool {
        let is_wanted = |own: &String| datacenter.is_none_or(|name| name.is_empty() || name.eq_ignore_ascii_case(own));
        self.tags.get("dc").is_some_and(is_wanted)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tags_may_be_null_or_missing() {
        for entry in [json!({"Name": "a", "Status": 1, "Tags": null}), json!({"Name": "a", "Status": 1})] {
            let member: Member = serde_json::from_value(entry).unwrap();
            assert!(member.tags.is_empty());
        }
    }
}
