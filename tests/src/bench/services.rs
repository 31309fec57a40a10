//! Measures what it costs to register many services at a client, and to deregister them.

use std::time::Instant;

use serde_json::json;

use super::{SIDES, load, measured, proc::Usage, table::Table};
use crate::{
    Result,
    cluster::{Role, SETTLE_TIMEOUT},
    ports::Network,
    wait,
};

/// Registers a service for every five of `nodes` at the client of a single server, and then deregisters them.
///
/// # Errors
///
/// When an agent does not come up or refuses a request, or if the catalog does not follow.
pub fn run(table: &mut Table, nodes: usize) -> Result<()> {
    let count = nodes / 5;
    for side in SIDES {
        let (network, settings) = (Network::free()?, json!({ "log_level": "warn" }));
        let mut server = super::start_agent(network, 1, side, Role::Server(1), &settings)?;
        server.ready()?;
        let mut client = super::start_agent(network, 2, side, Role::Client(1), &settings)?;
        client.ready()?;
        wait::until("the client's health", SETTLE_TIMEOUT, || {
            server.shows_check(&client.name, "serfHealth", "passing")
        })?;
        let cpu = || -> Result<f64> { Ok(Usage::of(server.id())?.cpu + Usage::of(client.id())?.cpu) };
        // A blocking read would be answered after each change, and cost more than the change.
        let catalog_has = |wanted: usize| {
            measured(Instant::now(), SETTLE_TIMEOUT, || {
                let names = server.http.get("/v1/catalog/services")?;
                match names.as_object().map_or(0, |names| names.len()) {
                    found if found == wanted + 1 => Ok(()),
                    found => {
                        std::thread::sleep(std::time::Duration::from_millis(200));
                        Err(format!("the catalog has {found} services instead of {wanted} and consul").into())
                    }
                }
            })
        };

        let (before, memory) = (cpu()?, Usage::of(client.id())?.private);
        load::each(count, client.http.address(), |connection, number| {
            let service = json!({ "Name": format!("web-{number}"), "Port": 8000 });
            connection.request("PUT", "/v1/agent/service/register", service.to_string())
        })?;
        catalog_has(count)?;
        let between = cpu()?;
        table.put("services at a client: processor time to register", "s", side, between - before);
        table.put(
            "services at a client: growth of its private memory",
            "MiB",
            side,
            Usage::of(client.id())?.private - memory,
        );

        load::each(count, client.http.address(), |connection, number| {
            connection.request("PUT", &format!("/v1/agent/service/deregister/web-{number}"), "")
        })?;
        catalog_has(0)?;
        table.put("services at a client: processor time to deregister", "s", side, cpu()? - between);
    }
    Ok(())
}
