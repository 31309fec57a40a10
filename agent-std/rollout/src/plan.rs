//! What a rollout brings to boards, and how carefully.

use std::{collections::BTreeSet, fmt, time::Duration};

use agent_embedded::update::{Metadata, Status};

use crate::{Baseline, Board};

/// What boards get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The release with this number.
    Release(u32),
    /// New settings, for each board its own.
    Settings,
}

impl Goal {
    pub(crate) fn release(self) -> Option<u32> {
        match self {
            Goal::Release(release) => Some(release),
            Goal::Settings => None,
        }
    }

    /// Whether the metadata shows that the board has kept it. It does not show which settings a board has.
    pub(crate) fn is_reached(self, metadata: &Metadata) -> bool {
        self == Goal::Release(metadata.release) && metadata.status != Status::Trial(metadata.release)
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Goal::Release(release) => write!(f, "release {release}"),
            Goal::Settings => f.write_str("the new settings"),
        }
    }
}

/// The most boards in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Most {
    Boards(usize),
    /// Of the boards that need an order, rounded up.
    Percent(usize),
}

impl Most {
    /// Returns it as a number, if so many `boards` need an order.
    pub fn of(self, boards: usize) -> usize {
        match self {
            Most::Boards(count) => count,
            Most::Percent(share) => boards.saturating_mul(share).div_ceil(100),
        }
    }
}

/// How careful a rollout is.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Boards in the first group. Each later one has twice as many, if a board of the last one has kept what it got.
    pub canary: usize,
    pub most: Most,
    /// How long a board must be healthy on trial.
    pub watch: Duration,
    /// How long the finished boards are watched before the next group begins.
    pub pause: Duration,
    /// How many boards may fail.
    pub tolerate: usize,
}

impl Limits {
    /// Divides the `boards` into the groups of a rollout in which none fails.
    pub fn groups<'a, T>(&self, boards: &'a [T]) -> Vec<&'a [T]> {
        let most = self.most.of(boards.len()).max(self.canary);
        let (mut groups, mut rest, mut size) = (Vec::new(), boards, self.canary);
        while !rest.is_empty() {
            let (group, behind) = rest.split_at(size.min(rest.len()));
            groups.push(group);
            (rest, size) = (behind, size.saturating_mul(2).min(most));
        }
        groups
    }
}

/// What the user has asked for.
#[derive(Clone, Debug)]
pub struct Plan {
    pub goal: Goal,
    pub limits: Limits,
    /// The IDs of the services and checks that may be missing or worse.
    pub ignored: BTreeSet<String>,
    /// Whether each board was named. It then also gets a release with a lower number, or one that has crashed on it.
    pub is_by_name: bool,
    /// Whether the boards are only a selection of their kind.
    pub is_selection: bool,
}

impl Plan {
    /// Whether a board belongs to the rollout even if it is not selected: it has got the release in one that has not ended
    /// well, and may show that the release is bad. It gets no order.
    pub fn must_watch(&self, board: &Board, before: Option<&Baseline>) -> bool {
        let Some((metadata, release)) = board.metadata.zip(self.goal.release()) else { return false };
        let has_got_it = before.and_then(Baseline::release_part).is_some_and(|it| it.to == Some(release));
        has_got_it && self.goal.is_reached(&metadata) || metadata.abandoned() == Some(release) && !self.is_by_name
    }
}
