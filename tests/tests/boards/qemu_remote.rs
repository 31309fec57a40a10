//! Remote boards in the cluster of `cluster create`: the usual firmware, and that without gossip.

use std::{fs, time::Duration};

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cluster::{Cluster, SETTLE_TIMEOUT, Status},
    qemu::{Board, MODELS, WITHOUT_GOSSIP},
    wait,
};

/// After a long outage, a board waits up to half a minute. This allows for several such waits on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);

#[test]
fn all_firmware_registers_without_gossip_and_outlives_a_restart_of_the_server() -> Result<()> {
    let mut cluster = Cluster::secure().router().timeout(TIMEOUT).start()?;
    cluster.router().switch.start_recording();
    let mut boards = Vec::new();
    for model in MODELS {
        boards.push(cluster.add_board_with_flags(model, model.name, &["-remote"])?);
        let image = fs::read(cluster.path(&format!("{}.img", model.name)))?;
        assert!(Settings::decode(&image)?.keys.is_empty());
    }
    let small = cluster.add_board_with_flags(&WITHOUT_GOSSIP, "door-1", &["-remote", "-service=door"])?;
    let addresses: Vec<_> = boards.iter().map(|board| cluster.address_of(board)).collect();
    cluster.server().wait_for_dns("thermo.service.consul", &addresses)?;
    cluster.server().wait_for_dns("door.service.consul", &[cluster.address_of(&small)])?;
    assert!(cluster.sees(MODELS[0].name, Status::Alive).is_err(), "it is no member");

    cluster.restart()?;
    for board in &boards {
        board.wait_for("no connection to", TIMEOUT);
    }
    boards[0].set_sensor(999);
    small.set_door(true);
    cluster.node("door-1").wait_for_check("door", "critical")?;
    cluster.server().wait_for_dns("thermo.service.consul", &addresses[1..])?;
    boards[1].say("leave");
    wait::until("the end of its node", TIMEOUT, || {
        let node = cluster.get(&format!("/v1/catalog/node/{}", MODELS[1].name))?;
        wait::check(node.is_null(), || node.to_string())
    })?;
    assert!(!cluster.router().switch.has_carried(b"ServiceMethod"));
    boards.iter().chain([&small]).try_for_each(Board::note_stack)?;

    let said = cluster.run("device provision -cluster=cluster -replace -force -out=door-1.img door-1")?;
    for warning in ["Without -remote, it gets the gossip key", "door-1 may still run"] {
        assert!(said.contains(warning), "{said}");
    }
    small.wait_for("token-refused", TIMEOUT);
    let gossiping = fs::read(cluster.path("door-1.img"))?;
    let refusing = cluster.router().start_board(&WITHOUT_GOSSIP, cluster.next_host(), &gossiping)?;
    refusing.wait_for("provision the board with -remote", SETTLE_TIMEOUT);
    Ok(())
}
