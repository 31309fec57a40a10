//! Compares what users see with the truth: `status`, the lists of commands and of the web UI, DNS, the mesh and alerts.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    net::IpAddr,
};

use serde_json::Value;

use super::{
    BOARDS, CLIENT, DOOR, LAMPS, OUTLETS, RACK, SERVERS, Site,
    truth::{CRITICAL, Instance, MAINTENANCE, Truth, Wrong},
};
use crate::{
    Result,
    cli::Outcome,
    dns::{self, Record, RecordType},
    http::{list, text},
    mesh, wait,
};

/// What is reported: kind, node, service, status and cause.
type Reported = [String; 5];

impl Site {
    /// The cheap views come first, because most looks end there.
    pub(super) fn compare(&self, truth: &Truth) -> Result<()> {
        let overview = self.cluster.get("/v1/internal/ui/overview?stale")?;
        same_overview("the web UI's overview", &overview, truth)?;
        let open = open_alerts(&self.cluster.receiver.messages())?;
        same_problems("the open alerts", &open, truth, |it| it.status != MAINTENANCE)?;
        let outlets = if truth.wrong.iter().any(|wrong| wrong.node == RACK) { OUTLETS } else { 0 };
        same("the alerts about outlets", open.iter().filter(|alert| alert[1] == RACK).count(), outlets)?;
        let is_client_up = truth.wrong.iter().all(|wrong| (wrong.kind, wrong.node) != ("failed", CLIENT));
        for agent in [self.cluster.server()].into_iter().chain(is_client_up.then(|| self.client())) {
            let Outcome { code, out, .. } = agent.cli().outcome("status -format=json")?;
            same("the exit code of status", code, i32::from(!truth.has_leader()))?;
            same_overview("status", &serde_json::from_str::<Value>(&out)?["Overview"], truth)?;
            let Outcome { code, out, .. } = agent.cli().outcome("status -check")?;
            same(&out, (code, out.contains("No check fails")), (truth.exit_code(), truth.wrong.is_empty()))?;
            self.compare_dns(agent.dns(), truth)?;
        }
        self.compare_lists(truth)?;
        let works = |service| truth.instances()[service] == [(CLIENT, Instance::Healthy)];
        same("a call from web to shop", mesh::call(self.addresses[3]).is_ok(), works("web") && works("shop"))
    }

    fn compare_lists(&self, truth: &Truth) -> Result<()> {
        let devices = [&LAMPS[..], &[DOOR]].concat();
        let nodes = [&SERVERS[..], &[CLIENT, RACK], &BOARDS, &devices].concat();
        let rows =
            |kind| self.cluster.get(&format!("/v1/internal/ui/list/{kind}?stale")).map(|mut all| all["Rows"].take());
        let status = |row: &Value| text(row, "Status").to_owned();
        for (kind, names) in [("nodes", &nodes[..]), ("boards", &BOARDS), ("devices", &devices)] {
            same(&format!("the web UI's {kind}"), by("Name", &rows(kind)?, status), truth.nodes(names))?;
        }
        let with_healthy = |row: &Value| format!("{} {}", status(row), row["Healthy"]);
        same("the web UI's services", by("Name", &rows("services")?, with_healthy), truth.services())?;

        let listed = |what| -> Result<Value> {
            let Outcome { out, err, .. } = self.cluster.manager().outcome(&[what, "list", "-format=json"])?;
            same(&err, err.contains("no leader"), !truth.has_leader())?;
            Ok(serde_json::from_str(&out)?)
        };
        same("services list", by("Name", &listed("services")?, with_healthy), truth.services())?;
        let mut expected = truth.nodes(&[&BOARDS[..], &devices].concat());
        for wrong in truth.wrong.iter().filter(|wrong| wrong.kind == "failed") {
            expected.entry(wrong.node.to_owned()).and_modify(|status| *status = "missing".to_owned());
        }
        same("device list", by("Node", &listed("device")?, status), expected)
    }

    fn compare_dns(&self, server: std::net::SocketAddr, truth: &Truth) -> Result<()> {
        let address = |node: &str| match [SERVERS[0], SERVERS[1], SERVERS[2], CLIENT].iter().position(|it| *it == node)
        {
            Some(at) => self.cluster.network.address(at as u8 + 1),
            // The door reports from the gateway's machine.
            None if node == DOOR => self.cluster.network.address(4),
            None => self.cluster.address_of(&self.boards[BOARDS.iter().take_while(|it| **it != node).count()]).into(),
        };
        for (service, instances) in truth.instances() {
            let found = instances.iter().filter(|(_, state)| matches!(state, Instance::Healthy | Instance::Unknown));
            let records = dns::ask(server, &format!("{service}.service.consul"), RecordType::A)?.records.into_iter();
            let answered = records.filter_map(|record| if let Record::A(ip) = record { Some(ip.into()) } else { None });
            let expected: BTreeSet<IpAddr> = found.map(|(node, _)| address(node)).collect();
            same(&format!("DNS for {service}"), answered.collect(), expected)?;
        }
        Ok(())
    }
}

fn same<T: PartialEq + Debug>(what: &str, seen: T, truth: T) -> Result<()> {
    wait::check(seen == truth, || format!("{what}: {seen:?} instead of {truth:?}"))
}

fn by(key: &str, rows: &Value, value: impl Fn(&Value) -> String) -> BTreeMap<String, String> {
    list(rows).iter().map(|row| (text(row, key).to_owned(), value(row))).collect()
}

fn is(reported: &Reported, wrong: &Wrong) -> bool {
    let [kind, node, service, status, cause] = reported.each_ref().map(String::as_str);
    (kind, node, service, status) == (wrong.kind, wrong.node, wrong.service, wrong.status)
        && cause.contains(wrong.cause)
}

/// Checks that all that is wrong and `counts` is reported, and nothing else.
fn same_problems(what: &str, reported: &[Reported], truth: &Truth, counts: impl Fn(&Wrong) -> bool) -> Result<()> {
    let wrong = || truth.wrong.iter().filter(|wrong| counts(wrong));
    let missing: Vec<_> = wrong().filter(|wrong| !reported.iter().any(|one| is(one, wrong))).collect();
    let surplus: Vec<_> = reported.iter().filter(|one| !wrong().any(|wrong| is(one, wrong))).collect();
    wait::check(missing.is_empty() && surplus.is_empty(), || format!("{what} lacks {missing:?}, and has {surplus:?}"))
}

/// An overview lists only its first problems, and counts the others. Only the rack has enough to push others out.
fn same_overview(what: &str, overview: &Value, truth: &Truth) -> Result<()> {
    let mut reported = problems(overview);
    if overview["ProblemCount"].as_u64() >= Some(OUTLETS as u64) {
        let others = truth.wrong.iter().filter(|wrong| wrong.node != RACK);
        reported.extend(others.map(|it| [it.kind, it.node, it.service, it.status, it.cause].map(str::to_owned)));
    }
    same_problems(what, &reported, truth, |_| true)
}

/// Returns an entry for each node of each problem, and for each service if it has checks of several.
fn problems(overview: &Value) -> Vec<Reported> {
    let mut all = Vec::new();
    for problem in list(&overview["Problems"]) {
        let field = |name| text(problem, name);
        let nodes: Vec<&str> = list(&problem["Nodes"]).iter().filter_map(Value::as_str).collect();
        let services = match field("ServiceName") {
            "" if field("Kind") == "check" && nodes == [CLIENT] => {
                list(&problem["Services"]).iter().map(|it| text(it, "Name")).collect()
            }
            service => vec![service],
        };
        for node in if nodes.is_empty() { vec![""] } else { nodes } {
            let one =
                |service: &&str| [field("Kind"), node, service, field("Status"), field("Output")].map(str::to_owned);
            all.extend(services.iter().map(one));
        }
    }
    all
}

fn reported(alert: &Value) -> Reported {
    ["kind", "node", "service", "severity", "output"].map(|name| text(alert, name).to_owned())
}

/// Returns the alerts that have begun and not ended.
///
/// # Errors
/// One has begun twice, or has ended without a beginning.
fn open_alerts(messages: &[Value]) -> Result<Vec<Reported>> {
    let mut open = BTreeMap::new();
    for message in messages {
        for alert in list(&message["alerts"]) {
            let key = ["kind", "node", "check"].map(|name| text(alert, name));
            let is_right = match text(message, "status") {
                "firing" => open.insert(key, reported(alert)).is_none_or(|before| before[3] != CRITICAL),
                _ => open.remove(&key).is_some(),
            };
            wait::check(is_right, || format!("this message does not follow from the earlier ones: {message}"))?;
        }
    }
    Ok(open.into_values().collect())
}

/// Checks that these messages only begin alerts about what one of the `truths` has.
pub(super) fn no_false_alarm(messages: &[Value], truths: [&Truth; 2]) -> Result<()> {
    let firing = messages.iter().filter(|message| message["status"] == "firing");
    for alert in firing.flat_map(|message| list(&message["alerts"])) {
        let mut wrong = truths.iter().flat_map(|truth| truth.wrong.iter().chain(&truth.possible));
        wait::check(wrong.any(|wrong| is(&reported(alert), wrong)), || format!("a false alarm: {alert}"))?;
    }
    Ok(())
}
