//! The catalog of the simulated servers, as far as gateways use it.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use crate::{
    catalog::{Change, Entry},
    gateway::WriteError,
    record::{KEYS, Record},
};

#[derive(Default)]
pub struct Catalog {
    index: u64,
    pub nodes: BTreeMap<String, Entry>,
    pub records: BTreeMap<String, (u64, Record)>,
    /// The nodes of the gateways that gossip considers alive.
    pub gateways: HashSet<String>,
    /// Entries in the servers' log, failed transactions included.
    pub writes: u64,
    /// There is no leader before this time.
    pub leaderless_until: Duration,
}

impl Catalog {
    pub fn add(&mut self, name: &str, record: Record) {
        self.index += 1;
        self.records.insert(name.to_owned(), (self.index, record));
    }

    /// Returns the key, the index and the encoded record of each device.
    pub fn records(&self) -> Vec<(String, u64, Vec<u8>)> {
        let encoded = |record| serde_json::to_vec(record).unwrap();
        self.records.iter().map(|(name, (index, record))| (format!("{KEYS}{name}"), *index, encoded(record))).collect()
    }

    /// Applies a transaction like Consul: a node that stays the same keeps its index.
    pub fn apply(&mut self, change: &Change) -> Result<u64, WriteError> {
        self.writes += 1;
        let known = self.nodes.get(&*change.name);
        if known.map_or(0, |known| known.index) != change.entry.index {
            return Err(WriteError::Node);
        }
        let record = self.records.get(&*change.name).map(|(index, _)| *index);
        if change.record.as_ref().is_some_and(|(index, _)| record != Some(*index)) {
            return Err(WriteError::Record);
        }
        self.index += 1;
        if change.is_removal {
            self.nodes.remove(&*change.name);
            return Ok(0);
        }
        let node = |entry: &Entry| {
            (
                entry.address.clone(),
                entry.gateway.clone(),
                entry.start.clone(),
                entry.within,
                entry.changed_at,
                entry.report_delay,
            )
        };
        let index = match known {
            Some(known) if node(known) == node(&change.entry) => known.index,
            _ => self.index,
        };
        self.nodes.insert(change.name.to_string(), Entry { index, ..change.entry.clone() });
        Ok(index)
    }
}
