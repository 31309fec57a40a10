//! Small clusters on bad networks. There is one scenario for each kind of fault of networks and hosts.
//!
//! Each scenario runs with one seed and returns figures, or the first error. [`ALL`] has them by name, for
//! `cargo xtask sim --scenario NAME`.

use agent_core::{pool::MemberStatus, time::Duration};
use bumpalo::Bump;

use super::{
    cluster::Cluster,
    device,
    net::{Bursts, Conditions},
    pool::{Event, Member, SERVERS, Setup, Size},
    rejoin, scale, verdicts,
};

/// The result of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    /// Hash of all events.
    pub trace: u64,
    /// Events handled.
    pub steps: u64,
    /// The measured figures.
    pub figures: Vec<(&'static str, f64)>,
}

impl Report {
    /// The report of a cluster's run.
    pub fn of(cluster: &Cluster<'_>, figures: &[(&'static str, f64)]) -> Self {
        Report { trace: cluster.world.trace(), steps: cluster.world.steps(), figures: figures.to_vec() }
    }
}

/// A scenario. It runs with a seed, either at full length or shortened for the tests of every commit.
pub type Scenario = fn(seed: u64, long: bool) -> Result<Report, String>;

/// All scenarios, with their names and what they show.
pub const ALL: &[(&str, &str, Scenario)] = &[
    ("loss", "50 members with 10 % loss for 24 hours: no running member is declared failed", loss),
    ("loss-30", "50 members with 30 % loss of UDP and TCP: counts running members that are declared failed", loss_30),
    (
        "bursts",
        "50 members whose links fail for a second every half minute: no running member is declared failed",
        bursts,
    ),
    ("one-way", "a link works in one direction only: no running member is declared failed", one_way),
    ("isolated", "30 members reach only the servers: nobody is suspected", verdicts::isolated),
    ("accusers", "such members declare each other dead: no server believes it", verdicts::accusers),
    ("outages", "up to half of 60 members are killed: servers know it at most 2 s after clients", verdicts::outages),
    ("translated", "a member behind address translation whose outside address changes: stays alive", translated),
    ("mtu", "datagrams above 1,000 bytes are lost: all members see each other, and none is declared failed", mtu),
    ("pauses", "processes pause: after a pause, a member declares no other member failed", pauses),
    ("leaps", "a clock leaps forward: no running member is declared failed", leaps),
    ("restarts", "members are killed and return, with and without their saved state", restarts),
    ("moved", "all servers get new addresses: every member is back within 60 s", moved),
    (
        "rejoin",
        "a restarted server rejoins through a device: it knows all members within 60 s",
        rejoin::through_a_device,
    ),
    ("thrift", "a device with the low-bandwidth profile idles among 50 members within its budget", device::thrift),
    ("links", "30 days of links that fail: the device is back within 60 s of the end of every fault", device::links),
    ("cable", "a device's cable is unplugged for 1 to 60 s: the device is back within 30 s", device::cable),
    (
        "thousand",
        "1,000 members with full tables: all know a new member, an event and a killed member in time",
        scale::thousand,
    ),
    ("devices", "10,000 devices with partial views around three servers", scale::devices),
    ("crowd", "one device's memory while 10,000 members come and go", scale::crowd),
    ("table", "one table with room for 16,384 members gets 10,000 records", scale::table),
];

/// A full member of these small clusters.
pub(super) const FULL: Setup = Setup::new(Size::Full(64));

/// A cluster of `nodes` that all know each other, in `conditions`.
pub(super) fn grown<'m>(
    bump: &'m Bump,
    nodes: usize,
    conditions: Conditions,
    seed: u64,
) -> Result<Cluster<'m>, String> {
    let mut cluster = Cluster::new(bump, nodes, conditions, seed);
    cluster.grow(0..nodes, &FULL, Duration::from_secs(5));
    grow_together(&mut cluster)?;
    Ok(cluster)
}

/// Waits until all members see each other. A member that is still alone joins again.
pub(super) fn grow_together(cluster: &mut Cluster<'_>) -> Result<(), String> {
    for _ in 0..20 {
        if cluster.until(SECOND, Duration::from_secs(30), |cluster| cluster.agree(cluster.running())).is_some() {
            return Ok(());
        }
        let alone: Vec<usize> = cluster.running().filter(|&node| node > 0 && cluster.count_alive(node) == 1).collect();
        for node in alone {
            cluster.join(node, 0);
        }
    }
    Err("the cluster does not come together".into())
}

const SECOND: Duration = Duration::from_secs(1);

/// Checks that no running member was declared failed.
pub(super) fn no_false_failures(cluster: &Cluster<'_>) -> Result<(), String> {
    match cluster.false_failures.first() {
        None => Ok(()),
        Some(first) => Err(format!(
            "{} false failures, the first at {} s: node {} declares node {} failed",
            cluster.false_failures.len(),
            first.at.as_micros() / 1_000_000,
            first.observer,
            first.member
        )),
    }
}

/// The sum of a counter over all members.
pub(super) fn sum(cluster: &Cluster<'_>, of: impl Fn(&agent_core::pool::PoolStats) -> u32) -> f64 {
    cluster
        .running()
        .filter_map(|node| cluster.world.machine(node))
        .map(|Member(pool)| f64::from(of(&pool.stats())))
        .sum()
}

fn loss(seed: u64, long: bool) -> Result<Report, String> {
    let bump = Bump::new();
    let mut cluster = grown(&bump, 50, Conditions { lost: 10, ..Conditions::LAN }, seed)?;
    let minutes = if long { 24 * 60 } else { 10 };
    cluster.pass(Duration::from_secs(60 * minutes));
    no_false_failures(&cluster)?;
    Ok(Report::of(&cluster, &[("suspicions", sum(&cluster, |stats| stats.suspected)), ("minutes", minutes as f64)]))
}

fn loss_30(seed: u64, long: bool) -> Result<Report, String> {
    let bump = Bump::new();
    let conditions = Conditions { lost: 30, tcp_loses: true, ..Conditions::LAN };
    let mut cluster = grown(&bump, 50, Conditions::LAN, seed)?;
    cluster.world.net.conditions = conditions;
    let minutes = if long { 30 } else { 10 };
    cluster.pass(Duration::from_secs(60 * minutes));
    let mut members: Vec<usize> = cluster.false_failures.iter().map(|failure| failure.member).collect();
    members.sort_unstable();
    members.dedup();
    Ok(Report::of(
        &cluster,
        &[
            ("false failures", cluster.false_failures.len() as f64),
            ("members concerned", members.len() as f64),
            ("suspicions", sum(&cluster, |stats| stats.suspected)),
            ("minutes", minutes as f64),
        ],
    ))
}

fn bursts(seed: u64, long: bool) -> Result<Report, String> {
    let bump = Bump::new();
    let bursts = Bursts { every: Duration::from_secs(30), length: SECOND, lost: 90 };
    let mut cluster = grown(&bump, 50, Conditions { bursts: Some(bursts), tcp_loses: true, ..Conditions::LAN }, seed)?;
    cluster.pass(Duration::from_secs(if long { 6 * 3600 } else { 300 }));
    no_false_failures(&cluster)?;
    Ok(Report::of(&cluster, &[("suspicions", sum(&cluster, |stats| stats.suspected))]))
}

fn one_way(seed: u64, _: bool) -> Result<Report, String> {
    let bump = Bump::new();
    let mut cluster = grown(&bump, 12, Conditions::LAN, seed)?;
    cluster.world.net.cut(4, 5);
    cluster.pass(Duration::from_secs(300));
    no_false_failures(&cluster)?;
    // Both ends report the member that they cannot reach, and no other member is reported.
    for (observer, other) in [(4, "node-5 "), (5, "node-4 ")] {
        let named = |(at, told): &&(usize, Event)| {
            *at == observer && matches!(told, Event::Trouble(text) if text.starts_with(other))
        };
        if cluster.told.iter().filter(named).count() != 1 {
            return Err(format!("node {observer} does not name {other}once: {:?}", cluster.told));
        }
    }
    let told = cluster.told.iter().filter(|(_, told)| matches!(told, Event::Trouble(_))).count();
    if told != 2 {
        return Err(format!("{told} troubles are told, not 2"));
    }
    Ok(Report::of(&cluster, &[]))
}

fn translated(seed: u64, _: bool) -> Result<Report, String> {
    let bump = Bump::new();
    let mut cluster = Cluster::new(&bump, 8, Conditions::LAN, seed);
    cluster.grow(0..7, &FULL, Duration::from_secs(2));
    // The member is reached through a forwarded port. The address translation chooses the source address of the packets
    // that it sends.
    let outside = |round: u16| std::net::SocketAddr::from(([192, 0, 2, 1], 20_000 + round));
    cluster.world.net.mask(7, outside(0));
    cluster.start(7, &Setup { tells_address: false, ..FULL });
    cluster.join(7, 0);
    grow_together(&mut cluster)?;
    for round in 1..20 {
        cluster.pass(Duration::from_secs(15));
        cluster.world.net.mask(7, outside(round));
    }
    no_false_failures(&cluster)?;
    let suspicions = sum(&cluster, |stats| stats.suspected);
    // One probe may be in progress when the address changes.
    if suspicions > 40.0 {
        return Err(format!("{suspicions} suspicions: acks do not find the member"));
    }
    Ok(Report::of(&cluster, &[("suspicions", suspicions)]))
}

fn mtu(seed: u64, _: bool) -> Result<Report, String> {
    let bump = Bump::new();
    let mut cluster = grown(&bump, 40, Conditions { mtu: 1_000, ..Conditions::LAN }, seed)?;
    cluster.pass(Duration::from_secs(120));
    no_false_failures(&cluster)?;
    Ok(Report::of(&cluster, &[("suspicions", sum(&cluster, |stats| stats.suspected))]))
}

fn pauses(seed: u64, long: bool) -> Result<Report, String> {
    let bump = Bump::new();
    let mut cluster = grown(&bump, 30, Conditions::LAN, seed)?;
    for round in 0..if long { 200 } else { 20 } {
        // After a short pause the member refutes the suspicion, and after a long one it has failed. Neither may make
        // others fail.
        let node = 3 + round % 27;
        let length = [2, 5, 40][round % 3];
        cluster.world.pause(node);
        cluster.pass(Duration::from_secs(length));
        cluster.world.resume(node);
        cluster.pass(Duration::from_secs(15));
        let wrong = |cluster: &Cluster<'_>| cluster.false_failures.iter().any(|failure| failure.member != node);
        if wrong(&cluster) {
            cluster.false_failures.retain(|failure| failure.member != node);
            no_false_failures(&cluster)?;
        }
        if length < 40 {
            no_false_failures(&cluster)?;
        }
        cluster.false_failures.clear();
        if cluster.until(SECOND, Duration::from_secs(60), |cluster| cluster.agree(cluster.running())).is_none() {
            return Err(format!("node {node} is not back a minute after a pause of {length} s"));
        }
    }
    let late = sum(&cluster, |stats| stats.late);
    if late < 10.0 {
        return Err(format!("only {late} of the sleepers noticed that they had slept"));
    }
    Ok(Report::of(&cluster, &[("suspicions", sum(&cluster, |stats| stats.suspected)), ("late", late)]))
}

fn leaps(seed: u64, _: bool) -> Result<Report, String> {
    let bump = Bump::new();
    let mut cluster = grown(&bump, 12, Conditions { lost: 5, ..Conditions::LAN }, seed)?;
    for round in 0..20 {
        cluster.world.leap(round % 12, Duration::from_secs([1, 7, 60, 3_600][round % 4]));
        cluster.pass(Duration::from_secs(20));
    }
    no_false_failures(&cluster)?;
    if !cluster.agree(cluster.running()) {
        return Err("members do not agree after the clocks' leaps".into());
    }
    Ok(Report::of(&cluster, &[("suspicions", sum(&cluster, |stats| stats.suspected))]))
}

fn restarts(seed: u64, _: bool) -> Result<Report, String> {
    let bump = Bump::new();
    let mut cluster = grown(&bump, 12, Conditions { lost: 5, ..Conditions::LAN }, seed)?;
    let fired = cluster.world.command(0, |member, now| member.0.user_event(now, "before", b"", false).is_ok());
    cluster.pass(Duration::from_secs(5));
    let heard = cluster.told.iter().filter(|(_, told)| *told == Event::User("before".into())).count();
    if !fired || heard != 12 {
        return Err(format!("an event reached {heard} of 12"));
    }
    let mut slowest = Duration::ZERO;
    for round in 0..12 {
        let node = 3 + round % 9;
        let mut setup = FULL;
        if round % 2 == 0 {
            let Some(Member(pool)) = cluster.world.machine(node) else { return Err("a node is missing".into()) };
            let (member, event, query) = pool.clocks();
            setup.clocks = agent_core::wire::push_pull::Clocks { member, event: event - 1, query };
        }
        cluster.kill(node);
        // Restart it before its end is noticed, while it is suspected, or after it has failed.
        cluster.pass(Duration::from_secs([1, 6, 40][round % 3]));
        cluster.start(node, &setup);
        cluster.join(node, round % 3);
        let mut again = 0;
        let back = (0..120).find(|_| {
            cluster.pass(SECOND);
            again += cluster.told.iter().filter(|told| **told == (node, Event::User("before".into()))).count();
            cluster.agree(cluster.running())
        });
        let Some(back) = back else { return Err(format!("node {node} is not back after two minutes, round {round}")) };
        slowest = slowest.max(Duration::from_secs(back + 1));
        if round % 2 == 0 && again > 0 {
            return Err(format!("node {node} kept its clocks and is told an old event again"));
        }
    }
    Ok(Report::of(&cluster, &[("slowest return, s", slowest.as_micros() as f64 / 1e6)]))
}

fn moved(seed: u64, _: bool) -> Result<Report, String> {
    const NODES: usize = 12;
    let bump = Bump::new();
    let mut cluster = Cluster::new(&bump, NODES, Conditions::LAN, seed);
    let addresses = |cluster: &Cluster<'_>| (0..SERVERS).map(|node| cluster.world.net.address(node).ip()).collect();
    let list = addresses(&cluster);
    cluster.world.net.name("servers.example", list);
    let seeds = vec!["servers.example:8301".to_owned()];
    for node in 0..NODES {
        // Some of the members are boards.
        let size = if node % 4 == 3 { Size::Device } else { Size::Full(64) };
        cluster.start(node, &Setup { seeds: seeds.clone(), ..Setup::new(size) });
        cluster.pass(Duration::from_millis(100));
    }
    let all = |cluster: &Cluster<'_>| cluster.agree(cluster.running());
    cluster.until(SECOND, Duration::from_secs(120), all).ok_or_else(|| {
        let seen: Vec<usize> = (0..NODES).map(|node| cluster.count_alive(node)).collect();
        format!("members with seeds do not come together: they see {seen:?} of {NODES}")
    })?;
    for node in 0..SERVERS {
        cluster.kill(node);
        cluster.world.net.move_to(node, std::net::SocketAddr::from(([10, 77, 0, node as u8 + 1], 8301)));
    }
    let list = addresses(&cluster);
    cluster.world.net.name("servers.example", list);
    for node in 0..SERVERS {
        let at = Some(cluster.world.net.address(node));
        cluster.start(node, &Setup { seeds: seeds.clone(), at, ..FULL });
    }
    let is_back = |cluster: &Cluster<'_>| {
        (SERVERS..NODES).all(|node| {
            (0..SERVERS).all(|server| {
                cluster.status(node, server) == Some(MemberStatus::Alive)
                    && cluster.status(server, node) == Some(MemberStatus::Alive)
                    && cluster.world.machine(node).is_some_and(|Member(pool)| {
                        pool.member(&super::pool::name(server))
                            .is_some_and(|seen| seen.address == cluster.world.net.address(server))
                    })
            })
        })
    };
    let back = cluster
        .until(SECOND, Duration::from_secs(60), is_back)
        .ok_or("not all are back 60 s after the servers moved")?;
    Ok(Report::of(&cluster, &[("back after, s", back.as_micros() as f64 / 1e6)]))
}
