//! When the check of a device agrees with Home Assistant. The replay of the recorded sample includes this file, too.

use std::collections::BTreeMap;

/// Whether each entity of a device is available in Home Assistant, by its `unique_id`.
pub type Entities = BTreeMap<String, bool>;

/// Compares the entities of a device with the status and output of its check. `None`: the device does not exist there.
pub fn agrees(entities: Option<&Entities>, check: Option<(&str, &str)>) -> bool {
    let Some(entities) = entities else { return check.is_none() };
    let counted = || entities.iter().filter(|(id, _)| !id.ends_with("_plain"));
    let missing = counted().filter(|(_, is_available)| !**is_available).count();
    let is_alive = counted().any(|(id, is_available)| *is_available && !id.ends_with("_bridge"));
    match check {
        Some(("passing", _)) => missing == 0,
        Some(("warning", output)) if is_alive => output.starts_with(&format!("{missing} of {} ", counted().count())),
        // Home Assistant has no word for "unknown", and a device that has never spoken gets its node late.
        Some(("warning", output)) => counted().count() == 1 && output.starts_with("unknown: "),
        None => counted().count() == 1 && !is_alive,
        Some(_) => !is_alive,
    }
}
