//! When remote boards turn critical. Only the leader knows it, in memory. This has no clock or I/O, so it can be simulated.
//! Names are in lower case, and intervals in seconds.

use std::{collections::BTreeMap, fmt, net::IpAddr, time::Duration};

/// Time between two calls of [`Deadlines::advance`], at the most.
pub const TICK: Duration = Duration::from_secs(1);
/// The longest step of the clock. After a longer one the leader was paused, and could not hear its boards.
const MAX_STEP: Duration = Duration::from_secs(2);
/// A board gives up on a reply that is overdue by this time. From then on, it is shown as late.
pub const OVERDUE: Duration = Duration::from_secs(15);
/// The time in which a board notices a dead server, and finds another one.
pub const MARGIN: Duration = Duration::from_secs(60);
/// Grace for each board that a new leader takes over, because all of them may have to connect again: 50 per second.
pub const GRACE_PER_BOARD: Duration = Duration::from_millis(20);
/// A board's heartbeats cause one write in this time, after a burst of [`WRITE_BURST`].
const WRITE_INTERVAL: Duration = Duration::from_secs(30);
/// Enough for an OTA update with its rollback, and for a few problems that come and go.
pub const WRITE_BURST: u32 = 10;
/// A new source address alone is written only this long after the last write. Some NATs change it for each connection.
const SOURCE_INTERVAL: Duration = Duration::from_secs(300);
/// Number of a board's starts that are remembered, to find that several boards take turns.
const BOOTS: usize = 4;
/// A connection that has lasted this many intervals was not forgotten by a NAT.
const LASTING_INTERVALS: u32 = 3;
/// Number of shorter connections in a row that no restart of a server explains.
const SHORT_CONNECTIONS: u8 = 3;
/// A board that always needs a new connection gets this much longer before it is late. It begins within 5 s.
const RECONNECT: Duration = Duration::from_secs(10);

/// Returns how long after its last heartbeat a board turns critical.
///
/// If a heartbeat gets lost, the board only notices that when the reply is overdue: two intervals after the last one
/// that has counted.
pub fn timeout(interval: u32) -> Duration {
    let interval = Duration::from_secs(interval.into());
    (interval + MARGIN).max(2 * (interval + OVERDUE))
}

/// The boards that one leader expects heartbeats from.
pub struct Deadlines {
    /// The caller's time at the last step.
    now: Duration,
    /// For how long this leader has been running, without its pauses. All other times are on this clock.
    clock: Duration,
    is_restored: bool,
    boards: BTreeMap<Box<str>, Board>,
}

#[derive(Default)]
struct Board {
    /// When its next heartbeat is expected.
    due: Duration,
    deadline: Duration,
    needs_sync: bool,
    /// The latest first.
    boots: [Option<u32>; BOOTS],
    duplicate_until: Duration,
    /// The first two boards that have used the name since then.
    twins: Option<Box<[Place; 2]>>,
    /// When its writes so far would end, if they were evenly spaced.
    writes_until: Duration,
    source_until: Duration,
    sender: Option<Sender>,
    connection: Connection,
}

/// The connection of a board's last heartbeat.
#[derive(Default)]
struct Connection {
    number: u32,
    boot: u32,
    /// From this time on, it has lasted.
    lasts_at: Duration,
    /// How many in a row before it have not, without a restart of the board.
    short_before: u8,
}

impl Board {
    /// Notes that a board at `place` is not the last sender. The places stay, or each turn of the twins would cause a write.
    fn note_twin(&mut self, place: Option<Place>, now: Duration, until: Duration) {
        if self.duplicate_until <= now {
            let last = self.sender.as_ref().and_then(|sender| sender.place);
            self.twins = last.zip(place).map(|places| Box::new(places.into()));
        }
        self.duplicate_until = until;
    }

    fn is_forgotten(&self) -> bool {
        self.connection.short_before >= SHORT_CONNECTIONS
    }

    fn late_at(&self) -> Duration {
        self.due + OVERDUE + if self.is_forgotten() { RECONNECT } else { Duration::ZERO }
    }
}

/// Who has sent a board's last heartbeat.
#[derive(Clone, Default)]
pub struct Sender {
    pub node_id: Box<str>,
    pub token: Box<str>,
    pub place: Option<Place>,
}

/// Where a board is.
#[derive(Clone, Copy)]
pub struct Place {
    /// Its own address.
    pub address: IpAddr,
    /// The address that its connection comes from.
    pub source: IpAddr,
}

impl fmt::Display for Place {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} (from {})", self.address, self.source)
    }
}

/// What follows from a heartbeat.
pub struct Heard {
    /// It is the board's first one since a restore.
    pub needs_sync: bool,
    /// Several boards use this name.
    pub is_duplicate: bool,
    /// Where two of them are, if that is known.
    pub twins: Option<[Place; 2]>,
}

impl Deadlines {
    /// `is_restored`: the catalog may be older than what boards have registered.
    pub fn new(now: Duration, is_restored: bool) -> Self {
        Deadlines { now, clock: Duration::ZERO, is_restored, boards: BTreeMap::new() }
    }

    /// Sets the time for the following calls.
    pub fn advance(&mut self, now: Duration) {
        self.clock += now.saturating_sub(self.now).min(MAX_STEP);
        self.now = now;
    }

    /// Gives a full timeout, and grace, to those of the catalog's live boards that have no deadline yet.
    pub fn adopt(&mut self, live: impl Iterator<Item = (impl AsRef<str>, u32)>) {
        let new: Vec<_> = live.filter(|(name, _)| !self.boards.contains_key(name.as_ref())).collect();
        let grace = GRACE_PER_BOARD * u32::try_from(new.len()).unwrap_or(u32::MAX);
        for (name, interval) in new {
            let due = self.clock + Duration::from_secs(interval.into());
            let deadline = self.clock + timeout(interval) + grace;
            let board = Board { due, deadline, needs_sync: self.is_restored, ..Board::default() };
            self.boards.insert(name.as_ref().into(), board);
        }
    }

    /// Notes a heartbeat. `boot` is random for each start of a board, so an earlier value comes from another board.
    pub fn heard(&mut self, name: &str, interval: u32, boot: u32, sender: Sender) -> Heard {
        let board = self.boards.entry(name.into()).or_default();
        board.due = self.clock + Duration::from_secs(interval.into());
        board.deadline = self.clock + timeout(interval);
        if board.boots[0] != Some(boot) {
            if board.boots.contains(&Some(boot)) {
                board.note_twin(sender.place, self.clock, board.deadline);
            }
            board.boots.rotate_right(1);
            board.boots[0] = Some(boot);
        }
        board.sender = Some(sender);
        let is_duplicate = self.clock < board.duplicate_until;
        let twins = board.twins.as_deref().copied().filter(|_| is_duplicate);
        Heard { needs_sync: std::mem::take(&mut board.needs_sync), is_duplicate, twins }
    }

    /// Notes on which connection a heartbeat that was [heard](Deadlines::heard) has come. The `number` 0 is unknown.
    pub fn note_connection(&mut self, name: &str, interval: u32, boot: u32, number: u32) {
        let Some(Board { connection: last, .. }) = self.boards.get_mut(name) else { return };
        let lasts_at = self.clock + LASTING_INTERVALS * Duration::from_secs(interval.into());
        if number == 0 || last.number == 0 || last.boot != boot {
            *last = Connection { number, boot, lasts_at, short_before: 0 };
        } else if last.number != number {
            *last = Connection { number, boot, lasts_at, short_before: last.short_before.saturating_add(1) };
        } else if last.lasts_at <= self.clock {
            last.short_before = 0;
        }
    }

    /// Returns the boards that lose one connection after the other, as behind a NAT that forgets them between heartbeats.
    pub fn forgotten(&self) -> impl Iterator<Item = &str> {
        self.boards.iter().filter(|(_, board)| board.is_forgotten()).map(|(name, _)| &**name)
    }

    /// Notes that a board with another ID was refused this name. That renews no deadline.
    pub fn note_duplicate(&mut self, name: &str, interval: u32, place: Option<Place>) {
        if let Some(board) = self.boards.get_mut(name) {
            board.note_twin(place, self.clock, self.clock + timeout(interval));
        }
    }

    /// Forgets that several boards have used this name.
    pub fn end_duplicate(&mut self, name: &str) {
        if let Some(board) = self.boards.get_mut(name) {
            board.duplicate_until = self.clock;
        }
    }

    /// Whether the heartbeat that was just heard may cause a write. If so, the write is counted.
    pub fn may_write(&mut self, name: &str, is_only_source: bool) -> bool {
        let Some(board) = self.boards.get_mut(name) else { return false };
        let writes_until = board.writes_until.max(self.clock) + WRITE_INTERVAL;
        let is_allowed = writes_until <= self.clock + WRITE_BURST * WRITE_INTERVAL
            && (!is_only_source || board.source_until <= self.clock);
        if is_allowed {
            (board.writes_until, board.source_until) = (writes_until, self.clock + SOURCE_INTERVAL);
        }
        is_allowed
    }

    /// For how long a board's heartbeat has been overdue.
    pub fn overdue(&self, name: &str) -> Duration {
        self.boards.get(name).map_or(Duration::ZERO, |board| self.clock.saturating_sub(board.due))
    }

    /// Returns the boards whose heartbeats are [`OVERDUE`].
    pub fn late(&self) -> impl Iterator<Item = &str> {
        self.boards.iter().filter(|(_, board)| board.late_at() <= self.clock).map(|(name, _)| &**name)
    }

    /// Returns the boards whose deadlines have passed, with the sender if this leader has heard one.
    pub fn expired(&self) -> impl Iterator<Item = (String, Option<Sender>)> {
        let expired = self.boards.iter().filter(|(_, board)| board.deadline <= self.clock);
        expired.map(|(name, board)| (name.to_string(), board.sender.clone()))
    }

    /// Forgets an expired board once the catalog shows that, unless it has been heard in the meantime.
    pub fn forget(&mut self, name: &str) {
        if self.boards.get(name).is_some_and(|board| board.deadline <= self.clock) {
            self.boards.remove(name);
        }
    }
}
