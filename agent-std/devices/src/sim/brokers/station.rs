//! Gateways that take turns in reading the brokers.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    time::{Duration, SystemTime},
};

use agent_embedded::sleeping::Status;

use super::{LOCK_TIME, PLACES, World};
use crate::{
    catalog::Entry,
    device::{Gateways, Own},
    gateway::{Action, Gateway, WriteError},
    mqtt::{Announced, CONFIG, Message, OVERDUE_TIME, PATIENCE, Report, TURN_PAUSE},
    sim::{DAY, MINUTE},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Until this time.
    Off(Duration),
    /// It waits for the lock.
    Waiting(Duration),
    /// It reads the catalog.
    Begin,
    /// It cannot reach the broker, and gives up at this time.
    Connecting(Duration),
    Listening(Duration, bool),
    /// It writes that the broker cannot be reached.
    End,
    /// It reads no broker.
    Watching,
}

pub enum Done {
    Read(Option<(BTreeMap<String, Entry>, HashSet<String>)>),
    Written(Box<str>, Result<u64, WriteError>),
}

pub struct Station {
    pub state: State,
    pub started: Duration,
    pub gateway: Gateway,
    pub announced: Announced,
    pub topics: BTreeSet<String>,
    pub done: Vec<Done>,
    pub may_write: bool,
    /// When it had its last answer.
    pub answered: Duration,
}

impl Station {
    pub fn new(number: usize, place: &str, now: Duration, state: State) -> Self {
        let own = Own {
            site: "".into(),
            name: place.into(),
            reads_broker: true,
            number: [0; 8],
            start: "".into(),
            address: [10, 0, 0, number as u8 + 1].into(),
            update_interval: 5 * MINUTE,
        };
        Station {
            state,
            started: now,
            gateway: Gateway::new(own, Default::default()),
            announced: Announced::new("homeassistant"),
            topics: BTreeSet::new(),
            done: Vec::new(),
            may_write: true,
            answered: now,
        }
    }
}

impl World {
    pub fn tell(&mut self, number: usize, topic: &str, payload: &str, is_kept: bool) {
        let station = &mut self.stations[number];
        if !topic.ends_with(CONFIG) && !station.topics.contains(topic) {
            return;
        }
        let message = Message { topic, payload: payload.as_bytes(), is_kept };
        station.announced.take(self.now - station.started, message);
        let further = station.announced.requests();
        self.ask(number, further);
    }

    /// A gateway asks for topics, and gets what the broker has kept.
    fn ask(&mut self, number: usize, topics: Vec<String>) {
        for topic in topics {
            if let Some(payload) = self.brokers[number / 2].kept.get(&topic).cloned() {
                self.stations[number].topics.insert(topic.clone());
                self.tell(number, &topic, &payload, true);
            }
            self.stations[number].topics.insert(topic);
        }
    }

    /// A gateway does what is due.
    pub fn work(&mut self, number: usize) {
        let (now, is_leaderless) = (self.now, self.is_leaderless());
        if now >= self.allowed_at[number] {
            self.stations[number].may_write = true;
        }
        let is_answered = self.stations[number].may_write && !is_leaderless;
        let station = &mut self.stations[number];
        if is_answered {
            station.answered = now;
        }
        if let State::Off(until) = station.state {
            if now >= until {
                *station = match PLACES.get(number / 2) {
                    Some(place) => Station::new(number, place, now, State::Waiting(now)),
                    None => Station::new(number, "", now, State::Watching),
                };
            }
            return;
        }
        let has_lock = self.brokers.get(number / 2).is_some_and(|broker| broker.reader == Some(number));
        if has_lock && now > station.answered + LOCK_TIME {
            station.state = State::Waiting(now + TURN_PAUSE);
            return self.free(number, LOCK_TIME);
        }
        let time = now - station.started;
        match station.state {
            State::Waiting(from) => {
                let broker = &mut self.brokers[number / 2];
                if now >= from && is_answered && broker.reader.is_none() && now >= broker.free_at {
                    broker.reader = Some(number);
                    *station = Station::new(number, PLACES[number / 2], now, State::Begin);
                }
                return;
            }
            State::Connecting(_) if self.brokers[number / 2].is_up => {
                let broker = &mut self.brokers[number / 2];
                if station.announced.len() == 0 && now < broker.starts_at + OVERDUE_TIME {
                    // A new gateway believes the last wills of devices that have not reconnected yet.
                    broker.excused = broker.excused.max(now + super::CALM);
                }
                station.state = State::Listening(now, false);
                station.gateway.begin_anew(time);
                station.topics.clear();
                station.announced.begin_anew(time, [10, 0, 0, 9].into(), &station.gateway);
                let known = station.announced.requests();
                let kept = self.brokers[number / 2].kept.keys().filter(|topic| topic.ends_with(CONFIG));
                let topics = kept.cloned().chain(known).collect();
                self.ask(number, topics);
            }
            State::Connecting(until) if now >= until => {
                let why = "the MQTT broker cannot be reached";
                station.gateway.give_up(time, why, |_| true);
                station.state = State::End;
            }
            // Meanwhile, nothing is written.
            State::Connecting(_) => return,
            State::Listening(..) if !self.brokers[number / 2].is_up => {
                // The calls that have begun go on.
                station.state = State::Connecting(now + PATIENCE);
                return;
            }
            _ => {}
        }
        self.end_calls(number);
        let station = &mut self.stations[number];
        if let State::Listening(since, is_overdue) = &mut station.state {
            self.brokers[number / 2].read = now;
            for Report { node, said, is_alive } in station.announced.reports(time, &station.gateway) {
                station.gateway.take_report(time, &node, said, is_alive);
            }
            if !*is_overdue && now >= *since + OVERDUE_TIME {
                *is_overdue = true;
                let announced = &station.announced;
                station.gateway.give_up(time, "it is not announced any more", |name| !announced.has_node(name));
            }
        }
        let further = station.announced.requests();
        self.ask(number, further);
        self.begin_calls(number);
        let station = &mut self.stations[number];
        let is_finished = station.done.is_empty() && station.gateway.has_read();
        match station.state {
            State::Begin if is_finished => station.state = State::Connecting(now + PATIENCE),
            State::End if is_finished => {
                station.state = State::Waiting(now + TURN_PAUSE);
                self.free(number, Duration::ZERO);
            }
            _ => {}
        }
    }

    /// Another gateway can get the lock after some time.
    pub fn free(&mut self, number: usize, time: Duration) {
        if let Some(broker) = self.brokers.get_mut(number / 2).filter(|broker| broker.reader == Some(number)) {
            (broker.reader, broker.free_at, broker.disturbed) = (None, self.now + time, self.now);
        }
    }

    fn end_calls(&mut self, number: usize) {
        let station = &mut self.stations[number];
        let time = self.now - station.started;
        for done in std::mem::take(&mut station.done) {
            match done {
                Done::Read(Some((nodes, readers))) => {
                    station.gateway.take_others(time, Gateways { work: readers, ..Gateways::default() });
                    station.gateway.take_nodes(time, nodes);
                    station.announced.compare(time, &station.gateway);
                }
                Done::Read(None) => station.gateway.read_failed(time),
                Done::Written(name, result) => {
                    if station.gateway.end_change(time, &name, result) {
                        station.announced.avoid(time, &name);
                    }
                }
            }
        }
    }

    fn begin_calls(&mut self, number: usize) {
        let date = SystemTime::UNIX_EPOCH + 20_000 * DAY + self.now;
        let time = self.now - self.stations[number].started;
        while let Some(action) = self.stations[number].gateway.poll(time, date) {
            let (may_write, is_leaderless) = (self.stations[number].may_write, self.is_leaderless());
            let done = match action {
                Action::Read if is_leaderless => Done::Read(None),
                // Consul leaves out what a token may not read.
                Action::Read if !may_write => Done::Read(Some(Default::default())),
                Action::Read => {
                    let others = self.brokers.iter().enumerate().filter(|(_, broker)| broker.reader.is_some());
                    let others = others.filter(|(broker, _)| *broker != number / 2);
                    let readers = others.map(|(broker, _)| PLACES[broker].to_owned()).collect();
                    Done::Read(Some((self.catalog.nodes.clone(), readers)))
                }
                Action::Write(change) if is_leaderless => Done::Written(change.name, Err(WriteError::Lost)),
                Action::Write(change) if !may_write => {
                    Done::Written(change.name, Err(WriteError::Refused("Permission denied".to_owned())))
                }
                Action::Write(change) => {
                    let result = self.catalog.apply(&change);
                    if result.is_ok() && change.entry.status == Status::Critical && !change.is_removal {
                        self.check_critical(number, &change.name, &change.entry);
                    }
                    // The answer is lost now and then.
                    let is_lost = self.random.below(100) == 0;
                    Done::Written(change.name, if is_lost { Err(WriteError::Lost) } else { result })
                }
                Action::Send(..) => panic!("there is no datagram to answer"),
            };
            self.stations[number].done.push(done);
        }
    }
}
