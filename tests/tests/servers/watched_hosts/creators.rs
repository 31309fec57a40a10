//! On which agents an ID means a watched host, and on which their own service.

use std::{fs, net::TcpListener, thread};

use serde_json::json;

use super::*;

/// Returns the command that gives a host another address than [`register`] does. Its check still calls `page`.
fn register_elsewhere(name: &str, page: &Receiver) -> String {
    register(name, page).replace("-address=127.0.0.1", "-address=192.0.2.1")
}

/// Registers a service by Consul's route.
fn register_plainly(agent: &Agent, name: &str) -> Result<()> {
    agent.api().put("/v1/agent/service/register", &json!({"Name": name}).to_string()).map(drop)
}

#[test]
fn each_agent_keeps_the_host_of_its_own_script() -> Result<()> {
    let (cluster, page) = (Cluster::secure().clients(2).start()?, Receiver::start()?);
    has(&cluster.clients[0].cli().run(&register("printer", &page))?, "The servers check")?;
    has(&cluster.clients[1].cli().run(&register_elsewhere("printer", &page))?, "another agent")?;
    has(&cluster.manage(&register_elsewhere("printer", &page))?, "another agent")?;
    is_on(&cluster, "printer", &["client-2", "printer", "server-1"])?;
    is_refused(cluster.clients[1].cli().run("services move -checked-by=servers printer"), "already watch a host")?;
    cluster.clients[1].cli().run("services deregister -id=printer")?;
    is_refused(cluster.clients[1].cli().run("services deregister -id=printer"), "still watch printer")?;
    cluster.manage("services deregister -id=printer")?;
    is_on(&cluster, "printer", &["printer"])?;

    // After a change through a server, the client's script still means the same host.
    has(&cluster.manage(&register("printer", &page))?, "The servers check")?;
    has(&cluster.clients[0].cli().run(&register_elsewhere("printer", &page))?, "The servers check")?;
    cluster.clients[0].cli().run("services deregister -id=printer")?;
    is_on(&cluster, "printer", &[])
}

#[test]
fn a_client_has_no_claim_on_a_later_host_with_its_id() -> Result<()> {
    let (cluster, page) = (Cluster::secure().clients(1).start()?, Receiver::start()?);
    cluster.clients[0].cli().run(&register("web", &page))?;
    cluster.manage("services deregister -id=web")?;
    cluster.manage(&register("web", &page))?;
    is_refused(cluster.clients[0].cli().run("services deregister -id=web"), "still watch web")?;
    register_plainly(&cluster.clients[0], "web")?;
    is_on(&cluster, "web", &["client-1", "web"])
}

#[test]
fn two_agents_cannot_create_one_id_at_the_same_time() -> Result<()> {
    let cluster = Cluster::secure().clients(2).start()?;
    // Each trial lasts until its timeout, so both agents have looked for the ID before either creates it.
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let flags = format!("-name=printer -address=127.0.0.1 -port={} -http=/ -timeout=2s", silent.local_addr()?.port());
    let clients = [0, 1].map(|at| cluster.clients[at].cli());
    for client in &clients {
        client.run(&format!("services register {flags} -checked-by=agent"))?;
    }
    let moves = thread::scope(|scope| {
        let threads = clients.map(|cli| scope.spawn(move || cli.run("services move -checked-by=servers printer")));
        threads.map(|thread| thread.join().unwrap().is_ok())
    });
    assert_ne!(moves[0], moves[1]);
    is_on(&cluster, "printer", &[if moves[0] { "client-2" } else { "client-1" }, "printer"])
}

#[test]
fn without_a_leader_only_the_removal_of_a_host_fails() -> Result<()> {
    let (mut cluster, page) = (Cluster::secure().clients(1).start()?, Receiver::start()?);
    for name in ["nas", "web"] {
        cluster.clients[0].cli().run(&register(name, &page))?;
    }
    cluster.servers[0].terminate()?;
    let client = &cluster.clients[0];
    let deregister = |id: &str| client.api().put(&format!("/v1/agent/service/deregister/{id}"), "");
    let refusal = deregister("nas").unwrap_err().to_string();
    assert!(!refusal.contains("Unknown service"), "{refusal}");
    has(&client.cli().run(&(register("nas", &page) + " -checked-by=agent"))?, "nas may remain")?;
    register_plainly(client, "web")?;
    deregister("web").map(drop)
}

#[test]
fn a_snapshot_has_the_creator() -> Result<()> {
    let (mut cluster, page) = (Cluster::secure().start()?, Receiver::start()?);
    cluster.manage(&register("nas", &page))?;
    cluster.manage("snapshot save backup")?;
    cluster.manage("services deregister -id=nas")?;
    cluster.restart()?;
    cluster.manage("snapshot restore backup")?;
    assert_eq!(cluster.get("/v1/catalog/node/nas")?["Node"]["Meta"]["lictor-watch-creator"], "server-1");
    fs::write(cluster.path("nas.json"), json!({"service": {"name": "nas"}}).to_string())?;
    cluster.manage("services deregister nas.json")?;
    is_on(&cluster, "nas", &[])
}
