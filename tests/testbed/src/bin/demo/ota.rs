//! `cargo xtask demo --ota`: an emulated Pico keeps a good release, and rolls back a bad one.

use std::fs;

use agent_testbed::{
    Result,
    cluster::Cluster,
    pico::Pico,
    releases::{Fault, faulty_firmware, write_firmware},
    wait,
};

use crate::{announce, say, show, stay};

const BOARD: &str = "pico-1";

pub fn run(once: bool) -> Result<()> {
    agent_testbed::npm::package("rp2040js")?.ok_or("the emulator of the Pico needs Node.js and npm: install them")?;
    say("a secure cluster of one server runs");
    let cluster = Cluster::secure().slow_boards().router().start()?;
    let lictor = |line: &str| cluster.manager().command(line);

    say("make the key that signs releases, as `lictor setup` does. A new board gets its public half");
    show(&mut lictor("device key"))?;
    show(&mut lictor(&format!("device provision -cluster=cluster -out={BOARD}.img {BOARD}")))?;

    say("an emulated W5500-EVB-Pico starts with these settings");
    let image = fs::read(cluster.path("pico-1.img"))?;
    let _board = Pico::start_with_image(faulty_firmware(), 5, cluster.router().plug(5)?, &image)?;
    cluster.node(BOARD).wait_for_check("temperature", "passing")?;
    show(&mut lictor("device list"))?;

    for (folder, fault, story) in [
        ("good", Fault::None, "a good release stays"),
        ("bad", Fault::FailsCheck, "a bad release starts and joins, but one of its checks fails: it is rolled back"),
    ] {
        say(story);
        write_firmware(fault, &cluster.path(folder))?;
        let mut update = lictor(&format!("device update -watch=10s {folder}"));
        announce(&update);
        let status = update.status()?;
        wait::check(status.success() == (fault == Fault::None), || format!("the command has ended with {status}"))?;
        show(&mut lictor("device list"))?;
    }

    if !once {
        write_firmware(Fault::PanicsAfterTrial, &cluster.path("crashing"))?;
        println!(
            "\nAll stays up until Ctrl-C. The firmware in `crashing` only panics after its trial. In another terminal, try:"
        );
        println!("  cd {}", cluster.path("").display());
        println!("  export PATH={}:$PATH", cluster.program.with_file_name("").display());
        println!(
            "  export CONSUL_HTTP_ADDR={} CONSUL_HTTP_TOKEN_FILE=cluster/management-token",
            cluster.servers[0].http.address()
        );
        println!("  lictor device update -watch=10s crashing");
        stay()?;
    }
    Ok(())
}
