//! The devices of the house.

use std::time::Duration;

use agent_embedded::sleeping::{Device, Exchange, Key, MAX_DATAGRAM, Memory, Progress, Report, Status};

use super::{Event, GATEWAYS, World};
use crate::{record::Record, sim::MINUTE};

/// The promises of the devices, in seconds.
const PROMISES: [u32; 4] = [900, 3600, 4 * 3600, 12 * 3600];

pub struct Sleeper {
    pub device: Device<'static>,
    /// Its firmware is of the first release: while nobody answers, it wakes half as often.
    is_old: bool,
    exchange: Option<Exchange<'static>>,
    pub memory: Memory,
    pub within: u32,
    /// Counts its datagrams.
    pub sent: u32,
    /// When it has last sent one, and when a gateway has accepted its last report.
    pub spoke: Duration,
    pub accepted: Duration,
    pub is_empty: bool,
    /// Counts its batteries.
    batteries: u32,
    /// When it got the last one.
    pub renewed: Duration,
    /// When the gateway that looks after it was last disturbed.
    pub disturbed: Duration,
}

impl World {
    pub fn add(&mut self, number: usize) {
        let mut key: Key = [number as u8; 32];
        key[31] = (number >> 8) as u8;
        let name: &'static str = format!("device-{number}").leak();
        self.catalog
            .add(name, Record { key, services: Vec::new(), settings: "led=off".to_owned(), site: String::new() });
        self.sleepers.push(Sleeper {
            device: Device { name, key: Box::leak(Box::new(key)) },
            is_old: (number / PROMISES.len()).is_multiple_of(2),
            exchange: None,
            memory: Memory::default(),
            within: PROMISES[number % PROMISES.len()],
            sent: 0,
            spoke: Duration::ZERO,
            accepted: Duration::ZERO,
            is_empty: false,
            batteries: 0,
            renewed: Duration::ZERO,
            disturbed: Duration::ZERO,
        });
        let first = self.up_to(10 * MINUTE);
        self.after(first, Event::Wake(number, 0));
    }

    pub fn wake(&mut self, number: usize, battery: u32) {
        let sleeper = &mut self.sleepers[number];
        if !sleeper.is_empty && battery == sleeper.batteries {
            let report = Report { status: Status::Passing, within: sleeper.within, text: "battery=83" };
            sleeper.exchange = Some(Exchange::new(sleeper.device, sleeper.memory, report));
            self.send(number);
        }
    }

    /// A device sends its next datagram to all gateways, or gives up and sleeps.
    pub fn send(&mut self, number: usize) {
        let sleeper = &mut self.sleepers[number];
        let Some(exchange) = &mut sleeper.exchange else { return };
        let mut buffer = [0; MAX_DATAGRAM];
        let Some((len, wait)) = exchange.send(&mut buffer) else { return self.sleep(number, false) };
        sleeper.sent += 1;
        sleeper.spoke = self.now;
        let sent = sleeper.sent;
        for station in 0..GATEWAYS {
            self.transmit(Event::Report(station, number, buffer[..len].to_vec()));
        }
        self.after(Duration::from_millis(wait.into()), Event::Timeout(number, sent));
    }

    pub fn answer(&mut self, number: usize, datagram: &mut [u8]) {
        let sleeper = &mut self.sleepers[number];
        let Some(exchange) = &mut sleeper.exchange else { return };
        match exchange.receive(datagram) {
            Progress::Accepted(settings) => {
                assert_eq!(settings, b"led=off");
                sleeper.accepted = self.now;
                self.sleep(number, true);
            }
            Progress::Again => self.send(number),
            Progress::Ignored => {}
        }
    }

    fn sleep(&mut self, number: usize, is_answered: bool) {
        let sleeper = &mut self.sleepers[number];
        let Some(mut exchange) = sleeper.exchange.take() else { return };
        let time = match exchange.finish(is_answered) {
            _ if sleeper.is_old && exchange.memory.missed > 3 => sleeper.within / 5 * 4,
            time => time,
        };
        (sleeper.memory, sleeper.sent) = (exchange.memory, sleeper.sent + 1);
        let battery = sleeper.batteries;
        self.after(Duration::from_secs(time.into()), Event::Wake(number, battery));
    }

    /// A device gets a new battery.
    pub fn renew(&mut self, number: usize) {
        let sleeper = &mut self.sleepers[number];
        (sleeper.is_empty, sleeper.memory, sleeper.renewed) = (false, Memory::default(), self.now);
        sleeper.batteries += 1;
        let battery = sleeper.batteries;
        self.after(Duration::ZERO, Event::Wake(number, battery));
    }
}
