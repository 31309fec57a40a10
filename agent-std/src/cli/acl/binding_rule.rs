//! `acl binding-rule`: rules that give roles and identities to tokens created by a login.

use clap::{Arg, ArgMatches};
use serde_json::{Value, json};

use super::{given, group, leaf, links, namespace, object_type::RULE, print, show, shown};
use crate::cli::{
    Spec,
    client::Client,
    context::{Context, Failure, Outcome},
    flags,
};

pub(crate) const GROUP: Spec = group(
    "acl binding-rule",
    "Manage Consul's ACL binding rules",
    "Creates, shows, changes and deletes binding rules: what the tokens of logins by an auth method get.\n\n\
     $ {cmd} acl binding-rule create -method jobs -bind-type role -bind-name runner -selector 'value.team==build'",
);

pub(crate) const CREATE: Spec = leaf(
    [
        "acl binding-rule create",
        "Create an ACL binding rule",
        "-method METHOD -bind-name NAME [options]",
        "Creates a binding rule.\n\n\
         $ {cmd} acl binding-rule create -method jobs -bind-type service -bind-name 'job-${value.name}'",
    ],
    |command| {
        let method = flags::text("method", "string", "Name of the auth method whose logins it is for; needed.");
        flags::http_and_server(command).args(shown()).args(fields()).arg(method)
    },
    create,
);

pub(crate) const READ: Spec = leaf(
    [
        "acl binding-rule read",
        "Read an ACL binding rule",
        "-id ID [options]",
        "Shows a binding rule.\n\n$ {cmd} acl binding-rule read -id 43cb72df",
    ],
    |command| flags::http_and_server(command).args(shown()).args([id(), namespace()]),
    read,
);

pub(crate) const UPDATE: Spec = leaf(
    [
        "acl binding-rule update",
        "Update an ACL binding rule",
        "-id ID [options]",
        "Changes what is given of a binding rule; the rest stays. With -no-merge what is not given becomes empty.\n\n\
         $ {cmd} acl binding-rule update -id 43cb72df -bind-name builder",
    ],
    |command| {
        let all = flags::switch("no-merge", "Replace everything but id and method.");
        flags::http_and_server(command).args(shown()).args(fields()).args([id(), all])
    },
    update,
);

pub(crate) const DELETE: Spec = leaf(
    [
        "acl binding-rule delete",
        "Delete an ACL binding rule",
        "-id ID [options]",
        "Deletes a binding rule. Tokens that were made by it stay as they are.\n\n\
         $ {cmd} acl binding-rule delete -id 43cb72df",
    ],
    |command| flags::http_and_server(command).args([id(), namespace()]),
    |context, matches| RULE.delete(context, matches, "Must specify the -id parameter"),
);

pub(crate) const LIST: Spec = leaf(
    [
        "acl binding-rule list",
        "Lists ACL binding rules",
        "[options]",
        "Lists all binding rules, or those of one auth method.",
    ],
    |command| {
        let method = flags::text("method", "string", "Only those of the auth method with this name.");
        flags::http_and_server(command).args(shown()).args([method, namespace()])
    },
    list,
);

fn id() -> Arg {
    flags::text("id", "string", "ID of the binding rule, or a unique prefix of it.")
}

fn fields() -> [Arg; 6] {
    [
        flags::text("bind-name", "string", "Name of what a login gives; ${…} stands for what the method has verified."),
        flags::text(
            "bind-type",
            "string",
            "What a login gives: service (default), node, role, policy or templated-policy.",
        ),
        flags::ours(flags::list(
            "bind-vars",
            "value",
            "The variable of a templated policy, name=VALUE; ${…} works there, too.",
        )),
        flags::text("description", "string", "What the rule is for."),
        flags::text("selector", "string", "Expression over what the method has verified; everybody by default."),
        namespace(),
    ]
}

/// Sets the fields of `rule` for which there are flags.
fn apply(matches: &ArgMatches, rule: &mut Value) -> Result<(), String> {
    if let Some(variables) = links::variables(&flags::values(matches, "bind-vars"), "bind-vars", '=')? {
        rule["BindVars"] = variables;
    }
    for (flag, field) in
        [("bind-name", "BindName"), ("bind-type", "BindType"), ("description", "Description"), ("selector", "Selector")]
    {
        if let Some(value) = flags::value(matches, flag) {
            rule[field] = value.into();
        }
    }
    Ok(())
}

fn needed<'a>(matches: &'a ArgMatches, flag: &str) -> Result<&'a str, Failure> {
    given(matches, flag).ok_or_else(|| Failure::Usage(format!("Missing required '-{flag}' flag")))
}

fn create(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::wants_json(matches)?;
    let mut rule = json!({ "AuthMethod": needed(matches, "method")?, "BindType": "service" });
    needed(matches, "bind-name")?;
    apply(matches, &mut rule)?;
    let rule = Client::connect(context, matches)?
        .put_object(RULE.one, &rule)
        .map_err(|error| format!("Failed to create new binding rule: {error}"))?;
    print(context, matches, &rule, |meta| show::rule(&rule, false, meta))
}

fn find(client: &Client, id: &str, doing: &str) -> Result<Value, String> {
    let found = client.find_object(&RULE.path(id)).map_err(|error| format!("{doing}: {error}"))?;
    found.ok_or_else(|| format!("Binding rule not found with ID {id:?}"))
}

fn read(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let client = Client::connect(context, matches)?;
    let id = RULE.chosen(&client, matches, "Must specify the -id parameter.")?;
    let rule = find(&client, &id, &format!("Error reading binding rule {id:?}"))?;
    print(context, matches, &rule, |meta| show::rule(&rule, false, meta))
}

fn update(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::wants_json(matches)?;
    let client = Client::connect(context, matches)?;
    let id = RULE.chosen(&client, matches, "Cannot update a binding rule without specifying the -id parameter")?;
    let mut rule = find(&client, &id, "Error when retrieving current binding rule")?;
    if flags::is_on(matches, "no-merge") {
        needed(matches, "bind-name")?;
        rule = json!({ "ID": id, "AuthMethod": rule["AuthMethod"], "BindType": "service" });
    }
    apply(matches, &mut rule)?;
    let rule = client
        .put_object(&RULE.path(&id), &rule)
        .map_err(|error| format!("Error updating binding rule {id:?}: {error}"))?;
    print(context, matches, &rule, |meta| show::rule(&rule, false, meta))
}

fn list(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let method = given(matches, "method").map(|method| ("authmethod", method));
    let all = Client::connect(context, matches)?
        .list::<Value>(RULE.all, method.as_slice())
        .map_err(|error| format!("Failed to retrieve the binding rule list: {error}"))?;
    print(context, matches, &all.clone().into(), |meta| all.iter().map(|one| show::rule(one, true, meta)).collect())
}
