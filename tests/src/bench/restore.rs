//! Measures how long it takes to restore a snapshot: one with large values, and two with catalogs of different sizes.

use std::time::{Duration, Instant};

use agent_core::rand::Rng;

use super::{
    SIDES,
    catalog::{register, registrations},
    cluster, load,
    table::Table,
};
use crate::{Result, cluster::Agent, http::Client, subject::Program};

/// Size of the largest value that servers take by default, in bytes.
const VALUE: usize = 512 << 10;
/// Longest wait for a snapshot or a restore.
const LIMIT: Duration = Duration::from_secs(300);

/// Saves and restores a key with a large value for each twenty of `nodes`, and catalogs with a tenth of `nodes` and with
/// all of them.
///
/// # Errors
///
/// When a server does not come up or refuses a request.
pub fn run(table: &mut Table, nodes: usize) -> Result<()> {
    let bodies = registrations(nodes);
    for side in SIDES {
        let keys = cluster(side).start_server()?;
        load::each(nodes / 20, keys.http.address(), |connection, number| {
            // Such values cannot be compressed, like certificates in DER or archives.
            let mut seed = [1; 32];
            seed[..size_of::<usize>()].copy_from_slice(&number.to_le_bytes());
            let mut rng = Rng::from_seed(&seed);
            let value: Vec<u8> = (0..VALUE / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
            connection.request("PUT", &format!("/v1/kv/large/{number}"), value)
        })?;
        restore(table, ["large values: snapshot", "large values: restore"], side, &keys)?;
        drop(keys);

        let catalog = cluster(side).start_server()?;
        register(&catalog, &bodies[..nodes / 10])?;
        restore(table, ["a tenth of the catalog: snapshot", "a tenth of the catalog: restore"], side, &catalog)?;
        register(&catalog, &bodies[nodes / 10..])?;
        restore(table, ["the whole catalog: snapshot", "the whole catalog: restore"], side, &catalog)?;
    }
    Ok(())
}

/// Saves a snapshot and restores it. `names` are those of both figures.
fn restore(table: &mut Table, names: [&'static str; 2], side: Program, server: &Agent) -> Result<()> {
    let client = Client::with_limit(server.http.address(), LIMIT);
    let asked = Instant::now();
    let archive = client.get_bytes("/v1/snapshot")?;
    table.put(names[0], "s", side, asked.elapsed().as_secs_f64());
    let asked = Instant::now();
    client.put_bytes("/v1/snapshot", &archive)?;
    table.put(names[1], "s", side, asked.elapsed().as_secs_f64());
    Ok(())
}
