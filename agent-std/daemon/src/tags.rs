//! The tags that describe this agent in gossip (gossip.md §10.2).

use agent_base::peer::{BUILD_SUFFIX, MESH_TAG};
use agent_config::Settings;
use agent_health::{Announced, Delivery};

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
        tags.push((MESH_TAG, "1".to_owned()));
    }
    tags.extend(delivery(config).iter().flat_map(Announced::tags));
    tags
}

/// What a server announces about its alerts until its notifier runs. If its first record lacked this, the other servers would
/// report that it has no receiver.
pub fn delivery(config: &Settings) -> Option<Announced> {
    let has_receiver = config.notify.as_ref().is_some_and(|notify| notify.receiver.is_some());
    has_receiver.then_some(Announced::Notify(Delivery::Works))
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
        ("build", [BUILD, if config.server { BUILD_SUFFIX } else { "" }].concat()),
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
