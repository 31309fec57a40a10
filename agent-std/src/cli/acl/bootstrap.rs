//! `acl bootstrap` creates the first token, and `acl set-agent-token` gives an agent its own token.

use std::path::Path;

use agent_base::text::is_uuid;
use agent_config::load::encoding;
use clap::ArgMatches;
use serde_json::json;

use super::{format, leaf, print, show};
use crate::cli::{
    Spec,
    client::Client,
    context::{Context, Outcome},
    flags, input,
};

pub(crate) const BOOTSTRAP: Spec = leaf(
    [
        "acl bootstrap",
        "Bootstrap Consul's ACL system",
        "[options] [FILE]",
        "Creates the first token, which may do everything. That works once; afterwards other tokens are made with this one. \
         Its secret is random, or the UUID in FILE; - is standard input.",
    ],
    |command| flags::http_and_server(command).arg(format()),
    bootstrap,
);

pub(crate) const SET_AGENT_TOKEN: Spec = leaf(
    [
        "acl set-agent-token",
        "Assign tokens for the Consul Agent's usage",
        "[options] TYPE TOKEN",
        "Gives the agent a token of its own. TYPE is default (requests without a token), agent (the agent's own \
         work), master or recovery (for the agent's API when no server answers), replication or dns. Without \
         acl.enable_token_persistence it is lost when the agent exits.\n\n\
         $ {cmd} acl set-agent-token default c4d0f8df-3aba-4ab6-a7a0-35b760dc29a1",
    ],
    flags::http_and_server,
    set_agent_token,
);

fn bootstrap(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::wants_json(matches)?;
    let secret = match &flags::values(matches, "args")[..] {
        [] => None,
        [file] => Some(secret_in(context, file)?),
        _ => return Err("This command takes at most one argument, after all flags: a file with the secret".into()),
    };
    let body = secret.as_ref().map_or_else(|| json!({}), |secret| json!({ "BootstrapSecret": secret }));
    let token = Client::connect(context, matches)?
        .put_object("/v1/acl/bootstrap", &body)
        .map_err(|error| format!("Failed ACL bootstrapping: {error}"))?;
    print(context, matches, &token, |meta| show::token(&token, false, meta))?;
    if secret.is_some_and(|secret| token["SecretID"] != secret) {
        return Err("The agent is too old to take a secret, and has chosen another one. Keep the token above".into());
    }
    Ok(())
}

/// Reads a secret. Errors do not name the file, because a user may have given the secret in its place.
fn secret_in(context: &mut Context<'_>, file: &str) -> Result<String, String> {
    const NAME: &str = "the file with the secret";
    let bytes = match file {
        "-" => input::bounded(context.input, "standard input", 1024)?,
        _ => input::short(Path::new(file), NAME)?,
    };
    let text = encoding::decode(&bytes).unwrap_or_default();
    match text.trim() {
        secret if is_uuid(secret) => Ok(secret.to_owned()),
        _ => Err("The secret must be a UUID, with nothing else in its file".to_owned()),
    }
}

fn set_agent_token(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let (kind, secret) = match &flags::values(matches, "args")[..] {
        [] => return Err("Error! Missing TYPE and TOKEN arguments".into()),
        [_] => return Err("Error! Missing TOKEN argument".into()),
        [kind, secret] => (kind.clone(), secret.clone()),
        more => return Err(format!("Error! Too many arguments: expected 2 got {}", more.len()).into()),
    };
    let path = match kind.as_str() {
        "default" | "agent" | "replication" | "dns" | "config_file_service_registration" => &kind,
        "master" | "recovery" => "agent_master",
        _ => return Err("Unknown token type".into()),
    };
    Client::connect(context, matches)?
        .put(&format!("/v1/agent/token/{path}"), &[], json!({ "Token": secret }).to_string())
        .map_err(|error| format!("Failed to set ACL token {kind:?}: {error}"))?;
    context.say(&format!("ACL token {kind:?} set successfully"));
    Ok(())
}
