//! Changes of a check's health and output, and when they must reach the catalog.
//!
//! A change of health is synced at once. A change of the output alone waits for half the update interval plus a random
//! time of up to one interval (rpc.md §7 "Check output deferral"), unless it is the first one: then nobody would know why
//! a new check fails. An unchanged result is not sent.

use super::{CHECK, CheckSlot, CheckType, HTTP, Local, check::STATE, log_lines, slot::flag};
use crate::{
    health::Health,
    rand::Rng,
    time::{Duration, Instant},
    wire::msgpack::{Reader, Writer},
};

/// The output of a run.
#[derive(Clone, Copy)]
pub(crate) enum Output<'a> {
    /// These texts, joined. An empty one stands for the check's address or URL, if it has one.
    Parts(&'a [&'a str]),
    /// This text, followed by the current output.
    Before(&'a str),
    /// The content of the scratch area (HTTP only).
    Scratch,
}

impl Local<'_> {
    /// The slot at `index`, if it contains a check that is not deleted.
    pub(crate) fn live_check(&mut self, index: usize) -> Option<&mut CheckSlot> {
        self.slots.check_mut(index).filter(|check| check.slot.is_live())
    }

    /// Index of the check `id`.
    pub(crate) fn check_index(&self, id: &str) -> Option<usize> {
        self.find_live(CHECK, id).map(|key| usize::from(key & !CHECK))
    }

    /// Longest time that a run of the check in slot `index` may take.
    pub(crate) fn timeout_of(&self, index: usize) -> Duration {
        self.slots.checks().get(index).map_or(Duration::ZERO, |check| check.timeout)
    }

    /// The generation of the check in slot `index`, which changes with every registration.
    pub(crate) fn generation_of(&self, index: usize) -> u8 {
        self.slots.checks().get(index).map_or(0, |check| check.generation)
    }

    /// True while a run of the check in slot `index` is under way.
    pub(crate) fn is_running(&self, index: usize) -> bool {
        self.slots.checks().get(index).is_some_and(|check| check.slot.flags & flag::RUNNING != 0)
    }

    /// Marks the check in slot `index` as running. The run may take until `due`.
    pub(crate) fn begin_run(&mut self, index: usize, due: Instant) {
        self.plan(index, flag::RUNNING | flag::TIMED, due);
    }

    /// Schedules the next run of the check in slot `index`, or the expiry of a TTL check, for `due`.
    pub(crate) fn schedule(&mut self, index: usize, due: Instant) {
        self.plan(index, flag::TIMED, due);
    }

    /// Makes the next run of the check in slot `index` begin no later than `latest`.
    pub(crate) fn hasten(&mut self, index: usize, latest: Instant) {
        let runs = |check: &&mut CheckSlot| {
            check.check_type != CheckType::Ttl && check.slot.flags & (flag::TIMED | flag::RUNNING) == flag::TIMED
        };
        if let Some(check) = self.live_check(index).filter(runs) {
            check.is_hastened |= latest < check.due;
            check.due = check.due.min(latest);
            self.next_due = None;
        }
    }

    /// Like [`Local::hasten`], for all checks that have not run yet.
    pub(crate) fn hasten_first_runs(&mut self, latest: Instant) {
        for key in self.slots.keys(super::CHECK) {
            let index = usize::from(key & !super::CHECK);
            if self.live_check(index).is_some_and(|check| (check.good, check.bad) == (0, 0)) {
                self.hasten(index, latest);
            }
        }
    }

    /// Sets the time from which `deregister_critical_after` counts for the check in slot `index`.
    pub(crate) fn count_critical_from(&mut self, index: usize, since: Instant) {
        self.next_due = None;
        if let Some(check) = self.live_check(index) {
            check.critical_since = since;
        }
    }

    /// Removes the check in slot `index` from the schedule.
    pub(crate) fn unschedule(&mut self, index: usize) {
        self.plan(index, 0, Instant::ZERO);
    }

    pub(super) fn plan(&mut self, index: usize, flags: u16, due: Instant) {
        self.next_due = None;
        if let Some(check) = self.live_check(index) {
            check.slot.flags = (check.slot.flags & !(flag::RUNNING | flag::TIMED | flag::QUEUED)) | flags;
            check.due = due;
            // After a redirect, the scratch area has the URL to request.
            if !HTTP || check.hops == 0 {
                check.scratch_len = 0;
            }
        }
    }

    /// Appends to the scratch area of the check in slot `index` (HTTP only). Returns false if not everything fitted.
    pub(crate) fn scratch_push(&mut self, index: usize, bytes: &[u8]) -> bool {
        let Some(check) = self.slots.check_mut(index) else { return false };
        let area = check.scratch_in(self.arena.get_mut(check.slot.at));
        let room = area.get_mut(usize::from(check.scratch_len)..).unwrap_or_default();
        let taken = bytes.len().min(room.len());
        room[..taken].copy_from_slice(&bytes[..taken]);
        check.scratch_len += taken as u16;
        taken == bytes.len()
    }

    /// The scratch area of the check in slot `index`, and the slot, which knows how much of the area is in use.
    pub(crate) fn scratch(&mut self, index: usize) -> Option<(&mut [u8], &mut CheckSlot)> {
        let check = self.slots.check_mut(index)?;
        Some((check.scratch_in(self.arena.get_mut(check.slot.at)), check))
    }

    /// Sets health and output of the check in slot `index`. The output is cut to its capacity.
    pub(crate) fn report(&mut self, now: Instant, rng: &mut Rng, index: usize, health: Health, output: &Output<'_>) {
        let (interval, discards) = (self.update_interval, self.discards_output);
        let output = if discards { &Output::Parts(&[]) } else { output };
        let Some(check) = self.slots.check_mut(index) else { return };
        let block = self.arena.get_mut(check.slot.at);
        let first = check.output_len == 0;
        let changed = check.say(block, output);
        let turns = check.health != health;
        if turns && health == Health::Critical {
            check.critical_since = now;
        }
        check.health = health;
        check.seal(block);
        // Log the first result even if the health stays the same. Most checks are critical before their first run.
        if turns || (first && changed) {
            log_lines::health(check, block);
        }
        let flags = &mut check.slot.flags;
        if turns {
            *flags &= !(flag::IN_SYNC | flag::SENT | flag::DEFERRED | flag::HELD);
        } else if !changed {
            return;
        } else if interval == Duration::ZERO || first {
            *flags &= !(flag::IN_SYNC | flag::SENT);
        } else {
            // A change of the output alone may wait, also if the call with the last change is still under way.
            if *flags & flag::DEFERRED == 0 && *flags & (flag::IN_SYNC | flag::SENT) != 0 {
                check.defer = now + interval / 2 + rng.up_to(interval);
                *flags |= flag::DEFERRED;
            }
            self.changed = true;
            self.next_due = None;
            return;
        }
        self.touched();
    }
}

impl CheckSlot {
    /// The scratch area in the check's block.
    fn scratch_in<'a>(&self, block: &'a mut [u8]) -> &'a mut [u8] {
        block.get_mut(self.scratch_at()..).unwrap_or_default()
    }

    /// Sets the output in the check's block. True when that is a change.
    fn say(&mut self, block: &mut [u8], output: &Output<'_>) -> bool {
        let before = self.output_len;
        let (mut kept, mut to) = (0, 0);
        if let Output::Before(prefix) = *output {
            to = prefix.len().min(self.limit.into());
            kept = self.output_in(block).floor_char_boundary(usize::from(self.limit) - to);
        }
        let Some((front, area)) = block.split_at_mut_checked(self.output as usize) else { return false };
        let Some((area, behind)) = area.split_at_mut_checked(self.limit.into()) else { return false };
        let (mut len, mut room, mut changed) = (0, area.len(), false);
        area.copy_within(..kept, to);
        let mut put = |text: &str| {
            let part = start_of(text, room);
            // What follows a cut text is left out.
            room = if part.len() < text.len() { 0 } else { room - part.len() };
            let place = &mut area[len..len + part.len()];
            changed |= place != part;
            place.copy_from_slice(part);
            len += part.len();
        };
        match *output {
            Output::Parts(parts) => {
                for part in parts {
                    put(if part.is_empty() { target(front) } else { part });
                }
            }
            Output::Before(prefix) => put(prefix),
            Output::Scratch if HTTP => {
                let new = behind.get_mut(STATE..STATE + usize::from(self.scratch_len)).unwrap_or_default();
                let len = printable(new);
                put(core::str::from_utf8(&new[..len]).unwrap_or(""));
            }
            Output::Scratch => {}
        }
        self.output_len = (len + kept) as u16;
        changed || self.output_len != before
    }

    /// Writes the record's bytes around the output: its length before it, and the state after it.
    pub(super) fn seal(&self, block: &mut [u8]) {
        let (at, len) = (self.output as usize, self.output_len);
        if let Some(head) = block.get_mut(at - 2..at) {
            head.copy_from_slice(&len.to_be_bytes());
        }
        let mut w = Writer::new(block.get_mut(at + usize::from(len)..).unwrap_or_default());
        w.text("Status");
        w.text(self.health.as_str());
    }
}

/// The start of `text` that fits into `room`. A value such as that of `celsius=21.5` is left out instead of being cut, because the
/// servers would take its first digits for a reading.
fn start_of(text: &str, room: usize) -> &[u8] {
    let (start, rest) = text.as_bytes().split_at(text.floor_char_boundary(room));
    if matches!(rest, [] | [b' ', ..]) {
        return start;
    }
    match start.iter().rposition(|byte| matches!(byte, b'=' | b' ')) {
        Some(at) if start[at] == b'=' && matches!(start[at + 1..], [b'-' | b'0'..=b'9', ..]) => &start[..=at],
        _ => start,
    }
}

/// Address or URL of a check, from the beginning of its block.
fn target(block: &[u8]) -> &str {
    let mut reader = Reader::new(block);
    reader.raw().and_then(|_token| reader.text()).unwrap_or("")
}

/// Replaces invalid UTF-8 with question marks, because the output must be text. Returns the length without an
/// incomplete character at the end.
fn printable(bytes: &mut [u8]) -> usize {
    let mut from = 0;
    while let Err(error) = core::str::from_utf8(&bytes[from..]) {
        let bad = from + error.valid_up_to();
        match error.error_len() {
            None => return bad,
            Some(len) => bytes[bad..bad + len].fill(b'?'),
        }
        from = bad;
    }
    bytes.len()
}

#[cfg(test)]
mod tests {
    use super::start_of;

    #[test]
    fn a_cut_output_has_no_part_of_a_number() {
        let text = "door=open celsius=-21.5 sent=500k";
        let cut = |room| str::from_utf8(start_of(text, room)).unwrap();
        assert_eq!([7, 20, 22, 23].map(cut), ["door=op", "door=open celsius=", "door=open celsius=", &text[..23]]);
        assert_eq!([32, 33].map(cut), ["door=open celsius=-21.5 sent=", text]);
    }
}
