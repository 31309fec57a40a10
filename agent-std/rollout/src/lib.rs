//! The decisions of `device update` and `device configure`: which boards get orders and when, and whether they are healthy
//! with a new release or new settings. There is no I/O and no clock here. The commands read the catalog, pass it to
//! [`Rollout::step`], and write what that returns. A simulator does the same with the boards' own logic.

mod board;
mod plan;
mod records;
mod rollout;
#[cfg(test)]
mod sim;
mod summary;
mod trial;
mod watch;

pub use agent_base::severity::Severity;
pub use board::{Board, Boards, Check, DENIED, Health, abandoned, panic_note};
pub use plan::{Goal, Limits, Most, Plan};
pub use records::{Baseline, Wanted};
pub use rollout::{Action, Rollout};
pub use summary::Summary;
