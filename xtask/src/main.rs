//! Runs the project's tasks: `cargo xtask TASK`. CI runs `cargo xtask test`, and then `cargo xtask test --rest`.
//!
//! Each task has its own file. Every task prints each command before it runs it. As root, it installs the packages that
//! it needs; otherwise it prints the command that installs them, and fails.

use std::process::ExitCode;

mod bench;
#[cfg(test)]
mod citations;
mod demo;
mod elf;
mod emulate;
mod firmware;
mod fuzz;
mod package;
mod packages;
mod peers;
mod shell;
mod sim;
mod test;
mod toolchain;
mod version;

use shell::Result;

const USAGE: &str = "\
Usage: cargo xtask <task>

  test             run the unit tests, and prove the main job: three servers, emulated boards in DNS, an alert, a crash,
                   and the real Consul
  test --rest      run all other tests and lints of CI; some need root
  test [AREA…] [MODULE…] [--long | --due MINUTES] [--jobs N]
                   run what both have for some areas: lints, core, servers, cli, boards, peers, simulations
                   MODULE: only this file of tests/tests/AREA, such as qemu_join
                   --long: run the long tests, which takes hours, and record each pass in tests/long.txt
                   --due MINUTES: the same for this long, and only with those that are due
                   --jobs N: run N long tests at a time, instead of one
  due              list the long tests that are due or incomplete, and why; fails if one is due
  advisories       compare all dependencies with RustSec's advisories, which it downloads
  hardware-test --board NAME
                   test a real board in a quarter of an hour, and print a report; `--help` lists the options
  demo [--ota]     start servers and emulated boards, and show an outage or an OTA update; `--help` lists the options
  emulate --settings IMAGE ELF
                   emulate an ESP32-C3 or C6 (needs Python), an RP2040 (Node.js) or a Nucleo (Renode) with your firmware,
                   as a board of your cluster
  firmware         build and run boards' firmware; `cargo xtask firmware` lists the actions
  package [--all]  build a Debian package, an archive and a container image for this machine's processor
                   --all: also for the others, and everything else of a release
                   --c: only the archive for firmware in C
  size [--write]   measure the flash and RAM that each board's firmware takes; fails if it is over the limit
                   --write: update the table in docs/reference/rust-library.md
  sim [--seeds N] [--first SEED] [--nodes N]
                   simulate clusters with N seeds (default 20), starting with SEED (default 1)
  sim --scenario NAME [--short]
                   one bad network or one large cluster; `sim --help` lists them
  sim --rollouts [--seeds N] [--seed SEED]
                   simulate OTA updates of 200 boards, with bad releases, power cuts and killed commands; 1,000 seeds
  sim --raft [--seeds N] [--seed SEED]
                   simulate servers: raft, log, store and clients, with faults of disks, networks and clocks; N seeds
                   (default 1000) from SEED (default 1); --seed alone replays one
                   instead of flags, each sim takes its seeds from LICTOR_SEEDS: 7, 3,7 or 10..20
  bench [--quick] [start] [idle] [kv] [reads] [watch] [catalog] [services] [lists] [restore] [failover] [gossip] [proxy]
        [history] [hosts] [remote [--boards=N]] [readings] [hostile [--seconds=N]]
                   measure the core alone, and the agent beside the real Consul in one run
  fuzz MINUTES     search for inputs that make agent-core fail; needs a nightly compiler and cargo-fuzz
  peers            install the real Consul and Serf agents that the tests use; prints their folder
  version VERSION  set the version of all crates, firmware and the C header
";

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("\nxtask: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    use lexopt::prelude::*;

    let mut args = lexopt::Parser::from_env();
    let task = match args.next()? {
        Some(Value(task)) => task.string()?,
        None | Some(Long("help") | Short('h')) => {
            print!("{USAGE}");
            return Ok(());
        }
        Some(other) => return Err(other.unexpected().into()),
    };
    match task.as_str() {
        "test" => test::run(&mut args),
        "due" => test::long::check(&mut args),
        test::long::steps::TASK => test::long::steps::run(&mut args),
        test::supervisor::TASK => test::supervisor::run(&mut args),
        "advisories" => test::deny::advisories(&mut args),
        "hardware-test" => firmware::test_hardware(&mut args),
        "demo" => demo::run(&mut args),
        "emulate" => emulate::run(&mut args),
        "firmware" => firmware::run(&mut args),
        "size" => firmware::size(&mut args),
        "fuzz" => fuzz::run(&mut args),
        "sim" => sim::run(&mut args),
        "bench" => bench::run(&mut args),
        "package" => package::run(&mut args),
        "peers" => peers::run(&mut args),
        "version" => version::run(&mut args),
        "help" => {
            print!("{USAGE}");
            Ok(())
        }
        _ => Err(format!("no task {task:?}\n\n{USAGE}").into()),
    }
}
