//! The whole product at once: a site in which things break and are repaired. After each step, DNS, the commands, the web
//! UI's data and the alerts must agree with what the test has done. See `agent_tests::site`.

use std::{
    collections::BTreeSet,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use agent_tests::{
    Result,
    http::text,
    keep_figures,
    real_receivers::RealReceiver,
    receiver::Receiver,
    site::{Fault, OUTLETS, Site, Step, plan},
    wait,
};

/// Number of faults of each seed.
const FAULTS: usize = 5;
/// Number of sites that run at the same time. They mostly wait.
const AT_ONCE: usize = 3;

/// Takes the steps, and checks the history of them. Returns how long the slowest step took.
fn run(seed: u64, steps: &[Step]) -> Result<Duration> {
    let mut site = Site::start(seed).map_err(|error| format!("seed {seed}, at the start: {error}"))?;
    let slowest = steps.iter().try_fold(Duration::ZERO, |slowest, step| {
        let time = site.take(*step).map_err(|error| format!("seed {seed}, {step:?} of {steps:?}: {error}"))?;
        println!("seed {seed}: {step:?} was shown everywhere after {time:.0?}");
        Result::Ok(slowest.max(time))
    })?;
    site.check_history().map_err(|error| format!("seed {seed}, the history of {steps:?}: {error}"))?;
    Ok(slowest)
}

#[test]
fn a_few_faults_are_shown_everywhere() {
    let faults = [Fault::BoardHot(0), Fault::BoardOff(1), Fault::LampOff(0), Fault::ShopToken, Fault::RackDown];
    run(0, &[faults.map(Step::Break), faults.map(Step::Repair)].concat()).unwrap();
}

#[test]
#[ignore = "long"]
fn ntfy_and_alertmanager_get_every_check_of_a_large_outage() {
    let (mut site, after_it, limit) = (Site::start(0).unwrap(), Receiver::start().unwrap(), Duration::from_secs(120));
    let steps = [(Step::Break(Fault::RackDown), "CRITICAL", OUTLETS), (Step::Repair(Fault::RackDown), "RESOLVED", 0)];
    let ntfy = RealReceiver::ntfy().unwrap();
    site.send_alerts_to(ntfy.notify.clone()).unwrap();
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

    let alertmanager = RealReceiver::alertmanager(&after_it.url("/")).unwrap();
    site.send_alerts_to(alertmanager.notify.clone()).unwrap();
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

/// `LICTOR_SEEDS=3,7` runs other seeds.
#[test]
#[ignore = "long"]
fn ten_seeds_of_faults_are_shown_everywhere() {
    let given = std::env::var("LICTOR_SEEDS").map(|seeds| seeds.split(',').map(|seed| seed.parse().unwrap()).collect());
    let seeds: Vec<u64> = given.unwrap_or_else(|_| (1..=10).collect());
    let (start, waiting, ends) = (Instant::now(), Mutex::new(seeds.iter()), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                for seed in std::iter::from_fn(|| waiting.lock().unwrap().next()) {
                    let end = run(*seed, &plan(*seed, FAULTS)).inspect_err(|error| println!("{error}"));
                    ends.lock().unwrap().push(end);
                }
            });
        }
    });
    let slowest = ends.into_inner().unwrap().into_iter().map(|end| end.unwrap()).max().unwrap();
    let (count, minutes) = (seeds.len(), start.elapsed().as_secs() / 60);
    let figures =
        format!("site: {count} seeds of {FAULTS} faults in {minutes} min; the slowest step took {slowest:.0?}\n");
    keep_figures("site", &figures).unwrap();
}
