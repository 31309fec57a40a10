//! The syntax of rules.
//!
//! ```text
//! key_prefix "app/" { policy = "write" }
//! service "web" { policy = "write" intentions = "read" }
//! operator = "read"
//! ```
//!
//! Consul ignores words that it does not know. Here, they are errors in new policies, because a rule with a misspelt
//! name protects nothing. In stored ones they are ignored as well, or their tokens would be useless.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

/// What a rule allows. Each value includes the previous ones. The exception is `Deny`, which takes precedence over all
/// others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Nothing is allowed.
    Deny,
    /// Read access.
    Read,
    /// Read access, and the right to list keys.
    List,
    /// Read and write access.
    Write,
}

impl Verdict {
    /// Returns the word that rules use.
    pub const fn word(self) -> &'static str {
        match self {
            Verdict::Deny => "deny",
            Verdict::Read => "read",
            Verdict::List => "list",
            Verdict::Write => "write",
        }
    }

    /// Parses a word in a rule. As in Consul, it can be in upper case.
    fn parse(word: &str) -> Option<Verdict> {
        [Verdict::Deny, Verdict::Read, Verdict::List, Verdict::Write]
            .into_iter()
            .find(|verdict| verdict.word().eq_ignore_ascii_case(word))
    }

    /// Combines two rules for the same name. A denial takes precedence, and otherwise the rule that allows more.
    pub fn with(self, other: Verdict) -> Verdict {
        if self == Verdict::Deny {
            self
        } else if other == Verdict::Deny {
            other
        } else {
            self.max(other)
        }
    }
}

/// The rules of one kind, by exact name and by prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// Rules for the resource with exactly this name.
    pub exact: BTreeMap<String, Verdict>,
    /// Rules for all resources whose names start with this text.
    pub prefix: BTreeMap<String, Verdict>,
}

/// The rules of a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Name of the policy, which is used to explain decisions.
    pub name: Option<String>,
    /// `acl`
    pub acl: Option<Verdict>,
    /// `keyring`
    pub keyring: Option<Verdict>,
    /// `operator`
    pub operator: Option<Verdict>,
    /// `mesh`
    pub mesh: Option<Verdict>,
    /// `peering`
    pub peering: Option<Verdict>,
    /// `snapshot`, which only Lictor has. It can only be `read`.
    pub snapshot: Option<Verdict>,
    /// `on_call`, which only Lictor has. It can only be `write`.
    pub on_call: Option<Verdict>,
    /// `agent`, `agent_prefix`
    pub agent: Rule,
    /// `event`, `event_prefix`
    pub event: Rule,
    /// `key`, `key_prefix`
    pub key: Rule,
    /// `node`, `node_prefix`
    pub node: Rule,
    /// `query`, `query_prefix`
    pub query: Rule,
    /// `service`, `service_prefix`
    pub service: Rule,
    /// `intentions` of `service` and `service_prefix`
    pub intention: Rule,
    /// `session`, `session_prefix`
    pub session: Rule,
}

/// An error in rules. If Consul has a text for the error, ours is the same.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RulesError(pub String);

/// The kinds of rules that have names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleKind {
    Agent,
    Event,
    Key,
    Node,
    Query,
    Service,
    Session,
    /// These rules have no block of their own. They are written in the blocks for services.
    Intention,
}

impl RuleKind {
    pub const ALL: [RuleKind; 8] = [
        RuleKind::Agent,
        RuleKind::Event,
        RuleKind::Key,
        RuleKind::Node,
        RuleKind::Query,
        RuleKind::Service,
        RuleKind::Session,
        RuleKind::Intention,
    ];

    pub const fn word(self) -> &'static str {
        match self {
            RuleKind::Agent => "agent",
            RuleKind::Event => "event",
            RuleKind::Key => "key",
            RuleKind::Node => "node",
            RuleKind::Query => "query",
            RuleKind::Service | RuleKind::Intention => "service",
            RuleKind::Session => "session",
        }
    }

    /// Returns the kind that a word in a policy stands for. For `service`, this is `RuleKind::Service`.
    pub fn parse(word: &str) -> Option<RuleKind> {
        RuleKind::ALL.into_iter().find(|kind| kind.word() == word)
    }
}

/// Rules that exist only in later versions of Consul, or in its Enterprise edition.
const FOREIGN: [&str; 6] =
    ["identity", "identity_prefix", "namespace", "namespace_prefix", "partition", "partition_prefix"];

/// Those of the foreign rules that contain rules for resources that exist here, too.
const TENANTS: [&str; 4] = ["namespace", "namespace_prefix", "partition", "partition_prefix"];

/// The syntax in which rules are written, and how strictly they are read.
#[derive(Clone, Copy)]
struct Reading {
    /// The syntax is the one from before Consul 1.4.
    is_old: bool,
    /// The rules are stored already, so what Consul ignores in them is ignored.
    is_stored: bool,
}

impl Rules {
    /// Parses the rules of a policy, which are in HCL or JSON. `syntax` is the version of their syntax: 0 is the
    /// current one. 1 is the one from before Consul 1.4, in which every name is a prefix.
    ///
    /// # Errors
    /// The rules are invalid.
    pub fn parse(text: &str, syntax: i64) -> Result<Rules, RulesError> {
        Rules::read(text, syntax, false)
    }

    /// Like [`Rules::parse`], for rules that are already stored. An archive of Consul may have brought them, with words
    /// that Consul ignores, or with rules for features of later versions. Both are skipped, so that the token keeps its
    /// other rights. But nothing is skipped that Consul Enterprise uses to restrict rights: a key whose writes are
    /// checked by Sentinel code can only be read, and a `deny` for a namespace is an error.
    ///
    /// # Errors
    /// The rules are invalid for Consul, too, or have a `deny` for a namespace or partition.
    pub fn parse_stored(text: &str, syntax: i64) -> Result<Rules, RulesError> {
        Rules::read(text, syntax, true)
    }

    fn read(text: &str, syntax: i64, is_stored: bool) -> Result<Rules, RulesError> {
        let is_old = match syntax {
            0 => false,
            1 => true,
            other => return Err(RulesError(format!("Invalid rules: syntax {other} is unknown"))),
        };
        let reading = Reading { is_old, is_stored };
        let read = agent_base::hcl::parse_file(text);
        let mut rules = Rules::default();
        let Value::Object(all) = read.map_err(|why| RulesError(format!("Failed to parse ACL rules: {why}")))? else {
            return Ok(rules);
        };
        for (name, value) in &all {
            let word = name.to_ascii_lowercase();
            let single = match word.as_str() {
                "acl" if !is_old => &mut rules.acl,
                "keyring" => &mut rules.keyring,
                "operator" => &mut rules.operator,
                // Consul 1.8.7 has stored any value for these.
                "mesh" | "peering" if is_stored && single_verdict(value).is_none() => continue,
                "mesh" if !is_old => &mut rules.mesh,
                "peering" if !is_old => &mut rules.peering,
                "snapshot" if !is_old && value.as_str().and_then(Verdict::parse) == Some(Verdict::Read) => {
                    &mut rules.snapshot
                }
                "snapshot" if !is_old && !is_stored => {
                    let text = "Invalid snapshot policy: write snapshot = \"read\". A restore needs acl = \"write\"";
                    return Err(RulesError(text.to_owned()));
                }
                "on_call" if !is_old && value.as_str().and_then(Verdict::parse) == Some(Verdict::Write) => {
                    &mut rules.on_call
                }
                "on_call" if !is_old && !is_stored => {
                    return Err(RulesError(
                        "Invalid on_call policy: write on_call = \"write\", or leave it out".to_owned(),
                    ));
                }
                _ => {
                    rules.add(&word, value, reading)?;
                    continue;
                }
            };
            *single = match value {
                Value::String(none) if none.is_empty() => None,
                Value::String(said) => {
                    Some(single_verdict(value).ok_or_else(|| RulesError(format!("Invalid {word} policy: {said:?}")))?)
                }
                _ => return Err(RulesError(format!("Invalid {word} policy: write {word} = \"read\""))),
            };
        }
        Ok(rules)
    }

    /// Sets the name of the policy to which these rules belong.
    #[must_use]
    pub fn named(mut self, name: impl Into<String>) -> Rules {
        self.name = Some(name.into());
        self
    }

    pub fn of(&self, kind: RuleKind) -> &Rule {
        match kind {
            RuleKind::Agent => &self.agent,
            RuleKind::Event => &self.event,
            RuleKind::Key => &self.key,
            RuleKind::Node => &self.node,
            RuleKind::Query => &self.query,
            RuleKind::Service => &self.service,
            RuleKind::Session => &self.session,
            RuleKind::Intention => &self.intention,
        }
    }

    pub fn of_mut(&mut self, kind: RuleKind) -> &mut Rule {
        match kind {
            RuleKind::Agent => &mut self.agent,
            RuleKind::Event => &mut self.event,
            RuleKind::Key => &mut self.key,
            RuleKind::Node => &mut self.node,
            RuleKind::Query => &mut self.query,
            RuleKind::Service => &mut self.service,
            RuleKind::Session => &mut self.session,
            RuleKind::Intention => &mut self.intention,
        }
    }

    /// Adds all rules that a policy has under one word.
    fn add(&mut self, word: &str, value: &Value, reading: Reading) -> Result<(), RulesError> {
        let Reading { is_old, is_stored } = reading;
        let (kind, is_prefix) = match word.strip_suffix("_prefix") {
            Some(kind) if !is_old => (kind, true),
            _ => (word, is_old),
        };
        let Some(kind) = RuleKind::parse(kind) else {
            if is_stored && !(TENANTS.contains(&word) && denies(value)) {
                return Ok(());
            }
            return Err(RulesError(if FOREIGN.contains(&word) {
                format!("Invalid rules: {word:?} is not supported; Consul 1.8 has no such rules")
            } else if is_old {
                format!("Invalid rules: {word:?} is unknown in the language of before Consul 1.4")
            } else {
                format!("Invalid rules: {word:?} is unknown")
            }));
        };
        let unnamed = || RulesError(format!("Invalid {word} policy: write {word} \"NAME\" {{ policy = \"read\" }}"));
        for named in objects(value).ok_or_else(unnamed)? {
            for (name, blocks) in named {
                // Consul reads a block without a name as a rule for the name `policy`.
                if is_stored && name.eq_ignore_ascii_case("policy") && blocks.is_string() {
                    let (verdict, _) = verdicts(kind, word, name, named, reading)?;
                    self.say(kind, is_prefix, name, verdict);
                    continue;
                }
                for block in objects(blocks).ok_or_else(unnamed)? {
                    let (verdict, intentions) = verdicts(kind, word, name, block, reading)?;
                    self.say(kind, is_prefix, name, verdict);
                    if let Some(intentions) = intentions {
                        self.say(RuleKind::Intention, is_prefix, name, intentions);
                    }
                }
            }
        }
        Ok(())
    }

    /// Adds a rule. If there is one for the same name, combines both.
    fn say(&mut self, kind: RuleKind, is_prefix: bool, name: &str, verdict: Verdict) {
        let rule = self.of_mut(kind);
        let names = if is_prefix { &mut rule.prefix } else { &mut rule.exact };
        names.entry(name.to_owned()).and_modify(|known| *known = known.with(verdict)).or_insert(verdict);
    }
}

/// Parses the value of a rule without a name.
fn single_verdict(value: &Value) -> Option<Verdict> {
    value.as_str().and_then(Verdict::parse).filter(|verdict| *verdict != Verdict::List)
}

/// Returns the objects in a list, or a single object.
pub fn objects(value: &Value) -> Option<Vec<&Map<String, Value>>> {
    match value {
        Value::Array(items) => items.iter().map(Value::as_object).collect(),
        one => one.as_object().map(|one| vec![one]),
    }
}

/// Whether a rule anywhere in `value` denies something.
fn denies(value: &Value) -> bool {
    match value {
        Value::String(said) => Verdict::parse(said) == Some(Verdict::Deny),
        Value::Array(items) => items.iter().any(denies),
        Value::Object(fields) => fields.values().any(denies),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Parses the block of a rule. Returns its policy, and its policy for intentions.
fn verdicts(
    kind: RuleKind,
    word: &str,
    name: &str,
    block: &Map<String, Value>,
    Reading { is_stored, .. }: Reading,
) -> Result<(Verdict, Option<Verdict>), RulesError> {
    let (mut policy, mut intentions, mut most) = (None, None, Verdict::Write);
    for (field, value) in block {
        let (what, rule, has_list) = match field.to_ascii_lowercase().as_str() {
            "policy" => ("policy", &mut policy, kind == RuleKind::Key),
            "intentions" if kind == RuleKind::Service => ("intentions policy", &mut intentions, false),
            // The code decides about writes only.
            "sentinel" if is_stored => {
                most = Verdict::List;
                continue;
            }
            "sentinel" => {
                let why = format!("Invalid {word} policy: {name:?} has code for Sentinel, which is not supported");
                return Err(RulesError(why));
            }
            _ if is_stored => continue,
            _ => return Err(RulesError(format!("Invalid {word} policy: {name:?} has an unknown field {field:?}"))),
        };
        if what != "policy" && value.as_str() == Some("") {
            continue;
        }
        let verdict = value.as_str().and_then(Verdict::parse).filter(|said| has_list || *said != Verdict::List);
        *rule = Some(verdict.ok_or_else(|| {
            let words = if has_list { "deny, read, list or write" } else { "deny, read or write" };
            RulesError(format!("Invalid {word} {what}: {value} for {name:?}, not {words}"))
        })?);
    }
    let policy = policy.ok_or_else(|| RulesError(format!("Invalid {word} policy: {name:?} has none")))?;
    Ok((policy.min(most), intentions))
}
