//! The long tests that are no modules of cross-crate tests: checks by the compiler, simulations, and the crates' own
//! tests at full length.

use lexopt::ValueExt as _;

use crate::{
    firmware,
    shell::{self, Result},
    sim,
    test::{areas::Area, build, lints, semver, skipped, systems},
};

/// The task that runs one step. `cargo xtask test` starts it, so that a step has a log and a time limit, like a module.
pub const TASK: &str = "long-step";

/// How many groups of servers are simulated. The unit tests only simulate them for some seconds.
const RAFT_SEEDS: u64 = 10_000;

/// A long test.
#[derive(Debug)]
pub struct Step {
    /// Its name on the command line and in the record.
    pub name: &'static str,
    pub area: Area,
    /// What it checks beyond a quick run.
    pub about: &'static str,
    /// Seconds that it usually takes.
    pub seconds: u32,
    run: fn() -> Result<()>,
}

/// All steps.
pub const STEPS: &[Step] = &[
    Step {
        name: "all_lints",
        area: Area::Lints,
        about: "rustdoc, the lints of benchmarks and of the client for small machines, the boot loader and templates",
        seconds: 900,
        run: lints::run_all,
    },
    Step {
        name: "semver",
        area: Area::Lints,
        about: "both libraries offer what the last release did",
        seconds: 300,
        run: semver::check,
    },
    Step {
        name: "systems",
        area: Area::Lints,
        about: "the program compiles for macOS and Windows",
        seconds: 400,
        run: systems::check,
    },
    Step {
        name: "core_crate",
        area: Area::Core,
        about: "the core's own tests at full length",
        seconds: 400,
        run: || crates(Area::Core),
    },
    Step {
        name: "core_features",
        area: Area::Core,
        about: "the core with each feature alone, as small boards have it, and without alloc",
        seconds: 200,
        run: lints::check_core_features,
    },
    Step {
        name: "server_crates",
        area: Area::Servers,
        about: "the servers' own tests at full length",
        seconds: 600,
        run: || crates(Area::Servers),
    },
    Step {
        name: "raft_seeds",
        area: Area::Servers,
        about: "10,000 simulated groups of servers",
        seconds: 600,
        run: || sim::servers(1, RAFT_SEEDS),
    },
    Step {
        name: "cli_crates",
        area: Area::Cli,
        about: "the other crates' own tests, with new inputs for the property tests",
        seconds: 300,
        run: || crates_without(Area::Cli, &sim::SITE_TESTS),
    },
    Step {
        name: "site_seeds",
        area: Area::Cli,
        about: "1,000 simulated sites, 300 receivers of alerts, and months of devices",
        seconds: 1500,
        run: sim::sites,
    },
    Step {
        name: "embedded_crate",
        area: Area::Boards,
        about: "the drivers' own tests at full length",
        seconds: 400,
        run: || crates(Area::Boards),
    },
    Step {
        name: "embedded_features",
        area: Area::Boards,
        about: "the drivers with each feature alone",
        seconds: 150,
        run: || lints::each_feature("agent-embedded"),
    },
    Step {
        name: "rollout_seeds",
        area: Area::Boards,
        about: "1,000 simulated rollouts",
        seconds: 600,
        run: || sim::rollouts(1, sim::SEEDS),
    },
    Step {
        name: "firmware_sizes",
        area: Area::Boards,
        about: "all firmware, and its size with each feature",
        seconds: 1200,
        run: || firmware::build_all().and_then(|_| firmware::measure_with_each_feature(false)),
    },
    Step {
        name: "sim_scenarios",
        area: Area::Simulations,
        about: "every scenario of the simulator of gossip, at full length",
        seconds: 2400,
        run: || sim::gossip(["--scenario", "all"]),
    },
];

impl Step {
    /// A step that is never run by this program.
    #[cfg(test)]
    pub const fn stand_in(name: &'static str, seconds: u32) -> Step {
        Step { name, area: Area::Core, about: "", seconds, run: || Err("only a stand-in".into()) }
    }
}

/// Runs [`TASK`].
///
/// # Errors
/// When the step fails, or there is none of that name.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let name = args.value()?.string()?;
    let step = STEPS.iter().find(|step| step.name == name).ok_or_else(|| format!("there is no step {name:?}"))?;
    (step.run)()?;
    skipped::hand_over()
}

/// Runs the tests of the crates in `area`, with those that are otherwise ignored.
fn crates(area: Area) -> Result<()> {
    crates_without(area, &[])
}

/// As [`crates`], but without the tests whose names contain one of `left_out`, because other steps run them.
fn crates_without(area: Area, left_out: &[&str]) -> Result<()> {
    let programs = build::build(&[area], &[], true)?;
    if programs.is_empty() {
        return Err(format!("cargo has built no tests for the area {}", area.name()).into());
    }
    let run = |built: &build::Built| {
        let skip = left_out.iter().flat_map(|name| ["--skip", name]);
        shell::step(&built.title, built.command()?.arg("--include-ignored").args(skip))
    };
    shell::all_of(programs.iter().map(run).collect())
}
