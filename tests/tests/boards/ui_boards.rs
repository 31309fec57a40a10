//! The web UI with emulated boards in a secure cluster. Nothing is written to the catalog by hand. This test takes the
//! pictures of the README and of `docs/ui.md`.

use std::{fs, time::Duration};

use agent_tests::{
    Result,
    browser::Browser,
    cluster::{Cluster, Status},
    qemu::{Board, Forward, LM3S6965EVB, Network},
    wait,
};
use serde_json::json;

/// After a failed call, a board waits up to half a minute. This allows for several such waits on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);
/// Names and rooms. The last board stays in its drawer.
const BOARDS: [(&str, &str); 8] = [
    ("boiler", "cellar"),
    ("pump", "cellar"),
    ("gate", "garden"),
    ("greenhouse", "garden"),
    ("oven", "kitchen"),
    ("pantry", "kitchen"),
    ("workbench", "cellar"),
    ("pond", "garden"),
];

#[test]
fn running_boards_are_shown_with_their_rooms_and_problems() -> Result<()> {
    // An emulated board may answer late if the machine is busy.
    let gossip = json!({"probe_interval": "2s", "probe_timeout": "1s"});
    let settings = json!({"ui": true, "node_meta": {"room": "office"}, "gossip_lan": gossip});
    let cluster = Cluster::secure().servers(3).settings(settings).timeout(TIMEOUT).start()?;
    let hosts = BOARDS.map(|_| cluster.next_host());
    let mut table = "name,meta.room,advertise\n".to_owned();
    for ((name, room), host) in BOARDS.into_iter().zip(hosts) {
        table += &format!("{name},{room},{}:{}\n", cluster.network.address(host), cluster.network.ports.serf_lan);
    }
    fs::write(cluster.path("boards.csv"), table)?;
    cluster.run("device provision -cluster=cluster -each=boards.csv -out=boards")?;
    let mut boards = Vec::new();
    for ((name, _), host) in BOARDS[..BOARDS.len() - 1].iter().zip(hosts) {
        let image = fs::read(cluster.path(&format!("boards/{name}.img")))?;
        let network = Network::Forward(Forward::new(&cluster.network, host));
        boards.push(Board::start_with_page(&LM3S6965EVB, host, network, &image));
        cluster.node(name).wait_for_check("temperature", "passing")?;
    }
    let [_, pump, gate, greenhouse, ..] = &mut boards[..] else { return Err("too few boards".into()) };

    greenhouse.set_sensor(345);
    gate.power_off();
    cluster.node("gate").wait_for_status(Status::Failed)?;
    cluster.manage(&["silence", "gate", "-until=3d", "-reason=new power supply ordered"])?;
    for start in 2..=4 {
        pump.power_on();
        wait::until("the pump's new start", TIMEOUT, || {
            let found = cluster.node("pump").meta("lictor-start")?;
            wait::check(found.starts_with(&format!("{start} ")), || found)
        })?;
        cluster.node("pump").wait_for_check("temperature", "passing")?;
    }
    cluster.node("greenhouse").wait_for_check("temperature", "warning")?;

    let (http, browser) = (&cluster.servers[0].http, Browser::start()?);
    browser.resize(1280, 1080)?;
    browser.develop("Emulation.setScrollbarsHidden", &json!({"hidden": true}))?;
    browser.open(http, "/ui/")?;
    browser.click("Log in")?;
    browser.fill("dialog input[type=password]", &cluster.token)?;
    browser.click("Log in")?;
    browser.sees(&[
        "ACLs",
        "11 nodes",
        "Nodes by room",
        "garden 3 nodes",
        "34.5",
        "keeps restarting",
        "never joined",
    ])?;
    browser.sees(&["silenced", "new power supply ordered", "Problems 4"])?;
    browser.keep_picture("overview")?;
    browser.open(http, "/ui/dc1/nodes/pump")?;
    browser.sees(&["▲ keeps restarting", "3 restarts", "Availability, 7 days", "Identify", "cellar"])?;
    // Reading the page has opened all its details.
    browser.run("document.querySelectorAll('.item').forEach((item) => item.open = false)")?;
    browser.keep_picture("board")?;
    browser.ends_well(http, &["Failed to load resource"])
}
