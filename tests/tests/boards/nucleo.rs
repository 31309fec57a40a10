//! The firmware of the Nucleo-H743ZI and its boot loader in Renode, in the secure cluster.

use std::{fs, time::Duration};

use agent_tests::{
    Result,
    cli::{self, has},
    cluster::{Cluster, Status},
    firmware,
    hardware::{
        self, Emulated, Outcome,
        ota::{NUMBER, Site, wait_for_answer},
    },
    nucleo::{self, Nucleo},
    pages::has_lines,
    releases::Fault,
};

use crate::qemu_tls::{time_server, today};

const NODE: &str = "nucleo-1";
/// The machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(300);

fn start_site() -> Result<Site> {
    nucleo::install_or_skip();
    Site::start(Cluster::secure().slow_boards(), NODE, &["temperature", "board", "pin"])
}

#[test]
fn the_default_firmware_joins_answers_dns_updates_and_rolls_back() -> Result<()> {
    let site = start_site()?;
    let elf = firmware::built(nucleo::NAME, &[]);
    // A build beside the running board would slow it down.
    firmware::built(nucleo::NAME, &["--faulty"]);
    let mut board = Nucleo::start(elf, NUMBER, site.cable()?, &[], &[])?;
    board.log.wait_for("waiting for settings on the serial port", TIMEOUT);
    let port = format!("-port={}", board.serial_path().display());
    site.cluster.run(&["device", "provision", "-cluster=cluster", &site.owner.key_flag(), &port, NODE])?;
    site.is_healthy_with(&[("release", "0"), ("secured_by", "channel")])?;

    wait_for_answer(site.cluster.router().dns_of(NUMBER), &[site.address()], TIMEOUT)?;
    // This line is from before the restart.
    let log = site.cluster.manage(&["device", "logs", &format!("-elf={}", elf.display()), NODE])?;
    has(&log, "waiting for settings")?;

    site.roll_out(&site.owner.sign_default(nucleo::NAME, 1)?)?;
    site.is_healthy_with(&[("release", "1"), ("reset", "software")])?;
    let hangs = site.owner.sign_faulty(nucleo::NAME, Fault::Hangs, 2)?;
    let failed = cli::Outcome::of(site.lictor()?.command("device update -watch=5s").arg(hangs))?;
    assert_ne!(failed.code, 0, "{failed:?}");
    has(&failed.text(), "It has release 1 again")?;
    let backtrace = format!("Release 2 has crashed on {NODE} in shared::faults::hang: hang\n… shared::faults::spoil…");
    has_lines(&failed.text(), &backtrace)?;
    site.is_healthy_with(&[("release", "1"), ("reset", "watchdog")])?;
    board.power_cycle()?;
    site.is_healthy_with(&[("release", "1"), ("reset", "power-on")])?;

    board.set_link(false)?;
    site.node().wait_for_check("serfHealth", "critical")?;
    board.set_link(true)?;
    site.node().wait_for_status(Status::Alive)?;
    site.is_healthy_with(&[("reset", "power-on")])
}

#[test]
fn it_registers_and_updates_over_tls() -> Result<()> {
    const CA: &str = "cluster/consul-agent-ca";
    const CLIENT: &str = "-cert-file=dc1-client-consul-0.pem -key-file=dc1-client-consul-0-key.pem";
    let site = start_site()?;
    let elf = firmware::built(nucleo::NAME, &[]);
    let time = format!("-time-server=127.0.0.1:{}", time_server(today)?);
    site.cluster.run(&format!("tls cert create -client -ca={CA}.pem -key={CA}-key.pem"))?;
    site.cluster.run(&format!("device credentials -ca-file={CA}.pem {CLIENT} {time} -out=board.tls"))?;
    let credentials = fs::read(site.cluster.path("board.tls"))?;
    let board = Nucleo::start(elf, NUMBER, site.cable()?, &site.provision(&[])?, &credentials)?;
    board.log.wait_for("certificate, name and dates are right", TIMEOUT);
    site.is_healthy_with(&[("release", "0")])?;
    site.roll_out(&site.owner.sign_default(nucleo::NAME, 1)?)?;
    site.is_healthy_with(&[("release", "1")])
}

#[test]
fn it_passes_the_hardware_test() -> Result<()> {
    let site = start_site()?;
    let report = hardware::run(&mut Emulated::Nucleo(None), &site.cluster)?;
    println!("{report}");
    assert!(!report.has_failed());
    let skipped = report.steps.iter().filter(|(_, outcome, _)| matches!(outcome, Outcome::Skipped(_)));
    assert_eq!(skipped.map(|(title, ..)| *title).collect::<Vec<_>>(), ["take new settings"]);
    Ok(())
}
