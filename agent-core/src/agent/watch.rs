//! Watching a key of the key-value store by blocking reads (rpc.md §5 "Blocking queries"), or several in turn.
//!
//! ```text
//! idle ──due──► KVS.Get with the last index ──► server waits ──► answer ──► event, if the value is new ──► idle
//! ```
//!
//! The lent memory holds the key and then one call. The value in an answer overwrites the call, and is reported from
//! there before the next call is written.
//!
//! A watch has a connection of its own, because a server answers the calls on one connection in order. A registration
//! on the same connection would have to wait until the key changes. Further keys share the connection and the memory of the
//! first one: each read waits for a shorter time, and the next one is for another key. Two keys belong to the application, and
//! the third one to OTA updates. The feature `beside-updates` gives the application one more.
//!
//! An agent that can have only one connection polls instead: its reads do not wait, and are calls like all others. A
//! remote agent does the same, but only reads a key again when the reply to a heartbeat says that it has changed.

mod turns;

use super::{
    Agent, CommandError, Event, StreamInput,
    calls::identity,
    memory::{WATCH_KEY, WATCH_MIN},
    streams::{StreamOutput, Usage},
    turns::Caller,
};
use crate::{
    net::SocketAddr,
    rpc::{ANSWER, Arrival, DIAL, Session, Task},
    rpc_error::ErrorKind,
    time::{Duration, Instant},
    wire::{
        msgpack::Writer,
        rpc::{Item, Method, Text, request},
    },
};
use turns::{Known, SHARE};

/// 50 s: the server is asked to wait this long for a change, and adds up to a sixteenth of this time. Routers on the
/// way may drop connections that are silent for more than a minute.
const WAIT: Duration = Duration::from_secs(50);
/// Timeout of a read.
const PATIENCE: Duration = Duration::from_micros(WAIT.as_micros() + WAIT.as_micros() / 16 + ANSWER.as_micros());
/// 1 s: minimum time between two reads, so that a key that changes all the time does not keep a small board busy.
const PAUSE: Duration = Duration::from_secs(1);
/// 100 ms: time in which the application can react to a value by watching another key, as an OTA update does for each chunk.
/// A read that had already begun would be cancelled with its connection, and the next one would need a handshake.
const REACTION: Duration = Duration::from_millis(100);
/// 10 s: time between two reads of an agent that polls.
const POLL: Duration = Duration::from_secs(10);
/// 15 s, plus a random time of up to 15 s: the wait after a failure, as in anti-entropy.
const RETRY: Duration = Duration::from_secs(15);
const LONG_KEY: &str = "a watched key has at most 128 bytes";
/// The number of keys, and the index of the one for OTA updates.
const KEYS: usize = if cfg!(feature = "beside-updates") { 4 } else { 3 };
const UPDATES: usize = 2;

/// The state of the key in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct State {
    /// The index of the last change. 0: the key does not exist.
    modified: u64,
    /// The length of the value in bytes.
    len: u32,
}

const ABSENT: State = State { modified: 0, len: 0 };

/// On which connection keys are read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    /// By blocking reads on a connection of their own.
    Waits,
    /// On the connection of all other calls. If a read is under way there, its answer is not wanted any more.
    Polls,
    /// The same, and the answer to the read that is under way is wanted.
    HasPolled,
}

/// The watched keys, and the connection to a server on which they are read.
pub(super) struct Watch<'m> {
    key: &'m mut [u8],
    /// 0: the first key is not watched.
    key_len: usize,
    /// The second key; empty: none.
    second: &'m str,
    /// The key for OTA updates; empty: none.
    updates: Text<WATCH_KEY>,
    /// A server has refused the token for the last read of that key.
    is_denied: bool,
    /// The application's third key; empty: none.
    #[cfg(feature = "beside-updates")]
    third: &'m str,
    /// What is known about each key.
    known: [Known; KEYS],
    /// The index of the key that was read last, or is being read.
    turn: usize,
    way: Way,
    /// Its memory also holds the value if the agent polls.
    session: Session<'m>,
    /// When the next read is due.
    due: Instant,
    /// The state of the key according to the answer that is arriving.
    arriving: State,
    /// The state in `arriving` still has to be reported.
    news: bool,
}

impl<'m> Watch<'m> {
    pub(super) fn new(memory: &'m mut [u8], now: Instant) -> Self {
        let at = if memory.len() < WATCH_MIN { 0 } else { WATCH_KEY };
        let (key, call) = memory.split_at_mut(at);
        Watch {
            key,
            key_len: 0,
            second: "",
            updates: Text::EMPTY,
            is_denied: false,
            #[cfg(feature = "beside-updates")]
            third: "",
            known: [Known::default(); KEYS],
            turn: KEYS - 1,
            way: Way::Waits,
            session: Session::new(call, PATIENCE),
            due: now,
            arriving: ABSENT,
            news: false,
        }
    }

    pub(super) fn fill(&mut self, out: &mut [u8]) -> usize {
        self.session.fill(out)
    }

    /// The server of the last connection, and whether that uses the encrypted channel.
    pub(super) fn server(&self) -> (SocketAddr, bool) {
        (self.session.server.address, self.session.is_encrypted)
    }

    #[cfg(feature = "channel")]
    pub(super) fn session(&mut self) -> Option<&mut Session<'m>> {
        Some(&mut self.session)
    }

    /// Handles a part of the answer to a poll.
    pub(super) fn on_polled_item(&mut self, item: &Item<'_>) {
        if self.way == Way::HasPolled {
            on_item(&mut self.arriving, item, self.session.memory());
        }
    }

    /// Whether keys are watched on a connection of their own, which is not open.
    pub(super) fn lacks_connection(&self) -> bool {
        self.way == Way::Waits && self.session.stream.is_none() && self.read_due() != Instant::END
    }

    /// When a key has to be read on the connection of all other calls.
    pub(super) fn poll_due(&self) -> Instant {
        if self.way == Way::Waits { Instant::END } else { self.read_due() }
    }

    /// When a key has to be read.
    fn read_due(&self) -> Instant {
        self.wanted().map(|key| self.known[key].not_before()).fold(Instant::END, Instant::min).max(self.due)
    }

    /// The indices of the two keys for which a heartbeat has room.
    fn in_heartbeat(&self) -> [usize; 2] {
        if self.updates.is_empty() { [0, 1] } else { [UPDATES, usize::from(self.key_len == 0)] }
    }

    /// The keys whose changes a heartbeat has to report, with their last known `ModifyIndex`.
    pub(super) fn current_keys(&self) -> [(&str, u64); 2] {
        self.in_heartbeat().map(|key| match self.known[key] {
            Known { is_current: true, told: Some(state), .. } => (self.name_of(key), state.modified),
            _ => ("", 0),
        })
    }

    /// A heartbeat has reported which keys have changed. Every other key is read after each heartbeat.
    pub(super) fn on_changed(&mut self, now: Instant, changed: [bool; 2]) {
        let asked = self.in_heartbeat();
        for key in 0..KEYS {
            let place = asked.iter().position(|asked| *asked == key);
            if place.map_or(self.known[key].is_current, |place| changed[place]) {
                self.known[key].is_current = false;
                self.due = now;
            }
        }
    }

    /// The next read need not wait any longer after a failure.
    pub(super) fn end_pause(&mut self, now: Instant) {
        self.due = now;
    }

    /// Returns true once after each change that the application has to be told about.
    pub(super) fn take_news(&mut self) -> bool {
        core::mem::take(&mut self.news)
    }

    pub(super) fn event(&self) -> Event<'_> {
        let State { modified, len } = self.arriving;
        let value = (modified > 0).then(|| self.session.kept(len as usize));
        Event::Watched { key: self.name(), value, octets: len }
    }

    /// The key that was read last.
    fn name(&self) -> &str {
        self.name_of(self.turn)
    }

    fn name_of(&self, key: usize) -> &str {
        [
            stored(self.key, self.key_len),
            self.second,
            self.updates.as_str(),
            #[cfg(feature = "beside-updates")]
            self.third,
        ][key]
    }

    /// Handles the end of an answer. The next read waits for a change after `index`.
    fn on_answer(&mut self, now: Instant, index: u64) {
        self.is_denied &= self.turn != UPDATES;
        let known = &mut self.known[self.turn];
        // The index is lower than before if another server answers and has older data, or if the servers were restored
        // from a snapshot. A wait for a change after the higher index could then last forever.
        known.index = if index < known.index { 0 } else { index };
        self.news = known.told != Some(self.arriving);
        known.told = Some(self.arriving);
        (known.overdue_at, known.has_failed) = (now + SHARE, false);
        self.due = self.due.max(if self.news { now + REACTION } else { now });
    }
}

/// The first key, which was a `&str` when it was stored.
fn stored(memory: &[u8], len: usize) -> &str {
    memory.get(..len).and_then(|key| core::str::from_utf8(key).ok()).unwrap_or("")
}

/// Handles a part of the answer.
fn on_item(state: &mut State, item: &Item<'_>, memory: &mut [u8]) {
    match *item {
        Item::Value(piece) => {
            let from = memory.len().min(state.len as usize);
            memory[from..].iter_mut().zip(piece).for_each(|(place, &byte)| *place = byte);
            state.len = state.len.saturating_add(piece.len() as u32);
        }
        // 0 would mean that the key does not exist.
        Item::Entry(modified) => state.modified = modified.max(1),
        Item::Instance(_) | Item::Record(..) | Item::Node(..) => {}
    }
}

impl<'m> Agent<'m> {
    /// Whether `key` is that of the last [`Command::Watch`](super::Command::Watch), and its first value has not arrived yet.
    /// Repeating the command would cancel that read.
    pub fn awaits_first_value(&self, key: &str) -> bool {
        let Watch { key: own, key_len, known, .. } = &self.watch;
        !key.is_empty() && own.get(..*key_len) == Some(key.as_bytes()) && known[0].told.is_none()
    }

    /// Watches a second key besides that of [`Command::Watch`](super::Command::Watch), which reads values into the same memory.
    /// An empty `key` ends it. The agent reads both keys in turn, so that a change is reported up to half a minute later.
    ///
    /// # Errors
    /// The agent cannot watch keys: it has no memory for it. Or it is remote, and the key has more than 128 bytes.
    pub fn watch_second(&mut self, now: Instant, key: &'m str) -> Result<(), CommandError> {
        if self.watch.key.is_empty() {
            return Err(CommandError::Full("watch"));
        }
        if self.is_remote() && key.len() > WATCH_KEY {
            return Err(CommandError::invalid(LONG_KEY));
        }
        self.watch.second = key;
        self.begin_watch(now, 1);
        self.settle(now);
        Ok(())
    }

    /// Like [`Agent::watch_second`], for one more key. A remote agent reads it after each heartbeat.
    ///
    /// # Errors
    /// The agent has no memory to watch keys.
    #[cfg(feature = "beside-updates")]
    pub fn watch_third(&mut self, now: Instant, key: &'m str) -> Result<(), CommandError> {
        if self.watch.key.is_empty() {
            return Err(CommandError::Full("watch"));
        }
        self.watch.third = key;
        self.begin_watch(now, KEYS - 1);
        self.settle(now);
        Ok(())
    }

    /// Watches the key that OTA updates need next, in place of their last one. The two keys of the application are not
    /// affected. All keys are read in turn, into the same memory. An empty `key` ends this watch.
    ///
    /// While this is called for one chunk after the other, the application's keys are read between them every 5 s.
    ///
    /// # Errors
    /// The agent has no memory to watch keys, or the key has more than 128 bytes. Nothing was changed.
    pub fn watch_for_updates(&mut self, now: Instant, key: &str) -> Result<(), CommandError> {
        if self.watch.key.is_empty() {
            return Err(CommandError::Full("watch"));
        }
        if key.len() > WATCH_KEY {
            return Err(CommandError::invalid(LONG_KEY));
        }
        self.watch.updates = Text::new(key);
        self.begin_watch(now, UPDATES);
        self.settle(now);
        Ok(())
    }

    /// Whether a server has refused the token for the last read of [`Agent::watch_for_updates`] that was answered.
    pub fn are_updates_denied(&self) -> bool {
        self.watch.is_denied
    }

    /// From now on, reads watched keys on the connection of all other calls to servers, one of them every ten seconds. This is for
    /// drivers that can have only one such connection, for example because of the memory that TLS takes.
    pub fn poll_watched_keys(&mut self, now: Instant) {
        self.begin_polling(now);
        self.settle(now);
    }
}

impl Agent<'_> {
    /// Starts to watch `key`, and ends the previous watch. An empty `key` only ends it.
    pub(super) fn watch_key(&mut self, now: Instant, key: &str) -> Result<(), CommandError> {
        if self.watch.key.is_empty() {
            return Err(CommandError::Full("watch"));
        }
        let Some(place) = self.watch.key.get_mut(..key.len()) else {
            return Err(CommandError::invalid(LONG_KEY));
        };
        place.copy_from_slice(key.as_bytes());
        self.watch.key_len = key.len();
        self.begin_watch(now, 0);
        Ok(())
    }

    fn begin_polling(&mut self, now: Instant) {
        self.watch.way = Way::Polls;
        self.watch.session.close();
        self.drop_watch();
        (0..KEYS).for_each(|key| self.begin_watch(now, key));
    }

    /// Forgets all about `key`, and lets it be read soon.
    fn begin_watch(&mut self, now: Instant, key: usize) {
        let watch = &mut self.watch;
        (watch.known[key], watch.due) = (Known::new(now), now);
        if watch.turn == key {
            watch.news = false;
            if watch.way == Way::HasPolled {
                watch.way = Way::Polls;
            }
        }
        // The read of another key is only cancelled if it blocks. Otherwise it might never get its answer.
        let is_in_the_way = watch.known[watch.turn].index != 0 && watch.new_key().is_some();
        if !watch.session.is_free() && (watch.turn == key || is_in_the_way) {
            watch.session.close();
            self.drop_watch();
        }
    }

    /// The next deadline of the watch's own connection.
    pub(super) fn watch_due(&self) -> Instant {
        let watch = &self.watch;
        let can_read = watch.way == Way::Waits && watch.session.is_free() && self.may_call();
        watch.session.due().min(if can_read { watch.read_due() } else { Instant::END })
    }

    /// Called after every input. Starts the next read if the last answer has been reported.
    pub(super) fn next_watch(&mut self, now: Instant) {
        let arrival = self.watch.session.on_timeout(now);
        self.on_watch_arrival(now, arrival);
        // Without a slot each for calls, the watch and checks, the checks would never run.
        if self.watch.way == Way::Waits && self.streams.len() < 3 && self.local.queue_due() != Instant::END {
            self.begin_polling(now);
        }
        if self.watch.news || now < self.watch.read_due() || !self.may_call() {
            return;
        }
        let has_connection = match self.watch.way {
            Way::Waits => self.watch.session.is_free(),
            Way::Polls | Way::HasPolled => now >= self.call_after && self.is_turn_of(Caller::Watch),
        };
        if !has_connection {
            return;
        }
        self.turns.end(Caller::Watch);
        let upgrades = self.may_upgrade(now);
        let is_remote = self.is_remote();
        let watch = &mut self.watch;
        let polls = watch.way != Way::Waits;
        // A key waits for all others, and that takes half of `WAIT` at most.
        let wait = WAIT / (1 << watch.wanted().skip(1).count());
        watch.turn = watch.next_turn(now);
        watch.known[watch.turn].is_new = false;
        watch.arriving = ABSENT;
        if watch.new_key().is_some() {
            watch.known[watch.turn].index = 0;
        } else {
            watch.due = now + if polls && !is_remote { POLL } else { PAUSE };
        }
        #[cfg(feature = "beside-updates")]
        let third = watch.third;
        let Watch { key, key_len, second, updates, known, turn, way, session, .. } = watch;
        let session = if polls { &mut self.session } else { session };
        let name = [
            stored(key, *key_len),
            *second,
            updates.as_str(),
            #[cfg(feature = "beside-updates")]
            third,
        ][*turn];
        let us = identity(self.config, &self.node, &[], self.pool.own_address().ip());
        let (seq, buffer) = session.request_buffer();
        let mut w = Writer::new(buffer);
        request::header(&mut w, seq, Method::KeyValue);
        request::key_value(&mut w, &us.scope(""), name, known[*turn].index, wait);
        // The call does not fit into the lent memory, because the ACL token is too long. Only other settings help.
        let Some(len) = w.finish() else { return self.pause_watch(now) };
        session.begin(now, Task::Watch, len);
        if polls {
            *way = Way::HasPolled;
        }
        match session.stream {
            Some(slot) if session.is_open() && (session.is_encrypted || !upgrades) => {
                self.streams.queue(slot, StreamOutput::Writable);
            }
            _ if polls => self.connect(now),
            _ => self.connect_watch(now),
        }
    }

    /// Handles the end of a poll: a server has answered it, or it is lost.
    pub(super) fn on_poll_end(&mut self, now: Instant, is_answered: bool) {
        if self.watch.way != Way::HasPolled {
            return;
        }
        self.watch.way = Way::Polls;
        match self.session.error() {
            _ if !is_answered => self.pause_watch(now),
            // With the index 0, the next read does not wait either.
            "" => {
                self.watch.on_answer(now, 0);
                self.watch.known[self.watch.turn].is_current = self.is_remote();
            }
            error => {
                warn!("watch of {}: {}", self.watch.name(), error);
                self.on_watch_error(now, ErrorKind::of(error));
            }
        }
    }

    pub(super) fn on_watch_input(&mut self, now: Instant, slot: u16, input: StreamInput<'_>) {
        let Watch { session, arriving, .. } = &mut self.watch;
        if session.stream != Some(slot) {
            return self.streams.close(slot);
        }
        let arrival = match input {
            StreamInput::Open => {
                session.on_open(now);
                self.streams.queue(slot, StreamOutput::Writable);
                Arrival::Nothing
            }
            StreamInput::Data(data) => {
                session.on_data(now, data, &mut |_, item, memory| on_item(arriving, item, memory))
            }
            StreamInput::Eof | StreamInput::Failed => session.on_end(),
        };
        match (input, self.watch.session.stream) {
            (StreamInput::Failed, _) => self.streams.forget(slot),
            (_, None) => self.streams.close(slot),
            (_, Some(_)) => {}
        }
        self.on_watch_arrival(now, arrival);
    }

    pub(super) fn on_watch_arrival(&mut self, now: Instant, arrival: Arrival) {
        match arrival {
            Arrival::Nothing => {}
            Arrival::Closed => self.drop_watch(),
            Arrival::Again => self.connect_watch(now),
            Arrival::Answered(_) if self.watch.session.error().is_empty() => {
                self.watch.on_answer(now, self.watch.session.index())
            }
            Arrival::Answered(_) => {
                warn!("watch of {}: {}", self.watch.name(), self.watch.session.error());
                self.on_watch_error(now, ErrorKind::of(self.watch.session.error()));
            }
            Arrival::Refused(refusal) if self.channel.on_refusal(refusal, now + self.config.sync_interval) => {
                self.connect_watch(now);
            }
            Arrival::Failed(..) | Arrival::Refused(_) => {
                self.watch.session.close();
                self.servers.on_failure(self.watch.session.server.address);
                self.drop_watch();
                self.pause_watch(now);
            }
        }
    }

    fn on_watch_error(&mut self, now: Instant, error: ErrorKind) {
        if self.watch.turn == UPDATES {
            self.watch.is_denied = error.is_denied();
        }
        // Only this key waits. A missing right lasts, so a remote agent saves its traffic then.
        let least = self.heartbeat_interval().filter(|_| error.is_denied()).unwrap_or(RETRY);
        let known = &mut self.watch.known[self.watch.turn];
        (known.index, known.has_failed) = (0, true);
        known.overdue_at = now + least + self.rng.up_to(RETRY);
    }

    fn pause_watch(&mut self, now: Instant) {
        self.watch.known.iter_mut().for_each(|known| known.index = 0);
        self.watch.due = now + RETRY + self.rng.up_to(RETRY);
    }

    fn drop_watch(&mut self) {
        if let Some(slot) = self.streams.of_watch() {
            self.streams.close(slot);
        }
    }

    fn connect_watch(&mut self, now: Instant) {
        self.drop_watch();
        let server = self.choose_server(now).filter(|_| self.has_server());
        // The last free connection slot is reserved for other calls.
        let spare = self.session.stream.is_some() || self.streams.has_more_free_than(1);
        let slot = server.filter(|_| spare).and_then(|_| self.streams.open(Usage::Watch, 0));
        match (server, slot) {
            (Some(server), Some(slot)) => {
                self.watch.session.connecting(now + DIAL, server, self.encrypts(now, &server), slot);
                self.streams.queue(slot, StreamOutput::Connect);
            }
            _ => {
                self.watch.session.close();
                // Try again soon: a slot becomes free when a check is over, and gossip may announce a server.
                self.watch.due = now + PAUSE;
            }
        }
    }
}
