//! `device admit`: gives existing tokens the role that makes them keys of the encrypted channel.

use agent_core::wire::channel::ROLE;
use clap::ArgMatches;
use serde_json::{Value, json};

use super::board_acls::{self, has_role, links, token_path};
use crate::cli::{
    CommandKind, Spec,
    client::{Client, text},
    context::{Context, Failure, Outcome},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device admit",
    synopsis: "Lets the existing token of a board open the encrypted channel",
    usage: "[options] ACCESSOR_ID...",
    about: "Adds the role lictor-board to tokens, and creates the role if it is missing. The tokens keep everything \
            else. A board with such a token uses the encrypted channel without new settings, if its firmware has the \
            channel.\n\n\
            `{cmd} acl token list` shows the accessor IDs. A unique prefix is enough.\n\n\
            $ {cmd} device admit 4be56c77",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http(command).arg(flags::text("cluster", "directory", {
                "Use the management token in this directory from `cluster create`."
            }))
        },
        run,
    },
    ours: true,
};

/// The accessor ID of the token for requests without a token.
const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let args = flags::values(matches, "args");
    if args.is_empty() {
        return Err(Failure::Usage("Missing ACCESSOR_ID argument".to_owned()));
    }
    let client = Client::for_cluster(context, matches)?;
    let acls = board_acls::read(&client)?;
    let found =
        (1..).zip(&args).map(|(number, id)| find(&acls.tokens, id).map_err(|why| format!("Argument {number} {why}")));
    let accessors = found.collect::<Result<Vec<_>, _>>()?;
    let role = board_acls::roles_for(&client, &mut board_acls::roles(&client)?, None)?.remove(0);
    for accessor in accessors {
        let failed = |error| format!("Error updating the token {accessor}: {error}");
        let mut token = client.read(&token_path(accessor), &[]).map_err(failed)?;
        if !has_role(&token) {
            token["Roles"] = links(&token, "Roles").cloned().chain([json!({ "ID": role })]).collect();
            client.put_object(&token_path(accessor), &token).map_err(failed)?;
        }
        context.say(&format!("Token {accessor} ({}) has the role {ROLE}", text(&token, "Description")));
    }
    Ok(())
}

/// Returns the accessor ID that starts with `prefix`. The error does not repeat it, because it may be a secret.
fn find<'a>(tokens: &'a [Value], prefix: &str) -> Result<&'a str, &'static str> {
    let prefix = prefix.trim().to_ascii_lowercase();
    let ids = tokens.iter().map(|token| text(token, "AccessorID"));
    let mut found = ids.filter(|id| !prefix.is_empty() && id.to_ascii_lowercase().starts_with(&prefix));
    match (found.next(), found.next()) {
        (Some(ANONYMOUS), None) => Err("is the anonymous token, which cannot be a key of the channel"),
        (Some(id), None) => Ok(id),
        (Some(_), Some(_)) => Err("matches several tokens: give more of the accessor ID"),
        (None, _) => Err("is not the AccessorID of a token. `acl token list` shows them; do not pass the SecretID"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_selects_one_token() {
        let tokens = ["4be5-1", "4be6-2", ANONYMOUS].map(|id| json!({ "AccessorID": id }));
        assert_eq!(find(&tokens, "4BE5"), Ok("4be5-1"));
        for (prefix, why) in [("4be", "several"), ("", "not the AccessorID"), ("9", "SecretID"), ("000", "anonymous")] {
            assert!(find(&tokens, prefix).unwrap_err().contains(why), "{prefix}");
        }
    }
}
