//! Two datacenters, each with servers of one kind, form a federation. All servers know each other, and each side
//! answers for the other.

use serde_json::json;

use super::{
    keys::keyring,
    steps::{NEW_KEY, answers, has_status, other_than, printed, wait_for_answer, wait_for_record, wait_for_rows},
};
use crate::{
    Result,
    cli::has,
    cluster::{Agent, Cluster, KEY, LEAVE_TIMEOUT, Role, SETTLE_TIMEOUT, Status},
    dns::{self, Record},
    http::{list, text},
    ports::Network,
    subject::Program,
    wait,
};

/// A datacenter: its servers, and a client of the other kind.
struct Site {
    datacenter: &'static str,
    cluster: Cluster,
}

/// Starts servers of one kind, and a client of the other kind. The first server joins the WAN pool at the address
/// `wan`, if there is one.
fn site(datacenter: &'static str, kind: Program, count: u8, wan: Option<String>) -> Result<Site> {
    let settings = json!({
        "datacenter": datacenter,
        "retry_interval_wan": "1s",
        "leave_on_terminate": true,
        // Use the times of a LAN. The WAN profile allows for links around the world, and waits long for other
        // members to confirm a suspicion.
        "gossip_wan": {
            "probe_interval": "1s", "probe_timeout": "500ms", "gossip_interval": "200ms", "suspicion_mult": 2,
        },
    });
    let cluster = Cluster::plain()
        .program(kind)
        .servers(count)
        .client(other_than(kind))
        .encrypted()
        .settings(settings)
        // Only the first server knows the address. The others must learn about the other site from it.
        .settings_of(|_, host| json!({"retry_join_wan": Vec::from_iter(wan.as_ref().filter(|_| host == 1))}))
        .start()?;
    Ok(Site { datacenter, cluster })
}

impl Site {
    fn client(&self) -> &Agent {
        &self.cluster.clients[0]
    }

    /// Its servers as members of the WAN pool with this status.
    fn members(&self, status: Status) -> Vec<(String, Status)> {
        self.cluster.servers.iter().map(|server| (format!("{}.{}", server.name, self.datacenter), status)).collect()
    }

    /// The WAN address of its first server.
    fn wan_address(&self) -> String {
        format!("{}:{}", self.cluster.server().address(), self.cluster.network.ports.serf_wan)
    }
}

/// Waits until all servers of both sites see each other alive in the WAN pool.
fn wait_for_one_pool(one: &Site, two: &Site) -> Result<()> {
    let all = [one.members(Status::Alive), two.members(Status::Alive)].concat();
    for server in one.cluster.servers.iter().chain(&two.cluster.servers) {
        wait::until("all servers in the WAN pool", SETTLE_TIMEOUT, || sees_wan(server, &all))?;
    }
    Ok(())
}

/// Checks that `agent` sees exactly `wanted` in the WAN pool.
fn sees_wan(agent: &Agent, wanted: &[(String, Status)]) -> Result<()> {
    let members = agent.http.get("/v1/agent/members?wan=1")?;
    let mut found: Vec<(&str, Option<u64>)> =
        list(&members).iter().map(|member| (text(member, "Name"), member["Status"].as_u64())).collect();
    found.sort_unstable();
    let mut wanted: Vec<_> = wanted.iter().map(|(name, status)| (name.as_str(), Some(*status as u64))).collect();
    wanted.sort_unstable();
    wait::check(found == wanted, || format!("{} sees {found:?} and not {wanted:?}", agent.name))
}

/// An agent that finds no other one stops after the configured number of rounds, in either pool.
///
/// # Errors
///
/// When it continues, or ends for another reason.
pub fn gives_up(kind: Program) -> Result<()> {
    let network = Network::free()?;
    // Nobody listens there.
    let nobody = network.address(2).to_string();
    let lan = json!({ "retry_join": [nobody], "retry_max": 1, "retry_interval": "1s" });
    let wan = json!({
        "retry_join": [], "retry_join_wan": [nobody], "retry_max_wan": 1, "retry_interval_wan": "1s",
    });
    for (role, settings, text) in [
        (Role::Client(1), lan, "max join LAN retry exhausted, exiting"),
        (Role::Server(1), wan, "max join WAN retry exhausted, exiting"),
    ] {
        let mut agent = Agent::start(network, 1, kind, role, &settings)?;
        let status = agent.ended()?;
        wait::check(status.code() == Some(1) && agent.log().contains(text), || format!("{status}: {}", agent.log()))?;
    }
    Ok(())
}

/// Federates two sites, each with its kind and number of servers. The second one finds the first by its settings. If
/// both have one server, the first one is told on the command line where the second is.
pub fn federates(first: (Program, u8), second: (Program, u8)) -> Result<()> {
    let one = site("dc1", first.0, first.1, None)?;
    let told = first.1 == 1 && second.1 == 1;
    let mut two = site("dc2", second.0, second.1, (!told).then(|| one.wan_address()))?;
    if told {
        let said = printed(first.0, one.cluster.server(), &["join", "-wan", &two.wan_address()])?;
        wait::check(said == "Successfully joined cluster by contacting 1 nodes.\n", || said.clone())?;
    }
    everybody_is_known(&one, &two)?;
    for (asker, owner) in [(&one, &two), (&two, &one)] {
        keys(asker, owner)?;
        services(asker, owner)?;
        fails_over(asker, owner)?;
        events(asker, owner)?;
        snapshots(asker, owner)?;
    }
    rotates(&one, &two, KEY, NEW_KEY)?;
    rotates(&two, &one, NEW_KEY, KEY)?;
    if two.cluster.servers.len() > 1 {
        leaves(&one, &mut two)?;
    }
    dies_and_returns(&one, &mut two)
}

/// All servers see each other, and list both datacenters, their own first.
fn everybody_is_known(one: &Site, two: &Site) -> Result<()> {
    wait_for_one_pool(one, two)?;
    let all = [one.members(Status::Alive), two.members(Status::Alive)].concat();
    let rtt = format!("rtt -wan {} {}", all[0].0, all[all.len() - 1].0);
    for (ours, theirs) in [(one, two), (two, one)] {
        let both = json!([ours.datacenter, theirs.datacenter]);
        for agent in ours.cluster.agents() {
            wait_for_answer(agent, "/v1/catalog/datacenters", |names| *names == both)?;
            wait_for_answer(agent, "/v1/coordinate/datacenters", |places| {
                [ours, theirs].iter().all(|site| {
                    let row = list(places).iter().find(|row| text(row, "Datacenter") == site.datacenter);
                    row.is_some_and(|row| list(&row["Coordinates"]).len() == site.cluster.servers.len())
                })
            })?;
        }
        // A client is no member of the WAN pool.
        wait::until("a client's answer", SETTLE_TIMEOUT, || sees_wan(ours.client(), &[]))?;
        has(&printed(Program::Consul, ours.cluster.server(), &rtt)?, "using WAN coordinates")?;
        printed(Program::Lictor, ours.cluster.server(), &rtt)?;
    }
    Ok(())
}

/// Every agent of `asker` writes to `owner` and reads it back, over HTTP and by both command lines.
fn keys(asker: &Site, owner: &Site) -> Result<()> {
    let there = owner.datacenter;
    for (n, agent) in asker.cluster.agents().enumerate() {
        let key = format!("from-{}-{n}", asker.datacenter);
        agent.http.put(&format!("/v1/kv/{key}?dc={there}"), "hello")?;
        for answerer in [agent, owner.cluster.server(), owner.client()] {
            let value = answerer.http.ask(&format!("/v1/kv/{key}?raw&consistent&dc={there}"))?;
            wait::check(value.body == "hello", || format!("{} has {value:?}", answerer.name))?;
        }
        has_status(agent.http.ask(&format!("/v1/kv/{key}?raw"))?, 404)?;
        for kind in [Program::Consul, Program::Lictor] {
            let value = printed(kind, agent, &format!("kv get -datacenter={there} {key}"))?;
            wait::check(value == "hello\n", || format!("{kind:?} kv get says {value:?}"))?;
        }
        let unknown = agent.http.ask(&format!("/v1/kv/{key}?dc=nowhere"))?;
        let refused = unknown.status == 500 && unknown.body.contains("No path to datacenter");
        wait::check(refused, || format!("{} answers {unknown:?}", agent.name))?;
    }
    Ok(())
}

/// A service of `owner`'s client is found from every agent of `asker`.
fn services(asker: &Site, owner: &Site) -> Result<()> {
    let (there, node) = (owner.datacenter, &owner.client().name);
    let name = format!("only-{there}");
    let service = json!({ "Name": name, "Port": 8080, "Tags": ["v1"] });
    owner.client().http.put("/v1/agent/service/register", &service.to_string())?;
    let target = format!("{node}.node.{there}.consul");
    for agent in asker.cluster.agents() {
        wait_for_answer(agent, &format!("/v1/health/service/{name}?passing&dc={there}"), |rows| {
            list(rows).iter().any(|row| text(&row["Node"], "Node") == node)
        })?;
        answers(agent, &format!("/v1/catalog/nodes?dc={there}"), |rows| {
            list(rows).iter().any(|row| text(row, "Node") == node && text(row, "Datacenter") == there)
        })?;
        for question in [format!("{name}.service.{there}.consul"), format!("_{name}._v1.service.{there}.consul")] {
            wait_for_record(agent, &question, &Record::Srv(8080, target.clone()))?;
        }
        wait_for_record(agent, &target, &Record::A(owner.client().ipv4()))?;
        for question in [format!("{name}.service.consul"), format!("{name}.service.nowhere.consul")] {
            let answer = dns::ask(agent.dns(), &question, dns::RecordType::Srv)?;
            wait::check(answer.code == NXDOMAIN, || format!("{} answers {question} with {answer:?}", agent.name))?;
        }
    }
    Ok(())
}

/// The response code for "no such name".
const NXDOMAIN: u8 = 3;

/// A prepared query of `asker` for a service that only `owner` has is answered from there, over HTTP and DNS.
fn fails_over(asker: &Site, owner: &Site) -> Result<()> {
    for (name, failover) in [
        ("nearest", json!({ "NearestN": 1 })),
        ("named", json!({ "Datacenters": ["nowhere", owner.datacenter] })),
        ("nowhere", json!({ "Datacenters": ["nowhere"] })),
    ] {
        let service = json!({ "Service": format!("only-{}", owner.datacenter), "Failover": failover });
        asker.cluster.server().http.post("/v1/query", &json!({ "Name": name, "Service": service }).to_string())?;
    }
    let target = format!("{}.node.{}.consul", owner.client().name, owner.datacenter);
    for agent in asker.cluster.agents() {
        for name in ["nearest", "named"] {
            answers(agent, &format!("/v1/query/{name}/execute"), |found| {
                text(found, "Datacenter") == owner.datacenter
                    && found["Failovers"] == 1
                    && list(&found["Nodes"]).iter().any(|row| text(&row["Node"], "Node") == owner.client().name)
            })?;
            wait_for_record(agent, &format!("{name}.query.consul"), &Record::Srv(8080, target.clone()))?;
        }
        answers(agent, "/v1/query/nowhere/execute", |found| {
            text(found, "Datacenter") == asker.datacenter && list(&found["Nodes"]).is_empty()
        })?;
    }
    Ok(())
}

/// An event fired in `owner` from `asker` reaches the agents there, and with filters only the one that has the service.
fn events(asker: &Site, owner: &Site) -> Result<()> {
    let (name, there) = (format!("from-{}", asker.datacenter), owner.datacenter);
    let filtered = format!("{name}-filtered");
    let filters = format!("service=only-{there}&tag=v.");
    asker.client().http.put(&format!("/v1/event/fire/{filtered}?dc={there}&{filters}"), "")?;
    wait_for_rows(owner.client(), &format!("/v1/event/list?name={filtered}"), 1)?;
    asker.client().http.put(&format!("/v1/event/fire/{name}?dc={there}"), "")?;
    for agent in owner.cluster.agents() {
        wait_for_rows(agent, &format!("/v1/event/list?name={name}"), 1)?;
    }
    for server in &owner.cluster.servers {
        answers(server, &format!("/v1/event/list?name={filtered}"), |events| list(events).is_empty())?;
    }
    Ok(())
}

/// `asker` saves and restores what `owner` holds.
fn snapshots(asker: &Site, owner: &Site) -> Result<()> {
    let there = owner.datacenter;
    let archive = asker.client().http.get_bytes(&format!("/v1/snapshot?dc={there}"))?;
    owner.cluster.server().http.put("/v1/kv/after-the-snapshot", "gone")?;
    asker.client().http.put_bytes(&format!("/v1/snapshot?dc={there}"), &archive)?;
    wait_for_absence(owner.cluster.server(), "/v1/kv/after-the-snapshot")
}

/// Waits until `agent` answers that there is no such key.
fn wait_for_absence(agent: &Agent, path: &str) -> Result<()> {
    wait::until(&format!("{path} at {}", agent.name), SETTLE_TIMEOUT, || has_status(agent.http.ask(path)?, 404))
}

/// The command `keyring`, run against one server, rotates the gossip key of all pools in both datacenters.
fn rotates(here: &Site, there: &Site, old: &str, new: &str) -> Result<()> {
    let server = here.cluster.server();
    let tell = |flag: &str| keyring(Program::Lictor, server, &[flag]);
    let pools = |keys: &[&str]| {
        let lines = |pool: &str, members: usize| {
            let mut keys = keys.to_vec();
            keys.sort_unstable();
            let lines: String = keys.iter().map(|key| format!("  {key} [{members}/{members}]\n")).collect();
            format!("\n{pool}:\n{lines}")
        };
        [
            lines("WAN", here.cluster.servers.len() + there.cluster.servers.len()),
            lines(&format!("{} (LAN)", here.datacenter), here.cluster.agents().count()),
            lines(&format!("{} (LAN)", there.datacenter), there.cluster.agents().count()),
        ]
        .concat()
    };
    let lists = |keys: &[&str]| {
        let list = tell("-list")?;
        let wanted = format!("==> Gathering installed encryption keys...\n{}", pools(keys));
        wait::check(list.trim_end() == wanted.trim_end(), || format!("{list}\nand not\n{wanted}"))
    };
    wait::until("the old key everywhere", SETTLE_TIMEOUT, || lists(&[old]))?;
    tell(&format!("-install={new}"))?;
    lists(&[old, new])?;
    tell(&format!("-use={new}"))?;
    tell(&format!("-remove={old}"))?;
    lists(&[new])?;
    let local = keyring(Program::Lictor, server, &["-list", "-local-only"])?;
    wait::check(!local.contains("WAN") && local.matches("(LAN)").count() == 1, || local.clone())?;
    for site in [here, there] {
        for server in &site.cluster.servers {
            wait::until("the key on disk", SETTLE_TIMEOUT, || {
                let kept = std::fs::read_to_string(server.data("serf/remote.keyring"))?;
                wait::check(kept.contains(new) && !kept.contains(old), || format!("{} keeps {kept}", server.name))
            })?;
        }
    }
    Ok(())
}

/// A server that leaves has left both pools, and the others continue to answer for their datacenter.
fn leaves(one: &Site, two: &mut Site) -> Result<()> {
    let mut gone = two.cluster.servers.pop().ok_or("no server")?;
    gone.terminate()?;
    let left = vec![(format!("{}.{}", gone.name, two.datacenter), Status::Left)];
    let wanted = [one.members(Status::Alive), two.members(Status::Alive), left].concat();
    for server in one.cluster.servers.iter().chain(&two.cluster.servers) {
        wait::until("the leave in the WAN pool", LEAVE_TIMEOUT, || sees_wan(server, &wanted))?;
    }
    for server in &two.cluster.servers {
        server.node(&gone.name).within(LEAVE_TIMEOUT).wait_for_status(Status::Left)?;
    }
    for server in &one.cluster.servers {
        wait_for_absence(server, &format!("/v1/kv/none?dc={}", two.datacenter))?;
    }
    gone.restart()?;
    gone.ready()?;
    two.cluster.servers.push(gone);
    wait_for_one_pool(one, two)
}

/// All servers of a datacenter die. The other datacenter reports that, and finds them again when they are back.
fn dies_and_returns(one: &Site, two: &mut Site) -> Result<()> {
    const SERVFAIL: u8 = 2;
    two.cluster.servers.iter_mut().try_for_each(Agent::kill)?;
    let question = format!("consul.service.{}.consul", two.datacenter);
    let path = format!("/v1/kv/none?dc={}", two.datacenter);
    let refuses = |agent: &Agent| -> Result<()> {
        let answer = agent.http.ask(&path)?;
        // Real servers always return the first text. Ours do so only until gossip has noticed the failure, and then
        // return the second one. A request on a connection that has just broken returns another error, once.
        let texts = ["rpc error getting client", "Remote DC has no server currently reachable"];
        let refused = answer.status == 500 && texts.iter().any(|text| answer.body.contains(text));
        wait::check(refused, || format!("{} answers {answer:?}", agent.name))?;
        let answer = dns::ask(agent.dns(), &question, dns::RecordType::Srv)?;
        wait::check(answer.code == SERVFAIL, || format!("{} answers {answer:?}", agent.name))
    };
    for agent in one.cluster.agents() {
        wait::until("the refusal", SETTLE_TIMEOUT, || refuses(agent))?;
    }
    let wanted = [one.members(Status::Alive), two.members(Status::Failed)].concat();
    for server in &one.cluster.servers {
        wait::until("the failure in the WAN pool", SETTLE_TIMEOUT, || sees_wan(server, &wanted))?;
        refuses(server)?;
        answers(server, "/v1/catalog/datacenters", |names| list(names).len() == 2)?;
    }
    two.cluster.servers.iter_mut().try_for_each(Agent::restart)?;
    two.cluster.ready()?;
    wait_for_one_pool(one, two)?;
    one.cluster.agents().try_for_each(|agent| wait_for_absence(agent, &path))
}
