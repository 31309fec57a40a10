//! Finds out who has a node name, and registers or removes the node of a board.

use agent_base::{feature::Feature, model::Map, url::escape_path};
use agent_devices::{DEVICE, KEYS};
use agent_embedded::report::BOARD;
use agent_health::{Awaited, registration::UNREGISTERED};
use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};

use super::admin::{Admin, Member, text};
use crate::cli::client::ClientError;

/// Node metadata that only the agents of machines have.
const AGENT_META: &str = "consul-network-segment";

/// What has a node name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// A server or client.
    Machine,
    /// A device that reports to a gateway.
    SleepingDevice,
    /// A board, also one that has never registered.
    Board,
    /// A member or node that does not say what it is.
    Unknown,
}

/// The names that are in use in a datacenter. Like the servers, it ignores case.
pub struct Nodes {
    pub members: Vec<Member>,
    catalog: Vec<Value>,
    /// The keys of the records of sleeping devices.
    records: Vec<String>,
}

impl Nodes {
    /// Reads the members, the catalog and the names of sleeping devices.
    ///
    /// # Errors
    /// One of them cannot be read.
    pub fn read(admin: &Admin) -> Result<Self, String> {
        let catalog = admin.list("/v1/catalog/nodes", &[]);
        let catalog = catalog.map_err(|error| format!("Error reading the catalog: {error}"))?;
        let records = match admin.list(&format!("/v1/kv/{KEYS}"), &[("keys", "")]) {
            // A token that only manages ACLs may not list keys.
            Err(ClientError::Status { status: 403 | 404, .. }) => Vec::new(),
            keys => keys.map_err(|error| format!("Error reading {KEYS}: {error}"))?,
        };
        Ok(Nodes { members: admin.members()?, catalog, records })
    }

    /// Returns what has this name, or `None` if it is free.
    pub fn owner(&self, name: &str) -> Option<Owner> {
        let (member, node) = (self.member(name), self.node(name));
        let has_meta = |key: &str| node.is_some_and(|node| node["Meta"].get(key).is_some());
        let has_record = |key: &String| key.strip_prefix(KEYS).is_some_and(|own| own.eq_ignore_ascii_case(name));
        // Boards always announce that they do not check tokens.
        if has_meta(AGENT_META) || member.is_some_and(|member| member.is_server() || member.tag("acls") == "1") {
            Some(Owner::Machine)
        } else if has_meta(DEVICE) || self.records.iter().any(has_record) {
            Some(Owner::SleepingDevice)
        } else if has_meta(BOARD) || has_meta(UNREGISTERED) || member.is_some_and(Member::is_board) {
            Some(Owner::Board)
        } else {
            (member.is_some() || node.is_some()).then_some(Owner::Unknown)
        }
    }

    /// Whether a member with this name runs.
    pub fn is_alive(&self, name: &str) -> bool {
        self.member(name).is_some_and(Member::answers)
    }

    /// Registers a node that waits for a board with this metadata. It keeps its services, its history and an open alert.
    /// A former board is removed from the member list, and its node ID from the node, or they would keep the new one out.
    ///
    /// # Errors
    /// A request has failed.
    pub fn expect(&self, admin: &Admin, name: &str, mut meta: Map<String>) -> Result<(), ClientError> {
        let known = self.node(name);
        // The leader writes the address when a board joins.
        let address = known.map_or("", |node| text(node, "Address"));
        let awaited = if address.is_empty() { Awaited::First } else { Awaited::Spare };
        meta.insert(UNREGISTERED.to_owned(), "true".to_owned());
        meta.extend(known.and_then(|node| Some((BOARD.to_owned(), node["Meta"][BOARD].as_str()?.to_owned()))));
        // A node can only be registered without an address if it is new.
        if known.is_some_and(|node| address.is_empty() && node["Meta"] != json!(meta)) {
            admin.put("/v1/catalog/deregister", &json!({ "Node": name }))?;
        }
        let node = json!({
            "Node": name, "Address": address, "SkipNodeUpdate": address.is_empty(), "NodeMeta": meta,
            "Check": awaited.check(),
        });
        admin.put("/v1/catalog/register", &node)?;
        self.member(name).map_or(Ok(()), |member| prune(admin, member))
    }

    /// Whether no board with this name is known to have joined.
    pub fn is_new(&self, name: &str) -> bool {
        self.member(name).is_none() && self.node(name).is_none_or(|node| text(node, "Address").is_empty())
    }

    /// Whether the servers keep the nodes of [`Nodes::expect`]. Older ones would send an alert, or remove them.
    pub fn can_expect(&self) -> bool {
        let mut servers = self.members.iter().filter(|member| member.is_server() && !member.has_left());
        servers.all(|server| server.peer().supports(Feature::HISTORY))
    }

    /// Removes a node from the member list and from the catalog. A member that was just switched off still counts as
    /// alive, so those are removed too. If one does run, it returns to both.
    ///
    /// # Errors
    /// A request has failed. The node may be gone from the member list.
    pub fn remove(&self, admin: &Admin, name: &str) -> Result<(), String> {
        let failed = |error: ClientError| format!("Error removing the node {name}: {error}");
        if let Some(member) = self.member(name) {
            prune(admin, member).map_err(failed)?;
        }
        if let Some(node) = self.node(name) {
            admin.put("/v1/catalog/deregister", &json!({ "Node": text(node, "Node") })).map_err(failed)?;
        }
        Ok(())
    }

    fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name.eq_ignore_ascii_case(name))
    }

    fn node(&self, name: &str) -> Option<&Value> {
        self.catalog.iter().find(|node| text(node, "Node").eq_ignore_ascii_case(name))
    }
}

/// Removes a member from the member lists of all agents.
///
/// # Errors
/// The request has failed.
pub fn prune(admin: &Admin, member: &Member) -> Result<(), ClientError> {
    let path = format!("/v1/agent/force-leave/{}", escape_path(&member.name));
    admin.send(Method::PUT, &path, &[("prune", "1")], Bytes::new()).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_belong_to_machines_devices_and_boards() {
        let member = |name: &str, acls: &str| json!({ "Name": name, "Addr": "10.0.0.1", "Port": 1, "Status": 1, "Tags": { "acls": acls } });
        let node = |name: &str, key: &str| json!({ "Node": name, "Meta": { key: "" } });
        let nodes = Nodes {
            members: serde_json::from_value(json!([member("web", "1"), member("oven", "0"), member("mute", "0")]))
                .unwrap(),
            catalog: vec![
                node("off", AGENT_META),
                node("lamp", DEVICE),
                node("oven", BOARD),
                node("new", UNREGISTERED),
            ],
            records: vec![format!("{KEYS}door")],
        };
        for (names, owner) in [
            (["Web", "off"], Some(Owner::Machine)),
            (["lamp", "Door"], Some(Owner::SleepingDevice)),
            (["new", "OVEN"], Some(Owner::Board)),
            (["mute", "Mute"], Some(Owner::Unknown)),
            (["free", "doo"], None),
        ] {
            assert_eq!(names.map(|name| nodes.owner(name)), [owner; 2], "{names:?}");
        }
    }
}
