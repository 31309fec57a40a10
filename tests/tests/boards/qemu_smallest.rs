//! The firmware that takes less than 128 KB of flash is a member like any other. It has encrypted gossip, services,
//! checks, DNS, and data that survives a restart.
//!
//! The emulated board has neither a source of entropy nor a flash controller. With the feature `log`, the random seed
//! comes from QEMU's host, and a file there replaces the flash. The firmware without that feature is also tested, but
//! it can only join a pool that does not encrypt.

use std::{net::SocketAddr, time::Duration};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT, Status},
    dns::{self, RecordType},
    ports,
    qemu::{Board, Forward, Network, SMALLEST, WEIGHED},
    scenario::{KEY, KEY_BYTES},
    subject::Program,
    wait,
};
use serde_json::json;

const BOARD: &str = "least";
/// Longest wait until a failed member is noticed: a probe fails, and then the suspicion times out.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(60);

fn finds_itself(forward: &Forward) -> Result<()> {
    let answer = dns::ask(SocketAddr::from((forward.address, forward.dns)), "thermo.service.consul", RecordType::A)?;
    wait::check(answer.records == [dns::Record::A(forward.address)], || format!("{answer:?}"))
}

fn has_stack_left(board: &Board) -> Result<()> {
    wait::check(board.stack_high_water() < board.stack_room(), || "the stack used all of its room".into())
}

fn is_a_member() -> Result<()> {
    let network = ports::Network::free()?;
    let mut server = Agent::start(network, 1, Program::Consul, Role::Server(1), &json!({ "encrypt": KEY }))?;
    server.ready()?;
    let (forward, seed) = (Forward::new(&network, 2), server.gossip().to_string());
    let mut settings = Settings { node_name: BOARD, advertise: forward.advertise(), ..Settings::default() };
    settings.seeds.push(&seed).map_err(|_| "one of four")?;
    settings.keys.push(&KEY_BYTES).map_err(|_| "one of four")?;
    let mut board = Board::start_model(&SMALLEST, 2, Network::Forward(forward), &settings);

    wait::until("the board", SETTLE_TIMEOUT, || server.sees(BOARD, Status::Alive))?;
    wait::until("its service", SETTLE_TIMEOUT, || server.shows_service(BOARD, "thermo"))?;
    wait::until("its check", SETTLE_TIMEOUT, || server.shows_check(BOARD, "temperature", "passing"))?;
    wait::until("its own DNS", SETTLE_TIMEOUT, || finds_itself(&forward))?;
    board.set_sensor(999);
    wait::until("the sensor's alarm", SETTLE_TIMEOUT, || server.shows_check(BOARD, "temperature", "critical"))?;
    has_stack_left(&board)?;

    board.power_off();
    wait::until("its failure", FAILURE_TIMEOUT, || server.sees(BOARD, Status::Failed))?;
    board.power_on();
    wait::until("its return", SETTLE_TIMEOUT, || server.sees(BOARD, Status::Alive))?;
    wait::until("its check's return", SETTLE_TIMEOUT, || server.shows_check(BOARD, "temperature", "passing"))?;
    has_stack_left(&board)
}

fn starts_and_joins() -> Result<()> {
    let network = ports::Network::free()?;
    let mut server = Agent::start(network, 1, Program::Consul, Role::Server(1), &json!({}))?;
    server.ready()?;
    let (forward, seed) = (Forward::new(&network, 2), server.gossip().to_string());
    let mut settings = Settings { node_name: BOARD, advertise: forward.advertise(), ..Settings::default() };
    settings.seeds.push(&seed).map_err(|_| "one of four")?;
    let board = Board::start_model(&WEIGHED, 2, Network::Forward(forward), &settings);
    wait::until("the board", SETTLE_TIMEOUT, || server.sees(BOARD, Status::Alive))?;
    wait::until("its check", SETTLE_TIMEOUT, || server.shows_check(BOARD, "temperature", "passing"))?;
    has_stack_left(&board)
}

#[test]
fn the_weighed_firmware_starts() {
    starts_and_joins().unwrap();
}

#[test]
fn the_smallest_firmware_is_a_member_like_any_other() {
    is_a_member().unwrap();
}
