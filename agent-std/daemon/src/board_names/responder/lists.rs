//! The lists of DNS-SD (RFC 6763 §4, §9): the instances of each service, and the services. Browsers are told when they change.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    time::Duration,
};

use tokio::time::Instant;

use crate::board_names::wire::{Data, Name, Record};

/// The name of the list of services.
const SERVICES: &str = "_services._dns-sd._udp.local";
/// The TTL of a member in seconds. An open browser asks again before it ends.
const LIST_TTL: u32 = 120;
/// A change is sent a second time after this delay (RFC 6762 §8.3).
const REPEAT_DELAY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Lists {
    /// The members by the name of their list.
    members: BTreeMap<Name, BTreeSet<Name>>,
    /// When to send the state of a member, with its list.
    changes: BTreeSet<(Instant, Name, Name)>,
}

impl Lists {
    /// Replaces all instances. Each comes with the type of its service.
    pub fn replace<'a>(&mut self, now: Instant, instances: impl Iterator<Item = (&'a Name, &'a Name)>) {
        let mut members: BTreeMap<Name, BTreeSet<Name>> = BTreeMap::new();
        for (service_type, instance) in instances {
            members.entry(service_type.clone()).or_default().insert(instance.clone());
        }
        if !members.is_empty() {
            members.insert(SERVICES.into(), members.keys().cloned().collect());
        }
        let none = BTreeSet::new();
        for list in BTreeSet::from_iter(members.keys().chain(self.members.keys())) {
            let (before, after) = (self.members.get(list).unwrap_or(&none), members.get(list).unwrap_or(&none));
            // Other hosts may still have a service of the same type, so a type is never withdrawn.
            let removed = if **list == *SERVICES { none.difference(after) } else { before.difference(after) };
            for member in after.difference(before).chain(removed) {
                self.changes.extend([now, now + REPEAT_DELAY].map(|due| (due, list.clone(), member.clone())));
            }
        }
        self.members = members;
    }

    /// Returns the announcements and withdrawals that are due.
    pub fn poll(&mut self, now: Instant) -> Vec<Record> {
        let mut records = Vec::new();
        while self.deadline().is_some_and(|due| due <= now)
            && let Some((_, list, member)) = self.changes.pop_first()
        {
            let ttl = if self.member(&list, &member).is_some() { LIST_TTL } else { 0 };
            records.push(Record { name: list, ttl, data: Data::Ptr(member) });
        }
        records
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.changes.first().map(|(due, ..)| *due)
    }

    pub fn has(&self, list: &Name) -> bool {
        self.members.contains_key(list)
    }

    /// Returns the records of a list, without the members that the client knows.
    pub fn records<'a>(&'a self, list: &'a Name, known: &'a HashSet<Name>) -> impl Iterator<Item = Record> + 'a {
        let members = self.members.get(list).into_iter().flatten().filter(|member| !known.contains(*member));
        members.map(|member| Record { name: list.clone(), ttl: LIST_TTL, data: Data::Ptr(member.clone()) })
    }

    /// Returns our member if a client's known answer makes it needless to send it (RFC 6762 §7.1).
    pub fn known(&self, record: &Record) -> Option<&Name> {
        match &record.data {
            Data::Ptr(member) if record.ttl >= LIST_TTL / 2 => self.member(&record.name, member),
            _ => None,
        }
    }

    fn member(&self, list: &Name, member: &Name) -> Option<&Name> {
        self.members.get(list)?.get(member)
    }
}
