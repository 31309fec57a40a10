//! The whole product at once: a site in which things break and are repaired. After each step, DNS, the commands, the web
//! UI's data and the alerts must agree with what the test has done. See `agent_tests::site`.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use agent_tests::{
    Result,
    faults::side_by_side,
    http::text,
    keep_figures,
    real_receivers::RealReceiver,
    seeds::{self, Replay},
    site::{AFTER, Fault, OUTLETS, Site, Step, plan},
    wait,
};

/// Number of faults of each seed.
const FAULTS: usize = 5;
/// Number of sites that run at the same time. They mostly wait.
const AT_ONCE: usize = 3;

/// Takes the steps, and checks the history of them. Returns how long the slowest step took.
fn run(steps: &[Step]) -> Result<Duration> {
    let mut site = Site::start().map_err(|error| format!("at the start: {error}"))?;
    let slowest = site.play(steps).map_err(|error| format!("in {steps:?}, {error}"))?;
    site.check_history().map_err(|error| format!("the history of {steps:?}: {error}"))?;
    Ok(slowest)
}

fn send_alerts_to(site: &Site, receiver: &RealReceiver) {
    let mut notify = receiver.notify.clone();
    notify["after"] = AFTER.into();
    site.cluster.set_notify(&notify).unwrap();
}

#[test]
fn a_few_faults_are_shown_everywhere() {
    let faults = [Fault::BoardHot(0), Fault::BoardOff(1), Fault::LampOff(0), Fault::ShopToken, Fault::RackDown];
    run(&[faults.map(Step::Break), faults.map(Step::Repair)].concat()).unwrap();
}

#[test]
#[ignore = "long"]
fn ntfy_and_alertmanager_get_every_check_of_a_large_outage() {
    let (mut site, limit) = (Site::start().unwrap(), Duration::from_secs(120));
    let steps = [(Step::Break(Fault::RackDown), "CRITICAL", OUTLETS), (Step::Repair(Fault::RackDown), "RESOLVED", 0)];
    let ntfy = RealReceiver::ntfy().unwrap();
    send_alerts_to(&site, &ntfy);
    for (step, word, _) in steps {
        site.apply(step).unwrap();
        let names_all = || {
            let messages = ntfy.messages()?;
            let lines = messages.iter().flat_map(|message| text(message, "message").lines());
            let named: BTreeSet<_> =
                lines.filter_map(|line| line.strip_prefix(word)?.split(" on rack").next()).collect();
            wait::check(named.len() == OUTLETS, || format!("{} are named", named.len()))
        };
        // More polls would use up ntfy's rate limit, which they share with the alerts.
        wait::until(word, limit, || names_all().inspect_err(|_| thread::sleep(Duration::from_secs(5)))).unwrap();
    }
    let count = ntfy.messages().unwrap().len();
    assert!(count <= 24, "{count} messages are a flood");

    let alertmanager = RealReceiver::alertmanager(&site.cluster.receiver.url("/")).unwrap();
    send_alerts_to(&site, &alertmanager);
    for (step, word, expected) in steps {
        site.apply(step).unwrap();
        let open = || alertmanager.alerts("LictorProblem").map(|alerts| alerts.len());
        wait::until(word, limit, || {
            open().and_then(|open| wait::check(open == expected, || format!("{open} are open")))
        })
        .unwrap();
    }
    keep_figures("site-outage", &format!("site: {OUTLETS} checks failed and recovered in {count} messages to ntfy\n"))
        .unwrap();
}

#[test]
#[ignore = "long"]
fn ten_seeds_of_faults_are_shown_everywhere() {
    let seeds: Vec<u64> = seeds::or(1..=10);
    let start = Instant::now();
    let times = side_by_side(&seeds, AT_ONCE, |seed| {
        run(&plan(*seed, FAULTS)).map_err(|error| format!("{}: {error}", Replay(*seed)).into())
    });
    let slowest = times.unwrap_or_else(|errors| panic!("{errors}")).into_iter().max().unwrap();
    let (count, minutes) = (seeds.len(), start.elapsed().as_secs() / 60);
    let figures =
        format!("site: {count} seeds of {FAULTS} faults in {minutes} min; the slowest step took {slowest:.0?}\n");
    keep_figures("site", &figures).unwrap();
}
