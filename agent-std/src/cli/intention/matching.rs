//! `intention match`: lists the intentions that apply to one service.

use clap::ArgMatches;

use super::matching;
use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "intention match",
    synopsis: "Show intentions that match a source or destination.",
    usage: "[options] SRC|DST",
    about: "Lists the intentions for connections to a service, or from it. The first one that fits a connection decides.\n\n\
            $ {cmd} intention match db\n\n$ {cmd} intention match -source web",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).args([
                flags::switch("destination", "The service is the one that is called. This is the default."),
                flags::switch("source", "The service is the caller."),
            ])
        },
        run,
    },
    ours: false,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let [name] = &flags::values(matches, "args")[..] else {
        return Err("Error: command requires exactly one argument: src or dst".into());
    };
    let by = match (flags::is_on(matches, "source"), flags::is_on(matches, "destination")) {
        (true, true) => return Err("Error: only one of -source or -destination may be specified".into()),
        (true, false) => "source",
        (false, _) => "destination",
    };
    let client = Client::connect(context, matches)?;
    for intention in matching(&client, by, name).map_err(|error| format!("Error matching the connection: {error}"))? {
        context.say(&intention.to_string());
    }
    Ok(())
}
