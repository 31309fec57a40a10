//! Finds out who has a node name, and registers or removes the node of a board.

use agent_base::{
    feature::Feature,
    model::{HealthCheck, Map, NodeInfo, NodeServices, SERF_HEALTH},
    site,
    url::escape_path,
};
use agent_devices::KEYS;
use agent_embedded::{
    report::BOARD,
    update::{KeyId, Metadata},
};
use agent_health::{
    Awaited, NodeKind,
    registration::UNREGISTERED,
    removal::{Found, Step},
};
use hyper::Method;
use serde_json::{Value, json};

use crate::cli::{
    client::{Client, ClientError, text},
    context::Context,
    member::Member,
};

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
    pub fn read(client: &Client) -> Result<Self, String> {
        let catalog = client.list("/v1/catalog/nodes", &[]);
        let catalog = catalog.map_err(|error| format!("Error reading the catalog: {error}"))?;
        let records = match client.list(&format!("/v1/kv/{KEYS}"), &[("keys", "")]) {
            // A token that only manages ACLs may not list keys.
            Err(ClientError::Status { status: 403 | 404, .. }) => Vec::new(),
            keys => keys.map_err(|error| format!("Error reading {KEYS}: {error}"))?,
        };
        Ok(Nodes { members: client.members()?, catalog, records })
    }

    /// Returns what the catalog has under this name.
    ///
    /// # Errors
    /// The node cannot be read.
    pub fn registered_kind(&self, client: &Client, name: &str) -> Result<Option<NodeKind>, String> {
        let Some(node) = self.node(name) else { return Ok(None) };
        let found = client.with_hints().get(&format!("/v1/catalog/node/{}", escape_path(text(node, "Node"))), &[]);
        let kind =
            found.and_then(|found: Option<_>| found.map(|found| kind_of(&client.with_hints(), found)).transpose());
        kind.map_err(|error| format!("Error reading the node {name}: {error}"))
    }

    /// Returns what has this name, or `None` if it is free. Where [`Nodes::registered_kind`] says little, a device's record
    /// or gossip may say more. A member chooses its tags itself.
    pub fn kind(&self, name: &str, registered: Option<NodeKind>) -> Option<NodeKind> {
        if !matches!(registered, None | Some(NodeKind::Member | NodeKind::External)) {
            return registered;
        }
        let is_record = |key: &String| key.strip_prefix(KEYS).is_some_and(|own| own.eq_ignore_ascii_case(name));
        match self.member(name) {
            Some(member) if member.is_server() => Some(NodeKind::Server),
            // Boards always announce that they do not check tokens.
            Some(member) if member.tag("acls") == "1" => Some(NodeKind::Client),
            _ if self.records.iter().any(is_record) => Some(NodeKind::Sleeping),
            Some(member) if member.is_board() => Some(NodeKind::Board),
            Some(_) => Some(NodeKind::Member),
            None => registered,
        }
    }

    /// Like [`Nodes::kind`]. A stolen board that `has_token` must not prevent its replacement by the tags of a machine.
    ///
    /// # Errors
    /// The node cannot be read.
    pub fn owner(&self, client: &Client, name: &str, has_token: bool) -> Result<Option<NodeKind>, String> {
        Ok(match self.registered_kind(client, name)? {
            Some(NodeKind::Member) if has_token => Some(NodeKind::Board),
            registered => self.kind(name, registered),
        })
    }

    /// Returns a value of the node metadata in the catalog.
    pub fn meta(&self, name: &str, key: &str) -> Option<&str> {
        self.node(name)?["Meta"][key].as_str()
    }

    /// Returns what a board says about its OTA updates.
    pub fn update_metadata(&self, name: &str) -> Option<Metadata> {
        update_metadata(self.node(name)?)
    }

    /// Whether any board reports this everyday key.
    pub fn has_everyday_key(&self, key: Option<KeyId>) -> bool {
        self.catalog.iter().filter_map(update_metadata).any(|metadata| metadata.everyday_key == key)
    }

    /// Whether a member with this name runs.
    pub fn is_alive(&self, name: &str) -> bool {
        self.member(name).is_some_and(Member::answers)
    }

    /// Whether a member with this name has failed or left, or is leaving.
    pub fn is_departing(&self, name: &str) -> bool {
        self.member(name).is_some_and(|member| !member.is_alive())
    }

    /// Registers a node that waits for a board with this metadata. It keeps its services, its history and an open alert.
    /// A former board is removed from the member list, and its node ID from the node, or they would keep the new one out.
    ///
    /// # Errors
    /// A request has failed.
    pub fn expect(&self, client: &Client, name: &str, mut meta: Map<String>) -> Result<(), ClientError> {
        let known = self.node(name);
        // The leader writes the address when a board joins.
        let address = known.map_or("", |node| text(node, "Address"));
        let awaited = if address.is_empty() { Awaited::First } else { Awaited::Spare };
        meta.insert(UNREGISTERED.to_owned(), "true".to_owned());
        meta.extend(known.and_then(|node| Some((BOARD.to_owned(), node["Meta"][BOARD].as_str()?.to_owned()))));
        // A node can only be registered without an address if it is new.
        if known.is_some_and(|node| address.is_empty() && node["Meta"] != json!(meta)) {
            client.put_object("/v1/catalog/deregister", &json!({ "Node": name }))?;
        }
        let node = json!({
            "Node": name, "Address": address, "SkipNodeUpdate": address.is_empty(), "NodeMeta": meta,
            "Check": awaited.check(),
        });
        client.put_object("/v1/catalog/register", &node)?;
        take(client, &Step::forget_id(name))?;
        take(client, &Step::forget_restarts(name))?;
        let Some(member) = self.member(name) else { return Ok(()) };
        prune(client, member)?;
        // `force-leave` also removes a node that has never joined.
        if awaited == Awaited::First {
            client.put_object("/v1/catalog/register", &node)?;
        }
        Ok(())
    }

    /// Gives the node of a board another site, or none. The leader only does that when the board registers or sends a heartbeat,
    /// which one that gossips or is dead may never do.
    ///
    /// # Errors
    /// A request has failed, or the node has changed at that moment.
    pub fn move_to(&self, client: &Client, name: &str, wanted: Option<&str>) -> Result<(), ClientError> {
        if self.node(name).is_none() || self.meta(name, site::META) == wanted {
            return Ok(());
        }
        // With a table of boards, the list of nodes is old by now.
        let found: Option<NodeServices> =
            client.with_hints().get(&format!("/v1/catalog/node/{}", escape_path(name)), &[])?;
        let Some(mut node) = found.and_then(|found| found.node) else { return Ok(()) };
        let meta = node.meta.get_or_insert_default();
        meta.remove(site::META);
        meta.extend(wanted.map(|wanted| (site::META.to_owned(), wanted.to_owned())));
        client.put_object("/v1/txn", &json!([{"Node": {"Verb": "cas", "Node": node}}])).map(drop)
    }

    /// Whether the catalog has a node with this name.
    pub fn has_node(&self, name: &str) -> bool {
        self.node(name).is_some()
    }

    /// Whether no board with this name is known to have joined.
    pub fn is_new(&self, name: &str) -> bool {
        self.member(name).is_none() && self.node(name).is_none_or(|node| text(node, "Address").is_empty())
    }

    /// Whether a board with this name has registered its node with a token.
    pub fn has_registered(&self, name: &str) -> bool {
        self.has_node(name) && !self.is_new(name) && self.meta(name, UNREGISTERED).is_none()
    }

    /// Whether a board only gossips under this name, and has no node that it has registered. A removed board is such a member
    /// for some seconds, or until it is switched off.
    pub fn is_stray(&self, name: &str) -> bool {
        let is_unregistered = self.node(name).is_none_or(|node| !node["Meta"][UNREGISTERED].is_null());
        is_unregistered && self.member(name).is_some_and(Member::is_board)
    }

    /// Whether the servers keep the nodes of [`Nodes::expect`]. Older ones would send an alert, or remove them.
    pub fn can_expect(&self) -> bool {
        let mut servers = self.members.iter().filter(|member| member.is_server() && !member.has_left());
        servers.all(|server| server.peer().supports(Feature::HISTORY))
    }

    /// Removes a node from the member list and from the catalog.
    ///
    /// # Errors
    /// A request has failed. The node may be gone from the member list.
    pub fn remove(&self, client: &Client, name: &str) -> Result<(), String> {
        carry_out(client, &self.found(name).node_steps())
    }

    /// Returns what has this name.
    pub fn found<'a>(&'a self, name: &'a str) -> Found<'a> {
        Found {
            name,
            node: self.node(name).map(|node| text(node, "Node")),
            member: self.member(name).map(|member| member.name.as_str()),
            is_alive: self.is_alive(name),
        }
    }

    /// Returns the member with this name.
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name.eq_ignore_ascii_case(name))
    }

    fn node(&self, name: &str) -> Option<&Value> {
        self.catalog.iter().find(|node| text(node, "Node").eq_ignore_ascii_case(name))
    }
}

fn update_metadata(node: &Value) -> Option<Metadata> {
    Metadata::parse(|key| node["Meta"][key].as_str())
}

/// Returns the kind of a node. It reads only the check `serfHealth`, because all checks of a stolen board may be too large
/// for any answer.
fn kind_of(client: &Client, found: NodeServices) -> Result<NodeKind, ClientError> {
    let mut node = NodeInfo::from(found);
    // No check makes a board anything else.
    if NodeKind::of(&(&node).into()) == NodeKind::Board {
        return Ok(NodeKind::Board);
    }
    let read = json!([{"Check": {"Verb": "get", "Check": {"Node": node.node, "CheckID": SERF_HEALTH}}}]);
    match client.put("/v1/txn", &[], read.to_string()) {
        Ok(answer) => {
            let answer: Value = serde_json::from_slice(&answer).unwrap_or_default();
            let [check_id, status, kind, notes] = ["CheckID", "Status", "Type", "Notes"]
                .map(|field| text(&answer["Results"][0]["Check"], field).to_owned());
            node.checks = Some(vec![HealthCheck { check_id, status, kind, notes, ..HealthCheck::default() }]);
        }
        // The node has no such check.
        Err(ClientError::Status { status: 409, .. }) => {}
        Err(error) => return Err(error),
    }
    Ok(NodeKind::of(&(&node).into()))
}

/// Takes steps of a removal.
///
/// # Errors
/// One has failed. The text says which.
pub fn carry_out<'a>(client: &Client, steps: impl IntoIterator<Item = &'a Step>) -> Result<(), String> {
    steps.into_iter().try_for_each(|step| take(client, step).map_err(|error| format!("Error {}: {error}", step.doing)))
}

fn take(client: &Client, step: &Step) -> Result<(), ClientError> {
    let method = if step.method == "DELETE" { Method::DELETE } else { Method::PUT };
    match client.ask(method, &step.path, step.query, step.body.clone()) {
        Err(ClientError::Status { status, body }) if step.tolerates(status, &body) => Ok(()),
        answer => answer.map(drop),
    }
}

/// Removes a member from the member lists of all agents.
///
/// # Errors
/// The request has failed.
pub fn prune(client: &Client, member: &Member) -> Result<(), ClientError> {
    take(client, &Step::prune(&member.name))
}

/// Removes the member that a remote board was before its conversion. Gossip would list it as failed for days.
pub fn prune_converted(context: &mut Context<'_>, client: &Client, member: &Member) {
    if let Err(error) = prune(client, member) {
        context.complain(&format!("Warning: {} stays in `members` until `force-leave -prune`: {error}", member.name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gossip_and_records_only_count_where_the_catalog_says_little() {
        let member =
            |name: &str, tags: Value| json!({ "Name": name, "Addr": "10.0.0.1", "Port": 1, "Status": 1, "Tags": tags });
        let members = json!([
            member("web", json!({"acls": "1"})),
            member("oven", json!({"build": "1.8.7"})),
            member("mute", json!({})),
        ]);
        let members = serde_json::from_value(members).unwrap();
        let nodes = Nodes { members, catalog: Vec::new(), records: vec![format!("{KEYS}door")] };
        for (name, registered, kind) in [
            ("Web", None, Some(NodeKind::Client)),
            ("web", Some(NodeKind::Board), Some(NodeKind::Board)),
            ("OVEN", Some(NodeKind::Member), Some(NodeKind::Board)),
            ("oven", Some(NodeKind::Client), Some(NodeKind::Client)),
            ("Door", None, Some(NodeKind::Sleeping)),
            ("mute", None, Some(NodeKind::Member)),
            ("nas", Some(NodeKind::External), Some(NodeKind::External)),
            ("doo", None, None),
        ] {
            assert_eq!(nodes.kind(name, registered), kind, "{name}");
        }
    }
}
