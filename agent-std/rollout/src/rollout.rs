//! The rollout as a whole: groups, pauses, and when it stops.

mod states;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    time::Duration,
};

use agent_embedded::update::{KeyId, Metadata, Status};

use self::states::Note;
pub(crate) use self::states::State;
use crate::{Baseline, Board, Boards, DENIED, Plan, abandoned, trial::Trial, watch::Watch};

/// The most time that counts between two looks at the catalog. A board that nobody has seen was not watched.
const MAX_GAP: Duration = Duration::from_secs(10);

/// What the command must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Store the baseline, and with it the order to try. The number is the order's attempt.
    Order(String, u32, Baseline),
    /// Replace the order by its confirmation.
    Confirm(String, u32),
    /// Delete the order.
    Withdraw(String),
    /// Store the baseline of this board, or delete it.
    Remember(String, Option<Baseline>),
    /// Print this line.
    Say(String),
}

/// A rollout. It consists of rounds: each begins with [`Rollout::begin`], and ends when [`Rollout::is_over`] says so. Only
/// `device update -follow` has more than one.
#[derive(Debug)]
pub struct Rollout {
    pub(crate) plan: Plan,
    pub(crate) states: BTreeMap<String, State>,
    pub(crate) baselines: BTreeMap<String, Baseline>,
    /// The keys of boards that have refused the signature.
    other_keys: Vec<[Option<KeyId>; 2]>,
    /// The time of day at the start of the round, in seconds since 1970.
    clock: u32,
    /// The time of the last step.
    now: Duration,
    /// The size of the last group and of the largest one, and how many there were.
    size: usize,
    most: usize,
    groups: usize,
    /// Whether a board has finished since the last group began.
    has_succeeded: bool,
    /// How long the finished boards have been watched since then.
    paused: Option<Duration>,
    is_over: bool,
    actions: Vec<Action>,
}

impl Rollout {
    pub fn new(plan: Plan) -> Self {
        Rollout {
            plan,
            states: BTreeMap::new(),
            baselines: BTreeMap::new(),
            other_keys: Vec::new(),
            clock: 0,
            now: Duration::ZERO,
            size: 0,
            most: 0,
            groups: 0,
            has_succeeded: false,
            paused: None,
            is_over: false,
            actions: Vec::new(),
        }
    }

    /// Begins a round. `baselines` are those in the store, and `clock` is the time of day in seconds since 1970. There must be
    /// no order for any of the boards. The times of [`step`](Self::step) count from now.
    pub fn begin(&mut self, clock: u32, mut baselines: BTreeMap<String, Baseline>, boards: &Boards) {
        baselines.retain(|name, _| boards.contains_key(name));
        for before in baselines.values_mut().filter(|_| self.plan.goal.release().is_some()) {
            if let Some(of_release) = before.of_release.take() {
                *before = Baseline { attempt: before.attempt, ..*of_release };
            }
        }
        self.baselines = baselines;
        self.clock = clock;
        self.now = Duration::ZERO;
        self.has_succeeded = false;
        self.paused = None;
        self.is_over = false;
        for (name, board) in boards {
            if !self.states.contains_key(name)
                && let Some(state) = board.metadata.and_then(|metadata| self.resume(name, &metadata))
            {
                self.states.insert(name.clone(), state);
            }
        }
        // The groups go on where those of an earlier command have ended.
        self.size = self.states.values().filter(|state| matches!(state, State::Watched(_))).count().div_ceil(2);
        let limits = self.plan.limits;
        self.most = limits.most.of(self.candidates(boards).len()).max(limits.canary);
    }

    /// Returns the state in which an earlier command has left a board.
    fn resume(&mut self, name: &str, metadata: &Metadata) -> Option<State> {
        let release = self.plan.goal.release()?;
        if let Some((_, why)) = abandoned(metadata).filter(|(bad, _)| *bad == release && !self.plan.is_by_name) {
            let why = format!("release {release} {why}, and was rolled back. To try that again, select it with -node");
            return Some(State::Failed(why));
        }
        let before = self.baselines.get(name).filter(|before| before.to == Some(release))?;
        if self.plan.goal.is_reached(metadata) {
            self.has_succeeded = true;
            return Some(State::Watched(Watch::default()));
        }
        // Current firmware has rolled back when its order was deleted. Older firmware waits for the confirmation.
        (metadata.status == Status::Trial(release) && metadata.attempt.is_none()).then(|| {
            self.actions.push(Action::Order(name.to_owned(), before.attempt, before.clone()));
            let mut trial = Trial::new(1, None);
            trial.is_excused = true;
            State::Ordered(trial)
        })
    }

    /// Notes a board that the command has no order for, so that the summary counts it. It is none of the rollout's boards.
    pub fn leave_out(&mut self, name: String, why: String) {
        self.states.insert(name, State::Skipped(why));
    }

    /// Whether more boards have failed than may.
    pub fn is_stopped(&self) -> bool {
        self.failures() > self.plan.limits.tolerate
    }

    /// Whether a board has confirmed what it got, so that no rollback or power cut takes that away.
    pub fn has_kept(&self, name: &str) -> bool {
        matches!(self.states.get(name), Some(State::Watched(_) | State::Done | State::FailedLater(_)))
    }

    /// Whether a board itself has failed. One that rolls back because of another board has not.
    pub fn has_failed(&self, name: &str) -> bool {
        self.states.get(name).is_some_and(State::is_failure)
    }

    /// Whether the round has ended.
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// Whether another round would give an order. A board that was left out gets another turn after it has been away.
    pub fn has_work(&mut self, boards: &Boards) -> bool {
        let is_there = |name: &str| boards.get(name).is_some_and(|board| board.is_member);
        // It was flashed by cable, or reports a crash loop. Older firmware would get a release that crashes again and again.
        let has_lost = |name: &str| {
            let metadata = boards.get(name).and_then(|board| board.metadata);
            metadata.is_some_and(|it| it.attempt.is_some() && !self.plan.goal.is_reached(&it))
        };
        let is_waiting = |name: &str| {
            let metadata = boards.get(name).and_then(|board| board.metadata);
            metadata.is_some_and(|it| matches!(it.status, Status::Waiting(_)))
        };
        self.states.retain(|name, state| match state {
            State::Skipped(_) => is_there(name),
            State::Postponed => is_waiting(name),
            State::Done => !has_lost(name),
            _ => true,
        });
        !self.candidates(boards).is_empty()
    }

    fn failures(&self) -> usize {
        self.states.values().filter(|state| state.is_failure()).count()
    }

    /// Whether a board needs an order.
    ///
    /// # Errors
    /// Why it gets none, although it may lack what it should have.
    pub(crate) fn needs_order(&self, board: &Board) -> Result<bool, String> {
        let goal = self.plan.goal;
        let Some(metadata) = board.metadata else {
            let why = if board.is_member {
                "it reports nothing about updates: its settings have no update key, or its firmware does not run them"
            } else {
                "it is not a member now"
            };
            return Err(why.to_owned());
        };
        let is_newer = goal.release().is_some_and(|release| metadata.release > release) && !metadata.status.is_trial();
        Err(match metadata.status {
            _ if !board.is_member && goal.is_reached(&metadata) => {
                format!("it is not a member now. It had {goal} last")
            }
            _ if !board.is_member => "it is not a member now".to_owned(),
            _ if goal.is_reached(&metadata) => return Ok(false),
            // Only the board knows whether its emergency key has signed the release, which may then have any number.
            _ if is_newer && !self.plan.is_by_name => {
                "it has a newer release: select it with -node if the emergency key has signed this one".to_owned()
            }
            _ if metadata.is_denied => DENIED.to_owned(),
            Status::Unreadable => "it cannot read its order, and does not report why".to_owned(),
            _ if self.other_keys.contains(&keys_of(&metadata)) => {
                let keys: Vec<String> = keys_of(&metadata).iter().flatten().map(|key| format!("{key}…")).collect();
                format!("refused: not signed by its keys, which are {}. Sign with one of them", keys.join(" and "))
            }
            _ => return Ok(true),
        })
    }

    /// The boards that wait for their turn, in its order. Those that have tried the release come first, because it may be bad
    /// only on them. Sick ones come last, because they show little about it.
    pub(crate) fn candidates<'a>(&self, boards: &'a Boards) -> Vec<(&'a String, &'a Board)> {
        let waits =
            |(name, board): &(&String, &Board)| !self.states.contains_key(*name) && self.needs_order(board) == Ok(true);
        let mut waiting: Vec<_> = boards.iter().filter(waits).collect();
        let release = self.plan.goal.release();
        waiting.sort_by_cached_key(|(name, board)| {
            let status = board.metadata.map(|metadata| metadata.status);
            let has_tried = self.baselines.get(*name).is_some_and(|before| before.to == release)
                || status == release.map(Status::RolledBack);
            (!has_tried, board.severity())
        });
        waiting
    }

    /// The size of the group after one of `size` boards, or of the first one after 0.
    fn next_size(&self, size: usize) -> usize {
        (2 * size).clamp(self.plan.limits.canary, self.most)
    }

    /// Decides what to do next. `now` is the time since the round began.
    pub fn step(&mut self, now: Duration, boards: &Boards) -> Vec<Action> {
        let elapsed = now.saturating_sub(self.now).min(MAX_GAP);
        self.now = now;
        let (was_stopped, gone) = (self.is_stopped(), Board::default());
        let (mut ready, mut suspects) = (BTreeSet::new(), 0);
        let mut states = take(&mut self.states);
        states.retain(|name, state| {
            let board = boards.get(name).unwrap_or(&gone);
            match self.advance(name, state, elapsed, board) {
                Note::Nothing => {}
                Note::Ready => drop(ready.insert(name.clone())),
                Note::Suspect => suspects += 1,
                Note::Free => return false,
            }
            true
        });
        self.states = states;
        let is_stopped = self.is_stopped();
        // Nothing goes on while boards that are in doubt could still stop the rollout.
        let is_held = self.failures() + suspects > self.plan.limits.tolerate;
        if is_stopped {
            self.stop(boards, was_stopped);
        } else {
            ready.iter().for_each(|name| self.confirm(name, is_held));
        }
        let is_active = |state: &State| matches!(state, State::Ordered(_) | State::RollingBack { .. } | State::Busy(_));
        if !self.states.values().any(is_active) {
            let waiting = if is_stopped { Vec::new() } else { self.candidates(boards) };
            if is_stopped || waiting.is_empty() && suspects == 0 {
                self.end(boards);
            } else if !waiting.is_empty() && self.has_paused(elapsed) && !is_held {
                self.next_group(&waiting);
            }
        }
        take(&mut self.actions)
    }

    /// Confirms a board that is ready, unless the rollout `is_held`.
    fn confirm(&mut self, name: &str, is_held: bool) {
        let (Some(State::Ordered(trial)), Some(before)) = (self.states.get_mut(name), self.baselines.get(name)) else {
            return;
        };
        trial.is_excused |= is_held;
        trial.is_confirmed = !is_held;
        if !is_held {
            self.actions.push(Action::Confirm(name.to_owned(), before.attempt));
            self.say(name, "is healthy and keeps it");
        }
    }

    /// Withdraws all orders that are not confirmed.
    fn stop(&mut self, boards: &Boards, was_stopped: bool) {
        if !was_stopped {
            self.actions.push(Action::Say("Stopping the rollout".to_owned()));
        }
        let (mut states, gone) = (take(&mut self.states), Board::default());
        states.retain(|_, state| !matches!(state, State::Busy(_)));
        for (name, state) in &mut states {
            if matches!(state, State::Ordered(trial) if !trial.is_confirmed) {
                *state = self.withdraw(name, boards.get(name).unwrap_or(&gone), None);
            }
        }
        self.states = states;
    }

    /// Lets the pause after a group pass. Returns whether it is over.
    fn has_paused(&mut self, elapsed: Duration) -> bool {
        let pause = self.plan.limits.pause;
        if !self.has_succeeded || pause.is_zero() {
            return true;
        }
        if self.paused.is_none() {
            let (minutes, seconds) = (pause.as_secs() / 60, pause.as_secs() % 60);
            let time =
                if minutes < 10 { format!("{} s", 60 * minutes + seconds) } else { format!("{minutes} minutes") };
            self.actions.push(Action::Say(format!("Watching the finished boards for {time} before the next group")));
        }
        let paused = self.paused.map_or(Duration::ZERO, |time| time + elapsed);
        self.paused = Some(paused);
        paused >= pause
    }

    fn next_group(&mut self, waiting: &[(&String, &Board)]) {
        let is_busy = |board: &Board| board.metadata.is_some_and(|metadata| metadata.status.is_trial());
        // A board on the trial of a dead command may be the one that shows what is wrong with this release.
        let mut busy = waiting.iter().filter(|(_, board)| is_busy(board)).peekable();
        if busy.peek().is_some() {
            for (name, _) in busy {
                self.say(name, "is on the trial of an earlier command: waiting up to 13 minutes for its rollback");
                self.states.insert((*name).clone(), State::Busy(Duration::ZERO));
            }
            return;
        }
        if take(&mut self.has_succeeded) || self.size == 0 {
            self.size = self.next_size(self.size);
        }
        self.paused = None;
        self.groups += 1;
        let group = &waiting[..self.size.min(waiting.len())];
        self.actions.push(Action::Say(format!(
            "Group {}: {} of {} waiting boards",
            self.groups,
            group.len(),
            waiting.len()
        )));
        for (name, board) in group {
            let state = self.order(name, board, 1);
            self.states.insert((*name).clone(), state);
        }
    }

    /// Ends the round, and deletes the baselines that the next command does not need.
    fn end(&mut self, boards: &Boards) {
        self.is_over = true;
        let is_stopped = self.is_stopped();
        for (name, before) in take(&mut self.baselines) {
            let Some(board) = boards.get(&name) else { continue };
            let is_healthy = board.is_member && before.regression(board, &self.plan.ignored).is_none();
            let is_unchanged = board.metadata.is_some_and(|it| it.release == before.from && !it.status.is_trial());
            let is_obsolete = match self.states.get(&name) {
                Some(State::Watched(_)) => !is_stopped,
                Some(State::FailedLater(_)) => false,
                _ => is_healthy && is_unchanged,
            };
            if is_obsolete {
                self.actions.push(Action::Remember(name, before.of_release.map(|it| *it)));
            }
        }
        self.states
            .values_mut()
            .filter(|state| matches!(state, State::Watched(_)))
            .for_each(|state| *state = State::Done);
    }

    fn say(&mut self, name: &str, text: &str) {
        self.actions.push(Action::Say(format!("{name}: {text}")));
    }
}

fn keys_of(metadata: &Metadata) -> [Option<KeyId>; 2] {
    [metadata.everyday_key, metadata.emergency_key]
}

#[cfg(test)]
mod tests;
