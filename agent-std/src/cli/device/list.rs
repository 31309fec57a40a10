//! `device list`: lists the boards of a cluster, and the devices that sleep. Their metadata identifies them, and a check
//! contains their reports.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, UNIX_EPOCH},
};

use agent_devices as sleeping;
use agent_listing::{registration, reported};
use clap::ArgMatches;
use serde::{Deserialize, Serialize};

use agent_embedded::{
    report::{BOARD, CHECK, FIRMWARE},
    update::{RELEASE, UPDATE},
};

use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome, none},
    flags,
    members::trouble_lines,
    table::{columns, row},
};

pub(crate) const SPEC: Spec = Spec {
    path: "device list",
    synopsis: "Lists the boards of a datacenter, and devices that sleep",
    usage: "[options]",
    about: "Lists the nodes of a datacenter that are boards: what they are, which firmware they run, and what they last \
            reported: why they started, how long they run, and what else the board tells, such as the release that it runs and what an update \
            is doing. A board that no member reaches is \
            missing, and then these are its last words. A board that cannot register has the status warning, and the reason is \
            below the table.\n\n\
            Devices that sleep follow, with the gateway that has heard them last, and the time within which they promise to report \
            again. Those behind an MQTT broker are listed with the broker.\n\n$ {cmd} device list",
    kind: CommandKind::Leaf { flags: |command| flags::http_and_server(command).arg(flags::format()), run },
    ours: true,
};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    node: String,
    address: String,
    #[serde(default)]
    datacenter: String,
    #[serde(default)]
    meta: Option<BTreeMap<String, String>>,
}

/// A member of the agent's gossip pool.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    name: String,
    tags: BTreeMap<String, String>,
}

impl Member {
    fn tag(&self, name: &str) -> Option<&str> {
        self.tags.get(name).map(String::as_str)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    node: String,
    #[serde(rename = "CheckID")]
    id: String,
    status: String,
    output: String,
}

/// A change in the status of a check.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Transition {
    node: String,
    unix_millis: u64,
}

/// The check by which servers say whether a member is alive.
const ALIVE: &str = "serfHealth";
/// The status of a board that is not alive.
const MISSING: &str = "missing";

/// A row of the table.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Device {
    node: String,
    address: String,
    board: String,
    firmware: String,
    /// Status of the check that contains the report, or `missing`. It is empty if the board has not reported yet.
    status: String,
    /// When the servers noticed that the board is missing. Consul's servers do not remember this.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing_since: Option<String>,
    /// Why the board cannot register, and what to do. Its other data is missing or out of date then.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
    report: BTreeMap<String, String>,
    /// The number of its release, if it can be updated over the network: 0 if the firmware was written by cable.
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<String>,
    /// What an update is doing, such as `17 loading`.
    #[serde(skip_serializing_if = "Option::is_none")]
    update: Option<String>,
    /// The gateway that has heard it last, or its MQTT broker, if it is a device that sleeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    gateway: Option<String>,
    /// In how many seconds it promised to report again.
    #[serde(skip_serializing_if = "Option::is_none")]
    within: Option<u32>,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let client = Client::connect(context, matches)?;
    let failed = |error: crate::cli::client::ClientError| format!("Error listing devices: {error}");
    let nodes: Vec<Node> = client.get("/v1/catalog/nodes", &[]).map_err(failed)?;
    let checks: Vec<Check> = client.get("/v1/health/state/any", &[]).map_err(failed)?;
    // Consul's servers do not write into the catalog why a board cannot register, but its gossip tag says it.
    let members: Vec<Member> = client.get("/v1/agent/members", &[]).unwrap_or_else(|error| {
        context.complain(&format!("Warning: boards that cannot register may be missing or look healthy: {error}"));
        Vec::new()
    });
    let mut devices = devices(nodes, checks, &members);
    if devices.iter().any(|device| device.status == MISSING) {
        // Consul's servers have no such list.
        let changes: Vec<Transition> = client.get("/v1/health/transitions", &[("check", ALIVE)]).unwrap_or_default();
        date(&mut devices, &changes);
    }
    if flags::wants_json(matches)? {
        context.say(&serde_json::to_string_pretty(&devices).map_err(|error| error.to_string())?);
    } else if devices.is_empty() {
        context.complain("No node is a board with our firmware, or a device that has reported.");
    } else {
        context.say(&tables(&devices));
    }
    Ok(())
}

/// Adds since when boards are missing. The newest change of a node comes first.
fn date(devices: &mut [Device], changes: &[Transition]) {
    for device in devices.iter_mut().filter(|device| device.status == MISSING) {
        let last = changes.iter().find(|change| change.node.eq_ignore_ascii_case(&device.node));
        let time = last.and_then(|change| UNIX_EPOCH.checked_add(Duration::from_millis(change.unix_millis)));
        device.missing_since = time.map(|time| humantime::format_rfc3339_seconds(time).to_string());
    }
}

fn devices(nodes: Vec<Node>, checks: Vec<Check>, members: &[Member]) -> Vec<Device> {
    let members: BTreeMap<&str, &Member> = members.iter().map(|member| (member.name.as_str(), member)).collect();
    let problems = checks.iter().filter(|check| registration::is_problem(&check.id, &check.status));
    let mut problems: BTreeMap<String, String> =
        problems.map(|check| (check.node.clone(), check.output.clone())).collect();
    let is_gone = |check: &&Check| check.id == ALIVE && check.status == "critical";
    let gone: BTreeSet<String> = checks.iter().filter(is_gone).map(|check| check.node.clone()).collect();
    let is_report = |check: &Check| check.id == CHECK || check.id == sleeping::CHECK;
    let mut reports: BTreeMap<String, Check> =
        checks.into_iter().filter(is_report).map(|check| (check.node.clone(), check)).collect();
    let devices = nodes.into_iter().filter_map(|node| {
        let mut meta = node.meta.unwrap_or_default();
        let heard_by = meta.remove(sleeping::GATEWAY).or(meta.remove(sleeping::BROKER));
        let (board, gateway) = (meta.remove(BOARD), meta.remove(sleeping::DEVICE).and(heard_by));
        let member = members.get(node.node.as_str()).filter(|member| member.tag("dc") == Some(&node.datacenter));
        let is_gone = gone.contains(&node.node);
        let problem = problems.remove(&node.node);
        let problem = problem.or_else(|| registration::reported_problem(member?.tag(registration::TAG)));
        let problem = problem.filter(|_| !is_gone);
        // A board that has never registered has no metadata of its own.
        let is_firmware = meta.contains_key(registration::UNREGISTERED)
            || (meta.is_empty() && member.is_some_and(|member| registration::is_firmware(member.tag("build"))));
        let is_unregistered = is_firmware && (is_gone || problem.is_some());
        if board.is_none() && gateway.is_none() && !is_unregistered {
            return None;
        }
        let within = gateway.as_ref().and(meta.remove(sleeping::WITHIN)).and_then(|seconds| seconds.parse().ok());
        let (mut status, output) =
            reports.remove(&node.node).map(|check| (check.status, check.output)).unwrap_or_default();
        if is_gone {
            MISSING.clone_into(&mut status);
        } else if problem.is_some() && status != "critical" {
            "warning".clone_into(&mut status);
        }
        let report = reported(&output).map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let firmware = meta.remove(FIRMWARE).unwrap_or_default();
        let board = board.unwrap_or_default();
        let (release, update) = (meta.remove(RELEASE), meta.remove(UPDATE));
        let Node { node, address, .. } = node;
        let missing_since = None;
        Some(Device {
            node,
            address,
            board,
            firmware,
            status,
            missing_since,
            problem,
            report,
            release,
            update,
            gateway,
            within,
        })
    });
    devices.collect()
}

/// Returns a table of the boards, and one of the devices that sleep.
fn tables(devices: &[Device]) -> String {
    let (asleep, boards): (Vec<&Device>, Vec<&Device>) = devices.iter().partition(|device| device.gateway.is_some());
    let problems =
        trouble_lines(boards.iter().filter_map(|board| Some((board.node.as_str(), board.problem.as_deref()?))));
    let problems = (!problems.is_empty()).then(|| problems.join("\n"));
    let boards = (!boards.is_empty()).then(|| table(&boards));
    let asleep = (!asleep.is_empty()).then(|| table_of_sleeping(&asleep));
    boards.into_iter().chain(problems).chain(asleep).collect::<Vec<_>>().join("\n\n")
}

fn table_of_sleeping(devices: &[&Device]) -> String {
    let mut rows = vec![row(["Node", "Address", "Gateway", "Status", "Within", "Battery"])];
    for Device { node, address, gateway, status, within, report, .. } in devices {
        let within = within.map_or("-".to_owned(), |seconds| format!("{seconds}s"));
        let battery = report.get("battery").map_or("-", String::as_str);
        rows.push(row([node, address, gateway.as_deref().unwrap_or("-"), status, &within, battery]));
    }
    columns(&rows)
}

fn table(devices: &[&Device]) -> String {
    let mut rows = vec![row([
        "Node",
        "Address",
        "Board",
        "Firmware",
        "Status",
        "Uptime",
        "Reset",
        "RSSI",
        "Sent/h",
        "Received/h",
        "Missing since",
    ])];
    let has_releases = devices.iter().any(|device| device.release.is_some());
    if has_releases {
        rows[0].extend(["Release", "Update"].map(str::to_owned));
    }
    for device in devices {
        let told = |name: &str| device.report.get(name).map_or("-", String::as_str);
        let status = if device.status.is_empty() { "-" } else { &device.status };
        let Device { node, address, board, firmware, .. } = *device;
        let mut cells = row([node, address, board, firmware, status]);
        cells.extend(["uptime", "reset", "rssi", "sent", "received"].map(|name| told(name).to_owned()));
        cells.push(device.missing_since.clone().unwrap_or("-".to_owned()));
        if has_releases {
            cells.extend([&device.release, &device.update].map(|text| text.clone().unwrap_or("-".to_owned())));
        }
        rows.push(cells);
    }
    columns(&rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn boards_and_what_they_report() {
        let nodes = json!([
            {"Node": "a", "Address": "10.0.0.1", "Meta": {"board": "lm3s6965evb", "firmware": "0.1.0"}},
            {"Node": "b", "Address": "10.0.0.2", "Meta": {"board": "esp32-c3"}},
            {"Node": "c", "Address": "10.0.0.6", "Meta": {"board": "pico-w", "firmware": "0.1.0"}},
            {"Node": "server", "Address": "10.0.0.3", "Meta": null},
            {"Node": "kitchen", "Address": "10.0.0.4", "Meta": {"device": "udp", "gateway": "server", "within": "300"}},
            {"Node": "lamp", "Address": "10.0.0.5", "Meta": {"device": "mqtt", "broker": "mq:1883"}},
        ]);
        let checks = json!([
            {"Node": "a", "CheckID": "board", "Status": "passing", "Output": "reset=watchdog uptime=3d writes=2 sent=500k received=700k odd"},
            {"Node": "a", "CheckID": "other", "Status": "critical", "Output": "uptime=9d"},
            {"Node": "server", "CheckID": "serfHealth", "Status": "passing", "Output": ""},
            {"Node": "c", "CheckID": "serfHealth", "Status": "critical", "Output": ""},
            {"Node": "c", "CheckID": "board", "Status": "passing", "Output": "reset=power-on uptime=9d"},
            {"Node": "kitchen", "CheckID": "device", "Status": "passing", "Output": "battery=83 temp=21.5"},
            {"Node": "lamp", "CheckID": "device", "Status": "critical", "Output": "lamp/status: offline"},
        ]);
        let mut devices = devices(serde_json::from_value(nodes).unwrap(), serde_json::from_value(checks).unwrap(), &[]);
        let changes = json!([{"Node": "c", "UnixMillis": 1_798_000_000_000u64}, {"Node": "c", "UnixMillis": 5}]);
        date(&mut devices, &serde_json::from_value::<Vec<_>>(changes).unwrap());
        assert_eq!(
            tables(&devices),
            "Node  Address   Board        Firmware  Status   Uptime  Reset     RSSI  Sent/h  Received/h  Missing since\n\
             a     10.0.0.1  lm3s6965evb  0.1.0     passing  3d      watchdog  -     500k    700k        -\n\
             b     10.0.0.2  esp32-c3               -        -       -         -     -       -           -\n\
             c     10.0.0.6  pico-w       0.1.0     missing  9d      power-on  -     -       -           2026-12-23T04:26:40Z\n\n\
             Node     Address   Gateway  Status    Within  Battery\n\
             kitchen  10.0.0.4  server   passing   300s    83\n\
             lamp     10.0.0.5  mq:1883  critical  -       -"
        );
        assert_eq!(devices[0].report["writes"], "2");
    }

    #[test]
    fn boards_that_cannot_register_are_listed_with_the_reason() {
        let node = |name: &str, meta| json!({"Node": name, "Address": "10.0.0.1", "Datacenter": "dc1", "Meta": meta});
        let marked = || json!({registration::UNREGISTERED: "true"});
        let nodes = json!([
            node("dead", marked()),
            node("elsewhere", json!({"board": "pico-w"})),
            node("joining", marked()),
            node("never", marked()),
            node("revoked", json!({"board": "pico-w"})),
            node("tagged", json!(null)),
        ]);
        let check = |node, id, status, output| json!({"Node": node, "CheckID": id, "Status": status, "Output": output});
        let checks = json!([
            check("dead", "serfHealth", "critical", ""),
            check("elsewhere", "board", "passing", ""),
            check("never", "serfHealth", "warning", "unknown"),
            check("revoked", "serfHealth", "warning", "refused"),
            check("revoked", "board", "passing", "uptime=3d"),
        ]);
        let member = |name, dc| json!({"Name": name, "Tags": {"build": "1.8.7", "dc": dc, "sync": "no-token"}});
        let members = json!([member("dead", "dc1"), member("elsewhere", "dc2"), member("tagged", "dc1")]);
        let members: Vec<Member> = serde_json::from_value(members).unwrap();
        let found = devices(serde_json::from_value(nodes).unwrap(), serde_json::from_value(checks).unwrap(), &members);
        let statuses: Vec<String> = found.iter().map(|one| format!("{} {}", one.node, one.status)).collect();
        assert_eq!(
            statuses,
            ["dead missing", "elsewhere passing", "never warning", "revoked warning", "tagged warning"]
        );
        let shown = tables(&found);
        assert!(
            shown.contains("\n\nnever: unknown\nrevoked: refused\ntagged: cannot register: it has no ACL"),
            "{shown}"
        );
    }

    #[test]
    fn boards_that_are_updated_say_so() {
        let meta = json!({"board": "pico-w", "firmware": "0.1.0", "release": "16", "update": "17 refused: not newer"});
        let nodes = json!([{"Node": "a", "Address": "10.0.0.1", "Meta": meta}]);
        let shown = tables(&devices(serde_json::from_value(nodes).unwrap(), Vec::new(), &[]));
        assert!(shown.lines().next().unwrap().ends_with("Missing since  Release  Update"), "{shown}");
        assert!(shown.ends_with("16       17 refused: not newer"), "{shown}");
    }
}
