//! Three emulated boards get releases from three real Consul servers. Good releases stay, and bad ones return.

use std::{
    path::Path,
    process::{Child, Output, Stdio},
    time::Duration,
};

use agent_tests::{
    Result,
    cluster::{Cluster, Status},
    pico::{self, Pico},
    releases::{Fault, Owner, faulty_firmware},
    subject::Program,
    wait,
};

/// The boards, in the order in which they are updated.
const NAMES: [&str; 3] = ["pico-5", "pico-6", "pico-7"];
/// For everything that three boards do at a tenth of their speed, while the machine may also be compiling.
const PATIENCE: Duration = Duration::from_secs(900);
/// How long a board waits for its confirmation, and a bit.
const TRIAL: Duration = Duration::from_secs(11 * 60);

struct Fleet {
    boards: Vec<Pico>,
    owner: Owner,
    cluster: Cluster,
}

impl Fleet {
    fn start() -> Result<Self> {
        let servers = Cluster::plain().program(Program::Consul).servers(3).encrypted();
        let cluster = servers.router().slow_boards().timeout(PATIENCE).start()?;
        let owner = Owner::new()?;
        let mut boards = Vec::new();
        for (number, name) in (5..).zip(NAMES) {
            let image = pico::image(&cluster.board_settings(name), &owner.keys)?;
            boards.push(Pico::start_with_image(faulty_firmware(), number, cluster.router().plug(number)?, &image)?);
        }
        let fleet = Fleet { boards, owner, cluster };
        fleet.is_well()?;
        Ok(fleet)
    }

    /// Starts `lictor device update` at one of the servers.
    fn update(&self, server: usize, release: &Path) -> Result<Child> {
        let lictor = self.cluster.servers[server].cli().with_program(Program::Lictor)?;
        let mut update = lictor.command("device update -watch=5s -most=2");
        Ok(update.arg(release).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
    }

    /// Waits until a board runs `release`, and says `update` about an update.
    fn runs(&self, name: &str, release: u32, update: &str) -> Result<()> {
        self.cluster.node(name).wait_for_meta(&[("release", &release.to_string()), ("update", update)])
    }

    /// Waits until all boards are members whose checks pass.
    fn is_well(&self) -> Result<()> {
        for name in NAMES {
            self.cluster.servers.iter().try_for_each(|server| server.node(name).wait_for_status(Status::Alive))?;
            self.cluster.node(name).wait_until_healthy(&["temperature"], &[])?;
        }
        Ok(())
    }
}

fn ended(update: Child) -> Result<Output> {
    let output = update.wait_with_output()?;
    println!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    Ok(output)
}

/// All boards get a good release.
fn succeeds(fleet: &Fleet, update: Child, release: u32) -> Result<()> {
    let output = ended(update)?;
    wait::check(output.status.success(), || format!("{output:?}"))?;
    NAMES.into_iter().try_for_each(|name| fleet.runs(name, release, ""))
}

/// The first board tries a release that is bad, and all boards stay at `old`.
fn fails(fleet: &mut Fleet, fault: Fault, old: u32, release: u32) -> Result<()> {
    println!("release {release} has the fault {fault:?}");
    fleet.is_well()?;
    let file = fleet.owner.sign_with(fault, release)?;
    // An earlier release may have logged a panic.
    let lines = fleet.boards[0].log.lines();
    let update = fleet.update(0, &file)?;
    if fault == Fault::NeverJoins {
        // It waits for a confirmation that it cannot read.
        fleet.boards[0].log.wait_for_new(lines, "refused: other datacenter", PATIENCE);
        fleet.boards[0].skip(TRIAL)?;
    }
    let output = ended(update)?;
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    let has_all = NAMES.iter().all(|name| errors.lines().any(|line| line.starts_with(name)));
    wait::check(output.status.code() == Some(1) && has_all, || format!("{output:?}"))?;
    fleet.runs(NAMES[0], old, &format!("{release} returned"))?;
    NAMES[1..].iter().try_for_each(|name| fleet.runs(name, old, ""))
}

/// Bad releases return, whatever is wrong with them.
#[test]
fn good_releases_stay_and_bad_ones_return() -> Result<()> {
    let _turn = pico::take_turn()?;
    let mut fleet = Fleet::start()?;
    let good = fleet.owner.sign_with(Fault::None, 1)?;
    succeeds(&fleet, fleet.update(0, &good)?, 1)?;
    let faults = [Fault::Hangs, Fault::Panics, Fault::NeverJoins, Fault::FailsCheck];
    (2..).zip(faults).try_for_each(|(release, fault)| fails(&mut fleet, fault, 1, release))
}

/// The command is killed while a board is on trial, and started again. Later, the leader fails at such a moment.
#[test]
fn a_killed_command_or_a_failed_leader_stops_no_update() -> Result<()> {
    let _turn = pico::take_turn()?;
    let mut fleet = Fleet::start()?;
    let good = fleet.owner.sign_with(Fault::None, 1)?;
    let mut update = fleet.update(0, &good)?;
    fleet.runs(NAMES[0], 1, "1 trial")?;
    update.kill()?;
    update.wait()?;
    succeeds(&fleet, fleet.update(0, &good)?, 1)?;

    fleet.is_well()?;
    let good = fleet.owner.sign_with(Fault::None, 2)?;
    let leader = fleet.cluster.leader()?;
    let update = fleet.update((leader + 1) % 3, &good)?;
    fleet.runs(NAMES[0], 2, "2 trial")?;
    fleet.cluster.servers[leader].kill()?;
    let output = ended(update)?;
    wait::check(output.status.success(), || format!("{output:?}"))?;
    fleet.cluster.servers[leader].restart()?;
    fleet.cluster.servers[leader].ready()?;
    NAMES.into_iter().try_for_each(|name| fleet.runs(name, 2, ""))
}
