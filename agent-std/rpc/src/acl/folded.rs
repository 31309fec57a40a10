//! The rules of one kind as if all their names were in lower case. So a rule about `Web` is also found for `WEB`.

use std::collections::BTreeMap;

use agent_base::name_case::fold;

use super::table::{Found, Pair, Table};

/// Rules by their folded names.
#[derive(Clone, Debug)]
pub struct FoldedTable<T> {
    /// Each rule with the index of its name in `spellings`.
    table: Table<(T, usize)>,
    /// The names as the policies have them, for explanations.
    spellings: Vec<Box<str>>,
}

impl<T: Copy> FoldedTable<T> {
    /// Returns `None` if all names in `written` are folded already. `beats` says whether a rule takes precedence over
    /// the one for another spelling.
    pub fn of(written: &Table<T>, beats: impl Fn(T, T) -> bool) -> Option<Self> {
        if written.below("").all(|found| fold(found.name) == found.name) {
            return None;
        }
        let rules: Vec<_> = written.below("").map(|found| (fold(found.name), found)).collect();
        let mut names: BTreeMap<&str, Pair<(T, usize)>> = BTreeMap::new();
        for (at, (name, found)) in rules.iter().enumerate() {
            let pair = names.entry(name).or_default();
            let known = if found.is_prefix { &mut pair.prefix } else { &mut pair.exact };
            if known.is_none_or(|(known, _)| beats(found.rule, known)) {
                *known = Some((found.rule, at));
            }
        }
        let spellings = rules.iter().map(|(_, found)| found.name.into()).collect();
        Some(FoldedTable { table: Table::new(names), spellings })
    }

    /// Returns the rule for a folded name.
    pub fn find(&self, folded: &str) -> Option<Found<'_, T>> {
        let Found { is_prefix, rule: (rule, at), .. } = self.table.find(folded)?;
        Some(Found { name: &self.spellings[at], is_prefix, rule })
    }
}
