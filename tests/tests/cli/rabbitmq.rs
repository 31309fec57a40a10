//! Nodes of RabbitMQ find each other in the catalog, and form a cluster. Each runs on a machine of its own, beside an
//! agent, as its documentation shows.
//!
//! Needs root and Debian's packages, which `tests/clients.sh` unpacks without installing them.

use std::{
    fs::{self, Permissions},
    net::Ipv4Addr,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::Command,
    time::Duration,
};

use agent_tests::{
    Result, clients,
    hosts::{Host, Switch},
    http::{list, text},
    process::Process,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// The folder with RabbitMQ's own commands.
const SCRIPTS: &str = "lib/rabbitmq/bin";
/// A node starts within 10 s. The limit is higher, because the machine may also be compiling.
const START: Duration = Duration::from_secs(120);
/// Seconds after which a node is critical that no longer reports to its agent. This is the smallest value, because a
/// session has the same TTL.
const TTL: u8 = 10;
/// Time for the TTL and for the catalog to follow.
const FAILURE: Duration = Duration::from_secs(60);

/// A machine with an agent and a node of RabbitMQ.
struct Node {
    host: Host,
    _agent: Process,
    rabbit: Process,
}

impl Node {
    fn start(switch: &Switch, number: u8, programs: &Path) -> Result<Self> {
        let host = switch.host(Ipv4Addr::new(10, 0, 0, number))?;
        let address = host.address;
        let mut agent = host.agent(&Program::Lictor.program()?, &format!("n{number}"), &json!({}))?;
        agent.args(["-retry-join=10.0.0.1", "-retry-interval=1s"]);
        if number == 1 {
            agent.args(["-server", "-bootstrap-expect=1"]);
        }
        let agent = Process::start(&format!("agent {number}"), agent, &host.opt.join("agent.log"))?;
        host.leader(START)?;

        let settings = format!(
            "listeners.tcp.1 = {address}:5672\n\
             cluster_formation.peer_discovery_backend = consul\n\
             cluster_formation.consul.host = {address}\n\
             cluster_formation.consul.svc_addr_auto = false\n\
             cluster_formation.consul.svc_addr = {address}\n\
             cluster_formation.consul.use_longname = true\n\
             cluster_formation.consul.svc_ttl = {TTL}\n"
        );
        fs::write(host.opt.join("rabbitmq.conf"), settings)?;
        fs::write(host.opt.join("plugins"), "[rabbitmq_peer_discovery_consul].\n")?;
        // The nodes of a cluster share this secret.
        let cookie = host.opt.join(".erlang.cookie");
        fs::write(&cookie, "only-for-this-test")?;
        fs::set_permissions(cookie, Permissions::from_mode(0o400))?;
        // Erlang's name server has to run first, and would outlive the node. In a PID namespace, both end together.
        let mut rabbit = host.command("unshare");
        rabbit.args(["--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", "epmd -daemon && exec \"$0\""]);
        rabbit.arg(programs.join(SCRIPTS).join("rabbitmq-server"));
        environment(&mut rabbit, &host, programs);
        let rabbit = Process::start(&format!("RabbitMQ {number}"), rabbit, &host.opt.join("rabbit.log"))?;
        Ok(Node { host, _agent: agent, rabbit })
    }

    /// The nodes of its cluster, as RabbitMQ's own command shows them.
    fn cluster(&self, programs: &Path) -> Result<Vec<String>> {
        let mut command = self.host.command(programs.join(SCRIPTS).join("rabbitmqctl"));
        environment(&mut command, &self.host, programs);
        let output = command.args(["--longnames", "cluster_status", "--formatter=json"]).output()?;
        let status: Value = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
        let mut nodes: Vec<String> =
            list(&status["running_nodes"]).iter().filter_map(Value::as_str).map(str::to_owned).collect();
        nodes.sort();
        Ok(nodes)
    }
}

/// Everything that RabbitMQ reads or writes is in the host's `/opt`.
fn environment(command: &mut Command, host: &Host, programs: &Path) {
    let path = std::env::var("PATH").unwrap_or_default();
    command.env("PATH", format!("{}:{path}", programs.join("lib/erlang/bin").display())).env("HOME", "/opt");
    command.env("ERL_CRASH_DUMP", "/opt/crash");
    command.env("RABBITMQ_NODENAME", format!("rabbit@{}", host.address)).env("RABBITMQ_USE_LONGNAME", "true");
    for (name, path) in [
        ("CONFIG_FILE", "/opt/rabbitmq.conf"),
        ("CONF_ENV_FILE", "/dev/null"),
        ("ENABLED_PLUGINS_FILE", "/opt/plugins"),
        ("LOG_BASE", "/opt/log"),
        ("MNESIA_BASE", "/opt/mnesia"),
    ] {
        command.env(format!("RABBITMQ_{name}"), path);
    }
}

/// The health of each node's service, by address.
fn health(node: &Node) -> Result<Vec<(String, bool)>> {
    node.host.until("the catalog", START, |http| {
        let found = http.get("/v1/health/service/rabbitmq")?;
        let is_healthy = |row: &Value| list(&row["Checks"]).iter().all(|check| text(check, "Status") == "passing");
        let mut nodes: Vec<_> =
            list(&found).iter().map(|row| (text(&row["Service"], "Address").to_owned(), is_healthy(row))).collect();
        nodes.sort();
        Ok(nodes)
    })
}

#[test]
fn nodes_find_each_other_in_the_catalog() -> Result<()> {
    let programs = clients::get("rabbitmq")?;
    let switch = Switch::new()?;
    // They start at the same time. A lock in Consul lets one of them create the cluster.
    let mut nodes = [Node::start(&switch, 1, &programs)?, Node::start(&switch, 2, &programs)?];
    let state = |node: &Node, wanted: [bool; 2], limit| {
        let wanted = ["10.0.0.1", "10.0.0.2"].map(str::to_owned).into_iter().zip(wanted).collect::<Vec<_>>();
        wait::until("the state of both nodes", limit, || {
            let found = health(node)?;
            wait::check(found == wanted, || format!("{found:?}"))
        })
    };
    state(&nodes[0], [true, true], START)?;
    wait::until("one cluster", START, || {
        let found = nodes[0].cluster(&programs)?;
        wait::check(found == ["rabbit@10.0.0.1", "rabbit@10.0.0.2"], || format!("{found:?}"))
    })?;
    nodes[1].rabbit.kill()?;
    state(&nodes[0], [true, false], FAILURE)
}
