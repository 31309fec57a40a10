//! The data of the cluster and the rights of its tokens, as they should be after each change.
//!
//! Each key and service belongs to a group, and has a mark that names it. Rights are about whole groups. So an answer
//! shows by itself whom it is for.

use std::collections::BTreeMap;

use agent_core::rand::Rng;
use serde_json::json;

use crate::{
    Result,
    cluster::Agent,
    http::{Client, text},
};

/// The node that has all services. It is no member, so nothing but the test changes it.
pub const NODE: &str = "far";
/// The groups of keys and services.
const GROUPS: [&str; 3] = ["red", "blue", "green"];
/// Keys in each group.
const KEYS: usize = 3;
/// Services in each group.
const SERVICES: usize = 2;

/// Groups, in their order in `GROUPS`.
pub type Groups = Vec<&'static str>;

/// A token, by its place in `TOKENS`.
pub type Who = usize;

/// How the rights of a token change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Stays,
    /// It is deleted and created again.
    Deleted,
    /// It gets other policies.
    Moved,
    /// The rules of its policy change.
    Rewritten,
}

/// All tokens, with the groups that they may read and write at first. The first one is used by requests without a
/// token.
const TOKENS: [(Fate, &[&str]); 9] = [
    (Fate::Moved, &[]),
    (Fate::Stays, &["red"]),
    (Fate::Stays, &["blue"]),
    (Fate::Stays, &["red", "green"]),
    (Fate::Stays, &[]),
    (Fate::Deleted, &["red"]),
    (Fate::Deleted, &["blue", "green"]),
    (Fate::Moved, &["blue"]),
    (Fate::Rewritten, &["green"]),
];

/// Number of tokens.
pub const COUNT: usize = TOKENS.len();

/// What is there at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct World {
    /// The version of each key and service that exists. No two versions are the same.
    pub items: BTreeMap<String, u32>,
    /// The groups of each token, or nothing if the token does not exist.
    pub rights: [Option<Groups>; COUNT],
}

/// A change of data or rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A key or service gets this version, or is deleted.
    Item(String, Option<u32>),
    /// A token gets other groups, or is deleted.
    Token(Who, Option<Groups>),
}

/// The secret of a token. It is empty for requests without a token.
pub fn secret(who: Who) -> String {
    if who == 0 { String::new() } else { format!("5f1d7b0e-8c3a-4a7e-9d52-{who:012}") }
}

fn accessor(who: Who) -> String {
    // Consul's ID of the anonymous token.
    if who == 0 { "00000000-0000-0000-0000-000000000002".into() } else { format!("c0ffee00-8c3a-4a7e-9d52-{who:012}") }
}

/// The group of a key or service, by its name: `red/1`, `red-1` or `new/red/1`.
pub fn group(item: &str) -> &str {
    item.strip_prefix("new/").unwrap_or(item).split(['/', '-']).next().unwrap_or_default()
}

/// The value of a key, and the tag of a service.
pub fn mark(item: &str, version: u32) -> String {
    format!("item={item};for={};version={version};", group(item))
}

/// The port of a service.
pub fn port(version: u32) -> u16 {
    // Above the ports that need privileges. More changes than fit between them would be needed to see one twice.
    1024 + (version % 60_000) as u16
}

/// A key of this group that exists at first.
pub fn any_key(rng: &mut Rng, group: &str) -> String {
    format!("{group}/{}", rng.below(KEYS))
}

/// A service of this group that exists at first.
pub fn any_service(rng: &mut Rng, group: &str) -> String {
    format!("{group}-{}", rng.below(SERVICES))
}

/// One of the groups.
pub fn any_group(rng: &mut Rng) -> &'static str {
    GROUPS[rng.below(GROUPS.len())]
}

/// One of the groups, and usually one that the token may read at first.
pub fn usual_group(rng: &mut Rng, who: Who) -> &'static str {
    let own = TOKENS[who].1;
    if own.is_empty() || rng.below(3) == 0 { any_group(rng) } else { own[rng.below(own.len())] }
}

/// All services that exist at first.
pub fn services() -> impl Iterator<Item = String> {
    GROUPS.into_iter().flat_map(|group| (0..SERVICES).map(move |n| format!("{group}-{n}")))
}

impl World {
    /// Creates everything, and returns it.
    pub fn create(server: &Agent) -> Result<World> {
        let http = &server.api();
        for group in GROUPS {
            http.put("/v1/acl/policy", &json!({ "Name": group, "Rules": rules(&[group]) }).to_string())?;
        }
        let mut world = World { items: BTreeMap::new(), rights: std::array::from_fn(|_| None) };
        for (who, (fate, groups)) in TOKENS.iter().enumerate() {
            if *fate == Fate::Rewritten {
                http.put("/v1/acl/policy", &json!({ "Name": own_policy(who), "Rules": "" }).to_string())?;
            }
            world.apply(http, &Change::Token(who, Some(groups.to_vec())))?;
        }
        let keys = GROUPS.into_iter().flat_map(|group| (0..KEYS).map(move |n| format!("{group}/{n}")));
        for (version, item) in keys.chain(services()).enumerate() {
            world.apply(http, &Change::Item(item, Some(version as u32)))?;
        }
        Ok(world)
    }

    /// Draws a change. `version` is used for new data.
    pub fn draw_change(&self, rng: &mut Rng, version: u32) -> Change {
        let who = rng.below(2 * COUNT);
        match TOKENS.get(who).map(|(fate, groups)| (fate, *groups)) {
            Some((Fate::Deleted, groups)) => {
                Change::Token(who, if self.rights[who].is_some() { None } else { Some(groups.to_vec()) })
            }
            Some((Fate::Moved | Fate::Rewritten, _)) => {
                Change::Token(who, Some(GROUPS.into_iter().filter(|_| rng.below(2) == 0).collect()))
            }
            _ => {
                let group = any_group(rng);
                let item = if rng.below(2) == 0 { any_key(rng, group) } else { any_service(rng, group) };
                Change::Item(item, (rng.below(5) > 0).then_some(version))
            }
        }
    }

    /// Carries out a change, and waits for the answer. `http` has the management token.
    pub fn apply(&mut self, http: &Client, change: &Change) -> Result<()> {
        match change {
            Change::Item(item, version) => {
                self.write(http, item, *version)?;
                match version {
                    Some(version) => drop(self.items.insert(item.clone(), *version)),
                    None => drop(self.items.remove(item)),
                }
            }
            Change::Token(who, groups) => {
                self.give(http, *who, groups.as_deref())?;
                self.rights[*who].clone_from(groups);
            }
        }
        Ok(())
    }

    fn write(&self, http: &Client, item: &str, version: Option<u32>) -> Result<()> {
        let is_key = item.contains('/');
        match version {
            Some(version) if is_key => http.put(&format!("/v1/kv/{item}"), &mark(item, version)),
            None if is_key => http.delete(&format!("/v1/kv/{item}")),
            Some(version) => {
                let service = json!({ "Service": item, "Port": port(version), "Tags": [mark(item, version)] });
                let node = json!({ "Node": NODE, "Address": "127.0.0.1", "Service": service });
                http.put("/v1/catalog/register", &node.to_string())
            }
            None => http.put("/v1/catalog/deregister", &json!({ "Node": NODE, "ServiceID": item }).to_string()),
        }
        .map(drop)
    }

    fn give(&self, http: &Client, who: Who, groups: Option<&[&str]>) -> Result<()> {
        let own = format!("/v1/acl/token/{}", accessor(who));
        let Some(groups) = groups else { return http.delete(&own).map(drop) };
        let exists = who == 0 || self.rights[who].is_some();
        let mut policies: Vec<_> = groups.iter().map(|group| json!({ "Name": group })).collect();
        if TOKENS[who].0 == Fate::Rewritten {
            let name = own_policy(who);
            let id = http.get(&format!("/v1/acl/policy/name/{name}"))?;
            let policy = json!({ "Name": name, "Rules": rules(groups) });
            http.put(&format!("/v1/acl/policy/{}", text(&id, "ID")), &policy.to_string())?;
            if exists {
                return Ok(());
            }
            policies = vec![json!({ "Name": name })];
        }
        let mut token = json!({ "AccessorID": accessor(who), "Policies": policies });
        if who > 0 {
            token["SecretID"] = secret(who).into();
        }
        http.put(if exists { &own } else { "/v1/acl/token" }, &token.to_string()).map(drop)
    }
}

fn own_policy(who: Who) -> String {
    format!("of-{who}")
}

/// Rules that allow to use these groups.
fn rules(groups: &[&str]) -> String {
    let of = |group: &&str| {
        format!(
            r#"key_prefix "{group}/" {{ policy = "write" }}
            key_prefix "new/{group}/" {{ policy = "write" }}
            service_prefix "{group}-" {{ policy = "read" }}
            node_prefix "" {{ policy = "read" }}
            session_prefix "" {{ policy = "write" }}
            "#
        )
    };
    // Rules may not name anything twice.
    let mut lines: Vec<String> =
        groups.iter().map(of).flat_map(|rules| rules.lines().map(str::to_owned).collect::<Vec<_>>()).collect();
    lines.sort();
    lines.dedup();
    lines.join("\n")
}
