//! A board calls servers of both kinds. It restores its entries in the catalog, and writes nothing without need. If
//! there are ACLs, its token gives it access.

use std::time::Duration;

use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    cluster::{Cluster, ROOT, Status},
    http::{list, text},
    qemu::LM3S6965EVB,
    subject::Program,
    wait,
};
use serde_json::json;

/// Longest wait until the board has compared all its entries with the catalog. It does so every 60 to 90 s.
const FULL_SYNC_TIMEOUT: Duration = Duration::from_secs(150);
/// Much longer than the check's interval of 2 s.
const QUIET_TIME: Duration = Duration::from_secs(20);

/// Removes the board's service from the catalog and adds an unknown one, without telling the board. The board
/// corrects both.
fn mends_the_catalog(cluster: &Cluster, name: &str) -> Result<()> {
    let node = cluster.node(name);
    node.wait_for_service("thermo")?;
    node.wait_for_check("temperature", "passing")?;
    // If the check always has the same result, nothing is written.
    let written = || -> Result<u64> { Ok(node.check("temperature")?["ModifyIndex"].as_u64().ok_or("no index")?) };
    let before = written()?;
    wait::holds("the check's row", QUIET_TIME, || {
        let now = written()?;
        wait::check(now == before, || format!("written at {before}, and again at {now}"))
    })?;

    let alien = json!({ "Node": name, "Address": cluster.network.address(2), "SkipNodeUpdate": true,
        "Service": { "ID": "alien", "Service": "alien", "Port": 1 },
        "Check": { "Node": name, "CheckID": "alien-check", "Name": "alien", "Status": "passing" } });
    cluster.put("/v1/catalog/register", &alien)?;
    cluster.shows_service(name, "alien")?;
    cluster.put("/v1/catalog/deregister", &json!({ "Node": name, "ServiceID": "thermo" }))?;
    wait::check(cluster.shows_service(name, "thermo").is_err(), || "the service was not removed".into())?;

    node.within(FULL_SYNC_TIMEOUT).wait_for_service("thermo")?;
    node.within(FULL_SYNC_TIMEOUT).wait_for_check("temperature", "passing")?;
    wait::until("the strangers' end", FULL_SYNC_TIMEOUT, || {
        wait::check(cluster.shows_service(name, "alien").is_err(), || "the service alien is there".into())?;
        let checks = cluster.get(&format!("/v1/health/node/{name}"))?;
        wait::check(list(&checks).iter().all(|row| text(row, "CheckID") != "alien-check"), || checks.to_string())
    })
}

#[test]
fn a_real_server_with_access_lists_is_told_what_is_so() -> Result<()> {
    let cluster = Cluster::plain().program(Program::Consul).acls().start()?;
    let settings = Settings { token: ROOT, ..cluster.board_settings("bearer") };
    let _bearer = cluster.add_board_with_settings(&LM3S6965EVB, settings)?;
    let _nobody = cluster.add_board(&LM3S6965EVB, "nobody")?;
    mends_the_catalog(&cluster, "bearer")?;
    cluster.node("nobody").wait_for_status(Status::Alive)?;
    wait::check(cluster.shows_service("nobody", "thermo").is_err(), || "registered without a token".into())
}

#[test]
fn our_server_is_told_what_is_so() -> Result<()> {
    let cluster = Cluster::plain().start()?;
    let _board = cluster.add_board(&LM3S6965EVB, "guest")?;
    mends_the_catalog(&cluster, "guest")
}
