//! The sidecar of a client's service reaches the catalog, follows its definition, and is not written without need.

use serde_json::{Value, json};

use super::steps::wait_for_answer;
use crate::{
    Result,
    cli::has,
    cluster::{Cluster, SETTLE_TIMEOUT},
    subject::Program,
    wait,
};

/// Registers a service with a sidecar on a client, changes only its upstream, restarts the client, and deregisters it.
pub fn reach_the_catalog(server: Program, client: Program) -> Result<()> {
    let mut cluster = Cluster::plain().program(server).client(client).start()?;
    let (server, client) = (&cluster.servers[0], &mut cluster.clients[0]);
    let shows = |wanted: Value| {
        wait_for_answer(server, "/v1/catalog/connect/web", |found| {
            json!([found[0]["ServicePort"], found[0]["ServiceProxy"]["Upstreams"][0]["LocalBindPort"]]) == wanted
        })
    };
    for port in [9191, 9192] {
        let upstream = json!({ "DestinationName": "db", "LocalBindPort": port });
        let config = json!({ "text": "a", "whole": -3, "fraction": 0.5, "off": false, "list": [1, "b"] });
        let sidecar = json!({ "Proxy": { "Upstreams": [upstream], "Config": config } });
        let service = json!({ "Name": "web", "Port": 8080, "Connect": { "SidecarService": sidecar } });
        client.http.put("/v1/agent/service/register", &service.to_string())?;
        shows(json!([21_000, port]))?;
    }

    // An agent compares everything with the catalog before it writes anything.
    client.kill()?;
    let before = client.log().len();
    client.restart()?;
    client.ready()?;
    client.http.put("/v1/agent/service/register", &json!({ "Name": "later" }).to_string())?;
    let log = wait::until("the first sync", SETTLE_TIMEOUT, || {
        let log = client.log().split_off(before);
        has(&log, "Synced service: service=later").map(|()| log)
    })?;
    wait::check(!log.contains("Synced service: service=web"), || format!("it has written web again: {log}"))?;
    shows(json!([21_000, 9192]))?;
    client.http.put("/v1/agent/service/deregister/web", "")?;
    shows(json!([null, null]))
}
