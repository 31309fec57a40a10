//! Reads and writes of intentions.

use std::sync::Arc;

use agent_base::model::{Intention, IntentionName, WILDCARD};
use imbl::OrdMap;

use super::{
    Refusal,
    tables::{Change, Name, State, fold},
    watch::Topic,
};

/// Namespace and name of the destination, and those of the source, all in lower case.
type Key = [Name; 4];

/// The table of intentions.
#[derive(Clone, Debug, Default)]
pub(super) struct Intentions {
    by_names: OrdMap<Key, Arc<Intention>>,
    by_id: OrdMap<Name, Arc<Intention>>,
}

fn key(intention: &Intention) -> Key {
    [&intention.destination_ns, &intention.destination_name, &intention.source_ns, &intention.source_name]
        .map(|name| fold(name))
}

fn ranked<'a>(all: impl Iterator<Item = &'a Arc<Intention>>) -> Vec<&'a Intention> {
    let mut all: Vec<&Intention> = all.map(|intention| &**intention).collect();
    all.sort_by(|one, other| one.rank().cmp(&other.rank()));
    all
}

impl Intentions {
    /// All intentions, by ID.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Intention>> {
        self.by_id.values()
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Stores an intention whose ID and names no other has.
    pub fn insert(&mut self, intention: Intention) {
        let intention = Arc::new(intention);
        self.by_names.insert(key(&intention), Arc::clone(&intention));
        self.by_id.insert(fold(&intention.id), intention);
    }

    fn remove(&mut self, id: &str) -> Option<Arc<Intention>> {
        self.by_id.remove(&fold(id)).inspect(|known| drop(self.by_names.remove(&key(known))))
    }
}

impl Change {
    /// Applies operation `op` of `Intention.Apply`. Returns the ID.
    pub fn intention(&mut self, op: &str, mut intention: Intention) -> Result<String, Refusal> {
        let (id, table) = (intention.id.clone(), &mut self.state.intentions);
        match (op, table.remove(&id)) {
            ("create", None) => intention.create_index = self.index,
            ("update", Some(known)) => {
                (intention.create_index, intention.created_at) = (known.create_index, known.created_at);
            }
            ("delete", Some(_)) => {}
            ("update", None) => return Err(Refusal(format!("Cannot modify non-existent intention: '{id}'"))),
            ("delete", None) => return Err(Refusal(format!("Cannot delete non-existent intention: '{id}'"))),
            _ => return Err(Refusal(format!("Invalid Intention operation: {op}"))),
        }
        if op != "delete" {
            if let Some(other) = table.by_names.get(&key(&intention)) {
                return Err(Refusal(format!("duplicate intention found: {other}")));
            }
            table.insert(Intention { modify_index: self.index, ..intention });
        }
        self.state.indexes.intentions = self.index;
        self.touch(Topic::Intentions);
        Ok(id)
    }
}

impl State {
    /// Index of the table of intentions.
    pub fn intentions_index(&self) -> u64 {
        self.indexes.intentions
    }

    /// Returns the intention with this ID.
    pub fn intention(&self, id: &str) -> Option<&Intention> {
        self.intentions.by_id.get(&fold(id)).map(|intention| &**intention)
    }

    /// Returns all intentions, by rank.
    pub fn intentions(&self) -> Vec<&Intention> {
        ranked(self.intentions.iter())
    }

    /// Returns the intentions about calls of `source`, by rank.
    pub fn intentions_from(&self, source: &IntentionName) -> Vec<&Intention> {
        ranked(self.intentions.iter().filter(|intention| intention.is_from(source)))
    }

    /// Returns the intentions about calls to `destination`, by rank.
    pub fn intentions_to(&self, destination: &IntentionName) -> Vec<&Intention> {
        let (namespace, all) = (fold(&destination.namespace), fold(WILDCARD));
        let mut wanted =
            vec![[namespace.clone(), fold(&destination.name)], [namespace, all.clone()], [all.clone(), all]];
        wanted.dedup();
        ranked(wanted.iter().flat_map(|names| {
            let first = [names[0].clone(), names[1].clone(), Name::default(), Name::default()];
            let from_there = self.intentions.by_names.range(first..);
            from_there.take_while(move |(key, _)| key[..2] == *names).map(|(_, intention)| intention)
        }))
    }

    /// Loads an intention from a snapshot or archive.
    pub(super) fn load_intention(&mut self, intention: Intention) {
        self.indexes.intentions = self.indexes.intentions.max(intention.modify_index);
        self.intentions.insert(Intention { precedence: intention.precedence_of_names(), ..intention });
    }
}
