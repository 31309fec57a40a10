//! Counts the boards whose tokens are unknown, as after a restore. Each server passes their key IDs on to the leader.
//!
//! Anybody can send a key ID. So nothing but their number is shown, and a full table says "at least": a stranger can raise
//! the count, but cannot lower it, or choose any text.

use std::{collections::HashMap, time::Duration};

use agent_core::wire::channel::KEY_ID;

/// Maximum number of key IDs in a table.
pub const MAX_REFUSED: usize = 4096;
/// How long a refusal counts. A remote board tries each of its servers at least once a minute.
const MEMORY: Duration = Duration::from_secs(150);

/// When each key ID was last refused.
#[derive(Default)]
pub struct Refused(HashMap<[u8; KEY_ID], Duration>);

impl Refused {
    /// Notes a refusal, unless the table is full.
    pub fn note(&mut self, id: [u8; KEY_ID], now: Duration) {
        if self.0.len() < MAX_REFUSED || self.0.contains_key(&id) {
            self.0.insert(id, now);
        }
    }

    /// Empties the table, and returns its key IDs.
    pub fn take(&mut self) -> Vec<[u8; KEY_ID]> {
        std::mem::take(&mut self.0).into_keys().collect()
    }

    /// Forgets old refusals, and the key IDs that are no longer `is_unknown`. Returns how many are left.
    pub fn count(&mut self, now: Duration, is_unknown: impl Fn([u8; KEY_ID]) -> bool) -> usize {
        self.0.retain(|id, at| now < *at + MEMORY && is_unknown(*id));
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_neither_grows_the_table_nor_displaces_a_board() {
        let (mut refused, board) = (Refused::default(), [0xff; KEY_ID]);
        refused.note(board, Duration::ZERO);
        (0..100_000_u128).for_each(|id| refused.note(id.to_le_bytes(), Duration::ZERO));
        assert_eq!(refused.count(Duration::ZERO, |_| true), MAX_REFUSED);
        refused.note(board, MEMORY / 2);
        assert_eq!(refused.count(MEMORY, |_| true), 1);
        assert_eq!(refused.count(MEMORY, |id| id != board), 0);
    }
}
