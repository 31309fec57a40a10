//! `backup`: takes a complete backup of the server of `setup`, and writes it to one file.
//!
//! The content is that of the timer's backups. The command leaves their directory alone, so it also works while the server's
//! disk is full.

pub(super) mod archive;
mod contents;
mod destination;
mod stored;

use std::time::SystemTime;

use agent_health::{ExpectedServers, Finding};
use clap::ArgMatches;

use self::destination::Destination;
pub(super) use self::stored::{Backup, Need};
use super::{
    CommandKind, Spec,
    context::{Context, Outcome, single},
    flags, missing_servers,
    own_server::{
        home::Home,
        saved_files::SavedFiles,
        server::{NAME, Server},
    },
    setup,
    snapshot::backup::{download, next_name},
};

pub(super) const SPEC: Spec = Spec {
    path: "backup",
    synopsis: "Takes a complete backup now, and writes it to one file",
    usage: "FILE",
    about: "Saves the cluster from `{cmd} setup`: its data, boards, config files, keys and certificates. Copy FILE to another \
            machine. `{cmd} setup -restore=FILE` brings the server back from it.\n\n\
            FILE gives full control of the cluster, and is not encrypted, so only you can read it. It only replaces an \
            earlier backup of this cluster. With \"-\", the backup goes to standard output. If it lacks a file, the exit \
            code is 1.\n\n\
            $ sudo {cmd} backup lictor-backup.tar",
    kind: CommandKind::Leaf { flags: |command| command, run },
    ours: true,
};

/// Returns a sentence that says how to take a backup of the cluster that a command has used.
pub(super) fn advice(context: &Context<'_>, matches: &ArgMatches) -> String {
    match Server::in_use(context, matches) {
        Ok(Some(server)) => format!("`{} backup FILE` takes a new one.", server.command(context)),
        _ => "`lictor backup FILE` on server-1 takes a new one, or `lictor snapshot save FILE` if the cluster is not from \
              `lictor setup`."
            .to_owned(),
    }
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let file = single(&flags::values(matches, "args"), "Missing FILE argument, such as lictor-backup.tar")?;
    let server = running_server(context, &file)?;
    let destination = Destination::choose(context, &server, &file)?;
    let backup = take(context, &server)?;
    destination.write(context, &backup)?;

    let (command, mut contents) = (server.command(context), backup.describe());
    if backup.files.as_ref().map(contents::count_receivers) == Some(0) {
        contents += &format!("\nWithout a receiver, the server sends no alerts. `{command} notify setup` sets one.");
    }
    match destination {
        // The text must not become a part of the archive.
        Destination::StandardOutput => context.complain(&contents),
        Destination::File(_) => context.say(&format!(
            "{contents}\nCopy {file} to another machine, and keep it secret. `{command} setup -restore=FILE` restores it."
        )),
    }
    if !backup.unsaved().is_empty() {
        return Err(format!("The backup was written, but is incomplete:\n- {}", backup.unsaved().join("\n- ")).into());
    }
    Ok(())
}

fn running_server(context: &Context<'_>, file: &str) -> Result<Server, String> {
    let server = Server::load(Home::find(context)?)?.ok_or_else(|| {
        format!(
            "You have not run `{0} setup` on this machine. Run this command on server-1, as the user who has set it up. For a \
             cluster that is not from `setup`, run `{0} snapshot save FILE`, and copy your directory `cluster` too",
            context.product.command()
        )
    })?;
    server.check_rights(context, &format!("backup {file}"))?;
    if !server.answers() {
        return Err(format!(
            "The server is not running, so no backup was taken. `{} setup` starts it. Its earlier backups are in {}",
            server.command(context),
            server.backup_dir().display()
        ));
    }
    Ok(server)
}

fn take(context: &mut Context<'_>, server: &Server) -> Result<Backup, String> {
    let failed = |why: String| format!("No backup was taken. {why}");
    if let Err(why) = setup::check_token(context, server) {
        let cause =
            if has_lost_data(context, server) { format!("{NAME}: {}", Finding::lost_data(NAME).text) } else { why };
        return Err(failed(cause));
    }
    // A backup of a server that has lost its data would replace the one that can bring it back.
    setup::check_data(context, server).map_err(failed)?;
    let client = server.connect(context, &server.management_token()).map_err(failed)?;
    let snapshot = download(&client).map_err(|why| failed(format!("Error saving snapshot: {why}")))?;
    let name = next_name(&server.backup_dir(), SystemTime::now());
    Backup::new(name.into(), snapshot.into(), Some(SavedFiles::collect(server))).map_err(failed)
}

/// Whether the server reports that it has started over. It then knows no token.
fn has_lost_data(context: &Context<'_>, server: &Server) -> bool {
    let Ok(client) = server.connect(context, &server.management_token()) else { return false };
    client.get::<ExpectedServers>(missing_servers::PATH, &[]).is_ok_and(|servers| servers.has_lost_data)
}
