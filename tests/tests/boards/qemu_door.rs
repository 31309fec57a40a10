//! Tests the example in `boards/README.md`, "Add a check of your own": the service can only be found while a door is
//! closed.

use std::net::SocketAddr;

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    dns::{self, RecordType},
    ports,
    qemu::{Board, Forward, Network, WITH_DOOR},
    subject::Program,
    wait,
};
use serde_json::json;

fn finds(server: SocketAddr, count: usize) -> Result<()> {
    wait::until(&format!("{count} of the service"), SETTLE_TIMEOUT, || {
        let answer = dns::ask(server, "thermo.service.consul", RecordType::Srv)?;
        wait::check(answer.records.len() == count, || format!("{answer:?}"))
    })
}

fn run() -> Result<()> {
    let network = ports::Network::free()?;
    let mut server = Agent::start(network, 1, Program::Lictor, Role::Server(1), &json!({}))?;
    server.ready()?;
    let (forward, seed) = (Forward::new(&network, 2), server.gossip().to_string());
    let mut settings = Settings { node_name: "with-door", advertise: forward.advertise(), ..Settings::default() };
    settings.seeds.push(&seed).map_err(|_| "one of four")?;
    let board = Board::start_model(&WITH_DOOR, 2, Network::Forward(forward), &settings);

    finds(server.dns(), 1)?;
    server.shows_check("with-door", "door", "passing")?;
    board.set_door(true);
    finds(server.dns(), 0)?;
    server.shows_check("with-door", "door", "critical")?;
    board.set_door(false);
    finds(server.dns(), 1)
}

#[test]
fn an_open_door_hides_the_service() {
    run().unwrap();
}
