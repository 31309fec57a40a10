//! The report of a board's crash, as an event in its record.
//!
//! It arrives apart from the restart, and an entry never changes once it has ended. So it is an event of its own, which the history
//! does not list. Servers before 0.5 store it like any event, and list it without its content.

use agent_base::{
    clock::StoredTime,
    model::{EntryType, StoredEntry},
    severity::Severity,
    text::decode_base64,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};

/// The kind of such an event. It is stored.
const KIND: &str = "crash";

/// Returns the event with this report. Zeros at its end are left out, because its parser adds them again.
pub fn entry(report: &[u8], now: StoredTime) -> StoredEntry {
    let len = report.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    StoredEntry {
        // Older servers know no other type that is neither a problem nor a restart.
        what: EntryType::Update,
        kind: KIND.to_owned(),
        status: Severity::Warning,
        name: "crash report".to_owned(),
        check: STANDARD.encode(&report[..len]),
        start: now,
        end: now,
        ..StoredEntry::default()
    }
}

/// Whether `entry` is such an event.
pub fn is_report(entry: &StoredEntry<&str>) -> bool {
    entry.what == EntryType::Update && entry.kind == KIND
}

/// Returns the report, if `entry` is such an event.
pub fn report_of(entry: &StoredEntry<&str>) -> Option<Vec<u8>> {
    if !is_report(entry) {
        return None;
    }
    decode_base64(entry.check).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_stays() {
        let stored = b"\x02\x05crash\x02\x00\x0ccrash report\x00\x00\x04AQAC\x00\xd0\x0f\xd0\x0f";
        let read: StoredEntry<&str> = postcard::from_bytes(stored).unwrap();
        assert_eq!(report_of(&read), Some(vec![1, 0, 2]));
        assert_eq!(read.owned(), entry(&[1, 0, 2, 0, 0], StoredTime(2000)));
    }
}
