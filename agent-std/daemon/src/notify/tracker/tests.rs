use super::{
    Status::{Firing, Resolved},
    *,
};

const AFTER: Duration = Duration::from_secs(30);

fn alert(node: impl ToString, is_critical: bool) -> Alert {
    Alert { node: node.to_string(), is_critical, ..Alert::default() }
}

/// Runs for an hour. Returns the second, the status and the alerts of each message.
fn run(
    tracker: Tracker,
    present: impl Fn(u64) -> Vec<Alert>,
    absence: impl Fn(u64) -> Absence,
) -> Vec<(u64, Status, Vec<Alert>)> {
    run_until(3600, tracker, present, absence, |_| false)
}

fn at(second: u64) -> Now {
    Now { elapsed: Duration::from_secs(second), unix_millis: second * 1000 }
}

fn run_until(
    end: u64,
    mut tracker: Tracker,
    present: impl Fn(u64) -> Vec<Alert>,
    absence: impl Fn(u64) -> Absence,
    is_extinct: impl Fn(u64) -> bool,
) -> Vec<(u64, Status, Vec<Alert>)> {
    let mut messages = Vec::new();
    for second in 0..end {
        tracker.observe(present(second), second * 1000, |_| absence(second), |_| is_extinct(second));
        messages
            .extend(tracker.advance(at(second), AFTER).into_iter().map(|(status, alerts)| (second, status, alerts)));
    }
    assert!(tracker.entries.is_empty(), "what has ended long ago is forgotten");
    messages
}

/// The messages about one check that fails in these seconds.
fn of_one(fails: impl Fn(u64) -> bool) -> Vec<(u64, Status)> {
    let present = |second| fails(second).then(|| alert("a", true)).into_iter().collect();
    run(Tracker::default(), present, |_| Absence::Recovered).into_iter().map(|it| (it.0, it.1)).collect()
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
    let messages = run(Tracker::default(), present, |_| Absence::Recovered);
    let sizes: Vec<_> = messages.iter().map(|(_, status, alerts)| (*status, alerts.len())).collect();
    assert_eq!(sizes, [(Firing, 200), (Resolved, 200)]);
}

#[test]
fn an_unrelated_problem_delays_no_message() {
    let present =
        |second| [0, 20].into_iter().filter(|n| (*n..100).contains(&second)).map(|n| alert(n, true)).collect();
    let times: Vec<u64> = run(Tracker::default(), present, |_| Absence::Recovered).iter().map(|it| it.0).collect();
    assert_eq!(times, [30, 50, 109]);
}

#[test]
fn a_warning_that_becomes_critical_is_reported_once_more() {
    let present = |second| (second < 500).then(|| alert("a", second % 200 >= 100)).into_iter().collect();
    let messages = run(Tracker::default(), present, |_| Absence::Removed);
    let shown = |(second, _, alerts): &(u64, Status, Vec<Alert>)| {
        (*second, alerts[0].is_critical, alerts[0].was_warning, alerts[0].is_removed)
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
    let times: Vec<u64> = run(Tracker::default(), present, absence).iter().map(|it| it.0).collect();
    assert_eq!(times, [30, 2009]);
}

#[test]
fn a_new_leader_continues() {
    let mut tracker = Tracker::new(vec![alert("open", true), alert("ended", true)]);
    let present = vec![alert("open", true), Alert { since: 80_000, ..alert("young", true) }];
    tracker.observe(present, 100_000, |_| Absence::Recovered, |_| false);
    let messages = (0..100).flat_map(|second| {
        let due = tracker.advance(at(second), AFTER);
        due.into_iter().map(move |(status, alerts)| (second, status, alerts[0].node.clone(), alerts.len()))
    });
    assert_eq!(messages.collect::<Vec<_>>(), [(10, Resolved, "ended".into(), 1), (10, Firing, "young".into(), 1)]);
}

#[test]
fn no_number_of_problems_hides_a_new_critical_one() {
    let (mut tracker, mut present, mut seconds) = (Tracker::default(), Vec::new(), (0..).step_by(5));
    let mut add = |name: &str, count: usize, is_critical| {
        present.extend((0..count).map(|n| alert(format!("{name}{n}"), is_critical)));
        tracker.observe(present.clone(), 0, |_| Absence::Recovered, |_| false);
        let due = seconds.by_ref().take(9).flat_map(|second| tracker.advance(at(second), AFTER));
        let firing = due.inspect(|(status, _)| assert_eq!(*status, Firing)).flat_map(|(_, alerts)| alerts);
        firing.collect::<Vec<Alert>>()
    };
    let alerts = add("battery", MAX_WARNINGS + 7, false);
    assert_eq!(alerts.len(), MAX_WARNINGS + 1);
    assert!(alerts.iter().any(|alert| alert.output.starts_with("7 more")));
    for name in ["smoke", "flood"] {
        assert_eq!(add(name, 1, true).iter().map(|it| &it.node).collect::<Vec<_>>(), [&format!("{name}0")]);
    }
    assert_eq!(add("shop", MAX_WARNINGS, true).len(), MAX_WARNINGS - 2 + 1);
    assert_eq!(add("fire", 1, true).iter().map(|it| (it.is_critical, it.hidden)).collect::<Vec<_>>(), [(true, 3)]);
    assert_eq!(add("door", 1, false), []);
}

/// The failing check of an instance of `shop`.
fn instance(number: u64) -> Alert {
    Alert { check: format!("shop-{number}"), service: "shop".into(), ..alert("a", true) }
}

fn shown(messages: &[(u64, Status, Vec<Alert>)]) -> Vec<(u64, Status, &str, bool)> {
    let alerts =
        messages.iter().flat_map(|(second, status, alerts)| alerts.iter().map(move |it| (*second, *status, it)));
    alerts.map(|(second, status, alert)| (second, status, alert.check.as_str(), alert.is_removed)).collect()
}

#[test]
fn a_service_that_restarts_with_new_ids_is_one_alert() {
    // Each instance lives for 8 s, also beside the next one or with a gap. The last one recovers.
    for (starts_every, firing) in [(8, (30, "shop-3")), (6, (30, "shop-4")), (10, (42, "shop-4"))] {
        let last = 600 / starts_every;
        let lives =
            |second: u64| (0..=last).filter(move |n| (n * starts_every..n * starts_every + 8).contains(&second));
        let (mut tracker, mut messages) = (Tracker::default(), Vec::new());
        for second in 0..700 {
            let absence =
                |it: &Alert| if *it.check == instance(last).check { Absence::Recovered } else { Absence::Removed };
            let present = lives(second).map(|n| Alert { since: second * 1000, ..instance(n) }).collect();
            tracker.observe(present, second * 1000, absence, |_| false);
            messages.extend(tracker.advance(at(second), AFTER).into_iter().map(|it| (second, it.0, it.1)));
        }
        assert_eq!(shown(&messages), [(firing.0, Firing, firing.1, false), (617, Resolved, firing.1, false)]);
    }
}

#[test]
fn a_new_id_at_every_observation_is_one_alert_too() {
    let present = |second| (second < 100).then(|| instance(second)).into_iter().collect();
    let messages = run(Tracker::default(), present, |_| Absence::Removed);
    assert_eq!(shown(&messages), [(30, Firing, "shop-30", false), (109, Resolved, "shop-30", true)]);
}

#[test]
fn a_service_that_loses_its_last_instance_has_not_recovered() {
    let of = |removed: u64, returns: u64, end| {
        let present = |second| (second < removed).then(|| instance(1)).into_iter().collect();
        run_until(end, Tracker::default(), present, |_| Absence::Removed, |second| (removed..returns).contains(&second))
    };
    let began = [(30, Firing, "shop-1", false), (60, Firing, "shop-1", true)];
    assert_eq!(shown(&of(60, 2000, 3600)), [&began[..], &[(2009, Resolved, "shop-1", false)]].concat());
    assert_eq!(shown(&of(60, u64::MAX, 88_000)), [&began[..], &[(86_469, Resolved, "shop-1", true)]].concat());
    // `deregister_critical_service_after` waits longer, so these were deregistered on purpose.
    assert_eq!(shown(&of(35, u64::MAX, 3600)), [began[0], (44, Resolved, "shop-1", true)]);
    assert_eq!(shown(&of(5, u64::MAX, 3600)), []);
}

#[test]
fn a_silence_holds_alerts_back_and_a_problem_that_outlasts_it_is_reported() {
    let messages = |fails: std::ops::Range<u64>, silence: std::ops::Range<u64>| -> Vec<_> {
        let one = |second| Alert { is_silenced: silence.contains(&second), since: 10_000, ..alert("a", false) };
        let present = |second| fails.contains(&second).then(|| one(second)).into_iter().collect();
        let all = run(Tracker::default(), present, |_| Absence::Recovered).into_iter();
        all.map(|(second, status, alerts)| (second, status, alerts[0].is_critical, alerts[0].lasted)).collect()
    };
    assert_eq!(messages(10..200, 20..300), []);
    assert_eq!(messages(10..400, 0..300), [(330, Firing, false, 0), (409, Resolved, false, 389)]);
    assert_eq!(messages(10..200, 100..300), [(40, Firing, false, 0), (209, Resolved, false, 189)]);
    assert_eq!(messages(10..400, 100..300)[..2], [(40, Firing, false, 0), (300, Firing, false, 0)]);
}
