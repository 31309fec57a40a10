//! `cargo xtask sim`: simulates many clusters in an optimised build, and prints one line per failing seed.

use std::{ffi::OsStr, process::Command};

use crate::shell::{Result, cargo, step};

/// Number of seeds for `--raft` and `--rollouts` if none is given.
pub const SEEDS: u64 = 1000;
/// The test that simulates groups of servers.
const SERVERS_TEST: &str = "raft::sim::every_seed_keeps_its_promises";
/// The modules with the tests of [`sites`].
pub const SITE_TESTS: [&str; 2] = ["alerts::simulation::", "sim::"];

/// Runs the task. The simulator of gossip is a program that reads the options itself; those of raft and of rollouts
/// are tests, which read them from their environment.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let options: Vec<_> = args.raw_args()?.collect();
    if options.iter().any(|option| option == "--raft") {
        return seeds(&mut lexopt::Parser::from_args(options)).and_then(|(first, seeds)| servers(first, seeds));
    }
    if options.iter().any(|option| option == "--rollouts") {
        return seeds(&mut lexopt::Parser::from_args(options)).and_then(|(first, seeds)| rollouts(first, seeds));
    }
    gossip(options)
}

/// Runs the simulator of gossip with these options.
///
/// # Errors
/// When an option is wrong, or a seed has failed. Its number has been printed.
pub fn gossip(options: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Result<()> {
    // The build takes minutes, so a wrong value is refused before it.
    agent_seeds::try_given::<u64>()?;
    let mut command = cargo(&["run", "--profile", "sim", "--locked", "--package", "agent-tests", "--bin", "sim", "--"]);
    step("simulation", command.args(options))
}

/// Returns the first seed and their number.
fn seeds(args: &mut lexopt::Parser) -> Result<(u64, u64)> {
    use lexopt::prelude::*;

    let (mut first, mut seeds) = (None, None);
    while let Some(arg) = args.next()? {
        match arg {
            Long("raft" | "rollouts") => {}
            Long("seeds") => seeds = Some(args.value()?.parse::<u64>()?),
            Long("seed" | "first") => first = Some(args.value()?.parse::<u64>()?),
            other => return Err(other.unexpected().into()),
        }
    }
    if (first.is_some() || seeds.is_some()) && agent_seeds::try_given::<u64>()?.is_some() {
        return Err(format!("{} cannot be combined with --seed, --first or --seeds", agent_seeds::VARIABLE).into());
    }
    // If only a first seed is given, run only that one, to replay a failure.
    Ok((first.unwrap_or(1), seeds.unwrap_or(if first.is_some() { 1 } else { SEEDS })))
}

/// Simulates one group of servers for each of `seeds` seeds, starting with `first`.
///
/// # Errors
/// When a seed has failed. Its number has been printed.
pub fn servers(first: u64, seeds: u64) -> Result<()> {
    let mut command = cargo(&["test", "--profile", "sim", "--locked", "--package", "agent-store", "--lib", "--"]);
    command.args([SERVERS_TEST, "--exact", "--nocapture"]);
    pass_seeds(&mut command, first, seeds)?;
    step("simulation of raft", &mut command)
}

/// Simulates OTA updates of 200 boards for each of `seeds` seeds, starting with `first`.
///
/// # Errors
/// When a seed has failed. Its number and the output of its commands have been printed.
pub fn rollouts(first: u64, seeds: u64) -> Result<()> {
    let mut command = cargo(&["test", "--profile", "sim", "--locked", "--package", "agent-rollout", "--lib", "sim::"]);
    pass_seeds(&mut command, first, seeds)?;
    step("simulation of rollouts", &mut command)
}

/// Passes `seeds` seeds from `first` on to a simulator, unless it inherits the user's.
fn pass_seeds(command: &mut Command, first: u64, seeds: u64) -> Result<()> {
    if agent_seeds::try_given::<u64>()?.is_none() {
        let end = u128::from(first) + u128::from(seeds);
        command.env(agent_seeds::VARIABLE, format!("{first}..{end}"));
    }
    Ok(())
}

/// Simulates the history, the alerts and the devices of sites, also with the seeds that a quick run leaves out. Without
/// optimisation, that takes more than an hour.
///
/// # Errors
/// When a seed has failed. Its number has been printed.
pub fn sites() -> Result<()> {
    let mut command = cargo(&["test", "--profile", "sim", "--locked", "--lib", "--no-fail-fast"]);
    command.args(["--package", "agent-monitor", "--package", "agent-devices"]);
    command.args(["--", "--include-ignored"]).args(SITE_TESTS);
    step("simulation of sites", command.env("LICTOR_LONG", "1"))
}
