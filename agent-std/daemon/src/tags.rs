//! The tags that describe this agent in gossip (gossip.md §10.2).

use agent_base::{log_seldom, member::MemberInfo};
use agent_config::Settings;
use agent_core::{agent::Command, pool::MemberChange};

use crate::driver::{AgentKind, Handle, Notice};

/// The value of our `build` tag: the version of Consul with which we are compatible, and our own version as its
/// revision.
pub const BUILD: &str = concat!("1.8.7:lictor-", env!("CARGO_PKG_VERSION"));

/// The tags of the LAN pool.
pub fn lan(config: &Settings, node_id: &str) -> Vec<(&'static str, String)> {
    let mut tags = wan(config, node_id);
    if let (true, Some(port)) = (config.server, config.ports.serf_wan) {
        // The port at which the other servers of the datacenter reach us in the WAN pool.
        tags.push(("wan_join_port", port.to_string()));
    }
    if config.board_channel {
        tags.push((agent_core::wire::channel::SERVER_TAG, "1".to_owned()));
    }
    if config.mesh.enabled {
        tags.push((agent_server::support::MESH_TAG, "1".to_owned()));
    }
    tags
}

/// The tags of the WAN pool.
pub fn wan(config: &Settings, node_id: &str) -> Vec<(&'static str, String)> {
    let mut tags = vec![
        ("role", if config.server { "consul" } else { "node" }.to_owned()),
        ("dc", config.datacenter.clone()),
        ("segment", String::new()),
        ("id", node_id.to_owned()),
        ("vsn", config.protocol.to_string()),
        ("vsn_min", "2".to_owned()),
        ("vsn_max", "3".to_owned()),
        ("build", [BUILD, if config.server { agent_base::feature::BUILD_SUFFIX } else { "" }].concat()),
        // Consul's modes 0 (ACLs are disabled) and 1 (enabled). Mode 2 is for clusters with servers from before 1.4.
        ("acls", u8::from(config.acl.enabled).to_string()),
    ];
    if let (true, Some(port)) = (config.server, config.ports.server) {
        tags.push(("raft_vsn", "3".to_owned()));
        tags.push(("port", port.to_string()));
        tags.push(("ft_fs", "1".to_owned()));
        let own = &config.tls.internal_rpc;
        if own.cert_file.is_some() && own.key_file.is_some() {
            tags.push(("use_tls", "1".to_owned()));
        }
        if config.bootstrap || config.bootstrap_expect == 1 {
            tags.push(("bootstrap", "1".to_owned()));
        } else if config.bootstrap_expect > 1 {
            tags.push(("expect", config.bootstrap_expect.to_string()));
        }
    }
    tags
}

/// A tag that announces a problem, see [`agent_health::tags`].
pub(crate) struct Announcement {
    tag: &'static str,
    handle: Handle<AgentKind>,
    value: String,
}

impl Announcement {
    pub fn new(tag: &'static str, handle: Handle<AgentKind>) -> Self {
        Announcement { tag, handle, value: String::new() }
    }

    /// Sets the tag, or removes it if `value` is empty. Returns false after an error, and the next call tries again.
    pub async fn set(&mut self, value: &str) -> bool {
        if value != self.value {
            match set(&self.handle, self.tag, value.to_owned()).await {
                Ok(()) => value.clone_into(&mut self.value),
                Err(error) => log_seldom!(warn, "other members cannot be notified of {}={value:?}: {error}", self.tag),
            }
        }
        value == self.value
    }

    /// Sets or removes a tag that has no other value.
    pub async fn set_if(&mut self, is_set: bool) {
        self.set(if is_set { agent_health::tags::YES } else { "" }).await;
    }
}

/// Sets a tag of this member in the LAN pool, or removes it if `value` is empty.
///
/// # Errors
/// The tags are longer than a message may be, or the agent stops.
async fn set(handle: &Handle<AgentKind>, tag: &'static str, value: String) -> Result<(), String> {
    let own = handle.clone();
    let tagged = handle.with(move |agent, now| {
        let mut tags = MemberInfo::from(&agent.pool().local()).tags;
        tags.retain(|(known, _)| known != tag);
        if !value.is_empty() {
            tags.push((tag.to_owned(), value));
        }
        let tags: Vec<(&str, &str)> = tags.iter().map(|(tag, value)| (tag.as_str(), value.as_str())).collect();
        // The core only has events for other members, but a server reports its own problems, too.
        let changed = agent.command(now, Command::SetTags(&tags));
        changed.map(|_| own.publish(Notice::Member(MemberChange::Updated, MemberInfo::from(&agent.pool().local()))))
    });
    tagged.await.map_err(|stopped| stopped.to_string())?.map_err(|error| error.to_string())
}
