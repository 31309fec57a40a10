//! `intention delete`: deletes one intention.

use clap::ArgMatches;

use super::{chosen, path_of};
use crate::cli::{
    CommandKind, Spec,
    context::{Context, Outcome},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "intention delete",
    synopsis: "Delete an intention.",
    usage: "[options] SRC DST | ID",
    about: "Deletes the intention with exactly these names, or with this ID. Then a weaker intention decides, or the \
            default.\n\n$ {cmd} intention delete web db",
    kind: CommandKind::Leaf { flags: flags::http_and_server, run },
    ours: false,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let (client, id) = chosen(context, matches)?;
    // Consul's text says "reading" here, too.
    client.delete(&path_of(&id), &[]).map_err(|error| format!("Error reading the intention: {error}"))?;
    context.say("Intention deleted.");
    Ok(())
}
