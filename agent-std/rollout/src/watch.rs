//! Watches a board that has kept a release or settings, until the rollout ends.

use std::time::Duration;

use crate::{Baseline, Board, Goal, Plan, abandoned};

/// How long a board may be worse than before. Checks begin as critical when a board starts.
pub(crate) const SETTLE: Duration = Duration::from_secs(60);
/// How long a finished board may be no member. A restart after a short power cut takes less.
pub(crate) const ABSENCE: Duration = Duration::from_secs(180);

/// Adds up the time in which a board is worse than before, so that a check that flaps counts too. A tenth of each good
/// time is subtracted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Harm(Duration);

impl Harm {
    /// Notes how the board was for the `elapsed` time. Returns whether it has been worse for too long.
    pub fn add(&mut self, elapsed: Duration, is_worse: bool) -> bool {
        self.0 = if is_worse { self.0 + elapsed } else { self.0.saturating_sub(elapsed / 10) };
        is_worse && self.0 > SETTLE
    }
}

/// How a finished board is now.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Healthy,
    /// It may still recover. The text says what is wrong.
    Suspect(String),
    /// One of its checks has no result yet, as after the restart that ends a trial.
    Starting(String),
    Failed(String),
    Crashed,
}

#[derive(Debug, Default)]
pub(crate) struct Watch {
    absent: Duration,
    harm: Harm,
    /// What was wrong at the last look.
    pub concern: Option<String>,
}

impl Watch {
    pub fn judge(&mut self, elapsed: Duration, board: &Board, before: &Baseline, plan: &Plan) -> Condition {
        let Some(metadata) = board.metadata.filter(|_| board.is_member) else {
            self.absent += elapsed;
            let why =
                if board.is_member { "it no longer reports the state of its updates" } else { "it does not answer" }
                    .to_owned();
            return if self.absent > ABSENCE { Condition::Failed(why) } else { Condition::Suspect(why) };
        };
        self.absent = Duration::ZERO;
        let has_another = plan.goal.release().is_some_and(|release| release != metadata.release);
        if let Some((_, why)) = abandoned(&metadata).filter(|(release, _)| plan.goal == Goal::Release(*release)) {
            return Condition::Failed(format!("that {why}, and was rolled back to release {}", metadata.release));
        }
        if before.has_crashed || metadata.crashes > 0 {
            return Condition::Crashed;
        }
        let why = match has_another {
            true => Some(format!("it runs release {} now", metadata.release).into()),
            false => before.regression(board, &plan.ignored),
        };
        let is_too_long = self.harm.add(elapsed, why.is_some());
        match why {
            None => Condition::Healthy,
            Some(why) if is_too_long => Condition::Failed(why.with_output()),
            Some(why) if why.lacks_result => Condition::Starting(why.what),
            Some(why) => Condition::Suspect(why.what),
        }
    }
}
