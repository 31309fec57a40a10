//! Writes the answer to a query, from what is known when it is due.

use std::{collections::HashSet, net::SocketAddrV4, time::Duration};

use hickory_proto::rr::RecordType;
use tokio::time::Instant;

use super::{Datagram, Query, Responder, TTL};
use crate::board_names::{
    directory::{Entry, Instance},
    wire::{Data, GROUP, Message, Name, Question, Record},
};

/// A record is multicast once in this time at most (RFC 6762 §6).
pub const MULTICAST_INTERVAL: Duration = Duration::from_secs(1);
/// No more members of a list fit into the answer to an ordinary DNS client.
const MAX_ONE_SHOT_MEMBERS: usize = 40;

/// How an answer reaches its client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    Multicast,
    Unicast,
    /// To an ordinary DNS client, which does not send from port 5353.
    OneShot,
}

impl Responder {
    pub(super) fn delivery(&self, from: SocketAddrV4, questions: &[Question]) -> Delivery {
        let accepts_unicast = |question: &Question| question.wants_unicast && !self.lists.has(&question.name);
        if from.port() != GROUP.port() {
            Delivery::OneShot
        } else if questions.iter().all(accepts_unicast) {
            Delivery::Unicast
        } else {
            Delivery::Multicast
        }
    }

    pub(super) fn answer(&mut self, now: Instant, query: Query) -> Vec<Datagram> {
        let delivery = query.delivery;
        let mut reply = Message { is_response: true, ..Message::default() };
        for question in &query.questions {
            match self.directory.entries.get(&question.name) {
                Some(Entry::Instance(instance)) => self.add_instance(now, question, instance, &mut reply),
                Some(entry) => self.add_host(now, question, entry, &mut reply),
                None => self.add_list(now, question, &query.known, delivery, &mut reply),
            }
        }
        let mut seen = HashSet::new();
        for section in [&mut reply.answers, &mut reply.additionals] {
            section.retain(|record| seen.insert(record.clone()));
        }
        match delivery {
            Delivery::Multicast => {
                reply.answers.retain(|record| self.may_multicast(now, &record.name, record.data.kind()));
                self.multicast_at.extend(reply.answers.iter().map(|it| ((it.name.clone(), it.data.kind()), now)));
                reply.emit().into_iter().map(|bytes| (GROUP, bytes)).collect()
            }
            // The source address may be forged, so it gets one datagram at most.
            Delivery::Unicast => reply.emit().into_iter().take(1).map(|bytes| (query.from, bytes)).collect(),
            Delivery::OneShot if reply.answers.is_empty() => Vec::new(),
            Delivery::OneShot => vec![(query.from, for_one_shot(reply, query.id, query.questions).emit_one_shot())],
        }
    }

    fn add_host(&self, now: Instant, question: &Question, entry: &Entry, reply: &mut Message) {
        let name = &question.name;
        let is_known = self.is_current || matches!(entry, Entry::Board(_));
        if !is_known || entry.addresses().is_empty() || !self.claims.is_free(now, name) {
            return;
        }
        if asks_for(question, RecordType::A) {
            reply.answers.extend(entry.addresses().iter().map(|address| record(name, Data::A(*address))));
            reply.additionals.push(record(name, Data::Nsec));
        } else {
            reply.answers.push(record(name, Data::Nsec));
        }
    }

    /// The address of the board is not added, because a host with that name would not have answered this query.
    fn add_instance(&self, now: Instant, question: &Question, instance: &Instance, reply: &mut Message) {
        let (name, host) = (&question.name, &instance.host);
        if !self.is_current || !self.claims.is_free(now, name) || self.claims.is_taken(host) {
            return;
        }
        if asks_for(question, RecordType::SRV) {
            reply.answers.push(record(name, Data::Srv { port: instance.port, host: host.clone() }));
        }
        if asks_for(question, RecordType::TXT) {
            reply.answers.push(record(name, Data::Txt));
        }
    }

    fn add_list(&self, now: Instant, question: &Question, known: &HashSet<Name>, how: Delivery, reply: &mut Message) {
        let name = &question.name;
        let is_listed = reply.answers.iter().any(|record| record.name == *name);
        if !self.is_current || !asks_for(question, RecordType::PTR) || is_listed {
            return;
        }
        let records = self.lists.records(name, known);
        if how == Delivery::OneShot {
            reply.answers.extend(records.take(MAX_ONE_SHOT_MEMBERS));
        } else if self.may_multicast(now, name, RecordType::PTR) {
            reply.answers.extend(records);
        }
    }

    fn may_multicast(&self, now: Instant, name: &Name, kind: RecordType) -> bool {
        self.multicast_at.get(&(name.clone(), kind)).is_none_or(|time| *time + MULTICAST_INTERVAL <= now)
    }
}

/// An ordinary DNS client needs its ID and its questions back, hears no withdrawals, and expects no NSEC record among the
/// answers (RFC 6762 §6.7).
fn for_one_shot(mut reply: Message, id: u16, questions: Vec<Question>) -> Message {
    reply.additionals.extend(reply.answers.extract_if(.., |record| record.data == Data::Nsec));
    for record in &mut reply.answers {
        record.ttl = record.ttl.min(TTL);
    }
    Message { id, questions, ..reply }
}

fn asks_for(question: &Question, kind: RecordType) -> bool {
    [kind, RecordType::ANY].contains(&question.kind)
}

fn record(name: &Name, data: Data) -> Record {
    Record { name: name.clone(), ttl: TTL, data }
}
