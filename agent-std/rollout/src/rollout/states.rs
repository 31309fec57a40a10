//! The states of one board in a rollout, and what leads from one to the next.

use std::time::Duration;

use agent_embedded::update::Status;

use super::{Action, Rollout, keys_of};
use crate::{
    Baseline, Board, Goal, panic_note,
    trial::{ROLLBACK, Trial, Verdict},
    watch::{Condition, SETTLE, Watch},
};

/// What has become of a board. One without a state has not had its turn.
#[derive(Debug)]
pub(crate) enum State {
    /// It has been on the trial of another command for so long.
    Busy(Duration),
    Ordered(Trial),
    /// Its order was withdrawn. Times so far: in all, and since it is back.
    RollingBack {
        failure: Option<String>,
        waited: Duration,
        back: Duration,
        /// Whether it has reported a trial since then.
        was_on_trial: bool,
    },
    /// It has kept what it got.
    Watched(Watch),
    /// The same in an earlier round.
    Done,
    /// It is left out, and that says nothing about the release.
    Skipped(String),
    /// The same because its firmware has delayed the restart. It gets another turn when it no longer does.
    Postponed,
    Failed(String),
    /// It has failed after it had kept what it got.
    FailedLater(String),
}

impl State {
    pub fn is_failure(&self) -> bool {
        matches!(self, State::Failed(_) | State::FailedLater(_) | State::RollingBack { failure: Some(_), .. })
    }
}

/// What a step has found about a board.
pub(super) enum Note {
    Nothing,
    Ready,
    Suspect,
    /// It has no state any more.
    Free,
}

impl Rollout {
    /// Moves a board on by the `elapsed` time.
    pub(super) fn advance(&mut self, name: &str, state: &mut State, elapsed: Duration, board: &Board) -> Note {
        let is_on_trial = board.metadata.is_some_and(|metadata| metadata.status.is_trial());
        match state {
            State::Busy(_) if !is_on_trial || !board.is_member => return Note::Free,
            State::Busy(waited) if *waited > ROLLBACK => {
                *state = State::Skipped("it is still on the trial of another command".to_owned());
            }
            State::Busy(waited) => *waited += elapsed,
            State::Ordered(_) => return self.advance_trial(name, state, elapsed, board),
            State::RollingBack { failure, waited, back, was_on_trial } => {
                *was_on_trial |= is_on_trial;
                let before = self.baselines.get(name);
                let is_back = board.is_member
                    && board.metadata.is_some()
                    && !is_on_trial
                    && before.is_none_or(|it| it.new_problem(board).is_none());
                let is_healthy = before.is_none_or(|it| it.regression(board, &self.plan.ignored).is_none());
                *waited += elapsed;
                *back = if is_back { *back + elapsed } else { Duration::ZERO };
                if is_back && (is_healthy || *back > SETTLE) {
                    *state = self.withdrawn(failure.take(), &self.what_it_has(board, *was_on_trial));
                } else if *waited > ROLLBACK {
                    *state =
                        self.withdrawn(failure.take(), ". It has not reported a rollback in time: check it on site");
                }
            }
            State::Watched(watch) => {
                let Some(before) = self.baselines.get_mut(name) else { return Note::Nothing };
                let why = match watch.judge(elapsed, board, before, &self.plan) {
                    Condition::Healthy => {
                        if watch.concern.take().is_some() {
                            self.say(name, "healthy again");
                        }
                        return Note::Nothing;
                    }
                    Condition::Suspect(why) => {
                        if watch.concern.as_ref() != Some(&why) {
                            let time =
                                if board.is_member && board.metadata.is_some() { "a minute" } else { "3 minutes" };
                            self.say(name, &format!("{why}: waiting up to {time} for it to recover"));
                        }
                        watch.concern = Some(why);
                        return Note::Suspect;
                    }
                    Condition::Starting(_) => return Note::Suspect,
                    Condition::Failed(why) => why,
                    Condition::Crashed => {
                        before.has_crashed = true;
                        self.actions.push(Action::Remember(name.to_owned(), Some(before.clone())));
                        format!("it has crashed{}", panic_note(board.metadata.and_then(|metadata| metadata.panic)))
                    }
                };
                let why = format!("it has kept {}, but {why}", self.plan.goal);
                self.say(name, &format!("failed: {why}"));
                *state = State::FailedLater(why);
            }
            State::Done | State::Skipped(_) | State::Postponed | State::Failed(_) | State::FailedLater(_) => {}
        }
        Note::Nothing
    }

    fn advance_trial(&mut self, name: &str, state: &mut State, elapsed: Duration, board: &Board) -> Note {
        let (State::Ordered(trial), Some(before)) = (&mut *state, self.baselines.get_mut(name)) else {
            return Note::Free;
        };
        let (text, note) = match trial.judge(elapsed, board, before, &self.plan) {
            Verdict::Wait(text) => (text.to_owned(), Note::Nothing),
            Verdict::Suspect(why) => (format!("{why}: waiting up to a minute for it to recover"), Note::Suspect),
            Verdict::Starting => ("on trial: waiting for its checks".to_owned(), Note::Suspect),
            Verdict::Ready => return Note::Ready,
            Verdict::Again(why) => {
                self.say(name, why);
                *state = self.order(name, board, trial.orders + 1);
                return Note::Nothing;
            }
            Verdict::Kept => {
                self.actions.push(Action::Withdraw(name.to_owned()));
                self.say(name, &format!("has kept {}", self.plan.goal));
                self.has_succeeded = true;
                *state = State::Watched(Watch::default());
                // The rollout may end with this step.
                return self.advance(name, state, Duration::ZERO, board);
            }
            Verdict::Off => {
                self.actions.push(Action::Withdraw(name.to_owned()));
                self.say(name, "skipped");
                *state = State::Skipped("it went offline before it had read its order".to_owned());
                return Note::Nothing;
            }
            Verdict::Postponed => {
                self.actions.push(Action::Withdraw(name.to_owned()));
                self.say(name, "skipped");
                *state = State::Postponed;
                return Note::Nothing;
            }
            Verdict::OtherKeys => {
                self.actions.push(Action::Withdraw(name.to_owned()));
                self.say(name, "refuses the signature: skipping all boards with its keys");
                self.other_keys.extend(board.metadata.as_ref().map(keys_of));
                return Note::Free;
            }
            Verdict::Failed(why) => {
                self.say(name, &format!("failed: {why}"));
                *state = self.withdraw(name, board, Some(why));
                return Note::Nothing;
            }
        };
        if !text.is_empty() && text != trial.said {
            self.say(name, &text);
            trial.said = text;
        }
        note
    }

    /// Gives a board an order, which is the one with the number `orders` in this round.
    pub(super) fn order(&mut self, name: &str, board: &Board, orders: u8) -> State {
        let metadata = board.metadata.unwrap_or_default();
        let earlier = self.baselines.remove(name);
        // The clock alone is not enough: it may have been wrong when the last order was given.
        let known = [metadata.attempt, metadata.settings_attempt, earlier.as_ref().map(|before| before.attempt)];
        let clock = self.clock.saturating_add(self.now.as_secs() as u32);
        let attempt = known.into_iter().flatten().fold(clock, |highest, last| highest.max(last.saturating_add(1)));
        let (from, to, health) = (metadata.release, self.plan.goal.release(), board.health.clone());
        let of_release =
            earlier.as_ref().and_then(Baseline::release_part).filter(|it| to.is_none() && it.to == Some(from));
        let (had_problem, of_release) = (board.problem.is_some(), of_release.cloned().map(Box::new));
        let mut before = Baseline { from, to, attempt, health, had_problem, has_crashed: false, of_release };
        // After a rollback, the catalog may still show the harm of the trial.
        if let Some(earlier) = earlier.filter(|earlier| earlier.from == from) {
            before.health.raise(&earlier.health);
            before.had_problem &= earlier.had_problem;
        }
        self.actions.push(Action::Order(name.to_owned(), attempt, before.clone()));
        self.baselines.insert(name.to_owned(), before);
        self.say(name, &format!("trying {}", self.plan.goal));
        State::Ordered(Trial::new(orders, Some(metadata.status)))
    }

    /// Deletes the order of a board, because of its `failure` or of those of others.
    pub(super) fn withdraw(&mut self, name: &str, board: &Board, failure: Option<String>) -> State {
        self.actions.push(Action::Withdraw(name.to_owned()));
        if !board.is_member {
            return self.withdrawn(failure, "");
        }
        let was_on_trial = board.metadata.is_some_and(|metadata| metadata.status.is_trial());
        let may_be_on_trial = was_on_trial || board.metadata.is_none() || board.problem.is_some();
        if board.metadata.is_some_and(|metadata| metadata.attempt.is_none()) {
            let end =
                if may_be_on_trial { ". It rolls back within 10 minutes" } else { &self.what_it_has(board, false) };
            return self.withdrawn(failure, end);
        }
        if may_be_on_trial {
            self.say(name, "rolling back: waiting up to 13 minutes");
        }
        State::RollingBack { failure, waited: Duration::ZERO, back: Duration::ZERO, was_on_trial }
    }

    fn withdrawn(&self, failure: Option<String>, end: &str) -> State {
        match failure {
            Some(why) => State::Failed(why + end),
            None => State::Skipped(format!("its order was withdrawn, because others have failed{end}")),
        }
    }

    /// Says what a board has that is not on trial. It has that "again" only if it has reported a rollback, or the end of a trial.
    fn what_it_has(&self, board: &Board, was_on_trial: bool) -> String {
        let Some(metadata) = board.metadata else { return String::new() };
        let (what, has_rolled_back) = match self.plan.goal {
            Goal::Release(new) => (
                format!("release {}", metadata.release),
                metadata.release != new && (was_on_trial || metadata.status == Status::RolledBack(new)),
            ),
            Goal::Settings => {
                ("its old settings".to_owned(), was_on_trial || metadata.status == Status::SettingsRolledBack)
            }
        };
        format!(". It has {what}{}", if has_rolled_back { " again" } else { "" })
    }
}
