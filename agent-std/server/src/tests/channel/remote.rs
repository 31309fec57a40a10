//! The connections of remote boards: held heartbeats, the board port, and their limits.

use std::sync::atomic::Ordering;

use tokio::time::Instant;

use super::*;
use crate::board_port;

pub(super) const ID: &str = "11111111-1111-1111-1111-111111111111";
const BEAT: &str = "Board.Heartbeat";

fn with(mut args: Value, changes: Value) -> Value {
    args.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    args
}

pub(super) fn heartbeat(changes: Value) -> Value {
    let usual = json!({"Node": "oven", "ID": ID, "Address": "10.0.0.1", "Boot": 1, "Interval": 30, "Version": "0.2.0"});
    with(usual, changes)
}

impl Site {
    /// A site whose boards connect to the board port. The token `board` may also read the keys `a` and `b`.
    pub(super) async fn public(descriptors: u64) -> Self {
        let (mut site, port) = (Site::start().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
        site.set("board", true, None).await;
        let rules = r#"key "a" { policy = "read" } key "b" { policy = "read" }"#.into();
        let policies = vec![AclPolicy { id: "p".into(), name: "p".into(), rules, ..<_>::default() }];
        let links = Some(vec![AclLink { id: "p".into(), ..<_>::default() }]);
        let roles = vec![AclRole { id: "r".into(), name: wire::ROLE.into(), policies: links, ..<_>::default() }];
        site.server.propose_acls(AclChange { policies, roles, ..<_>::default() }).await.unwrap();
        site.address = port.local_addr().unwrap();
        tokio::spawn(board_port::serve(port, site.server.clone(), Some(descriptors)));
        site
    }

    /// A board whose first heartbeat was accepted.
    pub(super) async fn remote(&self, secret: &str) -> Board {
        let mut board = self.open(secret).await.unwrap();
        let reply = board.call(BEAT, heartbeat(json!({}))).await;
        assert!(reply.is_object(), "{reply}");
        board
    }
}

impl Board {
    /// Sends a heartbeat, and checks that there is no reply for the moment.
    async fn hold(&mut self, args: Value) {
        self.send(&request(BEAT, &args)).await;
        assert!(timeout(Duration::from_millis(100), self.stream.peek(&mut [0])).await.is_err());
    }
}

#[tokio::test]
async fn the_board_port_is_closed_while_there_is_no_leader() {
    let site = Site::public(1000).await;
    let mut board = site.remote("board").await;
    let leader = site.consensus.view.borrow().leader;
    let lead = async |leader, seconds| {
        site.consensus.view.send_modify(|view| view.leader = leader);
        tokio::time::pause();
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        tokio::time::resume();
        TcpStream::connect(site.address).await.is_ok()
    };
    assert!(lead(None, 5).await, "an election closes nothing");
    assert!(!lead(None, 7).await);
    assert!(is_closed(&mut board.stream).await);
    assert!(lead(leader, 2).await);
    site.remote("board").await;
}

/// Lets virtual time pass, in steps that leave room for calls over real sockets. Returns whether the port is open then.
async fn is_open_after(site: &Site, seconds: u32) -> bool {
    tokio::time::pause();
    for _ in 0..seconds * 100 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    tokio::time::resume();
    TcpStream::connect(site.address).await.is_ok()
}

#[tokio::test]
async fn the_board_port_is_closed_while_heartbeats_cannot_be_forwarded() {
    let hung = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let refusing = tokio::net::TcpSocket::new_v4().unwrap();
    refusing.bind(([127, 0, 0, 1], 0).into()).unwrap();
    // The follower never catches up with this leader, as if its disk were full.
    let ahead = Site::start().await;
    ahead.consensus.index.store(1_000_000, Ordering::Relaxed);

    for leader in [hung.local_addr().unwrap(), refusing.local_addr().unwrap(), ahead.address] {
        let site = Site::public(1000).await;
        let mut board = site.remote("board").await;
        site.consensus.view.send_modify(|view| {
            view.is_leader = false;
            view.leader = Some(leader);
        });
        assert!(is_open_after(&site, 15).await, "a failover closes nothing");
        assert!(!is_open_after(&site, 15).await);
        assert!(is_closed(&mut board.stream).await);
        assert!(!is_open_after(&site, 60).await, "it stays closed without boards");
        assert!(board_port::has_failed(&site.server));

        site.consensus.view.send_modify(|view| view.is_leader = true);
        assert!(is_open_after(&site, 25).await);
        assert!(!board_port::has_failed(&site.server));
        site.remote("board").await;
    }
}

#[tokio::test]
async fn refused_heartbeats_and_refused_writes_leave_the_board_port_open() {
    let site = Site::public(1000).await;
    site.consensus.busy.store(u64::MAX, Ordering::Relaxed);
    for node in ["oven", "not-its-own"].repeat(4) {
        let mut board = site.open("board").await.unwrap();
        let reply = board.call(BEAT, heartbeat(json!({"Node": node}))).await;
        assert!(reply.is_string(), "{reply}");
        assert!(is_open_after(&site, 5).await);
    }
}

#[tokio::test]
async fn a_heartbeat_is_held_until_there_is_news() {
    let site = Site::public(1000).await;
    let mut board = site.remote("board").await;
    let watch = |first, index| heartbeat(json!({"Wait": true, "Keys": [{"Key": first}, {"Key": "b", "Index": index}]}));
    board.hold(watch("a", 0)).await;
    board.send(&[0xc0]).await;
    assert_eq!(board.reply().await, json!({}));

    board.hold(json!({})).await;
    ask(&site.rpc, "KVS.Apply", MASTER, json!({"Op": "set", "DirEnt": {"Key": "b"}})).await;
    assert_eq!(board.reply().await, json!({"Changed": 4}));
    // This nil has crossed the reply.
    board.send(&[0xc0]).await;
    let index = site.server.store().state().kv("b").0;
    assert_eq!(board.call(BEAT, watch("a", index + 1)).await, json!({"Changed": 4}));
    assert_eq!(board.call(BEAT, watch("unreadable", index)).await, json!({"Changed": 2}));

    board.hold(watch("", index)).await;
    ask(&site.rpc, "Catalog.Deregister", MASTER, json!({"Node": "oven"})).await;
    if board.reply().await != json!({"Changed": 1}) {
        assert_eq!(board.call(BEAT, json!({})).await, json!({"Changed": 1}));
    }
    assert_eq!(site.health().status, PASSING);

    board.hold(json!({})).await;
    let skip = async |seconds| {
        tokio::time::pause();
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        tokio::time::resume();
    };
    skip(31).await;
    assert_eq!(board.reply().await, json!({}));
    skip(60).await;
    assert!(is_closed(&mut board.stream).await, "no heartbeat has followed");
}

#[tokio::test]
async fn the_board_port_serves_nothing_else() {
    let site = Site::public(1000).await;
    site.set("neighbour", true, None).await;
    let mut neighbour = site.remote("neighbour").await;
    for first in (0..=8).chain([0x16, b'G']) {
        let mut stream = TcpStream::connect(site.address).await.unwrap();
        stream.write_all(&[&[first], &request("Status.Ping", &json!({}))[..]].concat()).await.unwrap();
        assert!(is_closed(&mut stream).await, "{first}");
    }
    for (method, args, error) in [
        ("Status.Ping", json!({}), "heartbeat first"),
        ("Board.Heartbeats", json!({}), "can't find method"),
        (BEAT, json!({}), "needs arguments"),
        (BEAT, json!("text"), "invalid heartbeat"),
        (BEAT, heartbeat(json!({"Interval": 901})), "Interval"),
        (BEAT, heartbeat(json!({"Interval": 9})), "Interval"),
        (BEAT, heartbeat(json!({"Node": "a\n"})), "Node"),
        (BEAT, heartbeat(json!({"ID": ""})), "ID"),
        (BEAT, heartbeat(json!({"Address": "example.com"})), "Address"),
        (BEAT, heartbeat(json!({"Version": "1 source=10.0.0.9"})), "Version"),
        (BEAT, heartbeat(json!({"Problem": "\u{1b}[2J"})), "Problem"),
        (BEAT, heartbeat(json!({"Keys": [{}, {}, {}]})), "Keys"),
        (BEAT, heartbeat(json!({"More": "x".repeat(16 << 10)})), "longer than 16384 bytes"),
    ] {
        let mut board = site.open("board").await.unwrap();
        let reply = board.call(method, args).await;
        assert!(reply.as_str().is_some_and(|text| text.contains(error)), "{error}: {reply}");
        assert!(is_closed(&mut board.stream).await, "{error}");
    }
    let mut board = site.remote("board").await;
    board.send(&[0xc0; 2]).await;
    assert!(is_closed(&mut board.stream).await);
    assert_eq!(neighbour.call(BEAT, json!({})).await, json!({}));
}

#[tokio::test]
async fn a_remote_board_keeps_to_its_token_and_cannot_escape_its_deadline() {
    let site = Site::public(1000).await;
    let mut board = site.remote("board").await;
    let own = |more| with(json!({"Node": "oven", "ID": ID, "Address": "10.0.0.1", "Token": "board"}), more);
    assert_eq!(board.call("Catalog.Register", own(json!({}))).await, json!({}));
    for method in Method::ALL.into_iter().filter(|method| *method != Method::ServiceNodes) {
        for more in [json!({"Token": MASTER}), json!({"Datacenter": "dc2"})] {
            assert_eq!(board.call(method.name(), more).await, "Permission denied", "{method:?}");
        }
    }
    for (method, more) in [
        ("Catalog.Register", json!({"Checks": [{"CheckID": SERF_HEALTH, "Status": PASSING}]})),
        ("Catalog.Register", json!({"Checks": [{"Name": SERF_HEALTH, "Status": PASSING}]})),
        ("Catalog.Register", json!({"ID": ""})),
    ] {
        assert_eq!(board.call(method, own(more.clone())).await, "Permission denied", "{more}");
    }
    for check in [SERF_HEALTH, ""] {
        let removal = json!({"Node": "oven", "CheckID": check, "Token": "board"});
        assert_eq!(board.call("Catalog.Deregister", removal).await, "Permission denied", "{check}");
    }
    assert_eq!(board.call(BEAT, heartbeat(json!({"Leaving": true, "Wait": true}))).await, json!({}));
    assert_eq!(
        board.call("Catalog.Register", own(json!({}))).await,
        "No cluster leader monitors this node: send a heartbeat"
    );
    assert!(site.server.store().state().node("oven").is_none());
}

#[tokio::test]
async fn new_connections_replace_old_ones_and_excess_calls_wait() {
    let private = Site::start().await;
    private.set("board", true, None).await;
    let mut gossiping = Vec::new();
    for _ in 0..6 {
        gossiping.push(private.admitted("board").await);
    }
    for site in [&private, &Site::public(1000).await] {
        let mut boards = Vec::new();
        for _ in 0..5 {
            boards.push(site.remote("board").await);
        }
        assert!(is_closed(&mut boards.remove(0).stream).await);
        let began = Instant::now();
        for at in 0..32 {
            assert_eq!(boards[at % 4].call("Status.Ping", json!({})).await, json!({}));
        }
        assert!(began.elapsed() >= Duration::from_millis(500), "20 at once, and then 20 per second");
    }
    for board in &mut gossiping {
        assert_eq!(board.call("Status.Ping", json!({})).await, json!({}));
    }
}

/// Only Linux has more than one loopback address.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn silent_connections_displace_only_each_other() {
    let site = Site::public(32).await;
    let (mut connected, mut slow) = (site.remote("board").await, site.open("board").await.unwrap());
    let mut silent = std::collections::VecDeque::new();
    for _ in 0..100 {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
        silent.push_back(socket.connect(site.address).await.unwrap());
        // There is room for eight handshakes, and one is the slow board's.
        if silent.len() > 7 {
            assert!(is_closed(&mut silent.pop_front().unwrap()).await);
        }
    }
    site.remote("board").await;
    for board in [&mut connected, &mut slow] {
        assert_eq!(board.call(BEAT, heartbeat(json!({}))).await, json!({}));
    }
}

#[tokio::test]
async fn boards_leave_descriptors_for_the_server() {
    let site = Site::public(4).await;
    let mut boards = [site.remote("board").await, site.remote("board").await, site.remote("board").await];
    let mut excess = TcpStream::connect(site.address).await.unwrap();
    let _ = excess.write_all(&hello("board", "board", "dc1").1).await;
    assert!(is_closed(&mut excess).await);
    assert_eq!(boards[0].call(BEAT, json!({})).await, json!({}));
}

#[tokio::test]
async fn unknown_keys_share_their_questions_to_the_leader() {
    let (site, unknown) = (Arc::new(Site::public(1000).await), hello("x", "x", "dc1").1);
    let (began, mut refusals) = (Instant::now(), tokio::task::JoinSet::new());
    for (site, unknown) in std::iter::repeat_n((Arc::clone(&site), unknown), 100) {
        refusals.spawn(async move { site.greet(&unknown).await.0 });
    }
    assert_eq!(refusals.join_all().await, [Refusal::UnknownToken as u8; 100]);
    assert!(u128::from(site.consensus.leases.load(Ordering::Relaxed)) <= 1 + began.elapsed().as_millis() / 100);
}

#[tokio::test]
async fn an_older_leader_is_named() {
    let (site, leader) = (Site::public(1000).await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    site.consensus.view.send_replace(ConsensusView { leader: leader.local_addr().ok(), ..<_>::default() });
    tokio::spawn(async move {
        let (mut socket, _) = leader.accept().await.unwrap();
        socket.read_u8().await.unwrap();
        let (_session, mut streams) = yamux::Session::start(socket, yamux::Side::Server, <_>::default());
        let mut exchange = Exchange::new(streams.recv().await.unwrap());
        let head = exchange.value(1000).await.unwrap().unwrap();
        let rpc_header::Request { seq, service_method } = msgpack::from_slice(&head).unwrap();
        let error = format!("rpc: can't find service {service_method}");
        exchange.send(&rpc_header::Response { error, seq, service_method }, &msgpack::EMPTY_MAP).await.unwrap();
        std::future::pending::<()>().await;
    });
    let reply = site.open("board").await.unwrap().call(BEAT, heartbeat(json!({}))).await;
    assert_eq!(reply, "the leader is too old for remote boards: upgrade all servers");
}
