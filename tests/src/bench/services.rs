//! Measures what it costs to register many services at a client, and to deregister them.

use std::time::Instant;

use serde_json::json;

use super::{SIDES, cluster, load, measured, proc::Usage, table::Table};
use crate::{Result, cluster::SETTLE_TIMEOUT};

/// Registers a service for every five of `nodes` at the client of a single server, and then deregisters them.
///
/// # Errors
///
/// When an agent does not come up or refuses a request, or if the catalog does not follow.
pub fn run(table: &mut Table, nodes: usize) -> Result<()> {
    let count = nodes / 5;
    for side in SIDES {
        let cluster = cluster(side).clients(1).start()?;
        let (server, client) = (cluster.server(), &cluster.clients[0]);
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
        let growth = Usage::of(client.id())?.private - memory;
        table.put("services at a client: growth of its private memory", "MiB", side, growth);

        load::each(count, client.http.address(), |connection, number| {
            connection.request("PUT", &format!("/v1/agent/service/deregister/web-{number}"), "")
        })?;
        catalog_has(0)?;
        table.put("services at a client: processor time to deregister", "s", side, cpu()? - between);
    }
    Ok(())
}
