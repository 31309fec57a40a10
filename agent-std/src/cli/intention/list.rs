//! `intention list`: lists all intentions. Consul has this command since 1.10.

use std::cmp::Reverse;

use clap::ArgMatches;
use serde_json::Value;

use super::{PATH, all};
use crate::cli::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Failure, Outcome, none},
    flags,
    table::{columns, row},
};

pub(crate) const SPEC: Spec = Spec {
    path: "intention list",
    synopsis: "List intentions.",
    usage: "[options]",
    about: "Lists the intentions that the token may see, the strongest first. If there are none, there is no table, and the \
            exit code is 2.\n\n$ {cmd} intention list",
    kind: CommandKind::Leaf { flags: |command| flags::http_and_server(command).arg(flags::format()), run },
    ours: false,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let client = Client::connect(context, matches)?;
    let failed = |error: ClientError| format!("Failed to retrieve the intentions list: {error}");
    if flags::wants_json(matches)? {
        let intentions: Option<Vec<Value>> = client.get(PATH, &[]).map_err(failed)?;
        return flags::print_json(context, &intentions.unwrap_or_default());
    }
    let mut intentions = all(&client).map_err(failed)?;
    if intentions.is_empty() {
        context.complain("There are no intentions.");
        return Err(Failure::Code(2));
    }
    intentions.sort_by_cached_key(|one| (Reverse(one.precedence), one.source(), one.destination()));
    let mut rows = vec![row(["ID", "Source", "Action", "Destination", "Precedence"])];
    for one in &intentions {
        rows.push(row([&one.id, &one.source(), &one.action, &one.destination(), &one.precedence.to_string()]));
    }
    context.say(&columns(&rows));
    Ok(())
}
