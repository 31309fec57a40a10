//! Decides which state of an agent is saved, and when. It does no I/O, so every driver can use it.
//!
//! The module `persist` stores the result in flash, and its documentation has the rules. A driver with other storage
//! keeps the bytes of [`Record::seal`].

mod budget;
mod record;

use core::net::SocketAddrV4;

use agent_core::{
    agent::Agent,
    net,
    pool::MemberStatus,
    time::{Duration, Instant},
    wire::{crc, crypt::Key, push_pull::Clocks},
};

use crate::{
    identity::{SERVERS, SavedState},
    provision::Settings,
};
use budget::Budget;
pub use budget::{BURST, PER_DAY};
use record::Sums;
#[cfg(feature = "persist")]
pub(crate) use record::{BODY, Body};
pub use record::{Record, SEALED};

/// How far counters are written ahead. A start skips the unused numbers: 2³² incarnations are enough for 16 million
/// starts.
pub const AHEAD: u32 = 256;
/// Minimum time between two writes for which a new list of servers is the only reason. During an upgrade of the
/// cluster, servers come and go within minutes. A list that is an hour old is new enough to find one of them.
const SERVERS_EVERY: Duration = Duration::from_secs(3600);

/// Decides when a new [`Record`] is written, and what it contains.
pub struct Saver {
    /// Checksums of the keys and servers that the agent began with, or that were written last.
    keys: u32,
    servers: u32,
    /// Checksums of the settings that they belong to.
    settings: Sums,
    budget: Budget,
    servers_due: Instant,
}

impl Saver {
    /// A saver for an agent with these settings. Call [`Saver::begin`] next.
    pub fn new(settings: &Settings<'_>) -> Self {
        let settings = Sums::of(settings);
        let (budget, servers_due) = (Budget::full(Instant::ZERO), Instant::ZERO);
        Saver { keys: settings.keys, servers: 0, settings, budget, servers_due }
    }

    /// Records that a new run begins, and returns the state that it continues with. `record` is the one that was written
    /// last, or the default before the first start. Keys and servers that belong to other settings are left out.
    ///
    /// # Errors
    /// The error of `write`, which stores the new record.
    pub fn begin<E>(
        &mut self,
        mut record: Record,
        write: impl FnOnce(&Record) -> Result<(), E>,
    ) -> Result<SavedState, E> {
        let incarnation = record.saved.incarnation;
        record.saved.epoch += 1;
        record.saved.incarnation = incarnation.saturating_add(AHEAD);
        write(&record)?;
        let Record { settings: known, mut saved } = record;
        saved.incarnation = incarnation;
        if known.keys != self.settings.keys {
            saved.keys.clear();
        }
        if known.cluster != self.settings.cluster {
            saved.servers.clear();
        }
        // Keys that are still those of the settings need not be saved.
        if !saved.keys.is_empty() {
            self.keys = sum_keys(&saved.keys);
        }
        self.servers = sum_servers(&saved.servers);
        Ok(saved)
    }

    /// Calls `write` if [`live`] state differs from `record`, the one that was written last, and the day's budget allows
    /// it. Whatever is not written now is checked again at the next call.
    ///
    /// # Errors
    /// The error of `write`. The old record then stays valid.
    pub fn save<E>(
        &mut self,
        mut record: Record,
        live: &SavedState,
        now: Instant,
        write: impl FnOnce(&Record) -> Result<(), E>,
    ) -> Result<(), E> {
        let (keys, servers) = (sum_keys(&live.keys), sum_servers(&live.servers));
        let has_keys = keys != self.keys;
        // If no server is known now, old addresses are still better than none.
        let has_servers = servers != self.servers && !live.servers.is_empty();
        let mut ahead = 0;
        if !has_keys {
            let is_due = is_behind(&record.saved, live) || has_servers && now >= self.servers_due;
            if !is_due {
                return Ok(());
            }
            match self.budget.take(now) {
                None => return Ok(()),
                Some(is_scarce) => ahead = if is_scarce { AHEAD.into() } else { 0 },
            }
        }
        let saved = &mut record.saved;
        saved.incarnation = saved.incarnation.max(live.incarnation.saturating_add(AHEAD));
        saved.clocks.member = live.clocks.member;
        // These times never go back, because they may have been written ahead.
        saved.clocks.event = saved.clocks.event.max(live.clocks.event + ahead);
        saved.clocks.query = saved.clocks.query.max(live.clocks.query + ahead);
        if has_keys {
            (saved.keys, record.settings.keys) = (live.keys.clone(), self.settings.keys);
        }
        if has_servers {
            (saved.servers, record.settings.cluster) = (live.servers.clone(), self.settings.cluster);
        }
        write(&record)?;
        self.keys = keys;
        if has_servers {
            (self.servers, self.servers_due) = (servers, now + SERVERS_EVERY);
        }
        Ok(())
    }
}

/// Whether the agent's counters have gone beyond those in flash.
fn is_behind(saved: &SavedState, live: &SavedState) -> bool {
    live.incarnation > saved.incarnation
        || live.clocks.event > saved.clocks.event
        || live.clocks.query > saved.clocks.query
        || live.clocks.member > saved.clocks.member + u64::from(AHEAD)
}

/// The part of the agent's state that is saved. Times are those of the last messages, like the [`Clocks`] of an earlier
/// run.
pub fn live(agent: &Agent<'_>) -> SavedState {
    let pool = agent.pool();
    let (member, event, query) = pool.clocks();
    let alive = pool.members().filter(|it| it.is_server() && it.status == MemberStatus::Alive);
    let addresses = alive.filter_map(|it| net::v4(it.address.ip()).map(|ip| SocketAddrV4::new(ip, it.address.port())));
    SavedState {
        epoch: 0,
        incarnation: pool.local().incarnation,
        clocks: Clocks { member: member - 1, event: event - 1, query: query - 1 },
        keys: pool.keys_wanted().as_deref().unwrap_or(pool.keys()).iter().copied().take(4).collect(),
        servers: addresses.take(SERVERS).collect(),
    }
}

impl Sums {
    fn of(settings: &Settings<'_>) -> Self {
        let keys = sum(1, settings.keys.iter().copied());
        let cluster = [settings.datacenter].into_iter().chain(settings.seeds.iter().copied());
        Sums { keys, cluster: sum(keys, cluster.map(str::as_bytes)) }
    }
}

/// Continues the checksum `sum` with a list. A CRC alone is linear, so changes in two entries could cancel each other
/// out.
fn sum<'a>(sum: u32, list: impl Iterator<Item = &'a [u8]>) -> u32 {
    list.fold(sum, |sum, bytes| (sum.rotate_left(5) ^ crc::checksum(bytes)).wrapping_mul(0x9e37_79b1))
}

fn sum_keys(keys: &[Key]) -> u32 {
    sum(1, keys.iter().map(Key::as_bytes))
}

/// The order of the servers does not matter.
fn sum_servers(servers: &[SocketAddrV4]) -> u32 {
    servers.iter().fold(1, |all, server| {
        let [a, b, c, d] = server.ip().octets();
        let [e, f] = server.port().to_be_bytes();
        all.wrapping_add(sum(0, [&[a, b, c, d, e, f][..]].into_iter()))
    })
}
