//! `force-leave`: marks a failed member as left.

use agent_base::url;
use clap::ArgMatches;

use super::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Failure, Outcome},
    flags,
};

pub(super) const SPEC: Spec = Spec {
    path: "force-leave",
    synopsis: "Forces a member of the cluster to enter the \"left\" state",
    usage: "[options] name",
    about: "Marks a failed member as left, so that the others stop trying to reconnect. A member that is still \
            running rejoins by itself. A failed node is also removed from the catalog, which may need node:write.",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http(command).args([
                flags::switch("prune", "Also erase it from the list of members."),
                flags::ours(flags::switch("wan", "Only in the WAN pool, where its name is NODE.DATACENTER.")),
            ])
        },
        run,
    },
    ours: false,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let [name] = &flags::values(matches, "args")[..] else {
        return Err(Failure::Usage("A single node name must be specified to force leave.".to_owned()));
    };
    let client = Client::connect(context, matches)?;
    let query: Vec<_> =
        ["prune", "wan"].into_iter().filter(|flag| flags::is_on(matches, flag)).map(|flag| (flag, "1")).collect();
    client
        .put(&format!("/v1/agent/force-leave/{}", url::escape_path(name)), &query, "")
        .map_err(|error| format!("Error force leaving: {error}"))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::cli::tests::consul;

    #[test]
    fn exactly_one_name() {
        for args in [&["force-leave"][..], &["force-leave", "a", "b"]] {
            let ran = consul(args);
            let start =
                "A single node name must be specified to force leave.\n\nUsage: consul force-leave [options] name\n";
            assert!(ran.code == 1 && ran.err.starts_with(start), "{ran:?}");
        }
    }
}
