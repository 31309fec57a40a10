//! Reads and writes of intentions.

use std::{cmp::Reverse, sync::Arc};

use agent_base::model::{Intention, IntentionName, IntentionSet, WILDCARD};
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

    /// Whether there is an intention with the same source and destination.
    pub fn has_names_of(&self, intention: &Intention) -> bool {
        self.by_names.contains_key(&key(intention))
    }

    /// The intentions whose destination has exactly this namespace and name, which are folded.
    fn of(&self, [namespace, name]: [Name; 2]) -> impl Iterator<Item = &Arc<Intention>> {
        let from_there = self.by_names.range([namespace.clone(), name.clone(), Name::default(), Name::default()]..);
        from_there.take_while(move |(key, _)| key[0] == namespace && key[1] == name).map(|(_, intention)| intention)
    }

    fn remove(&mut self, id: &str) -> Option<Arc<Intention>> {
        self.by_id.remove(&fold(id)).inspect(|known| drop(self.by_names.remove(&key(known))))
    }
}

impl Change {
    /// Replaces all intentions of a destination. Returns `false` if they do not have the expected index.
    pub fn replace_intentions(&mut self, IntentionSet { destination, intentions, cas }: IntentionSet) -> bool {
        let table = &mut self.state.intentions;
        let before = table.of([fold(&destination.namespace), fold(&destination.name)]);
        let before: OrdMap<Key, Arc<Intention>> = before.map(|known| (key(known), Arc::clone(known))).collect();
        if cas.is_some_and(|cas| cas != before.values().map(|known| known.modify_index).max().unwrap_or(0)) {
            return false;
        }
        let create_index = before.values().map(|known| known.create_index).min().unwrap_or(self.index);
        before.values().for_each(|known| drop(table.remove(&known.id)));
        for mut intention in intentions {
            (intention.create_index, intention.modify_index) = (create_index, self.index);
            if let Some(known) = before.get(&key(&intention)) {
                (intention.id, intention.created_at) = (known.id.clone(), known.created_at);
            }
            table.insert(intention);
        }
        self.state.indexes.intentions = self.index;
        self.touch(Topic::Intentions);
        true
    }

    /// Applies operation `op` of `Intention.Apply`. Returns the ID. For `renews_entry`, see
    /// [`IntentionRequest`](agent_base::model::IntentionRequest).
    pub fn intention(&mut self, op: &str, mut intention: Intention, renews_entry: bool) -> Result<String, Refusal> {
        let (id, table) = (intention.id.clone(), &mut self.state.intentions);
        let known = table.remove(&id);
        if let Some([namespace, name, ..]) = known.as_deref().map(key).filter(|_| renews_entry)
            && [&namespace, &name] != [&fold(&intention.destination_ns), &fold(&intention.destination_name)]
            && let Some(other) = { table.of([namespace, name]).next().cloned() }
        {
            table.insert(Intention { modify_index: self.index, ..(*other).clone() });
        }
        match (op, known) {
            ("create", None) => intention.create_index = self.index,
            ("update", Some(known)) => {
                (intention.create_index, intention.created_at) = (known.create_index, known.created_at);
                intention.position = known.position.filter(|_| key(&known) == key(&intention));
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
        ranked(wanted.into_iter().flat_map(|names| self.intentions.of(names)))
    }

    /// Returns the sources of a destination's config entry: by precedence, and then as they were written. Intentions
    /// without a position follow the others, by name.
    pub fn intentions_of(&self, destination: &IntentionName) -> Vec<&Intention> {
        let mut all = ranked(self.intentions.of([fold(&destination.namespace), fold(&destination.name)]));
        all.sort_by_key(|it| (Reverse(it.precedence), it.position.is_none(), it.position));
        all
    }

    /// Loads an intention from a snapshot or archive.
    pub(super) fn load_intention(&mut self, intention: Intention) {
        self.indexes.intentions = self.indexes.intentions.max(intention.modify_index);
        self.intentions.insert(Intention { precedence: intention.precedence_of_names(), ..intention });
    }
}
