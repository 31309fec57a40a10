//! The firmware that takes less than 128 KB of flash is a member like any other. It has encrypted gossip, services,
//! checks, DNS, and data that survives a restart.
//!
//! The emulated board has neither a source of entropy nor a flash controller. With the feature `log`, the random seed
//! comes from QEMU's host, and a file there replaces the flash. The firmware without that feature is also tested, but
//! it can only join a pool that does not encrypt.

use agent_tests::{
    Result,
    cluster::{Cluster, SETTLE_TIMEOUT, Status},
    dns,
    qemu::{Board, SMALLEST, WEIGHED},
    subject::Program,
    wait,
};

const BOARD: &str = "least";

fn has_stack_left(board: &Board) -> Result<()> {
    wait::check(board.stack_high_water() < board.stack_room(), || "the stack used all of its room".into())
}

#[test]
fn the_smallest_firmware_is_a_member_like_any_other() -> Result<()> {
    let cluster = Cluster::plain().program(Program::Consul).encrypted().start()?;
    let mut board = cluster.add_board(&SMALLEST, BOARD)?;
    let node = cluster.node(BOARD);

    node.wait_for_status(Status::Alive)?;
    node.wait_for_service("thermo")?;
    node.wait_for_check("temperature", "passing")?;
    wait::until("its own DNS", SETTLE_TIMEOUT, || {
        dns::resolves(cluster.dns_of(&board), "thermo.service.consul", &[cluster.address_of(&board)])
    })?;
    board.set_sensor(999);
    node.wait_for_check("temperature", "critical")?;
    has_stack_left(&board)?;

    board.power_off();
    node.wait_for_status(Status::Failed)?;
    board.power_on();
    node.wait_for_status(Status::Alive)?;
    node.wait_for_check("temperature", "passing")?;
    has_stack_left(&board)
}

#[test]
fn the_weighed_firmware_starts() -> Result<()> {
    let cluster = Cluster::plain().program(Program::Consul).start()?;
    let board = cluster.add_board(&WEIGHED, BOARD)?;
    cluster.node(BOARD).wait_for_status(Status::Alive)?;
    cluster.node(BOARD).wait_for_check("temperature", "passing")?;
    has_stack_left(&board)
}
