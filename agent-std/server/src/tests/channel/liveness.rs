//! What the leader makes of the heartbeats of remote boards. These tests pause the clock, and use no connections.

use std::sync::{Mutex, atomic::Ordering};

use agent_base::{clock::UnixTime, member::MemberInfo};
use agent_core::pool::MemberStatus;
use tokio::{sync::mpsc, time::sleep};

use super::{
    remote::{ID, heartbeat},
    *,
};
use crate::{
    leader::{self, MemberNews},
    remote::{self, deadlines::WRITE_BURST},
};

const OTHER_ID: &str = "22222222-2222-2222-2222-222222222222";

async fn pass(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

impl Site {
    async fn leading() -> Self {
        let site = Site::start().await;
        site.set("board", true, None).await;
        tokio::spawn(remote::run(site.server.clone()));
        site
    }

    /// Forwards a heartbeat as another server does, and returns its receipt.
    async fn forward(&self, token: &str, source: &str, changes: Value) -> Value {
        let one = json!({"Heartbeat": heartbeat(changes), "Token": token, "Source": source});
        ask(&self.rpc, "Board.Heartbeats", "", json!({"Heartbeats": [one]})).await["Receipts"][0].take()
    }

    /// Returns the error, or an empty text.
    async fn beat(&self, changes: Value) -> String {
        self.forward("board", "203.0.113.7", changes).await["Error"].as_str().unwrap().to_owned()
    }

    pub(super) fn health(&self) -> HealthCheck {
        let state = self.server.store().state();
        state.node("oven").and_then(|it| it.checks.get(SERF_HEALTH)).map(|it| it.to_model()).unwrap_or_default()
    }

    fn writes(&self) -> u64 {
        self.consensus.index.load(Ordering::Relaxed)
    }

    async fn findings(&self) -> Value {
        let request = ListingRequest { findings: true, ..<_>::default() };
        let reply = ask(&self.rpc, "Internal.Listing", MASTER, json!(request)).await;
        serde_json::from_str::<Value>(reply["Page"].as_str().unwrap()).unwrap()["Findings"].take()
    }
}

#[tokio::test(start_paused = true)]
async fn only_changes_are_written_and_silence_is_late_and_then_critical() {
    let site = Site::leading().await;
    assert_eq!(site.forward("board", "203.0.113.7", json!({})).await["Sync"], true);
    assert_eq!(site.health().notes, "interval=30s version=0.2.0 source=203.0.113.7");
    let session = json!({"Op": "create", "Session": {"Node": "oven", "NodeChecks": [SERF_HEALTH]}});
    ask(&site.rpc, "Session.Apply", MASTER, session).await;
    let writes = site.writes();
    for _ in 0..20 {
        pass(31).await;
        assert_eq!(site.findings().await, json!([]));
        assert_eq!(site.forward("board", "203.0.113.7", json!({})).await["Sync"], false);
    }
    pass(49).await;
    assert_eq!(site.findings().await[0]["Kind"], "late");
    pass(40).await;
    assert_eq!((site.writes(), site.server.store().state().sessions().count()), (writes, 1));
    pass(3).await;
    assert_eq!([site.health().status, site.health().output], [CRITICAL, "no heartbeat for 90 s"]);
    assert_eq!((site.findings().await, site.server.store().state().sessions().count()), (json!([]), 0));
    pass(600).await;
    assert_eq!(site.writes(), writes + 1);

    site.beat(json!({"Problem": "denied"})).await;
    assert!(site.health().status == WARNING && site.health().output.contains("lacks a permission"));
    site.set("board", false, None).await;
    assert_eq!(site.beat(json!({})).await, "ACL not found");
    pass(92).await;
    assert!(site.health().status == CRITICAL && site.health().output.contains("token was deleted"));
}

#[tokio::test(start_paused = true)]
async fn elections_restores_and_pauses_give_grace() {
    let site = Site::leading().await;
    site.beat(json!({})).await;
    let save = SnapshotRequest { datacenter: "dc1".into(), token: MASTER.into(), ..<_>::default() };
    let (_, archive) = site.server.snapshot(save.clone(), <_>::default()).await.unwrap();
    tokio::time::advance(Duration::from_secs(600)).await;
    pass(80).await;
    site.consensus.view.send_modify(|view| view.term += 1);
    pass(89).await;
    assert_eq!(site.health().status, PASSING);
    pass(4).await;
    assert_eq!(site.health().status, CRITICAL);

    let restore = SnapshotRequest { op: SnapshotRequest::RESTORE, ..save };
    site.server.snapshot(restore.clone(), archive.clone()).await.unwrap();
    pass(80).await;
    assert_eq!(site.health().status, PASSING);
    for sync in [true, false] {
        assert_eq!(site.forward("board", "203.0.113.7", json!({})).await["Sync"], sync);
    }
    site.server.snapshot(restore, archive).await.unwrap();
    pass(93).await;
    assert_eq!(site.health().status, CRITICAL, "it has only been alive in the archive");
}

#[tokio::test(start_paused = true)]
async fn heartbeats_cause_few_writes_whatever_they_say() {
    let changes = [
        json!({"Leaving": true}),
        json!({"Interval": 900}),
        json!({"Problem": "denied"}),
        json!({"Address": "10.0.0.2"}),
        json!({"Version": "9"}),
    ];
    for change in changes {
        let site = Site::leading().await;
        let before = site.writes();
        for _ in 0..100 {
            site.beat(json!({})).await;
            site.beat(change.clone()).await;
        }
        // Each registration allows one leave.
        assert!(site.writes() - before <= 2 * u64::from(WRITE_BURST), "{change}");
        pass(31).await;
        assert_eq!([site.beat(json!({})).await, site.health().status], ["", PASSING], "{change}");
    }
    let site = Site::leading().await;
    site.beat(json!({})).await;
    for round in 1..=10 {
        pass(31).await;
        site.forward("board", "203.0.113.8", json!({})).await;
        assert_eq!(site.health().notes.ends_with("113.8"), round == 10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_board_that_loses_each_connection_is_named_and_not_late() {
    let site = Site::leading().await;
    let beat = async |boot: u32, connection: u32, then_seconds: u64| {
        let heartbeat = heartbeat(json!({"Boot": boot}));
        let one = json!({"Heartbeat": heartbeat, "Token": "board", "Source": "203.0.113.7", "Connection": connection});
        ask(&site.rpc, "Board.Heartbeats", "", json!({"Heartbeats": [one]})).await;
        pass(then_seconds).await;
        let findings = site.findings().await;
        Vec::from_iter(findings.as_array().unwrap().iter().map(|it| it["Kind"].as_str().unwrap().to_owned()))
    };
    for restart in 1..=5 {
        assert_eq!(beat(restart, restart, 30).await, [""; 0]);
    }
    for connection in 6..=7 {
        assert_eq!(beat(5, connection, 50).await, ["late"]);
    }
    for connection in 8..=10 {
        assert_eq!(beat(5, connection, 50).await, ["nat"]);
    }
    assert_eq!(beat(5, 10, 60).await, ["late", "nat"]);
    assert_eq!(beat(5, 10, 30).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_leader_counts_each_unknown_key_of_all_servers_once_and_for_a_while() {
    let site = Site::leading().await;
    let known = wire::Keys::of("board").id();
    ask(&site.rpc, "Board.Late", "", json!({"Refused": ([[1; 16], [2; 16], known])})).await;
    site.server.shared.remote.note_refused([2; 16]);
    site.server.shared.remote.note_refused([3; 16]);
    pass(4).await;
    assert!(site.findings().await[0]["Text"].as_str().unwrap().starts_with("3 boards are refused"));
    assert_eq!(site.server.findings(UnixTime::ZERO), [], "alerts and the history ignore strangers");
    pass(160).await;
    assert_eq!(site.findings().await, json!([]));
}

#[tokio::test(start_paused = true)]
async fn restarts_are_no_conflict_but_boards_that_take_turns_are() {
    let site = Site::leading().await;
    for boot in 1..=3 {
        assert_eq!([site.beat(json!({"Boot": boot})).await, site.health().status], ["", PASSING]);
    }
    let before = site.writes();
    for boot in [2, 3].repeat(10) {
        site.beat(json!({"Boot": boot, "Address": format!("10.0.0.{boot}")})).await;
        pass(15).await;
    }
    assert!(site.health().output.starts_with("several boards") && site.writes() == before + 1);
    assert!(site.health().output.ends_with("10.0.0.1 (from 203.0.113.7), another 10.0.0.2 (from 203.0.113.7)"));
    for _ in 0..3 {
        pass(30).await;
        site.beat(json!({"Boot": 3})).await;
    }
    assert_eq!(site.health().status, PASSING);

    assert!(site.beat(json!({"ID": OTHER_ID})).await.starts_with("another node has this name"));
    site.beat(json!({"Boot": 3})).await;
    assert!(site.health().output.starts_with("several boards"));
    pass(92).await;
    let derived = format!("{:08x}-6f72-8000-8000-020000ab0007", agent_core::wire::crc::checksum(b"oven"));
    assert_eq!(site.beat(json!({"ID": derived})).await, "", "other hardware replaces a dead board");
    assert_eq!(site.health().status, PASSING);
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_gets_no_node_that_is_not_its_own() {
    let failed = json!({"CheckID": SERF_HEALTH, "Status": CRITICAL});
    for mut node in [
        json!({"Node": "oven"}),
        json!({"Node": "oven", "ID": ID}),
        json!({"Node": "oven", "NodeMeta": {"device": "udp"}}),
        json!({"Node": "OVEN", "ID": ID, "NodeMeta": {"consul-network-segment": "", "board": "x"}, "Check": failed}),
        json!({"Node": "hall", "ID": ID, "NodeMeta": {"board": "x"}, "Check": failed}),
    ] {
        let site = Site::leading().await;
        node["Address"] = "10.0.0.9".into();
        assert_eq!(ask(&site.rpc, "Catalog.Register", MASTER, node.clone()).await, json!({}));
        let before = site.writes();
        for change in [json!({}), json!({"Leaving": true}), json!({"Node": "new", "ID": OTHER_ID})] {
            assert_ne!(site.beat(change).await, "", "{node}");
        }
        assert_eq!(site.forward(MASTER, "10.0.0.1", json!({})).await["Error"], "ACL not found");
        pass(100).await;
        assert_eq!(site.writes(), before, "{node}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_registration_that_crosses_a_leave_does_not_pass_for_ever() {
    let site = Site::leading().await;
    site.beat(json!({})).await;
    site.beat(json!({"Leaving": true})).await;
    assert!(site.server.store().state().node("oven").is_none());
    ask(&site.rpc, "Catalog.Register", "board", json!({"Node": "oven", "ID": ID, "Address": "10.0.0.1"})).await;
    pass(92).await;
    assert_eq!(site.health().status, CRITICAL);
}

#[tokio::test(start_paused = true)]
async fn a_board_is_converted_in_both_directions_and_never_fails() {
    let (site, (tell, news)) = (Site::leading().await, mpsc::channel(8));
    let list = Arc::new(Mutex::new(Vec::new()));
    let members = Arc::clone(&list);
    let members: leader::Members = Arc::new(move || members.lock().unwrap().clone());
    tokio::spawn(leader::run(site.server.clone(), "s1".into(), members, news, Arc::default()));
    let gossip = async |id: &str, status| {
        let tags = [("role", "node"), ("dc", "dc1"), ("id", id), ("build", "1.8.7")];
        let tags = tags.map(|(tag, value)| (tag.to_owned(), value.to_owned())).into();
        let member = MemberInfo { name: "oven".into(), address: ([10, 0, 0, 1], 1).into(), status, tags, vsn: [0; 6] };
        *list.lock().unwrap() = vec![member.clone()];
        tell.send(MemberNews::Changed(member)).await.unwrap();
        pass(1).await;
    };
    gossip(ID, MemberStatus::Alive).await;
    let own = json!({"Node": "oven", "ID": ID, "Address": "10.0.0.1", "NodeMeta": {}, "TaggedAddresses": {}});
    ask(&site.rpc, "Catalog.Register", "board", own).await;
    assert_eq!([site.beat(json!({})).await, site.health().kind], ["", "remote"]);

    let before = site.writes();
    let beats = async || {
        for _ in 0..5 {
            pass(30).await;
            site.beat(json!({})).await;
        }
        assert_eq!(site.writes(), before);
    };
    for id in [OTHER_ID, ID] {
        for status in [MemberStatus::Alive, MemberStatus::Left, MemberStatus::Failed] {
            gossip(id, status).await;
            beats().await;
        }
    }
    let forgotten = list.lock().unwrap().remove(0);
    tell.send(MemberNews::Reaped(forgotten)).await.unwrap();
    beats().await;

    gossip(ID, MemberStatus::Alive).await;
    for _ in 0..200 {
        pass(1).await;
        assert_eq!(site.findings().await, json!([]));
    }
    assert_eq!([site.health().status, site.health().kind], [PASSING, ""]);
    assert_eq!(site.writes(), before + 1);
}
