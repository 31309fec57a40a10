//! Gossip keys are rotated on all members, and the new key survives a restart.

use super::steps::{NEW_KEY, printed};
use crate::{
    Result,
    cli::is_refused,
    cluster::{Agent, Cluster, KEY, SETTLE_TIMEOUT, Status},
    subject::Program,
    wait,
};

/// The command line of `teller` makes a server of `kind` rotate the key. A real client and one of ours use the new key,
/// too.
pub fn rotates(kind: Program, teller: Program) -> Result<()> {
    let mut cluster =
        Cluster::plain().program(kind).client(Program::Consul).client(Program::Lictor).encrypted().start()?;
    let (server, ours) = (&cluster.servers[0], &mut cluster.clients[1]);
    let tell = |flag: String| keyring(teller, server, &[&flag]);
    wait::until("the key on all members", SETTLE_TIMEOUT, || lists(teller, server, &[KEY], 3))?;
    tell(format!("-install={NEW_KEY}"))?;
    lists(teller, server, &[NEW_KEY, KEY], 3)?;
    tell(format!("-use={NEW_KEY}"))?;
    is_refused(tell(format!("-remove={NEW_KEY}")), "3/3 nodes reported failure")?;
    tell(format!("-remove={KEY}"))?;
    lists(teller, server, &[NEW_KEY], 3)?;
    is_refused(keyring(teller, ours, &["-list"]), "must run against a server node")?;
    // The configuration of our client still has the old key, which no other member accepts any more.
    ours.kill()?;
    server.node(&ours.name).wait_for_status(Status::Failed)?;
    ours.restart()?;
    server.node(&ours.name).wait_for_status(Status::Alive)
}

/// Checks that `keyring -list` shows exactly these sorted `keys` in the LAN pool, each on all `members`.
pub(super) fn lists(teller: Program, server: &Agent, keys: &[&str], members: usize) -> Result<()> {
    let list = keyring(teller, server, &["-list"])?;
    let lan = list.split("dc1 (LAN):\n").nth(1).unwrap_or_default();
    let mut lines: Vec<&str> = lan.lines().map(str::trim).take_while(|line| !line.is_empty()).collect();
    lines.sort_unstable();
    let wanted: Vec<String> = keys.iter().map(|key| format!("{key} [{members}/{members}]")).collect();
    wait::check(lines == wanted, || format!("the keys are listed as {list}"))
}

/// Runs `keyring` with `args` against `agent`, and returns the output.
pub fn keyring(teller: Program, agent: &Agent, args: &[&str]) -> Result<String> {
    printed(teller, agent, &[&["keyring"], args].concat())
}
