//! Three emulated boards get releases from three real Consul servers. Good releases stay, and bad ones return.

use std::{
    path::Path,
    process::{Child, Command, Output, Stdio},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use agent_embedded::provision::{MoreSettings, Settings};
use agent_tests::{
    Result,
    cluster::{Agent, Role, Status},
    ether::Switch,
    gateway::Gateway,
    http::text,
    pico::{self, Pico},
    ports,
    releases::{Fault, Owner, faulty_firmware},
    scenario::{KEY, KEY_BYTES},
    subject::Program,
    wait,
};
use serde_json::json;

/// The boards, in the order in which they are updated.
const NUMBERS: [u8; 3] = [5, 6, 7];
/// For everything that three boards do at a tenth of their speed, while the machine may also be compiling.
const PATIENCE: Duration = Duration::from_secs(900);
/// How long a board waits for its confirmation, and a bit.
const TRIAL: Duration = Duration::from_secs(11 * 60);

fn name(number: u8) -> String {
    format!("pico-{number}")
}

struct Fleet {
    servers: Vec<Agent>,
    boards: Vec<Pico>,
    owner: Owner,
    _gateway: Gateway,
    _switch: Switch,
}

impl Fleet {
    fn start() -> Result<Self> {
        let network = ports::Network::free()?;
        // Emulated boards may answer late if the machine is busy.
        let gossip = json!({ "probe_interval": "5s", "probe_timeout": "4s" });
        let settings = json!({ "encrypt": KEY, "gossip_lan": gossip });
        let start = |host| Agent::start(network, host, Program::Consul, Role::Server(3), &settings);
        let mut servers = (1..=3).map(start).collect::<Result<Vec<_>>>()?;
        servers.iter_mut().try_for_each(Agent::ready)?;
        let owner = Owner::new()?;
        let mut more = MoreSettings::default();
        more.update_keys = &owner.keys;

        let switch = Switch::new(3);
        let gateway = Gateway::new(&switch, &network)?;
        let seeds: Vec<String> = servers.iter().map(|server| server.gossip().to_string()).collect();
        let board = |number| {
            let name = name(number);
            let mut settings = Settings { node_name: &name, ..Settings::default() };
            settings.seeds.extend(seeds.iter().map(String::as_str));
            settings.keys.push(&KEY_BYTES).map_err(|_| "one of four")?;
            Pico::start_built(faulty_firmware(), number, switch.plug()?.1, &settings, &more)
        };
        let boards = NUMBERS.into_iter().map(board).collect::<Result<_>>()?;
        let fleet = Fleet { servers, boards, owner, _gateway: gateway, _switch: switch };
        fleet.is_well()?;
        Ok(fleet)
    }

    /// Starts `lictor device update` at one of the servers.
    fn update(&self, server: usize, release: &Path) -> Result<Child> {
        let mut update = Command::new(Program::Lictor.program()?);
        update.args(["device", "update", "-watch=5s", "-most=2"]);
        update.arg(format!("-http-addr={}", self.servers[server].http.address())).arg(release);
        Ok(update.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
    }

    /// What a board says about its release and about an update.
    fn tells(&self, number: u8) -> Result<(String, String)> {
        let node = self.servers[0].http.get(&format!("/v1/catalog/node/{}", name(number)))?;
        let meta = &node["Node"]["Meta"];
        Ok((text(meta, "release").to_owned(), text(meta, "update").to_owned()))
    }

    /// Waits until a board runs `release`, and says `update` about an update.
    fn runs(&self, number: u8, release: u32, update: &str) -> Result<()> {
        wait::until("the board's release", PATIENCE, || {
            let told = self.tells(number)?;
            wait::check(told == (release.to_string(), update.to_owned()), || format!("{}: {told:?}", name(number)))
        })
    }

    /// Waits until all boards are members whose checks pass.
    fn is_well(&self) -> Result<()> {
        NUMBERS.into_iter().try_for_each(|number| {
            wait::until("a healthy board", PATIENCE, || {
                self.servers.iter().try_for_each(|server| server.sees(&name(number), Status::Alive))?;
                let shows = |check| self.servers[0].shows_check(&name(number), check, "passing");
                shows("serfHealth").and_then(|()| shows("temperature"))
            })
        })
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
    NUMBERS.into_iter().try_for_each(|number| fleet.runs(number, release, ""))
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
    let has_all = NUMBERS.iter().all(|number| errors.lines().any(|line| line.starts_with(&name(*number))));
    wait::check(output.status.code() == Some(1) && has_all, || format!("{output:?}"))?;
    fleet.runs(NUMBERS[0], old, &format!("{release} returned"))?;
    NUMBERS[1..].iter().try_for_each(|number| fleet.runs(*number, old, ""))
}

/// Bad releases return, whatever is wrong with them.
fn lose_bad_releases() -> Result<()> {
    let mut fleet = Fleet::start()?;
    let good = fleet.owner.sign_with(Fault::None, 1)?;
    succeeds(&fleet, fleet.update(0, &good)?, 1)?;
    let faults = [Fault::Hangs, Fault::Panics, Fault::NeverJoins, Fault::FailsCheck];
    (2..).zip(faults).try_for_each(|(release, fault)| fails(&mut fleet, fault, 1, release))
}

/// The command is killed while a board is on trial, and started again. Later, the leader fails at such a moment.
fn survive_failures() -> Result<()> {
    let mut fleet = Fleet::start()?;
    let good = fleet.owner.sign_with(Fault::None, 1)?;
    let mut update = fleet.update(0, &good)?;
    fleet.runs(NUMBERS[0], 1, "1 trial")?;
    update.kill()?;
    update.wait()?;
    succeeds(&fleet, fleet.update(0, &good)?, 1)?;

    fleet.is_well()?;
    let good = fleet.owner.sign_with(Fault::None, 2)?;
    let leader = fleet.servers[0].http.get("/v1/status/leader")?;
    let is_leader = |server: &Agent| leader.as_str().is_some_and(|leader| leader.starts_with(&address(server)));
    let leader = fleet.servers.iter().position(is_leader).ok_or("there is a leader")?;
    let update = fleet.update((leader + 1) % 3, &good)?;
    fleet.runs(NUMBERS[0], 2, "2 trial")?;
    fleet.servers[leader].kill()?;
    let output = ended(update)?;
    wait::check(output.status.success(), || format!("{output:?}"))?;
    fleet.servers[leader].restart()?;
    fleet.servers[leader].ready()?;
    NUMBERS.into_iter().try_for_each(|number| fleet.runs(number, 2, ""))
}

fn address(server: &Agent) -> String {
    format!("{}:", server.network.address(server.host))
}

/// Runs a test. Only one runs at a time, because each emulated board can use a whole processor.
fn run(test: fn() -> Result<()>) {
    static TURN: Mutex<()> = Mutex::new(());
    pico::install().unwrap();
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    test().unwrap();
}

#[test]
fn good_releases_stay_and_bad_ones_return() {
    run(lose_bad_releases);
}

#[test]
fn a_killed_command_or_a_failed_leader_stops_no_update() {
    run(survive_failures);
}
