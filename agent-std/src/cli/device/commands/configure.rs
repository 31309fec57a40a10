//! `device configure`: sends images over the air, and notes in the records what the boards have kept.

use std::{collections::BTreeMap, path::Path};

use agent_rollout::Goal;
use clap::ArgMatches;

use crate::cli::{
    CommandKind, Spec,
    context::{Context, Failure, Outcome, single},
    device::{
        cluster::board_acls,
        error::{self, Error},
        image::table,
        ota::{
            configure::{self, Fate, Options, Outgoing, Sent},
            key, stages,
        },
        record::{access::Access, registry::Registry, take_over::Image},
    },
    files::Files,
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device configure",
    synopsis: "Sends images to boards over the air (remote configuration)",
    usage: "[options] IMAGE | -each=TABLE DIRECTORY",
    about: "Sends IMAGE, which `{cmd} device provision -out` has written, to the board whose name it contains. The \
            board restarts with these settings. It keeps them only if it joins through one of their seeds, and all \
            its services and checks are there and no worse than before. Otherwise it rolls back to its old settings, \
            at the latest after ten minutes.\n\n\
            For one board with a record, `{cmd} device set` is simpler. Here, IMAGE replaces all settings. It is signed with \
            the private key for updates, and encrypted with the cluster's gossip key, or for a remote board with its token. \
            If it has a rotated token, the old one is deleted once the board has kept it.\n\n\
            With -each, all boards of a table get the images that `{cmd} device provision -each` has written into \
            DIRECTORY, in groups as with `{cmd} device update`.\n\n\
            Settings that require the encrypted channel are only sent if the firmware in both slots of the board can \
            read them.\n\n\
            $ {cmd} device configure -key=release.key oven.img\n\
            $ {cmd} device configure -key=release.key -each=boards.csv boards\n\
            $ {cmd} device configure -key=release.key -encrypt-file=gossip.key board.img",
    kind: CommandKind::Leaf {
        flags: |command| {
            stages::add(command, "How long a board must be healthy before it keeps the settings. The default is 30s.")
                .args([
                    flags::text("key", "file", "The private signing key for updates, from `device key`."),
                    flags::text("encrypt-file", "file", "File with the current gossip key of the cluster, in base64."),
                    flags::text("cluster", "directory", {
                        "Use the management token in this directory from `cluster create`. Without \
                     -encrypt-file, read the gossip key from the cluster."
                    }),
                    flags::text("each", "file", "Table with a board on each line, as for `device provision`."),
                    flags::switch(
                        "allow-insecure",
                        "Send settings that drop the board's token, or no longer require the channel.",
                    ),
                    flags::switch("replace-key", "Send settings that no longer have the key of -key."),
                    flags::text("node", "name", "The board's current name, if IMAGE has a different one."),
                ])
        },
        run,
    },
    ours: true,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let table = flags::value(matches, "each");
    let missing = if table.is_some() { "Missing DIRECTORY argument" } else { "Missing IMAGE argument" };
    let path = single(&flags::values(matches, "args"), missing)?;
    flags::excludes(matches, "each", &["node"])?;
    let key = flags::value(matches, "key").ok_or_else(|| Error::Usage("The flag -key is needed.".to_owned()))?;
    let plan = stages::plan(matches, Goal::Settings, "30s")?;
    let mut files = Files::new(context.input);
    let mut images = match table {
        Some(table) => each(&mut files, table, &path)?,
        None if Path::new(&path).is_dir() => {
            return Err(format!("{path} is a directory: pass its table with -each").into());
        }
        None => {
            let image = Outgoing::new(&path, files.read(&path)?, flags::value(matches, "node"))?;
            BTreeMap::from([(image.node.clone(), image)])
        }
    };
    let key = key::read(key, &mut files)?;
    let read_gossip = |path| configure::gossip_key(&files.text(Some(path))?).map_err(|why| Error::invalid(path, why));
    let options = Options {
        key,
        gossip: flags::value(matches, "encrypt-file").map(read_gossip).transpose()?,
        plan,
        is_dry: flags::is_on(matches, "dry-run"),
        allows_insecure: flags::is_on(matches, "allow-insecure"),
        replaces_key: flags::is_on(matches, "replace-key"),
    };
    let access = Access::optional(context, matches)?;
    if access.directory.is_none() && options.gossip.is_none() {
        return Err(Error::Usage("The flag -encrypt-file is needed, or -cluster.".to_owned()).into());
    }
    stages::overruled(matches, &options.plan.limits, images.len()).iter().for_each(|line| context.complain(line));

    let known = add_tokens(&access, &mut images).unwrap_or_else(|error| {
        context.complain(&format!("Warning: no record is updated, and no rotation of a token can end. {error}"));
        Vec::new()
    });
    let sent = configure::send(context, &access.client, images, options);
    // This also follows a failure or an interruption, for the boards that are done.
    let noted = note(context, &access, &known, &sent);
    if let (Err(_), Err(Failure::Text(why))) = (&sent.outcome, &noted) {
        context.complain(why);
    }
    sent.outcome.and(noted)
}

/// Tells each image which tokens its board may have. Returns the images that can have a record, with their present names.
fn add_tokens(access: &Access, images: &mut BTreeMap<String, Outgoing>) -> Result<Vec<(String, Image)>, Error> {
    let acls = match board_acls::read(&access.client) {
        // Other clusters have no ACLs, or the token may only send settings.
        Err(Error::NoAcls | Error::Denied(_)) => return Ok(Vec::new()),
        acls => acls?,
    };
    let mut known = Vec::new();
    for (name, image) in images {
        image.add_tokens(&board_acls::read_tokens(&acls, &access.client, name)?);
        known.extend(Image::decode(&image.path, &image.bytes)?.map(|image| (name.clone(), image)));
    }
    Ok(known)
}

/// Gives the records the settings that their boards have kept, and ends their rotations.
fn note(context: &mut Context<'_>, access: &Access, images: &[(String, Image)], sent: &Sent) -> Outcome {
    let mut tried = images.iter().filter(|(name, _)| sent.fates[name] != Fate::NotSent).peekable();
    if tried.peek().is_none() {
        return Ok(());
    }
    let mut registry = Registry::lock(access)?;
    error::all(tried.map(|(name, image)| {
        let mut board = registry.board(&image.settings.name)?;
        if sent.fates[name] != Fate::Kept || !board.record.admits(&image.secret) {
            if board.record.is_rotating() {
                context.complain(&format!("Warning: both tokens of {name} hold until this command succeeds"));
            }
            return Ok(());
        }
        if access.directory.is_some() {
            registry.take_settings(&mut board.record, image)?;
        }
        let ends_rotation = board.confirm(&image.secret);
        registry.save(&mut board)?;
        if ends_rotation {
            context.say(&format!("Deleted the old token of {name}"));
        }
        Ok(())
    }))
}

/// Reads the image of each board of a table.
fn each(files: &mut Files<'_>, table: &str, folder: &str) -> Result<BTreeMap<String, Outgoing>, String> {
    if !Path::new(folder).is_dir() {
        return Err(format!(
            "{folder} is not a directory. With -each, pass the one that `device provision -each -out` has written"
        ));
    }
    let rows = table::read(&files.up_to(table, table::MOST)?, &serde_json::Map::new());
    let rows = rows.map_err(|why| format!("Error in {table}: {why}"))?.boards;
    let image = |row: table::Board| {
        let path = Path::new(folder).join(format!("{}.img", row.name)).display().to_string();
        match Outgoing::new(&path, files.read(&path)?, Some(&row.name))? {
            Outgoing { next_name: Some(other), .. } => {
                Err(format!("Error in {path}: it is for {other}, not for {}", row.name))
            }
            image => Ok((row.name, image)),
        }
    };
    // Devices that sleep take no settings over the network.
    match rows.iter().find(|row| row.key.is_some()) {
        Some(row) => {
            Err(format!("Error in {table}: line {}: a sleeping device only takes settings by cable", row.line))
        }
        None => rows.into_iter().map(image).collect(),
    }
}
