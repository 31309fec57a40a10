//! How much of a node must be evaluated again after a change.

use std::{collections::BTreeSet, sync::Arc};

/// The ID of a check or of an instance.
pub type Id = Arc<str>;

/// What may have another health than before. The findings of the node always belong to it.
#[derive(Debug, Default)]
pub struct Extent {
    pub checks: Selection,
    pub instances: Selection,
}

/// Checks or instances of one node. Some may have been removed.
#[derive(Debug)]
pub enum Selection {
    All,
    Only(BTreeSet<Id>),
}

impl Extent {
    pub const WHOLE: Self = Extent { checks: Selection::All, instances: Selection::All };
}

impl Selection {
    pub fn insert(&mut self, id: &str) {
        if let Selection::Only(ids) = self
            && !ids.contains(id)
        {
            ids.insert(id.into());
        }
    }

    pub fn has(&self, id: &str) -> bool {
        match self {
            Selection::All => true,
            Selection::Only(ids) => ids.contains(id),
        }
    }
}

impl Default for Selection {
    fn default() -> Self {
        Selection::Only(BTreeSet::new())
    }
}
