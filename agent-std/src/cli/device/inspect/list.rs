//! `device list`: lists the boards of a cluster, and the devices that sleep. Their metadata identifies them, and a check
//! contains their reports.

use std::{
    collections::BTreeMap,
    time::{Duration, UNIX_EPOCH},
};

use agent_base::{name_case::same, peer::Version, text::one_line};
use agent_core::agent::WIFI_KEY;
use agent_devices as sleeping;
use agent_health::{
    Awaited, Findings, Health, Item, ListingKind, NodeKind, ProblemKind,
    readings::{SIGNAL, known_names, sort_by_value},
    remote::RemoteRecord,
    restarts::with_reason,
    updates::{self, WantedReleases},
};
use clap::ArgMatches;
use serde::{Deserialize, Serialize};

use agent_embedded::{
    report::{BOARD, CHECK, FIRMWARE},
    update::{RELEASE, UPDATE},
};

use super::{
    readings::{ListedReading, ShownReadings},
    unusable,
};
use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Failure, Outcome, none},
    device::{ota::orders::Pair, record::seeds::Seeds},
    flags,
    health::Snapshot,
    local_time,
    member::Member,
    members::trouble_lines,
    table::{columns, narrow, row},
};

pub(crate) const SPEC: Spec = Spec {
    path: "device list",
    synopsis: "Lists the boards and devices of a datacenter",
    usage: "[options]",
    about: "Lists the boards of a datacenter with their model, their firmware and their last report: the reason for \
            the last restart, the uptime, and other details such as the release and the progress of an OTA update. A \
            board with no answer (missing, in JSON) is shown with its last known values. Otherwise its status is \
            the worst of all its checks, as in `{cmd} status` and the web UI, and the causes are below the table.\n\n\
            Sleeping devices follow, with the gateway that received their last report, and the deadline for the next \
            one. MQTT devices are listed with their broker. Announcements on a broker that cannot be used come last, \
            each with the reason.\n\n\
            $ {cmd} device list\n\
            $ {cmd} device list -sort=signal\n\
            $ {cmd} device list -sort=heap",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).args([
                flags::format(),
                flags::switch(
                    "wide",
                    "Show all columns. On a terminal, the default is those that fit into 100 characters.",
                ),
                flags::text("sort", "order", "name (the default), signal, or the name of a reading, which adds its column. The lowest value comes first."),
                flags::text("site", "name", "List only the boards and devices of this site."),
                flags::switch("unusable", "List only the announcements on MQTT brokers that cannot be used."),
            ])
        },
        run,
    },
    ours: true,
};

/// A change in the status of a check.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Transition {
    node: String,
    unix_millis: u64,
}

/// The check by which servers say whether a member is alive.
const ALIVE: &str = "serfHealth";
/// The status in JSON of a board that is not alive.
const MISSING: &str = "missing";
/// The same for one that was provisioned, and has never joined.
const NEVER_JOINED: &str = "never-joined";
/// The same for one that has joined, and has not registered yet.
const JOINING: &str = "joining";

/// The width of the tables on a terminal.
const WIDTH: usize = 100;
/// The columns that give way there, in this order.
const EXPENDABLE: [&str; 17] = [
    "Keys",
    "Received/h",
    "Sent/h",
    "Lictor",
    "No answer since",
    "Firmware",
    "Reset",
    "Connection",
    "Wi-Fi",
    "RSSI",
    "Uptime",
    "Board",
    "Gateway",
    "Address",
    "Release",
    "Update",
    "Site",
];

/// A row of the table.
#[derive(Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Device {
    node: String,
    address: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    site: String,
    board: String,
    firmware: String,
    /// The version of Lictor in its firmware, if it reports one.
    #[serde(skip_serializing_if = "Option::is_none")]
    lictor_version: Option<String>,
    /// Its heartbeat interval and source address, if it is a remote board.
    #[serde(skip_serializing_if = "Option::is_none")]
    remote: Option<RemoteRecord>,
    /// Whether it has never joined or waits for its spare, so that nobody knows how it will connect.
    #[serde(skip)]
    is_awaited: bool,
    /// The status of the node, `never-joined`, `joining`, or `missing` for a board that does not answer.
    status: String,
    /// Why it is not passing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    causes: Vec<String>,
    /// When the servers noticed that the board is missing. Consul's servers do not remember this.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing_since: Option<String>,
    /// The same in local time, for the table.
    #[serde(skip)]
    missing_since_local: Option<String>,
    /// Why the board cannot register, and what to do. Its other data is missing or out of date then.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
    report: BTreeMap<String, String>,
    /// The reading by which the list is sorted, if it is current.
    #[serde(skip_serializing_if = "Option::is_none")]
    reading: Option<ListedReading>,
    /// The number of its release, if it can be updated over the network: 0 if the firmware was written by cable.
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<String>,
    /// What an update is doing, such as `17 loading`.
    #[serde(skip_serializing_if = "Option::is_none")]
    update: Option<String>,
    /// How its everyday key and its emergency key begin.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    update_keys: Vec<String>,
    /// The Wi-Fi network that it uses, if it reports one.
    #[serde(skip_serializing_if = "Option::is_none")]
    wifi: Option<String>,
    /// The gateway that has heard it last, or its MQTT broker, if it is a device that sleeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    gateway: Option<String>,
    /// In how many seconds it promised to report again.
    #[serde(skip_serializing_if = "Option::is_none")]
    within: Option<u32>,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let wants_json = flags::wants_json(matches)?;
    let reading = match flags::value(matches, "sort") {
        Some(_) if flags::is_on(matches, "unusable") => return Err(Failure::Usage("-unusable has no -sort.".into())),
        None | Some("name") => None,
        Some("signal") => Some(SIGNAL),
        name => name,
    };
    let site = flags::site(matches)?;
    if site.is_some() && flags::is_on(matches, "unusable") {
        return Err(Failure::Usage("-unusable has no -site.".into()));
    }
    let client = Client::connect(context, matches)?;
    let snapshot = Snapshot::read(context, &client, flags::value(matches, "datacenter"));
    let mut snapshot = snapshot.map_err(|error| format!("Error listing devices: {error}"))?;
    if flags::is_on(matches, "unusable") {
        return unusable::run(context, &client, &snapshot, wants_json);
    }
    if !snapshot.is_complete {
        let Snapshot { nodes, mut findings, is_partial: hidden, .. } = snapshot;
        findings.extend(wanted(&client).lagging(nodes.iter().map(Into::into)));
        snapshot = Snapshot::new(nodes, Findings { findings, hidden, ..Findings::default() });
    }
    let mut devices = snapshot.with(devices);
    if let Some(site) = &site {
        devices.retain(|device| same(&device.site, site));
        if devices.is_empty() {
            return Err(format!("This token sees no board and no device at the site {site:?}").into());
        }
    }
    if devices.iter().any(|device| device.gateway.is_none() && device.lictor_version.is_none()) {
        // Without an answer, the versions are shown as unknown.
        let mut members: Vec<Member> = client.get("/v1/agent/members", &[]).unwrap_or_default();
        members.retain(|member| member.is_in(flags::value(matches, "datacenter")));
        add_versions(&mut devices, &members);
    }
    if devices.iter().any(|device| device.status == MISSING) {
        // Consul's servers have no such list.
        let changes: Vec<Transition> =
            client.get("/v1/health/transitions", &[("check", ALIVE), ("stale", "")]).unwrap_or_default();
        date(&mut devices, &changes);
    }
    if let Some(name) = reading {
        snapshot.with(|health| sort_by_reading(&mut devices, health, name)).map_err(Failure::Usage)?;
    }
    if wants_json {
        context.say(&serde_json::to_string_pretty(&devices).map_err(|error| error.to_string())?);
    } else if devices.is_empty() && snapshot.is_partial {
        context.complain("This token sees no board and no device.");
    } else if devices.is_empty() {
        context.complain("No boards or devices have registered.");
    } else {
        let is_narrow = context.terminal.is_screen && !flags::is_on(matches, "wide");
        let expendable = EXPENDABLE.into_iter().filter(|header| reading != Some(SIGNAL) || *header != "RSSI");
        let expendable = if is_narrow { expendable.collect() } else { Vec::new() };
        // The signal has a column anyway.
        context.say(&tables(&devices, &expendable, reading.filter(|name| *name != SIGNAL)));
    }
    if site.is_none() {
        unusable::append(context, &client, &snapshot, wants_json);
    }
    let seeds = Seeds::of_command(context, matches, &client, site.as_deref());
    seeds.warn(context);
    seeds.note_unknown(context);
    Ok(())
}

/// What the list says about one board.
pub(crate) struct Entry {
    pub model: String,
    pub address: String,
    /// Its status, with the causes of a problem.
    pub health: String,
    pub release: Option<String>,
    pub wifi: Option<String>,
    pub readings: ShownReadings,
}

/// Returns the entry of a board. `None`: the catalog lacks it.
pub(crate) fn entry(snapshot: &Snapshot, name: &str) -> Option<Entry> {
    let device = snapshot.with(devices).into_iter().find(|device| same(&device.node, name))?;
    let status = status_in_words(&device.status).to_owned();
    let health = if device.causes.is_empty() { status } else { format!("{status}: {}", device.causes.join("; ")) };
    let readings = snapshot.with(|health| {
        let item = health.items(ListingKind::Nodes).into_iter().find(|item| item.name == device.node);
        item.map(|item| item.readings()).unwrap_or_default().into()
    });
    Some(Entry {
        model: device.board,
        address: device.address,
        health: one_line(&health),
        release: device.release,
        wifi: device.wifi,
        readings,
    })
}

/// Reads the wanted releases. The servers leave out those that the token may not read.
fn wanted(client: &Client) -> WantedReleases {
    let pairs =
        client.find::<Vec<Pair>>(&format!("/v1/kv/{}", WantedReleases::prefix()), &[("recurse", ""), ("stale", "")]);
    let pairs: Vec<_> = pairs.ok().flatten().into_iter().flatten().map(|pair| (pair.bytes(), pair.key)).collect();
    WantedReleases::read(pairs.iter().map(|(value, key)| (key.as_str(), value.as_slice())))
}

/// Adds the versions of the boards that gossip.
fn add_versions(devices: &mut [Device], members: &[Member]) {
    let versions: BTreeMap<&str, Version> =
        members.iter().filter_map(|member| Some((member.name.as_str(), member.peer().version()?))).collect();
    for device in devices.iter_mut().filter(|device| device.lictor_version.is_none()) {
        device.lictor_version = versions.get(device.node.as_str()).map(Version::to_string);
    }
}

/// Adds the reading `name` to the devices. Puts the lowest value first, and those without one last.
///
/// # Errors
/// None of them has such a reading. The signal is always valid.
fn sort_by_reading(devices: &mut Vec<Device>, health: &Health<'_>, name: &str) -> Result<(), String> {
    let items = health.items(ListingKind::Nodes);
    let items: BTreeMap<&str, &Item<'_>> = items.iter().map(|item| (item.name, item)).collect();
    let readings = |device: &Device| items.get(&*device.node).map(|item| item.readings()).unwrap_or_default();
    for device in devices.iter_mut() {
        device.reading = readings(device).find(name).map(Into::into);
    }
    if name != SIGNAL && devices.iter().all(|device| device.reading.is_none()) {
        let known = one_line(&known_names(devices.iter().map(readings)).join(", "));
        let known = if known.is_empty() { "none" } else { &known };
        return Err(format!("Invalid -sort {name:?}: use name, signal or a reading. Current readings: {known}."));
    }
    sort_by_value(devices, |device| Some(device.reading.as_ref()?.value));
    Ok(())
}

/// Adds since when boards are missing. The newest change of a node comes first.
fn date(devices: &mut [Device], changes: &[Transition]) {
    for device in devices.iter_mut().filter(|device| device.status == MISSING) {
        let last = changes.iter().find(|change| change.node.eq_ignore_ascii_case(&device.node));
        let time = last.and_then(|change| UNIX_EPOCH.checked_add(Duration::from_millis(change.unix_millis)));
        device.missing_since = time.map(|time| humantime::format_rfc3339_seconds(time).to_string());
        device.missing_since_local = last.map(|change| local_time::show(change.unix_millis));
    }
}

/// Returns the boards and devices, sorted by name.
fn devices(health: &Health<'_>) -> Vec<Device> {
    let mut causes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let symptoms = health.symptoms();
    // What one agent observes in gossip changes no status.
    for symptom in symptoms.iter().filter(|it| it.kind != ProblemKind::Gossip) {
        let is_named =
            symptom.kind != ProblemKind::Failed && symptom.check.is_some_and(|check| check.id() != sleeping::CHECK);
        let parts = [symptom.service, if is_named { symptom.name } else { "" }, symptom.output.trim()];
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        causes.entry(symptom.node).or_default().extend((!parts.is_empty()).then(|| parts.join(": ")));
    }
    let all = [ListingKind::Boards, ListingKind::Devices].into_iter().flat_map(|kind| health.items(kind));
    let all: BTreeMap<&str, Item<'_>> = all.map(|item| (item.name, item)).collect();
    let mut causes_of = |name: &str| causes.remove(name).unwrap_or_default();
    let mut devices: Vec<_> = all.values().filter_map(|item| device(item, causes_of(item.name))).collect();
    let nodes = health.items(ListingKind::Nodes);
    for item in
        nodes.iter().filter(|item| NodeKind::of_item(item) == Some(NodeKind::Board) && !all.contains_key(item.name))
    {
        devices.extend(device(item, causes_of(item.name)).map(|board| Device { status: JOINING.to_owned(), ..board }));
    }
    // A sleeping device has no node before its first report.
    for symptom in symptoms.iter().filter(|it| it.kind == ProblemKind::NeverJoined && !all.contains_key(it.node)) {
        devices.push(Device {
            node: symptom.node.to_owned(),
            site: symptom.site.to_owned(),
            status: NEVER_JOINED.to_owned(),
            causes: causes_of(symptom.node),
            gateway: Some(String::new()),
            ..Device::default()
        });
    }
    devices.sort_by(|a, b| a.node.cmp(&b.node));
    devices
}

fn device(item: &Item<'_>, causes: Vec<String>) -> Option<Device> {
    let (node, meta) = (item.node?, |key: &str| item.meta(key).map(str::to_owned));
    let gateway = meta(sleeping::GATEWAY).or(meta(sleeping::BROKER)).filter(|_| NodeKind::of(node).is_device());
    let report = node.checks.iter().find(|check| [CHECK, sleeping::CHECK].contains(&check.id()));
    let report = with_reason(node, report.map_or("", |check| check.output()));
    let keys = updates::metadata(node).into_iter().flat_map(|it| [it.everyday_key, it.emergency_key]).flatten();
    let remote = RemoteRecord::of_node(node);
    Some(Device {
        node: node.name.to_owned(),
        address: node.address.to_owned(),
        site: node.site().to_owned(),
        board: meta(BOARD).unwrap_or_default(),
        firmware: meta(FIRMWARE).unwrap_or_default(),
        lictor_version: remote.as_ref().and_then(|it| Version::parse(&it.version)).map(|it| it.to_string()),
        remote,
        is_awaited: Awaited::of_node(node).is_some(),
        status: match item.status() {
            _ if item.failed => MISSING,
            _ if item.has_never_joined() => NEVER_JOINED,
            status => status.as_str(),
        }
        .to_owned(),
        causes,
        missing_since: None,
        missing_since_local: None,
        problem: item.registration_problem().map(str::to_owned),
        report: report.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        reading: None,
        release: meta(RELEASE),
        update: meta(UPDATE),
        wifi: meta(WIFI_KEY),
        update_keys: keys.map(|key| key.to_string()).collect(),
        within: gateway.as_ref().and(meta(sleeping::WITHIN)).and_then(|seconds| seconds.parse().ok()),
        gateway,
    })
}

/// Returns a table of the boards, and one of the devices that sleep. The causes of problems follow each. `reading` is the
/// header of a column with the devices' readings.
fn tables(devices: &[Device], expendable: &[&str], reading: Option<&str>) -> String {
    let (asleep, boards): (Vec<&Device>, Vec<&Device>) = devices.iter().partition(|device| device.gateway.is_some());
    let mut parts = Vec::new();
    for (devices, table) in [(boards, table as fn(&[&Device]) -> Rows), (asleep, table_of_sleeping)] {
        let causes = devices.iter().flat_map(|one| one.causes.iter().map(|cause| (one.node.as_str(), cause.as_str())));
        let causes = trouble_lines(causes);
        let mut rows = with_sites(table(&devices), &devices);
        if let Some(header) = reading {
            let values = devices.iter().map(|device| device.reading.as_ref().map_or("-", |reading| &reading.text));
            rows.iter_mut().zip([header].into_iter().chain(values)).for_each(|(cells, text)| cells.extend(row([text])));
        }
        narrow(&mut rows, WIDTH, expendable);
        parts.extend((!devices.is_empty()).then(|| columns(&rows)));
        parts.extend((!causes.is_empty()).then(|| causes.join("\n")));
    }
    parts.join("\n\n")
}

/// The header of a table, and a row for each device.
type Rows = Vec<Vec<String>>;

/// Adds the column `Site`, if any device has one.
fn with_sites(mut rows: Rows, devices: &[&Device]) -> Rows {
    if devices.iter().any(|device| !device.site.is_empty()) {
        let sites = devices.iter().map(|device| if device.site.is_empty() { "-" } else { &device.site });
        for (cells, site) in rows.iter_mut().zip(["Site"].into_iter().chain(sites)) {
            cells.extend(row([site]));
        }
    }
    rows
}

fn table_of_sleeping(devices: &[&Device]) -> Rows {
    let mut rows = vec![row(["Node", "Address", "Gateway", "Status", "Within", "Battery"])];
    let has_signal = devices.iter().any(|device| device.report.contains_key("rssi"));
    rows[0].extend(has_signal.then(|| "RSSI".to_owned()));
    for Device { node, address, gateway, status, within, report, .. } in devices {
        let within = within.map_or("-".to_owned(), |seconds| format!("{seconds}s"));
        let told = |name: &str| report.get(name).map_or("-", String::as_str);
        let mut cells =
            row([node, address, gateway.as_deref().unwrap_or("-"), status_in_words(status), &within, told("battery")]);
        cells.extend(has_signal.then(|| told("rssi").to_owned()));
        rows.push(cells);
    }
    rows
}

fn table(devices: &[&Device]) -> Rows {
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
        "Lictor",
        "No answer since",
    ])];
    let has_releases = devices.iter().any(|device| device.release.is_some());
    if has_releases {
        rows[0].extend(["Release", "Update"].map(str::to_owned));
    }
    let has_keys = devices.iter().any(|device| !device.update_keys.is_empty());
    rows[0].extend(has_keys.then(|| "Keys".to_owned()));
    let has_remote = devices.iter().any(|device| device.remote.is_some());
    rows[0].extend(has_remote.then(|| "Connection".to_owned()));
    let has_wifi = devices.iter().any(|device| device.wifi.is_some());
    rows[0].extend(has_wifi.then(|| "Wi-Fi".to_owned()));
    for device in devices {
        let told = |name: &str| device.report.get(name).map_or("-", String::as_str);
        let Device { node, address, board, firmware, status, .. } = *device;
        let mut cells = row([node, address, board, firmware, status_in_words(status)]);
        cells.extend(["uptime", "reset", "rssi", "sent", "received"].map(|name| told(name).to_owned()));
        cells.push(device.lictor_version.clone().unwrap_or("unknown".to_owned()));
        cells.push(device.missing_since_local.clone().unwrap_or("-".to_owned()));
        if has_releases {
            cells.extend(
                [device.release.clone(), device.update.as_deref().map(update_in_words)]
                    .map(|text| text.unwrap_or("-".to_owned())),
            );
        }
        cells.extend(
            has_keys.then(|| if device.update_keys.is_empty() { "-".to_owned() } else { device.update_keys.join(" ") }),
        );
        let connection = match &device.remote {
            Some(remote) => format!("remote from {}", remote.source),
            None if device.is_awaited => "-".to_owned(),
            None => "gossip".to_owned(),
        };
        cells.extend(has_remote.then_some(connection));
        cells.extend(has_wifi.then(|| device.wifi.clone().unwrap_or("-".to_owned())));
        rows.push(cells);
    }
    rows
}

fn status_in_words(status: &str) -> &str {
    match status {
        MISSING => ProblemKind::Failed.title(),
        NEVER_JOINED => ProblemKind::NeverJoined.title(),
        status => status,
    }
}

/// Returns the state of an OTA update with the words of the web UI. Boards send shorter ones.
fn update_in_words(state: &str) -> String {
    match state.split_once(' ') {
        Some((what, "loading")) => format!("{what} downloading"),
        Some((what, "waiting")) => format!("{what} waiting to restart"),
        Some((what, "trial")) => format!("{what} on trial"),
        Some((what, "returned")) => format!("{what} rolled back"),
        _ => state.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::{HealthCheck, NodeInfo};
    use agent_health::{Finding, registration};
    use serde_json::{Value, json};

    use super::*;

    fn tables(devices: &[Device]) -> String {
        super::tables(devices, &[], None)
    }

    #[test]
    fn the_table_fits_on_a_terminal() {
        for name in ["pump".to_owned(), "x".repeat(63)] {
            let meta = json!({"board": "w5500-evb-pico", "release": "16", "update": "17 loading", "site": "acme"});
            let devices =
                listed(json!([{"Node": name, "Address": "192.168.178.123", "Meta": meta}]), json!([]), Vec::new());
            let shown = super::tables(&devices, &EXPENDABLE, None);
            assert!(shown.lines().all(|line| line.len() <= WIDTH), "{shown}");
            assert!([&name, "passing", "17 downloading", "acme"].iter().all(|cell| shown.contains(cell)), "{shown}");
        }
    }

    fn listed(nodes: Value, checks: Value, findings: Vec<Finding>) -> Vec<Device> {
        snapshot(nodes, checks, findings).with(devices)
    }

    fn snapshot(nodes: Value, checks: Value, findings: Vec<Finding>) -> Snapshot {
        let mut nodes: Vec<NodeInfo> = serde_json::from_value(nodes).unwrap();
        for check in serde_json::from_value::<Vec<HealthCheck>>(checks).unwrap() {
            nodes.iter_mut().find(|node| node.node == check.node).unwrap().checks.get_or_insert_default().push(check);
        }
        Snapshot::new(nodes, Findings { findings, ..Findings::default() })
    }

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
        let mut devices = listed(nodes, checks, Vec::new());
        let members = json!([
            {"Name": "a", "Status": 1, "Tags": {"build": "1.8.7", "lictor": "0.2.0"}},
            {"Name": "c", "Status": 4, "Tags": {"build": "1.8.7"}},
        ]);
        add_versions(&mut devices, &serde_json::from_value::<Vec<_>>(members).unwrap());
        let changes = json!([{"Node": "c", "UnixMillis": 1_798_000_000_000u64}, {"Node": "c", "UnixMillis": 5}]);
        date(&mut devices, &serde_json::from_value::<Vec<_>>(changes).unwrap());
        assert_eq!(devices[2].missing_since.as_deref(), Some("2026-12-23T04:26:40Z"));
        assert_eq!(
            tables(&devices).replace(&local_time::show(1_798_000_000_000), "LOCAL TIME"),
            "Node  Address   Board        Firmware  Status     Uptime  Reset     RSSI  Sent/h  Received/h  Lictor   No answer since\n\
             a     10.0.0.1  lm3s6965evb  0.1.0     critical   3d      watchdog  -     500k    700k        0.2.0    -\n\
             b     10.0.0.2  esp32-c3               passing    -       -         -     -       -           unknown  -\n\
             c     10.0.0.6  pico-w       0.1.0     no answer  9d      power-on  -     -       -           unknown  LOCAL TIME\n\n\
             a: other: uptime=9d\n\n\
             Node     Address   Gateway  Status    Within  Battery\n\
             kitchen  10.0.0.4  server   passing   300s    83\n\
             lamp     10.0.0.5  mq:1883  critical  -       -\n\n\
             lamp: lamp/status: offline"
        );
        assert_eq!(devices[0].report["writes"], "2");
    }

    #[test]
    fn a_provisioned_board_has_never_joined() {
        let check = HealthCheck { node: "spare".into(), ..agent_health::Awaited::First.check() };
        let devices = listed(json!([{"Node": "spare"}]), json!([check]), Vec::new());
        assert_eq!(devices[0].status, "never-joined");
        assert!(tables(&devices).contains("  never joined  "), "{}", tables(&devices));
    }

    #[test]
    fn the_lowest_reading_comes_first() {
        let reports = [("a", "heap=900"), ("b", "rssi=-9"), ("c", "rssi=-100 heap=41000"), ("d", "rssi=-61")];
        let nodes = reports.map(|(node, _)| json!({"Node": node, "Meta": {"board": "pico-w"}}));
        let checks = reports
            .map(|(node, output)| json!({"Node": node, "CheckID": "board", "Status": "passing", "Output": output}));
        let snapshot = snapshot(json!(nodes), json!(checks), Vec::new());
        let sorted = |name| {
            let mut devices = snapshot.with(devices);
            snapshot.with(|health| sort_by_reading(&mut devices, health, name)).map(|()| devices)
        };
        let names = |name| sorted(name).unwrap().iter().map(|device| device.node.as_str()).collect::<String>();
        assert_eq!([names(SIGNAL), names("heap")], ["cdba", "acbd"]);
        let shown = super::tables(&sorted("heap").unwrap(), &[], Some("heap"));
        let column: Vec<_> = shown.lines().filter_map(|line| line.rsplit("  ").next()).map(str::trim).collect();
        assert_eq!(column, ["heap", "900 B", "41000 B", "-", "-"]);
        assert!(sorted("heat").unwrap_err().ends_with("Current readings: heap, rssi."));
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
        let found = listed(
            nodes,
            checks,
            Finding::announced("tagged", [("build", "1.8.7"), ("sync", "no-token")].into_iter(), true),
        );
        let statuses: Vec<String> = found.iter().map(|one| format!("{} {}", one.node, one.status)).collect();
        assert_eq!(
            statuses,
            [
                "dead missing",
                "elsewhere passing",
                "joining joining",
                "never warning",
                "revoked warning",
                "tagged warning"
            ]
        );
        let shown = tables(&found);
        assert!(
            shown.contains("\n\nnever: unknown\nrevoked: refused\ntagged: cannot register: it has no ACL"),
            "{shown}"
        );
    }

    #[test]
    fn a_remote_board_has_its_source_and_version_even_without_a_model() {
        let nodes = json!([{"Node": "a", "Meta": {"board": "pico-w"}}, {"Node": "b", "Meta": {}}]);
        let notes = "interval=30s version=0.3.0 source=203.0.113.7";
        let check = json!({"Node": "b", "CheckID": ALIVE, "Status": "passing", "Type": "remote", "Notes": notes});
        let shown = tables(&listed(nodes, json!([check]), Vec::new()));
        assert!(shown.contains("  Connection\n") && shown.contains("  gossip\n"), "{shown}");
        assert!(shown.ends_with("0.3.0    -                remote from 203.0.113.7"), "{shown}");
    }

    #[test]
    fn boards_that_are_updated_say_so() {
        let meta = json!({"board": "pico-w", "firmware": "0.1.0", "release": "16", "update": "17 refused: not newer"});
        let nodes = json!([{"Node": "a", "Address": "10.0.0.1", "Meta": meta}]);
        let shown = tables(&listed(nodes, json!([]), Vec::new()));
        assert!(shown.lines().next().unwrap().ends_with("No answer since  Release  Update"), "{shown}");
        assert!(shown.ends_with("16       17 refused: not newer"), "{shown}");
        assert_eq!(update_in_words("17 returned"), "17 rolled back");
        let meta = json!({"board": "pico-w", "release": "16", "update_keys": "AAECAwQF ////////", "crash_loop": "17"});
        let shown = tables(&listed(json!([{"Node": "a", "Address": "10.0.0.1", "Meta": meta}]), json!([]), Vec::new()));
        assert!(
            shown.ends_with("AAECAwQF ////////\n\na: release 17 went into a crash loop, and was rolled back to 16"),
            "{shown}"
        );
    }
}
