//! `device update` and `device configure` in the secure cluster. The boards are entries in the catalog that obey at once. A Serf
//! agent is the member of each, or the leader would mark them as dead. The simulator of `agent-rollout` has the boards' own
//! logic, and the test `secure_updates` an emulated board.

use std::{collections::BTreeMap, fs, time::Duration};

use agent_embedded::update::{Order, SettingsOrder};
use agent_tests::{
    cluster::{Cluster, SETTLE_TIMEOUT},
    http::{list, text},
    process::Process,
    releases::{Owner, write_bytes_as_firmware},
    serf::Serf,
    wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use rustix::process::Signal;
use serde_json::json;

/// The rules that the manual names for the operator.
const RULES: &str = r#"
    node_prefix "" { policy = "read" }
    service_prefix "" { policy = "read" }
    session "server-1" { policy = "write" }
    key_prefix "lictor/firmware/" { policy = "write" }
    key_prefix "lictor/updates/" { policy = "write" }"#;

#[derive(Default)]
struct Board {
    host: u8,
    /// `None` while it is off.
    member: Option<Serf>,
    site: &'static str,
    release: u32,
    update: String,
    /// It loses its service on trial.
    is_harmed: bool,
    /// The attempts of the settings that it has kept.
    settings: Vec<u32>,
}

struct Fleet {
    boards: BTreeMap<&'static str, Board>,
    /// The token with which commands run.
    token: String,
    owner: Owner,
    cluster: Cluster,
}

impl Fleet {
    fn start() -> Self {
        let cluster = Cluster::secure().start().unwrap();
        let board = |(name, site)| (name, Board { host: cluster.next_host(), site, release: 1, ..Board::default() });
        let boards = [("b1", "shop"), ("b2", "lab"), ("b3", "shop")].map(board).into();
        let token = cluster.create_token("operator", RULES).unwrap();
        let mut fleet = Fleet { boards, token, owner: Owner::new().unwrap(), cluster };
        ["b1", "b2", "b3"].into_iter().for_each(|name| fleet.switch(name, true));
        fleet
    }

    /// Switches a board on or off, and waits until the leader has noticed.
    fn switch(&mut self, name: &str, is_on: bool) {
        let (board, network) = (self.boards.get_mut(name).unwrap(), self.cluster.network);
        if is_on {
            let key = fs::read_to_string(self.cluster.path("cluster/gossip-key")).unwrap();
            let tags = ["role=node", "dc=dc1"];
            let member = Serf::start_as(name.into(), &tags, network, board.host, "serf", Some(key.trim())).unwrap();
            member.call(&["join", &self.cluster.server().gossip().to_string()]).unwrap();
            board.member = Some(member);
        } else {
            board.member.take().unwrap().kill().unwrap();
        }
        let status = if is_on { "passing" } else { "critical" };
        self.cluster.node(name).wait_for_check("serfHealth", status).unwrap();
        self.play();
    }

    /// Signs three bytes as firmware, and returns the path of the release.
    fn sign(&self, board: &str, number: u32, content: &[u8; 3]) -> String {
        let folder = self.owner.path("firmware");
        write_bytes_as_firmware(&folder, content).unwrap();
        self.owner.sign(board, number, &folder).unwrap().display().to_string()
    }

    /// The keys and values below `lictor/`.
    fn keys(&self) -> BTreeMap<String, Vec<u8>> {
        let pairs = self.cluster.get("/v1/kv/lictor/?recurse").unwrap_or_default();
        let pair = |pair| (text(pair, "Key").to_owned(), BASE64_STANDARD.decode(text(pair, "Value")).unwrap());
        list(&pairs).iter().map(pair).collect()
    }

    /// Lets each board obey its order, and register.
    fn play(&mut self) {
        let keys = self.keys();
        for (name, board) in self.boards.iter_mut().filter(|(_, board)| board.member.is_some()) {
            let order = keys.get(&format!("lictor/updates/{name}")).map_or(&[][..], Vec::as_slice);
            let mut release = board.release;
            board.update = match (Order::read(order), SettingsOrder::read(order)) {
                (Some(Order { keep: true, ticket, .. }), _) => {
                    board.release = ticket.release();
                    release = board.release;
                    String::new()
                }
                (Some(Order { ticket, .. }), _) => {
                    release = ticket.release();
                    format!("{release} trial")
                }
                (_, Some(SettingsOrder::Try(parcel))) => {
                    assert_eq!(parcel.node, *name);
                    "settings trial".to_owned()
                }
                (_, Some(SettingsOrder::Keep(attempt))) => {
                    board.settings.extend((!board.settings.contains(&attempt)).then_some(attempt));
                    String::new()
                }
                _ => String::new(),
            };
            let meta = json!({"board": "pico-w", "release": release.to_string(), "update": board.update, "site": board.site,
                              "settings_format": "7"});
            let mut node = json!({"Node": name, "Address": self.cluster.network.address(board.host), "NodeMeta": meta});
            if board.is_harmed && !board.update.is_empty() {
                self.cluster.put("/v1/catalog/deregister", &json!({"Node": name, "ServiceID": "thermo"})).unwrap();
            } else {
                node["Service"] = json!({"Service": "thermo"});
            }
            self.cluster.put("/v1/catalog/register", &node).unwrap();
        }
    }

    fn spawn(&self, line: &str) -> Process {
        let command = self.cluster.cli().with_token(&self.token).command(line);
        let log = tempfile::NamedTempFile::new_in(self.cluster.path("")).unwrap().keep().unwrap().1;
        Process::start(line, command, &log).unwrap()
    }

    fn play_until(&mut self, what: &str, mut is_done: impl FnMut(&Self) -> bool) {
        wait::until(what, SETTLE_TIMEOUT, || {
            self.play();
            wait::check(is_done(self), || format!("{:?}", self.keys().keys()))
        })
        .unwrap();
    }

    /// Plays the boards until a command has ended with `code`. Returns its output, which must have all `parts`.
    fn ends(&mut self, mut process: Process, code: i32, parts: &[&str]) -> String {
        self.play_until("the end of the command", |_| process.check_running().is_err());
        let (status, shown) = (process.wait(Duration::from_secs(9)).unwrap(), process.log());
        assert_eq!(status.code(), Some(code), "{shown}");
        parts.iter().for_each(|part| assert!(shown.contains(part), "{part:?} is not in {shown}"));
        shown
    }

    fn run(&mut self, line: &str, code: i32, parts: &[&str]) -> String {
        self.ends(self.spawn(line), code, parts)
    }

    fn releases(&self) -> Vec<u32> {
        self.boards.values().map(|board| board.release).collect()
    }
}

#[test]
fn a_fleet_is_updated_in_stages_and_boards_catch_up() {
    let mut fleet = Fleet::start();
    let file = fleet.sign("pico-w", 2, b"abc");
    fleet.cluster.request("PUT", "/v1/kv/lictor/firmware/pico-w/1/a/0000", "old").unwrap();
    let before = fleet.keys();
    fleet.run(&format!("device update -dry-run -most=2 {file}"), 0, &["Group 1: b1\nGroup 2: b2, b3\nDry run: 3 of 3"]);
    assert_eq!(fleet.keys(), before);
    fleet.run(&format!("device update -node-meta=site=moon {file}"), 1, &["selects none of the 3 boards"]);
    fleet.run("device update -follow", 1, &["No release is wanted"]);

    let update = |flags: &str| format!("device update -watch=0s {flags}{file}");
    fleet.run(&update("-node-meta=site=lab "), 0, &["All selected boards have release 2: 1 of 1"]);
    assert_eq!(fleet.releases(), [1, 2, 1]);
    assert!(!fleet.run("status", 0, &[]).contains("is wanted"));

    fleet.switch("b3", false);
    fleet.run(&update(""), 1, &["b3: it is not a member now\n2 of 3 boards have release 2; failed: 0, left out: 1"]);
    let stored = ["firmware/pico-w/2/a/0000", "firmware/pico-w/2/b/0000", "updates/.wanted/pico-w"];
    assert_eq!(Vec::from_iter(fleet.keys().into_keys()), stored.map(|key| format!("lictor/{key}")));

    fleet.switch("b3", true);
    fleet.run("status -check", 1, &["b3", "it runs release 1, and 2 is wanted"]);
    fleet.run("device list", 0, &["warning", "b3: it runs release 1, and 2 is wanted"]);
    fleet.run("device update -follow -node=b9", 1, &["select no board"]);
    let mut follow = fleet.spawn("device update -watch=0s -follow");
    fleet.play_until("the board to catch up", |_| follow.log().contains("All boards have release 2: 3 of 3"));
    assert!(!fleet.keys().contains_key("lictor/updates/.lock"), "it only holds the lock while it gives orders");
    follow.signal(Signal::TERM).unwrap();
    fleet.ends(follow, 0, &["b3: has kept release 2"]);
    assert!(!fleet.run("device list", 0, &[]).contains("is wanted"));
}

#[test]
fn nothing_is_sent_that_cannot_be_judged() {
    let mut fleet = Fleet::start();
    let file = fleet.sign("w5500-evb-pico", 2, b"abc");
    fleet.run(&format!("device update {file}"), 1, &["No board is a w5500-evb-pico"]);
    let file = fleet.sign("pico-w", 1, b"abc");
    fleet.run(&format!("device update -node=b9 {file}"), 1, &["b9: no pico-w has this name"]);
    fleet.run(&format!("device update {file}"), 0, &["All boards have release 1: 3 of 3"]);
    let (before, file) = (fleet.keys(), fleet.sign("pico-w", 1, b"xyz"));
    fleet.run(&format!("device update {file}"), 1, &["b1 runs other firmware as release 1"]);
    let file = fleet.sign("pico-w", 2, b"xyz");
    for (name, why) in [
        ("node_prefix", "ACLs hide nodes or services"),
        ("service_prefix", "ACLs hide nodes or services"),
        ("session", "needs session:write"),
        ("firmware", "needs write access to lictor/firmware/"),
        ("updates", "needs write access to lictor/updates/"),
    ] {
        let rules: Vec<_> = RULES.lines().filter(|rule| !rule.contains(name)).collect();
        fleet.token = fleet.cluster.create_token(name, &rules.join("\n")).unwrap();
        fleet.run(&format!("device update {file}"), 1, &[why]);
    }
    assert_eq!(fleet.keys(), before);
}

#[test]
fn orders_end_with_their_command_and_the_baseline_stays() {
    let mut fleet = Fleet::start();
    fleet.boards.get_mut("b1").unwrap().is_harmed = true;
    let file = fleet.sign("pico-w", 2, b"abc");
    let snapshot = fleet.cluster.path("before.snap").display().to_string();
    for is_restored in [false, true] {
        let mut update = fleet.spawn(&format!("device update -watch=9s {file}"));
        fleet.play_until("the harm to be seen", |_| update.log().contains("b1: its service thermo is missing"));
        if is_restored {
            fleet.cluster.manage(&["snapshot", "restore", &snapshot]).unwrap();
            fleet.ends(update, 1, &["Lost the lock"]);
        } else {
            update.signal(Signal::INT).unwrap();
            fleet.ends(update, 1, &["Interrupted"]);
            fleet.cluster.manage(&["snapshot", "save", &snapshot]).unwrap();
        }
        let keys: Vec<String> = fleet.keys().into_keys().filter(|key| key.starts_with("lictor/updates/")).collect();
        assert_eq!(keys, ["lictor/updates/.before/b1"]);
        fleet.play();
    }
    fleet.run(&format!("device update -watch=0s -most=2 -ignore=thermo {file}"), 0, &["3 of 3"]);
}

#[test]
fn a_selection_does_not_hide_a_board_that_the_release_has_harmed() {
    let mut fleet = Fleet::start();
    let file = fleet.sign("pico-w", 2, b"abc");
    let mut update = fleet.spawn(&format!("device update -watch=0s -pause=1h {file}"));
    fleet.play_until("the pause", |_| update.log().contains("Watching the finished boards"));
    update.signal(Signal::INT).unwrap();
    fleet.ends(update, 1, &["Interrupted"]);
    fleet.switch("b1", false);
    for selection in ["-node-meta=release=1", "-node=b2"] {
        let line = format!("device update -dry-run {selection} {file}");
        fleet.run(&line, 0, &["b1: it has kept release 2, but it does not answer"]);
    }
}

#[test]
fn the_boards_of_a_table_get_their_settings_under_the_same_lock() {
    let mut fleet = Fleet::start();
    fs::write(fleet.cluster.path("boards.csv"), "Name;Seeds\r\nb1;10.0.0.1\r\nb3;10.0.0.1\r\n").unwrap();
    fs::write(fleet.cluster.path("gossip"), fleet.cluster.run("keygen").unwrap()).unwrap();
    let key_flag = fleet.owner.key_flag();
    fleet.run(&format!("device provision -encrypt-file=gossip {key_flag} -each=boards.csv -out=boards"), 0, &[]);
    let configure = format!("device configure -watch=0s -key={} -encrypt-file=gossip", fleet.owner.key().display());
    fleet.run(&format!("{configure} boards"), 1, &["pass its table with -each"]);
    fleet.run(&format!("{configure} -dry-run -each=boards.csv boards"), 0, &["Group 1: b1\nGroup 2: b3"]);

    let mut update = fleet.spawn(&format!("device update {}", fleet.sign("pico-w", 2, b"abc")));
    fleet.play_until("the first order", |fleet| fleet.boards["b1"].update == "2 trial");
    let waiting = fleet.spawn(&format!("{configure} -each=boards.csv boards"));
    fleet.play_until("the wait for the lock", |_| {
        waiting.log().contains("to finish: device update, release 2 for pico-w")
    });
    assert_eq!(fleet.boards["b1"].update, "2 trial");
    update.signal(Signal::INT).unwrap();
    fleet.ends(waiting, 0, &["All boards have the new settings: 2 of 2"]);
    assert_eq!(fleet.boards.values().map(|board| board.settings.len()).collect::<Vec<_>>(), [1, 0, 1]);
    let order = fleet.keys().into_keys().find(|key| key.starts_with("lictor/updates/"));
    assert_eq!(order, None, "settings do not stay in the store");
}
