//! Decides what is sent to the network. It has no socket or clock.
//!
//! A record of an address or port makes a host that is probing for the same name rename itself. So these are only sent to
//! answer a query, and by unicast if the client accepts that. They expire soon, and are never withdrawn. Only the lists of
//! instances, which all hosts share, are sent when they change.

mod answers;
mod lists;

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    net::{IpAddr, Ipv4Addr, SocketAddrV4},
    time::Duration,
};

use agent_core::rand::Rng;
use hickory_proto::rr::RecordType;
use ipnet::Ipv4Net;
use tokio::time::Instant;

use self::{answers::Delivery, lists::Lists};
use super::{
    claims::{Claimant, Claims},
    directory::{Directory, Entry, host_name},
    wire::{Data, GROUP, Message, Name, Question, Record},
};

/// The TTL of addresses and ports in seconds. With the time between two reads of the catalog, a failed instance is in no cache
/// after ten seconds.
pub const TTL: u32 = 8;
/// The ID of our checks, which the other servers do not answer. Responders ignore the ID of a query from port 5353.
const CHECK_ID: u16 = 0x4c63;
/// Time between the first checks of two names. It spreads those of 2,000 boards over four seconds.
const CHECK_SPACING: Duration = Duration::from_millis(2);
/// So many checks begin together, so that they share a datagram.
const CHECK_BATCH: u32 = 50;
/// Maximum number of queries that wait for their answer. Clients repeat the others.
const MAX_WAITING: usize = 256;
/// Maximum number of questions of one query that are answered.
const MAX_QUESTIONS: usize = 128;
/// A multicast answer waits this long for that of a host with the same name, which has got the same query. That host may
/// have been cut off during the last check, and two conflicting records make Avahi rename itself.
const OWNER_DELAY: Duration = Duration::from_millis(375);
/// The random delay of an answer that other hosts give too, in milliseconds (RFC 6762 §6).
const SHARED_DELAY: (u32, u32) = (20, 120);
/// The same if more known answers follow the query (RFC 6762 §7.2).
const TRUNCATED_DELAY: (u32, u32) = (400, 500);

/// A datagram and its destination.
pub type Datagram = (SocketAddrV4, Vec<u8>);

pub struct Responder {
    own_address: Ipv4Addr,
    network: Ipv4Net,
    /// The addresses of this cluster's servers.
    servers: Vec<IpAddr>,
    /// Whether the health in `directory` is up to date.
    is_current: bool,
    directory: Directory,
    claims: Claims,
    lists: Lists,
    /// Whether `lists` lags behind `directory`.
    are_lists_stale: bool,
    waiting: Vec<Query>,
    /// When records were multicast, during about the last second.
    multicast_at: HashMap<(Name, RecordType), Instant>,
    rng: Rng,
}

/// A query that waits for a check, or for its delay.
struct Query {
    due: Instant,
    from: SocketAddrV4,
    id: u16,
    delivery: Delivery,
    /// Only those about our names.
    questions: Vec<Question>,
    /// The members of our lists that the client has in its cache.
    known: HashSet<Name>,
}

impl Responder {
    pub fn new(own_address: Ipv4Addr, seed: [u8; 32]) -> Self {
        Responder {
            own_address,
            network: own_address.into(),
            servers: Vec::new(),
            is_current: false,
            directory: Directory::default(),
            claims: Claims::default(),
            lists: Lists::default(),
            are_lists_stale: false,
            waiting: Vec::new(),
            multicast_at: HashMap::new(),
            rng: Rng::from_seed(&seed),
        }
    }

    /// Starts over after a time without a network, in which other hosts may have started.
    pub fn connect(&mut self, now: Instant, network: Ipv4Net) {
        self.network = network;
        self.waiting.clear();
        self.claims.forget_checks();
        let directory = std::mem::take(&mut self.directory);
        self.set_directory(now, directory);
    }

    /// Replaces our names. New host names are checked now, so that `status` has their conflicts before anybody asks.
    pub fn set_directory(&mut self, now: Instant, directory: Directory) {
        self.claims.retain(|name| directory.entries.contains_key(name));
        self.claims
            .end_conflicts_with_boards(|name, host| directory.entries.get(name).is_some_and(|it| it.is_only_at(host)));
        let mut count = 0;
        for (name, entry) in &directory.entries {
            let batch_start = now + CHECK_SPACING * (count - count % CHECK_BATCH);
            if self.claims.add(batch_start, name) && !matches!(entry, Entry::Instance(_)) {
                self.claims.check(batch_start, name);
                count += 1;
            }
        }
        self.directory = directory;
        self.are_lists_stale = true;
    }

    /// Unless the catalog `is_current`, only the names of boards are answered.
    pub fn set_cluster(&mut self, servers: Vec<IpAddr>, is_current: bool) {
        self.servers = servers;
        self.is_current = is_current;
    }

    /// Keeps the name of this machine free. systemd-resolved does not answer checks from its own machine.
    pub fn reserve_host_name(&mut self, now: Instant, host: &str) {
        let name = host_name(&host.split('.').next().unwrap_or_default().to_ascii_lowercase());
        if self.directory.entries.contains_key(&name) {
            self.claims.on_claim(now, &name, self.own_address, Claimant::Owner);
        }
    }

    /// Updates the lists of instances. The caller's interval limits the traffic that a flapping board causes.
    pub fn publish(&mut self, now: Instant) {
        self.multicast_at.retain(|_, time| now < *time + answers::MULTICAST_INTERVAL);
        self.are_lists_stale |= self.claims.take_change();
        if !(self.are_lists_stale && self.is_current) {
            return;
        }
        self.are_lists_stale = false;
        let instances = self.directory.entries.iter().filter_map(|(name, entry)| match entry {
            Entry::Instance(instance) if !self.claims.is_taken(name) && !self.claims.is_taken(&instance.host) => {
                Some((&instance.service_type, name))
            }
            _ => None,
        });
        self.lists.replace(now, instances);
    }

    pub fn handle(&mut self, now: Instant, from: SocketAddrV4, bytes: &[u8]) {
        let Some(message) = Message::parse(bytes) else { return };
        let is_from_responder = from.port() == GROUP.port();
        if message.is_response {
            if is_from_responder {
                self.on_records(now, *from.ip(), message.answers.iter().chain(&message.additionals));
            }
        } else if !message.authorities.is_empty() {
            self.on_records(now, *from.ip(), message.authorities.iter());
        } else if !(is_from_responder && message.id == CHECK_ID && self.is_server(*from.ip())) {
            self.on_query(now, from, message);
        }
    }

    /// Returns the datagrams that are due.
    pub fn poll(&mut self, now: Instant) -> Vec<Datagram> {
        let questions = self.claims.poll(now).into_iter().map(|name| {
            let is_instance = matches!(self.directory.entries.get(&name), Some(Entry::Instance(_)));
            Question { name, kind: if is_instance { RecordType::SRV } else { RecordType::A }, wants_unicast: false }
        });
        let checks = Message { id: CHECK_ID, questions: questions.collect(), ..Message::default() };
        let changes = Message { is_response: true, answers: self.lists.poll(now), ..Message::default() };
        let mut datagrams: Vec<Datagram> =
            checks.emit().into_iter().chain(changes.emit()).map(|it| (GROUP, it)).collect();
        let due: Vec<Query> = self.waiting.extract_if(.., |query| query.due <= now).collect();
        for query in due {
            datagrams.extend(self.answer(now, query));
        }
        datagrams
    }

    /// Returns when [`Responder::poll`] has something to send.
    pub fn deadline(&self) -> Option<Instant> {
        self.waiting.iter().map(|query| query.due).chain(self.claims.deadline()).chain(self.lists.deadline()).min()
    }

    /// Returns the names that other hosts have, with their addresses.
    pub fn conflicts(&self) -> impl ExactSizeIterator<Item = (&Name, Ipv4Addr)> {
        self.claims.conflicts()
    }

    pub fn left_out(&self) -> impl ExactSizeIterator<Item = &String> {
        self.directory.left_out.iter()
    }

    /// Finds the claims among the records of a response or a probe.
    fn on_records<'a>(&mut self, now: Instant, host: Ipv4Addr, records: impl Iterator<Item = &'a Record>) {
        let mut names_of_host = BTreeSet::new();
        for record in records.filter(|record| record.ttl > 0) {
            if record.data == Data::A(host) {
                names_of_host.insert(&record.name);
            }
            let Some((name, entry)) = self.directory.entries.get_key_value(&record.name) else { continue };
            if self.is_ours(host, record, entry) {
                continue;
            }
            if entry.is_only_at(host) {
                self.claims.on_own_answer(name);
            } else {
                let claimant = if record.ttl == TTL { Claimant::OtherCluster } else { Claimant::Owner };
                self.claims.on_claim(now, name, host, claimant);
            }
        }
        if !names_of_host.is_empty() {
            self.claims.on_names_of_host(host, &names_of_host);
        }
    }

    /// Whether a server of this cluster has written a record. Avahi on a server's machine has a longer TTL. Some access points
    /// repeat records from their own address.
    fn is_ours(&self, host: Ipv4Addr, record: &Record, entry: &Entry) -> bool {
        let is_repeated = match (&record.data, entry) {
            (Data::A(address), _) => entry.addresses().contains(address),
            (Data::Srv { port, host }, Entry::Instance(instance)) => (*port, host) == (instance.port, &instance.host),
            (data, _) => matches!(data, Data::Txt | Data::Nsec),
        };
        record.ttl <= TTL && (is_repeated || self.is_server(host))
    }

    fn is_server(&self, host: Ipv4Addr) -> bool {
        host == self.own_address || self.servers.contains(&host.into())
    }

    fn on_query(&mut self, now: Instant, from: SocketAddrV4, message: Message) {
        // A unicast answer must not leave this network (RFC 6762 §11).
        if !self.network.contains(from.ip()) {
            return;
        }
        let known = message.answers.iter().filter_map(|record| self.lists.known(record)).cloned();
        if message.questions.is_empty() {
            if let Some(query) = self.waiting.iter_mut().rfind(|query| query.from == from) {
                query.known.extend(known);
            }
            return;
        }
        let known = known.collect();
        let mut questions = message.questions;
        questions.retain(|it| self.directory.entries.contains_key(&it.name) || self.lists.has(&it.name));
        questions.truncate(MAX_QUESTIONS);
        if questions.is_empty() || self.waiting.len() == MAX_WAITING {
            return;
        }
        let delivery = self.delivery(from, &questions);
        let mut due = now;
        for Question { name, .. } in questions.iter().filter(|it| self.directory.entries.contains_key(&it.name)) {
            due = due.max(self.claims.check(now, name));
            if delivery == Delivery::Multicast {
                due = due.max(now + OWNER_DELAY);
            }
        }
        if delivery == Delivery::Multicast && questions.iter().any(|question| self.lists.has(&question.name)) {
            let (least, most) = if message.is_truncated { TRUNCATED_DELAY } else { SHARED_DELAY };
            let millis = least + self.rng.next_u32() % (most - least);
            due = due.max(now + Duration::from_millis(millis.into()));
        }
        self.waiting.push(Query { due, from, id: message.id, delivery, questions, known });
    }
}
