//! The sidecar of a client's service reaches the catalog, follows its definition, and is not written without need.

use serde_json::{Value, json};

use crate::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    ports::Network,
    subject::Program,
    wait,
};

/// Registers a service with a sidecar on a client, changes only its upstream, restarts the client, and deregisters it.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn reach_the_catalog(server: Program, client: Program) -> Result<()> {
    let network = Network::free()?;
    let mut server = Agent::start(network, 1, server, Role::Server(1), &json!({}))?;
    server.ready()?;
    let mut client = Agent::start(network, 2, client, Role::Client(1), &json!({}))?;
    client.ready()?;
    let shows = |wanted: Value| {
        wait::until("the sidecar in the catalog", SETTLE_TIMEOUT, || {
            let found = server.http.get("/v1/catalog/connect/web")?;
            let shown = [&found[0]["ServicePort"], &found[0]["ServiceProxy"]["Upstreams"][0]["LocalBindPort"]];
            if json!(shown) == wanted { Ok(()) } else { Err(format!("not {wanted}, but {found}").into()) }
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
        if log.contains("Synced service: service=later") { Ok(log) } else { Err(log.into()) }
    })?;
    if log.contains("Synced service: service=web") {
        return Err(format!("an unchanged service was written again: {log}").into());
    }
    shows(json!([21_000, 9192]))?;
    client.http.put("/v1/agent/service/deregister/web", "")?;
    shows(json!([null, null]))
}
