//! Provisions boards that have records. A table adds boards, and never undoes a later command.

use agent_base::board_token::policy_name;
use serde_json::json;

use super::{Target, rows::Row};
use crate::cli::{
    context::{Context, Outcome},
    device::{
        cluster::{policy::Needs, remote},
        error::{self, Error},
        image::settings::Input,
        names,
        record::{
            Record, State,
            change::{Change, Delivery, Intent},
            edit::Edit,
            output,
            registry::{Board, Registry, Standing},
            take_over::{Additions, Image},
            values::Values,
        },
    },
};

/// What happens for one row.
enum Step {
    /// `is_partial`: it leaves out cells that a later command has replaced.
    Change { change: Box<Change>, is_partial: bool },
    /// A table skips a board that exists.
    Exists,
    /// It also skips one that was removed.
    Removed,
}

pub fn provision(
    context: &mut Context<'_>,
    registry: &mut Registry,
    all: Vec<Row>,
    intent: Intent,
    target: &Target,
) -> Outcome {
    let (mut changes, mut rows) = (Vec::new(), Vec::new());
    let (mut existing, mut removed, mut newer) = (Vec::new(), Vec::new(), Vec::new());
    for mut row in all {
        let path = target.path(&row);
        match plan(context, registry, &mut row, intent, path.as_deref()).map_err(|error| row.locate(error))? {
            Step::Change { change, is_partial } => {
                newer.extend(is_partial.then(|| row.name().to_owned()));
                changes.push(*change);
                rows.push(row);
            }
            Step::Exists => existing.push(row.name().to_owned()),
            Step::Removed => removed.push(row.name().to_owned()),
        }
    }
    let added = changes.iter().filter(|change| change.intent == Intent::Add).count();
    // In a table, new boards may stand beside those that keep their tokens.
    if intent == Intent::Set && added > 0 && added == changes.len() {
        return Err(
            "-keep-token: there is no token to keep. Check the name, or leave the flag out for a new board".into()
        );
    }
    if !changes.is_empty() {
        deliver(context, registry, &mut changes, &rows, target)?;
    }
    let lacks_key = |(change, row): (&Change, &Row)| {
        change.intent == Intent::Add && change.planned.update_keys().is_empty() && !row.edit.names_keys()
    };
    if changes.iter().zip(&rows).any(lacks_key) {
        context.hint(
            "a board without an update key needs the cable for each change. `device key` creates one for new boards",
        );
    }
    if !existing.is_empty() {
        context.say(&format!(
            "Skipped, because they exist: {}. `device set NAME -out=FILE` makes the image of one again",
            names::some(&existing)
        ));
    }
    if !removed.is_empty() {
        context.say(&format!(
            "Skipped, because they were removed: {}. `device provision NAME` adds a new board with such a name",
            names::some(&removed)
        ));
    }
    if matches!(target, Target::Directory(_)) {
        let changed =
            if intent == Intent::Add { String::new() } else { format!(", changed: {}", changes.len() - added) };
        context.say(&format!("Boards added: {added}{changed}, skipped: {}", existing.len() + removed.len()));
    }
    if !newer.is_empty() {
        context.complain(&format!(
            "Warning: these boards do not get all of their rows, because those have former settings: {}. To return to such \
             a setting, use `device set`",
            names::some(&newer)
        ));
    }
    Ok(())
}

/// Writes or sends the images. `changes` are in the order of the `rows`.
fn deliver(
    context: &mut Context<'_>,
    registry: &mut Registry,
    changes: &mut [Change],
    rows: &[Row],
    target: &Target,
) -> Outcome {
    let images: Vec<Vec<u8>> = changes.iter().map(|change| change.image.clone()).collect();
    let begun = changes.iter_mut().try_for_each(|change| registry.begin(change));
    let (delivered, delivery) = match (begun, target) {
        (Ok(()), Target::Port(_)) => {
            let sent = registry.during(&[rows[0].name()], || target.deliver(context, None, rows, &images))?;
            registry.resume(&mut changes[0])?;
            (sent, Delivery::Flashed)
        }
        (begun, _) => (begun.and_then(|()| target.deliver(context, Some(registry), rows, &images)), Delivery::Written),
    };
    delivered.map_err(|cause| registry.revert(changes, cause))?;
    if !registry.nodes.can_expect() {
        context.complain("Warning: until all servers run Lictor 0.2, a board is only listed after it has joined");
    }
    error::all(changes.iter_mut().zip(rows).map(|(change, row)| {
        registry.commit(context, change, delivery)?;
        let name = &change.planned.name;
        let done = if change.before.admits(&change.secret) {
            format!("{name} keeps its token")
        } else {
            format!("Created the token of {name}")
        };
        context.say(&format!("{done}, with the policy {}", policy_name(name)));
        registry.report_site(context, &change.before, &change.board.record, &row.edit.site);
        output::name_pending(context, &change.board.record);
        Ok(())
    }))
}

/// Plans the change of one board, whose image goes to the file `out`.
fn plan(
    context: &mut Context<'_>,
    registry: &mut Registry,
    row: &mut Row,
    intent: Intent,
    out: Option<&str>,
) -> Result<Step, Error> {
    let name = row.check()?;
    out.map(output::check_target).transpose()?;
    let mut board = registry.board(&name)?;
    let previous = out.and_then(Image::find).filter(|image| image.settings.name.eq_ignore_ascii_case(&name));
    if let Some(image) = &previous {
        let additions = Additions { needs: row.edit.needs.clone(), site: row.whole_edit()?.site };
        match registry.take_over(&mut board, image, &additions) {
            Err(Error::DoubtfulImage { .. }) if intent.is_replacement() || board.record.is_admitted() => {}
            taken => taken?,
        }
    }
    let is_free = registry.is_free(&board)?;
    if row.is_of_table {
        // Version 0.3.0 has left no record of a removal.
        let has_revoked_image =
            previous.as_ref().is_some_and(|image| registry.is_revoked(&board.record, &image.secret));
        if is_free && (board.record.state == State::Removed || has_revoked_image) {
            return Ok(Step::Removed);
        }
        if intent == Intent::Add && !is_free && ![State::Absent, State::Adding].contains(&board.record.state) {
            warn_of_skipped(context, registry, &board, &row.whole_edit()?);
            return Ok(Step::Exists);
        }
    }
    if intent == Intent::Set && board.standing == Standing::Lost {
        context.say(&format!("The cluster has lost the token of {name}, which -keep-token creates again"));
        board.standing = Standing::Clear;
    }
    let is_repeated =
        board.record.state != State::Adding && previous.is_some_and(|image| board.record.admits(&image.secret));
    let intent = match intent {
        Intent::Add if is_repeated => board.record.check_stays(&row.edit.site).map(|()| Intent::Set)?,
        _ if intent != Intent::Rotate && is_free => Intent::Add,
        intent => intent,
    };
    // In this command, a board without -remote gossips.
    let lacks_mode = row.edit.mode().is_none();
    if lacks_mode {
        row.edit.fields.insert("remote".to_owned(), json!(false));
    }
    let dropped = if row.is_of_table && intent != Intent::Add { row.drop_replaced(&board.record) } else { Vec::new() };
    if !dropped.is_empty() {
        let names = dropped.join(", ");
        context.complain(&format!("Warning: the table may be older than a change of {name}, which keeps: {names}"));
    }
    row.edit = row.whole_edit()?;
    if intent != Intent::Add {
        warn_of_conversion(context, registry, &board.record, &row.edit, lacks_mode);
    }
    let change = plan_change(context, registry, &name, board, intent, &mut row.edit)?.into();
    Ok(Step::Change { change, is_partial: !dropped.is_empty() })
}

fn plan_change(
    context: &mut Context<'_>,
    registry: &mut Registry,
    name: &str,
    board: Board,
    intent: Intent,
    edit: &mut Edit,
) -> Result<Change, Error> {
    let mut named = edit.apply(&Input::default())?;
    let mut base = board.record.clone();
    if edit.has_pending {
        base.start_from_pending();
    }
    // In this command, another network without a password is open.
    if !named.wifi.is_empty() && base.settings.is_some() && base.password_of(&named.wifi).is_none() {
        if intent != Intent::Add && edit.wifi_password.is_none() && !base.wifi_passwords.first.is_empty() {
            context.complain(&format!(
                "Warning: {name} loses its Wi-Fi password. If the new network has one, pass -wifi-password-file"
            ));
        }
        edit.wifi_password.get_or_insert_default();
    }
    let change = registry.plan(context, name, board, intent, edit)?;
    let record = &change.planned;
    if intent == Intent::Rotate {
        registry.check_air(record)?;
    }
    output::warn(context, edit.origin.as_deref().unwrap_or(name), &change.image, Some(record));
    if intent != Intent::Add {
        if edit.names_keys() {
            named.update_keys = record.update_keys().iter().map(ToString::to_string).collect();
        }
        name_kept_settings(context, record, &named);
    }
    Ok(change)
}

/// Says what a skipped row would have changed, and what is wrong with its board.
fn warn_of_skipped(context: &mut Context<'_>, registry: &Registry, board: &Board, edit: &Edit) {
    let (record, origin) = (&board.record, edit.origin.as_deref().unwrap_or_default());
    if let Err(error @ (Error::Lost(_) | Error::NoToken(_) | Error::Conflict(_))) = registry.check(board, Intent::Set) {
        context.complain(&format!("Warning: {origin}: {error}"));
    }
    if let Err(error) = record.check_stays(&edit.site) {
        context.complain(&format!("Warning: {origin}: {error}"));
    }
    let Some(before) = record.current_settings() else { return };
    let Ok(settings) = edit.apply(before) else { return };
    let known = &record.wifi_passwords;
    let passwords = edit.passwords(before, known, &settings).unwrap_or_else(|_| known.clone());
    let mut differences = Values::new(&settings, &passwords).differences(&record.values());
    // A word stands for the cluster's key.
    differences.retain(|name| name != "update_keys" || !edit.has_cluster_key());
    let mut allowed = record.clone();
    allowed.allow(edit.needs.clone(), Needs::default(), Needs::default());
    differences.extend((allowed.rules != record.rules).then(|| "rules".to_owned()));
    if !differences.is_empty() {
        context.complain(&format!(
            "Warning: {origin}: {} exists, and keeps its own {}. `device set` changes a board",
            record.name,
            differences.join(", ")
        ));
    }
}

fn warn_of_conversion(context: &mut Context<'_>, registry: &Registry, record: &Record, edit: &Edit, lacks_mode: bool) {
    let name = &record.name;
    let was_remote = record.settings.as_ref().map(|settings| settings.remote);
    let is_remote = || was_remote == Some(true) || matches!(remote::status(&registry.access.client, name), Ok(Some(_)));
    match edit.mode() {
        Some(false) if lacks_mode && is_remote() => {
            context.complain(&format!("Warning: {name} is a remote board. Without -remote, it gets the gossip key"));
        }
        Some(true) if was_remote == Some(false) => {
            context.say(&format!("{name} gossips, and its image makes it remote"))
        }
        _ => {}
    }
}

/// Names the settings that come from the record, because leaving one out used to remove it.
fn name_kept_settings(context: &mut Context<'_>, record: &Record, named: &Input) {
    let all = json!(record.settings);
    let named = json!(named);
    let kept =
        all.as_object().into_iter().flatten().filter(|(field, value)| *field != "name" && named[field] != **value);
    let kept: Vec<&str> = kept.map(|(field, _)| field.as_str()).collect();
    if !kept.is_empty() {
        context.say(&format!(
            "{} keeps these settings, unless `device set -unset` removes them: {}",
            record.name,
            kept.join(", ")
        ));
    }
}
