//! Members on a bad network must not make others fail, and that must hardly delay the detection of real failures.

use std::collections::BTreeMap;

use agent_core::{config::Timing, pool::MemberStatus, time::Duration};
use bumpalo::Bump;

use super::{
    cluster::Cluster,
    net::Conditions,
    pool::{SERVERS, Setup},
    scenarios::{FULL, Report, grow_together, grown, no_false_failures, sum},
};

/// Thirty members reach only the servers, as on a guest Wi-Fi. One more client shares the servers' network.
fn guests(bump: &Bump, timing: Timing, seed: u64, long: bool) -> Result<Cluster<'_>, String> {
    let guests = SERVERS + 1..SERVERS + 31;
    let mut cluster = Cluster::new(bump, guests.end, Conditions::LAN, seed);
    cluster.grow(0..guests.start, &FULL, Duration::from_secs(1));
    cluster.grow(guests.clone(), &Setup { timing, ..FULL }, Duration::from_secs(5));
    grow_together(&mut cluster)?;
    for guest in guests {
        for other in SERVERS..guest {
            cluster.world.net.cut(guest, other);
            cluster.world.net.cut(other, guest);
        }
    }
    cluster.pass(Duration::from_secs(if long { 600 } else { 120 }));
    Ok(cluster)
}

/// A server helps with each probe, so nobody is even suspected.
pub fn isolated(seed: u64, long: bool) -> Result<Report, String> {
    let bump = Bump::new();
    let cluster = guests(&bump, Timing::lan(), seed, long)?;
    match sum(&cluster, |stats| stats.suspected) {
        0.0 => Ok(Report::of(&cluster, &[])),
        suspicions => Err(format!("{suspicions} suspicions")),
    }
}

/// The isolated members ask nobody for help, which is the worst case of Consul and of Lictor 0.1.
pub fn accusers(seed: u64, long: bool) -> Result<Report, String> {
    let bump = Bump::new();
    let mut cluster = guests(&bump, Timing { indirect_checks: 0, ..Timing::lan() }, seed, long)?;
    let verdicts = cluster.false_failures.len();
    if verdicts == 0 {
        return Err("there was no false verdict to check".into());
    }
    cluster.false_failures.retain(|failure| failure.observer < SERVERS);
    no_false_failures(&cluster)?;
    Ok(Report::of(&cluster, &[("false failures seen by clients", verdicts as f64)]))
}

/// Members are killed. Clients believe a verdict at once, so they show when a server would without its check.
pub fn outages(seed: u64, _: bool) -> Result<Report, String> {
    const NODES: usize = 60;
    let mut report = Report { trace: 0, steps: 0, figures: Vec::new() };
    for (killed, found, delay) in [
        (1, "1 found by all servers, s", "after the median client at most, s"),
        (10, "10 found, s", "after it, of 10, s"),
        (30, "30 found, s", "after it, of 30, s"),
    ] {
        let (bump, living) = (Bump::new(), NODES - killed);
        let mut cluster = grown(&bump, NODES, Conditions::LAN, seed)?;
        cluster.pass(Duration::from_secs(20));
        (living..NODES).for_each(|victim| cluster.kill(victim));
        let (start, mut by_servers, mut by_clients) = (cluster.world.now(), BTreeMap::new(), BTreeMap::new());
        let all_know = |cluster: &Cluster<'_>| {
            let seconds = cluster.world.now().saturating_since(start).as_micros() as f64 / 1e6;
            for victim in living..NODES {
                let knows = |node: &usize| cluster.status(*node, victim) == Some(MemberStatus::Failed);
                if (0..SERVERS).filter(knows).count() == SERVERS {
                    by_servers.entry(victim).or_insert(seconds);
                }
                if (SERVERS..living).filter(knows).count() * 2 >= living - SERVERS {
                    by_clients.entry(victim).or_insert(seconds);
                }
            }
            by_servers.len() == killed && by_clients.len() == killed
        };
        cluster.until(Duration::from_millis(100), Duration::from_secs(120), all_know).ok_or("not all are found")?;
        no_false_failures(&cluster)?;
        let most = by_servers.iter().map(|(victim, time)| time - by_clients[victim]).fold(0.0, f64::max);
        if most > 2.0 {
            return Err(format!("a server finds one of {killed} killed members {most:.1} s after the clients"));
        }
        report.figures.extend([(found, by_servers.into_values().fold(0.0, f64::max)), (delay, most)]);
        report.trace ^= cluster.world.trace();
        report.steps += cluster.world.steps();
    }
    Ok(report)
}
