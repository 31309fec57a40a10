//! What `services register`, `deregister`, `move` and `maint` do, and what they say.

use std::{
    fs,
    net::TcpListener,
    sync::atomic::{AtomicUsize, Ordering},
};

use serde_json::json;

use super::*;

#[test]
fn a_registration_shows_its_result_and_what_it_replaces() -> Result<()> {
    let (cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    let printed = cluster.manage(&register("nas", &page))?;
    has(&printed, &format!("The servers check {}: passing", page.url("/")))?;
    has(&printed, "Earlier backups lack nas")?;
    assert!(!printed.contains("DNS may not find"), "{printed}");
    has(&cluster.manage(&register("nas.lan", &page))?, r#"DNS may not find the service "nas.lan""#)?;
    resolves(&cluster.servers[0], "nas.node.consul")?;
    resolves(&cluster.servers[0], "nas.service.consul")?;
    has(&cluster.manage("status")?, "No check fails")?;
    assert_eq!(cluster.get("/v1/internal/ui/overview?by=auto")?["Kinds"]["Nodes"]["nas"], "watched");

    let silent = TcpListener::bind("127.0.0.1:0")?;
    let place = format!("-address=127.0.0.1 -port={}", silent.local_addr()?.port());
    let printed = cluster.manage(&format!("services register -name=nas {place} -http=/ -timeout=200ms"))?;
    has(&printed, ": critical")?;
    has(&printed, "This replaces nas at 127.0.0.1. A second instance needs its own ID")?;
    // Without a check, the former one stays.
    has(&cluster.manage(&format!("services register -name=nas {place} -tag=big"))?, ": critical")?;
    let stored = cluster.get("/v1/health/checks/nas")?;
    assert_eq!([&stored[0]["Definition"]["Timeout"], &stored[0]["ServiceTags"][0]], ["200ms", "big"]);
    has(&cluster.manage("services register -name=nas -address=127.0.0.1 -port=81")?, "but DNS now returns port 81")?;

    let of_localhost = register("camera", &page).replace("-address=127.0.0.1", "-address=192.0.2.1");
    has(&cluster.manage(&of_localhost)?, "The check calls 127.0.0.1, but DNS returns 192.0.2.1")?;
    is_refused(cluster.manage("services register -name=nas -address=127.0.0.2"), "Give its new address a check")?;
    has(&cluster.manage(&format!("services register -name=tv {place}"))?, "tv has no check")?;
    is_refused(cluster.manage("services deregister -id=nsa"), "no service with the ID nsa")
}

#[test]
fn a_follower_that_does_not_reach_the_host_is_named() -> Result<()> {
    static REQUESTS: AtomicUsize = AtomicUsize::new(0);
    static FORCED: AtomicUsize = AtomicUsize::new(0);
    let (cluster, page) = (Cluster::secure().servers(3).start()?, Receiver::start()?);
    // The first request is the leader's, and the second a follower's.
    page.refuse(|_| (REQUESTS.fetch_add(1, Ordering::Relaxed) == 1).then_some("503 X"));
    let printed = cluster.manage(&register("nas", &page))?;
    has(&printed, "stays with the agent server-1, and no snapshot restores it: the check fails on server-")?;
    has(&printed, "503")?;

    let page = Receiver::start()?;
    page.refuse(|_| (FORCED.fetch_add(1, Ordering::Relaxed) == 1).then_some("503 X"));
    has(&cluster.manage(&(register("printer", &page) + " -checked-by=servers"))?, "The check fails on server-")?;
    is_on(&cluster, "printer", &["printer"])
}

#[test]
fn an_untrusted_certificate_can_be_accepted() -> Result<()> {
    let port = agent_tests::ports::spare()?;
    let settings = json!({"ports": {"https": port}, "verify_incoming": false, "verify_incoming_rpc": true});
    let cluster = Cluster::secure().server_settings(settings).start()?;
    let address = cluster.network.address(1);
    let line =
        format!("services register -name=nas -address={address} -http=https://{address}:{port}/v1/status/leader");
    has(&cluster.manage(&line)?, "use -tls-skip-verify")?;
    has(&cluster.manage(&format!("{line} -tls-skip-verify"))?, ": passing")
}

#[test]
fn what_needs_an_agent_stays_there() -> Result<()> {
    let (cluster, page) = (Cluster::secure().clients(2).start()?, Receiver::start()?);

    has(&cluster.manage(&register("web", &page).replace("127.0.0.1", "localhost"))?, "another host on each server")?;
    has(&cluster.manage(&register("client-1", &page))?, "another node has the name client-1")?;
    let file =
        json!({"service": {"name": "db", "address": "127.0.0.1", "check": {"http": page.url("/"), "interval": "1s"}}});
    fs::write(cluster.path("db.json"), file.to_string())?;
    has(&cluster.manage("services register db.json")?, "This agent checks")?;
    for service in ["web", "client-1", "db"] {
        is_on(&cluster, service, &["server-1"])?;
    }

    cluster.clients[1].set(&json!({"node_meta": {"site": "acme"}}))?;
    cluster.clients[1].cli().run("reload")?;
    has(&cluster.clients[1].cli().run(&register("pump", &page))?, "is at the site acme")?;
    is_on(&cluster, "pump", &["client-2"])?;

    // A client keeps what the leader cannot confirm.
    page.set_down(true);
    has(&cluster.clients[0].cli().run(&(register("app", &page) + "?pin=s3cret"))?, "fails on the leader")?;
    wait::until("an output without the secret", SETTLE_TIMEOUT, || {
        let checks = cluster.get("/v1/health/checks/app")?.to_string();
        assert!(!checks.contains("s3cret"), "{checks}");
        wait::check(checks.contains("pin=xxxxx"), || checks)
    })
}

#[test]
fn a_service_moves_both_ways_with_its_maintenance() -> Result<()> {
    let (cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    let at_agent = register("nas", &page) + " -checked-by=agent";
    cluster.manage(&at_agent)?;
    cluster.manage("maint -enable -service=nas -reason=disks")?;
    let check = json!({"HTTP": page.url("/"), "Interval": "1s", "Timeout": "1s"});
    let own = json!({"Name": "app", "Address": "127.0.0.1", "Check": check});
    cluster.put("/v1/agent/service/register", &own)?;

    let printed = cluster.manage("services move")?;
    has(&printed, "Moved service: nas")?;
    has(&printed, "app stays with this agent")?;
    is_on(&cluster, "nas", &["nas"])?;
    has(&cluster.manage("maint")?, "disks")?;

    has(&cluster.manage(&at_agent)?, "This replaces the watched host nas")?;
    is_on(&cluster, "nas", &["server-1"])?;
    has(&cluster.manage("maint")?, "disks")?;

    // Consul's routes reach a host that was registered through this agent.
    cluster.manage(&register("nas", &page))?;
    cluster.request("PUT", "/v1/agent/service/maintenance/nas?enable=false", "")?;
    wait::until("the end of the maintenance", SETTLE_TIMEOUT, || resolves(&cluster.servers[0], "nas.service.consul"))?;
    assert_eq!(cluster.get("/v1/agent/health/service/name/nas")?[0]["AggregatedStatus"], "passing");
    let again = json!({"Name": "nas", "Address": "127.0.0.2", "Check": check});
    cluster.put("/v1/agent/service/register", &again)?;
    is_on(&cluster, "nas", &["server-1"])?;
    cluster.manage(&register("nas", &page))?;
    cluster.request("PUT", "/v1/agent/service/deregister/nas", "")?;
    assert_eq!(cluster.get("/v1/catalog/node/nas")?, json!(null));
    Ok(())
}

#[test]
fn a_restore_names_the_hosts_that_it_drops() -> Result<()> {
    let (cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    cluster.manage(&register("NAS", &page))?;
    cluster.manage("snapshot save backup")?;
    cluster.manage(&register("camera", &page))?;
    cluster.manage(&register("printer", &page))?;

    has(&cluster.manage("snapshot restore backup")?, "the snapshot lacks them: camera, printer.")?;
    let moved = register("NAS", &page).replace("-address=127.0.0.1", "-address=127.0.0.2 -checked-by=servers");
    cluster.manage(&moved)?;
    has(&cluster.manage("snapshot restore backup")?, "at the snapshot's address again: NAS.")?;
    assert_eq!(cluster.manage("snapshot restore backup")?.trim(), "Restored snapshot");
    Ok(())
}
