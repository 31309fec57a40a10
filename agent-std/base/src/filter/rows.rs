//! The collections that filters select from.

use serde::Serialize;
use serde_json::Value;

use crate::model::Map;

/// A collection whose elements a filter can remove.
pub trait Rows: Send {
    /// Returns each element in its JSON form, or `None` if it has none.
    fn values(&self) -> Box<dyn Iterator<Item = Option<Value>> + Send + '_>;

    /// Keeps the elements for which `verdicts`, in the same order, are true.
    fn keep(&mut self, verdicts: &[bool]);
}

impl<T: Serialize + Send + Sync> Rows for Vec<T> {
    fn values(&self) -> Box<dyn Iterator<Item = Option<Value>> + Send + '_> {
        Box::new(self.iter().map(|row| serde_json::to_value(row).ok()))
    }

    fn keep(&mut self, verdicts: &[bool]) {
        let mut verdicts = verdicts.iter();
        self.retain(|_| verdicts.next() == Some(&true));
    }
}

impl<T: Serialize + Send + Sync> Rows for Map<T> {
    fn values(&self) -> Box<dyn Iterator<Item = Option<Value>> + Send + '_> {
        Box::new(Map::values(self).map(|row| serde_json::to_value(row).ok()))
    }

    fn keep(&mut self, verdicts: &[bool]) {
        let mut verdicts = verdicts.iter();
        self.retain(|_, _| verdicts.next() == Some(&true));
    }
}
