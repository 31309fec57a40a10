//! The demos of `cargo xtask demo`, with real servers and emulated boards. This file has what both use to show
//! their steps.

mod ota;
mod outage;

use std::{
    io::{IsTerminal, Read},
    process::{Command, ExitCode},
};

use agent_testbed::Result;

fn main() -> ExitCode {
    agent_testbed::process::keep_quiet();
    agent_testbed::board_log::ignore();
    let [once, is_ota] = ["--once", "--ota"].map(|flag| std::env::args().skip(1).any(|arg| arg == flag));
    match if is_ota { ota::run(once) } else { outage::run(once) } {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Waits for Ctrl-C, which ends the process, and with it everything that it started.
fn stay() -> Result<()> {
    while !std::io::stdin().is_terminal() {
        std::thread::park();
    }
    Ok(std::io::stdin().read_to_end(&mut Vec::new()).map(drop)?)
}

fn say(what: &str) {
    println!("\n==> {what}");
}

/// Shows a command, and returns the name of its program.
fn announce(command: &Command) -> String {
    let words: Vec<_> = command.get_args().map(|arg| arg.to_string_lossy().into_owned()).collect();
    let program =
        std::path::Path::new(command.get_program()).file_name().unwrap_or_default().to_string_lossy().into_owned();
    println!("\n$ {program} {}", words.join(" "));
    program
}

/// Runs a command and shows its output.
fn show(command: &mut Command) -> Result<()> {
    let program = announce(command);
    let output = command.output()?;
    print!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if output.status.success() { Ok(()) } else { Err(format!("{program} ended with {}", output.status).into()) }
}
