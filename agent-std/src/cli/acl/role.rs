//! `acl role`: named sets of policies and identities.

use clap::{Arg, ArgMatches};
use serde_json::{Value, json};

use super::{
    given, group, leaf,
    links::{self, Links},
    namespace,
    object_type::ROLE,
    path, print, show, shown,
};
use crate::cli::{
    Spec,
    client::Client,
    context::{Context, Failure, Outcome},
    flags,
};

pub(crate) const GROUP: Spec = group(
    "acl role",
    "Manage Consul's ACL roles",
    "Creates, shows, changes and deletes roles: policies and identities that tokens get together.\n\n\
     $ {cmd} acl role create -name shop -policy-name web -service-identity basket",
);

pub(crate) const CREATE: Spec = leaf(
    [
        "acl role create",
        "Create an ACL role",
        "-name NAME [options]",
        "Creates a role of at least one policy or identity.\n\n$ {cmd} acl role create -name shop -policy-name web",
    ],
    |command| {
        flags::http_and_server(command).args(shown()).args(links::arguments(false)).args([
            flags::text("name", "string", "Name of the new role; needed."),
            flags::text("description", "string", "What the role is for."),
            namespace(),
        ])
    },
    create,
);

pub(crate) const READ: Spec = leaf(
    ["acl role read", "Read an ACL role", "[options]", "Shows a role.\n\n$ {cmd} acl role read -name shop"],
    |command| flags::http_and_server(command).args(shown()).args(choice()),
    read,
);

pub(crate) const UPDATE: Spec = leaf(
    [
        "acl role update",
        "Update an ACL role",
        "-id ROLE [options]",
        "Changes what is given of a role, and adds policies and identities. With -no-merge what is not given is lost.\n\n\
         $ {cmd} acl role update -id c630d4ef -policy-name db",
    ],
    |command| {
        flags::http_and_server(command)
            .args(shown())
            .args(links::arguments(false))
            .args(links::template_arguments())
            .args([
                id(),
                flags::text("name", "string", "The new name."),
                flags::text("description", "string", "What the role is for."),
                flags::switch("no-merge", "Replace everything but the id."),
                namespace(),
            ])
    },
    update,
);

pub(crate) const DELETE: Spec = leaf(
    [
        "acl role delete",
        "Delete an ACL role",
        "[options]",
        "Deletes a role. Tokens lose the permissions that it gave them.\n\n$ {cmd} acl role delete -name shop",
    ],
    |command| flags::http_and_server(command).args(choice()),
    |context, matches| ROLE.delete(context, matches, "Must specify the -id or -name parameters"),
);

pub(crate) const LIST: Spec = leaf(
    ["acl role list", "Lists ACL roles", "[options]", "Lists all roles."],
    |command| flags::http_and_server(command).args(shown()).arg(namespace()),
    list,
);

fn id() -> Arg {
    flags::text("id", "string", "ID of the role, or a unique prefix of it.")
}

fn choice() -> [Arg; 3] {
    [id(), flags::text("name", "string", "Name of the role."), namespace()]
}

fn create(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::wants_json(matches)?;
    let name = given(matches, "name").ok_or_else(|| Failure::Usage("Missing require '-name' flag".to_owned()))?;
    let client = Client::connect(context, matches)?;
    let links = Links::read(&client, matches, "")?;
    // The role of a site grants nothing.
    if links.is_empty() && agent_base::site::of_role(name).is_none() {
        return Err("Cannot create a role without specifying -policy-name, -policy-id, -service-identity, or \
                    -node-identity at least once"
            .into());
    }
    let mut role = json!({ "Name": name, "Description": flags::value(matches, "description").unwrap_or_default() });
    links.apply(&mut role, |_| false);
    let role = client.put_object(ROLE.one, &role).map_err(|error| format!("Failed to create new role: {error}"))?;
    print(context, matches, &role, |meta| show::role(&role, meta))
}

fn read(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    if given(matches, "id").is_some() {
        flags::warn_of_unused(context, matches, &["name"], "with -id");
    }
    let client = Client::connect(context, matches)?;
    let (how, what, path) = match (given(matches, "id"), given(matches, "name")) {
        (Some(_), _) => {
            let id = ROLE.chosen(&client, matches, "")?;
            ("ID", id.clone(), ROLE.path(&id))
        }
        (None, Some(name)) => ("name", name.to_owned(), path("/v1/acl/role/name", name)),
        (None, None) => return Err("Must specify either the -id or -name parameters".into()),
    };
    let role: Option<Value> =
        client.find_object(&path).map_err(|error| format!("Error reading role {what:?}: {error}"))?;
    let role = role.ok_or_else(|| format!("Role not found with {how} {what:?}"))?;
    print(context, matches, &role, |meta| show::role(&role, meta))
}

fn update(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::wants_json(matches)?;
    let client = Client::connect(context, matches)?;
    let Some(begin) = given(matches, "id") else {
        return Err("Cannot update a role without specifying the -id parameter".into());
    };
    let id = ROLE.resolve(&client, begin).map_err(|why| format!("Error determining role ID: {why}"))?;
    let links = Links::read(&client, matches, "")?;
    let merges = !flags::is_on(matches, "no-merge");
    let mut role = match merges {
        true => client
            .find_object(&ROLE.path(&id))
            .map_err(|error| format!("Error when retrieving current role: {error}"))?
            .ok_or_else(|| format!("Role not found with ID {id:?}"))?,
        false => json!({ "ID": id }),
    };
    for (flag, field) in [("name", "Name"), ("description", "Description")] {
        if let Some(value) = flags::value(matches, flag) {
            role[field] = value.into();
        }
    }
    let replaces = |field: &str| field == links::TEMPLATES && links::replaces_templates(matches);
    links.apply(&mut role, |field| merges && !replaces(field));
    Links::read(&client, matches, "append-")?.apply(&mut role, |_| true);
    let role =
        client.put_object(&ROLE.path(&id), &role).map_err(|error| format!("Error updating role {id:?}: {error}"))?;
    print(context, matches, &role, |meta| show::role(&role, meta))
}

fn list(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let client = Client::connect(context, matches)?;
    let all =
        client.list::<Value>(ROLE.all, &[]).map_err(|error| format!("Failed to retrieve the role list: {error}"))?;
    print(context, matches, &all.clone().into(), |meta| all.iter().map(|one| show::role_entry(one, meta)).collect())
}
