//! A member of a gossip pool.

use std::net::SocketAddr;

use agent_core::pool::{Member, MemberStatus};

use crate::peer::Peer;

/// Whether a member with these tags says that it is a server. Any member can say so.
pub fn is_server<'a>(tag: impl Fn(&str) -> Option<&'a str>) -> bool {
    tag("role") == Some("consul")
}

/// A member. It has the fields of [`Member`], but owns its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    /// Its name.
    pub name: String,
    /// Its gossip address.
    pub address: SocketAddr,
    /// Its tags, in the order in which the member sends them.
    pub tags: Vec<(String, String)>,
    /// Serf status.
    pub status: MemberStatus,
    /// Minimum, maximum and current version of the memberlist protocol, and then of the delegate protocol.
    pub vsn: [u8; 6],
}

impl From<&Member<'_>> for MemberInfo {
    fn from(member: &Member<'_>) -> Self {
        MemberInfo {
            name: member.name.into(),
            address: member.address,
            tags: member.tags().map(|(key, value)| (key.into(), value.into())).collect(),
            status: member.status,
            vsn: member.vsn,
        }
    }
}

impl MemberInfo {
    /// Its program and version.
    pub fn peer(&self) -> Peer {
        Peer::from_tags(|name| self.tag(name))
    }

    /// Whether its tags say that it is a server.
    pub fn is_server(&self) -> bool {
        is_server(|name| self.tag(name))
    }

    /// The value of one tag.
    pub fn tag(&self, key: &str) -> Option<&str> {
        self.tags.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }
}
