//! Scenarios in which a member is in a pool of real Serf agents. Such a pool has no catalog.

use std::{collections::BTreeSet, time::Duration};

use serde_json::json;

use super::member::{Member, Subject, table};
use crate::{
    Result,
    cli::has,
    cluster::{Agent, KEY, Role, SETTLE_TIMEOUT, Status},
    http::{list, text},
    ports::Network,
    serf::Serf,
    subject::Program,
    wait, watch_time,
};

/// The subject joins an old and a new Serf agent and stays alive. Then the others see it leave, or fail and return.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn joins(subject: Subject, encrypted: bool, leaves: bool) -> Result<()> {
    let network = Network::free()?;
    let key = encrypted.then_some(KEY);
    let old = Serf::start(network, 1, "serf", key)?;
    let new = Serf::start(network, 2, "serf-0.10", key)?;
    new.call(&["join", &old.gossip.to_string()])?;
    let mut member = Member::start(subject, network, 3, key)?;
    let both_see = |name: &str, status: &str| -> Result<()> {
        old.sees(name, status)?;
        new.sees(name, status).map(drop)
    };
    wait::until("the subject in the pool", SETTLE_TIMEOUT, || both_see(&member.name, "alive"))?;
    if matches!(subject, Subject::Board) {
        // The firmware answers the query `temperature`. The answer arrives both directly and through another member.
        let answer = format!("Response from '{}': 21.5 °C", member.name);
        for (serf, relays) in [(&old, "-relay-factor=0"), (&new, "-relay-factor=1")] {
            wait::until("the board's answer", SETTLE_TIMEOUT, || {
                has(&serf.call(&["query", relays, "temperature"])?, &answer)
            })?;
        }
    }
    let span = watch_time(Duration::from_secs(8), Duration::from_secs(180));
    wait::holds("the subject's good standing", span, || both_see(&member.name, "alive"))?;
    for serf in [&old, &new] {
        let log = serf.log();
        let failed = log.lines().find(|line| line.contains("EventMemberFailed"));
        wait::check(failed.is_none(), || format!("{} logged {failed:?}", serf.name))?;
    }
    if leaves {
        member.leave()?;
        return wait::until("the subject's end", SETTLE_TIMEOUT, || both_see(&member.name, "left"));
    }
    member.kill()?;
    wait::until("the subject's end", SETTLE_TIMEOUT, || both_see(&member.name, "failed"))?;
    // The subject starts with its first incarnation again, and must refute what the pool remembers of it.
    drop(member);
    let member = Member::start(subject, network, 3, key)?;
    wait::until("the subject's return", SETTLE_TIMEOUT, || both_see(&member.name, "alive"))
}

/// The subject receives an event, and passes it on after the sender is gone. A new member only gets it if it asks for
/// old events.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn hands_events_on(subject: Subject) -> Result<()> {
    const EVENT: &str = "consul:event:deploy";
    let network = Network::free()?;
    let mut sender = Serf::start(network, 1, "serf", None)?;
    let member = Member::start(subject, network, 3, None)?;
    wait::until("the subject in the pool", SETTLE_TIMEOUT, || sender.sees(&member.name, "alive").map(drop))?;
    sender.call(&["event", EVENT, "v2"])?;
    wait::until("the subject to hear of the event", SETTLE_TIMEOUT, || has(&member.log(), EVENT))?;
    sender.kill()?;
    // By then the member has gossiped the event as often as it ever will, so a new member can only get it by
    // push/pull.
    wait::until("the sender to count as failed", SETTLE_TIMEOUT, || member.sees(&sender.name, "failed"))?;
    let address = format!("{}:{}", network.address(3), network.ports.serf_lan);
    let indifferent = Serf::start(network, 4, "serf", None)?;
    indifferent.call(&["join", &address])?;
    let curious = Serf::start(network, 5, "serf-0.10", None)?;
    curious.call(&["join", "-replay", &address])?;
    wait::until("a newcomer to hear of the event", SETTLE_TIMEOUT, || has(&curious.log(), EVENT))?;
    wait::check(!indifferent.log().contains(EVENT), || "a newcomer heard of an old event unasked".to_owned())
}

/// A query reaches exactly the members that match its filters, whether Serf or our agent sends it.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn heeds_filters() -> Result<()> {
    let network = Network::free()?;
    let real = Member::start(Subject::NewSerf, network, 1, None)?;
    let ours = Member::start(Subject::Lictor, network, 3, None)?;
    wait::until("the subject in the pool", SETTLE_TIMEOUT, || real.sees(&ours.name, "alive"))?;
    wait::until("the pool in the subject", SETTLE_TIMEOUT, || ours.sees(&real.name, "alive"))?;
    let (real_name, our_name) = (real.name.as_str(), ours.name.as_str());
    for (asker, filters, wanted) in [
        (&real, &[][..], &[real_name, our_name][..]),
        (&real, &["-tag", "role=^n[o0]d(e|es)$"], &[our_name]),
        (&real, &["-tag", "role=^n[o0]d(es)$"], &[]),
        (&real, &["-tag", "role=[broken"], &[]),
        (&real, &["-tag", "kind=re.l", "-tag", "role=.*"], &[real_name]),
        (&real, &["-node", our_name], &[our_name]),
        (&real, &["-node", our_name, "-tag", "role=x"], &[]),
        (&ours, &[], &[real_name, our_name]),
        (&ours, &["-tag", "kind=re.l", "-tag", "role=.*"], &[real_name]),
        (&ours, &["-node", our_name, "-node", real_name, "-tag", "role=^node$"], &[our_name]),
    ] {
        let got = asker.query(filters)?;
        let right = got.iter().map(String::as_str).eq(BTreeSet::from_iter(wanted.iter().copied()));
        wait::check(right, || format!("{filters:?} of {} reached {got:?}, not {wanted:?}", asker.name))?;
    }
    Ok(())
}

/// Members with a label only know each other. They ignore members without it, and those ignore them.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn is_kept_apart_by_its_label() -> Result<()> {
    let network = Network::free()?;
    let plain = Serf::start(network, 1, "serf-0.10", None)?;
    let start = |host, seeds: &[u8]| {
        let seeds: Vec<String> =
            seeds.iter().map(|&seed| format!("{}:{}", network.address(seed), network.ports.serf_lan)).collect();
        let settings = json!({ "lictor": { "serf_only": true, "label": "blue" }, "retry_join": seeds });
        Agent::start(network, host, Program::Lictor, Role::Client(1), &settings)
    };
    // The first seed does not have the label, and must not prevent the join.
    let (first, second) = (start(2, &[1])?, start(3, &[1, 2])?);
    wait::until("the labelled to know each other", SETTLE_TIMEOUT, || {
        first.sees(&second.name, Status::Alive)?;
        second.sees(&first.name, Status::Alive)
    })?;
    wait::check(plain.call(&["join", &first.gossip().to_string()]).is_err(), || "joined without the label".into())?;
    let stats = first.http.get("/v1/agent/self")?;
    let refused = text(&stats["Stats"]["gossip_lan"], "foreign_label").parse::<u32>();
    wait::check(refused.is_ok_and(|count| count > 0), || format!("nothing was counted: {stats}"))?;
    let (without, with) = (plain.table()?, table(&first)?);
    wait::check(without.len() == 1 && with.len() == 2, || format!("the pools have met: {without:?}, {with:?}"))
}

/// How often the test tries to fire events quickly enough that they are coalesced. Less than a second may pass between
/// two commands.
const TRIES: usize = 10;

/// Members relay answers to queries: the Serf agent relays those of our agents, and one of our agents relays those of
/// the Serf agent. If several events may be coalesced, both programs deliver the last one.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn relays_and_coalesces() -> Result<()> {
    let network = Network::free()?;
    let real = Serf::start(network, 1, "serf", Some(KEY))?;
    let (asker, helper) = (
        Member::start(Subject::Lictor, network, 2, Some(KEY))?,
        Member::start(Subject::Lictor, network, 3, Some(KEY))?,
    );
    let all = [&asker.name, &helper.name];
    wait::until("all in the pool", SETTLE_TIMEOUT, || {
        all.iter().try_for_each(|name| real.sees(name, "alive").map(drop))
    })?;
    // Each answer goes directly to the member that asks, and also through both others. So only `helper` can have
    // asked `real` to pass one on.
    wait::until("answers that were passed on", SETTLE_TIMEOUT, || {
        let answer = asker.get("/v1/operator/keyring?relay-factor=2")?;
        wait::check(answer[0]["Keys"][KEY] == 3, || format!("not all have answered: {answer}"))?;
        wait::check(real.log().contains("Relaying response"), || "the real member has passed nothing on".into())?;
        let stats = helper.get("/v1/agent/self")?;
        let relayed = text(&stats["Stats"]["gossip_lan"], "relayed").parse::<u32>();
        wait::check(relayed.is_ok_and(|count| count > 0), || format!("ours has passed nothing on: {stats}"))
    })?;

    for number in 0..TRIES {
        let name = format!("deploy-{number}");
        for version in ["1", "2", "3"] {
            real.call(&["event", "-coalesce=true", &name, version])?;
        }
        let last = || -> Result<usize> {
            let events = asker.get(&format!("/v1/event/list?name={name}"))?;
            let payload = list(&events).last().map(|event| text(event, "Payload").to_owned());
            // "3" in base64.
            wait::check(payload.as_deref() == Some("Mw=="), || format!("no last event in {events}"))?;
            Ok(list(&events).len())
        };
        wait::until("the last event", SETTLE_TIMEOUT, || last().map(drop))?;
        let heard = format!("Received event: user-event: {name}");
        wait::until("the real member's", SETTLE_TIMEOUT, || has(&real.log(), &heard))?;
        if last()? == 1 && real.log().matches(&heard).count() == 1 {
            return Ok(());
        }
    }
    Err("events that may be coalesced are delivered one by one".into())
}
