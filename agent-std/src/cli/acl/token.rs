//! `acl token`: tokens, which give requests their rights.

use agent_base::go_duration::parse_duration;
use clap::{Arg, ArgMatches};
use serde_json::{Value, json};

use super::{
    format, given, group, leaf,
    links::{self, Links},
    namespace,
    object_type::TOKEN,
    print, show, shown,
};
use crate::cli::{
    Spec,
    client::{Client, text},
    context::{Context, Outcome},
    flags,
};

pub(crate) const GROUP: Spec = group(
    "acl token",
    "Manage Consul's ACL tokens",
    "Creates, shows, changes and deletes tokens. They are named by their accessor id; the secret id is what requests carry.\n\n\
     $ {cmd} acl token create -description \"web servers\" -policy-name web",
);

pub(crate) const CREATE: Spec = leaf(
    [
        "acl token create",
        "Create an ACL token",
        "[options]",
        "Creates a token with at least one policy, role or identity.\n\n\
         $ {cmd} acl token create -policy-name web -node-identity board-7:dc1",
    ],
    |command| {
        flags::http_and_server(command).args(shown()).args(links::arguments(true)).args([
            flags::text("accessor", "string", "Accessor id, a UUID; a random one by default."),
            flags::text("description", "string", "What the token is for."),
            flags::text(
                "expires-ttl",
                "duration",
                "How long the token is valid, e.g. 24h. By default it never expires.",
            ),
            flags::switch("local", "Known in this datacenter only."),
            flags::text("secret", "string", "Secret id, a UUID; a random one by default."),
            namespace(),
        ])
    },
    create,
);

pub(crate) const CLONE: Spec = leaf(
    [
        "acl token clone",
        "Clone an ACL token",
        "-id TOKEN [options]",
        "Creates a token with the permissions of another one.\n\n\
         $ {cmd} acl token clone -id 4be56c77 -description \"second server\"",
    ],
    |command| {
        flags::http_and_server(command).args([
            id(),
            accessor_id(),
            format(),
            flags::text("description", "string", "What the new token is for; that of the other one by default."),
            namespace(),
        ])
    },
    clone,
);

pub(crate) const READ: Spec = leaf(
    [
        "acl token read",
        "Read an ACL token",
        "[options]",
        "Shows a token with its secret, if your own token may see that.\n\n$ {cmd} acl token read -id 4be56c77",
    ],
    |command| {
        let own = flags::switch("self", "The token of this request, instead of -id.");
        let expanded =
            flags::ours(flags::switch("expanded", "Show the rules of its policies, roles and identities, too."));
        flags::http_and_server(command).args(shown()).args([id(), accessor_id(), own, expanded, namespace()])
    },
    read,
);

pub(crate) const UPDATE: Spec = leaf(
    [
        "acl token update",
        "Update an ACL token",
        "-id TOKEN [options]",
        "Changes a token. Its policies, roles and identities are replaced by the given ones, or joined with them where a \
         -merge flag says so. With -accessor-id, an -append flag or a templated policy, the kinds that no flag names stay \
         as they are. Only their own flags change templated policies.\n\n$ {cmd} acl token update -id 4be56c77 -merge-policies -policy-name db",
    ],
    |command| {
        let merges = MERGES.map(|(flag, _, help)| flags::switch(flag, help));
        let changes = links::arguments(true).chain(links::append_arguments()).chain(links::template_arguments());
        flags::http_and_server(command).args(shown()).args(changes).args(merges).args([
            id(),
            accessor_id(),
            flags::text("description", "string", "What the token is for."),
            flags::switch("upgrade-legacy", "Drop the rules of a legacy token: it has the given policies instead."),
            namespace(),
        ])
    },
    update,
);

pub(crate) const DELETE: Spec = leaf(
    [
        "acl token delete",
        "Delete an ACL token",
        "-id TOKEN [options]",
        "Deletes a token: from now on requests with it are refused.\n\n$ {cmd} acl token delete -id 4be56c77",
    ],
    |command| flags::http_and_server(command).args([id(), accessor_id(), namespace()]),
    |context, matches| TOKEN.delete(context, matches, MISSING),
);

pub(crate) const LIST: Spec = leaf(
    ["acl token list", "List ACL tokens", "[options]", "Lists all tokens, without their secrets."],
    |command| flags::http_and_server(command).args(shown()).arg(namespace()),
    list,
);

const MISSING: &str = "Must specify the -id parameter";

/// Flags of `update`, the fields whose values they preserve, and their help texts.
const MERGES: [(&str, &str, &str); 4] = [
    ("merge-policies", "Policies", "Keep the policies that the token has."),
    ("merge-roles", "Roles", "Keep the roles that the token has."),
    ("merge-service-identities", "ServiceIdentities", "Keep the service identities that the token has."),
    ("merge-node-identities", "NodeIdentities", "Keep the node identities that the token has."),
];

fn id() -> Arg {
    flags::text("id", "string", {
        "Accessor ID of the token, or a unique prefix of it. anonymous is the token for requests without one."
    })
}

fn accessor_id() -> Arg {
    flags::ours(flags::text("accessor-id", "string", "The name of -id in Consul since 1.15."))
}

fn create(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::wants_json(matches)?;
    let mut token = json!({
        "Description": flags::value(matches, "description").unwrap_or_default(),
        "Local": flags::is_on(matches, "local"),
    });
    for (flag, field) in [("accessor", "AccessorID"), ("secret", "SecretID"), ("expires-ttl", "ExpirationTTL")] {
        if let Some(value) = given(matches, flag) {
            if flag == "expires-ttl" && parse_duration(value).is_err() {
                return Err(format!("invalid value {value:?} for flag -{flag}: parse error").into());
            }
            token[field] = value.into();
        }
    }
    let client = Client::connect(context, matches)?;
    let links = Links::read(&client, matches, "")?;
    if links.is_empty() {
        return Err("Cannot create a token without specifying -policy-name, -policy-id, -role-name, -role-id, \
                    -service-identity, or -node-identity at least once"
            .into());
    }
    links.apply(&mut token, |_| false);
    let token = client.put_object(TOKEN.one, &token).map_err(|error| format!("Failed to create new token: {error}"))?;
    print(context, matches, &token, |meta| show::token(&token, false, meta))
}

fn clone(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::wants_json(matches)?;
    let client = Client::connect(context, matches)?;
    let id = TOKEN.chosen(&client, matches, "Cannot clone a token without specifying the -id parameter")?;
    let body = json!({ "Description": flags::value(matches, "description").unwrap_or_default() });
    let token = client
        .put_object(&format!("{}/clone", TOKEN.path(&id)), &body)
        .map_err(|error| format!("Error cloning token: {error}"))?;
    print(context, matches, &token, |meta| show::token(&token, false, meta))
}

fn read(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    flags::excludes(matches, "self", &["id", "accessor-id"])?;
    let query = flags::is_on(matches, "expanded").then_some(("expanded", "true"));
    let client = Client::connect(context, matches)?;
    let token: Value = if flags::is_on(matches, "self") {
        client.read("/v1/acl/token/self", query.as_slice()).map_err(|error| format!("Error reading token: {error}"))?
    } else {
        let id = TOKEN.chosen(&client, matches, MISSING)?;
        client
            .read(&TOKEN.path(&id), query.as_slice())
            .map_err(|error| format!("Error reading token {id:?}: {error}"))?
    };
    if query.is_some() && token["ExpandedPolicies"].is_null() {
        return Err("The agent is too old for -expanded".into());
    }
    print(context, matches, &token, |meta| show::token(&token, false, meta) + &show::expansion(&token))
}

fn update(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::wants_json(matches)?;
    let client = Client::connect(context, matches)?;
    let id = TOKEN.chosen(&client, matches, "Cannot update a token without specifying the -id parameter")?;
    let mut token =
        client.read(&TOKEN.path(&id), &[]).map_err(|error| format!("Error when retrieving current token: {error}"))?;
    if flags::is_on(matches, "upgrade-legacy") {
        if text(&token, "Rules").is_empty() {
            return Err("Can't use -upgrade-legacy on a non-legacy token".into());
        }
        token["Rules"] = "".into();
    }
    if let Some(description) = flags::value(matches, "description") {
        token["Description"] = description.into();
    }
    let (links, appended) = (Links::read(&client, matches, "")?, Links::read(&client, matches, "append-")?);
    // Consul 1.8.7 removes the kinds of links that no flag names, and versions with these flags keep them.
    let replaces_templates = links::replaces_templates(matches) || !links.lacks(links::TEMPLATES);
    let is_newer = flags::is_given(matches, "accessor-id") || !appended.is_empty() || replaces_templates;
    let merges = |field: &str| MERGES.iter().any(|(flag, merged, _)| *merged == field && flags::is_on(matches, flag));
    if let Some(field) = appended.fields().find(|field| !links.lacks(field) && !merges(field)) {
        return Err(
            format!("Cannot both replace and append {field}: use only the -append flags, or none of them").into()
        );
    }
    let before = token.clone();
    links.apply(&mut token, |field| match field {
        links::TEMPLATES => !replaces_templates,
        _ => merges(field) || links.lacks(field) && is_newer,
    });
    appended.apply(&mut token, |_| true);
    let removed = links::removed_kinds(&before, &token);
    let token =
        client.put_object(&TOKEN.path(&id), &token).map_err(|error| format!("Failed to update token {id}: {error}"))?;
    for links in removed {
        context.complain(&format!(
            "Warning: removed the token's {links}. With -accessor-id instead of -id, they would stay."
        ));
    }
    if !is_newer && token[links::TEMPLATES].as_array().is_some_and(|kept| !kept.is_empty()) {
        context.complain("Warning: the token keeps its templated policies. -replace-templated-policy='' removes them.");
    }
    print(context, matches, &token, |meta| show::token(&token, false, meta))
}

fn list(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let client = Client::connect(context, matches)?;
    let all =
        client.list::<Value>(TOKEN.all, &[]).map_err(|error| format!("Failed to retrieve the token list: {error}"))?;
    print(context, matches, &all.clone().into(), |meta| {
        all.iter().map(|one| show::token(one, true, meta)).collect::<Vec<_>>().join("\n")
    })
}
