//! On which agents an ID means a watched host, and on which their own service.

use std::{fs, net::TcpListener, thread};

use serde_json::json;

use super::*;

fn with_clients(count: u8) -> Result<Cluster> {
    Cluster::secure().clients(count).start()
}

fn at_client(cluster: &Cluster, at: usize, line: &str) -> Result<String> {
    run_as(cluster, &cluster.clients[at], &cluster.token, line)
}

/// Returns the command that gives a host another address than [`register`] does. Its check still calls `page`.
fn register_elsewhere(name: &str, page: &Receiver) -> String {
    register(name, page).replace("-address=127.0.0.1", "-address=192.0.2.1")
}

/// Registers a service by Consul's route.
fn register_plainly(cluster: &Cluster, agent: &Agent, name: &str) -> Result<()> {
    agent
        .http
        .with_token(&cluster.token)
        .request("PUT", "/v1/agent/service/register", &json!({"Name": name}).to_string())
        .map(drop)
}

#[test]
fn each_agent_keeps_the_host_of_its_own_script() -> Result<()> {
    let (cluster, page) = (with_clients(2)?, Receiver::start()?);
    has(&at_client(&cluster, 0, &register("printer", &page))?, "The servers check");
    has(&at_client(&cluster, 1, &register_elsewhere("printer", &page))?, "another agent");
    has(&run(&cluster, &register_elsewhere("printer", &page))?, "another agent");
    is_on(&cluster, "printer", &["client-2", "printer", "server-1"])?;
    is_refused(at_client(&cluster, 1, "services move -checked-by=servers printer"), "already watch a host");
    at_client(&cluster, 1, "services deregister -id=printer")?;
    is_refused(at_client(&cluster, 1, "services deregister -id=printer"), "still watch printer");
    run(&cluster, "services deregister -id=printer")?;
    is_on(&cluster, "printer", &["printer"])?;

    // After a change through a server, the client's script still means the same host.
    has(&run(&cluster, &register("printer", &page))?, "The servers check");
    has(&at_client(&cluster, 0, &register_elsewhere("printer", &page))?, "The servers check");
    at_client(&cluster, 0, "services deregister -id=printer")?;
    is_on(&cluster, "printer", &[])
}

#[test]
fn a_client_has_no_claim_on_a_later_host_with_its_id() -> Result<()> {
    let (cluster, page) = (with_clients(1)?, Receiver::start()?);
    at_client(&cluster, 0, &register("web", &page))?;
    run(&cluster, "services deregister -id=web")?;
    run(&cluster, &register("web", &page))?;
    is_refused(at_client(&cluster, 0, "services deregister -id=web"), "still watch web");
    register_plainly(&cluster, &cluster.clients[0], "web")?;
    is_on(&cluster, "web", &["client-1", "web"])
}

#[test]
fn two_agents_cannot_create_one_id_at_the_same_time() -> Result<()> {
    let cluster = with_clients(2)?;
    // Each trial lasts until its timeout, so both agents have looked for the ID before either creates it.
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let flags = format!("-name=printer -address=127.0.0.1 -port={} -http=/ -timeout=2s", silent.local_addr()?.port());
    for at in 0..2 {
        at_client(&cluster, at, &format!("services register {flags} -checked-by=agent"))?;
    }
    let moves = thread::scope(|scope| {
        let cluster = &cluster;
        let start =
            |at| scope.spawn(move || at_client(cluster, at, "services move -checked-by=servers printer").is_ok());
        [0, 1].map(start).map(|thread| thread.join().unwrap())
    });
    assert_ne!(moves[0], moves[1]);
    is_on(&cluster, "printer", &[if moves[0] { "client-2" } else { "client-1" }, "printer"])
}

#[test]
fn without_a_leader_only_the_removal_of_a_host_fails() -> Result<()> {
    let (mut cluster, page) = (with_clients(1)?, Receiver::start()?);
    for name in ["nas", "web"] {
        at_client(&cluster, 0, &register(name, &page))?;
    }
    cluster.servers[0].terminate()?;
    let client = &cluster.clients[0];
    let deregister = |id: &str| {
        client.http.with_token(&cluster.token).request("PUT", &format!("/v1/agent/service/deregister/{id}"), "")
    };
    let refusal = deregister("nas").unwrap_err().to_string();
    assert!(!refusal.contains("Unknown service"), "{refusal}");
    has(&at_client(&cluster, 0, &(register("nas", &page) + " -checked-by=agent"))?, "nas may remain");
    register_plainly(&cluster, client, "web")?;
    deregister("web").map(drop)
}

#[test]
fn a_snapshot_has_the_creator() -> Result<()> {
    let (mut cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    run(&cluster, &register("nas", &page))?;
    run(&cluster, "snapshot save backup")?;
    run(&cluster, "services deregister -id=nas")?;
    cluster.restart()?;
    run(&cluster, "snapshot restore backup")?;
    assert_eq!(cluster.get("/v1/catalog/node/nas")?["Node"]["Meta"]["lictor-watch-creator"], "server-1");
    fs::write(cluster.path("nas.json"), json!({"service": {"name": "nas"}}).to_string())?;
    run(&cluster, "services deregister nas.json")?;
    is_on(&cluster, "nas", &[])
}
