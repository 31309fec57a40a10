//! Gossip keys are rotated on all members, and the new key survives a restart.

use std::process::Command;

use serde_json::json;

use super::KEY;
use crate::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT, Status},
    ports::Network,
    subject::Program,
    wait,
};

/// 32 bytes in base64.
const NEW: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// The command line of `teller` makes a server of `kind` rotate the key. A real client and one of ours use the new key,
/// too.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn rotates(kind: Program, teller: Program) -> Result<()> {
    let network = Network::free()?;
    let settings = json!({ "encrypt": KEY });
    let mut server = Agent::start(network, 1, kind, Role::Server(1), &settings)?;
    let real = Agent::start(network, 2, Program::Consul, Role::Client(1), &settings)?;
    let mut ours = Agent::start(network, 3, Program::Lictor, Role::Client(1), &settings)?;
    server.ready()?;
    let all_alive = || [&real, &ours].iter().try_for_each(|agent| server.sees(&agent.name, Status::Alive));
    wait::until("both clients in the pool", SETTLE_TIMEOUT, all_alive)?;
    let tell = |args: &[&str]| keyring(teller, &server, args);
    let lists = |wanted: &[&str]| -> Result<()> {
        let list = tell(&["-list"])?;
        let lan = list.split("dc1 (LAN):\n").nth(1).unwrap_or_default();
        let mut lines: Vec<&str> = lan.lines().map(str::trim).take_while(|line| !line.is_empty()).collect();
        lines.sort_unstable();
        wait::check(lines == wanted, || format!("the keys are listed as {list}"))
    };
    wait::until("the key on all members", SETTLE_TIMEOUT, || lists(&[&format!("{KEY} [3/3]")]))?;
    tell(&[&format!("-install={NEW}")])?;
    lists(&[&format!("{NEW} [3/3]"), &format!("{KEY} [3/3]")])?;
    tell(&[&format!("-use={NEW}")])?;
    let refused = tell(&[&format!("-remove={NEW}")]).err().map(|error| error.to_string()).unwrap_or_default();
    wait::check(refused.contains("3/3 nodes reported failure"), || format!("removing the primary said {refused:?}"))?;
    tell(&[&format!("-remove={KEY}")])?;
    lists(&[&format!("{NEW} [3/3]")])?;
    let refused = keyring(teller, &ours, &["-list"]).err().map(|error| error.to_string()).unwrap_or_default();
    wait::check(refused.contains("must run against a server node"), || format!("a client said {refused:?}"))?;
    // The configuration of our client still has the old key, which no other member accepts any more.
    ours.kill()?;
    wait::until("the killed client's end", SETTLE_TIMEOUT, || server.sees(&ours.name, Status::Failed))?;
    ours.restart()?;
    wait::until("its return with the new key", SETTLE_TIMEOUT, || server.sees(&ours.name, Status::Alive))
}

/// Runs `keyring` with `args` against `agent`, and returns the output.
///
/// # Errors
/// The error output of the command.
pub fn keyring(teller: Program, agent: &Agent, args: &[&str]) -> Result<String> {
    let address = format!("-http-addr={}:{}", agent.network.address(agent.host), agent.network.ports.http);
    let output = Command::new(teller.program()?).args(["keyring", &address]).args(args).output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned().into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
