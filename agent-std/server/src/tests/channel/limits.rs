//! What a board may send and store: its fields, the quota of its node, and its node ID.

use agent_base::member::MemberInfo;
use agent_core::pool::MemberStatus;
use agent_health::{Awaited, remote::id_key};

use super::{
    remote::{ID, heartbeat},
    *,
};
use crate::{
    board_writes::quota::{EXCEEDED, QUOTA},
    leader,
};

const OTHER_ID: &str = "22222222-2222-2222-2222-222222222222";
const REGISTER: &str = "Catalog.Register";

/// A registration on the node `oven`, with `more` fields.
fn own(more: Value) -> Value {
    let mut args = json!({"Node": "oven", "ID": ID, "Address": "10.0.0.1", "SkipNodeUpdate": true, "Token": "board"});
    args.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    args
}

fn service(tags: usize) -> Value {
    json!({"ID": "thermo", "Service": "thermo", "Tags": vec!["a"; tags]})
}

fn checks(prefix: usize, count: usize, service: &str) -> Value {
    (0..count).map(|n| json!({"CheckID": format!("{prefix}-{n}"), "ServiceID": service, "Status": PASSING})).collect()
}

impl Site {
    /// A site with the remote board `oven`, whose token may write the service `thermo`.
    async fn with_oven() -> (Self, Board) {
        let site = Site::start().await;
        site.set("board", true, None).await;
        let rules = r#"service "thermo" { policy = "write" }"#.into();
        let policies = vec![AclPolicy { id: "p".into(), name: "p".into(), rules, ..<_>::default() }];
        let links = Some(vec![AclLink { id: "p".into(), ..<_>::default() }]);
        let roles = vec![AclRole { id: "r".into(), name: wire::ROLE.into(), policies: links, ..<_>::default() }];
        site.server.propose_acls(AclChange { policies, roles, ..<_>::default() }).await.unwrap();
        let board = site.remote("board").await;
        (site, board)
    }

    fn size(&self) -> u64 {
        self.server.store().state().node("oven").unwrap().expanded_size()
    }

    /// Sends a heartbeat on a new connection. Returns the error, if there is one.
    async fn claim(&self, changes: Value) -> Option<String> {
        let reply = self.open("board").await.unwrap().call("Board.Heartbeat", heartbeat(changes)).await;
        reply.as_str().map(str::to_owned)
    }
}

#[tokio::test]
async fn both_ports_refuse_what_no_board_sends() {
    let private = Site::start().await;
    private.set("board", true, None).await;
    let public = Site::public(1000).await;
    for mut board in [private.admitted("board").await, public.remote("board").await] {
        let lookup = |limit: i64, query: Value| json!({"Limit": limit, "Query": query});
        for (method, args, error) in [
            ("Health.NodeChecks", json!({"Node": "oven", "Filter": "Output matches a"}), "field Filter"),
            ("PreparedQuery.ExecuteRemote", lookup(1, json!({"Token": MASTER})), "field Token"),
            ("PreparedQuery.ExecuteRemote", lookup(1, json!({"Service": {"Tags": ["a", "b"]}})), "value as Tags"),
            ("PreparedQuery.ExecuteRemote", lookup(0, json!({})), "1 to 8 instances"),
            ("PreparedQuery.ExecuteRemote", lookup(9, json!({})), "1 to 8 instances"),
            (REGISTER, own(json!({"Checks": [{"CheckID": "x", "ServiceName": "consul"}]})), "field ServiceName"),
            (REGISTER, own(json!({"FromBoard": false})), "field FromBoard"),
            (REGISTER, own(json!({"NodeMeta": {"a": "x".repeat(16 << 10)}})), "longer than 16384 bytes"),
        ] {
            let reply = board.call(method, args).await;
            assert!(reply.as_str().is_some_and(|text| text.contains(error)), "{error}: {reply}");
        }
    }
    for (changes, error) in [(json!({"Source": "a"}), "field Source"), (json!({"Token": MASTER}), "Permission denied")]
    {
        assert!(public.claim(changes).await.unwrap().contains(error));
    }
}

#[tokio::test]
async fn a_board_cannot_pose_as_anything_else_on_any_path() {
    let (site, mut board) = Site::with_oven().await;
    let before = site.server.store().state().catalog_index();
    for (more, error) in [
        (json!({"NodeMeta": {"consul-network-segment": ""}}), "this node metadata"),
        (json!({"NodeMeta": {"lictor-unregistered": "true"}}), "this node metadata"),
        (json!({"NodeMeta": {"device": "udp"}}), "this node metadata"),
        (json!({"Service": {"ID": "consul", "Service": "thermo"}}), "service of servers"),
        (json!({"Checks": [{"CheckID": SERF_HEALTH, "Status": PASSING}]}), "Permission denied"),
        (json!({"Checks": [{"CheckID": "a", "Status": "x".repeat(1000)}]}), "the status of a check"),
    ] {
        let args = own(more);
        for reply in [board.call(REGISTER, args.clone()).await, ask(&site.rpc, REGISTER, "board", args.clone()).await] {
            assert!(reply.as_str().is_some_and(|text| text.contains(error)), "{args}: {reply}");
        }
    }
    let named = own(json!({"Check": {"CheckID": "x", "ServiceName": "consul"}}));
    assert_eq!(ask(&site.rpc, REGISTER, "board", named).await, "a check with a ServiceName needs a ServiceID");
    for args in [json!({"Node": "oven"}), json!({"Node": "oven", "CheckID": SERF_HEALTH})] {
        assert_eq!(ask(&site.rpc, "Catalog.Deregister", "board", args).await, "Permission denied");
    }
    let ops = json!({"Ops": [{"Check": {"Verb": "set", "Check": {"Node": "oven", "CheckID": "x"}}}]});
    let reply = ask(&site.rpc, "Txn.Apply", "board", ops).await;
    assert!(reply["Errors"][0]["What"].as_str().unwrap().contains("in a transaction"), "{reply}");
    assert_eq!(site.server.store().state().catalog_index(), before);

    let label = own(json!({"SkipNodeUpdate": false, "NodeMeta": {"device": "thermostat"}}));
    assert_eq!(board.call(REGISTER, label).await, json!({}));
}

#[tokio::test]
async fn the_quota_counts_what_answers_repeat_and_a_refusal_is_a_problem() {
    let (site, mut board) = Site::with_oven().await;
    assert_eq!(board.call(REGISTER, own(json!({"Service": service(1000)}))).await, json!({}));
    let small = own(json!({"Checks": checks(0, 10, "thermo")}));
    assert_eq!(board.call(REGISTER, small.clone()).await, EXCEEDED);
    assert_eq!(site.health().status, WARNING);
    board.call("Board.Heartbeat", json!({})).await;
    assert!(site.health().output.contains("quota of 128 KiB"), "{:?}", site.health());

    // Neither another token in the call, nor another path for its own, gets around it.
    assert_eq!(board.call(REGISTER, own(json!({"Checks": small["Checks"], "Token": MASTER}))).await, EXCEEDED);
    assert_eq!(ask(&site.rpc, REGISTER, "board", small).await, EXCEEDED);
    assert!(site.size() <= QUOTA);

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(301)).await;
    tokio::time::resume();
    assert_eq!(site.claim(json!({})).await, None);
    assert_eq!(site.health().status, PASSING);
}

#[tokio::test(start_paused = true)]
async fn gossip_keeps_the_problem_of_a_refusal_until_it_ends() {
    let site = Site::start().await;
    site.set("board", true, None).await;
    let tags = [("role", "node"), ("dc", "dc1"), ("id", ID), ("build", "1.8.7")];
    let tags = tags.map(|(tag, value)| (tag.to_owned(), value.to_owned())).into();
    let address = ([10, 0, 0, 1], 1).into();
    let member = MemberInfo { name: "oven".into(), address, status: MemberStatus::Alive, tags, vsn: [0; 6] };
    let members: leader::Members = Arc::new(move || vec![member.clone()]);
    let (_tell, news) = tokio::sync::mpsc::channel(1);
    tokio::spawn(leader::run(site.server.clone(), "s1".into(), members, news, Arc::default()));
    let status_after = async |seconds| {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        site.health().status
    };
    let node = own(json!({"SkipNodeUpdate": false, "NodeMeta": {"board": "pico-w"}}));
    assert_eq!(ask(&site.rpc, REGISTER, "board", node).await, json!({}));
    assert_eq!(status_after(1).await, PASSING);
    assert_eq!(ask(&site.rpc, REGISTER, "board", own(json!({"Checks": checks(0, 600, "")}))).await, EXCEEDED);
    assert_eq!(status_after(290).await, WARNING);
    assert_eq!(status_after(80).await, PASSING);
}

#[tokio::test]
async fn a_board_far_larger_than_the_examples_is_within_the_quota() {
    let (site, mut board) = Site::with_oven().await;
    let report = json!({"CheckID": "board", "Status": PASSING, "Output": "x".repeat(256)});
    let meta: Map<String> = (0..20).map(|n| (format!("key-{n}"), "v".repeat(20))).collect();
    let node = own(json!({"SkipNodeUpdate": false, "NodeMeta": meta, "Checks": [report]}));
    assert!(board.call(REGISTER, node).await["Index"].is_u64());
    for n in 0..24 {
        let id = format!("thermo-{n}");
        let service = json!({"ID": id, "Service": "thermo", "Tags": vec!["some-tag"; 8]});
        let args = own(json!({"Service": service, "Checks": checks(n, 2, &id)}));
        assert_eq!(ask(&site.rpc, REGISTER, "board", args).await, json!({}), "{}", site.size());
    }
}

#[tokio::test]
async fn registrations_at_the_same_time_share_the_quota() {
    let (site, _board) = Site::with_oven().await;
    let mut calls = tokio::task::JoinSet::new();
    for n in 0..20 {
        let rpc = site.rpc.clone();
        calls.spawn(async move { ask(&rpc, REGISTER, "board", own(json!({"Checks": checks(n, 200, "")}))).await });
    }
    let replies = calls.join_all().await;
    assert_eq!(replies.iter().filter(|reply| **reply == json!({})).count(), 2, "{replies:?}");
    assert!(site.size() <= QUOTA);
}

#[tokio::test]
async fn a_node_above_the_quota_can_only_shrink() {
    let (site, mut board) = Site::with_oven().await;
    let large = own(json!({"Service": service(1000), "Checks": checks(0, 50, "thermo")}));
    assert_eq!(ask(&site.rpc, REGISTER, MASTER, large).await, json!({}), "the quota does not bind operators");
    assert_eq!(board.call(REGISTER, own(json!({"Checks": checks(1, 1, "")}))).await, EXCEEDED);
    assert_eq!(board.call(REGISTER, own(json!({"Service": service(900)}))).await, json!({}));
    assert!(site.size() > QUOTA);
    let removal = json!({"Node": "oven", "ServiceID": "thermo", "Token": "board"});
    assert_eq!(board.call("Catalog.Deregister", removal).await, json!({}));
    assert_eq!(board.call(REGISTER, own(json!({"Checks": checks(1, 1, "")}))).await, json!({}));
}

#[tokio::test]
async fn a_board_cannot_hide_its_failure_by_a_maintenance() {
    let (site, _board) = Site::with_oven().await;
    for check in [json!({"CheckID": "_node_maintenance"}), json!({"Name": "_node_maintenance"})] {
        let answer = site.admitted("board").await.call(REGISTER, own(json!({"Checks": [check]}))).await;
        assert_eq!(answer, "Permission denied");
    }
}

#[tokio::test]
async fn a_board_keeps_its_node_id_until_it_is_provisioned_again() {
    const REFUSED: &str = "the board had another node ID: provision it with -replace";
    let (site, _board) = Site::with_oven().await;
    let failed = json!({"CheckID": SERF_HEALTH, "Status": CRITICAL, "Type": "remote", "Notes": site.health().notes});
    assert_eq!(ask(&site.rpc, REGISTER, MASTER, own(json!({"Check": failed}))).await, json!({}));
    for has_left in [false, true] {
        assert_eq!(site.claim(json!({"ID": OTHER_ID})).await.as_deref(), Some(REFUSED), "{has_left}");
        for id in [OTHER_ID, ""] {
            let args = own(json!({"ID": id, "SkipNodeUpdate": false}));
            assert_eq!(site.admitted("board").await.call(REGISTER, args).await, REFUSED, "{has_left}");
        }
        assert_eq!(site.claim(json!({})).await, None);
        assert_eq!(site.claim(json!({"Leaving": true})).await, None);
    }
    // A stored format.
    assert_eq!(id_key("Oven"), "lictor/board-ids/oven");
    let kept = site.server.store().state().kv(&id_key("oven")).1.and_then(|entry| entry.value.clone());
    assert_eq!(kept, Some(ByteString(ID.into())));

    let awaited = json!({"Node": "oven", "SkipNodeUpdate": true, "Check": Awaited::First.check()});
    assert_eq!(ask(&site.rpc, REGISTER, MASTER, awaited).await, json!({}));
    assert_eq!(site.claim(json!({"ID": OTHER_ID})).await, None);
}
