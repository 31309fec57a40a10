//! Which nodes a real server announces by multicast DNS. The boards are entries in its catalog, and the laptop sends one-shot
//! queries, as Android does. `setup_lan` has a board and Avahi.

use std::{
    net::{Ipv4Addr, UdpSocket},
    time::Duration,
};

use agent_tests::{
    Result,
    hosts::{Host, Switch},
    http::Client,
    process::Process,
    subject::Program,
    wait,
};
use hickory_proto::{
    op::{Message, Query},
    rr::RecordType,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than the first check of a name.
const SILENCE: Duration = Duration::from_secs(2);
const GROUP: (Ipv4Addr, u16) = (Ipv4Addr::new(224, 0, 0, 251), 5353);
const MANAGEMENT: &str = "5f0d3a52-7c1e-4b8a-9d26-0a1b2c3d4e5f";

/// A server at the site `home`, whose DNS uses the anonymous token.
struct Network {
    // Dropped before the hosts.
    _agent: Process,
    server: Host,
    laptop: Host,
    _switch: Switch,
}

impl Network {
    fn start() -> Result<Self> {
        let switch = Switch::new()?;
        let (server, laptop) = (switch.host([10, 9, 0, 1].into())?, switch.host([10, 9, 0, 2].into())?);
        let settings = json!({
            "server": true, "bootstrap": true, "node_meta": {"site": "home"}, "lictor": {"announce_boards": true},
            "acl": {"enabled": true, "default_policy": "deny", "tokens": {"initial_management": MANAGEMENT, "agent": MANAGEMENT}},
        });
        let command = server.agent(&Program::Lictor.program()?, "server", &settings)?;
        let agent = Process::start("server", command, &server.opt.join("log"))?;
        let network = Network { _agent: agent, server, laptop, _switch: switch };
        network.manage(|http| http.get("/v1/acl/token/self"))?;
        Ok(network)
    }

    fn manage<T: Send>(&self, request: impl Fn(&Client) -> Result<T> + Send) -> Result<T> {
        self.server.until("the server", TIMEOUT, move |http| request(&http.with_token(MANAGEMENT)))
    }

    fn register(&self, node: &Value) -> Result<()> {
        self.manage(|http| http.put("/v1/catalog/register", &node.to_string()).map(drop))
    }

    /// Lets DNS read everything, except for what `denied` has.
    fn allow(&self, name: &str, denied: &str) -> Result<()> {
        let rules =
            format!("node_prefix \"\" {{ policy = \"read\" }}\nservice_prefix \"\" {{ policy = \"read\" }}\n{denied}");
        self.manage(|http| http.put("/v1/acl/policy", &json!({"Name": name, "Rules": rules}).to_string()))?;
        let token = json!({"Policies": [{"Name": name}]}).to_string();
        self.manage(|http| http.put("/v1/acl/token/00000000-0000-0000-0000-000000000002", &token).map(drop))
    }

    fn wait_for_finding(&self, words: &str) -> Result<()> {
        self.manage(|http| agent_tests::cli::has(&http.get("/v1/internal/ui/list/findings")?.to_string(), words))
    }

    /// Asks for all names at once, and returns the data of the answers as text.
    fn ask(&self, names: &[&str], kind: RecordType) -> Result<Vec<String>> {
        self.laptop.inside(|| {
            let socket = UdpSocket::bind((self.laptop.address, 0))?;
            socket.set_read_timeout(Some(SILENCE))?;
            for name in names {
                let mut query = Message::query();
                query.add_query(Query::query(format!("{name}.").parse()?, kind));
                socket.send_to(&query.to_vec()?, GROUP)?;
            }
            let (mut buffer, mut found) = ([0; 512], Vec::new());
            for _ in names {
                let Ok(len) = socket.recv(&mut buffer) else { break };
                found.extend(Message::from_vec(&buffer[..len])?.answers.iter().map(|record| record.data.to_string()));
            }
            found.sort();
            Ok(found)
        })
    }

    fn wait_for(&self, name: &str, kind: RecordType, wanted: &[&str]) -> Result<()> {
        wait::until(name, TIMEOUT, || {
            let found = self.ask(&[name], kind)?;
            wait::check(found == wanted, || format!("{found:?}"))
        })
    }
}

fn board(name: &str, address: &str) -> Value {
    json!({
        "Node": name, "Address": address, "NodeMeta": {"board": "pico-w"},
        "Service": {"Service": "thermo", "Port": 80},
    })
}

fn with(mut node: Value, part: &str, key: &str, value: &str) -> Value {
    node[part][key] = value.into();
    node
}

fn remote(name: &str, address: &str, source: &str) -> Value {
    let mut node = board(name, address);
    let notes = format!("interval=900s version=0.5.0 source={source}");
    node["Check"] =
        json!({"CheckID": "serfHealth", "Name": "alive", "Status": "passing", "Type": "remote", "Notes": notes});
    node
}

#[test]
fn only_boards_of_this_network_and_their_healthy_services_are_announced() -> Result<()> {
    let network = Network::start()?;
    let hidden = [
        board("far", "10.9.1.20"),
        with(board("cabin", "10.9.0.21"), "NodeMeta", "site", "cabin"),
        remote("behind-nat", "10.9.0.22", "203.0.113.7"),
        board("secret", "10.9.0.23"),
        with(board("machine", "10.9.0.24"), "NodeMeta", "consul-network-segment", ""),
        json!({"Node": "plug", "Address": "10.9.0.25", "NodeMeta": {"device": "mqtt"}, "Service": {"Service": "thermo"}}),
    ];
    let announced = [
        board("Oven", "10.9.0.10"),
        with(board("pump", "10.9.0.11"), "NodeMeta", "site", "Home"),
        remote("door", "10.9.0.12", "10.9.0.12"),
        with(board("liar", "10.9.0.13"), "Service", "Address", "10.9.0.254"),
        with(board("safe", "10.9.0.14"), "Service", "Service", "vault"),
    ];
    hidden.iter().chain(&announced).try_for_each(|node| network.register(node))?;
    network.wait_for_finding("may read none of them")?;
    assert_eq!(network.ask(&["oven.local"], RecordType::A)?, [""; 0]);

    network.allow("most", "node \"secret\" { policy = \"deny\" }\nservice \"vault\" { policy = \"deny\" }")?;
    network.wait_for("thermo.local", RecordType::A, &["10.9.0.10", "10.9.0.11", "10.9.0.12"])?;
    network.wait_for("oven._thermo._tcp.local", RecordType::SRV, &["0 0 80 oven.local."])?;
    network.wait_for("_services._dns-sd._udp.local", RecordType::PTR, &["_thermo._tcp.local."])?;
    let names = hidden.iter().chain(&announced).map(|node| agent_tests::http::text(node, "Node"));
    let names: Vec<String> = names.chain(["server", "vault", "consul"]).map(|name| format!("{name}.local")).collect();
    let found = network.ask(&Vec::from_iter(names.iter().map(String::as_str)), RecordType::A)?;
    assert_eq!(found, ["10.9.0.10", "10.9.0.11", "10.9.0.12", "10.9.0.13", "10.9.0.14"]);

    // A failure and a lost right each end an answer.
    let check = json!({"CheckID": "heat", "Name": "heat", "Status": "critical", "ServiceID": "thermo"});
    network.register(&json!({"Node": "Oven", "SkipNodeUpdate": true, "Check": check}))?;
    network.allow("less", "node \"pump\" { policy = \"deny\" }\nnode \"secret\" { policy = \"deny\" }")?;
    network.wait_for("thermo.local", RecordType::A, &["10.9.0.12"])?;
    network.wait_for("_thermo._tcp.local", RecordType::PTR, &["door._thermo._tcp.local."])?;
    network.wait_for("oven.local", RecordType::A, &["10.9.0.10"])
}

#[test]
fn idle_boards_cause_no_traffic_and_those_past_the_limit_are_named() -> Result<()> {
    let network = Network::start()?;
    network.allow("all", "")?;
    let numbers = Vec::from_iter(0..2005);
    for batch in numbers.chunks(32) {
        let operations = batch.iter().flat_map(|number| {
            let name = format!("b{number:04}");
            let node = json!({"Node": name, "Address": "10.9.0.50", "Meta": {"board": "pico-w"}});
            let service = json!({"ID": "thermo", "Service": "thermo", "Port": 80});
            [
                json!({"Node": {"Verb": "set", "Node": node}}),
                json!({"Service": {"Verb": "set", "Node": name, "Service": service}}),
            ]
        });
        let body = Value::from_iter(operations).to_string();
        network.manage(|http| http.put("/v1/txn", &body).map(drop))?;
    }
    network.wait_for_finding("it does not announce b2000, b2001, b2002 and 2 more")?;
    network.wait_for("b1999.local", RecordType::A, &["10.9.0.50"])?;
    assert_eq!(network.ask(&["b2000.local"], RecordType::A)?, [""; 0]);
    network.laptop.inside(|| {
        let socket = UdpSocket::bind(GROUP)?;
        socket.join_multicast_v4(&GROUP.0, &network.laptop.address)?;
        // That is longer than any TTL of an address. The unit tests wait for an hour.
        socket.set_read_timeout(Some(Duration::from_secs(12)))?;
        wait::until("silence", TIMEOUT, || wait::check(socket.recv(&mut [0; 1500]).is_err(), || "a datagram".into()))
    })
}
