//! Joining the cluster, at the application's command or through the seeds of the configuration (gossip.md §6).

use heapless::Vec;

use super::{Event, Next, Pool, full, stats::count, stream_slot::Role};
use crate::{
    api::{CommandError, JoinError, Outcome, Reason, Ticket},
    ascii::{rsplit_once, split_once},
    memory::QueuedBytes,
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
    wire::ip,
};

/// Maximum number of joins that can wait at once.
pub(super) const JOINS: usize = 4;
/// Whether seeds may be host names.
const NAMES: bool = cfg!(feature = "names");
/// Maximum number of addresses that are tried for one seed.
const ADDRESSES: usize = if NAMES { 8 } else { 1 };

/// How a push/pull of a join ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoinEnd {
    /// There was no valid answer.
    Failed,
    /// Their state cannot be merged with ours.
    Refused,
    /// Only this agent itself answered.
    OnlyUs,
    /// Their state was merged with ours.
    Merged,
}

/// Joining through the seeds of the configuration.
#[derive(Debug)]
pub(super) struct Joins {
    /// The next seed to try, and when. After the last seed, it is the first one again.
    seed: usize,
    seed_at: Instant,
    /// We have exchanged state with a server.
    pub met_server: bool,
    /// In this round over the seeds, only this agent itself has answered.
    only_us: bool,
    /// The state of the current round over the seeds. It only matters on a server, see [`Pool::wants_seed`].
    round: Round,
    /// See [`Pool::has_joined`].
    #[cfg(feature = "watch")]
    has_joined: bool,
}

/// A server's first round over the seeds. It is repeated as long as a seed fails and no other member answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Round {
    /// No seed has failed, and no other member has answered.
    Begun,
    /// A seed has failed, and no other member has answered.
    Failed,
    /// Another member has answered.
    Met,
    /// The first round is complete.
    Complete,
}

impl Round {
    /// Records how joining through one seed has ended.
    fn note(&mut self, end: Round) {
        if matches!(self, Round::Begun | Round::Failed) {
            *self = end;
        }
    }

    /// Records that all seeds have been tried.
    fn end(&mut self) {
        *self = if *self == Round::Failed { Round::Begun } else { Round::Complete };
    }
}

#[derive(Debug)]
pub(super) struct Join {
    ticket: Ticket,
    /// The application asked for this join. Otherwise it is for a seed of the configuration.
    asked: bool,
    ignore_old: bool,
    /// The host name to look up.
    host: Option<QueuedBytes>,
    port: u16,
    step: Step,
    /// Addresses still to be tried. The last one in the list is next.
    addresses: Vec<IpAddr, ADDRESSES>,
    contacted: u16,
    /// Why it has failed so far. A silent or unreachable address does not hide what another one has answered.
    error: JoinError,
    /// This agent itself answered.
    only_us: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The host name has to be looked up.
    LookUp,
    /// The host name is being looked up.
    LookingUp,
    /// The next address has to be dialled.
    Dial,
    /// A push/pull with an address is in progress.
    Talking,
}

impl Joins {
    pub fn new(now: Instant) -> Self {
        Joins {
            seed: 0,
            seed_at: now,
            met_server: false,
            only_us: false,
            round: Round::Begun,
            #[cfg(feature = "watch")]
            has_joined: false,
        }
    }
}

/// For a board that tries new settings, and must know whether their seeds work.
#[cfg(feature = "watch")]
impl<'m> Pool<'m> {
    /// The seeds of the configuration.
    pub fn seeds(&self) -> &'m [&'m str] {
        self.config.seeds
    }

    /// Whether a join through a seed has reached another member. A member may know others without that, if they still
    /// know its address and contact it first.
    pub fn has_joined(&self) -> bool {
        self.join.has_joined
    }
}

impl Pool<'_> {
    /// Joins through a seed: `ip`, `ip:port`, `host` or `host:port`.
    ///
    /// # Errors
    /// `Full` if too many joins are waiting, `Invalid` if the seed is not valid, `Leaving`.
    pub fn join(&mut self, now: Instant, seed: &str, ignore_old: bool) -> Result<Ticket, CommandError> {
        self.enqueue_join(now, seed, ignore_old, true)
    }

    /// Whether the join in progress ignores old events.
    pub(super) fn ignores_old(&self) -> bool {
        self.queues.joins.iter().any(|join| join.step == Step::Talking && join.ignore_old)
    }

    fn enqueue_join(
        &mut self,
        now: Instant,
        seed: &str,
        ignore_old: bool,
        asked: bool,
    ) -> Result<Ticket, CommandError> {
        if self.is_leaving() {
            return Err(CommandError::Leaving);
        }
        if self.queues.joins.is_full() {
            return Err(full("joins"));
        }
        let (host, port) = split_seed(seed, self.own_address().port())?;
        let (mut step, mut name, mut addresses) = (Step::Dial, None, Vec::new());
        if let Some(ip) = ip::parse(host) {
            // The list is empty, so there is room.
            let _ = addresses.push(ip);
        } else if NAMES {
            let mail = self.mail.put(host.len()).ok_or(full("mail"))?;
            self.mail.get_mut(mail).copy_from_slice(host.as_bytes());
            (step, name) = (Step::LookUp, Some(mail));
        } else {
            return Err(CommandError::invalid("this build looks up no names: give an address"));
        }
        let ticket = self.next_ticket();
        // There is room, as checked above.
        let _ = self.queues.joins.push_back(Join {
            ticket,
            asked,
            ignore_old,
            host: name,
            port,
            step,
            addresses,
            contacted: 0,
            error: JoinError::NoAnswer,
            only_us: false,
        });
        self.go_on_joining(now);
        Ok(ticket)
    }

    /// Dials the next address of the first join in the queue. Ends joins that have no address left.
    fn go_on_joining(&mut self, now: Instant) {
        while let Some(join) = self.queues.joins.front_mut() {
            if join.step != Step::Dial {
                return;
            }
            let Some(ip) = join.addresses.pop() else {
                self.end_join(now);
                continue;
            };
            join.step = Step::Talking;
            let (ticket, address) = (join.ticket, SocketAddr::new(ip, join.port));
            if self.dial_exchange(now, address, Role::Join, true, Some(ticket)) {
                return;
            }
            // No stream was free. Count this address as tried.
            if let Some(join) = self.queues.joins.front_mut() {
                join.step = Step::Dial;
            }
        }
    }

    fn end_join(&mut self, now: Instant) {
        let Some(join) = self.queues.joins.pop_front() else { return };
        if let Some(host) = join.host.filter(|_| NAMES) {
            self.mail.free(host);
        }
        self.join.only_us |= join.only_us;
        if join.contacted > 0 {
            #[cfg(feature = "watch")]
            {
                self.join.has_joined = true;
            }
            self.join.only_us = false;
            self.periodic.heard = now;
            // The member that answered may know no server either. So the next attempt uses the next seed.
            if !join.asked {
                self.join.seed += 1;
                if self.join.seed >= self.config.seeds.len() {
                    self.join.round.end();
                } else if self.is_in_first_round() {
                    self.join.seed_at = now;
                }
            }
            // Do not announce a join after the announcement that we leave.
            if !self.is_leaving() {
                self.announce_join();
            }
            // We joined through a member that is no server, and whose table may be partial. So contact a server at
            // once.
            if !self.join.met_server && self.config.consul_rules {
                self.periodic.push_pull = now;
            }
        } else if !join.asked {
            // If only the servers are missing, there are many attempts, and only some of them are logged.
            let tells = self.is_alone() || self.stats.seed_rounds.is_multiple_of(8);
            if tells && !join.only_us {
                let seed = self.config.seeds.get(self.join.seed).copied().unwrap_or_default();
                match self.has_our_id().filter(|_| join.error == JoinError::OtherPool) {
                    Some(member) => warn!("couldn't join: address={} error=\"{} has our node ID\"", seed, member),
                    None => warn!("couldn't join: address={} error=\"{}\"", seed, join.error.text()),
                }
            }
            if !join.only_us {
                self.join.round.note(Round::Failed);
            }
            // There is no pause between two seeds, but one after the last seed.
            self.pass_seed();
            self.join.seed_at = if self.join.seed == 0 { now + self.seed_pause() } else { now };
            if tells && self.join.seed == 0 && !self.join.only_us {
                warn!("join failed, will retry: retry_interval={}s", self.seed_pause().as_secs());
            }
        }
        let only_us = (join.asked || self.join.seed == 0) && core::mem::take(&mut self.join.only_us);
        // A single server may have its own address as its only seed, so this is not repeated in each round.
        if only_us && (join.asked || self.stats.seed_rounds <= 1) {
            warn!("joining reached nobody but this agent itself: give the address of another member");
        }
        if join.asked {
            let outcome = match join.contacted {
                0 if join.only_us => Outcome::Joined(0),
                0 => Outcome::Failed(join.error.text()),
                contacted => Outcome::Joined(contacted),
            };
            self.tell(Event::Finished { ticket: join.ticket, outcome });
        }
    }

    /// Records that the member at `peer` has answered a join. It can be this agent itself.
    pub(super) fn note_met(&mut self, peer: SocketAddr) {
        if peer != self.own_address() {
            self.join.round.note(Round::Met);
        }
    }

    pub(super) fn on_join_end(&mut self, now: Instant, ticket: Ticket, end: JoinEnd) {
        if let Some(join) = self.queues.joins.front_mut().filter(|join| join.ticket == ticket) {
            join.contacted += u16::from(end == JoinEnd::Merged);
            if end == JoinEnd::Refused {
                join.error = JoinError::OtherPool;
            }
            join.only_us |= end == JoinEnd::OnlyUs;
            join.step = Step::Dial;
            self.go_on_joining(now);
        }
    }

    /// Records why the stream `at` will probably fail, if a join waits for it. Only the first join in the queue has a
    /// stream.
    pub(super) fn blame(&mut self, at: usize, why: JoinError) {
        if self.streams[at].role == Role::Join
            && let Some(join) = self.queues.joins.front_mut()
            && (join.error == JoinError::NoAnswer || !matches!(why, JoinError::NoAnswer | JoinError::Unreachable))
        {
            join.error = why;
        }
    }

    pub(super) fn next_look_up(&mut self) -> Option<Ticket> {
        let join = self.queues.joins.front_mut().filter(|join| NAMES && join.step == Step::LookUp)?;
        join.step = Step::LookingUp;
        Some(join.ticket)
    }

    pub(super) fn seed_host(&self, ticket: Ticket) -> &str {
        let join = self.queues.joins.iter().find(|join| join.ticket == ticket);
        join.and_then(|join| core::str::from_utf8(self.mail.get(join.host?)).ok()).unwrap_or("")
    }

    pub(super) fn on_resolved(&mut self, now: Instant, ticket: Ticket, addresses: &[IpAddr]) {
        let waiting = self.queues.joins.front_mut().filter(|_| NAMES);
        if let Some(join) = waiting.filter(|join| join.ticket == ticket && join.step == Step::LookingUp) {
            join.addresses.extend(addresses.iter().take(ADDRESSES).rev().copied());
            join.step = Step::Dial;
            if addresses.is_empty() {
                join.error = JoinError::UnknownName;
            }
            self.go_on_joining(now);
        }
    }

    pub(super) fn join_deadline(&self, next: &mut Next) {
        if self.wants_seed() {
            next.at(self.join.seed_at, Reason::Join);
        }
        next.at(if self.is_leaving() { self.leaving.1 } else { self.moved.announce }, Reason::Join);
    }

    /// Whether to try a seed of the configuration. We do if we know no live member, or if we need a server and know no
    /// live one.
    ///
    /// The second case occurs when all servers have got new addresses. The other members still know each other then,
    /// but none of them can tell where the servers are.
    ///
    /// A server also tries each seed once after its start. When servers start together, some of them may meet before
    /// the others listen, and a client may join one that has met nobody yet. Nobody would be alone then, and the
    /// cluster would stay in two parts.
    fn wants_seed(&self) -> bool {
        !self.config.seeds.is_empty()
            && self.queues.joins.iter().all(|join| join.asked)
            && (self.is_alone() || self.misses_servers() || self.is_in_first_round())
            && !self.is_leaving()
    }

    fn is_in_first_round(&self) -> bool {
        self.config.consul_rules && self.is_server() && self.join.round != Round::Complete
    }

    /// Whether we are not a server, and know no live server.
    fn misses_servers(&self) -> bool {
        self.config.consul_rules && !self.is_server() && self.members.servers() == 0
    }

    /// See [`Agent::reaches_server`](crate::agent::Agent::reaches_server).
    pub(crate) fn hears_server(&self, now: Instant) -> bool {
        // Without any network, it would take minutes to declare all members of a large pool failed.
        let is_deaf = now >= self.periodic.heard + self.config.timing.probe_interval.saturating_mul(5);
        self.is_leaving() || !(is_deaf || self.is_alone() || self.misses_servers())
    }

    /// Whether we know no other live member.
    pub(super) fn is_alone(&self) -> bool {
        self.members.len() == self.members.gone() + 1
    }

    /// Time between two rounds over the seeds. It is shorter if only the servers are missing, so that all members find
    /// them again within a minute.
    fn seed_pause(&self) -> Duration {
        /// 8 s: a probe and a short suspicion also need about this time to detect a dead server.
        const WITHOUT_SERVERS: Duration = Duration::from_secs(8);
        let pause = self.config.retry_join;
        if self.is_alone() || self.is_server() { pause } else { pause.min(WITHOUT_SERVERS) }
    }

    pub(super) fn on_join_time(&mut self, now: Instant) {
        if self.wants_seed() && self.join.seed_at <= now {
            self.join.seed %= self.config.seeds.len();
            let seed = self.config.seeds[self.join.seed];
            self.join.seed_at = now + self.seed_pause();
            // A seed that is not valid is skipped, like one that does not answer.
            if let Err(CommandError::Invalid(why)) = self.enqueue_join(now, seed, true, false) {
                warn!("couldn't join: address={} error=\"{}\"", seed, why);
                self.pass_seed();
            }
        }
    }

    /// The current seed has not helped, so continue with the next one.
    fn pass_seed(&mut self) {
        self.join.seed = (self.join.seed + 1) % self.config.seeds.len().max(1);
        if self.join.seed == 0 {
            self.join.round.end();
            count(&mut self.stats.seed_rounds);
        }
    }
}

/// Splits `ip`, `ip:port`, `[v6]:port`, `host` or `host:port`.
fn split_seed(seed: &str, default_port: u16) -> Result<(&str, u16), CommandError> {
    const BAD: CommandError = CommandError::invalid("a seed is host, host:port, ip, ip:port or [ipv6]:port");
    let number = |port: &str| port.parse().ok().filter(|&port| port != 0).ok_or(BAD);
    if ip::parse(seed).is_some() {
        return Ok((seed, default_port));
    }
    if let Some(rest) = seed.strip_prefix('[') {
        let (address, port) = split_once(rest, b']').ok_or(BAD)?;
        ip::parse(address).ok_or(BAD)?;
        return match port.strip_prefix(':') {
            Some(port) => Ok((address, number(port)?)),
            None if port.is_empty() => Ok((address, default_port)),
            None => Err(BAD),
        };
    }
    let (host, port) = match rsplit_once(seed, b':') {
        Some((host, port)) => (host, number(port)?),
        None => (seed, default_port),
    };
    if host.is_empty() || host.len() > 253 || host.bytes().any(|byte| byte == b':' || byte.is_ascii_whitespace()) {
        return Err(BAD);
    }
    Ok((host, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_of_every_form() {
        assert_eq!(split_seed("10.0.0.1", 8301), Ok(("10.0.0.1", 8301)));
        assert_eq!(split_seed("10.0.0.1:7", 8301), Ok(("10.0.0.1", 7)));
        assert_eq!(split_seed("fd00::1", 8301), Ok(("fd00::1", 8301)));
        assert_eq!(split_seed("[fd00::1]:9", 8301), Ok(("fd00::1", 9)));
        assert_eq!(split_seed("consul.example", 8301), Ok(("consul.example", 8301)));
        assert_eq!(split_seed("consul.example:1", 8301), Ok(("consul.example", 1)));
        for bad in ["", ":1", "a:b:c", "host:0", "host:99999", "[fd00::1", "[x]:1", "[fd00::1]:0", "a b"] {
            assert!(split_seed(bad, 1).is_err(), "{bad}");
        }
    }
}
