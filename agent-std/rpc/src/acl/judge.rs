//! Decides what a token allows, from the rules of all its policies.
//!
//! If there are several rules for the same name, a denial takes precedence, and otherwise the rule that allows more. A
//! rule for an exact name takes precedence over rules for prefixes, and a longer prefix over a shorter one. Names are
//! compared byte by byte, as in Consul: a rule for `Web` gives no right for `web`.
//!
//! But the names of services, nodes and queries take effect in any letter case. So for these, a rule for another
//! spelling can refuse an access, too. And whoever writes a service or uses its intentions also needs the right for the
//! folded name, which is the service's identity in the mesh.

use std::{collections::BTreeMap, sync::Arc};

use agent_base::name_case::fold;
use agent_config::AclDefault;

use super::{
    Question, Rules, TRANSITION_POLICY, TokenRules, Verdict,
    folded::FoldedTable,
    rules::RuleKind,
    table::{Found, Pair, Table},
};
use crate::authorizer::{ALERTS_KEY, Access, Authorizer, Resource};

/// Decides what one token allows.
#[derive(Clone, Debug)]
pub struct RuleAuthorizer {
    default: AclDefault,
    /// The rules of each policy and each identity. `Said::policy` is an index in this list.
    policies: Vec<Arc<Rules>>,
    /// The rules for names, with one table for each [`RuleKind`].
    tables: [Table<PolicyVerdict>; RuleKind::ALL.len()],
    /// The same by folded names. `None` if that makes no difference, or if the names of the kind are case-sensitive.
    folded: [Option<FoldedTable<PolicyVerdict>>; RuleKind::ALL.len()],
    acl: Option<PolicyVerdict>,
    keyring: Option<PolicyVerdict>,
    operator: Option<PolicyVerdict>,
    mesh: Option<PolicyVerdict>,
    peering: Option<PolicyVerdict>,
    snapshot: Option<PolicyVerdict>,
    on_call: Option<PolicyVerdict>,
    may_all: bool,
    is_of_board: bool,
    /// The same token once the default policy is `deny`, if it has the [`TRANSITION_POLICY`].
    after_transition: Option<Box<RuleAuthorizer>>,
}

/// A decision, and the reason for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Whether the token allows the access.
    pub allowed: bool,
    /// Name of the policy that decided. For an identity, it is a text like `service identity "web"`. If there was no
    /// rule, it is `default`.
    pub policy: String,
    /// The rule that decided, in the syntax of policies.
    pub rule: String,
}

/// What a rule says, and the first policy with such a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PolicyVerdict {
    verdict: Verdict,
    policy: usize,
}

/// What has decided.
#[derive(Clone, Copy)]
enum By<'a> {
    /// There was no rule, so the default policy has decided.
    Default,
    /// A rule without a name, such as `operator`.
    Single(&'static str, PolicyVerdict),
    /// A rule for names.
    Named(RuleKind, Found<'a, PolicyVerdict>),
}

impl RuleAuthorizer {
    /// Creates the judge for a token in `datacenter`. `default` decides if there is no rule.
    pub fn new(parts: &TokenRules, datacenter: &str, default: AclDefault) -> RuleAuthorizer {
        let implied = parts.implied(datacenter).into_iter().map(Arc::new);
        let mut policies: Vec<_> = parts.policies.iter().cloned().chain(implied).collect();
        let is_transition = |rules: &Arc<Rules>| rules.name.as_deref() == Some(TRANSITION_POLICY);
        if default == AclDefault::Deny {
            policies.retain(|rules| !is_transition(rules));
        }
        let after_transition =
            policies.iter().any(is_transition).then(|| Box::new(Self::new(parts, datacenter, AclDefault::Deny)));

        let tables = RuleKind::ALL.map(|kind| table(&policies, kind));
        let beats = |new: PolicyVerdict, known: PolicyVerdict| known.verdict.with(new.verdict) != known.verdict;
        let folded = RuleKind::ALL
            .map(|kind| ignores_case(kind).then(|| FoldedTable::of(&tables[kind as usize], beats)).flatten());
        let single = |rule: fn(&Rules) -> Option<Verdict>| {
            let mut said = None;
            for (policy, rules) in policies.iter().enumerate() {
                if let Some(verdict) = rule(rules) {
                    merge(&mut said, PolicyVerdict { verdict, policy });
                }
            }
            said
        };
        let (acl, keyring, operator) =
            (single(|rules| rules.acl), single(|rules| rules.keyring), single(|rules| rules.operator));
        let (mesh, peering, snapshot) =
            (single(|rules| rules.mesh), single(|rules| rules.peering), single(|rules| rules.snapshot));
        let on_call = single(|rules| rules.on_call);
        let mut judge = RuleAuthorizer {
            default,
            policies,
            tables,
            folded,
            acl,
            keyring,
            operator,
            mesh,
            peering,
            snapshot,
            on_call,
            may_all: false,
            is_of_board: parts.is_of_board(),
            after_transition,
        };
        judge.may_all = [Question::Acl(Access::Write)]
            .into_iter()
            .chain(
                [Resource::Keyring, Resource::Operator, Resource::Mesh]
                    .map(|resource| Question::Touch(Access::Write, resource)),
            )
            .all(|question| judge.decide(question).0)
            && RuleKind::ALL.into_iter().all(|kind| judge.writes_below(kind, "").0);
        judge
    }

    /// Returns all rules that the token has, including those of its identities.
    pub fn policies(&self) -> &[Arc<Rules>] {
        &self.policies
    }

    /// Returns the default policy: `allow` or `deny`.
    pub fn default_word(&self) -> &'static str {
        if self.default == AclDefault::Allow { "allow" } else { "deny" }
    }

    /// Answers any question about the token, and says which rule has decided.
    pub fn explain(&self, question: Question<'_>) -> Decision {
        let (allowed, by) = self.decide(question);
        let (said, rule) = match by {
            By::Default => {
                let word = self.default_word();
                let except = if allowed || self.default == AclDefault::Deny { "" } else { ", except for ACLs" };
                return Decision {
                    allowed,
                    policy: "default".to_owned(),
                    rule: format!("default_policy = \"{word}\"{except}"),
                };
            }
            By::Single(word, said) => (said, format!("{word} = \"{}\"", said.verdict.word())),
            By::Named(kind, found) => (found.rule, self.text(kind, found)),
        };
        Decision { allowed, policy: self.policies[said.policy].name.clone().unwrap_or_default(), rule }
    }

    /// Returns a rule in the syntax of policies.
    fn text(&self, kind: RuleKind, found: Found<'_, PolicyVerdict>) -> String {
        let fields = |kind| {
            let rule = self.policies[found.rule.policy].of(kind);
            if found.is_prefix { rule.prefix.get(found.name) } else { rule.exact.get(found.name) }
        };
        let is_service = matches!(kind, RuleKind::Service | RuleKind::Intention);
        let policy = fields(if is_service { RuleKind::Service } else { kind });
        let intentions = fields(RuleKind::Intention).filter(|_| is_service);
        let mut text = format!("{}{} ", kind.word(), if found.is_prefix { "_prefix" } else { "" });
        text += &serde_json::Value::from(found.name).to_string();
        text += " {";
        for (field, verdict) in [("policy", policy), ("intentions", intentions)] {
            if let Some(verdict) = verdict {
                text += &format!(" {field} = \"{}\"", verdict.word());
            }
        }
        text + " }"
    }

    fn decide(&self, question: Question<'_>) -> (bool, By<'_>) {
        let (access, resource) = match question {
            Question::Touch(access, resource) => (access, resource),
            Question::Acl(access) => (access, Resource::Everything),
            Question::List(prefix) => return self.named(RuleKind::Key, prefix, Verdict::List),
            Question::Intention(access, service) => return self.intention(access, service),
        };
        let needed = verdict(access);
        match resource {
            Resource::Key(ALERTS_KEY) if !self.reads_catalog() => (false, By::Default),
            Resource::Key(ALERTS_KEY) if access == Access::Write && !self.allows(access, Resource::Operator) => {
                self.single("operator", self.operator, needed)
            }
            Resource::Key(name) => self.named(RuleKind::Key, name, needed),
            Resource::KeyPrefix(prefix) if access == Access::Write => self.writes_below(RuleKind::Key, prefix),
            Resource::KeyPrefix(prefix) => self.named(RuleKind::Key, prefix, Verdict::List),
            Resource::Node(name) => self.named(RuleKind::Node, name, needed),
            Resource::Service(name) => self.named(RuleKind::Service, name, needed),
            Resource::Session(name) => self.named(RuleKind::Session, name, needed),
            Resource::Event(name) => self.named(RuleKind::Event, name, needed),
            Resource::Query(name) => self.named(RuleKind::Query, name, needed),
            Resource::Agent(name) => self.named(RuleKind::Agent, name, needed),
            Resource::Keyring => self.single("keyring", self.keyring, needed),
            Resource::Mesh if self.mesh.is_some() => self.single("mesh", self.mesh, needed),
            Resource::Peering if self.peering.is_some() => self.single("peering", self.peering, needed),
            Resource::OnCall if self.on_call.is_some() => self.single("on_call", self.on_call, needed),
            Resource::Operator | Resource::Mesh | Resource::Peering | Resource::OnCall => {
                self.single("operator", self.operator, needed)
            }
            Resource::Snapshot if access == Access::Read && self.snapshot.is_some() => {
                self.single("snapshot", self.snapshot, needed)
            }
            // An archive contains the secrets of all tokens.
            Resource::Snapshot => self.decide(Question::Acl(Access::Write)),
            // The default policy never gives access to tokens and other secrets.
            Resource::Everything if self.acl.is_none() => (false, By::Default),
            Resource::Everything => self.single("acl", self.acl, needed),
        }
    }

    fn single(&self, word: &'static str, said: Option<PolicyVerdict>, needed: Verdict) -> (bool, By<'_>) {
        said.map_or_else(|| self.by_default(), |said| (said.verdict >= needed, By::Single(word, said)))
    }

    /// Decides about a name. This is the only place where letter case is dealt with: see the description of the module.
    fn named(&self, kind: RuleKind, name: &str, needed: Verdict) -> (bool, By<'_>) {
        let table = &self.tables[kind as usize];
        let written = self.by_rule(kind, table.find(name), needed);
        if !written.0 || !ignores_case(kind) {
            return written;
        }
        let folded = fold(name);
        let of_folded = if folded == name { None } else { Some(table.find(&folded)) };
        let of_any_spelling = match &self.folded[kind as usize] {
            Some(table) => table.find(&folded),
            None => of_folded.flatten(),
        };
        if let Some(refusal) = of_any_spelling.filter(|found| found.rule.verdict < needed) {
            return (false, By::Named(kind, refusal));
        }
        let needs_folded = kind == RuleKind::Intention || kind == RuleKind::Service && needed == Verdict::Write;
        match of_folded.filter(|_| needs_folded).map(|found| self.by_rule(kind, found, needed)) {
            // If only the default allows one of the spellings, the access depends on the default.
            Some(decision @ ((false, _) | (_, By::Default))) => decision,
            _ => written,
        }
    }

    fn by_rule<'a>(
        &'a self,
        kind: RuleKind,
        found: Option<Found<'a, PolicyVerdict>>,
        needed: Verdict,
    ) -> (bool, By<'a>) {
        found.map_or_else(|| self.by_default(), |found| (found.rule.verdict >= needed, By::Named(kind, found)))
    }

    fn by_default(&self) -> (bool, By<'_>) {
        (self.default == AclDefault::Allow, By::Default)
    }

    /// Whether the token can write everything that starts with `prefix`. The rule for the prefix itself must allow
    /// that, and so must all rules for longer names.
    fn writes_below(&self, kind: RuleKind, prefix: &str) -> (bool, By<'_>) {
        let table = &self.tables[kind as usize];
        let above = table.find_prefix(prefix);
        let refuses = |found: &Found<'_, PolicyVerdict>| found.rule.verdict < Verdict::Write;
        let refusal = above.filter(refuses).or_else(|| table.below(prefix).find(refuses));
        match refusal.or(above) {
            Some(found) => (refusal.is_none(), By::Named(kind, found)),
            None => self.by_default(),
        }
    }

    /// The service `*` stands for all services. A token can read its intentions if it can read those of any service. To
    /// write them, it must be able to write those of all services.
    fn intention(&self, access: Access, service: &str) -> (bool, By<'_>) {
        let needed = verdict(access);
        match access {
            _ if service != "*" => self.named(RuleKind::Intention, service, needed),
            Access::Write => self.writes_below(RuleKind::Intention, ""),
            Access::Read => {
                let table = &self.tables[RuleKind::Intention as usize];
                match table.below("").find(|found| found.rule.verdict >= needed) {
                    Some(found) => (true, By::Named(RuleKind::Intention, found)),
                    None => match table.find_prefix("") {
                        Some(found) => (false, By::Named(RuleKind::Intention, found)),
                        None => self.by_default(),
                    },
                }
            }
        }
    }
}

impl Authorizer for RuleAuthorizer {
    fn allows(&self, access: Access, resource: Resource<'_>) -> bool {
        self.decide(Question::Touch(access, resource)).0
    }

    fn is_by_default(&self, question: Question<'_>) -> bool {
        match (self.decide(question), &self.after_transition) {
            ((true, By::Default), _) => true,
            ((true, _), Some(after)) => !after.decide(question).0,
            _ => false,
        }
    }

    fn allows_all(&self) -> bool {
        self.may_all
    }

    fn reads_catalog(&self) -> bool {
        [RuleKind::Node, RuleKind::Service].into_iter().all(|kind| {
            let table = &self.tables[kind as usize];
            self.by_rule(kind, table.find_prefix(""), Verdict::Read).0
                && table.below("").all(|found| found.rule.verdict >= Verdict::Read)
        })
    }

    fn is_of_board(&self) -> bool {
        self.is_of_board
    }

    fn allows_intention(&self, access: Access, service: &str) -> bool {
        self.decide(Question::Intention(access, service)).0
    }
}

/// Whether the servers treat all spellings of such a name as the same.
fn ignores_case(kind: RuleKind) -> bool {
    match kind {
        RuleKind::Service | RuleKind::Intention | RuleKind::Node | RuleKind::Session | RuleKind::Query => true,
        RuleKind::Agent | RuleKind::Event | RuleKind::Key => false,
    }
}

/// Returns the lowest verdict that allows this access.
fn verdict(access: Access) -> Verdict {
    match access {
        Access::Read => Verdict::Read,
        Access::Write => Verdict::Write,
    }
}

fn merge(known: &mut Option<PolicyVerdict>, new: PolicyVerdict) {
    if known.is_none_or(|known| known.verdict.with(new.verdict) != known.verdict) {
        *known = Some(new);
    }
}

/// Combines the rules of one kind from all policies.
fn table(policies: &[Arc<Rules>], kind: RuleKind) -> Table<PolicyVerdict> {
    let mut names: BTreeMap<&str, Pair<PolicyVerdict>> = BTreeMap::new();
    for (policy, rules) in policies.iter().enumerate() {
        let rule = rules.of(kind);
        for (name, &verdict) in &rule.exact {
            merge(&mut names.entry(name).or_default().exact, PolicyVerdict { verdict, policy });
        }
        for (name, &verdict) in &rule.prefix {
            merge(&mut names.entry(name).or_default().prefix, PolicyVerdict { verdict, policy });
        }
    }
    if kind == RuleKind::Intention {
        imply(policies, &mut names);
    }
    Table::new(names)
}

/// Adds rules for intentions where the policies have none: a token that can read a service can also read its
/// intentions.
fn imply<'a>(policies: &'a [Arc<Rules>], names: &mut BTreeMap<&'a str, Pair<PolicyVerdict>>) {
    let mut implied: BTreeMap<&str, Pair<PolicyVerdict>> = BTreeMap::new();
    for (policy, rules) in policies.iter().enumerate() {
        for (name, &verdict) in &rules.service.exact {
            merge(&mut implied.entry(name).or_default().exact, PolicyVerdict { verdict, policy });
        }
        for (name, &verdict) in &rules.service.prefix {
            merge(&mut implied.entry(name).or_default().prefix, PolicyVerdict { verdict, policy });
        }
    }
    let weaken = |said: PolicyVerdict| PolicyVerdict { verdict: said.verdict.min(Verdict::Read), ..said };
    for (name, pair) in implied {
        let known = names.entry(name).or_default();
        known.exact = known.exact.or(pair.exact.map(weaken));
        known.prefix = known.prefix.or(pair.prefix.map(weaken));
    }
}
