//! Short random histories of one device and two gateways that cannot write for some time. The device changes its status, its promise and
//! its gateway, and the other one does not overhear that. In the end, the catalog must have the status of the last report that a gateway
//! has taken. If a clock is wrong by a day, only one gateway has outages, and a false alert is allowed.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

use agent_core::rand::Rng;
use agent_embedded::sleeping::{Device, Exchange, MAX_DATAGRAM, Memory, Report, Status};

use super::{DAY, catalog::Catalog};
use crate::{
    device::{Gateways, Own},
    gateway::{Action, Gateway, WriteError},
    record::{Record, RecordRow},
};

const DEVICE: Device<'_> = Device { name: "kitchen", key: &[1; 32] };
const NAMES: [&str; 2] = ["gateway-0", "gateway-1"];
/// A promise that ends in every history, and one that ends in none, in seconds.
const SHORT: u32 = 15;
const LONG: u32 = 36_000;
/// Time for the gateways to notice the end of their outages and each other's writes, and for two short promises, in seconds.
const SETTLING: u32 = 240;

/// Why a gateway cannot write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    CutOff,
    TokenDeleted,
    ReadOnly,
    NodeHidden,
    CatalogHidden,
    /// The record of the device disappears too, when its blocking query ends.
    AllHidden,
}

const OUTAGES: [Outage; 6] = [
    Outage::CutOff,
    Outage::TokenDeleted,
    Outage::ReadOnly,
    Outage::NodeHidden,
    Outage::CatalogHidden,
    Outage::AllHidden,
];

struct Station {
    gateway: Gateway,
    number: [u8; 8],
    outage: Option<Outage>,
    has_record: bool,
}

struct History {
    random: Rng,
    now: Duration,
    /// How far the clock of each gateway is ahead.
    clock_errors: [Duration; 2],
    catalog: Catalog,
    stations: [Station; 2],
    /// What the device remembers.
    memory: Memory,
    /// The last report that a gateway has taken.
    last: Report<'static>,
    /// Both gateways have taken reports.
    has_used_both: bool,
    /// What has happened, for the message of a failure.
    log: Vec<String>,
}

impl Station {
    fn new(index: usize) -> Self {
        let number = [index as u8 + 1; 8];
        let own = Own {
            site: "".into(),
            name: NAMES[index].into(),
            reads_broker: false,
            number,
            start: "01010101".into(),
            address: [10, 0, 0, 1].into(),
            update_interval: DAY,
        };
        Station { gateway: Gateway::new(own, Arc::default()), number, outage: None, has_record: false }
    }
}

impl History {
    fn new(mut random: Rng) -> Self {
        let mut clock_errors = [Duration::ZERO; 2];
        clock_errors[random.below(2)] = if random.below(4) == 0 { DAY } else { Duration::from_secs(1) };
        let mut catalog = Catalog::default();
        let record = Record { key: *DEVICE.key, services: Vec::new(), settings: String::new(), site: String::new() };
        catalog.add(DEVICE.name, record);
        let mut history = History {
            random,
            now: Duration::ZERO,
            clock_errors,
            catalog,
            stations: [0, 1].map(Station::new),
            memory: Memory::default(),
            last: Report { status: Status::Passing, within: LONG, text: "" },
            has_used_both: false,
            log: vec![format!("clock errors {clock_errors:?}")],
        };
        history.list_records(0);
        history.list_records(1);
        history.report(0, history.last);
        // Both gateways see the node. One that never has cannot check an old date, and keeps the worse report.
        history.pass(65);
        history
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len())]
    }

    fn has_wrong_clock(&self) -> bool {
        self.clock_errors.contains(&DAY)
    }

    fn note(&mut self, index: usize, what: &str) {
        self.log.push(format!("{:?}, {}: {what}", self.now, NAMES[index]));
    }

    fn set_outage(&mut self, index: usize, outage: Option<Outage>) {
        self.note(index, &format!("outage {outage:?}"));
        self.stations[index].outage = outage;
    }

    /// Lets something happen at one gateway. Reports are further apart than the clocks of gateways may be.
    fn step(&mut self) {
        let index = self.pick(&[0, 1]);
        match self.random.below(6) {
            0 | 1 => {
                let outage = self.pick(&OUTAGES);
                let index = if self.has_wrong_clock() { 0 } else { index };
                self.set_outage(index, Some(outage));
            }
            2 => self.set_outage(index, None),
            _ => {
                let status = self.pick(&[Status::Passing, Status::Passing, Status::Warning, Status::Critical]);
                let within = self.pick(&[0, SHORT, SHORT, LONG, LONG, LONG]);
                self.report(index, Report { status, within, text: "" });
            }
        }
        let seconds = self.pick(&[5, 20, 100]);
        self.pass(seconds);
    }

    fn report(&mut self, index: usize, report: Report<'static>) {
        let Station { number, has_record, .. } = self.stations[index];
        if !has_record {
            return;
        }
        self.note(index, &format!("hears {:?} within {}", report.status, report.within));
        self.last = report;
        self.has_used_both |= index != 0;
        self.memory.count += 1;
        if self.memory.gateway != number {
            // The gateway's answer tells the device its number.
            self.send(index, report);
            self.memory.gateway = number;
        }
        self.send(index, report);
    }

    /// Sends all attempts, because a gateway without rights only takes the last one.
    fn send(&mut self, index: usize, report: Report<'_>) {
        let mut exchange = Exchange::new(DEVICE, self.memory, report);
        let mut buffer = [0; MAX_DATAGRAM];
        while let Some((len, _)) = exchange.send(&mut buffer) {
            self.stations[index].gateway.take_datagram(self.now, ([10, 0, 1, 1], 4000).into(), &mut buffer[..len]);
        }
    }

    fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds {
            for index in [0, 1] {
                if self.random.below(30) == 0 {
                    self.list_records(index);
                }
                self.poll(index);
            }
            self.now += Duration::from_secs(1);
        }
    }

    /// The blocking query for the records ends.
    fn list_records(&mut self, index: usize) {
        let station = &mut self.stations[index];
        let sees_record = station.outage != Some(Outage::AllHidden);
        if matches!(station.outage, Some(Outage::CutOff | Outage::TokenDeleted)) || sees_record == station.has_record {
            return;
        }
        station.has_record = sees_record;
        let records = if sees_record { self.catalog.records() } else { Vec::new() };
        let rows = records.iter().map(|(key, index, value)| RecordRow {
            key: key.into(),
            value: Some(value),
            modify_index: *index,
        });
        station.gateway.take_records(self.now, rows.collect());
        self.note(index, &format!("lists {} records", records.len()));
    }

    fn poll(&mut self, index: usize) {
        let date = SystemTime::UNIX_EPOCH + 20_000 * DAY + self.now + self.clock_errors[index];
        while let Some(action) = self.stations[index].gateway.poll(self.now, date) {
            match action {
                Action::Send(..) => {}
                Action::Read => self.read(index),
                Action::Write(change) => {
                    let result = match self.stations[index].outage {
                        Some(Outage::CutOff) => Err(WriteError::Lost),
                        Some(Outage::TokenDeleted) => Err(WriteError::Refused("ACL not found".to_owned())),
                        Some(_) => Err(WriteError::Refused("Permission denied".to_owned())),
                        None => self.catalog.apply(&change),
                    };
                    if result.is_ok() {
                        let entry = &change.entry;
                        self.note(
                            index,
                            &format!("writes {:?} within {} {}", entry.status, entry.within, entry.output),
                        );
                    }
                    self.stations[index].gateway.end_change(self.now, &change.name, result);
                }
            }
        }
    }

    fn read(&mut self, index: usize) {
        let names = |is_powerless: bool| -> HashSet<String> {
            let stations = self.stations.iter().zip(NAMES);
            stations
                .filter(|(station, _)| station.gateway.is_powerless() == is_powerless)
                .map(|(_, name)| name.to_owned())
                .collect()
        };
        let gateways = Gateways { work: names(false), failed: names(true) };
        let Station { gateway, outage, .. } = &mut self.stations[index];
        let (nodes, gateways) = match outage {
            Some(Outage::CutOff) => return gateway.read_failed(self.now),
            Some(Outage::TokenDeleted) => return gateway.read_refused(self.now),
            Some(Outage::NodeHidden) => (BTreeMap::new(), gateways),
            Some(Outage::CatalogHidden | Outage::AllHidden) => Default::default(),
            Some(Outage::ReadOnly) | None => (self.catalog.nodes.clone(), gateways),
        };
        gateway.take_others(self.now, gateways);
        gateway.take_nodes(self.now, nodes);
    }

    /// Ends the outages in any order.
    fn settle(&mut self) {
        for index in self.pick(&[[0, 1], [1, 0]]) {
            self.set_outage(index, None);
            let seconds = self.pick(&[0, 20, 100]);
            self.pass(seconds);
            self.list_records(index);
        }
        self.pass(SETTLING);
    }

    fn is_right(&self) -> bool {
        let shown = self.catalog.nodes.get(DEVICE.name).map(|node| node.status);
        let expected = match self.last.within {
            // A removed node has no date, so the other gateway may write its older report.
            0 => return shown.is_none() || self.has_used_both,
            SHORT => Status::Critical,
            _ => self.last.status,
        };
        shown == Some(expected) || self.has_wrong_clock() && shown.is_some_and(|status| status != Status::Passing)
    }
}

/// Runs 500 histories in the place of each simulated day.
pub fn histories(seed: u64, days: u32) {
    for number in 0..500 * days {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        bytes[8..12].copy_from_slice(&number.to_le_bytes());
        let mut history = History::new(Rng::from_seed(&bytes));
        for _ in 0..2 + number % 10 {
            history.step();
        }
        history.settle();
        assert!(history.is_right(), "seed {seed}, history {number}:\n{}", history.log.join("\n"));
    }
}
