//! `operator raft recover`: allows a server to continue alone after the others are permanently lost.

use std::{fs, path::Path, sync::Arc};

use agent_store::{
    raft::{Directory, Disk, ReadOnly, RecoveredData, Server, Servers, Suffrage, Survivor, peers},
    state::{Machine, Store},
};
use clap::ArgMatches;

use crate::cli::{
    CommandKind, Spec,
    context::{Context, Failure, Outcome, none},
    flags,
    table::{columns, row},
};

pub(crate) const SPEC: Spec = Spec {
    path: "operator raft recover",
    synopsis: "Recovers a cluster that has permanently lost its quorum",
    usage: "[options] -data-dir=DIR",
    about: "Gives a stopped server a new Raft configuration, without the servers that are permanently lost. It works \
            on the server's data_dir, and contacts no agent. First run it with -dry-run on every remaining server, \
            and choose the one whose last entry has the highest term and index.\n\n\
            Data that only the lost servers had is lost. Afterwards, start all other servers without the directory \
            raft in their data_dir.\n\n\
            $ {cmd} operator raft recover -dry-run -data-dir=/var/lib/{cmd}",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::text("data-dir", "value", "The stopped server's data_dir."),
                flags::switch("dry-run", "Show what would be kept and lost, and change nothing."),
                flags::text(
                    "node-id",
                    "value",
                    "Its node ID, if that is set in its configuration. By default it is read from the data_dir.",
                ),
                flags::text(
                    "peers",
                    "FILE",
                    "The servers of the new cluster, as in peers.json. By default this server alone.",
                ),
            ])
        },
        run: if cfg!(feature = "server") { run } else { refuse },
    },
    ours: true,
};

/// The client for small machines leaves out all that reads servers' data.
fn refuse(_: &mut Context<'_>, _: &ArgMatches) -> Outcome {
    Err("this program is only a client, for small machines. Use the usual one on the server".into())
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let data_dir = flags::value(matches, "data-dir").ok_or("Missing -data-dir: the data_dir of a stopped server")?;
    let data_dir = Path::new(data_dir);
    let id = match flags::value(matches, "node-id") {
        Some(id) => id.to_ascii_lowercase(),
        None => read(&data_dir.join("node-id"))?.trim().to_ascii_lowercase(),
    };
    let folder = data_dir.join("raft");
    if !folder.is_dir() {
        return Err(format!("{}: there is no server's data here", folder.display()).into());
    }
    let directory = Directory::open(&folder).map_err(|error| match error.kind() {
        std::io::ErrorKind::WouldBlock => error.to_string(),
        _ => format!("{}: {error}", folder.display()),
    })?;
    let dry = flags::is_on(matches, "dry-run");
    let disk: Arc<dyn Disk> = if dry { Arc::new(ReadOnly(directory)) } else { Arc::new(directory) };
    let store = Arc::new(Store::default());
    let survivor = Survivor::open(&id, disk, Machine::new(Arc::clone(&store))).map_err(|error| error.to_string())?;
    let known = &survivor.found().servers;
    let own = known.by_id(&id).cloned().ok_or_else(|| {
        format!("the cluster that this server knows does not have it ({id}); it was removed, or never added")
    })?;
    let after = match flags::value(matches, "peers") {
        None => Servers::new([Server { suffrage: Suffrage::Voter, ..own }]),
        Some(path) => peers::parse(&read(Path::new(path))?, known, &own).map_err(|error| format!("{path}: {error}"))?,
    };
    context.say(&report(survivor.found(), &after, &counts(&store)));
    if dry {
        context.say("\nNothing was changed. The same command without -dry-run does it.");
    } else {
        survivor.recover(&after).map_err(|error| error.to_string())?;
        context.say("\nDone: start the server. Start the others without `raft` in their data_dir.");
    }
    Ok(())
}

fn read(path: &Path) -> Result<String, Failure> {
    fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()).into())
}

fn counts(store: &Store) -> String {
    let state = store.state();
    let (nodes, keys, sessions) = (state.nodes().count(), state.kv_tree("").1.len(), state.sessions().count());
    format!("{nodes} nodes, {keys} keys, {sessions} sessions")
}

fn report(found: &RecoveredData, after: &Servers, counts: &str) -> String {
    let (index, term) = found.last;
    let in_doubt = index - found.known_decided.min(index);
    let voters = |servers: &Servers| {
        let voters = servers.iter().filter(|server| server.suffrage == Suffrage::Voter);
        voters.map(|server| format!("{} ({})", server.name, server.address)).collect::<Vec<_>>().join(", ")
    };
    columns(&[
        row(["Last entry", &format!("index {index}, term {term}; highest term seen {}", found.term)]),
        row(["Snapshot", &format!("index {}, term {}", found.snapshot.0, found.snapshot.1)]),
        row(["Kept", &format!("everything up to index {index}: {counts}")]),
        row([
            "In doubt",
            &format!("{in_doubt} entries after index {}: kept, though perhaps never acknowledged", found.known_decided),
        ]),
        row(["Lost", &format!("what the lost servers acknowledged after index {index}, if anything")]),
        row(["Voters before", &voters(&found.servers)]),
        row(["Voters after", &voters(after)]),
    ])
}

#[cfg(test)]
mod tests {
    use crate::cli::tests::consul;

    #[test]
    fn directories_without_a_servers_data_are_refused() {
        let run = |args: &[&str]| consul(&[&["operator", "raft", "recover"], args].concat());
        assert!(run(&[]).err.contains("Missing -data-dir"));
        let folder = tempfile::tempdir().unwrap();
        let flag = format!("-data-dir={}", folder.path().display());
        assert!(run(&[&flag]).err.contains("node-id: No such file"));
        std::fs::write(folder.path().join("node-id"), "00000000-0000-4000-8000-000000000001").unwrap();
        let ran = run(&[&flag]);
        assert!(ran.code == 1 && ran.err.contains("there is no server's data here"), "{}", ran.err);
        std::fs::create_dir(folder.path().join("raft")).unwrap();
        let ran = run(&[&flag, "-dry-run"]);
        assert!(ran.code == 1 && ran.err.contains("never belonged to a cluster"), "{}", ran.err);
    }
}
