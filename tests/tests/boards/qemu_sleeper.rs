//! Tests the example of `docs/sleeping-devices.md`, a board that sleeps, with a gateway that has its default settings.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    dns::{self, RecordType},
    hosts::{Host, Switch},
    http::{list, text},
    process::Process,
    qemu::{Board, Forward, Network, SLEEPER},
    subject::Program,
    wait,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

/// The device sleeps for 8 s. The limit is higher, because the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(60);
const NAME: &str = "door-1";
const KEY: [u8; 32] = [7; 32];

/// Waits until the device's check has this status and output.
fn shows(host: &Host, status: &str, output: &str) -> Result<()> {
    host.until(&format!("{status}: {output}"), TIMEOUT, |http| {
        let checks = http.get(&format!("/v1/health/node/{NAME}"))?;
        let is_there = |check| text(check, "Status") == status && text(check, "Output") == output;
        wait::check(list(&checks).iter().any(is_there), || checks.to_string())
    })
}

/// Waits until DNS has this many addresses of a name.
fn finds(host: &Host, name: &str, count: usize) -> Result<()> {
    let server = SocketAddr::new(host.address.into(), 8600);
    host.inside(|| {
        wait::until(&format!("{count} of {name}"), TIMEOUT, || {
            let answer = dns::ask(server, name, RecordType::A)?;
            wait::check(answer.records.len() == count, || format!("{answer:?}"))
        })
    })
}

#[test]
fn a_board_reports_and_sleeps() -> Result<()> {
    // If the firmware has to be built, this may need the internet, which the host does not have.
    SLEEPER.firmware();
    // The device sends to the gateways' usual port, so it has a network of its own.
    let switch = Switch::new()?;
    let host = switch.host(Ipv4Addr::new(10, 9, 0, 1))?;
    let mut agent = host.command(Program::Lictor.program()?);
    agent.args(["agent", "-dev", "-client=0.0.0.0", "-hcl=lictor { devices {} }"]);
    let _agent = Process::start("gateway", agent, &host.opt.join("log"))?;
    let record = json!({ "key": STANDARD.encode(KEY), "services": [{ "name": "door", "port": 80 }] }).to_string();
    host.until("the device's record", TIMEOUT, |http| http.put(&format!("/v1/kv/lictor/devices/{NAME}"), &record))?;

    let mut settings = Settings { node_name: NAME, ..Settings::default() };
    settings.keys.push(&KEY).map_err(|_| "one of four")?;
    let forward = Forward { address: Ipv4Addr::LOCALHOST, gossip: 8311, dns: 8611 };
    let board = host.inside(|| Ok(Board::start_model(&SLEEPER, 1, Network::Forward(forward), &settings)))?;
    shows(&host, "passing", "door=shut")?;
    finds(&host, "door-1.node.consul", 1)?;
    finds(&host, "door.service.consul", 1)?;

    // It notices this when it next wakes.
    board.set_door(true);
    shows(&host, "critical", "door=open")?;
    finds(&host, "door.service.consul", 0)?;
    board.set_door(false);
    shows(&host, "passing", "door=shut")?;
    finds(&host, "door.service.consul", 1)
}
