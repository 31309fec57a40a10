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
    let printed = run(&cluster, &register("nas", &page))?;
    has(&printed, &format!("The servers check {}: passing", page.url("/")));
    has(&printed, "Earlier backups lack nas");
    assert!(!printed.contains("DNS may not find"), "{printed}");
    has(&run(&cluster, &register("nas.lan", &page))?, r#"DNS may not find the service "nas.lan""#);
    resolves(&cluster.servers[0], "nas.node.consul")?;
    resolves(&cluster.servers[0], "nas.service.consul")?;
    has(&run(&cluster, "status")?, "No check fails");
    assert_eq!(cluster.get("/v1/internal/ui/overview?by=auto")?["Kinds"]["Nodes"]["nas"], "watched");

    let silent = TcpListener::bind("127.0.0.1:0")?;
    let place = format!("-address=127.0.0.1 -port={}", silent.local_addr()?.port());
    let printed = run(&cluster, &format!("services register -name=nas {place} -http=/ -timeout=200ms"))?;
    has(&printed, ": critical");
    has(&printed, "This replaces nas at 127.0.0.1. A second instance needs its own ID");
    // Without a check, the former one stays.
    has(&run(&cluster, &format!("services register -name=nas {place} -tag=big"))?, ": critical");
    let stored = cluster.get("/v1/health/checks/nas")?;
    assert_eq!([&stored[0]["Definition"]["Timeout"], &stored[0]["ServiceTags"][0]], ["200ms", "big"]);
    has(&run(&cluster, "services register -name=nas -address=127.0.0.1 -port=81")?, "but DNS now returns port 81");

    let of_localhost = register("camera", &page).replace("-address=127.0.0.1", "-address=192.0.2.1");
    has(&run(&cluster, &of_localhost)?, "The check calls 127.0.0.1, but DNS returns 192.0.2.1");
    is_refused(run(&cluster, "services register -name=nas -address=127.0.0.2"), "Give its new address a check");
    has(&run(&cluster, &format!("services register -name=tv {place}"))?, "tv has no check");
    is_refused(run(&cluster, "services deregister -id=nsa"), "no service with the ID nsa");
    Ok(())
}

#[test]
fn a_follower_that_does_not_reach_the_host_is_named() -> Result<()> {
    static REQUESTS: AtomicUsize = AtomicUsize::new(0);
    static FORCED: AtomicUsize = AtomicUsize::new(0);
    let (cluster, page) = (Cluster::secure().servers(3).start()?, Receiver::start()?);
    // The first request is the leader's, and the second a follower's.
    page.refuse(|_| (REQUESTS.fetch_add(1, Ordering::Relaxed) == 1).then_some("503 X"));
    let printed = run(&cluster, &register("nas", &page))?;
    has(&printed, "stays with the agent server-1, and no snapshot restores it: the check fails on server-");
    has(&printed, "503");

    let page = Receiver::start()?;
    page.refuse(|_| (FORCED.fetch_add(1, Ordering::Relaxed) == 1).then_some("503 X"));
    has(&run(&cluster, &(register("printer", &page) + " -checked-by=servers"))?, "The check fails on server-");
    is_on(&cluster, "printer", &["printer"])
}

#[test]
fn an_untrusted_certificate_can_be_accepted() -> Result<()> {
    let port = agent_tests::ports::spare()?;
    let settings = json!({"ports": {"https": port}, "verify_incoming": false, "verify_incoming_rpc": true});
    let mut cluster = Cluster::secure().start()?;
    fs::write(cluster.servers[0].path("zz.json"), settings.to_string())?;
    cluster.restart()?;
    let address = cluster.network.address(1);
    let line =
        format!("services register -name=nas -address={address} -http=https://{address}:{port}/v1/status/leader");
    has(&run(&cluster, &line)?, "use -tls-skip-verify");
    has(&run(&cluster, &format!("{line} -tls-skip-verify"))?, ": passing");
    Ok(())
}

#[test]
fn what_needs_an_agent_stays_there() -> Result<()> {
    let (mut cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    for _ in 0..2 {
        cluster.add_client(agent_tests::subject::Program::Lictor, &json!({}))?;
    }
    let at_client = |at: usize, line: &str| run_as(&cluster, &cluster.clients[at], &cluster.token, line);

    has(&run(&cluster, &register("web", &page).replace("127.0.0.1", "localhost"))?, "another host on each server");
    has(&run(&cluster, &register("client-1", &page))?, "another node has the name client-1");
    let file =
        json!({"service": {"name": "db", "address": "127.0.0.1", "check": {"http": page.url("/"), "interval": "1s"}}});
    fs::write(cluster.path("db.json"), file.to_string())?;
    has(&run(&cluster, "services register db.json")?, "This agent checks");
    for service in ["web", "client-1", "db"] {
        is_on(&cluster, service, &["server-1"])?;
    }

    cluster.clients[1].set(&json!({"node_meta": {"site": "acme"}}))?;
    at_client(1, "reload")?;
    has(&at_client(1, &register("pump", &page))?, "is at the site acme");
    is_on(&cluster, "pump", &["client-2"])?;

    // A client keeps what the leader cannot confirm.
    page.set_down(true);
    has(&at_client(0, &(register("app", &page) + "?pin=s3cret"))?, "fails on the leader");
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
    run(&cluster, &at_agent)?;
    run(&cluster, "maint -enable -service=nas -reason=disks")?;
    let check = json!({"HTTP": page.url("/"), "Interval": "1s", "Timeout": "1s"});
    let own = json!({"Name": "app", "Address": "127.0.0.1", "Check": check});
    cluster.request("PUT", "/v1/agent/service/register", &own.to_string())?;

    let printed = run(&cluster, "services move")?;
    has(&printed, "Moved service: nas");
    has(&printed, "app stays with this agent");
    is_on(&cluster, "nas", &["nas"])?;
    has(&run(&cluster, "maint")?, "disks");

    has(&run(&cluster, &at_agent)?, "This replaces the watched host nas");
    is_on(&cluster, "nas", &["server-1"])?;
    has(&run(&cluster, "maint")?, "disks");

    // Consul's routes reach a host that was registered through this agent.
    run(&cluster, &register("nas", &page))?;
    cluster.request("PUT", "/v1/agent/service/maintenance/nas?enable=false", "")?;
    wait::until("the end of the maintenance", SETTLE_TIMEOUT, || resolves(&cluster.servers[0], "nas.service.consul"))?;
    assert_eq!(cluster.get("/v1/agent/health/service/name/nas")?[0]["AggregatedStatus"], "passing");
    let again = json!({"Name": "nas", "Address": "127.0.0.2", "Check": check});
    cluster.request("PUT", "/v1/agent/service/register", &again.to_string())?;
    is_on(&cluster, "nas", &["server-1"])?;
    run(&cluster, &register("nas", &page))?;
    cluster.request("PUT", "/v1/agent/service/deregister/nas", "")?;
    assert_eq!(cluster.get("/v1/catalog/node/nas")?, json!(null));
    Ok(())
}

#[test]
fn a_restore_names_the_hosts_that_it_drops() -> Result<()> {
    let (cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    run(&cluster, &register("NAS", &page))?;
    run(&cluster, "snapshot save backup")?;
    run(&cluster, &register("camera", &page))?;
    run(&cluster, &register("printer", &page))?;

    has(&run(&cluster, "snapshot restore backup")?, "the snapshot lacks them: camera, printer.");
    let moved = register("NAS", &page).replace("-address=127.0.0.1", "-address=127.0.0.2 -checked-by=servers");
    run(&cluster, &moved)?;
    has(&run(&cluster, "snapshot restore backup")?, "at the snapshot's address again: NAS.");
    assert_eq!(run(&cluster, "snapshot restore backup")?.trim(), "Restored snapshot");
    Ok(())
}
