//! Helps a board back to its servers. It chooses among the addresses of a server's name, remembers the last good one, says when
//! to ask for a new DHCP lease, and reports the cause of an outage. It does no I/O, so every driver can use it.

use core::net::{Ipv4Addr, SocketAddrV4};

use agent_core::{
    agent::{Agent, Target},
    net,
    time::Instant,
    wire::crc,
};

use crate::{
    identity::SavedState,
    outage::{Cause, Outage, Report},
    resolver::{LookUp, Need},
};

/// Seconds without a server until the first request for a new lease. The pause then doubles, up to the second value.
const RENEW_SECS: [u32; 2] = [15, 120];
/// A shorter outage is not reported. Other members need about this long to declare a gossiping board failed.
const REPORT_SECS: u32 = 5;
/// The same for a remote board, which the leader awaits for a minute, and after a start, when Wi-Fi and DHCP need some time.
const PATIENT_REPORT_SECS: u32 = 30;
/// The settings have at most four seeds.
const NAMES: usize = 4;
/// A look-up uses fewer IDs than this.
const IDS: u16 = 256;

/// What a board knows about the way to its servers.
#[derive(Clone, Copy, Debug)]
pub struct Recovery {
    /// The server that it has reached last. Its port is 0 if there is none.
    server: SocketAddrV4,
    /// The address that the last look-up has led to.
    dialed: SocketAddrV4,
    /// The name that was looked up last comes first.
    names: [Name; NAMES],
    /// The value of [`Outage::seconds_with_address`] at the last request for a lease.
    renewed: u32,
    /// [`Report::number`] of the next report.
    number: u32,
    /// The ID of the next DNS query, without the part that comes from the clock.
    next_id: u16,
    has_dns_failed: bool,
    is_connected: bool,
}

/// The host name of a seed.
#[derive(Clone, Copy, Debug)]
struct Name {
    checksum: u32,
    /// The argument of [`LookUp::new`] for the next look-up.
    lowest: u32,
}

/// What the driver has to do after [`Recovery::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Ask the DHCP server whether the lease still holds, and keep the address meanwhile.
    RenewLease,
    /// Save the state: see [`Recovery::complete`].
    Save,
}

impl Recovery {
    /// That of a board that has never reached a server. It is all zero bits.
    pub const NEW: Self = {
        const NOWHERE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0);
        Recovery {
            server: NOWHERE,
            dialed: NOWHERE,
            names: [Name { checksum: 0, lowest: 0 }; NAMES],
            renewed: 0,
            number: 0,
            next_id: 0,
            has_dns_failed: false,
            is_connected: false,
        }
    };

    /// Takes random bits from a new agent, and the last good address from the state of an earlier run.
    pub fn resume(&mut self, agent: &mut Agent<'_>, saved: &SavedState) {
        self.next_id = agent.random_number() as u16;
        if let Some(server) = saved.servers.first() {
            self.server = *server;
        }
    }

    /// Adds the last good address to the [`live`](crate::saving::live) state of a remote board, which has no members.
    pub fn complete(&self, agent: &Agent<'_>, live: &mut SavedState) {
        if agent.is_remote() && self.server.port() != 0 {
            // The list is empty, so there is room.
            let _ = live.servers.push(self.server);
        }
    }

    /// Begins a look-up. Of the addresses of a seed, it takes the one that has worked, or else the one after that which has failed.
    /// DNS servers change the order of their answers, so addresses take turns by their values.
    pub fn begin_look_up(&mut self, now: Instant, name: &str, need: Need) -> LookUp {
        let id = self.next_id.wrapping_add(now.as_micros() as u16);
        self.next_id = id.wrapping_add(IDS);
        let lowest = if matches!(need, Need::Check { .. }) { 0 } else { *self.lowest_of(name) };
        LookUp::new(now, id, lowest.into())
    }

    /// That look-up has ended. Returns the address to connect to. If a remote board has `found` none, that is the last good one.
    pub fn end_look_up(&mut self, name: &str, need: Need, found: Option<Ipv4Addr>) -> Option<SocketAddrV4> {
        let port = match need {
            Need::Check { port, .. } => return found.map(|address| SocketAddrV4::new(address, port)),
            Need::Server { port, .. } => port,
            Need::Seed(_) => 0,
        };
        self.has_dns_failed = found.is_none();
        self.dialed = self.server;
        if let Some(address) = found {
            *self.lowest_of(name) = address.to_bits().wrapping_add(1);
            self.dialed = SocketAddrV4::new(address, port);
        } else {
            // When DNS is back, the board only gets another address if the name has lost this one.
            *self.lowest_of(name) = self.server.ip().to_bits();
        }
        Some(self.dialed).filter(|server| server.port() != 0)
    }

    /// Follows the agent. Call it whenever the agent has worked, and every few seconds while it reaches no server. `missing` is
    /// the link or the lease, if the board lacks one. `millis` is the time for [`Outage::note`].
    pub fn step(
        &mut self,
        agent: &mut Agent<'_>,
        outage: &mut Outage,
        missing: Option<Cause>,
        millis: u32,
    ) -> Option<Action> {
        let beyond = if self.has_dns_failed { Cause::NoDns } else { Cause::NoRoute };
        let cause = missing.or((!agent.reaches_server()).then_some(beyond));
        outage.note(millis, cause);
        let is_connected = cause.is_none() && agent.is_connected();
        let was_connected = core::mem::replace(&mut self.is_connected, is_connected);
        if is_connected && !was_connected {
            return self.on_connected(agent, outage);
        }
        let [first, longest] = RENEW_SECS;
        let seconds = outage.seconds_with_address();
        if seconds < self.renewed + self.renewed.clamp(first, longest) {
            return None;
        }
        self.renewed = seconds;
        Some(Action::RenewLease)
    }

    /// Moves `name` to the front, and returns its [`Name::lowest`].
    fn lowest_of(&mut self, name: &str) -> &mut u32 {
        let checksum = crc::checksum(name.as_bytes());
        let mut moved = Name { checksum, lowest: 0 };
        for at in 0..NAMES {
            core::mem::swap(&mut self.names[at], &mut moved);
            if moved.checksum == checksum {
                self.names[0] = moved;
                break;
            }
        }
        &mut self.names[0].lowest
    }

    /// DNS also fails if the whole uplink does. A board with a `former` server has tried that address all the time, so it has only
    /// needed DNS if the server has moved. With several seeds, it may just have returned to another one.
    fn has_needed_dns(&self, former: SocketAddrV4) -> bool {
        let is_only_seed = self.names[1].checksum == 0 && self.server.ip() == self.dialed.ip();
        former.port() == 0 || (is_only_seed && self.server.ip() != former.ip())
    }

    fn on_connected(&mut self, agent: &mut Agent<'_>, outage: &mut Outage) -> Option<Action> {
        let former = self.server;
        self.server = match agent.current_server() {
            Some(Target::Address(address)) => {
                net::v4(address.ip()).map_or(former, |ip| SocketAddrV4::new(ip, address.port()))
            }
            Some(Target::Name(..)) => self.dialed,
            None => former,
        };
        if self.dialed.ip().to_bits().wrapping_add(1) == self.names[0].lowest {
            self.names[0].lowest -= 1;
        }
        if !self.has_needed_dns(former) {
            outage.excuse_dns();
        }

        let (cause, seconds) = outage.end();
        let least = if self.number == 0 || agent.is_remote() { PATIENT_REPORT_SECS } else { REPORT_SECS };
        if seconds >= least {
            agent.report_outage(Report { number: self.number, cause, seconds }.text().as_str());
        }
        self.number += 1;
        self.renewed = 0;
        self.has_dns_failed = false;
        (self.server != former).then_some(Action::Save)
    }
}

#[cfg(test)]
#[cfg(feature = "channel")]
mod tests;
