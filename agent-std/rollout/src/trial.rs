//! Follows one board from its order to its confirmation. Each state has a time limit.

use std::time::Duration;

use agent_embedded::{
    report::Reset,
    update::{Metadata, Protection, Refusal, Status, TRIAL_TIMEOUT},
};

use crate::{
    Baseline, Board, DENIED, Goal, Plan, abandoned,
    watch::{ABSENCE, Harm, SETTLE},
};

/// A board that has started a trial has rolled back and joined again after this time.
pub(crate) const ROLLBACK: Duration = TRIAL_TIMEOUT.saturating_add(ABSENCE);
/// Timeout for reading an order. A board that also watches a key of its own needs up to a minute.
const READ: Duration = Duration::from_secs(180);
/// Timeout of a download, with those that power cuts have interrupted.
const DOWNLOAD: Duration = Duration::from_secs(30 * 60);
/// How long firmware may delay the restart into a release, while all later groups wait.
const DELAY: Duration = Duration::from_secs(30 * 60);
const DELAYS: &str = "its firmware delays the restart: waiting up to 30 minutes";
/// The most orders for one board, if its trials end for reasons that say nothing about the release.
const ORDERS: u8 = 3;
/// What the user reads while a board may be on a trial in which it cannot join.
const AWAY: &str = "no answer: waiting up to 13 minutes for it to join, or to roll back";

/// How far a board has got with its order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Unread,
    Loading,
    /// Its firmware delays the restart.
    Waiting,
    Trial,
    Kept,
    RolledBack,
    Damaged,
    Refused(Refusal),
}

/// What to do about a board with an order.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Wait. The text says for what.
    Wait(&'static str),
    /// It is worse than before, and may still recover.
    Suspect(String),
    /// One of its checks has no result yet. That holds the rollout too, but is no bad news.
    Starting,
    /// It has been healthy on trial for long enough.
    Ready,
    Kept,
    /// Give it a new order. The text says why.
    Again(&'static str),
    /// It was switched off before it read its order.
    Off,
    /// Its firmware has delayed the restart for too long.
    Postponed,
    /// It trusts other keys.
    OtherKeys,
    Failed(String),
}

#[derive(Debug)]
pub(crate) struct Trial {
    /// How many orders the board has got, with this one.
    pub orders: u8,
    /// Whether it has been told to keep what it has.
    pub is_confirmed: bool,
    /// Whether a rollback may be the command's own doing: it has held back the confirmation, or was killed.
    pub is_excused: bool,
    /// What was last said about it.
    pub said: String,
    /// What it said before it got the order, until it says something else.
    stale: Option<Status>,
    /// The furthest that it has got.
    furthest: Progress,
    /// Times so far: without having read the order, before its trial, on trial, and without a break as no member or healthy.
    unread: Duration,
    before_trial: Duration,
    on_trial: Duration,
    absent: Duration,
    healthy: Option<Duration>,
    /// How long its firmware has delayed the restart.
    delayed: Duration,
    /// How long it has been a member without the metadata of updates.
    mute: Duration,
    /// Whether it was silent for as long as a trial lasts.
    has_timed_out: bool,
    harm: Harm,
}

impl Trial {
    pub fn new(orders: u8, stale: Option<Status>) -> Self {
        Trial {
            orders,
            is_confirmed: false,
            is_excused: false,
            said: String::new(),
            stale,
            furthest: Progress::Unread,
            unread: Duration::ZERO,
            before_trial: Duration::ZERO,
            on_trial: Duration::ZERO,
            absent: Duration::ZERO,
            healthy: None,
            delayed: Duration::ZERO,
            mute: Duration::ZERO,
            has_timed_out: false,
            harm: Harm::default(),
        }
    }

    pub fn judge(&mut self, elapsed: Duration, board: &Board, before: &mut Baseline, plan: &Plan) -> Verdict {
        if !board.is_member {
            return self.on_absence(elapsed, plan.goal);
        }
        self.absent = Duration::ZERO;
        let Some(metadata) = board.metadata else { return self.on_muteness(elapsed) };
        self.mute = Duration::ZERO;
        let progress = self.progress(&metadata, before.attempt, plan.goal);
        match progress {
            Progress::Unread | Progress::Loading | Progress::Waiting => {
                self.before_trial(elapsed, progress, board, before, plan.goal)
            }
            Progress::Trial => self.on_trial(elapsed, board, before, plan),
            Progress::Kept => Verdict::Kept,
            Progress::RolledBack => match (abandoned(&metadata), metadata.panic) {
                (Some((release, why)), _) if plan.goal == Goal::Release(release) => {
                    Verdict::Failed(format!("it {why} after its trial"))
                }
                (_, Some(place)) if metadata.crashes == 0 => {
                    Verdict::Failed(format!("it has panicked on trial at {place}"))
                }
                _ => self.on_rollback(metadata.reset),
            },
            Progress::Damaged if metadata.is_denied => {
                Verdict::Failed(format!("it reports: damaged, because {DENIED}"))
            }
            Progress::Damaged => Verdict::Failed(
                "it reports: damaged. It could not read a chunk from the store, or cannot write its flash: see `device logs`".to_owned(),
            ),
            Progress::Refused(Refusal::NotSigned) if metadata.everyday_key.is_some() => Verdict::OtherKeys,
            Progress::Refused(Refusal::OtherGossipKey) if board.has_other_token => {
                Verdict::Again("it cannot decrypt its order: trying its other token")
            }
            Progress::Refused(why) => Verdict::Failed(format!("it reports: refused: {}{}", why.as_str(), advice(why))),
        }
    }

    fn progress(&mut self, metadata: &Metadata, attempt: u32, goal: Goal) -> Progress {
        self.stale.take_if(|stale| *stale != metadata.status || self.unread > SETTLE);
        // Older firmware does not say which order it means.
        let is_current = metadata.attempt.map_or(self.stale.is_none(), |own| own == attempt);
        let is_ours = |release| goal == Goal::Release(release);
        match metadata.status {
            _ if goal.is_reached(metadata) => Progress::Kept,
            _ if !is_current => Progress::Unread,
            Status::Loading(release) if is_ours(release) => Progress::Loading,
            Status::Waiting(release) if is_ours(release) => Progress::Waiting,
            Status::Trial(release) if is_ours(release) => Progress::Trial,
            Status::RolledBack(release) if is_ours(release) => Progress::RolledBack,
            Status::Damaged(release) if is_ours(release) => Progress::Damaged,
            Status::Unwritable if goal != Goal::Settings && metadata.attempt.is_some() => Progress::Damaged,
            Status::Refused(release, why) if is_ours(release) => Progress::Refused(why),
            // Older firmware says nothing if the trial was that of another order.
            Status::Idle if goal != Goal::Settings && self.is_confirmed => Progress::RolledBack,
            _ if goal != Goal::Settings => Progress::Unread,
            Status::SettingsTrial => Progress::Trial,
            Status::SettingsRolledBack => Progress::RolledBack,
            Status::SettingsRefused(why) => Progress::Refused(why),
            Status::Idle if self.is_confirmed => Progress::Kept,
            _ => Progress::Unread,
        }
    }

    fn on_absence(&mut self, elapsed: Duration, goal: Goal) -> Verdict {
        self.absent += elapsed;
        self.healthy = None;
        self.note_silence();
        // A board says that it loads a release, but restarts at once with new settings.
        if self.furthest == Progress::Unread && goal != Goal::Settings {
            return match self.absent > ABSENCE {
                true => Verdict::Off,
                false => Verdict::Wait("no answer before it has read its order: waiting up to 3 minutes"),
            };
        }
        match self.unread + self.absent > ROLLBACK {
            true => Verdict::Failed("it has not come back: if it is not switched off, check it on site".to_owned()),
            false => Verdict::Wait(AWAY),
        }
    }

    /// A remote board restarts with new settings at once, and counts as a member until its heartbeats are overdue. That
    /// may take longer than its trial, so it may be away although the catalog does not say so.
    fn on_unnoticed_absence(&mut self) -> Verdict {
        self.note_silence();
        match self.unread {
            time if time > ROLLBACK => Verdict::Failed("it has not answered its order within 13 minutes".to_owned()),
            time if time > SETTLE => Verdict::Wait(AWAY),
            _ => Verdict::Wait(""),
        }
    }

    fn note_silence(&mut self) {
        // Its failure is noticed a while after its start.
        self.has_timed_out |= self.unread + self.absent + ABSENCE > TRIAL_TIMEOUT;
    }

    fn on_muteness(&mut self, elapsed: Duration) -> Verdict {
        self.mute += elapsed;
        self.healthy = None;
        match self.mute {
            time if time > ABSENCE => Verdict::Failed(
                "it was a member, but did not report the state of its updates, as if its firmware did not call `Ota::run`"
                    .to_owned(),
            ),
            time if time > SETTLE => Verdict::Wait("it does not report the state of its updates: waiting 2 more minutes"),
            _ => Verdict::Wait(""),
        }
    }

    fn before_trial(
        &mut self,
        elapsed: Duration,
        progress: Progress,
        board: &Board,
        before: &mut Baseline,
        goal: Goal,
    ) -> Verdict {
        self.healthy = None;
        // A board that cannot register any more does not say that its trial has begun.
        let problem = before.new_problem(board);
        let is_too_long = self.harm.add(elapsed, problem.is_some());
        if let Some(why) = problem {
            return if is_too_long { Verdict::Failed(why) } else { Verdict::Suspect(why) };
        }
        if self.furthest != Progress::Trial {
            before.raise(board);
        }
        if progress == Progress::Waiting {
            self.delayed += elapsed;
        } else {
            self.before_trial += elapsed;
        }
        if self.delayed > DELAY {
            return Verdict::Postponed;
        }
        if self.before_trial > DOWNLOAD {
            return Verdict::Failed("its download has not finished within 30 minutes".to_owned());
        }
        if progress != Progress::Unread {
            self.unread = Duration::ZERO;
            self.furthest = if self.furthest == Progress::Unread { Progress::Loading } else { self.furthest };
            return Verdict::Wait(if progress == Progress::Waiting { DELAYS } else { "downloading" });
        }
        self.unread += elapsed;
        let is_denied = board.metadata.is_some_and(|metadata| metadata.is_denied);
        let is_remote = board.metadata.is_some_and(|metadata| metadata.protection == Some(Protection::Remote));
        if goal == Goal::Settings && is_remote && !is_denied {
            return self.on_unnoticed_absence();
        }
        match self.unread {
            time if time > READ => {
                let cause = if is_denied { format!(", because {DENIED}") } else { String::new() };
                Verdict::Failed(format!("it has not read its order within 3 minutes{cause}"))
            }
            time if time > SETTLE => Verdict::Wait("it has not answered its order yet: waiting 2 more minutes"),
            _ => Verdict::Wait(""),
        }
    }

    fn on_trial(&mut self, elapsed: Duration, board: &Board, before: &Baseline, plan: &Plan) -> Verdict {
        self.furthest = Progress::Trial;
        self.unread = Duration::ZERO;
        self.on_trial += elapsed;
        if self.on_trial > ROLLBACK {
            let why = if self.is_confirmed {
                "has not read its confirmation"
            } else {
                "has not been healthy for long enough"
            };
            return Verdict::Failed(format!("it {why}, and has not rolled back in time"));
        }
        if self.is_confirmed {
            return Verdict::Wait("");
        }
        let regression = before.regression(board, &plan.ignored);
        let is_too_long = self.harm.add(elapsed, regression.is_some());
        if let Some(why) = regression {
            self.healthy = None;
            if is_too_long {
                return Verdict::Failed(why.with_output());
            }
            return if why.lacks_result { Verdict::Starting } else { Verdict::Suspect(why.what) };
        }
        let healthy = self.healthy.map_or(Duration::ZERO, |time| time + elapsed);
        self.healthy = Some(healthy);
        if healthy >= plan.limits.watch { Verdict::Ready } else { Verdict::Wait("on trial") }
    }

    fn on_rollback(&self, reset: Option<Reset>) -> Verdict {
        let is_last = self.orders >= ORDERS;
        let why = match reset {
            Some(Reset::PowerOn | Reset::BrownOut | Reset::Pin) if is_last => "its power has failed in each trial",
            Some(Reset::PowerOn | Reset::BrownOut | Reset::Pin) => {
                return Verdict::Again("its power has failed on trial");
            }
            _ if self.is_excused && !is_last => return Verdict::Again("its trial has ended without a confirmation"),
            _ if self.has_timed_out && self.furthest == Progress::Trial => "it did not answer for most of its trial",
            _ if self.has_timed_out => "it has not joined on trial",
            Some(Reset::Watchdog) => "it hung on trial, and its watchdog has reset it",
            Some(Reset::Software) if self.is_confirmed => "it has crashed or restarted at the end of its trial",
            Some(Reset::Software) if self.on_trial + ABSENCE > TRIAL_TIMEOUT => "its trial has timed out",
            Some(Reset::Software) => "it has crashed or restarted on trial",
            _ if self.orders == 1 && !self.is_confirmed => {
                return Verdict::Again("it has rolled back, perhaps because of a power cut");
            }
            // Older firmware does not report a crash loop.
            _ if self.is_confirmed => "it has rolled back after its confirmation",
            _ => "it has restarted on trial",
        };
        Verdict::Failed(why.to_owned())
    }
}

/// What to do about a refusal.
fn advice(why: Refusal) -> &'static str {
    match why {
        Refusal::EmergencyKey => ". Give its emergency key as the second -update-key, or sign with that key",
        Refusal::LacksGossipKey => ". Make the settings with all keys of `keyring -list`, the primary one first",
        Refusal::OtherGossipKey => {
            ". -encrypt-file must have a gossip key that the cluster has now. A remote board must keep its token, \
             or get one from `device rotate`"
        }
        Refusal::CannotRollBack => {
            ". The release has started without being on trial, so the board has gone back by itself. Either the firmware \
             confirms itself, as Arduino does, or the boot loader has no rollback: that needs the cable once"
        }
        _ => "",
    }
}
