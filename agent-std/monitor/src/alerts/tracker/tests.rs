use super::{
    Status::{Firing, Resolved},
    limits::MAX_WARNINGS_OF_NODE,
    *,
};
use crate::alerts::{Level, Phase};

const AFTER: Duration = Duration::from_secs(30);

fn alert(node: impl ToString, is_critical: bool) -> Alert {
    let level = if is_critical { Level::Critical } else { Level::Warning };
    Alert { node: node.to_string(), level, ..Alert::default() }
}

/// A tracker whose beginnings wait, as they do in the outbox.
#[derive(Default)]
struct Waiting {
    tracker: Tracker,
    held: Vec<Alert>,
}

impl Waiting {
    fn observe(&mut self, present: Vec<Alert>, second: u64, absence: impl Fn(&Alert) -> Absence) {
        self.tracker.observe(present, UnixTime(second * 1000), absence);
    }

    /// Returns the messages of this second.
    fn advance(&mut self, second: u64) -> Vec<(u64, Status, Vec<Alert>)> {
        let now = Now { elapsed: Elapsed(second * 1000), unix: UnixTime(second * 1000) };
        let Due { ends, beginnings, is_waiting, .. } = self.tracker.advance(now, AFTER);
        self.held.extend(beginnings);
        let beginnings = if is_waiting { Vec::new() } else { std::mem::take(&mut self.held) };
        [(second, Resolved, ends), (second, Firing, beginnings)].into_iter().filter(|it| !it.2.is_empty()).collect()
    }
}

/// Runs for an hour. Returns the second, the status and the alerts of each message.
fn run(present: impl Fn(u64) -> Vec<Alert>, absence: impl Fn(u64) -> Absence) -> Vec<(u64, Status, Vec<Alert>)> {
    let mut waiting = Waiting::default();
    let mut messages = Vec::new();
    for second in 0..3600 {
        waiting.observe(present(second), second, |_| absence(second));
        messages.extend(waiting.advance(second));
    }
    assert!(waiting.tracker.entries.is_empty(), "what has ended long ago is forgotten");
    messages
}

/// The messages about one check that fails in these seconds.
fn of_one(fails: impl Fn(u64) -> bool) -> Vec<(u64, Status)> {
    let present = |second| fails(second).then(|| alert("a", true)).into_iter().collect();
    run(present, |_| Absence::Recovered).into_iter().map(|it| (it.0, it.1)).collect()
}

#[test]
fn a_problem_has_one_beginning_and_one_end_and_a_short_one_has_none() {
    assert_eq!(of_one(|second| (10..200).contains(&second)), [(40, Firing), (209, Resolved)]);
    assert_eq!(of_one(|second| second < 1000 && second % 100 < 29), []);
}

#[test]
fn flapping_is_reported_but_does_not_flood() {
    for (up, down, most) in [(1, 1, 2), (5, 25, 2), (15, 20, 4), (40, 40, 4), (120, 120, 6), (500, 60, 6)] {
        let messages = of_one(|second| second < 2000 && second % (up + down) >= up);
        assert!((2..=most).contains(&messages.len()), "{up} {down}: {messages:?}");
        assert!(messages.chunks(2).all(|pair| matches!(pair, [(_, Firing), (_, Resolved)])), "{messages:?}");
    }
}

#[test]
fn two_hundred_failures_within_100_seconds_are_one_message() {
    let present =
        |second| (0..200).filter(|n| (n / 2..500 + n / 4).contains(&second)).map(|n| alert(n, true)).collect();
    let messages = run(present, |_| Absence::Recovered);
    let sizes: Vec<_> = messages.iter().map(|(_, status, alerts)| (*status, alerts.len())).collect();
    assert_eq!(sizes, [(Firing, 200), (Resolved, 200)]);
}

#[test]
fn an_unrelated_problem_delays_no_message() {
    let present =
        |second| [0, 20].into_iter().filter(|n| (*n..100).contains(&second)).map(|n| alert(n, true)).collect();
    let times: Vec<u64> = run(present, |_| Absence::Recovered).iter().map(|it| it.0).collect();
    assert_eq!(times, [30, 50, 109]);
}

#[test]
fn a_warning_that_becomes_critical_is_reported_once_more() {
    let present = |second| (second < 500).then(|| alert("a", second % 200 >= 100)).into_iter().collect();
    let messages = run(present, |_| Absence::Removed);
    let shown = |(second, _, alerts): &(u64, Status, Vec<Alert>)| {
        (*second, alerts[0].is_critical(), alerts[0].level == Level::Escalated, alerts[0].is_removed())
    };
    assert_eq!(
        messages.iter().map(shown).collect::<Vec<_>>(),
        [(30, false, false, false), (129, true, true, false), (509, true, true, true)]
    );
}

#[test]
fn a_maintenance_or_a_failed_node_ends_nothing() {
    let present = |second| matches!(second, 0..100 | 1000..1100).then(|| alert("a", true)).into_iter().collect();
    let absence = |second| if second < 2000 { Absence::Unknown } else { Absence::Recovered };
    let times: Vec<u64> = run(present, absence).iter().map(|it| it.0).collect();
    assert_eq!(times, [30, 2009]);
}

#[test]
fn a_new_leader_continues_and_reports_what_has_ended_during_the_election() {
    let mut waiting =
        Waiting { tracker: Tracker::new(vec![alert("open", true), alert("ended", true)]), held: Vec::new() };
    let present = vec![alert("open", true), alert("young", true)];
    waiting.observe(present.clone(), 100, |_| Absence::Recovered);
    let now = UnixTime(100_000);
    let earlier = |(node, seconds, outcome)| {
        let lasted = Duration::from_secs(seconds);
        Earlier { alert: alert(node, true), time: now - lasted..now, lasted, status_lasted: lasted, outcome }
    };
    let all = [
        ("young", 10, Outcome::GoesOn),
        ("long", 31, Outcome::EndedUnseen),
        ("short", 29, Outcome::EndedUnseen),
        ("known", 31, Outcome::Ended),
    ];
    waiting.tracker.take_over(all.map(earlier).into(), AFTER);
    waiting.observe(present, 100, |_| Absence::Recovered);
    let messages = (0..100).flat_map(|second| waiting.advance(second));
    let shown = messages.map(|(second, status, alerts)| format!("{second} {status:?} {}", alerts.len()));
    assert_eq!(shown.collect::<Vec<_>>(), ["0 Firing 1", "10 Resolved 2", "20 Firing 1"]);
}

#[test]
fn a_check_that_waits_for_its_first_result_has_its_time_however_short_after_is() {
    let first_due = |waits_until: u64| {
        let mut tracker = Tracker::default();
        (0..60).find(|second| {
            let present = (*second < waits_until).then(|| Alert { phase: Phase::Waiting, ..alert("a", true) });
            tracker.observe(Vec::from_iter(present), UnixTime::ZERO, |_| Absence::Recovered);
            let now = Now { elapsed: Elapsed(second * 1000), unix: UnixTime(second * 1000) };
            !tracker.advance(now, Duration::from_secs(2)).beginnings.is_empty()
        })
    };
    assert_eq!([20, 50].map(first_due), [None, Some(30)]);
}

/// Returns the duration of a failure from second 40 to 140, if the clock steps by `step` seconds in second `steps_at`.
fn duration_with_step(step: i64, steps_at: u64, silenced_until: u64) -> Option<u64> {
    let clock = |second: u64| {
        let ahead = if second >= steps_at { step } else { 0 };
        UnixTime((10_000 + second).saturating_add_signed(ahead) * 1000)
    };
    let mut tracker = Tracker::default();
    let mut ends = (0..200).flat_map(|second| {
        let failing = Alert { since: clock(40), is_silenced: second < silenced_until, ..alert("a", true) };
        let present = Vec::from_iter((40..140).contains(&second).then_some(failing));
        tracker.observe(present, clock(second), |_| Absence::Recovered);
        tracker.advance(Now { elapsed: Elapsed(second * 1000), unix: clock(second) }, AFTER).ends
    });
    ends.next().unwrap().lasted()
}

#[test]
fn a_problem_has_no_duration_if_the_clock_steps_during_it() {
    for step in [3600, -3600] {
        assert_eq!(duration_with_step(step, 39, 0), Some(100), "before it");
        assert_eq!(duration_with_step(step, 41, 0), None, "before its alert");
        assert_eq!(duration_with_step(step, 100, 0), None, "during its alert");
        assert_eq!(duration_with_step(step, 50, 60), None, "during its silence");
    }
}

#[test]
fn a_pause_of_the_leader_counts_also_if_it_has_not_seen_the_failure_yet() {
    let failing = |node| Alert { since: UnixTime(10_100), ..alert(node, true) };
    let mut waiting = Waiting::default();
    waiting.observe(vec![failing("seen")], 10, |_| Absence::Recovered);
    waiting.advance(10);
    // This change had its date before the last step, but was committed after it.
    let committed_late = Alert { since: UnixTime(9_900), ..failing("committed-late") };
    waiting.observe(vec![failing("seen"), failing("unseen"), committed_late], 50, |_| Absence::Recovered);
    let messages = (50..100).flat_map(|second| waiting.advance(second));
    assert_eq!(
        Vec::from_iter(messages.map(|(second, _, alerts)| (second, alerts.len()))),
        [(60, 3)],
        "agents have 10 s to sync"
    );
}

#[test]
fn no_number_of_problems_hides_a_new_critical_one() {
    let (mut waiting, mut present, mut seconds) = (Waiting::default(), Vec::new(), (0..).step_by(5));
    let mut add = |name: &str, count: usize, is_critical| {
        present.extend((0..count).map(|n| alert(format!("{name}{n}"), is_critical)));
        waiting.observe(present.clone(), 0, |_| Absence::Recovered);
        let due = seconds.by_ref().take(9).flat_map(|second| waiting.advance(second));
        let firing = due.inspect(|(_, status, _)| assert_eq!(*status, Firing)).flat_map(|(_, _, alerts)| alerts);
        firing.collect::<Vec<Alert>>()
    };
    let alerts = add("battery", MAX_WARNINGS + 7, false);
    assert_eq!(alerts.len(), MAX_WARNINGS + 1);
    assert!(alerts.iter().any(|alert| alert.output.starts_with("7 more")));
    for name in ["smoke", "flood"] {
        assert_eq!(add(name, 1, true).iter().map(|it| &it.node).collect::<Vec<_>>(), [&format!("{name}0")]);
    }
    assert_eq!(add("shop", MAX_WARNINGS, true).len(), MAX_WARNINGS - 2 + 1);
    assert_eq!(add("fire", 1, true).iter().map(|it| (it.is_critical(), it.hidden)).collect::<Vec<_>>(), [(true, 3)]);
    assert_eq!(add("door", 1, false), []);
}

#[test]
fn one_node_cannot_fill_the_table_with_ever_new_checks() {
    let mut waiting = Waiting::default();
    for second in (0..600).step_by(5) {
        let check = |number| Alert { check: format!("{}-{number}", second / 50), ..alert("board", true) };
        // A maintenance keeps the earlier alerts open.
        waiting.observe((0..440).map(check).collect(), second, |_| Absence::Unknown);
        waiting.advance(second);
    }
    assert_eq!(waiting.tracker.open().count(), 2 * MAX_WARNINGS_OF_NODE + 1);
    let rest = waiting.tracker.open().find(|alert| alert.check.is_empty()).unwrap();
    assert_eq!((rest.node.as_str(), rest.hidden), ("board", 440));
}

/// The failing check of an instance of `shop`.
fn instance(number: u64) -> Alert {
    Alert { check: format!("shop-{number}"), service: "shop".into(), ..alert("a", true) }
}

fn shown(messages: &[(u64, Status, Vec<Alert>)]) -> Vec<(u64, Status, &str, bool)> {
    let alerts =
        messages.iter().flat_map(|(second, status, alerts)| alerts.iter().map(move |it| (*second, *status, it)));
    alerts.map(|(second, status, alert)| (second, status, alert.check.as_str(), alert.is_removed())).collect()
}

#[test]
fn a_service_that_restarts_with_new_ids_is_one_alert() {
    // Each instance lives for 8 s, also beside the next one or with a gap. The last one recovers.
    for (starts_every, firing) in [(8, (30, "shop-3")), (6, (30, "shop-4")), (10, (42, "shop-4"))] {
        let last = 600 / starts_every;
        let lives =
            |second: u64| (0..=last).filter(move |n| (n * starts_every..n * starts_every + 8).contains(&second));
        let (mut waiting, mut messages) = (Waiting::default(), Vec::new());
        for second in 0..700 {
            let absence =
                |it: &Alert| if *it.check == instance(last).check { Absence::Recovered } else { Absence::Removed };
            let present = lives(second).map(|n| Alert { since: UnixTime(second * 1000), ..instance(n) }).collect();
            waiting.observe(present, second, absence);
            messages.extend(waiting.advance(second));
        }
        assert_eq!(shown(&messages), [(firing.0, Firing, firing.1, false), (617, Resolved, firing.1, false)]);
    }
}

#[test]
fn a_new_id_at_every_observation_is_one_alert_too() {
    let present = |second| (second < 100).then(|| instance(second)).into_iter().collect();
    let messages = run(present, |_| Absence::Removed);
    assert_eq!(shown(&messages), [(30, Firing, "shop-30", false), (109, Resolved, "shop-30", true)]);
}

#[test]
fn a_silence_holds_alerts_back_and_a_problem_that_outlasts_it_is_reported() {
    let messages = |fails: std::ops::Range<u64>, silence: std::ops::Range<u64>| -> Vec<_> {
        let one =
            |second| Alert { is_silenced: silence.contains(&second), since: UnixTime(10_000), ..alert("a", false) };
        let present = |second| fails.contains(&second).then(|| one(second)).into_iter().collect();
        let all = run(present, |_| Absence::Recovered).into_iter();
        all.map(|(second, status, alerts)| (second, status, alerts[0].is_critical(), alerts[0].lasted().unwrap_or(0)))
            .collect()
    };
    assert_eq!(messages(10..200, 20..300), []);
    assert_eq!(messages(10..400, 0..300), [(330, Firing, false, 0), (409, Resolved, false, 390)]);
    assert_eq!(messages(10..200, 100..300), [(40, Firing, false, 0), (209, Resolved, false, 190)]);
    assert_eq!(messages(10..400, 100..300)[..2], [(40, Firing, false, 0), (300, Firing, false, 0)]);
}
