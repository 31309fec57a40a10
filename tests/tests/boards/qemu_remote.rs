//! Remote boards in the cluster of `cluster create`: the usual firmware, and that without gossip.

use std::time::Duration;

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cluster::Cluster,
    cluster::{SETTLE_TIMEOUT, Status},
    dns::{self, Record, RecordType},
    ether::Switch,
    gateway::Gateway,
    qemu::{Board, MODELS, Network, WITHOUT_GOSSIP},
    wait,
};

/// After a long outage, a board waits up to half a minute. This allows for several such waits on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);

#[test]
fn all_firmware_registers_without_gossip_and_outlives_a_restart_of_the_server() -> Result<()> {
    let mut cluster = Cluster::secure().start()?;
    let switch = Switch::new(3);
    switch.start_recording();
    let gateway = Gateway::new(&switch, &cluster.network)?;
    let mut boards = Vec::new();
    for (number, model) in (1..).zip(MODELS) {
        let image = cluster.provision(model.name, &["-remote"])?;
        assert!(Settings::decode(&image)?.keys.is_empty());
        boards.push(Board::start_with_page(model, number, Network::Cable(switch.plug()?.1), &image));
    }
    let image = cluster.provision("door-1", &["-remote", "-service=door"])?;
    let small = Board::start_with_page(&WITHOUT_GOSSIP, 4, Network::Cable(switch.plug()?.1), &image);
    let server = cluster.servers[0].dns();
    let finds = |service: &str, numbers: &[u8]| {
        wait::until(service, TIMEOUT, || {
            let records = dns::ask(server, &format!("{service}.service.consul"), RecordType::A)?.records;
            let has = |number: &u8| records.contains(&Record::A(gateway.address_of(*number)));
            wait::check(records.len() == numbers.len() && numbers.iter().all(has), || format!("{records:?}"))
        })
    };
    finds("thermo", &[1, 2, 3])?;
    finds("door", &[4])?;
    assert!(cluster.sees(MODELS[0].name, Status::Alive).is_err(), "it is no member");

    cluster.restart()?;
    for board in &boards {
        board.wait_for("no connection to", TIMEOUT);
    }
    boards[0].set_sensor(999);
    small.set_door(true);
    wait::until("the open door", TIMEOUT, || cluster.shows_check("door-1", "door", "critical"))?;
    finds("thermo", &[2, 3])?;
    boards[1].say("leave");
    wait::until("the end of its node", TIMEOUT, || {
        let node = cluster.get(&format!("/v1/catalog/node/{}", MODELS[1].name))?;
        wait::check(node.is_null(), || node.to_string())
    })?;
    assert!(!switch.has_carried(b"ServiceMethod"));
    boards.iter().chain([&small]).try_for_each(Board::note_stack)?;

    let said =
        cluster.run(&["device", "provision", "-cluster=cluster", "-replace", "-force", "-out=door-1.img", "door-1"])?;
    for warning in ["Without -remote, it gets the gossip key", "door-1 may still run"] {
        assert!(said.contains(warning), "{said}");
    }
    small.wait_for("token-refused", TIMEOUT);
    let gossiping = std::fs::read(cluster.path("door-1.img"))?;
    let refusing = Board::start_with_page(&WITHOUT_GOSSIP, 5, Network::Cable(switch.plug()?.1), &gossiping);
    refusing.wait_for("provision the board with -remote", SETTLE_TIMEOUT);
    Ok(())
}
