//! The catalog of a shop with three racks and its last 30 hours, for tests and pictures of the web UI. The nodes are no
//! members, so that hundreds of them need only one agent.

use serde_json::{Value, json};

use crate::{Result, browser::wait_for_history, cluster::Agent, faults::side_by_side, http::Client};

/// Kinds of nodes: the beginning of their names, their services, and the port of these.
const KINDS: [(&str, &[&str], u16); 8] = [
    ("web", &["shop", "checkout"], 8080),
    ("api", &["orders", "customers", "prices"], 8081),
    ("search", &["search"], 9200),
    ("db", &["postgres"], 5432),
    ("cache", &["redis"], 6379),
    ("queue", &["kafka"], 9092),
    ("batch", &["invoices", "mail"], 8090),
    ("img", &["images"], 8085),
];
/// Number of connections that register nodes at the same time.
const WRITERS: usize = 8;
const MINUTE: i64 = 60_000;

/// One node with its service, and what its two checks say: a status and an output. An empty output means that all is well.
#[derive(Clone, Copy)]
struct Node {
    number: usize,
    service: (&'static str, &'static str),
    disk: &'static str,
}

const HEALTHY: (&str, &str) = ("passing", "");

impl Node {
    fn name(self) -> String {
        format!("{}-{:02}.{}", self.kind().0, self.number / 3 + 1, self.rack())
    }

    fn rack(self) -> String {
        format!("fra{}", self.number % 3 + 1)
    }

    fn kind(self) -> (&'static str, &'static [&'static str], u16) {
        KINDS[self.number / 3 % KINDS.len()]
    }

    fn register(self, http: &Client) -> Result<()> {
        let (number, (_, services, port)) = (self.number, self.kind());
        let (name, service) = (self.name(), services[number / 24 % services.len()]);
        let address = format!("10.{}.0.{}", 20 + number % 3, number / 3 + 10);
        let (status, said) = self.service;
        let output = match said {
            "" if port > 8000 && port < 9000 => format!("HTTP GET http://{address}:{port}/health: 200 OK Output: ok"),
            "" => format!("TCP connect {address}:{port}: Success"),
            said => said.to_owned(),
        };
        let (disk, used) = if self.disk.is_empty() {
            ("passing", format!("/ {} % used", 30 + number * 7 % 45))
        } else {
            ("warning", self.disk.to_owned())
        };
        let check = if port > 8000 && port < 9000 { "HTTP /health".to_owned() } else { format!("TCP {port}") };
        let body = json!({
            "Node": name, "Address": address,
            "NodeMeta": {"rack": self.rack(), "os": if number.is_multiple_of(2) { "debian-12" } else { "debian-13" }},
            "Service": {"ID": service, "Service": service, "Port": port, "Tags": [format!("v{}", 40 + number % 2)]},
            "Checks": [
                {"Node": name, "CheckID": "disk", "Name": "Disk space", "Status": disk, "Output": used},
                {"Node": name, "CheckID": "health", "Name": check, "ServiceID": service, "Status": status, "Output": output},
            ],
        });
        http.put("/v1/catalog/register", &body.to_string()).map(drop)
    }
}

/// Registers `nodes` nodes with a quiet day, an incident in the rack `fra2` 13 hours ago, and problems now. The agent needs a
/// [clock](crate::clock::Clock) of its own. At the end it shows the system's time.
pub fn fill(agent: &Agent, nodes: usize) -> Result<()> {
    let http = &agent.http;
    // If the clock steps while the leader begins the history, the leader begins it again a second later. All of the
    // following may take less than that.
    wait_for_history(http, &format!("node={}", agent.name))?;
    // The numbers have no common divisor with the number of racks, so that the problems are everywhere.
    let some = |from: usize, count: usize| (from..).step_by(37).map(move |number| number % nodes).take(count);
    let healthy = |number| Node { number, service: HEALTHY, disk: "" };
    let at = |minutes: i64, changed: Vec<Node>| -> Result<()> {
        agent.set_clock(-minutes * MINUTE)?;
        side_by_side(&changed, WRITERS, |node| node.register(http)).map(drop)
    };
    let with = |numbers: &[usize], status, output| -> Vec<Node> {
        numbers.iter().map(|number| Node { service: (status, output), ..healthy(*number) }).collect()
    };
    at(30 * 60, (0..nodes).map(healthy).collect())?;

    let rack: Vec<usize> = (1..nodes).step_by(3).step_by(3).collect();
    let (first, second) = rack.split_at(rack.len() / 2);
    let slow: Vec<usize> = some(5, nodes / 20).collect();
    at(800, with(first, "critical", "dial tcp: i/o timeout"))?;
    at(790, with(&slow, "warning", "HTTP GET: 200 OK, after 4.2 s"))?;
    at(785, with(second, "critical", "dial tcp: i/o timeout"))?;
    at(740, first.iter().copied().map(healthy).collect())?;
    at(725, second.iter().chain(&slow).copied().map(healthy).collect())?;
    for (hours, number) in [(21, 8), (17, 93), (9, 181), (7, 44), (4, 250)] {
        at(hours * 60, with(&[number % nodes], "critical", "HTTP GET: 503 Service Unavailable"))?;
        at(hours * 60 - 20, vec![healthy(number % nodes)])?;
    }

    at(190, some(3, 9).map(|number| Node { disk: "/ 91 % used", ..healthy(number) }).collect())?;
    let refused = "dial tcp 10.21.0.40:5432: connect: connection refused";
    at(55, with(&[24, 28, 53, 76, 103], "critical", refused))?;
    let unavailable = "HTTP GET: 503 Service Unavailable Output: no connection to the payment provider";
    at(18, with(&[45, 46, 70, 95], "critical", unavailable))?;
    let on = |number: usize, more: Value| {
        let mut body = json!({"Node": healthy(number).name(), "Address": "10.20.0.1", "SkipNodeUpdate": true});
        more.as_object().into_iter().flatten().for_each(|(key, value)| body[key] = value.clone());
        http.put("/v1/catalog/register", &body.to_string())
    };
    let maintenance = json!({"CheckID": "_node_maintenance", "Name": "Node Maintenance Mode", "Status": "critical", "Notes": "new disks, until 16:00"});
    agent.set_clock(-15 * MINUTE)?;
    on(20, json!({ "Check": maintenance }))?;
    for round in 0..16 {
        let (status, output) = if round % 2 == 0 { ("critical", "HTTP GET: 502 Bad Gateway") } else { HEALTHY };
        agent.set_clock(-10 * MINUTE + round * 20_000)?;
        Node { service: (status, output), ..healthy(21) }.register(http)?;
    }
    let backup = json!({"CheckID": "backup", "Name": "Nightly backup", "ServiceID": "backup", "Status": "critical", "Type": "ttl"});
    agent.set_clock(-4 * MINUTE)?;
    on(10, json!({"Service": {"ID": "backup", "Service": "backup"}, "Check": backup}))?;
    agent.set_clock(0)
}
