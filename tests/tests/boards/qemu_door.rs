//! Tests the example in `boards/README.md`, "Add a check of your own": the service can only be found while a door is
//! closed.

use agent_tests::{
    Result,
    cluster::{Cluster, SETTLE_TIMEOUT},
    dns::{self, RecordType},
    qemu::WITH_DOOR,
    wait,
};

fn finds(cluster: &Cluster, count: usize) -> Result<()> {
    wait::until(&format!("{count} of the service"), SETTLE_TIMEOUT, || {
        let answer = dns::ask(cluster.server().dns(), "thermo.service.consul", RecordType::Srv)?;
        wait::check(answer.records.len() == count, || format!("{answer:?}"))
    })
}

#[test]
fn an_open_door_hides_the_service() -> Result<()> {
    let cluster = Cluster::plain().start()?;
    let board = cluster.add_board(&WITH_DOOR, "with-door")?;

    finds(&cluster, 1)?;
    cluster.shows_check("with-door", "door", "passing")?;
    board.set_door(true);
    finds(&cluster, 0)?;
    cluster.shows_check("with-door", "door", "critical")?;
    board.set_door(false);
    finds(&cluster, 1)
}
