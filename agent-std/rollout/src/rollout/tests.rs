//! Single cases, with boards that are only entries in the catalog. The simulator has the boards' own logic.

use agent_embedded::{
    report::Reset,
    update::{Panic, Protection},
};

use super::*;
use crate::{Goal, Limits, Most, Severity, Summary, board::tests::health};

const LIMITS: Limits =
    Limits { canary: 1, most: Most::Boards(4), watch: Duration::from_secs(60), pause: Duration::ZERO, tolerate: 0 };

type Change = fn(&mut Fleet);

/// Boards with older firmware that obey at once.
struct Fleet {
    boards: Boards,
    baselines: BTreeMap<String, Baseline>,
    rollout: Rollout,
    now: Duration,
    /// The names in all orders, and the time of each.
    orders: Vec<(String, u64)>,
    confirmed: Vec<String>,
    /// What the command has printed.
    said: String,
    /// Whether boards read their orders.
    obeys: bool,
}

impl Fleet {
    fn new(count: usize, limits: Limits) -> Self {
        let mut board =
            Board { is_member: true, health: health(&[("temperature", Severity::Passing)]), ..Board::default() };
        board.metadata.get_or_insert_default().release = 16;
        let boards = (0..count).map(|number| (format!("b{number}"), board.clone())).collect();
        let plan =
            Plan { goal: Goal::Release(17), limits, ignored: BTreeSet::new(), is_by_name: false, is_selection: false };
        let (baselines, now, orders, confirmed, said) = Default::default();
        let mut fleet =
            Fleet { boards, baselines, rollout: Rollout::new(plan), now, orders, confirmed, said, obeys: true };
        fleet.restart();
        fleet
    }

    fn restart(&mut self) {
        self.rollout = Rollout::new(self.rollout.plan.clone());
        self.next_round();
    }

    fn next_round(&mut self) {
        self.now = Duration::ZERO;
        self.rollout.begin(1000, self.baselines.clone(), &self.boards);
    }

    fn board(&mut self, name: &str) -> &mut Board {
        self.boards.get_mut(name).unwrap()
    }

    fn metadata(&mut self, name: &str) -> &mut Metadata {
        self.board(name).metadata.as_mut().unwrap()
    }

    fn says(&mut self, name: &str, release: u32, status: Status) {
        self.metadata(name).release = release;
        self.metadata(name).status = status;
    }

    fn warm(&mut self, name: &str, severity: Severity) {
        self.board(name).health = health(&[("temperature", severity)]);
    }

    fn step(&mut self) {
        self.now += Duration::from_secs(2);
        assert!(self.now < Duration::from_secs(99_999), "it never ends");
        for action in self.rollout.step(self.now, &self.boards) {
            match action {
                Action::Order(name, _, before) => {
                    if self.obeys {
                        self.says(&name, 17, Status::Trial(17));
                    }
                    self.orders.push((name.clone(), self.now.as_secs()));
                    self.baselines.insert(name, before);
                }
                Action::Confirm(name, _) => {
                    if self.obeys {
                        self.says(&name, 17, Status::Idle);
                    }
                    self.confirmed.push(name);
                }
                Action::Remember(name, Some(before)) => drop(self.baselines.insert(name, before)),
                Action::Remember(name, None) => drop(self.baselines.remove(&name)),
                Action::Say(line) => self.said += &line,
                Action::Withdraw(_) => {}
            }
        }
    }

    fn until_orders(&mut self, count: usize) {
        while self.orders.len() < count {
            self.step();
        }
    }

    fn finish(&mut self) -> Summary {
        while !self.rollout.is_over() {
            self.step();
        }
        self.rollout.summary(&self.boards)
    }

    fn group_sizes(&self) -> Vec<usize> {
        self.orders.chunk_by(|a, b| a.1 == b.1).map(<[_]>::len).collect()
    }
}

#[test]
fn groups_grow_up_to_their_limit_as_the_dry_run_says() {
    let mut fleet = Fleet::new(9, LIMITS);
    fleet.warm("b0", Severity::Critical);
    let preview = fleet.rollout.preview(&fleet.boards);
    assert_eq!(preview[..4], ["Group 1: b1", "Group 2: b2, b3", "Group 3: b4, b5, b6, b7", "Group 4: b8, b0"]);
    assert_eq!(fleet.finish().last_line, "All boards have release 17: 9 of 9");
    assert_eq!(fleet.group_sizes(), [1, 2, 4, 2]);
    assert!(fleet.now > LIMITS.watch * 4, "nobody has watched them");
    assert_eq!(fleet.baselines, BTreeMap::new());
}

#[test]
fn a_pause_is_kept_also_by_the_next_command() {
    let mut fleet = Fleet::new(3, Limits { pause: Duration::from_secs(7200), ..LIMITS });
    (0..1000).for_each(|_| fleet.step());
    fleet.restart();
    assert!(fleet.finish().is_success());
    assert_eq!(fleet.orders.iter().map(|(_, time)| time / 3600).collect::<Vec<_>>(), [0, 2, 2]);
}

#[test]
fn a_finished_board_that_gets_worse_stops_this_command_and_the_next() {
    let harms: [(Change, &str); 4] = [
        (|fleet| fleet.board("b0").is_member = false, "it does not answer"),
        (|fleet| fleet.warm("b0", Severity::Warning), "its check temperature is worse than before: warning"),
        (|fleet| fleet.metadata("b0").crashes = 1, "it has crashed"),
        (|fleet| fleet.board("b0").problem = Some("refused".to_owned()), "refused"),
    ];
    for (harm, why) in harms {
        let mut fleet = Fleet::new(3, LIMITS);
        fleet.until_orders(3);
        harm(&mut fleet);
        for _ in 0..2 {
            let summary = fleet.finish();
            assert_eq!(summary.lines[0], format!("b0: it has kept release 17, but {why}"));
            assert_eq!(
                summary.last_line,
                "The rollout has stopped. 0 of 3 boards have release 17; failed: 1, left out: 2"
            );
            assert_eq!(fleet.confirmed, ["b0"]);
            fleet.metadata("b0").crashes = 0;
            fleet.restart();
        }
    }
}

#[test]
fn a_check_is_not_called_worse_before_its_first_result() {
    for (output, is_called_worse) in [("", false), ("no sensor", true)] {
        let mut fleet = Fleet::new(2, LIMITS);
        // The first board restarts for its trial, and after it.
        for orders in [1, 2] {
            fleet.until_orders(orders);
            fleet.said.clear();
            fleet.warm("b0", Severity::Critical);
            fleet.board("b0").health.checks.get_mut("temperature").unwrap().output = output.to_owned();
            fleet.step();
            assert_eq!(fleet.said.contains("worse"), is_called_worse, "{}", fleet.said);
            fleet.warm("b0", Severity::Passing);
        }
        assert!(fleet.finish().is_success());
    }
}

#[test]
fn a_check_that_flaps_is_worse() {
    let mut fleet = Fleet::new(1, LIMITS);
    while !fleet.rollout.is_over() {
        fleet.step();
        fleet.warm("b0", if fleet.now.as_secs() % 40 < 20 { Severity::Passing } else { Severity::Warning });
    }
    assert_eq!(fleet.finish().failed.len(), 1);
    assert!(fleet.now < Duration::from_secs(200));
}

#[test]
fn the_next_command_knows_how_a_board_was_before() {
    for has_rolled_back in [false, true] {
        let mut fleet = Fleet::new(2, LIMITS);
        fleet.until_orders(1);
        fleet.warm("b0", Severity::Warning);
        if has_rolled_back {
            fleet.says("b0", 16, Status::Idle);
        }
        fleet.restart();
        assert_eq!(fleet.finish().failed.len(), 1);
        assert_eq!(fleet.confirmed, [""; 0]);
    }
}

#[test]
fn only_a_power_cut_gets_another_order() {
    for (reset, orders) in
        [(None, 2), (Some(Reset::PowerOn), 3), (Some(Reset::Watchdog), 1), (Some(Reset::Software), 1)]
    {
        let mut fleet = Fleet::new(2, LIMITS);
        fleet.metadata("b0").reset = reset;
        while !fleet.rollout.is_over() {
            fleet.step();
            fleet.says("b0", 16, Status::RolledBack(17));
        }
        assert_eq!(fleet.group_sizes(), vec![1; orders], "{reset:?}");
    }
}

#[test]
fn every_wait_has_a_limit() {
    let states: [(Change, &str); 4] = [
        (|_| {}, "it has not read its order within 3 minutes"),
        (|fleet| fleet.says("b0", 16, Status::Loading(17)), "its download has not finished"),
        (|fleet| fleet.says("b0", 17, Status::Trial(17)), "it has not read its confirmation"),
        (|fleet| fleet.board("b0").is_member = false, "it went offline before it had read its order"),
    ];
    for (state, why) in states {
        let mut fleet = Fleet::new(1, LIMITS);
        fleet.obeys = false;
        fleet.until_orders(1);
        state(&mut fleet);
        let summary = fleet.finish();
        assert!(summary.lines[0].starts_with(&format!("b0: {why}")), "{summary:?}");
        assert!(fleet.now < Duration::from_secs(31 * 60));
    }
}

/// Orders new settings for a remote board, and lets `seconds` pass in which the catalog does not change.
fn silent_remote_board(seconds: u64) -> Fleet {
    let mut fleet = Fleet::new(1, LIMITS);
    fleet.obeys = false;
    fleet.metadata("b0").protection = Some(Protection::Remote);
    fleet.metadata("b0").attempt = Some(0);
    fleet.rollout.plan.goal = Goal::Settings;
    fleet.restart();
    fleet.until_orders(1);
    (0..seconds / 2).for_each(|_| fleet.step());
    fleet
}

#[test]
fn a_remote_board_with_a_long_heartbeat_may_join_late_with_new_settings() {
    let mut fleet = silent_remote_board(8 * 60);
    fleet.metadata("b0").attempt = Some(fleet.baselines["b0"].attempt);
    fleet.says("b0", 16, Status::SettingsTrial);
    (0..40).for_each(|_| fleet.step());
    assert_eq!(fleet.confirmed, ["b0"]);
}

#[test]
fn a_remote_board_that_stays_silent_with_new_settings_fails_with_the_cause() {
    let rolls_back: Change = |fleet| {
        fleet.board("b0").is_member = false;
        (0..170).for_each(|_| fleet.step());
        fleet.board("b0").is_member = true;
        fleet.metadata("b0").attempt = Some(fleet.baselines["b0"].attempt);
        fleet.metadata("b0").reset = Some(Reset::Software);
        fleet.says("b0", 16, Status::SettingsRolledBack);
    };
    let joins_late: Change = |fleet| {
        (0..160).for_each(|_| fleet.step());
        fleet.metadata("b0").attempt = Some(fleet.baselines["b0"].attempt);
        fleet.says("b0", 16, Status::SettingsTrial);
        fleet.step();
        fleet.says("b0", 16, Status::SettingsRolledBack);
    };
    let cases: [(Change, &str, u64); 5] = [
        (joins_late, "it did not answer for most of its trial", 12),
        (|fleet| fleet.board("b0").is_member = false, "it has not come back", 14),
        (rolls_back, "it has not joined on trial", 12),
        (|_| {}, "it has not answered its order within 13 minutes", 15),
        (|fleet| fleet.metadata("b0").is_denied = true, "it has not read its order within 3 minutes, because", 6),
    ];
    for (change, why, minutes) in cases {
        let mut fleet = silent_remote_board(270);
        change(&mut fleet);
        let summary = fleet.finish();
        assert!(summary.lines[0].starts_with(&format!("b0: {why}")), "{summary:?}");
        assert!(fleet.now < Duration::from_secs(minutes * 60), "{why}: {:?}", fleet.now);
    }
}

#[test]
fn a_rollback_is_only_reported_when_the_board_reports_it() {
    for (rolls_back, end) in [(true, ". It has release 16 again"), (false, "a rollback in time: check it on site")] {
        let mut fleet = Fleet::new(1, LIMITS);
        fleet.until_orders(1);
        let mut metadata = fleet.board("b0").metadata.take().unwrap();
        (0..300).for_each(|_| fleet.step());
        assert!(!fleet.rollout.is_over());
        (metadata.release, metadata.status) = (16, Status::RolledBack(17));
        fleet.board("b0").metadata = rolls_back.then_some(metadata);
        let line = fleet.finish().lines.remove(0);
        assert!(line.starts_with("b0: it was a member, but did not report") && line.ends_with(end), "{line}");
    }
}

#[test]
fn a_token_is_only_blamed_after_a_refusal() {
    for status in [Status::Idle, Status::Unreadable, Status::Damaged(17)] {
        for is_denied in [false, true] {
            let mut fleet = Fleet::new(1, LIMITS);
            fleet.obeys = false;
            if status != Status::Unreadable {
                fleet.until_orders(1);
            }
            fleet.says("b0", 16, status);
            fleet.metadata("b0").is_denied = is_denied;
            let line = fleet.finish().lines.remove(0);
            assert!(line.contains("token") == is_denied && !line.contains("again"), "{line}");
        }
    }
}

#[test]
fn a_failure_has_the_panic_or_the_output() {
    let causes: [(Change, &str); 2] = [
        (
            |fleet| {
                fleet.says("b0", 16, Status::RolledBack(17));
                fleet.metadata("b0").panic = Some(Panic::new("src/main.rs", 83));
            },
            "it has panicked on trial at main.rs:83. It has release 16 again",
        ),
        (
            |fleet| {
                fleet.warm("b0", Severity::Critical);
                fleet.board("b0").health.checks.get_mut("temperature").unwrap().output = "no sensor".to_owned();
            },
            r#"its check temperature is worse than before: critical (output: "no sensor")"#,
        ),
    ];
    for (cause, why) in causes {
        let mut fleet = Fleet::new(1, LIMITS);
        fleet.until_orders(1);
        cause(&mut fleet);
        let line = fleet.finish().lines.remove(0);
        assert!(line.starts_with(&format!("b0: {why}")), "{line}");
    }
}

#[test]
fn boards_that_are_off_are_left_out_and_catch_up() {
    let mut fleet = Fleet::new(4, LIMITS);
    fleet.until_orders(1);
    fleet.board("b1").is_member = false;
    let summary = fleet.finish();
    assert_eq!(summary.lines, ["b1: it is not a member now"]);
    assert_eq!(summary.last_line, "3 of 4 boards have release 17; failed: 0, left out: 1");
    // Others may be off now.
    fleet.board("b0").is_member = false;
    assert!(!fleet.rollout.has_work(&fleet.boards));
    fleet.board("b1").is_member = true;
    assert!(fleet.rollout.has_work(&fleet.boards));
    fleet.next_round();
    assert_eq!(fleet.finish().failed.len(), 0);
    assert_eq!(fleet.confirmed, ["b0", "b2", "b3", "b1"]);
    fleet.metadata("b2").attempt = Some(1);
    fleet.says("b2", 0, Status::Idle);
    assert!(fleet.rollout.has_work(&fleet.boards), "it was flashed by cable");
}

#[test]
fn only_a_board_that_is_named_gets_a_lower_number_or_a_release_that_has_crashed_on_it() {
    let states: [fn(&mut Metadata); 2] = [|it| it.release = u32::MAX, |it| it.crash_loop = Some(17)];
    for (state, is_by_name) in states.into_iter().flat_map(|state| [(state, false), (state, true)]) {
        let mut fleet = Fleet::new(1, LIMITS);
        state(fleet.metadata("b0"));
        fleet.rollout.plan.is_by_name = is_by_name;
        fleet.restart();
        fleet.step();
        assert_eq!(fleet.orders.len(), usize::from(is_by_name));
    }
}

#[test]
fn a_reported_crash_loop_counts_as_one_failure() {
    for (tolerate, orders) in [(0, 0), (1, 2)] {
        let mut fleet = Fleet::new(3, Limits { tolerate, ..LIMITS });
        fleet.metadata("b0").crash_loop = Some(17);
        fleet.restart();
        assert_eq!((fleet.finish().failed.len(), fleet.orders.len()), (1, orders));
    }
}

#[test]
fn without_boards_there_is_no_success() {
    assert!(!Fleet::new(0, LIMITS).finish().is_success());
}

#[test]
fn neither_settings_nor_a_selection_hide_a_board_that_a_release_has_harmed() {
    let mut fleet = Fleet::new(2, LIMITS);
    fleet.until_orders(2);
    fleet.warm("b0", Severity::Critical);
    assert_eq!(fleet.finish().failed.len(), 1);
    let (plan, record) = (fleet.rollout.plan.clone(), fleet.baselines["b0"].clone());
    fleet.says("b1", 16, Status::Idle);

    let mut settings = Rollout::new(Plan { goal: Goal::Settings, ..plan.clone() });
    settings.begin(2000, fleet.baselines.clone(), &fleet.boards);
    settings.order("b0", &fleet.boards["b0"], 1);
    // The command may be killed here.
    fleet.baselines.insert("b0".to_owned(), settings.baselines["b0"].clone());
    settings.states.insert("b0".to_owned(), State::Watched(Watch::default()));
    settings.end(&fleet.boards);
    assert!(settings.actions.contains(&Action::Remember("b0".to_owned(), Some(record))));

    assert_eq!(["b0", "b1"].map(|name| plan.must_watch(&fleet.boards[name], fleet.baselines.get(name))), [true, false]);
    fleet.restart();
    assert!(fleet.rollout.preview(&fleet.boards)[1].starts_with("b0: it has kept release 17, but its check"));
    assert_eq!(fleet.finish().failed.len(), 1);
    assert_eq!(fleet.confirmed, ["b0"]);
}

#[test]
fn a_board_that_delays_its_restart_for_long_is_no_failure_and_gets_another_turn() {
    let mut fleet = Fleet::new(2, LIMITS);
    fleet.obeys = false;
    fleet.until_orders(1);
    fleet.says("b0", 16, Status::Waiting(17));
    fleet.obeys = true;
    let summary = fleet.finish();
    assert_eq!(summary.lines, ["b0: its firmware has delayed the restart for 30 minutes"]);
    assert_eq!((summary.done, summary.failed.len()), (1, 0));
    assert!(!fleet.rollout.has_work(&fleet.boards), "it would hold the lock for as long as the valve is open");
    fleet.says("b0", 16, Status::Idle);
    assert!(fleet.rollout.has_work(&fleet.boards));
    fleet.next_round();
    assert!(fleet.finish().is_success());
}

#[test]
fn a_board_that_answers_that_it_cannot_write_fails_at_once() {
    let mut fleet = Fleet::new(1, LIMITS);
    fleet.obeys = false;
    fleet.until_orders(1);
    fleet.says("b0", 16, Status::Unwritable);
    fleet.metadata("b0").attempt = Some(fleet.baselines["b0"].attempt);
    assert!(fleet.finish().lines[0].contains("cannot write its flash"));
    assert!(fleet.now < Duration::from_secs(10));
}
