//! Counts reads about services, by the service that was asked for. There is one counter for each combination of labels,
//! so there is a limit to their number: anybody may ask for any name.

use std::{
    collections::HashMap,
    sync::{
        Arc, RwLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use crate::{
    number::Counter,
    sync::{read_lock, write_lock},
};

/// Maximum number of counters. Further names, and long ones, are counted together, with empty labels.
const MOST: usize = 4096;
/// Maximum length of a label in bytes.
const LONGEST: usize = 256;

/// A counter with labels.
#[derive(Debug)]
pub struct Labelled {
    /// The name without the prefix, as in [`super::Description`].
    pub name: &'static str,
    pub help: &'static str,
    /// Names and values.
    pub labels: Vec<(&'static str, String)>,
    pub counter: Counter,
}

/// All counters in the order of their first use, and their positions by name and labels.
#[derive(Default)]
struct Counters {
    list: Vec<Arc<Labelled>>,
    positions: Option<HashMap<String, usize>>,
}

static ALL: RwLock<Counters> = RwLock::new(Counters { list: Vec::new(), positions: None });

/// A kind of read, with the names and descriptions of its counters.
#[derive(Debug)]
pub struct ReadKind([(&'static str, &'static str); 3]);

/// Reads of the instances of a service, with their checks.
pub static HEALTH: ReadKind = ReadKind([
    ("health.service.query", "Reads of a service's instances and their health."),
    ("health.service.query-tags", "The same reads with tags, by service and tags."),
    ("health.service.not-found", "The same reads that found no instance."),
]);
/// Reads of the instances of a service.
pub static CATALOG: ReadKind = ReadKind([
    ("catalog.service.query", "Reads of a service's instances."),
    ("catalog.service.query-tags", "The same reads with tags, by service and tags."),
    ("catalog.service.not-found", "The same reads that found no instance."),
]);

/// One read. A blocking read may produce its answer several times, and is counted once.
#[derive(Debug)]
pub struct ServiceRead {
    kind: &'static ReadKind,
    is_counted: AtomicBool,
}

impl ServiceRead {
    pub fn new(kind: &'static ReadKind) -> Self {
        ServiceRead { kind, is_counted: AtomicBool::new(false) }
    }

    /// Counts the read, which was about the instances of `service` with these tags, and has found some or none.
    pub fn answered(&self, service: &str, tags: &[String], is_found: bool) {
        if self.is_counted.swap(true, Relaxed) {
            return;
        }
        SameRead::new(self.kind, service, tags, is_found).count();
    }
}

/// The counters of a read that may be repeated.
#[derive(Clone, Debug)]
pub struct SameRead(Arc<[Arc<Labelled>]>);

impl SameRead {
    /// Finds the counters of a read as in [`ServiceRead::answered`].
    pub fn new(kind: &ReadKind, service: &str, tags: &[String], is_found: bool) -> Self {
        let [all, with_tags, missing] = kind.0;
        let mut counters = vec![counter(all, service, None)];
        if !tags.is_empty() {
            // The order in the request does not matter.
            let mut tags: Vec<&str> = tags.iter().map(String::as_str).collect();
            tags.sort_unstable();
            counters.push(counter(with_tags, service, Some(&tags.join(","))));
        }
        if !is_found {
            counters.push(counter(missing, service, None));
        }
        SameRead(counters.into())
    }

    /// Counts the read once.
    pub fn count(&self) {
        self.0.iter().for_each(|labelled| labelled.counter.add(1));
    }
}

fn counter((name, help): (&'static str, &'static str), service: &str, tags: Option<&str>) -> Arc<Labelled> {
    let key = format!("{name}\0{service}\0{}", tags.unwrap_or_default());
    let known = read_lock(&ALL).get(&key);
    known.unwrap_or_else(|| write_lock(&ALL).enter(key, name, help, service, tags))
}

impl Counters {
    fn get(&self, key: &str) -> Option<Arc<Labelled>> {
        self.positions.as_ref()?.get(key).map(|&position| Arc::clone(&self.list[position]))
    }

    /// Returns the counter with this key, and makes it if it is missing.
    fn enter(
        &mut self,
        key: String,
        name: &'static str,
        help: &'static str,
        service: &str,
        tags: Option<&str>,
    ) -> Arc<Labelled> {
        let is_long = service.len() > LONGEST || tags.is_some_and(|tags| tags.len() > LONGEST);
        let (key, service, tags) = match self.list.len() >= MOST || is_long {
            true => (format!("{name}\0\0"), "", tags.map(|_| "")),
            false => (key, service, tags),
        };
        let position = *self.positions.get_or_insert_default().entry(key).or_insert_with(|| {
            let tags = tags.map(|tags| ("tag", tags.to_owned()));
            let labels = [("service", service.to_owned())].into_iter().chain(tags).collect();
            self.list.push(Arc::new(Labelled { name, help, labels, counter: Counter::new() }));
            self.list.len() - 1
        });
        Arc::clone(&self.list[position])
    }
}

/// All counters that were used, always in the same order.
pub fn all() -> Vec<Arc<Labelled>> {
    read_lock(&ALL).list.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn total(name: &str, wanted: &[(&str, &str)]) -> u64 {
        let is_wanted = |known: &Labelled| {
            known.name == name && known.labels.iter().map(|(name, value)| (*name, value.as_str())).eq(wanted.to_vec())
        };
        all().iter().find(|known| is_wanted(known)).map_or(0, |known| known.counter.total())
    }

    #[test]
    fn reads_are_counted_by_service() {
        for _ in 0..2 {
            let read = ServiceRead::new(&HEALTH);
            // The second answer belongs to the same read.
            (0..2).for_each(|_| read.answered("by-service", &["b".to_owned(), "a".to_owned()], false));
        }
        ServiceRead::new(&HEALTH).answered("by-service", &[], true);
        let service = ("service", "by-service");
        assert_eq!(total("health.service.query", &[service]), 3);
        assert_eq!(total("health.service.query-tags", &[service, ("tag", "a,b")]), 2);
        assert_eq!(total("health.service.not-found", &[service]), 2);
        assert_eq!(total("catalog.service.query", &[service]), 0);
    }

    #[test]
    fn names_without_end_do_not_fill_the_memory() {
        let mut counters = Counters::default();
        let mut enter =
            |service: &str| counters.enter(service.to_owned(), "reads", "", service, None).labels[0].1.clone();
        assert_eq!(enter(&"x".repeat(LONGEST + 1)), "");
        for number in 1..MOST {
            assert_eq!(enter(&number.to_string()), number.to_string());
        }
        assert_eq!(enter("one more"), "");
        assert!(counters.get("7").is_some() && counters.list.len() == MOST);
    }
}
