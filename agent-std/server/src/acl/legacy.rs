//! Converts rules to the format for agents from before Consul 1.4. It has one list for each kind of rule, and every
//! name in it is a prefix.

use agent_base::text::hex;
use agent_rpc::{
    acl::{RuleAuthorizer, Rules, Verdict, rules::Rule},
    authorizer::Authorizer as _,
};
use agent_store::acl_hash;
use serde_json::{Map, Value, json};

/// A kind of rule: the name of its list, the name of the field for the resource, and the rules.
type RuleList = (&'static str, &'static str, fn(&Rules) -> &Rule);

const KINDS: [RuleList; 7] = [
    ("Agents", "Node", |rules| &rules.agent),
    ("Events", "Event", |rules| &rules.event),
    ("Keys", "Prefix", |rules| &rules.key),
    ("Nodes", "Name", |rules| &rules.node),
    ("PreparedQueries", "Prefix", |rules| &rules.query),
    ("Services", "Name", |rules| &rules.service),
    ("Sessions", "Node", |rules| &rules.session),
];

/// Returns an ETag, the parent policy and the rules. The ETag changes whenever the rules change, and the parent policy
/// applies where there is no rule.
pub fn policy(judge: &RuleAuthorizer) -> (String, &'static str, Value) {
    let all = judge.policies();
    let single = |rule: fn(&Rules) -> Option<Verdict>| {
        let said = all.iter().filter_map(|rules| rule(rules)).reduce(Verdict::with);
        Value::from(said.map_or("", Verdict::word))
    };
    let mut policy = Map::new();
    policy.insert("ACL".into(), single(|rules| rules.acl));
    policy.insert("Keyring".into(), single(|rules| rules.keyring));
    policy.insert("Operator".into(), single(|rules| rules.operator));
    for (list, field, of_kind) in KINDS {
        let mut rules: Vec<(&String, Verdict)> = Vec::new();
        for (name, &verdict) in all.iter().flat_map(|rules| {
            let rule = of_kind(rules);
            rule.exact.iter().chain(&rule.prefix)
        }) {
            match rules.iter_mut().find(|(known, _)| *known == name) {
                Some((_, known)) => *known = known.with(verdict),
                None => rules.push((name, verdict)),
            }
        }
        let item = |(name, verdict): (&String, Verdict)| {
            let mut item = Map::from_iter([(field.to_owned(), name.as_str().into())]);
            item.insert("Policy".into(), verdict.word().into());
            if list == "Services" {
                let of_name = |rules: &Rules| {
                    let rule = &rules.intention;
                    rule.exact.get(name).or_else(|| rule.prefix.get(name)).copied()
                };
                let said = all.iter().filter_map(|rules| of_name(rules)).reduce(Verdict::with);
                item.insert("Intentions".into(), said.map_or("", Verdict::word).into());
            }
            Value::Object(item)
        };
        let rules: Vec<Value> = rules.into_iter().map(item).collect();
        policy.insert(list.into(), if rules.is_empty() { Value::Null } else { rules.into() });
    }
    let id = hex(&acl_hash::of([json!(policy).to_string().as_str()].into_iter()).0);
    policy.insert("ID".into(), id.as_str().into());
    let parent = if judge.allows_all() { "manage" } else { judge.default_word() };
    (format!("{parent}:{id}"), parent, policy.into())
}
