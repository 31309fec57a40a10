//! Finds the restarts and OTA updates of a board, from the changes of what it reports. A board is not trusted: it can only
//! add short entries to its own record.

use agent_base::{
    clock::StoredTime,
    model::{EntryType, StoredEntry},
};
use agent_embedded::update::Status;
use agent_health::{
    Awaited, Severity,
    restarts::{self, Start},
    updates,
};
use agent_server::ordered_restarts;
use agent_store::state::{
    NodeEntry, State,
    history::{BoardMarks, Update, shorten},
};

use crate::observer::outline;

/// Maximum length of a value that a board reports, in bytes.
const MAX_VALUE: usize = 96;

/// Adds the events of a node to `update`, and brings its marks up to date. `earlier` is its version before.
pub(super) fn follow(
    state: &State,
    entry: &NodeEntry,
    earlier: Option<&NodeEntry>,
    update: &mut Update,
    now: StoredTime,
) {
    let (node, mut marks) = (outline(entry), update.board.take().unwrap_or_default());
    let mut add = |what, name, status, cause: &str| {
        update.ended.push(StoredEntry { what, name, status, cause, start: now, end: now, ..<_>::default() }.owned());
    };
    if let Some(awaited) = Awaited::of_node(&node) {
        *marks = BoardMarks { is_replaced: awaited == Awaited::Spare, ..BoardMarks::default() };
    } else if std::mem::take(&mut marks.is_replaced) {
        add(EntryType::Replaced, "replaced", Severity::Passing, "a board has joined with the new settings");
    }

    let start = Start::of(&node);
    let id = start.map(|start| shorten(start.id, MAX_VALUE)).filter(|id| *id != marks.start);
    let restart = match start {
        Some(start) => id.as_ref().filter(|_| !marks.start.is_empty()).map(|_| start),
        None => earlier.and_then(|earlier| Start::by_uptime(&outline(earlier), &node)),
    };
    if let Some(restart) = restart {
        let is_by_cable = restart.may_be_by_cable() && ordered_restarts::ends(state, &entry.node.node, &marks.start);
        let is_planned = is_by_cable || restart.is_planned();
        let reason = if is_by_cable { "new settings by cable".to_owned() } else { shorten(restart.reason, MAX_VALUE) };
        let cause = restarts::cause(&reason, restart.count_since(&marks.start));
        let status = if is_planned { Severity::Passing } else { Severity::Warning };
        add(EntryType::Restart, "restart", status, &cause);
        marks.started = now;
        if !is_planned {
            marks.restarts.push(now);
            marks.restarts.drain(..marks.restarts.len().saturating_sub(restarts::COUNT));
            marks.reason = reason;
        }
    }
    if let Some(id) = id {
        (marks.start, marks.started) = (id, now);
    }

    if let Some(metadata) = updates::metadata(&node) {
        let (before, status) = (Status::parse(&marks.update), metadata.status);
        let mut updated = |status, cause: String| add(EntryType::Update, "OTA update", status, &cause);
        if let Some((severity, cause)) = result(before, status).filter(|_| marks.release.is_some()) {
            updated(severity, cause);
        }
        let release = metadata.release;
        match marks.release {
            _ if matches!(status, Status::Trial(_)) => {}
            Some(old) if old != release => {
                let is_rollback = release < old && (release > 0 || metadata.abandoned().is_some());
                match (is_rollback, release) {
                    (true, _) => updated(Severity::Warning, format!("rollback from release {old} to {release}")),
                    (_, 0) => updated(Severity::Passing, format!("firmware from a cable has replaced release {old}")),
                    _ => updated(Severity::Passing, format!("release {release} has replaced release {old}")),
                }
                marks.release = Some(release);
            }
            _ => marks.release = Some(release),
        }
        marks.update = status.to_string();
    }
    update.board = Some(marks).filter(|marks| **marks != BoardMarks::default());
}

/// Says how an update has ended, unless a new release shows that.
fn result(before: Status, now: Status) -> Option<(Severity, String)> {
    let failure = match now {
        _ if before == now => return None,
        Status::RolledBack(release) => format!("release {release} has failed its trial, and was rolled back"),
        Status::Damaged(release) => format!("the download of release {release} has failed"),
        Status::Refused(release, why) => format!("release {release} was refused: {}", why.as_str()),
        Status::SettingsRolledBack => "new settings have failed their trial, and were rolled back".to_owned(),
        Status::SettingsRefused(why) => format!("new settings were refused: {}", why.as_str()),
        Status::Idle if before == Status::SettingsTrial => {
            return Some((Severity::Passing, "new settings were confirmed".to_owned()));
        }
        _ => return None,
    };
    Some((Severity::Warning, failure))
}
