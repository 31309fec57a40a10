//! Feeds the same announcements and messages to the real Home Assistant and to a gateway, through mosquitto and with
//! restarts. Both must agree on the availability of each entity.
//!
//! Needs Home Assistant, which `tests/clients.sh` downloads. With `LICTOR_WRITE=1`, the small house writes the sample
//! that `agent-devices` replays in its own tests.

mod agreement;
mod dialects;
mod house;
mod rounds;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    process::Command,
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use agent_tests::{
    Result,
    cli::output,
    clients,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    devices::Broker,
    http::{list, text},
    peers::root,
    ports::Network,
    process::Process,
    wait,
};
use bytes::BytesMut;
use rumqttc::{Connect, Packet, Publish, QoS};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::{
    agreement::{Entities, agrees},
    house::{House, Kind, Message},
    rounds::{Event, Round},
};

/// After its start, a gateway waits two minutes before it believes a retained "offline". Home Assistant needs a minute
/// for thousands of entities.
const ROUND_TIMEOUT: Duration = Duration::from_secs(400);
/// Longer than a gateway holds a last will back, and than the short `expire_after`.
const STEADY: Duration = Duration::from_secs(7);
/// Each comparison reads megabytes.
const POLL_PAUSE: Duration = Duration::from_secs(2);
const SAMPLE: &str = "agent-std/devices/src/mqtt/tests/home-assistant.jsonl";

/// Home Assistant with its config directory.
struct HomeAssistant {
    process: Process,
    folder: TempDir,
}

impl HomeAssistant {
    fn start(broker: &Broker) -> Result<Self> {
        let (installed, folder) = (clients::get("homeassistant")?, tempfile::tempdir()?);
        let mut command = Command::new(installed.join("bin/python"));
        command.env("PYTHONPATH", installed.join("packages")).arg(root().join("tests/clients/home_assistant.py"));
        command.args([broker.address().ip().to_string(), broker.address().port().to_string()]);
        command.args([Broker::USER, Broker::PASSWORD]).arg(folder.path());
        Ok(HomeAssistant { process: Process::start("Home Assistant", command, &folder.path().join("log"))?, folder })
    }

    /// Returns the entities by the names of their devices.
    fn devices(&mut self) -> Result<BTreeMap<String, Entities>> {
        self.process.check_running().expect("Home Assistant keeps running");
        Ok(serde_json::from_slice(&fs::read(self.folder.path().join("entities.json"))?)?)
    }
}

/// Writes messages in their order, and waits until the broker has them all.
fn publish(broker: &Broker, messages: &[Message]) -> Result<()> {
    let mut stream = wait::until("the broker", SETTLE_TIMEOUT, || Ok(TcpStream::connect(broker.address())?))?;
    let mut connect = Connect::new("house");
    connect.set_login(Broker::USER, Broker::PASSWORD);
    let packets = messages.iter().map(|(topic, payload, retain)| {
        Packet::Publish(Publish { retain: *retain, ..Publish::new(topic, QoS::AtMostOnce, payload.as_bytes()) })
    });
    let mut bytes = BytesMut::new();
    for packet in [Packet::Connect(connect)].into_iter().chain(packets).chain([Packet::PingReq]) {
        packet.write(&mut bytes, usize::MAX)?;
    }
    stream.set_read_timeout(Some(SETTLE_TIMEOUT))?;
    stream.write_all(&bytes)?;
    // CONNACK and PINGRESP.
    Ok(stream.read_exact(&mut [0; 6])?)
}

/// Returns the status and output of all checks, by the names of their devices.
fn checks(agent: &Agent) -> Result<BTreeMap<String, (String, String)>> {
    let (nodes, checks) = (agent.http.get("/v1/catalog/nodes")?, agent.http.get("/v1/health/state/any")?);
    let names: BTreeMap<&str, &str> =
        list(&nodes).iter().map(|node| (text(node, "Node"), text(&node["Meta"], "display_name"))).collect();
    let mut found = BTreeMap::new();
    for check in list(&checks).iter().filter(|check| text(check, "CheckID") == "device") {
        let name = names.get(text(check, "Node")).ok_or("a node has just appeared")?;
        let known =
            found.insert(name.to_string(), (text(check, "Status").to_owned(), text(check, "Output").to_owned()));
        wait::check(known.is_none(), || format!("the device {name} has two nodes"))?;
    }
    Ok(found)
}

/// Compares both programs once. Returns what Home Assistant shows.
fn compare(
    house: &House,
    (number, round): (usize, &Round),
    judge: &mut HomeAssistant,
    agent: &Agent,
) -> Result<BTreeMap<String, Entities>> {
    thread::sleep(POLL_PAUSE);
    let (theirs, ours) = (judge.devices()?, checks(agent)?);
    let last = format!("round-{number}");
    wait::check(theirs.get(&last).is_some_and(|entities| entities[&last]), || format!("{last} is missing"))?;
    let names: BTreeSet<&String> = theirs.keys().chain(ours.keys()).chain(&round.moving).collect();
    let differing = names.into_iter().filter(|name| match round.moving.contains(name) {
        true => theirs.contains_key(*name) || !ours.contains_key(*name),
        false => !agrees(theirs.get(*name), ours.get(*name).map(|(status, output)| (&**status, &**output))),
    });
    let differing: Vec<&String> = differing.collect();
    wait::check(differing.is_empty(), || {
        let describe = |name: &&String| {
            let device = house.devices.iter().find(|device| device.name == **name);
            let own = round.messages.iter().filter(|(topic, ..)| topic.split('/').any(|level| level == *name));
            let (announced, own) = (device.map(|device| json!(device.announcements)), json!(own.collect::<Vec<_>>()));
            format!("\n{name}: {:?} and {:?}\n  {}\n  {own}", theirs.get(*name), ours.get(*name), json!(announced))
        };
        format!("{} devices differ{}", differing.len(), differing.iter().take(8).map(describe).collect::<String>())
    })?;
    Ok(theirs)
}

/// Runs all rounds with this many entities. Returns each with what Home Assistant has shown after it.
fn run(entities: usize) -> Vec<Value> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let mut house = House::new(entities, now);
    let rounds = rounds::all(&mut house);
    let network = Network::free().unwrap();
    // Home Assistant would miss retained messages otherwise.
    let more = "max_queued_messages 1000000\n";
    let mut broker = Broker::start((network.address(2), network.ports.serf_wan).into(), more).unwrap();
    publish(&broker, &rounds[0].messages).unwrap();
    let mut judge = HomeAssistant::start(&broker).unwrap();
    let settings = json!({"check_update_interval": "1s", "lictor": {"devices": {"port": 0, "mqtt": broker.url()}}});
    let mut agent = Cluster::plain().network(network).settings(settings).start_server().unwrap();
    let (mut recorded, mut seen) = (Vec::new(), BTreeSet::new());
    for (number, round) in rounds.iter().enumerate() {
        let start = Instant::now();
        match round.event {
            Event::Start => {}
            Event::Live => publish(&broker, &round.messages).unwrap(),
            Event::GatewayRestart => {
                agent.kill().unwrap();
                publish(&broker, &round.messages).unwrap();
                agent.restart().unwrap();
            }
            Event::BrokerRestart => {
                broker.stop().unwrap();
                broker.restart().unwrap();
                publish(&broker, &round.messages).unwrap();
            }
        }
        let mut steady: Option<(Instant, BTreeMap<String, Entities>)> = None;
        let mut reported = start;
        let shown = wait::until(round.title, ROUND_TIMEOUT, || {
            let before = steady.take();
            let shown = compare(&house, (number, round), &mut judge, &agent).inspect_err(|error| {
                if reported.elapsed() > Duration::from_secs(30) {
                    reported = Instant::now();
                    println!("{}: still waiting: {error}", round.title);
                }
            })?;
            let since = before.filter(|(_, before)| *before == shown).map_or_else(Instant::now, |(since, _)| since);
            steady = Some((since, shown.clone()));
            wait::check(since.elapsed() >= STEADY, || "both agree, but not for long".to_owned()).map(|()| shown)
        });
        let shown = shown.unwrap_or_else(|error| panic!("{error}"));
        let all = || shown.values().flatten();
        let (count, available) = (all().count(), all().filter(|(_, is_available)| **is_available).count());
        println!("{}: {count} entities agree, {available} are available, after {:.0?}", round.title, start.elapsed());
        seen.extend(all().map(|(id, _)| id.clone()).filter(|id| id.starts_with('d') && !id.ends_with("_plain")));
        if number == 1 {
            invalid_announcements_are_listed(&house, &agent);
        }
        recorded.push(json!({
            "title": round.title, "event": format!("{:?}", round.event), "date": now, "messages": round.messages,
            "moving": round.moving, "home_assistant": shown,
        }));
    }
    assert_eq!(seen.len(), house.entities, "Home Assistant has created all entities");
    recorded
}

fn invalid_announcements_are_listed(house: &House, agent: &Agent) {
    wait::until("the list of unusable announcements", SETTLE_TIMEOUT, || {
        let listed = output(&mut agent.cli().command("device list"))?;
        let mut invalid = house.devices.iter().filter(|device| device.kind == Kind::Invalid);
        let missing = invalid.find(|device| !listed.contains(&device.announcements[0].0));
        wait::check(missing.is_none(), || format!("{:?}", missing.map(|device| &device.announcements)))
    })
    .unwrap();
}

#[test]
fn both_agree_on_a_large_house() {
    run(5000);
}

#[test]
fn both_agree_on_the_sample() {
    let rounds = run(160);
    if std::env::var_os("LICTOR_WRITE").is_some() {
        fs::write(root().join(SAMPLE), rounds.iter().map(|round| format!("{round}\n")).collect::<String>()).unwrap();
    }
}
