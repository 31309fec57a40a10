//! Measures a pair of proxies of the service mesh, each beside a client agent: Consul's `connect proxy`, ours, and our
//! agents as proxies. Both of ours are compared with Consul's.

use std::{
    io::{Read as _, Write as _},
    net::{Shutdown, SocketAddr},
    thread,
    time::{Duration, Instant},
};

use serde_json::json;

use super::{cluster, proc::Usage, table::Table};
use crate::{
    Result,
    cluster::Cluster,
    faults::side_by_side,
    mesh::{self, Plan, Proxy, Service},
    subject::Program,
    wait,
};

/// Number of open connections whose memory is measured.
const CONNECTIONS: usize = 1000;
/// Number of callers that open connections at the same time.
const CALLERS: usize = 8;
/// Number of turns that each pair gets for a load.
const ROUNDS: u32 = 5;
/// Number of further sidecars by which an agent's memory for one is measured. Its first one also loads code.
const SIDECARS: usize = 20;

/// The names of a figure for the command and for the agent, and its unit.
type Figure = (&'static str, &'static str, &'static str);

const IDLE: Figure = ("proxy: idle, private", "agent as proxy: idle, private, each sidecar", "MiB");
const OPEN: Figure = ("proxy: each open connection", "agent as proxy: each open connection", "KiB");
const THROUGHPUT: Figure = ("two proxies: echo of one stream", "two agents as proxies: echo of one stream", "MiB/s");
const CALLS: Figure = ("two proxies: new connections", "two agents as proxies: new connections", "1/s");

/// `web` calls `db`.
struct Pair {
    proxy: Proxy,
    services: [Service; 2],
    /// Its clients are the agents of both services.
    cluster: Cluster,
}

/// Measures memory, and then each load for `span`.
///
/// # Errors
///
/// When a cluster does not come up, or a call fails.
pub fn run(table: &mut Table, span: Duration) -> Result<()> {
    mesh::allow_many_connections()?;
    let mut pairs = Vec::new();
    for proxy in [Proxy::Command(Program::Lictor), Proxy::Agent, Proxy::Command(Program::Consul)] {
        let pair = Pair::start(proxy)?;
        pair.put(table, IDLE, pair.idle_memory()?);
        let before = pair.memory()?;
        let open = (0..CONNECTIONS).map(|_| pair.services[0].call("db")).collect::<Result<Vec<_>>>()?;
        pair.put(table, OPEN, (pair.memory()? - before) * 1024.0 / open.len() as f64);
        pairs.push(pair);
    }
    for pair in (0..ROUNDS).flat_map(|_| &pairs) {
        let address = pair.services[0].upstream("db")?;
        pair.put(table, THROUGHPUT, throughput(address, span / ROUNDS)?);
        pair.put(table, CALLS, calls(address, span / ROUNDS)?);
    }
    Ok(())
}

impl Pair {
    fn start(proxy: Proxy) -> Result<Self> {
        let mut settings = json!({"connect": {"enabled": true}});
        let program = match proxy {
            Proxy::Command(program) => program,
            Proxy::Agent => {
                settings["lictor"] = json!({"proxies": true});
                Program::Lictor
            }
        };
        let cluster = cluster(program).settings(settings).clients(2).start()?;
        let web =
            Service::start(&cluster.clients[0], proxy, Plan { name: "web", upstreams: &["db"], ..Plan::default() })?;
        let db = Service::start(&cluster.clients[1], proxy, Plan { name: "db", ..Plan::default() })?;
        web.reaches("db")?;
        Ok(Pair { proxy, services: [web, db], cluster })
    }

    /// The private memory of one proxy in MiB: the mean of both.
    fn memory(&self) -> Result<f64> {
        let mut sum = 0.0;
        for (service, agent) in self.services.iter().zip(&self.cluster.clients) {
            sum += Usage::of(service.command.as_ref().map_or(agent.id(), |command| command.process.id()))?.private;
        }
        Ok(sum / 2.0)
    }

    /// What one more sidecar costs in MiB. In an agent, this includes the registrations.
    fn idle_memory(&self) -> Result<f64> {
        if self.proxy != Proxy::Agent {
            return self.memory();
        }
        let agent = &self.cluster.clients[0];
        let before = Usage::of(agent.id())?.private;
        let start = |number| {
            let plan = Plan { name: &format!("idle-{number}"), upstreams: &["db"], ..Plan::default() };
            Service::start(agent, self.proxy, plan)
        };
        let services = (0..SIDECARS).map(start).collect::<Result<Vec<_>>>()?;
        services.iter().try_for_each(|service| service.reaches("db").map(drop))?;
        Ok((Usage::of(agent.id())?.private - before) / SIDECARS as f64)
    }

    fn put(&self, table: &mut Table, (of_command, of_agent, unit): Figure, value: f64) {
        match self.proxy {
            Proxy::Command(Program::Lictor) => table.put(of_command, unit, Program::Lictor, value),
            Proxy::Agent => table.put(of_agent, unit, Program::Lictor, value),
            Proxy::Command(Program::Consul) => {
                table.put(of_command, unit, Program::Consul, value);
                table.put(of_agent, unit, Program::Consul, value);
            }
        }
    }
}

/// Returns the MiB per second that come back from an echo.
fn throughput(address: SocketAddr, span: Duration) -> Result<f64> {
    let stream = mesh::call(address)?;
    thread::scope(|scope| {
        scope.spawn(|| {
            let chunk = vec![7; 1 << 16];
            while (&stream).write_all(&chunk).is_ok() {}
        });
        let (mut buffer, mut bytes, since) = (vec![0; 1 << 16], 0, Instant::now());
        while since.elapsed() < span
            && let Ok(count @ 1..) = (&stream).read(&mut buffer)
        {
            bytes += count;
        }
        let took = since.elapsed();
        // This also ends the writer.
        let _ = stream.shutdown(Shutdown::Both);
        wait::check(took >= span, || "the connection has ended".to_owned())?;
        Ok(bytes as f64 / f64::from(1 << 20) / took.as_secs_f64())
    })
}

/// Returns the connections per second that are opened, used for one echo, and closed.
fn calls(address: SocketAddr, span: Duration) -> Result<f64> {
    let since = Instant::now();
    let caller = || -> Result<u32> {
        let mut count = 0;
        while since.elapsed() < span {
            mesh::call(address)?;
            count += 1;
        }
        Ok(count)
    };
    let count: u32 = side_by_side(&[(); CALLERS], CALLERS, |()| caller())?.into_iter().sum();
    Ok(f64::from(count) / since.elapsed().as_secs_f64())
}
