//! Tells whether a record or the cluster is newer, without a clock.

use agent_base::text::uuid;
use serde::{Deserialize, Serialize};

/// The prefix of the keys with the [`Stamp`] of each board.
pub const KEYS: &str = "lictor/boards/";

/// The past of a record, as random IDs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// One for each change, the newest last.
    pub changes: Vec<String>,
    /// The change that has made the settings.
    pub settings: Option<String>,
    /// The change that has brought new hardware, which may have another node ID.
    pub hardware: Option<String>,
    /// The last change by `device restore -force`, which may have undone a revocation.
    pub forced: Option<String>,
}

/// The revision that the cluster was last made to match. This is a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    pub revision: Revision,
    /// The site at that time. A token without a site's role may also have lost it by accident.
    pub site: Option<String>,
}

/// How the cluster relates to a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cluster {
    Behind,
    Same,
    Ahead,
    Diverged,
}

impl Revision {
    /// Adds a change, and returns its ID.
    pub fn advance(&mut self) -> String {
        let id = uuid()[..8].to_owned();
        self.changes.push(id.clone());
        id
    }

    /// Adds the changes that only `other` has.
    pub fn merge(&mut self, other: &Revision) {
        self.changes.retain(|id| !other.changes.contains(id));
        self.changes.extend_from_slice(&other.changes);
    }

    /// Compares the revision of a record with the one in the `cluster`.
    pub fn compare(&self, cluster: &Revision) -> Cluster {
        if self.changes.last() == cluster.changes.last() {
            Cluster::Same
        } else if self.includes(cluster) {
            Cluster::Behind
        } else if cluster.includes(self) {
            Cluster::Ahead
        } else {
            Cluster::Diverged
        }
    }

    fn includes(&self, other: &Revision) -> bool {
        other.changes.last().is_none_or(|id| self.changes.contains(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first format. Never change this text.
    const STORED: &str =
        r#"{"revision":{"changes":["0a1b2c3d"],"settings":"0a1b2c3d","hardware":null,"forced":null},"site":"acme"}"#;

    #[test]
    fn a_stored_stamp_is_compared_with_later_revisions() {
        let first = serde_json::from_str::<Stamp>(STORED).unwrap().revision;
        let mut here = first.clone();
        let mut there = first.clone();
        assert_eq!(here.compare(&first), Cluster::Same);
        here.advance();
        there.advance();
        assert_eq!(here.compare(&first), Cluster::Behind);
        assert_eq!(first.compare(&there), Cluster::Ahead);
        assert_eq!(here.compare(&there), Cluster::Diverged);
        here.merge(&there);
        assert_eq!(here.compare(&there), Cluster::Same);
    }
}
