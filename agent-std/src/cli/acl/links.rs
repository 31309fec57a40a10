//! The flags that give policies, roles and identities to tokens and roles.

use clap::{Arg, ArgMatches};
use serde_json::{Value, json};

use super::object_type::{ObjectType, POLICY, ROLE};
use crate::cli::{
    client::{Client, text},
    flags,
};

/// The field with the templated policies.
pub(super) const TEMPLATES: &str = "TemplatedPolicies";

/// The policies, roles and identities that a token or role is to have, by the names of its fields.
pub(super) struct Links(Vec<(&'static str, Vec<Value>)>);

/// Returns the flags. Only tokens can have roles.
pub(super) fn arguments(has_roles: bool) -> impl Iterator<Item = Arg> {
    let roles =
        [many("role-id", "ID of a role to link, or a prefix of it."), many("role-name", "Name of a role to link.")];
    let common = [
        many("policy-id", "ID of a policy to link, or a prefix of it."),
        many("policy-name", "Name of a policy to link."),
        many("node-identity", "Node that gets the permissions of an agent, NODENAME:DATACENTER."),
        many("service-identity", "Service that gets the permissions of its instances, SERVICENAME[:DATACENTER,…]."),
        template_flag(
            "templated-policy",
            "Name of a templated policy, such as builtin/service. It replaces those of a token, and is added to those of a role.",
        ),
        variable_flag(),
    ];
    common.into_iter().chain(roles.into_iter().filter(move |_| has_roles))
}

/// Returns the flags with which Consul since 1.15 adds links to a token.
pub(super) fn append_arguments() -> impl Iterator<Item = Arg> {
    let all = [
        many("append-policy-id", "Like -policy-id, but keeps the token's other policies."),
        many("append-policy-name", "Like -policy-name, but keeps the token's other policies."),
        many("append-role-id", "Like -role-id, but keeps the token's other roles."),
        many("append-role-name", "Like -role-name, but keeps the token's other roles."),
        many("append-node-identity", "Like -node-identity, but keeps the token's other node identities."),
        many("append-service-identity", "Like -service-identity, but keeps the token's identities of other services."),
    ];
    all.into_iter().map(flags::ours)
}

/// Returns the flags that change the templated policies of a token or role.
pub(super) fn template_arguments() -> [Arg; 2] {
    [
        template_flag("append-templated-policy", "Name of a templated policy to add."),
        template_flag(
            "replace-templated-policy",
            "Name of a templated policy that replaces all others. An empty name removes them all.",
        ),
    ]
}

fn many(name: &'static str, help: &str) -> Arg {
    flags::list(name, "value", "").help(format!("{help} May be given several times."))
}

/// A second template would need its own variables, so these flags may only be given once.
fn template_flag(name: &'static str, help: &'static str) -> Arg {
    flags::ours(flags::list(name, "string", help))
}

pub(super) fn variable_flag() -> Arg {
    flags::ours(flags::list("var", "value", "The variable of the templated policy, name:VALUE."))
}

/// Returns the values of a flag that the command may not have.
fn values(matches: &ArgMatches, flag: &str) -> Vec<String> {
    if matches.try_contains_id(flag).is_ok() { flags::values(matches, flag) } else { Vec::new() }
}

/// Reads the variables of a templated policy from the values of `flag`, each as `name`, a `separator` and a value.
pub(super) fn variables(given: &[String], flag: &str, separator: char) -> Result<Option<Value>, String> {
    let [one] = given else {
        return if given.is_empty() { Ok(None) } else { Err(format!("-{flag} can only be given once")) };
    };
    match one.split_once(separator) {
        Some((key, name)) if key.eq_ignore_ascii_case("name") => Ok(Some(json!({ "Name": name }))),
        _ => Err(format!("Malformed -{flag} argument {one:?}: write name{separator}VALUE")),
    }
}

/// Whether `-replace-templated-policy` is given, even with an empty name.
pub(super) fn replaces_templates(matches: &ArgMatches) -> bool {
    !values(matches, "replace-templated-policy").is_empty()
}

fn templates(matches: &ArgMatches) -> Result<Vec<Value>, String> {
    let names = ["", "append-", "replace-"].map(|prefix| values(matches, &format!("{prefix}templated-policy")));
    match (&names.concat()[..], variables(&values(matches, "var"), "var", ':')?) {
        ([], None) => Ok(Vec::new()),
        ([], Some(_)) => Err("-var needs a templated policy".to_owned()),
        ([name], None) if name.is_empty() && replaces_templates(matches) => Ok(Vec::new()),
        ([name], variables) => Ok(vec![json!({ "TemplateName": name, "TemplateVariables": variables })]),
        _ => Err("Give one templated policy at a time, and add others with -append-templated-policy".to_owned()),
    }
}

impl Links {
    /// Reads the flags whose names begin with `prefix`, which is empty or `append-`. The agent is asked to complete
    /// shortened IDs.
    pub(super) fn read(client: &Client, matches: &ArgMatches, prefix: &str) -> Result<Links, String> {
        let given = |flag| values(matches, &format!("{prefix}{flag}"));
        let linked = |object_type: &ObjectType, by_id, by_name| -> Result<Vec<Value>, String> {
            let ids = given(by_id).into_iter().map(|begin| match object_type.resolve(client, &begin) {
                Ok(id) => Ok(json!({ "ID": id })),
                Err(why) => Err(format!("Error resolving {} ID {begin}: {why}", object_type.word)),
            });
            ids.chain(given(by_name).into_iter().map(|name| Ok(json!({ "Name": name })))).collect()
        };
        let appends_template = flags::is_given(matches, "append-templated-policy");
        let has_templates = appends_template != prefix.is_empty();
        Ok(Links(vec![
            ("Policies", linked(&POLICY, "policy-id", "policy-name")?),
            ("Roles", linked(&ROLE, "role-id", "role-name")?),
            ("ServiceIdentities", given("service-identity").iter().map(|one| service(one)).collect::<Result<_, _>>()?),
            ("NodeIdentities", given("node-identity").iter().map(|one| node(one)).collect::<Result<_, _>>()?),
            (TEMPLATES, if has_templates { templates(matches)? } else { Vec::new() }),
        ]))
    }

    /// Whether there are no links for this field.
    pub(super) fn lacks(&self, field: &str) -> bool {
        self.0.iter().all(|(name, links)| *name != field || links.is_empty())
    }

    /// Returns the fields for which there are links.
    pub(super) fn fields(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().filter(|(_, links)| !links.is_empty()).map(|(field, _)| *field)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|(_, links)| links.is_empty())
    }

    /// Gives these links to a token or role. Its previous links stay in the fields for which `keeps` returns true.
    pub(super) fn apply(&self, to: &mut Value, keeps: impl Fn(&str) -> bool) {
        for (field, links) in self.0.clone() {
            let mut all = match to[field].take() {
                Value::Array(all) if keeps(field) => all,
                _ => Vec::new(),
            };
            for link in links {
                match all.iter_mut().find(|known| is_same(known, &link)) {
                    // An identity may have other datacenters now. Other links do not change.
                    Some(known) if field.ends_with("Identities") => *known = link,
                    Some(_) => {}
                    None => all.push(link),
                }
            }
            if all.is_empty() {
                to.as_object_mut().map(|fields| fields.remove(field));
            } else {
                to[field] = all.into();
            }
        }
    }
}

/// Returns the links of `before` whose whole kind `after` lacks, as `Policies: web, db`.
pub(super) fn removed_kinds(before: &Value, after: &Value) -> Vec<String> {
    let of = |field: &str| {
        let links = before[field].as_array().filter(|links| !links.is_empty() && after[field].is_null())?;
        let name = |link| ["Name", "ServiceName", "NodeName"].map(|key| text(link, key)).concat();
        Some(format!("{field}: {}", links.iter().map(name).collect::<Vec<_>>().join(", ")))
    };
    ["Policies", "Roles", "ServiceIdentities", "NodeIdentities"].into_iter().filter_map(of).collect()
}

/// Whether two links mean the same object. New links have either an ID or a name.
fn is_same(known: &Value, new: &Value) -> bool {
    let same = |field| !text(new, field).is_empty() && text(known, field) == text(new, field);
    same("ID") || same("Name") || same("ServiceName") || same("NodeName") && same("Datacenter")
}

fn service(given: &str) -> Result<Value, String> {
    match given.split(':').collect::<Vec<_>>()[..] {
        [name] => Ok(json!({ "ServiceName": name })),
        [name, datacenters] if !datacenters.is_empty() => {
            Ok(json!({ "ServiceName": name, "Datacenters": datacenters.split(',').collect::<Vec<_>>() }))
        }
        _ => Err(format!("Malformed -service-identity argument: {given:?}")),
    }
}

fn node(given: &str) -> Result<Value, String> {
    match given.split(':').collect::<Vec<_>>()[..] {
        [name, datacenter] => Ok(json!({ "NodeName": name, "Datacenter": datacenter })),
        _ => Err(format!("Malformed -node-identity argument: {given:?}")),
    }
}
