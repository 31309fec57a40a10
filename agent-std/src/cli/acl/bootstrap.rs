//! `acl bootstrap` creates the first token, and `acl set-agent-token` gives an agent its own token.

use clap::ArgMatches;
use serde_json::json;

use super::{api::Api, format, leaf, print, show};
use crate::cli::{
    Spec,
    context::{Context, Outcome},
    flags,
};

pub(crate) const BOOTSTRAP: Spec = leaf(
    [
        "acl bootstrap",
        "Bootstrap Consul's ACL system",
        "[options]",
        "Creates the first token, which may do everything. That works once; afterwards other tokens are made with this one.",
    ],
    |command| flags::http_and_server(command).arg(format()),
    bootstrap,
);

pub(crate) const SET_AGENT_TOKEN: Spec = leaf(
    [
        "acl set-agent-token",
        "Assign tokens for the Consul Agent's usage",
        "[options] TYPE TOKEN",
        "Gives the agent a token of its own. TYPE is default (requests without a token), agent (the agent's own work), master \
         (for the agent's API when no server answers) or replication. Without acl.enable_token_persistence it is lost when the \
         agent ends.\n\n$ {cmd} acl set-agent-token default c4d0f8df-3aba-4ab6-a7a0-35b760dc29a1",
    ],
    flags::http_and_server,
    set_agent_token,
);

fn bootstrap(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::wants_json(matches)?;
    let token = Api::connect(context, matches)?
        .put("/v1/acl/bootstrap", &json!({}))
        .map_err(|error| format!("Failed ACL bootstrapping: {error}"))?;
    print(context, matches, &token, |meta| show::token(&token, false, meta))
}

fn set_agent_token(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let (kind, secret) = match &flags::values(matches, "args")[..] {
        [] => return Err("Error! Missing TYPE and TOKEN arguments".into()),
        [_] => return Err("Error! Missing TOKEN argument".into()),
        [kind, secret] => (kind.clone(), secret.clone()),
        more => return Err(format!("Error! Too many arguments: expected 2 got {}", more.len()).into()),
    };
    let path = match kind.as_str() {
        "default" | "agent" | "replication" => &kind,
        "master" => "agent_master",
        _ => return Err("Unknown token type".into()),
    };
    Api::connect(context, matches)?
        .set(&format!("/v1/agent/token/{path}"), &json!({ "Token": secret }))
        .map_err(|error| format!("Failed to set ACL token {kind:?}: {error}"))?;
    context.say(&format!("ACL token {kind:?} set successfully"));
    Ok(())
}
