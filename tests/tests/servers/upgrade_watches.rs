//! The addresses that 0.3.0 watches go on being watched during an upgrade, and `services move` gives them to the servers.
//! A server of 0.3.0 stores them too.

use std::path::Path;

use agent_tests::{
    Result,
    cli::{has, is_refused},
    cluster::{Cluster, SETTLE_TIMEOUT},
    http::{list, text},
    receiver::Receiver,
    released::V0_3,
    subject::Program,
    wait,
};
use serde_json::json;

const HOSTS: [&str; 3] = ["nas", "camera", "printer"];

#[test]
fn the_addresses_of_0_3_move_to_the_servers() -> Result<()> {
    let (old, new, page) = (V0_3.program()?, Program::Lictor.program()?, Receiver::start()?);
    let mut cluster = Cluster::secure().release(&old).servers(3).start()?;
    let url = page.url("/?apikey=s3cret");
    let register = |cluster: &Cluster, name: &str| {
        cluster.manage(&format!("services register -name={name} -http={url} -address=127.0.0.1 -interval=1s"))
    };
    register(&cluster, "nas")?;
    let of_form = json!({
        "Name": "camera", "Address": "127.0.0.1", "Meta": {"lictor-watch": url, "lictor-watch-interval": "10s"},
        "Check": {"CheckID": "watch:camera:1", "Name": "HTTP", "HTTP": url, "Interval": "1s", "Timeout": "5s"},
    });
    cluster.put("/v1/agent/service/register", &of_form)?;

    cluster.program.clone_from(&new);
    restart(&mut cluster, 0, &new)?;
    has(&register(&cluster, "printer")?, "This agent checks")?;
    is_refused(cluster.manage("services move"), "upgrade all servers first")?;
    restart(&mut cluster, 1, &new)?;
    restart(&mut cluster, 2, &new)?;
    follow(&cluster, &page, |_| "server-1")?;

    wait::until("the move", SETTLE_TIMEOUT, || cluster.manage("services move"))?;
    follow(&cluster, &page, |host| host)?;
    assert!(!cluster.get("/v1/internal/ui/nodes")?.to_string().contains("s3cret"));

    restart(&mut cluster, 2, &old)?;
    wait::until("unknown hosts under the old leader", SETTLE_TIMEOUT, || {
        let _ = cluster.manage("operator raft transfer-leader -id=server-3");
        let listed = cluster.manage("services list")?;
        wait::check(cluster.leader()? == 2 && listed.matches("1 unknown").count() == HOSTS.len(), || listed)
    })?;
    has(&cluster.manage("status")?, "not checked")?;
    cluster.manage("snapshot save backup")?;
    wait::until("an upgraded leader", SETTLE_TIMEOUT, || {
        let _ = cluster.manage("operator raft transfer-leader -id=server-1");
        wait::check(cluster.leader()? == 0, || "another server leads".into())
    })?;
    let refusal = cluster.manage("snapshot restore backup").unwrap_err().to_string();
    assert!(refusal.contains("server-3") && refusal.contains("does not support watched hosts"), "{refusal}");
    restart(&mut cluster, 2, &new)?;
    wait::until("the restore", SETTLE_TIMEOUT, || cluster.manage("snapshot restore backup"))?;
    follow(&cluster, &page, |host| host)?;
    assert!(page.requests().iter().all(|request| request.head.contains("apikey=s3cret")));
    Ok(())
}

fn restart(cluster: &mut Cluster, at: usize, program: &Path) -> Result<()> {
    let server = &mut cluster.servers[at];
    server.terminate()?;
    server.program = program.to_owned();
    server.restart()?;
    cluster.ready()?;
    wait::until("healthy servers", SETTLE_TIMEOUT, || cluster.get("/v1/operator/autopilot/health")).map(drop)
}

/// Lets all hosts fail and recover. Each must have one check, on its `node`.
fn follow(cluster: &Cluster, page: &Receiver, node: fn(&str) -> &str) -> Result<()> {
    for (is_down, status) in [(true, "critical"), (false, "passing")] {
        page.set_down(is_down);
        for host in HOSTS {
            wait::until(&format!("{host} to be {status}"), SETTLE_TIMEOUT, || {
                let checks = cluster.get(&format!("/v1/health/checks/{host}"))?;
                let found = list(&checks).iter().map(|check| (text(check, "Node"), text(check, "Status")));
                wait::check(found.eq([(node(host), status)]), || checks.to_string())
            })?;
        }
    }
    Ok(())
}
