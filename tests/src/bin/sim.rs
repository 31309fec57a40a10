//! Runs many simulated clusters: `cargo xtask sim`. Prints one line per failing seed, and fails if there was one.

use std::{
    process::ExitCode,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use agent_tests::{
    seeds::{self, Replay},
    sim::{
        churn::{self, Plan},
        net::Conditions,
        scenarios::{self, Report},
    },
};
use indicatif::{ProgressBar, ProgressStyle};

const USAGE: &str = "\
Usage: cargo xtask sim [--seeds N] [--first SEED] [--nodes N]
       cargo xtask sim --scenario NAME [--first SEED] [--seeds N] [--short]

  --seeds N      run N seeds (default 20)
  --first SEED   start with this seed (default 1)
                 instead of these two, LICTOR_SEEDS may name the seeds: 7, 3,7 or 10..20
  --nodes N      members of each cluster (default 50)
  --scenario NAME  run one of these at full length (`all`: every one), by default with one seed; --short: shortened
";

/// What to run.
struct Options {
    seeds: Vec<u64>,
    nodes: usize,
    scenario: Option<String>,
    short: bool,
}

fn main() -> ExitCode {
    match options() {
        Ok(Some(options)) => match &options.scenario {
            Some(name) => scenario(name, &options),
            None => run(&options),
        },
        Ok(None) => {
            print!("{USAGE}");
            scenarios::ALL.iter().for_each(|(name, shows, _)| println!("    {name:<11} {shows}"));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}\n\n{USAGE}");
            ExitCode::FAILURE
        }
    }
}

fn options() -> Result<Option<Options>, String> {
    let mut options = Options { seeds: Vec::new(), nodes: 50, scenario: None, short: false };
    let mut first = None;
    let mut count = None;
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut number = || -> Result<u64, String> {
            let value = args.next().ok_or_else(|| format!("{arg} needs a number"))?;
            value.parse().map_err(|_| format!("{arg} needs a number, not {value:?}"))
        };
        match arg.as_str() {
            "--seeds" => count = Some(number()?),
            "--scenario" => {
                let name = args.next().ok_or("--scenario needs a name")?;
                if name != "all" && !scenarios::ALL.iter().any(|known| known.0 == name) {
                    return Err(format!("no scenario {name:?}"));
                }
                options.scenario = Some(name);
            }
            "--short" => options.short = true,
            "--first" => first = Some(number()?),
            "--nodes" => options.nodes = usize::try_from(number()?).map_err(|error| error.to_string())?,
            "--help" | "-h" => return Ok(None),
            _ => return Err(format!("no option {arg:?}")),
        }
    }
    options.seeds = match seeds::try_given()? {
        Some(_) if first.is_some() || count.is_some() => {
            return Err(format!("{} cannot be combined with --first or --seeds", seeds::VARIABLE));
        }
        Some(given) => given,
        None => seeds::counted(first.unwrap_or(1), count.unwrap_or(if options.scenario.is_some() { 1 } else { 20 }))?,
    };
    if !(4..=1_000).contains(&options.nodes) {
        return Err("--nodes must be 4 to 1000".into());
    }
    Ok(Some(options))
}

/// Runs scenarios one after the other, and prints what they measure.
fn scenario(name: &str, options: &Options) -> ExitCode {
    let mut failed = false;
    for (name, shows, run) in scenarios::ALL.iter().filter(|known| name == "all" || known.0 == name) {
        println!("{name}: {shows}");
        for &seed in &options.seeds {
            let clock = std::time::Instant::now();
            match std::panic::catch_unwind(|| run(seed, !options.short)) {
                Ok(Ok(Report { trace, steps, figures })) => {
                    let took = clock.elapsed().as_secs_f64();
                    println!("  seed {seed}: {steps} events in {took:.1} s, trace {trace:016x}");
                    figures.iter().for_each(|(what, figure)| println!("    {what}: {figure:.2}"));
                }
                Ok(Err(error)) => {
                    failed = true;
                    println!("  {}: {error}", Replay(seed));
                }
                Err(_) => {
                    failed = true;
                    println!("  {}: panicked, see above", Replay(seed));
                }
            }
        }
    }
    if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn run(options: &Options) -> ExitCode {
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} seeds, {eta} left").expect("a valid template");
    let progress = ProgressBar::new(options.seeds.len() as u64).with_style(style);
    let (next, failed) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let plan = Plan { nodes: options.nodes, conditions: Conditions::POOR, shaken: true };
    let workers = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                while let Some(&seed) = options.seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
                    // A panic of the core is a finding like any other, and the other seeds continue.
                    let result = std::panic::catch_unwind(|| churn::run(seed, plan));
                    let line = match result {
                        Ok(Ok(_)) => None,
                        Ok(Err(error)) => Some(error),
                        Err(_) => Some(format!("{} nodes: panicked, see above", plan.nodes)),
                    };
                    if let Some(line) = line {
                        failed.fetch_add(1, Ordering::Relaxed);
                        progress.suspend(|| println!("{}: {line}", Replay(seed)));
                    }
                    progress.inc(1);
                }
            });
        }
    });
    progress.finish_and_clear();
    let failed = failed.into_inner();
    println!("{} passed, {failed} failed", options.seeds.len() - failed);
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
