//! `acl policy`: named sets of rules.

use agent_rpc::acl;
use clap::{Arg, ArgMatches};
use serde_json::{Map, Value, json};

use super::{given, group, leaf, namespace, object_type::POLICY, print, show, shown, translate};
use crate::cli::{
    Spec,
    client::Client,
    context::{Context, Failure, Outcome},
    flags, kv,
};

pub(crate) const GROUP: Spec = group(
    "acl policy",
    "Manage Consul's ACL policies",
    "Creates, shows, changes and deletes policies: rules under a name.\n\n$ {cmd} acl policy create -name web -rules @web.hcl",
);

pub(crate) const CREATE: Spec = leaf(
    [
        "acl policy create",
        "Create an ACL policy",
        "-name NAME [options]",
        "Creates a policy. Rules and tokens are given as they are, as @file, or as - for standard input.\n\n\
         $ {cmd} acl policy create -name web -rules 'service \"web\" { policy = \"write\" }'",
    ],
    |command| {
        flags::http_and_server(command).args(shown()).args(fields("Name of the new policy; needed.")).args([
            flags::text("from-token", "string", {
                "Take the rules of this legacy token, translated into today's language, instead of -rules."
            }),
            flags::switch("token-secret", "-from-token is a secret and not an accessor id."),
        ])
    },
    create,
);

pub(crate) const READ: Spec = leaf(
    [
        "acl policy read",
        "Read an ACL policy",
        "[options]",
        "Shows a policy with its rules.\n\n$ {cmd} acl policy read -name web",
    ],
    |command| flags::http_and_server(command).args(shown()).args(choice()),
    read,
);

pub(crate) const UPDATE: Spec = leaf(
    [
        "acl policy update",
        "Update an ACL policy",
        "[options]",
        "Changes what is given of a policy; the rest stays. With -no-merge what is not given becomes empty.\n\n\
         $ {cmd} acl policy update -name web -rules @web.hcl",
    ],
    |command| {
        flags::http_and_server(command)
            .args(shown())
            .args(fields("Name: with -id the new one, else that of the policy to change."))
            .args([id(), flags::switch("no-merge", "Replace everything but the id.")])
    },
    update,
);

pub(crate) const DELETE: Spec = leaf(
    [
        "acl policy delete",
        "Delete an ACL policy",
        "[options]",
        "Deletes a policy. Tokens and roles lose the permissions that it gave them.\n\n\
         $ {cmd} acl policy delete -name web",
    ],
    |command| flags::http_and_server(command).args(choice()),
    |context, matches| POLICY.delete(context, matches, MISSING),
);

pub(crate) const LIST: Spec = leaf(
    ["acl policy list", "Lists ACL policies", "[options]", "Lists all policies, without their rules."],
    |command| flags::http_and_server(command).args(shown()).arg(namespace()),
    list,
);

const MISSING: &str = "Must specify either the -id or -name parameters";

fn id() -> Arg {
    flags::text("id", "string", "ID of the policy, or a unique prefix of it.")
}

/// Returns the flags that select a policy.
fn choice() -> [Arg; 3] {
    [id(), flags::text("name", "string", "Name of the policy."), namespace()]
}

fn fields(name: &'static str) -> [Arg; 5] {
    [
        flags::text("name", "string", name),
        flags::text("description", "string", "What the policy is for."),
        flags::text("rules", "string", "The rules, @file, or - for standard input."),
        flags::list(
            "valid-datacenter",
            "value",
            "Datacenter where the policy counts; all if none is given. Repeatable.",
        ),
        namespace(),
    ]
}

/// Returns the fields of a policy for which there are flags.
fn written(context: &mut Context<'_>, matches: &ArgMatches) -> Result<Map<String, Value>, String> {
    let mut fields = Map::new();
    let mut add = |field: &str, value: Option<Value>| value.map(|value| fields.insert(field.to_owned(), value));
    add("Description", flags::value(matches, "description").map(Value::from));
    let datacenters = flags::values(matches, "valid-datacenter");
    add("Datacenters", (!datacenters.is_empty()).then(|| datacenters.into()));
    if let Some(rules) = flags::value(matches, "rules") {
        let rules = kv::data(context, rules).map_err(|error| format!("Error loading rules: {error}"))?;
        let rules = String::from_utf8(rules).map_err(|_| "Error loading rules: they are no UTF-8 text")?;
        add("Rules", Some(rules.into()));
    }
    Ok(fields)
}

fn create(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::needs(matches, "token-secret", "from-token")?;
    flags::wants_json(matches)?;
    let name = given(matches, "name").ok_or_else(|| Failure::Usage("Missing require '-name' flag".to_owned()))?;
    let client = Client::connect(context, matches)?;
    let mut policy = written(context, matches)?;
    policy.insert("Name".to_owned(), name.into());
    if let Some(source) = given(matches, "from-token") {
        let rules = match policy.contains_key("Rules") {
            true => Err("Cannot specify both -rules and -from-token".to_owned()),
            false => translate::token_rules(context, &client, source, flags::is_on(matches, "token-secret"))
                .and_then(|rules| acl::translate(&rules).map_err(|error| error.to_string())),
        };
        policy.insert("Rules".to_owned(), rules.map_err(|why| format!("Error loading rules: {why}"))?.into());
    }
    let policy = client
        .put_object(POLICY.one, &policy.into())
        .map_err(|error| format!("Failed to create new policy: {error}"))?;
    print(context, matches, &policy, |meta| show::policy(&policy, meta))
}

fn fetch(client: &Client, id: &str) -> Result<Value, String> {
    client.read(&POLICY.path(id), &[]).map_err(|error| format!("Error reading policy {id:?}: {error}"))
}

fn read(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    if given(matches, "id").is_some() {
        flags::warn_of_unused(context, matches, &["name"], "with -id");
    }
    let client = Client::connect(context, matches)?;
    let policy = fetch(&client, &POLICY.chosen(&client, matches, MISSING)?)?;
    print(context, matches, &policy, |meta| show::policy(&policy, meta))
}

fn update(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::wants_json(matches)?;
    let client = Client::connect(context, matches)?;
    let id = POLICY.chosen(&client, matches, MISSING)?;
    let mut changes = written(context, matches)?;
    if let Some(name) = given(matches, "name") {
        changes.insert("Name".to_owned(), name.into());
    }
    let mut policy = match flags::is_on(matches, "no-merge") {
        true => json!({ "ID": id }),
        false => fetch(&client, &id)?,
    };
    if let Some(fields) = policy.as_object_mut() {
        fields.extend(changes);
    }
    let policy = client
        .put_object(&POLICY.path(&id), &policy)
        .map_err(|error| format!("Error updating policy {id:?}: {error}"))?;
    print(context, matches, &policy, |meta| show::policy(&policy, meta))
}

fn list(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let client = Client::connect(context, matches)?;
    let all = client
        .list::<Value>(POLICY.all, &[])
        .map_err(|error| format!("Failed to retrieve the policy list: {error}"))?;
    print(context, matches, &all.clone().into(), |meta| all.iter().map(|one| show::policy_entry(one, meta)).collect())
}
