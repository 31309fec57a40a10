//! `acl check`: whether a token allows an action, and which rule decides that.

use agent_rpc::acl::Question;
use clap::ArgMatches;

use super::{format, given, object_type::TOKEN, print};
use crate::cli::{
    CommandKind, Spec,
    client::{Client, text},
    context::{Context, Failure, Outcome},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "acl check",
    synopsis: "Checks a token's permission, and shows the rule that decides",
    usage: "[options] RESOURCE ACCESS [NAME]",
    about: "Checks whether a token has a permission: your own token (-token), or another one (-id). RESOURCE is acl, \
            agent, event, intention, key, keyring, node, on_call, operator, query, service, session or snapshot; \
            ACCESS is read or write, for keys also list and write-prefix. The exit code is 2 if the permission is denied.\n\n\
            $ {cmd} acl check -id 4be56c77 key write app/config",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command)
                .args([format(), flags::text("id", "string", "Accessor ID of the token to check, or a prefix of it.")])
        },
        run,
    },
    ours: true,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let args = flags::values(matches, "args");
    let (resource, access, name) = match &args[..] {
        [resource, access] => (resource, access, ""),
        [resource, access, name] => (resource, access, name.as_str()),
        _ => {
            return Err(Failure::Usage(
                "Missing arguments: give RESOURCE and ACCESS, and for most resources a NAME.".to_owned(),
            ));
        }
    };
    Question::parse(resource, access, name).map_err(|error| error.to_string())?;
    let client = Client::connect(context, matches)?;
    let subject = match given(matches, "id") {
        Some(begin) => Some(TOKEN.resolve(&client, begin).map_err(|why| format!("Error determining token ID: {why}"))?),
        None => None,
    };
    let mut query = vec![("resource", resource.as_str()), ("access", access), ("segment", name)];
    query.extend(subject.as_deref().map(|id| ("token", id)));
    let answer =
        client.read("/v1/acl/check", &query).map_err(|error| format!("Error checking the permission: {error}"))?;
    let is_allowed = answer["Allow"] == true;
    print(context, matches, &answer, |_| {
        let verb = if is_allowed { "Allowed" } else { "Denied" };
        format!("{verb} by {}: {}", text(&answer, "Policy"), text(&answer, "Rule"))
    })?;
    if is_allowed { Ok(()) } else { Err(Failure::Code(2)) }
}
