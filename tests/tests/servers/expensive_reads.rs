//! A filter that would take hours delays only its caller, on a server and on a client, and ends when that caller has gone.

use std::{
    io::{Read as _, Write as _},
    net::{Shutdown, TcpStream},
    time::{Duration, Instant},
};

use agent_core::rand::Rng;
use agent_tests::{
    Result,
    bench::proc::Usage,
    cli::has,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    dns::{self, RecordType},
    http::list,
    wait,
};
use serde_json::json;

/// `(?:[ab]{1,100}a){60}[cd]` in a URL.
const PATTERN: &str = "%22(%3F:%5Bab%5D%7B1,100%7Da)%7B60%7D%5Bcd%5D%22";
/// Callers of each path. All of them together are more than an agent has threads for requests.
const CALLERS: usize = 12;
/// Less than the time limit of a filter, which would end them too.
const END_TIMEOUT: Duration = Duration::from_secs(30);

fn ask(agent: &Agent, path: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(agent.http.address())?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
    Ok(stream)
}

/// Waits until each agent has used processor time as `is_wanted` for half a second.
fn until_cpu(what: &str, agents: &[&Agent], is_wanted: fn(f64) -> bool) -> Result<()> {
    agents.iter().try_for_each(|agent| {
        let (mut since, mut before) = (Instant::now(), Usage::of(agent.id())?.cpu);
        wait::until(what, END_TIMEOUT, || {
            wait::check(since.elapsed() > Duration::from_millis(500), || format!("{} is measured", agent.name))?;
            let now = Usage::of(agent.id())?.cpu;
            let used = now - std::mem::replace(&mut before, now);
            since = Instant::now();
            wait::check(is_wanted(used), || format!("{} has used {used} s", agent.name))
        })
    })
}

#[test]
fn an_endless_filter_delays_nobody_else_and_ends_with_its_caller() -> Result<()> {
    let mut rng = Rng::from_seed(&[1; 32]);
    let text: String = (0..200_000).map(|_| ['a', 'b'][rng.below(2)]).collect();
    let cluster = Cluster::plain().clients(1).start()?;
    let (server, client) = (&cluster.servers[0], &cluster.clients[0]);
    let check = json!({"Name": "long", "TTL": "1h", "Notes": &text[..60_000]});
    client.http.put("/v1/agent/check/register", &check.to_string())?;
    let service = json!({"Service": "web", "Address": &text[..1000]});
    let node = json!({"Node": "n", "Address": "10.0.0.1", "Service": service, "Check": {"Name": "c", "Notes": text}});
    cluster.put("/v1/catalog/register", &node)?;
    let regexp = "(?:[ab]{1,100}a){60}[cd]";
    let template = json!({"Template": {"Type": "name_prefix_match", "Regexp": regexp}, "Service": {"Service": "web"}});
    server.http.post("/v1/query", &template.to_string())?;

    let mut callers = Vec::new();
    for (agent, path) in [
        (server, format!("/v1/health/node/n?filter=Notes+matches+{PATTERN}")),
        (server, format!("/v1/query/{}/execute", &text[..60_000])),
        (client, format!("/v1/health/state/any?filter=Notes+matches+{PATTERN}")),
        (client, format!("/v1/agent/checks?filter=Notes+matches+{PATTERN}")),
        // This one is not endless, but it waits for the others.
        (server, format!("/v1/catalog/services?filter=ServiceAddress+matches+{PATTERN}")),
    ] {
        for _ in 0..CALLERS {
            callers.push(ask(agent, &path)?);
            // An unoptimized server needs tens of milliseconds to parse a long URL. If all arrive at once on a busy
            // machine, it misses gossip's probes.
            if path.len() > 10_000 {
                agent.http.get("/v1/status/leader")?;
            }
        }
    }
    let agents = [server, client];
    until_cpu("the filters to run", &agents, |seconds| seconds > 0.05)?;
    for agent in agents {
        wait::until("answers to others", SETTLE_TIMEOUT / 2, || {
            agent.http.put("/v1/kv/a", "b")?;
            let found = dns::ask(agent.dns(), "consul.service.consul", RecordType::A)?;
            wait::check(found.records.len() == 1, || format!("{found:?}"))?;
            let nodes = agent.http.get("/v1/catalog/nodes?filter=Node+matches+%22%5En%24%22")?;
            let members = agent.http.get("/v1/agent/members?filter=Name+matches+%22-2%24%22")?;
            wait::check([list(&nodes).len(), list(&members).len()] == [1, 1], || format!("{nodes} {members}"))
        })?;
    }
    for mut caller in &callers {
        caller.set_nonblocking(true)?;
        wait::check(caller.read(&mut [0]).is_err(), || "an expensive read has ended by itself".to_owned())?;
    }
    drop(callers);
    until_cpu("the filters to end", &agents, |seconds| seconds < 0.025)?;

    // This one is expensive too, so it would wait for any that is left.
    let finite = "/v1/health/node/n?filter=Notes+matches+%22(a%7Cb)%7B12%7Dc%7C%5Bab%5D%24%22";
    assert_eq!(list(&client.http.get(finite)?).len(), 1);
    // A client may close its sending side after its request.
    let (mut caller, mut answer) = (ask(client, "/v1/catalog/nodes?filter=Node%3D%3Dn")?, String::new());
    caller.shutdown(Shutdown::Write)?;
    caller.read_to_string(&mut answer)?;
    has(&answer, "10.0.0.1")
}
