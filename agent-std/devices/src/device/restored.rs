//! Decides whether the gateway writes a node again that a restore has replaced.
//!
//! The index only shows that there was a restore. It does not order two nodes, because servers with new disks count on from the
//! snapshot's index. As for delayed reports, the newer report wins, or the worse one if the dates do not tell.

use super::{
    Device, Own,
    delayed::{CLOCK_TOLERANCE, severity},
};
use crate::catalog::Entry;

impl Device {
    /// Whether this gateway watches the device, and knows a newer node than the one that it has `found` after a restore.
    pub(super) fn is_newer_than(&self, found: &Entry, own: &Own) -> bool {
        let Some(known) = &self.node else { return false };
        if self.since.is_none() || known.id != found.id || known == found {
            return false;
        }
        // The former gateway may have seen the restore first, and written the report that this one had replaced.
        let has_returned = found.gateway != known.gateway
            && found.changed_at != known.changed_at
            && found.changed_at.is_some_and(|date| Some(date) == self.replaced_date);
        (self.is_undone || has_returned || shows_restore(known, found, own)) && wins(known, found)
    }
}

fn shows_restore(known: &Entry, found: &Entry, own: &Own) -> bool {
    if found.index != known.index {
        return found.index < known.index;
    }
    // A missed deadline only changes the check. A later report to another gateway would have changed the node's index.
    !own.reads_broker && known.gateway == own.name && severity(known.status) > severity(found.status)
}

fn wins(known: &Entry, found: &Entry) -> bool {
    let heard = |entry: &Entry| Some(entry.changed_at?.saturating_sub(entry.report_delay));
    if let (Some(known), Some(found)) = (heard(known), heard(found))
        && known.abs_diff(found) > CLOCK_TOLERANCE
    {
        return known > found;
    }
    if known.status == found.status {
        // The deadline goes on, unless another gateway may have heard the device since.
        return known.gateway == found.gateway;
    }
    severity(known.status) > severity(found.status)
}
