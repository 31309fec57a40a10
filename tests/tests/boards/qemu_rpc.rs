//! A board calls servers of both kinds. It restores its entries in the catalog, and writes nothing without need. If
//! there are ACLs, its token gives it access.

use std::time::Duration;

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT, Status},
    http::{list, text},
    ports,
    qemu::{Board, Forward, Network},
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// Longest wait until the board has compared all its entries with the catalog. It does so every 60 to 90 s.
const FULL_SYNC_TIMEOUT: Duration = Duration::from_secs(150);
/// Much longer than the check's interval of 2 s.
const QUIET_TIME: Duration = Duration::from_secs(20);
const TOKEN: &str = "8b1f5d7e-3c0a-4a53-9d0e-6f3d3b1f2a11";

/// A board that joins `server`.
fn board(number: u8, name: &str, token: &str, server: &Agent) -> Board {
    let forward = Forward::new(&server.network, number);
    let seed = server.gossip().to_string();
    let mut settings = Settings { node_name: name, token, advertise: forward.advertise(), ..Settings::default() };
    settings.seeds.push(&seed).expect("one of four");
    Board::start(number, Network::Forward(forward), &settings)
}

/// The board's rows of one kind in the catalog.
fn rows(server: &Agent, node: &str, kind: &str) -> Result<Value> {
    server.http.get(&format!("/v1/{kind}/node/{node}"))
}

/// The index of the last write to a check of the board.
fn written(server: &Agent, node: &str, check: &str) -> Result<u64> {
    let checks = rows(server, node, "health")?;
    let row = list(&checks).iter().find(|row| text(row, "CheckID") == check).cloned();
    row.and_then(|row| row["ModifyIndex"].as_u64()).ok_or_else(|| format!("no {check} in {checks}").into())
}

/// Removes the board's service from the catalog and adds an unknown one, without telling the board. The board
/// corrects both.
fn mends_the_catalog(server: &Agent, name: &str) -> Result<()> {
    wait::until("the service", SETTLE_TIMEOUT, || server.shows_service(name, "thermo"))?;
    wait::until("the sensor's check", SETTLE_TIMEOUT, || server.shows_check(name, "temperature", "passing"))?;
    // If the check always has the same result, nothing is written.
    let before = written(server, name, "temperature")?;
    wait::holds("the check's row", QUIET_TIME, || {
        let now = written(server, name, "temperature")?;
        wait::check(now == before, || format!("written at {before}, and again at {now}"))
    })?;

    let address = server.network.address(2).to_string();
    let alien = json!({ "Node": name, "Address": address, "SkipNodeUpdate": true,
        "Service": { "ID": "alien", "Service": "alien", "Port": 1 },
        "Check": { "Node": name, "CheckID": "alien-check", "Name": "alien", "Status": "passing" } });
    server.http.put("/v1/catalog/register", &alien.to_string())?;
    server.shows_service(name, "alien")?;
    let gone = json!({ "Node": name, "ServiceID": "thermo" });
    server.http.put("/v1/catalog/deregister", &gone.to_string())?;
    wait::check(server.shows_service(name, "thermo").is_err(), || "the service was not removed".into())?;

    wait::until("the service's return", FULL_SYNC_TIMEOUT, || server.shows_service(name, "thermo"))?;
    wait::until("its check's return", FULL_SYNC_TIMEOUT, || server.shows_check(name, "temperature", "passing"))?;
    wait::until("the strangers' end", FULL_SYNC_TIMEOUT, || {
        wait::check(server.shows_service(name, "alien").is_err(), || "the service alien is there".into())?;
        let checks = rows(server, name, "health")?;
        wait::check(list(&checks).iter().all(|row| text(row, "CheckID") != "alien-check"), || checks.to_string())
    })
}

fn with_access_lists() -> Result<()> {
    let network = ports::Network::free()?;
    // Requests of the test use the server's own token. Without a token, nothing is allowed.
    let tokens = json!({ "master": TOKEN, "agent": TOKEN, "default": TOKEN });
    let settings = json!({ "acl": { "enabled": true, "default_policy": "deny", "tokens": tokens } });
    let mut server = Agent::start(network, 1, Program::Consul, Role::Server(1), &settings)?;
    server.ready()?;
    let _bearer = board(2, "bearer", TOKEN, &server);
    let _nobody = board(3, "nobody", "", &server);
    mends_the_catalog(&server, "bearer")?;
    wait::until("the other's gossip", SETTLE_TIMEOUT, || server.sees("nobody", Status::Alive))?;
    wait::check(server.shows_service("nobody", "thermo").is_err(), || "registered without a token".into())
}

fn with_our_server() -> Result<()> {
    let network = ports::Network::free()?;
    let mut server = Agent::start(network, 1, Program::Lictor, Role::Server(1), &json!({}))?;
    server.ready()?;
    let _board = board(2, "guest", "", &server);
    mends_the_catalog(&server, "guest")
}

#[test]
fn a_real_server_with_access_lists_is_told_what_is_so() {
    with_access_lists().unwrap();
}

#[test]
fn our_server_is_told_what_is_so() {
    with_our_server().unwrap();
}
