//! The map of the overview: the status of every node, in groups such as racks.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{Severity, kinds::NodeKind, rows::Item};

/// Maximum number of groups. More would be no overview.
const MOST_GROUPS: usize = 100;
/// Maximum number of nodes whose names are sent. In larger clusters, they are those with problems.
const NAMED: usize = 1000;
/// Up to this number, nodes are only grouped by places.
const FEW: usize = 24;
/// Metadata keys that say where a node is, in any letter case. The first one that is usual is used.
const PLACES: [&str; 8] = ["rack", "zone", "availability_zone", "az", "room", "site", "location", "region"];
/// Groups nodes by the beginning of their names: up to the first digit.
const BY_NAME: &str = "name";
/// Groups nodes by their kinds. No metadata key contains a space.
const BY_KIND: &str = "node kind";

/// All nodes in groups.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Map<'a> {
    /// The metadata key whose values are the groups, `name` or `node kind`.
    by: &'a str,
    /// The other keys that would make good groups.
    keys: Vec<&'a str>,
    groups: Vec<Group<'a>>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Group<'a> {
    /// The value of the metadata. Empty for nodes without this key.
    name: &'a str,
    /// One letter for the status of each node: `f` for one that does not answer, and otherwise the first letter.
    nodes: String,
    /// The names of the nodes in the same order. If not all are given, they are those of nodes that are not passing.
    names: Vec<&'a str>,
}

impl<'a> Map<'a> {
    /// Groups nodes by a metadata key, by `name` or by `node kind`. If `by` is none of these, a place is chosen, or the
    /// kind if there are boards, devices or watched hosts. `nodes` are sorted by name.
    pub fn new(nodes: &[Item<'a>], by: &str) -> Self {
        let keys = keys(nodes);
        let spelled = |place: &'static str| keys.iter().copied().filter(move |key| key.eq_ignore_ascii_case(place));
        let place = || PLACES.into_iter().flat_map(spelled).find(|key| is_usual(nodes, key));
        let kind = || {
            nodes
                .iter()
                .filter_map(NodeKind::of_item)
                .any(|kind| kind.is_embedded() || kind == NodeKind::Watched)
                .then_some(BY_KIND)
        };
        let by = match by {
            BY_NAME => None,
            BY_KIND => Some(BY_KIND),
            _ => keys.iter().copied().find(|key| *key == by).or_else(place).or_else(kind),
        };
        let names: BTreeSet<&str> = nodes.iter().map(|node| beginning(node.name)).collect();
        let has_names = nodes.len() > FEW && names.len() <= MOST_GROUPS;
        let mut groups: BTreeMap<&str, Group<'_>> = BTreeMap::new();
        let are_all_named = nodes.len() <= NAMED;
        let mut named = 0;
        for node in nodes {
            let name = match by {
                Some(BY_KIND) => NodeKind::of_item(node).map_or("", Into::into),
                Some(key) => node.meta(key).unwrap_or_default(),
                None if has_names => beginning(node.name),
                None => "",
            };
            let group = groups.entry(name).or_insert_with(|| Group { name, ..Group::default() });
            let letter = letter(node);
            group.nodes.push(letter);
            if are_all_named || (letter != 'p' && named < NAMED) {
                named += 1;
                group.names.push(node.name);
            }
        }
        Map { by: by.unwrap_or(BY_NAME), keys, groups: groups.into_values().collect() }
    }
}

fn letter(node: &Item<'_>) -> char {
    match node.status() {
        _ if node.failed => 'f',
        Severity::Passing => 'p',
        Severity::Warning => 'w',
        Severity::Critical => 'c',
        Severity::Maintenance => 'm',
    }
}

/// The part of a name before its first digit, without the separator.
fn beginning(name: &str) -> &str {
    name.split(|character: char| character.is_ascii_digit())
        .next()
        .unwrap_or_default()
        .trim_end_matches(['-', '_', '.'])
}

/// Whether at least half of all nodes have this metadata key, or half of the boards and devices.
fn is_usual(nodes: &[Item<'_>], key: &str) -> bool {
    let half_have_it = |some: Vec<&Item<'_>>| {
        let count = some.iter().filter(|node| node.meta(key).is_some()).count();
        count > 0 && 2 * count >= some.len()
    };
    let is_embedded = |node: &&Item<'_>| NodeKind::of_item(node).is_some_and(NodeKind::is_embedded);
    half_have_it(nodes.iter().collect()) || half_have_it(nodes.iter().filter(is_embedded).collect())
}

/// Returns the metadata keys with a reasonable number of values that name a place, or that at least half of the nodes have.
fn keys<'a>(nodes: &[Item<'a>]) -> Vec<&'a str> {
    let mut values: BTreeMap<&str, (usize, BTreeSet<&str>)> = BTreeMap::new();
    for (key, value) in nodes.iter().flat_map(Item::all_meta) {
        let (count, values) = values.entry(key).or_default();
        *count += 1;
        if values.len() <= MOST_GROUPS {
            values.insert(value);
        }
    }
    let divides = |key: &str, (count, values): &(usize, BTreeSet<&str>)| {
        let is_place = PLACES.iter().any(|place| place.eq_ignore_ascii_case(key));
        (is_place || 2 * count >= nodes.len()) && (2..=MOST_GROUPS).contains(&values.len()) && values.len() < *count
    };
    values
        .into_iter()
        .filter(|(key, values)| *key != BY_NAME && !key.starts_with("lictor-") && divides(key, values))
        .map(|(key, _)| key)
        .collect()
}

#[cfg(test)]
mod tests {
    use agent_base::{
        listed::NodeView,
        model::{HealthCheck, NodeInfo},
    };
    use serde_json::{Value, json};

    use super::{
        super::{Health, ListingKind},
        *,
    };

    fn node(name: String, meta: &[(&str, &str)], status: &str) -> NodeInfo {
        let meta = meta.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let check = HealthCheck { node: name.clone(), status: status.into(), ..<_>::default() };
        NodeInfo { node: name, meta: Some(meta), checks: Some(vec![check]), ..<_>::default() }
    }

    fn map(nodes: &[NodeInfo], by: &str) -> Value {
        let views: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
        serde_json::to_value(Map::new(&Health::new(&views, Vec::new(), false).items(ListingKind::Nodes), by)).unwrap()
    }

    #[test]
    fn nodes_are_grouped_by_place() {
        let nodes = [
            node("a1".into(), &[("rack", "r1"), ("os", "x")], "passing"),
            node("a2".into(), &[("rack", "r1"), ("os", "y")], "critical"),
            node("a3".into(), &[("rack", "r2"), ("os", "y"), ("id", "3")], "warning"),
            node("b1".into(), &[], "passing"),
        ];
        let found = map(&nodes, "");
        assert_eq!(
            found,
            json!({"By": "rack", "Keys": ["os", "rack"], "Groups": [
                {"Name": "", "Nodes": "p", "Names": ["b1"]},
                {"Name": "r1", "Nodes": "pc", "Names": ["a1", "a2"]},
                {"Name": "r2", "Nodes": "w", "Names": ["a3"]},
            ]})
        );
        assert_eq!(map(&nodes, "gone"), found);
        assert_eq!(map(&nodes, "os")["By"], "os");
        assert_eq!(map(&nodes, "name")["Groups"][0]["Nodes"], "pcwp");
    }

    #[test]
    fn a_place_may_have_capitals() {
        let nodes = [("a", "attic"), ("b", "attic"), ("c", "hall")];
        let nodes = nodes.map(|(name, room)| node(name.into(), &[("Room", room)], "passing"));
        assert_eq!(map(&nodes, "")["By"], "Room");
    }

    #[test]
    fn the_rooms_of_boards_count_among_many_machines() {
        let of_kind = |key: &str| {
            let rooms = [("a", "attic"), ("b", "attic"), ("c", "hall")];
            let placed = rooms.map(|(name, room)| node(name.into(), &[("room", room), (key, "x")], "passing"));
            Vec::from_iter(placed.into_iter().chain((0..9).map(|number| node(format!("n{number}"), &[], "passing"))))
        };
        assert_eq!(map(&of_kind("board"), "")["By"], "room");
        assert_eq!(map(&of_kind("os"), "")["By"], "name");
        assert_eq!(map(&of_kind("os"), "room")["By"], "room");
    }

    #[test]
    fn large_clusters_only_name_problems() {
        let nodes: Vec<NodeInfo> = (0..1200)
            .map(|number| {
                node(
                    format!("{}-{number:04}", if number < 800 { "web" } else { "db" }),
                    &[],
                    if number == 7 { "critical" } else { "passing" },
                )
            })
            .collect();
        let found = map(&nodes, "");
        assert_eq!(
            [&found["By"], &found["Groups"][0]["Name"], &found["Groups"][1]["Names"]],
            [&json!("name"), &json!("db"), &json!(["web-0007"])]
        );
        assert_eq!(found["Groups"][1]["Nodes"].as_str().unwrap().find('c'), Some(7));
    }
}
