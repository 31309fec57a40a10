//! Devices that are members of a cluster through gateways, and the broker behind which some of them are.

mod broker;
mod sleeper;
mod thing;

pub use broker::Broker;
pub use sleeper::{Firmware, Sleeper, Socket};
pub use thing::{Kind, Thing};

use crate::{Result, cli::output, cluster::Agent, subject::Program};

/// Runs a command of our program against `agent`, and returns its output.
pub fn lictor(agent: &Agent, args: &[&str]) -> Result<String> {
    output(&mut agent.cli().with_program(Program::Lictor)?.command(args))
}
