//! Patroni manages a PostgreSQL cluster with our agent's keys, sessions and services. When the machine of the primary
//! fails, a replica takes over, and the catalog shows it as the new primary.
//!
//! Needs root, and Debian's `patroni`, `python3-consul` and `postgresql`. `cargo xtask test --long` installs them.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use agent_tests::{
    Result,
    cli::output,
    cluster::Cluster,
    http::{Client, list, text},
    ports::Network,
    process::Process,
    wait,
};
use serde_json::json;

/// The first start of three databases takes some 20 s.
const START: Duration = Duration::from_secs(180);
/// Longest time from the failure of the primary to the first write on the next one.
const FAIL_OVER: Duration = Duration::from_secs(30);
/// Seconds until the lock of a failed primary expires. This is the smallest value that Patroni accepts.
const TTL: u64 = 20;
const PASSWORD: &str = "only-for-this-test";

/// A machine with PostgreSQL and Patroni. Its processes end with `machine`, as in a power cut.
struct Node {
    machine: Process,
    database: SocketAddr,
}

/// The folder with the programs of the newest installed PostgreSQL.
fn programs() -> Result<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").map_err(|error| format!("no postgresql: {error}"))?;
    let mut folders: Vec<PathBuf> = versions.filter_map(|version| Some(version.ok()?.path().join("bin"))).collect();
    folders.retain(|folder| folder.join("postgres").exists());
    folders.sort();
    folders.pop().ok_or_else(|| "no postgresql".into())
}

impl Node {
    fn start(number: u8, network: &Network, consul: SocketAddr, folder: &Path) -> Result<Self> {
        let name = format!("pg{number}");
        let database = SocketAddr::new(network.address(number), network.ports.http);
        let api = SocketAddr::new(network.address(number), network.ports.server);
        let settings = json!({
            "scope": "orders",
            "name": name,
            "consul": { "host": consul, "register_service": true, "service_check_interval": "1s" },
            "restapi": { "listen": api, "connect_address": api },
            // With a watchdog, a failed primary would restart the machine on which this test runs.
            "watchdog": { "mode": "off" },
            "bootstrap": { "dcs": { "ttl": TTL, "loop_wait": 5, "retry_timeout": 5 } },
            "postgresql": {
                "listen": database,
                "connect_address": database,
                "bin_dir": programs()?,
                "data_dir": folder.join(&name),
                "pgpass": folder.join(format!("{name}.pass")),
                "parameters": { "unix_socket_directories": folder },
                "pg_hba": ["host all all 127.0.0.0/8 md5", "host replication all 127.0.0.0/8 md5"],
                "authentication": {
                    "superuser": { "username": "postgres", "password": PASSWORD },
                    "replication": { "username": "replicator", "password": PASSWORD },
                },
            },
        });
        let file = folder.join(format!("{name}.yml"));
        // Every JSON document is also valid YAML.
        fs::write(&file, settings.to_string())?;
        let mut machine = Command::new("unshare");
        machine.args(["--pid", "--fork", "--kill-child", "--mount-proc"]);
        // The shell stays the first process of the machine. A process that changes its user would no longer end with
        // its parent.
        let script = "setpriv --reuid postgres --regid postgres --clear-groups patroni \"$0\"; exit $?";
        machine.args(["sh", "-c", script]).arg(file).current_dir(folder);
        let machine = Process::start(&name, machine, &folder.join(format!("{name}.log")))?;
        Ok(Node { machine, database })
    }

    fn sql(&self, command: &str) -> Result<String> {
        let mut psql = Command::new("psql");
        psql.args(["--no-psqlrc", "--tuples-only", "--no-align", "--username=postgres", "--dbname=postgres"]);
        psql.arg(format!("--host={}", self.database.ip())).arg(format!("--port={}", self.database.port()));
        psql.args(["--command", command]).env("PGPASSWORD", PASSWORD).env("PGCONNECT_TIMEOUT", "3");
        Ok(output(&mut psql)?.trim().to_owned())
    }
}

/// The node that the catalog calls primary.
fn primary(consul: &Client, nodes: &[Node]) -> Result<usize> {
    let found = consul.get("/v1/health/service/orders?passing&tag=master")?;
    let address = |row: &serde_json::Value| text(&row["Service"], "Address").to_owned();
    let addresses: Vec<String> = list(&found).iter().map(address).collect();
    let place = nodes.iter().position(|node| addresses == [node.database.ip().to_string()]);
    place.ok_or_else(|| format!("primaries at {addresses:?}").into())
}

#[test]
fn a_replica_takes_over_from_a_failed_primary() -> Result<()> {
    let agent = Cluster::plain().start_server()?;
    let consul = &agent.http;
    let folder = tempfile::tempdir()?;
    // PostgreSQL refuses to run as root.
    output(Command::new("chown").arg("postgres:").arg(folder.path()))?;
    let network = Network::free()?;
    let start = |number| Node::start(number, &network, consul.address(), folder.path());
    let mut nodes = (1..=3).map(start).collect::<Result<Vec<_>>>()?;

    let first = wait::until("a primary with two replicas", START, || {
        nodes.iter_mut().try_for_each(|node| node.machine.check_running())?;
        let first = primary(consul, &nodes)?;
        let streams = nodes[first].sql("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'")?;
        wait::check(streams == "2", || format!("{streams} replicas")).map(|()| first)
    })?;
    nodes[first].sql("CREATE TABLE orders AS SELECT 1 AS id")?;
    let has = |node: &Node, ids: &str| {
        let found = node.sql("SELECT string_agg(id::text, ' ' ORDER BY id) FROM orders")?;
        wait::check(found == ids, || format!("orders {found}"))
    };
    for node in &nodes {
        wait::until("the first order", START, || has(node, "1"))?;
    }

    let mut failed = nodes.remove(first);
    failed.machine.kill()?;
    let start = Instant::now();
    let next = wait::until("the next primary", FAIL_OVER, || {
        let next = primary(consul, &nodes)?;
        nodes[next].sql("INSERT INTO orders VALUES (2)").map(|_| next)
    })?;
    println!("The next primary took its first order after {:.1} s.", start.elapsed().as_secs_f32());
    has(&nodes[next], "1 2")?;
    // The other replica replicates from the new primary.
    wait::until("the second order", START, || has(&nodes[1 - next], "1 2"))
}
