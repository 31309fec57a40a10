//! Datagrams that the gateway drops.

use std::{net::SocketAddr, time::Duration};

use super::{Gateway, may_log};
use crate::{
    PROMISE,
    record::{KEYS, is_name},
    stats::count,
};

/// Why a datagram is dropped.
pub(super) enum Refusal<'a> {
    /// The gateway that the device speaks to answers first.
    Elsewhere,
    /// It is no report.
    Malformed,
    /// There is no record of this device.
    UnknownDevice(&'a str),
    /// Another key was used.
    WrongKey(&'a str),
    /// The promise in seconds is out of range.
    Promise(&'a str, u32),
}

impl Gateway {
    /// Counts a datagram that is dropped. The log has one line a minute for each kind.
    pub(super) fn refuse(&mut self, now: Duration, from: SocketAddr, refusal: Refusal<'_>) {
        let (ip, logged) = (from.ip(), &mut self.complaints);
        let (counter, last, text) = match refusal {
            Refusal::Elsewhere => return,
            Refusal::Malformed => return count(&self.stats.malformed),
            // Anybody can send such a name, so only a valid one is logged.
            Refusal::UnknownDevice(name) if !is_name(name) => return count(&self.stats.unknown_device),
            Refusal::UnknownDevice(name) => (&self.stats.unknown_device, &mut logged.unknown_device, {
                format!(
                    "device {name} reports from {ip}, but has no record: add it with `lictor device add {name}`. If it has one, \
                     this agent's token may not read the key {KEYS}{name}"
                )
            }),
            Refusal::WrongKey(name) => (&self.stats.wrong_key, &mut logged.wrong_key, {
                format!("a report of device {name} from {ip} is ignored, because it was made with another key")
            }),
            Refusal::Promise(name, within) => (&self.stats.malformed, &mut logged.promise, {
                let shortest = PROMISE.start();
                format!("device {name} has a deadline of {within} s: use {shortest} s to 30 days. This is ignored")
            }),
        };
        count(counter);
        if may_log(last, now) {
            log::warn!("{text}");
        }
    }
}
