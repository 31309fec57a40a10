//! `device restore`: makes the cluster match the records of its boards.

use std::path::Path;

use clap::ArgMatches;

use super::options;
use crate::cli::{
    CommandKind, Spec, ask,
    context::{Context, Outcome},
    device::{
        error::{self, Error},
        record::{
            access::Access,
            restore::{Consent, Report, Restore},
            take_over::{Additions, Image},
        },
    },
    files::Files,
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device restore",
    synopsis: "Brings boards back after a restore",
    usage: "[options] [NAME | IMAGE | DIRECTORY...]",
    about: "Makes the cluster match the records in the cluster directory: it corrects sites and rules, deletes removed and \
            replaced tokens again, and creates those that the snapshot lacks. The boards then connect by themselves. It \
            only creates the tokens of boards that you name or confirm.\n\n\
            A board that was provisioned before version 0.4 gets its record from its IMAGE, or from a DIRECTORY of \
            images.\n\n\
            $ {cmd} device restore\n\
            $ {cmd} device restore oven pump",
    kind: CommandKind::Leaf {
        flags: |command| {
            let for_images = [
                flags::list(
                    "service",
                    "name",
                    "For an image: a service that the firmware registers. The default is thermo.",
                ),
                flags::list("watch-key", "key", "For an image: a key that the firmware watches."),
                flags::text(
                    "site",
                    "name",
                    "For an image that had no room to name a site, or names another than the record: its site.",
                ),
                flags::switch("no-site", "Such an image is of a board without a site."),
            ];
            options::cluster(command).args(for_images.map(flags::advanced)).args([
                flags::switch("dry-run", "Only print what would be done."),
                flags::switch(
                    "force",
                    "Admit the board NAME, or the token in IMAGE, even if it was removed, or another computer disagrees.",
                ),
            ])
        },
        run,
    },
    ours: true,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let args = flags::values(matches, "args");
    let additions = Additions { needs: options::needs(matches)?, site: options::site(matches)? };
    let consent = if flags::is_on(matches, "force") { Consent::Force } else { Consent::Admit };
    if args.is_empty() {
        flags::refuse(matches, &["force"], "needs the NAME of each board")?;
    }
    let access = Access::required(context, matches)?;
    let for_others = if args.is_empty() { Consent::Correct } else { Consent::Revoke };
    let mut restore =
        Restore { additions, is_dry: flags::is_on(matches, "dry-run"), ..Restore::of_all(&access, for_others)? };
    let mut report = Report::default();
    for argument in &args {
        select(context, &mut restore, argument, consent, &mut report)?;
    }
    let has_selection = restore.boards.values().any(|board| board.consent > Consent::Revoke);
    if !args.is_empty() && !has_selection && report.skipped_images == 0 && report.failures.is_empty() {
        return Err("There is no image. Without arguments, this command takes all boards that have a record".into());
    }
    if !args.is_empty() && restore.boards.values().all(|board| board.images.is_empty()) {
        flags::refuse(matches, &["site", "no-site"], "is only for images. `device set` moves a board")?;
    }
    restore.run(context, &access, &mut report)?;
    if !report.waiting.is_empty() {
        ask_for_waiting(context, &access, &mut restore, &mut report)?;
    }
    let Report { restored, unchanged, skipped_images, failures, .. } = report;
    let dry = if restore.is_dry { "Dry run, nothing was written. " } else { "" };
    let has_images = skipped_images > 0 || restore.boards.values().any(|board| !board.images.is_empty());
    let images = if has_images { format!(". Images skipped: {skipped_images}") } else { String::new() };
    context.say(&format!("{dry}Boards restored: {restored}, already known: {unchanged}{images}"));
    error::all(failures.into_iter().map(Err))
}

/// Selects the boards of an argument.
fn select(
    context: &mut Context<'_>,
    restore: &mut Restore,
    argument: &str,
    consent: Consent,
    report: &mut Report,
) -> Result<(), Error> {
    let path = Path::new(argument);
    let is_known = restore.boards.contains_key(&argument.to_ascii_lowercase());
    let paths = if path.is_dir() { Image::paths_in(path)? } else { vec![argument.to_owned()] };
    let has_images = paths.iter().any(|path| Image::find(path).is_some());
    if is_known && !has_images || !path.exists() && !argument.contains(['.', '/', '\\']) {
        restore.select(argument, consent).is_named = true;
        return Ok(());
    }
    if path.is_dir() && consent == Consent::Force {
        return Err(Error::Usage("-force is not for directories: name each board or image.".to_owned()));
    }
    if paths.is_empty() {
        context.complain(&format!("Warning: {argument} has neither a file NAME.img nor NAME/settings.img"));
    }
    for file in &paths {
        let bytes = Files::new(&mut std::io::empty()).read(file).map_err(Error::from);
        match bytes.and_then(|bytes| Image::decode(file, &bytes)) {
            Ok(Some(image)) => {
                // A script that passes a directory cannot be asked.
                let is_asked = path.is_dir() && context.terminal.can_ask;
                let board = restore.select(&image.settings.name, if is_asked { Consent::Correct } else { consent });
                board.is_named |= !path.is_dir();
                board.images.push(image);
            }
            Ok(None) => {
                context.say(&format!("Skipped {file}: it was not made for a secure cluster"));
                report.skipped_images += 1;
            }
            Err(error) => report.failures.push(error),
        }
    }
    Ok(())
}

/// Names the boards whose tokens are missing, and restores them if the user agrees.
fn ask_for_waiting(
    context: &mut Context<'_>,
    access: &Access,
    restore: &mut Restore,
    report: &mut Report,
) -> Result<(), Error> {
    let waiting = std::mem::take(&mut report.waiting);
    let names = waiting.join(" ");
    context.complain(&format!(
        "The cluster has lost the tokens of these boards: {names}\n\
         If you have removed one in the web UI or on another computer, that may be lost too. Pass it to `device remove` first."
    ));
    if restore.is_dry || context.terminal.can_ask && ask::confirm(context, "Are all of them still in service?")? {
        restore.boards.retain(|name, _| waiting.iter().any(|board| board.eq_ignore_ascii_case(name)));
        restore.boards.values_mut().for_each(|board| board.consent = Consent::Admit);
        return restore.run(context, access, report);
    }
    report.failures.push(
        format!("Name those that are still in service: {} device restore {names}", context.product.command()).into(),
    );
    Ok(())
}
