//! `device configure`: sends images over the air, and notes in the records what the boards have kept.

use std::{collections::BTreeMap, path::Path};

use agent_embedded::provision::Settings;
use agent_rollout::Goal;
use clap::ArgMatches;

use crate::cli::{
    CommandKind, Spec,
    client::ClientError,
    context::{Context, Failure, Outcome, single},
    device::{
        cluster::{board_acls, signing_key::SigningKey},
        delivery::air,
        error::{self, Error},
        image::table,
        ota::{
            configure::{self, Fate, Options, Outgoing, Sent},
            key, stages,
        },
        record::{State, access::Access, registry::Registry, take_over::Image},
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
            For boards with records, `{cmd} device set` is simpler. Here, IMAGE replaces all settings. It is signed with \
            the private key for updates, and encrypted with the cluster's gossip key, or for a remote board with its token. \
            If it has a rotated token, the old one is deleted once the board has kept it.\n\n\
            With -each, all boards of a table get the images that `{cmd} device provision -each` has written into \
            DIRECTORY, in groups as with `{cmd} device update`. An image that is older than its board's record is left out.\n\n\
            Settings that require the encrypted channel are only sent if the firmware in both slots of the board can \
            read them.\n\n\
            $ {cmd} device configure -key=release.key oven.img\n\
            $ {cmd} device configure -key=release.key -each=boards.csv boards\n\
            $ {cmd} device configure -key=release.key -encrypt-file=gossip.key board.img",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command)
                .args(stages::flags(
                    "How long a board must be healthy before it keeps the settings. The default is 30s.",
                ))
                .args([
                    flags::text("key", "file", "The private signing key. The default is the cluster's."),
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

/// The images by the names of their boards, or why one cannot be sent.
type Images = BTreeMap<String, Result<Outgoing, String>>;

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let table = flags::value(matches, "each");
    let missing = if table.is_some() { "Missing DIRECTORY argument" } else { "Missing IMAGE argument" };
    let path = single(&flags::values(matches, "args"), missing)?;
    flags::excludes(matches, "each", &["node"])?;
    let plan = stages::plan(matches, Goal::Settings, "30s")?;
    let mut files = Files::new(context.input);
    let images = match table {
        Some(table) => each(&mut files, table, &path)?,
        None if Path::new(&path).is_dir() => {
            return Err(format!("{path} is a directory: pass its table with -each").into());
        }
        None => {
            let image = Outgoing::new(&path, files.read(&path)?, flags::value(matches, "node"))?;
            BTreeMap::from([(image.node.clone(), Ok(image))])
        }
    };
    let key = flags::value(matches, "key").map(|path| key::read(path, &mut files)).transpose()?;
    let read_gossip = |path| configure::gossip_key(&files.text(Some(path))?).map_err(|why| Error::invalid(path, why));
    let gossip = flags::value(matches, "encrypt-file").map(read_gossip).transpose()?;
    let access = Access::optional(context, matches)?;
    let options = Options {
        key: key.map_or_else(|| SigningKey::private_of(access.directory.as_deref()), Ok)?,
        gossip,
        plan,
        is_dry: flags::is_on(matches, "dry-run"),
        allows_insecure: flags::is_on(matches, "allow-insecure"),
        replaces_key: flags::is_on(matches, "replace-key"),
    };
    if access.directory.is_none() && options.gossip.is_none() {
        return Err(Error::Usage("The flag -encrypt-file is needed, or -cluster.".to_owned()).into());
    }
    stages::overruled(matches, &options.plan.limits, images.len()).iter().for_each(|line| context.complain(line));

    let mut registry = read_registry(context, &access);
    let (mut outgoing, mut known, mut left_out) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
    for (name, image) in images {
        let board = registry.as_mut().filter(|_| table.is_some()).and_then(|registry| registry.board(&name).ok());
        if board.is_some_and(|board| board.record.state == State::Removed) {
            context.say(&format!("Skipped {name}: it was removed"));
            continue;
        }
        let mut image = image?;
        match check(&access, registry.as_mut(), &mut image, table.is_some()) {
            Ok(decoded) => {
                known.extend(decoded.map(|decoded| (name.clone(), decoded)));
                outgoing.insert(name, image);
            }
            Err(error) if table.is_some() && !error.is_from_cluster() => drop(left_out.insert(name, error.to_string())),
            Err(error) => return Err(error.into()),
        }
    }
    if outgoing.is_empty() {
        return air::fail_for(left_out).and(Err("There is no image to send".into()));
    }
    let sent = configure::send(context, &access, outgoing, left_out, options);
    // This also follows a failure or an interruption, for the boards that are done.
    let noted = note(context, &access, &known, &sent);
    if let (Err(_), Err(Failure::Text(why))) = (&sent.outcome, &noted) {
        context.complain(why);
    }
    sent.outcome.and(noted)
}

/// Returns the records, unless the cluster has no ACLs or the token may only send settings.
fn read_registry(context: &mut Context<'_>, access: &Access) -> Option<Registry> {
    match Registry::read(access) {
        Ok(registry) => Some(registry),
        Err(Error::NoAcls | Error::Denied(_)) => None,
        Err(error) => {
            context.complain(&format!("Warning: no record is updated, and no rotation of a token can end. {error}"));
            None
        }
    }
}

/// Checks an image against the cluster, and tells it which tokens its board may have. Returns it decoded if it can have a record.
fn check(
    access: &Access,
    registry: Option<&mut Registry>,
    outgoing: &mut Outgoing,
    is_of_table: bool,
) -> Result<Option<Image>, Error> {
    let image = Image::decode(&outgoing.path, &outgoing.bytes)?;
    let revoked = || Error::RevokedImage { name: outgoing.node.clone(), path: outgoing.path.clone() };
    let token = Settings::decode(&outgoing.bytes).map(|settings| settings.token).unwrap_or_default();
    if !token.is_empty() && matches!(access.client.token_of(token), Err(ClientError::Status { status: 403, .. })) {
        return Err(revoked());
    }
    let Some(registry) = registry else { return Ok(None) };
    if let Some(image) = &image {
        let record = registry.board(&image.settings.name)?.record;
        // A restore may have brought the token back.
        if registry.is_revoked(&record, &image.secret) {
            return Err(revoked());
        }
        if is_of_table && record.admits(&image.secret) && registry.is_outdated(&record, image)? {
            return Err(Error::OutdatedImage(image.path.clone()));
        }
    }
    outgoing.add_tokens(&board_acls::read_tokens(&registry.acls, &access.client, &outgoing.node)?);
    Ok(image)
}

/// Gives the records the settings that their boards have kept, and ends their rotations. Discards what was rolled back.
fn note(context: &mut Context<'_>, access: &Access, images: &[(String, Image)], sent: &Sent) -> Outcome {
    let mut tried = images.iter().filter(|(name, _)| sent.fates[name] != Fate::NotSent).peekable();
    if tried.peek().is_none() {
        return Ok(());
    }
    let mut registry = Registry::lock(access)?;
    error::all(tried.map(|(name, image)| {
        let mut board = registry.board(&image.settings.name)?;
        match sent.fates[name] {
            _ if !board.record.admits(&image.secret) => {}
            Fate::Kept => {
                if access.directory.is_some() {
                    registry.confirm_image(&mut board.record, image)?;
                }
                let ends_rotation = board.confirm(&image.secret);
                registry.save(&mut board)?;
                if ends_rotation {
                    context.say(&format!("Deleted the old token of {name}"));
                }
                return Ok(());
            }
            Fate::Rejected { has_other_token, has_failed } => {
                board.reject_image(image, has_other_token);
                let has_returned = has_failed && board.record.return_to_displaced(image);
                registry.save(&mut board)?;
                if has_returned {
                    context.complain(&format!(
                        "Warning: {name} has probably joined with an earlier image than {}, so its record has the earlier {} \
                         again. If it was flashed with this image, run `device set {name} -flashed`",
                        image.path,
                        board.record.changed_by_image().join(", ")
                    ));
                }
            }
            Fate::NotSent | Fate::Tried | Fate::MayKeep => {}
        }
        if board.record.is_rotating() {
            context.complain(&format!("Warning: both tokens of {name} hold until this command succeeds"));
        }
        Ok(())
    }))
}

/// Reads the image of each board of a table. A board that was removed may have none.
fn each(files: &mut Files<'_>, table: &str, folder: &str) -> Result<Images, String> {
    if !Path::new(folder).is_dir() {
        return Err(format!(
            "{folder} is not a directory. With -each, pass the one that `device provision -each -out` has written"
        ));
    }
    let rows = table::read(&files.up_to(table, table::MOST)?, &serde_json::Map::new());
    let rows = rows.map_err(|why| format!("Error in {table}: {why}"))?.boards;
    // Devices that sleep take no settings over the network.
    if let Some(row) = rows.iter().find(|row| row.key.is_some()) {
        return Err(format!("Error in {table}: line {}: a sleeping device only takes settings by cable", row.line));
    }
    let mut image = |name: &str| {
        let path = Path::new(folder).join(format!("{name}.img")).display().to_string();
        match Outgoing::new(&path, files.read(&path)?, Some(name))? {
            Outgoing { next_name: Some(other), .. } => {
                Err(format!("Error in {path}: it is for {other}, not for {name}"))
            }
            image => Ok(image),
        }
    };
    Ok(rows.into_iter().map(|row| (row.name.clone(), image(&row.name))).collect())
}
