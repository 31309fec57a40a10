//! Benchmarks Lictor beside the real Consul in one run. Run it as `cargo xtask bench`, which builds the programs.

use std::{process::ExitCode, time::Duration};

use agent_tests::{
    Result,
    bench::{
        Plan, catalog, changes, failover, gossip, history, hostile_board, idle, kv, lists, proxy, readings, reads,
        remote, restore, services, start, table::Table, timelines, watch, watched_hosts,
    },
};

/// The name of a part, and the function that measures it.
type Part = (&'static str, fn(&mut Table, Plan) -> Result<()>);

const PARTS: [Part; 19] = [
    ("start", |table, plan| start::run(table, plan.rounds)),
    ("idle", |table, plan| idle::run(table, plan.idle)),
    ("kv", |table, plan| kv::run(table, plan.load)),
    ("reads", |table, plan| reads::run(table, plan.load)),
    ("watch", |table, plan| watch::run(table, plan.watchers)),
    ("catalog", |table, plan| catalog::run(table, plan.nodes)),
    ("services", |table, plan| services::run(table, plan.nodes)),
    ("lists", |table, plan| lists::run(table, plan.nodes)),
    ("changes", |table, plan| changes::run(table, plan.nodes, plan.idle)),
    ("history", |table, plan| history::run(table, plan.nodes)),
    ("timelines", |table, plan| timelines::run(table, plan.nodes)),
    ("hosts", |table, plan| watched_hosts::run(table, plan.idle)),
    ("restore", |table, plan| restore::run(table, plan.nodes)),
    ("failover", |table, plan| failover::run(table, plan.rounds)),
    ("proxy", |table, plan| proxy::run(table, plan.load)),
    ("gossip", |table, plan| gossip::run(table, plan.members, plan.idle, plan.rounds)),
    ("remote", |_, plan| remote::run(plan.boards, plan.idle)),
    ("readings", |table, _| readings::run(table)),
    ("hostile", |_, plan| hostile_board::run(plan.hostile)),
];

fn main() -> ExitCode {
    agent_tests::process::keep_quiet();
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let mut plan = Plan::FULL;
    let (mut wanted, mut boards, mut seconds) = (Vec::new(), None, None);
    for arg in std::env::args().skip(1) {
        match arg.as_str() {
            "--quick" => plan = Plan::QUICK,
            _ if arg.starts_with("--boards=") => {
                let count = arg["--boards=".len()..].parse().ok().filter(|count| *count > 0);
                boards = Some(count.ok_or("--boards needs a positive number")?);
            }
            _ if arg.starts_with("--seconds=") => {
                let count = arg["--seconds=".len()..].parse().ok().filter(|count| *count > 0);
                seconds = Some(count.ok_or("--seconds needs a positive number")?);
            }
            name if PARTS.iter().any(|part| part.0 == name) => wanted.push(arg),
            other => {
                return Err(format!(
                    "{other}: neither --quick, --boards=N, --seconds=N nor one of {}",
                    PARTS.map(|part| part.0).join(", ")
                )
                .into());
            }
        }
    }
    plan.boards = boards.unwrap_or(plan.boards);
    plan.hostile = seconds.map_or(plan.hostile, Duration::from_secs);
    let mut table = Table::default();
    let measured = PARTS.into_iter().try_for_each(|(name, part)| {
        // Heartbeats and syncs cannot be hurried, so a quick run has remote boards only on request.
        let is_usual = !["remote", "readings"].contains(&name) || plan.idle == Plan::FULL.idle;
        if wanted.is_empty() && is_usual || wanted.iter().any(|wanted| wanted == name) {
            eprintln!("measuring: {name}");
            part(&mut table, plan)?;
        }
        Ok(())
    });
    // These two print tables of their own. After an error, the table has the parts before it.
    if wanted.is_empty() || wanted.iter().any(|name| name != "remote" && name != "hostile") {
        println!("{table}");
    }
    measured
}
