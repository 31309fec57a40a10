//! Writes calls into a slice (rpc.md §4). Fields that the agent never sets are left out, because servers read missing
//! fields as zero.

use super::Method;
use crate::{
    net::IpAddr,
    time::Duration,
    wire::{
        coordinate::Coordinate,
        entries::{Entries, keys},
        ip,
        msgpack::Writer,
    },
};

/// Maximum age of the data that a server may return for anti-entropy: 2 s, as in Consul (rpc.md §7).
const MAX_STALE_NS: u64 = 2_000_000_000;

/// The arguments that all calls have in common.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    /// Datacenter; mandatory with servers before 1.15.
    pub datacenter: &'a str,
    /// ACL token; empty: anonymous.
    pub token: &'a str,
}

/// Our node as Catalog.Register describes it.
#[derive(Clone, Copy, Debug)]
pub struct Node<'a> {
    /// UUID.
    pub id: &'a str,
    /// Name.
    pub name: &'a str,
    /// The address that we gossip. The leader would overwrite any other again and again (rpc.md §8).
    pub address: IpAddr,
    /// Named addresses.
    pub tagged_addresses: &'a [(&'a str, &'a str)],
    /// Metadata.
    pub meta: &'a [(&'a str, &'a str)],
}

/// What Catalog.Deregister removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal<'a> {
    /// A service and its checks.
    Service(&'a str),
    /// One check.
    Check(&'a str),
}

/// The first value of a call.
pub fn header(w: &mut Writer<'_>, seq: u64, method: Method) {
    header_named(w, seq, method.name());
}

/// Like [`header`], also for the methods that only Lictor has.
pub(crate) fn header_named(w: &mut Writer<'_>, seq: u64, method: &str) {
    Entries::new(w, keys!("Seq", "ServiceMethod")).uint(seq).text(method);
}

/// Arguments of Status.Ping.
pub fn ping(w: &mut Writer<'_>) {
    w.map(0);
}

/// Arguments of Catalog.NodeServiceList, Catalog.NodeServices and Health.NodeChecks for anti-entropy and look-ups.
pub fn of_node(w: &mut Writer<'_>, scope: &Scope<'_>, node: &str) {
    of_node_with(w, scope, node, true);
}

/// Like [`of_node`]. Without `allows_stale`, only the leader answers.
pub(crate) fn of_node_with(w: &mut Writer<'_>, scope: &Scope<'_>, node: &str, allows_stale: bool) {
    let mut entries = Entries::new(w, keys!("AllowStale", "Datacenter", "MaxStaleDuration", "Node", "Token"));
    entries.bool(allows_stale).text(scope.datacenter).uint(MAX_STALE_NS).text(node).text(scope.token);
}

/// Arguments of Health.ServiceNodes. An empty tag means any.
pub fn service_nodes(w: &mut Writer<'_>, scope: &Scope<'_>, service: &str, tag: &str) {
    let keys = keys!("AllowStale", "Datacenter", "ServiceName", "ServiceTags", "TagFilter", "Token");
    let mut entries = Entries::new(w, keys);
    one(entries.bool(true).text(scope.datacenter).text(service).value(), tag);
    entries.bool(!tag.is_empty()).text(scope.token);
}

/// Arguments of PreparedQuery.ExecuteRemote with an inline query: at most `limit` healthy instances, chosen by the
/// server, so that the reply is bounded (rpc.md §9 "Bounded lookup").
pub fn execute_remote(w: &mut Writer<'_>, scope: &Scope<'_>, service: &str, tag: &str, only_passing: bool, limit: u16) {
    let mut entries = Entries::new(w, keys!("AllowStale", "Datacenter", "Limit", "Token", "Query"));
    entries.bool(true).text(scope.datacenter).uint(limit.into()).text(scope.token);
    let mut query = Entries::new(entries.value(), keys!("Service"));
    let mut wanted = Entries::new(query.value(), keys!("OnlyPassing", "Service", "Tags"));
    one(wanted.bool(only_passing).text(service).value(), tag);
}

/// A list with `text`, or an empty list if `text` is empty.
fn one(w: &mut Writer<'_>, text: &str) {
    w.array(usize::from(!text.is_empty()));
    if !text.is_empty() {
        w.text(text);
    }
}

/// Arguments of Catalog.Deregister.
pub fn deregister(w: &mut Writer<'_>, scope: &Scope<'_>, node: &str, removal: Removal<'_>) {
    let (keys, id): (&[u8], _) = match removal {
        Removal::Check(id) => (keys!("CheckID", "Datacenter", "Node", "Token"), id),
        Removal::Service(id) => (keys!("ServiceID", "Datacenter", "Node", "Token"), id),
    };
    Entries::new(w, keys).text(id).text(scope.datacenter).text(node).text(scope.token);
}

/// Arguments of Catalog.Deregister for a service, with the field `Reason`. Only Lictor's servers read that, since 0.4.
#[cfg(feature = "reasons")]
pub(crate) fn deregister_because(w: &mut Writer<'_>, scope: &Scope<'_>, node: &str, id: &str, reason: &str) {
    let keys = keys!("ServiceID", "Datacenter", "Node", "Reason", "Token");
    Entries::new(w, keys).text(id).text(scope.datacenter).text(node).text(reason).text(scope.token);
}

/// Adds the field `Sequence` to the arguments that begin at the offset `arguments`, if there is room for it. Only Lictor's servers
/// read that, since 0.5.
#[cfg(feature = "ordering")]
pub(crate) fn add_sequence(w: &mut Writer<'_>, arguments: usize, sequence: u64) {
    let field = |w: &mut Writer<'_>| {
        w.text("Sequence");
        w.uint(sequence);
    };
    if Writer::measure(field) <= w.room() && w.count_one_more(arguments) {
        field(w);
    }
}

/// Arguments of Catalog.Register. `service` and `checks` are encoded records; an empty `service` means none. With
/// `skip_node`, the catalog keeps the node's own fields; otherwise they are replaced.
pub fn register(
    w: &mut Writer<'_>,
    scope: &Scope<'_>,
    node: &Node<'_>,
    skip_node: bool,
    service: &[u8],
    checks: &mut dyn Iterator<Item = &[u8]>,
) {
    let fields = if skip_node { NodeFields::Omit } else { NodeFields::Replace };
    register_with(w, scope, node, &[], fields, service, checks);
}

/// What a registration does with the node's metadata and tagged addresses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeFields {
    /// They replace those in the catalog.
    Replace,
    /// They only count if the catalog has lost the node.
    IfMissing,
    /// They are left out.
    Omit,
}

/// Like [`register`], with `more` pairs of node metadata.
pub(crate) fn register_with(
    w: &mut Writer<'_>,
    scope: &Scope<'_>,
    node: &Node<'_>,
    more: &[(&str, &str)],
    fields: NodeFields,
    service: &[u8],
    checks: &mut dyn Iterator<Item = &[u8]>,
) {
    let (meta, more, addresses) =
        if fields == NodeFields::Omit { Default::default() } else { (node.meta, more, node.tagged_addresses) };
    let keys = keys!(
        "Address",
        "Checks",
        "Datacenter",
        "ID",
        "Node",
        "NodeMeta",
        "Service",
        "SkipNodeUpdate",
        "TaggedAddresses",
        "Token"
    );
    let mut entries = Entries::new(w, keys);
    let list = entries.text(ip::text(node.address).as_str()).value();
    // The number of checks is filled in after them.
    let head = list.len();
    list.bytes(&[0xdc, 0, 0]);
    let mut count = 0u16;
    for record in checks {
        list.bytes(record);
        count += 1;
    }
    list.patch(head + 1, &count.to_be_bytes());
    let map = entries.text(scope.datacenter).text(node.id).text(node.name).value();
    map.map(meta.len() + more.len());
    texts(map, meta);
    texts(map, more);
    entries.value().bytes(if service.is_empty() { &[0xc0] } else { service });
    pairs(entries.bool(fields != NodeFields::Replace).value(), addresses);
    entries.text(scope.token);
}

/// Arguments of Coordinate.Update.
pub fn coordinate(w: &mut Writer<'_>, scope: &Scope<'_>, node: &str, at: &Coordinate) {
    let mut entries = Entries::new(w, keys!("Coord", "Datacenter", "Node", "Token"));
    at.emit_map(entries.value());
    entries.text(scope.datacenter).text(node).text(scope.token);
}

/// Arguments of KVS.Get. The server answers once the index of `key` is higher than `index`, or after `wait`. With
/// `index` 0, it answers at once.
pub fn key_value(w: &mut Writer<'_>, scope: &Scope<'_>, key: &str, index: u64, wait: Duration) {
    let mut entries = Entries::new(w, keys!("Datacenter", "Key", "MaxQueryTime", "MinQueryIndex", "Token"));
    let wait = if index > 0 { wait.as_micros() * 1000 } else { 0 };
    entries.text(scope.datacenter).text(key).uint(wait).uint(index).text(scope.token);
}

/// A map of texts.
pub(crate) fn pairs(w: &mut Writer<'_>, pairs: &[(&str, &str)]) {
    w.map(pairs.len());
    texts(w, pairs);
}

fn texts(w: &mut Writer<'_>, pairs: &[(&str, &str)]) {
    for (key, value) in pairs {
        w.text(key);
        w.text(value);
    }
}
