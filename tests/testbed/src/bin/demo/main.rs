//! Demonstrates the main use: three servers with TLS and ACLs, an emulated board that joins them, and the board's
//! service, which is found by name. Run it as `cargo xtask demo`.

mod ota;

use std::{
    io::{IsTerminal, Read},
    net::SocketAddr,
    process::{Command, ExitCode},
    time::Duration,
};

use agent_testbed::{
    Result,
    cluster::Status,
    qemu::{Board, Forward, LM3S6965EVB, Network},
    secure_cluster::SecureCluster,
    wait,
};
use serde_json::json;

/// The board's name in the cluster.
const BOARD: &str = "board-1";
/// The board's service.
const SERVICE: &str = "thermo";
/// Longest wait for any step.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// Temperatures of a room and of an oven, in tenths of a degree.
const ROOM: i32 = 215;
const OVEN: i32 = 999;

fn main() -> ExitCode {
    agent_testbed::process::keep_quiet();
    agent_testbed::board_log::ignore();
    let [once, is_ota] = ["--once", "--ota"].map(|flag| std::env::args().skip(1).any(|arg| arg == flag));
    match if is_ota { ota::run(once) } else { run(once) } {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run(once: bool) -> Result<()> {
    say("`lictor cluster create` has prepared three servers with TLS, encrypted gossip and ACLs");
    let mut cluster = SecureCluster::create(3, &[], &json!({}))?;
    println!("\n$ lictor acl enable\n{}", cluster.enable_acls()?.trim_end());

    say("one command makes the settings and the token of a board");
    let forward = Forward::new(&cluster.network, 4);
    let (service, image) = (format!("-service={SERVICE}"), format!("{BOARD}.img"));
    // Only an emulated board needs to be told its address.
    let (advertise, out) = (format!("-advertise={}:{}", forward.address, forward.gossip), format!("-out={image}"));
    show(&mut cluster.command(&["device", "provision", "-cluster=cluster", &service, &advertise, &out, BOARD])?)?;

    say("the board, emulated with 64 KB of RAM, joins them and registers through the encrypted channel");
    let mut board =
        Board::start_with_page(&LM3S6965EVB, 1, Network::Forward(forward), &std::fs::read(cluster.path(&image))?);
    let check_is = |status| cluster.shows_check(BOARD, "temperature", status);
    let members = || show(cluster.command(&["members"])?.env("CONSUL_HTTP_TOKEN", &cluster.token));
    wait::until("the board in the member list", STEP_TIMEOUT, || cluster.sees(BOARD, Status::Alive))?;
    wait::until("its service in the catalog", STEP_TIMEOUT, || cluster.shows_service(BOARD, SERVICE))?;
    wait::until("its check to pass", STEP_TIMEOUT, || check_is("passing"))?;
    members()?;
    let (server, name) = (&cluster.servers[0], format!("{SERVICE}.service.consul"));
    dig(server.dns, &name, "SRV", true)?;
    dig((forward.address, forward.dns).into(), &name, "A", true)?;
    let health = format!("/v1/health/service/{SERVICE}");
    println!("\n$ curl http://{}{health}\n{}", server.http.address(), server.http.get(&health)?);

    say("the sensor gets too hot: the check fails, and nobody is sent there any more");
    board.set_sensor(OVEN);
    wait::until("the check to fail", STEP_TIMEOUT, || check_is("critical"))?;
    dig(server.dns, &name, "SRV", false)?;
    board.set_sensor(ROOM);
    wait::until("the check to recover", STEP_TIMEOUT, || check_is("passing"))?;
    say("it cools down: found again");
    dig(server.dns, &name, "SRV", true)?;

    say("the board is cut off");
    board.pause();
    wait::until("the board to count as failed", STEP_TIMEOUT, || cluster.sees(BOARD, Status::Failed))?;
    members()?;
    say("and comes back");
    board.resume();
    wait::until("the board to be alive again", STEP_TIMEOUT, || cluster.sees(BOARD, Status::Alive))?;
    members()?;

    if !once {
        println!("\nAll stays up until Ctrl-C. Try:");
        println!("  dig @{} -p {} {name} SRV", server.dns.ip(), server.dns.port());
        println!("  curl http://{}{health}?pretty", server.http.address());
        println!("The web UI is at http://{}/ui/. Log in with the token in this file:", server.http.address());
        println!("  {}", cluster.path("cluster/management-token").display());
        stay()?;
    }
    Ok(())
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

/// Shows a DNS query, as soon as the name is found or, if `is_found` is false, no longer found.
fn dig(server: SocketAddr, name: &str, kind: &str, is_found: bool) -> Result<()> {
    let mut dig = Command::new("dig");
    dig.args([&format!("@{}", server.ip()), "-p", &server.port().to_string(), name, kind, "+noall", "+answer"]);
    wait::until(&format!("the answer for {name}"), STEP_TIMEOUT, || {
        let output = dig.output()?;
        wait::check(output.status.success() && output.stdout.is_empty() != is_found, || format!("{output:?}"))
    })?;
    show(&mut dig)
}
