//! `acl auth-method`: manages auth methods, with which programs exchange other credentials for tokens.

use agent_base::{go_duration::parse_duration, go_json};
use clap::{Arg, ArgMatches};
use serde_json::{Value, json};

use super::{given, group, leaf, namespace, object_type::deleted, path, print, show, shown};
use crate::cli::{
    Spec,
    client::{Client, text},
    context::{Context, Failure, Outcome},
    flags, kv,
};

const ONE: &str = "/v1/acl/auth-method";

pub(crate) const GROUP: Spec = group(
    "acl auth-method",
    "Manage Consul's ACL auth methods",
    "Creates, shows, changes and deletes auth methods, by which programs exchange other credentials for tokens: see {cmd} login.\n\n\
     $ {cmd} acl auth-method create -name jobs -type jwt -config @jobs.json",
);

pub(crate) const CREATE: Spec = leaf(
    [
        "acl auth-method create",
        "Create an ACL auth method",
        "-name NAME -type TYPE [options]",
        "Creates an auth method. What a login gives is said by binding rules.\n\n\
         $ {cmd} acl auth-method create -name jobs -type jwt -max-token-ttl 1h -config @jobs.json",
    ],
    |command| {
        let kind = flags::text("type", "string", "Type of the method, e.g. jwt; needed.");
        flags::http_and_server(command).args(shown()).args(fields()).args([name(), kind])
    },
    create,
);

pub(crate) const READ: Spec = leaf(
    [
        "acl auth-method read",
        "Read an ACL auth method",
        "-name NAME [options]",
        "Shows an auth method with its configuration.\n\n$ {cmd} acl auth-method read -name jobs",
    ],
    |command| flags::http_and_server(command).args(shown()).args([name(), namespace()]),
    read,
);

pub(crate) const UPDATE: Spec = leaf(
    [
        "acl auth-method update",
        "Update an ACL auth method",
        "-name NAME [options]",
        "Changes what is given of an auth method; the rest stays. With -no-merge what is not given becomes empty.\n\n\
         $ {cmd} acl auth-method update -name jobs -max-token-ttl 10m",
    ],
    |command| {
        let all = flags::switch("no-merge", "Replace everything but name and type.");
        flags::http_and_server(command).args(shown()).args(fields()).args([name(), all])
    },
    update,
);

pub(crate) const DELETE: Spec = leaf(
    [
        "acl auth-method delete",
        "Delete an ACL auth method",
        "-name NAME [options]",
        "Deletes an auth method with its binding rules and all tokens that it made.\n\n\
         $ {cmd} acl auth-method delete -name jobs",
    ],
    |command| flags::http_and_server(command).args([name(), namespace()]),
    delete,
);

pub(crate) const LIST: Spec = leaf(
    [
        "acl auth-method list",
        "Lists ACL auth methods",
        "[options]",
        "Lists all auth methods, without their configuration.",
    ],
    |command| flags::http_and_server(command).args(shown()).arg(namespace()),
    list,
);

fn name() -> Arg {
    flags::text("name", "string", "Name of the auth method; needed.")
}

fn fields() -> [Arg; 9] {
    [
        flags::text("config", "string", "Configuration of its type as JSON, @file, or - for standard input."),
        flags::text("description", "string", "What the method is for."),
        flags::text("display-name", "string", "Name for people."),
        flags::text("kubernetes-ca-cert", "string", "Type kubernetes: CA certificate of the API server, or @file."),
        flags::text("kubernetes-host", "string", "Type kubernetes: address of the API server."),
        flags::text("kubernetes-service-account-jwt", "string", "Type kubernetes: token of a service account."),
        flags::text(
            "max-token-ttl",
            "duration",
            "How long the tokens of logins are valid. By default they never expire.",
        ),
        flags::text("token-locality", "string", "local or global: where the tokens of logins are known."),
        namespace(),
    ]
}

/// Sets the fields of `method` for which there are flags.
fn apply(context: &mut Context<'_>, matches: &ArgMatches, method: &mut Value) -> Result<(), String> {
    for (flag, field) in [
        ("description", "Description"),
        ("display-name", "DisplayName"),
        ("token-locality", "TokenLocality"),
        ("max-token-ttl", "MaxTokenTTL"),
    ] {
        if let Some(value) = flags::value(matches, flag) {
            if flag == "max-token-ttl" && parse_duration(value).is_err() {
                return Err(format!("invalid value {value:?} for flag -{flag}: parse error"));
            }
            method[field] = value.into();
        }
    }
    if let Some(config) = given(matches, "config") {
        let text = kv::data(context, config).map_err(|error| format!("Error loading configuration file: {error}"))?;
        method["Config"] = serde_json::from_slice(&text)
            .map_err(|error| format!("Error parsing JSON configuration file: {}", go_json::sentence(&text, &error)))?;
    }
    if method["Type"] != "kubernetes" {
        let names = ["kubernetes-host", "kubernetes-ca-cert", "kubernetes-service-account-jwt"];
        return flags::refuse(matches, &names, "is only for auth methods of the type kubernetes");
    }
    for (flag, field) in [
        ("kubernetes-host", "Host"),
        ("kubernetes-ca-cert", "CACert"),
        ("kubernetes-service-account-jwt", "ServiceAccountJWT"),
    ] {
        if let Some(value) = given(matches, flag) {
            let value = kv::data(context, value).map_err(|error| format!("Error loading -{flag}: {error}"))?;
            method["Config"][field] = String::from_utf8_lossy(&value).into();
        }
        if text(&method["Config"], field).is_empty() {
            return Err(format!("Missing required '-{flag}' flag"));
        }
    }
    Ok(())
}

fn create(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::wants_json(matches)?;
    let needed = |flag| given(matches, flag).ok_or_else(|| Failure::Usage(format!("Missing required '-{flag}' flag")));
    let mut method = json!({ "Type": needed("type")?, "Name": needed("name")? });
    apply(context, matches, &mut method)?;
    let client = Client::connect(context, matches)?;
    let method =
        client.put_object(ONE, &method).map_err(|error| format!("Failed to create new auth method: {error}"))?;
    print(context, matches, &method, |meta| show::auth_method(&method, meta))
}

fn read(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let name = given(matches, "name").ok_or("Must specify the -name parameter")?;
    let found = Client::connect(context, matches)?
        .find_object(&path(ONE, name))
        .map_err(|error| format!("Error reading auth method {name:?}: {error}"))?;
    let method = found.ok_or_else(|| format!("Auth method not found with name {name:?}"))?;
    print(context, matches, &method, |meta| show::auth_method(&method, meta))
}

fn update(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::wants_json(matches)?;
    let name = given(matches, "name").ok_or("Cannot update an auth method without specifying the -name parameter")?;
    let client = Client::connect(context, matches)?;
    let mut method = client
        .find_object(&path(ONE, name))
        .map_err(|error| format!("Error when retrieving current auth method: {error}"))?
        .ok_or_else(|| format!("Auth method not found with name {name:?}"))?;
    if flags::is_on(matches, "no-merge") {
        method = json!({ "Name": name, "Type": method["Type"] });
    }
    apply(context, matches, &mut method)?;
    let method = client
        .put_object(&path(ONE, name), &method)
        .map_err(|error| format!("Error updating auth method {name:?}: {error}"))?;
    print(context, matches, &method, |meta| show::auth_method(&method, meta))
}

fn delete(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    let name = given(matches, "name").ok_or("Must specify the -name parameter")?;
    Client::connect(context, matches)?
        .delete(&path(ONE, name), &[])
        .map_err(|error| format!("Error deleting auth method {name:?}: {error}"))?;
    deleted(context, "auth method", name);
    Ok(())
}

fn list(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let all = Client::connect(context, matches)?
        .list::<Value>("/v1/acl/auth-methods", &[])
        .map_err(|error| format!("Failed to retrieve the auth method list: {error}"))?;
    print(context, matches, &all.clone().into(), |meta| {
        all.iter().map(|one| show::auth_method_entry(one, meta)).collect()
    })
}
