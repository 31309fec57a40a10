//! What a rollout has achieved, or would do.

use std::time::Duration;

use crate::{
    Board, Boards, Goal, Rollout,
    rollout::State,
    watch::{Condition, Watch},
};

/// The result of a round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// For each board that has failed or is left out: its name, and why.
    pub lines: Vec<String>,
    /// The boards that are members, have kept what they should have, and have not failed.
    pub done: usize,
    /// The names of the boards that have failed.
    pub failed: Vec<String>,
    /// The result in one line.
    pub last_line: String,
}

impl Summary {
    /// Whether there are boards, and all of them are done.
    pub fn is_success(&self) -> bool {
        self.done > 0 && self.lines.is_empty()
    }
}

impl Rollout {
    /// Sums up a round that is over. `boards` are those of its last step.
    pub fn summary(&self, boards: &Boards) -> Summary {
        let (mut summary, goal, gone) = (Summary::default(), self.plan.goal, Board::default());
        // A board may have been removed from the catalog.
        let removed = self.states.keys().filter(|name| !boards.contains_key(*name)).map(|name| (name, &gone));
        for (name, board) in boards.iter().chain(removed) {
            match self.lack(name, board) {
                Some(why) => summary.lines.push(format!("{name}: {why}")),
                None => summary.done += 1,
            }
        }
        let failures = self.states.iter().filter(|(_, state)| state.is_failure());
        summary.failed = failures.map(|(name, _)| name.clone()).collect();
        let (done, failed) = (summary.done, summary.failed.len());
        let total = done + summary.lines.len();
        let boards = if self.plan.is_selection { "selected boards" } else { "boards" };
        let is_kept = |state: &State| matches!(state, State::FailedLater(_) | State::Done);
        if self.is_stopped() && goal != Goal::Settings && self.states.values().any(is_kept) {
            summary.lines.push(format!("To replace {goal} where it was kept, sign good firmware with a higher number"));
        }
        summary.last_line = if summary.is_success() {
            format!("All {boards} have {goal}: {done} of {total}")
        } else {
            let start = if self.is_stopped() { "The rollout has stopped. " } else { "" };
            format!(
                "{start}{done} of {total} {boards} have {goal}; failed: {failed}, left out: {}",
                total - done - failed
            )
        };
        summary
    }

    /// Why a board is not done.
    fn lack(&self, name: &str, board: &Board) -> Option<String> {
        let state = self.states.get(name);
        if let Some(State::Failed(why) | State::FailedLater(why)) = state {
            return Some(why.clone());
        }
        match (self.needs_order(board), state) {
            (Ok(false), _) => None,
            (_, Some(State::Done)) if self.plan.goal == Goal::Settings && board.is_member => None,
            (_, Some(State::Skipped(why))) => Some(why.clone()),
            (_, Some(State::Postponed)) => Some("its firmware has delayed the restart for 30 minutes".to_owned()),
            (Err(why), _) => Some(why),
            (Ok(true), Some(State::Done)) => Some(format!("it had {}, and has lost it", self.plan.goal)),
            (Ok(true), _) => Some("it got no order, because others have failed".to_owned()),
        }
    }

    /// What is wrong with a board that has kept the release in an earlier command.
    fn harm(&self, name: &str, board: &Board) -> Option<String> {
        let before = self.baselines.get(name).filter(|_| matches!(self.states.get(name), Some(State::Watched(_))))?;
        match Watch::default().judge(Duration::ZERO, board, before, &self.plan) {
            Condition::Healthy => None,
            Condition::Starting(why) | Condition::Suspect(why) | Condition::Failed(why) => Some(why),
            Condition::Crashed => Some("it has crashed".to_owned()),
        }
    }

    /// Describes what a round that has just begun would do if no board failed.
    pub fn preview(&self, boards: &Boards) -> Vec<String> {
        let waiting: Vec<&str> = self.candidates(boards).into_iter().map(|(name, _)| name.as_str()).collect();
        let mut lines = Vec::new();
        let waiting = if self.is_stopped() { &[][..] } else { &waiting[..] };
        let ordered = waiting.len();
        for group in self.plan.limits.groups(waiting) {
            lines.push(format!("Group {}: {}", lines.len() + 1, group.join(", ")));
        }
        let mut done = 0;
        for (name, board) in boards {
            if let Some(why) = self.harm(name, board) {
                lines.push(format!("{name}: it has kept {}, but {why}. That would count as a failure", self.plan.goal));
                continue;
            }
            match (self.needs_order(board), self.states.get(name)) {
                (_, Some(State::Failed(why))) => lines.push(format!("{name}: {why}")),
                (Err(why), _) => lines.push(format!("{name}: {why}")),
                (Ok(false), _) => done += 1,
                (Ok(true), Some(_)) => lines.push(format!("{name}: its trial would be continued")),
                (Ok(true), None) => {}
            }
        }
        let (goal, total) = (self.plan.goal, boards.len());
        let rest = if goal == Goal::Settings { String::new() } else { format!(", and {done} have it") };
        lines.push(format!("Dry run: {ordered} of {total} boards would get {goal}{rest}. Nothing was written"));
        lines
    }
}
