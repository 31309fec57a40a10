//! Which server to call (rpc.md §5 "Server choice").
//!
//! Candidates are read from the member table for every call, so there is no list to keep up to date. Each server's name
//! is hashed with a salt, and the lowest hash wins, except that servers that have just failed come last. Before them
//! come those without the encrypted channel, if the agent prefers it. A new salt shuffles the order.

use crate::{
    api::{Member, MemberStatus},
    hash::hash,
    net::{NOWHERE, SocketAddr},
    rand::Rng,
    time::{Duration, Instant},
    wire::channel::SERVER_TAG,
};

/// How many failed servers are remembered. Consul clusters have 3 to 7 servers.
const FAILED: usize = 6;

/// Time between shuffles: 120 s plus a random time of up to 60 s, as in Consul. A new shuffle spreads the clients over
/// new servers.
const SHUFFLE: Duration = Duration::from_secs(120);

/// Added to the rank of a server that has failed, so that it comes after all others.
const BEHIND: u32 = 1 << 30;
/// Added to the rank of a server that lacks the channel, if that is preferred.
const PLAIN: u32 = 1 << 29;

/// Which connections to servers use the [encrypted channel](crate::wire::channel).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChannelMode {
    /// None. This is for drivers that use TLS.
    Off,
    /// Those to servers that offer it, unless they refuse the token. All others carry plain text. This stops an attacker
    /// who listens, but not one who poses as a server.
    Preferred,
    /// All. The agent never sends a call in plain text.
    Required,
}

/// A server that can be called, and what its tags say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// Where it answers RPC.
    pub(crate) address: SocketAddr,
    pub(crate) has_channel: bool,
    pub(crate) has_tls: bool,
}

impl Candidate {
    pub(crate) const NONE: Self = Candidate { address: NOWHERE, has_channel: false, has_tls: false };

    /// `None` unless `member` is a live server of `datacenter`.
    pub(crate) fn of(member: &Member<'_>, datacenter: &str) -> Option<Self> {
        let lives = matches!(member.status, MemberStatus::Alive | MemberStatus::Leaving);
        if !lives || !member.is_server() || member.tag("dc") != Some(datacenter) {
            return None;
        }
        Some(Candidate {
            address: SocketAddr::new(member.address.ip(), member.tag("port")?.parse().ok()?),
            has_channel: member.tag(SERVER_TAG).is_some(),
            has_tls: member.tag("use_tls").is_some(),
        })
    }
}

/// The choice of servers.
#[derive(Debug)]
pub(crate) struct Servers {
    salt: u32,
    shuffle_at: Instant,
    /// The servers that failed last, and the number of failures so far.
    failed: [SocketAddr; FAILED],
    failures: usize,
}

impl Servers {
    pub(crate) fn new(now: Instant, rng: &mut Rng) -> Self {
        Servers { salt: rng.next_u32(), shuffle_at: now + SHUFFLE, failed: [NOWHERE; FAILED], failures: 0 }
    }

    /// Chooses the server to call from `members`. The first one must be the local member.
    pub(crate) fn choose<'a>(
        &mut self,
        now: Instant,
        rng: &mut Rng,
        datacenter: &str,
        mode: ChannelMode,
        members: impl Iterator<Item = Member<'a>>,
    ) -> Option<Candidate> {
        if now >= self.shuffle_at {
            self.salt = rng.next_u32();
            self.shuffle_at = now + SHUFFLE + rng.up_to(Duration::from_secs(60));
        }
        // The lowest rank so far. Servers that have failed rank after all others.
        let mut best = (u32::MAX, None);
        for (nth, member) in members.enumerate() {
            let Some(server) = Candidate::of(&member, datacenter) else { continue };
            let is_plain = mode != ChannelMode::Off && !server.has_channel;
            if is_plain && mode == ChannelMode::Required {
                continue;
            }
            if nth == 0 {
                // We are a server ourselves: the driver connects us to our own RPC service.
                return Some(server);
            }
            let rank = (hash(self.salt, member.name.as_bytes()) >> 3) | if is_plain { PLAIN } else { 0 };
            let rank = if self.failed.contains(&server.address) { rank | BEHIND } else { rank };
            if rank < best.0 {
                best = (rank, Some(server));
            }
        }
        if best.0 >= BEHIND {
            self.failed = [NOWHERE; FAILED];
        }
        best.1
    }

    /// `server` did not answer, so others are preferred for a while.
    pub(crate) fn on_failure(&mut self, server: SocketAddr) {
        self.failed[self.failures % FAILED] = server;
        self.failures = self.failures.wrapping_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{msgpack::Writer, tags};

    fn meta(role: &str, dc: &str, port: &str) -> Vec<u8> {
        let tags = [("role", role), ("dc", dc), ("port", port)];
        let mut out = vec![0; Writer::measure(|w| tags::emit(w, &tags))];
        tags::emit(&mut Writer::new(&mut out), &tags);
        out
    }

    #[test]
    fn only_live_servers_of_our_datacenter_in_turn() {
        let (server, other, node) =
            (meta("consul", "dc1", "8300"), meta("consul", "dc2", "8300"), meta("node", "dc1", "1"));
        let member = |name, last: u8, meta, status| Member {
            name,
            address: SocketAddr::from(([127, 0, 0, last], 8301)),
            meta,
            status,
            incarnation: 1,
            vsn: [1, 5, 2, 2, 5, 4],
        };
        let table = [
            member("n", 1, &node[..], MemberStatus::Alive),
            member("a", 2, &server[..], MemberStatus::Alive),
            member("b", 3, &server[..], MemberStatus::Alive),
            member("c", 4, &server[..], MemberStatus::Failed),
            member("d", 5, &other[..], MemberStatus::Alive),
        ];
        let mut rng = Rng::from_seed(&[1; 32]);
        let mut servers = Servers::new(Instant::ZERO, &mut rng);
        let mut choose = |servers: &mut Servers, now| {
            servers.choose(now, &mut rng, "dc1", ChannelMode::Off, table.iter().copied()).unwrap().address
        };
        let first = choose(&mut servers, Instant::ZERO);
        assert_eq!(first, choose(&mut servers, Instant::ZERO));
        servers.on_failure(first);
        let second = choose(&mut servers, Instant::ZERO);
        assert_ne!(first, second);
        servers.on_failure(second);
        // All have failed: start over with the first choice.
        assert_eq!(first, choose(&mut servers, Instant::ZERO));
        let mut seen = [first; 40];
        for (nth, seen) in seen.iter_mut().enumerate() {
            *seen = choose(&mut servers, Instant::ZERO + Duration::from_secs(200 * (nth as u64 + 1)));
            assert!([2u8, 3].iter().any(|&last| *seen == SocketAddr::from(([127, 0, 0, last], 8300))));
        }
        assert!(seen.contains(&first) && seen.iter().any(|&server| server != first));
    }
}
