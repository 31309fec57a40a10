//! The cause of an outage, as a board reports it afterwards.
//!
//! An entry never changes once it has ended, so the cause is an event of its own, which names the start of its outage. Readers put
//! it into that entry. Servers before 0.5 store it like any event, and list it apart.

use std::collections::BTreeMap;

use agent_base::{
    clock::StoredTime,
    model::{EntryType, StoredEntry},
    severity::Severity,
};

use super::Record;

/// The kind of such an event. It is stored.
const KIND: &str = "cause";

/// Returns the event for the outage that has begun at `outage`.
pub fn entry(outage: StoredTime, cause: String, now: StoredTime) -> StoredEntry {
    StoredEntry {
        // Older servers know no other type that is neither a problem nor a restart.
        what: EntryType::Update,
        kind: KIND.to_owned(),
        status: Severity::Passing,
        name: "cause of the outage".to_owned(),
        check: outage.0.to_string(),
        cause,
        start: now,
        end: now,
        ..StoredEntry::default()
    }
}

/// Returns the start of the outage, if `entry` is such an event.
pub fn outage_of(entry: &StoredEntry<&str>) -> Option<StoredTime> {
    if entry.what != EntryType::Update || entry.kind != KIND {
        return None;
    }
    entry.check.parse().ok().map(StoredTime)
}

/// Returns the causes that were reported after this time, by the starts of their outages.
pub fn after(record: &Record, time: StoredTime) -> BTreeMap<StoredTime, &str> {
    record.entries_after(time).filter_map(|entry| Some((outage_of(&entry)?, entry.cause))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_stays() {
        let stored = b"\x02\x05cause\x00\x00\x13cause of the outage\x00\x00\x041500\x04text\xd0\x0f\xd0\x0f";
        let read: StoredEntry<&str> = postcard::from_bytes(stored).unwrap();
        assert_eq!(outage_of(&read), Some(StoredTime(1500)));
        assert_eq!(read.owned(), entry(StoredTime(1500), "text".to_owned(), StoredTime(2000)));
    }
}
