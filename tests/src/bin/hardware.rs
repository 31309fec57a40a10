//! Tests a real board: `cargo xtask hardware-test`.

use std::{
    net::{IpAddr, Ipv4Addr, UdpSocket},
    process::ExitCode,
};

use agent_tests::{
    Result,
    cluster::Cluster,
    hardware::{self, RealBoard},
};

const USAGE: &str = "\
Usage: cargo xtask hardware-test --board NAME [OPTIONS]

Overwrites the firmware and the settings of a real board, and tests it in nine steps and about a quarter of an hour: its start,
crashes, OTA updates with rollback, a power cut and new settings. It starts a server on this computer, with keys that it throws
away, and ends with a report without secrets.

  --board NAME   esp32-c3, esp32-c6, nucleo-h743zi, pico-w or w5500-evb-pico
  --wifi NAME    the Wi-Fi network of a board with a radio; you are asked for its password
  --address IP   where the board reaches this computer (default: the address of its default route)
  --port PATH    the serial port of an ESP32, if there are several
";

fn main() -> ExitCode {
    agent_tests::process::keep_quiet();
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}\n\n{USAGE}");
            ExitCode::FAILURE
        }
    }
}

/// Returns whether no step has failed.
fn run() -> Result<bool> {
    let [mut board, mut wifi, mut address, mut port] = [const { None }; 4];
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let (name, value) =
            arg.split_once('=').map_or((arg.as_str(), None), |(name, value)| (name, Some(value.to_owned())));
        let place = match name {
            "--board" => &mut board,
            "--wifi" => &mut wifi,
            "--address" => &mut address,
            "--port" => &mut port,
            "--help" | "-h" => {
                print!("{USAGE}");
                return Ok(true);
            }
            _ => return Err(format!("no option {name}").into()),
        };
        *place = Some(value.or_else(|| args.next()).ok_or_else(|| format!("{name}: a value is missing"))?);
    }
    let board = board.ok_or("--board is needed")?;
    let address = address.map_or_else(own_address, |text| {
        Ok(text.parse().map_err(|_| format!("--address {text}: no IPv4 address"))?)
    })?;
    let mut board = RealBoard::new(&board, wifi, port)?;
    println!("Starting a server at {address}, and building the firmware.");
    let report = hardware::run(&mut board, &Cluster::secure().address(address).start()?)?;
    println!("\nPlease paste this into an issue, whatever the result:\n\n{report}");
    println!(
        "The board now has firmware for tests, and keys that no longer exist. \"A real board\" in boards/README.md says how to write yours."
    );
    Ok(!report.has_failed())
}

fn own_address() -> Result<Ipv4Addr> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    // This only chooses a route, and sends nothing. The address is reserved for documentation.
    match socket.connect("192.0.2.1:9").and_then(|()| socket.local_addr()).map(|address| address.ip()) {
        Ok(IpAddr::V4(address)) => Ok(address),
        _ => Err("this computer has no default route: name its address by --address".into()),
    }
}
