//! `login` and `logout`: exchange other credentials for a token, and delete it when it is no longer needed.

use std::path::Path;

use agent_base::{text::io_error_text, whole_file};
use clap::ArgMatches;
use hyper::Method;
use serde_json::{Map, Value, json};

use super::{given, leaf, namespace};
use crate::cli::{
    Spec,
    client::{Client, text},
    context::{Context, Outcome},
    flags, input,
};

pub(crate) const LOGIN: Spec = leaf(
    [
        "login",
        "Login to Consul using an auth method",
        "[options]",
        "Exchanges the credentials of another system for a token, by an auth method. {cmd} logout revokes it.\n\n\
         $ {cmd} login -method jobs -bearer-token-file job.jwt -token-sink-file job.token",
    ],
    |command| {
        flags::http_and_server(command).args([
            flags::text("bearer-token-file", "string", "File with the credentials, e.g. a JWT; needed."),
            flags::list("meta", "value", "Noted in the token's description, key=value. May be given several times."),
            flags::text("method", "string", "Name of the auth method; needed."),
            flags::text("token-sink-file", "string", "The secret of the new token goes into this file; needed."),
            flags::text("type", "string", "Type of the auth method. The agent knows it."),
            namespace(),
        ])
    },
    login,
);

pub(crate) const LOGOUT: Spec = leaf(
    [
        "logout",
        "Destroy a Consul token created with login",
        "[options]",
        "Revokes the token of a login.\n\n$ {cmd} logout -token-file job.token",
    ],
    flags::http_and_server,
    logout,
);

fn login(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    let needed = |flag| given(matches, flag).ok_or_else(|| format!("Missing required '-{flag}' flag"));
    let (method, sink, file) = (needed("method")?, needed("token-sink-file")?, needed("bearer-token-file")?);
    if given(matches, "type") == Some("oidc") {
        return Err("Logins of the type oidc exist in Consul Enterprise only".into());
    }
    let bearer = input::credentials(Path::new(file), file)?;
    if bearer.trim().is_empty() {
        return Err(format!("No bearer token found in {file}").into());
    }
    let mut meta = Map::new();
    for pair in flags::values(matches, "meta") {
        let (key, value) = pair.split_once('=').ok_or_else(|| format!("Invalid -meta {pair:?}: write key=value"))?;
        meta.insert(key.to_owned(), value.into());
    }
    let client = Client::connect(context, matches)?;
    let failed = |error: &dyn std::fmt::Display| format!("Error logging in: {error}");
    let body = json!({ "AuthMethod": method, "BearerToken": bearer.trim(), "Meta": meta });
    let answer = client.ask(Method::POST, "/v1/acl/login", &[], body.to_string()).map_err(|error| failed(&error))?;
    let token: Value = serde_json::from_slice(&answer).map_err(|error| failed(&error))?;
    let secret = text(&token, "SecretID");
    write(Path::new(sink), secret).map_err(|error| {
        // Without the file, the token cannot be used, but it may never expire.
        let is_gone = client.ask_as(secret, Method::POST, "/v1/acl/logout").is_ok();
        let rest = if is_gone { "the new token was ended again" } else { "the new token lives on" };
        format!("Error writing the token to {sink}: {}; {rest}", io_error_text(&error)).into()
    })
}

/// Writes the file, and creates the directories above it, as Consul does.
fn write(sink: &Path, secret: &str) -> std::io::Result<()> {
    if let Some(folder) = sink.parent() {
        std::fs::create_dir_all(folder)?;
    }
    whole_file::write(sink, secret.as_bytes())
}

fn logout(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    let client = Client::connect(context, matches)?;
    client
        .ask(Method::POST, "/v1/acl/logout", &[], "null")
        .map_err(|error| format!("Error destroying token: {error}"))?;
    Ok(())
}
