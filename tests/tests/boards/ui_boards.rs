//! The web UI with emulated boards in a secure cluster. Nothing is written to the catalog by hand. This test takes the
//! pictures of the README and of `docs/ui.md`.

use std::{fs, time::Duration};

use agent_tests::{
    Result,
    browser::Browser,
    cluster::Cluster,
    cluster::Status,
    http::text,
    qemu::{self, Board, Forward, LM3S6965EVB},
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
/// The host of the first board. The servers come before it.
const FIRST: u8 = 4;

fn shows_boards() -> Result<()> {
    // An emulated board may answer late if the machine is busy.
    let gossip = json!({"probe_interval": "2s", "probe_timeout": "1s"});
    let mut cluster = Cluster::secure()
        .servers(3)
        .settings(json!({"ui": true, "node_meta": {"room": "office"}, "gossip_lan": gossip}))
        .start()?;
    let forwards: Vec<_> = (FIRST..).take(BOARDS.len()).map(|host| Forward::new(&cluster.network, host)).collect();
    let rows =
        BOARDS.iter().zip(&forwards).map(|((name, room), to)| format!("{name},{room},{}:{}\n", to.address, to.gossip));
    fs::write(cluster.path("boards.csv"), "name,meta.room,advertise\n".to_owned() + &rows.collect::<String>())?;
    cluster.run(&["device", "provision", "-cluster=cluster", "-each=boards.csv", "-out=boards"])?;
    let has_check = |node, status| wait::until(node, TIMEOUT, || cluster.shows_check(node, "temperature", status));
    let mut boards = Vec::new();
    for (at, (name, _)) in BOARDS[..BOARDS.len() - 1].iter().enumerate() {
        let (image, network) =
            (fs::read(cluster.path(&format!("boards/{name}.img")))?, qemu::Network::Forward(forwards[at]));
        boards.push(Board::start_with_page(&LM3S6965EVB, FIRST + at as u8, network, &image));
        has_check(name, "passing")?;
    }
    let [_, pump, gate, greenhouse, ..] = &mut boards[..] else { return Err("too few boards".into()) };

    greenhouse.set_sensor(345);
    gate.power_off();
    wait::until("the gate to fail", TIMEOUT, || cluster.sees("gate", Status::Failed))?;
    cluster.manage(&["silence", "gate", "-until=3d", "-reason=new power supply ordered"])?;
    for start in 2..=4 {
        pump.power_on();
        wait::until("the pump's new start", TIMEOUT, || {
            let node = cluster.get("/v1/catalog/node/pump")?;
            wait::check(text(&node["Node"]["Meta"], "lictor-start").starts_with(&format!("{start} ")), || {
                node.to_string()
            })
        })?;
        has_check("pump", "passing")?;
    }
    has_check("greenhouse", "warning")?;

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

#[test]
fn running_boards_are_shown_with_their_rooms_and_problems() {
    shows_boards().unwrap();
}
