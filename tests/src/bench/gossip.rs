//! Measures many agents on one machine that only gossip: what an idle member costs, and how fast news spreads.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{SIDES, cluster, measured, proc::Usage, table::Table};
use crate::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT, Status},
    http::{list, text},
    subject::Program,
    wait,
};

/// Pause after all members see each other. Then the queues are empty, and the first registrations are over.
const QUIET_TIME: Duration = Duration::from_secs(10);
/// Longest wait for any news. In a pool of fifty, all know of a killed member after at most 36 s.
const NEWS_TIMEOUT: Duration = Duration::from_secs(60);

/// Measures a server and `members` - 1 clients of each side. The sides run one after the other, because all agents
/// share the processors.
///
/// # Errors
///
/// When news does not reach all members.
pub fn run(table: &mut Table, members: u8, span: Duration, rounds: usize) -> Result<()> {
    SIDES.into_iter().try_for_each(|side| side_alone(table, side, members, span, rounds as u8))
}

fn side_alone(table: &mut Table, side: Program, members: u8, span: Duration, rounds: u8) -> Result<()> {
    let no_seeds = json!({ "retry_join": [] });
    let mut cluster = cluster(side).server_settings(no_seeds.clone()).start()?;
    let mut agents = std::mem::take(&mut cluster.servers);
    // The clients join all at once.
    for _ in 1..members {
        agents.push(cluster.start_agent(side, Role::Client(1), &json!({}))?);
    }
    // Ask each agent until it knows, and do not ask it again after that.
    let all = |agents: &[Agent], since, known: &dyn Fn(&Value) -> bool| {
        let mut told = 0;
        measured(since, NEWS_TIMEOUT + SETTLE_TIMEOUT, || {
            while let Some(agent) = agents.get(told) {
                wait::check(known(&agent.http.get("/v1/agent/members")?), || format!("{} does not know", agent.name))?;
                told += 1;
            }
            Ok(())
        })
    };
    let alive = |members: &Value| list(members).iter().filter(|row| row["Status"] == Status::Alive as u64).count();
    all(&agents, Instant::now(), &|seen| alive(seen) == usize::from(members))?;
    thread::sleep(QUIET_TIME);

    let usage = || agents[1..].iter().map(|agent| Usage::of(agent.id())).collect::<Result<Vec<_>>>();
    let (since, bytes, before) = (Instant::now(), loopback()?, usage()?);
    thread::sleep(span);
    let (seconds, after) = (since.elapsed().as_secs_f64(), usage()?);
    table.put("gossip: bytes per idle member", "1/s", side, (loopback()? - bytes) / seconds / f64::from(members));
    for (before, after) in before.iter().zip(after) {
        table.put("gossip: CPU per idle member", "s/min", side, (after.cpu - before.cpu) / seconds * 60.0);
        table.put("gossip: private per member", "MiB", side, after.private);
        table.put("gossip: RSS per member", "MiB", side, after.resident);
    }

    let ms = |time: Duration| time.as_secs_f64() * 1e3;
    for _ in 0..rounds {
        let newcomer = cluster.start_agent(side, Role::Client(1), &no_seeds)?;
        newcomer.node(&newcomer.name).wait_for_status(Status::Alive)?;
        let count = agents.len() + 1;
        let since = Instant::now();
        newcomer.http.put(&format!("/v1/agent/join/{}", agents[0].address()), "")?;
        agents.push(newcomer);
        table.put("gossip: join known by all", "ms", side, ms(all(&agents, since, &|seen| alive(seen) == count)?));
    }
    for round in 0..rounds {
        let name = format!("bench-{round}");
        let since = Instant::now();
        agents[1].http.put(&format!("/v1/event/fire/{name}"), "x")?;
        let heard = measured(since, NEWS_TIMEOUT, || {
            agents.iter().try_for_each(|agent| {
                let events = agent.http.get(&format!("/v1/event/list?name={name}"))?;
                wait::check(!list(&events).is_empty(), || format!("{} has not heard {name}", agent.name))
            })
        })?;
        table.put("gossip: event heard by all", "ms", side, ms(heard));
    }
    for _ in 0..rounds {
        let mut victim = agents.pop().ok_or("nobody is left")?;
        let since = Instant::now();
        victim.kill()?;
        let failed = |row: &Value| text(row, "Name") == victim.name && row["Status"] == Status::Failed as u64;
        let seen = all(&agents, since, &|members| list(members).iter().any(failed))?;
        table.put("gossip: kill known by all", "s", side, seen.as_secs_f64());
    }
    Ok(())
}

/// Bytes that the loopback device has carried. They come from all programs, so no other one may use it meanwhile.
fn loopback() -> Result<f64> {
    let devices = fs::read_to_string("/proc/net/dev")?;
    let row = devices.lines().find_map(|line| line.trim().strip_prefix("lo:")).ok_or("no loopback device")?;
    Ok(row.split_ascii_whitespace().next().ok_or("no count of bytes")?.parse()?)
}
