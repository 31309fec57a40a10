//! Tests of calls on followers, without a leader, and while the leader changes.

use agent_store::consensus::ConsensusView;

use super::*;
use crate::fake_consensus;

#[tokio::test(start_paused = true)]
async fn without_a_leader_calls_wait_and_then_say_so() {
    let (server, consensus) = fake_consensus::server();
    let leads = consensus.view.send_replace(ConsensusView::default());
    let rpc = Rpc::new(server);
    let mut stale = key("a");
    stale.options.allow_stale = true;
    // A server that has not received any state yet must not answer that there is nothing.
    for refused in [
        rpc.call::<_, bool>("KVS.Apply", &set("a", "1")).await.map(drop),
        rpc.call::<_, DirEntriesReply>("KVS.Get", &stale).await.map(drop),
    ] {
        assert_eq!(refused, Err(RpcError::NoLeader));
    }
    consensus.view.send_replace(leads);
    let _: Empty = rpc.call("Catalog.Register", &web("n1", "")).await.unwrap();
    consensus.view.send_replace(ConsensusView::default());
    let began = tokio::time::Instant::now();
    let error = rpc.call::<_, bool>("KVS.Apply", &set("a", "1")).await.unwrap_err();
    assert_eq!(error, RpcError::NoLeader);
    assert!((7000..7500).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    let reply: DirEntriesReply = rpc.call("KVS.Get", &stale).await.unwrap();
    assert!(!reply.meta.known_leader, "stale reads are answered all the same");
}

/// Writes, default and consistent reads, and snapshots all wait for a leader.
#[tokio::test(start_paused = true)]
async fn an_election_wakes_the_calls_that_wait_for_it() {
    let (server, consensus) = fake_consensus::server();
    let leads = consensus.view.send_replace(ConsensusView::default());
    let rpc = Rpc::new(server);
    let mut consistent = key("a");
    consistent.options.require_consistent = true;
    let save = SnapshotRequest { datacenter: "dc1".into(), ..<_>::default() };
    let (set, default) = (set("a", "1"), key("a"));
    let began = tokio::time::Instant::now();
    let elect = async {
        // By then all calls are waiting, because the paused clock only advances when every task waits.
        tokio::time::sleep(Duration::from_millis(1)).await;
        consensus.view.send_replace(leads);
    };
    let (write, read, confirmed, saved, ()) = tokio::join!(
        rpc.call::<_, bool>("KVS.Apply", &set),
        rpc.call::<_, DirEntriesReply>("KVS.Get", &default),
        rpc.call::<_, DirEntriesReply>("KVS.Get", &consistent),
        rpc.snapshot(save, bytes::Bytes::new()),
        elect
    );
    assert!(write.is_ok() && read.is_ok() && confirmed.is_ok() && saved.is_ok());
    assert!(began.elapsed() <= Duration::from_millis(2), "{:?}", began.elapsed());
}

#[tokio::test]
async fn a_follower_forwards_and_marks_the_hop() {
    let leader = Bench::start().await;
    let follower = Bench::start().await;
    follower.consensus.view.send_replace(ConsensusView { leader: Some(leader.address), ..<_>::default() });
    let _: bool = follower.local().call("KVS.Apply", &set("a", "1")).await.unwrap();
    let reply: DirEntriesReply = follower.local().call("KVS.Get", &key("a")).await.unwrap();
    assert_eq!(reply.entries.unwrap().len(), 1);
    assert!(follower.server.store().state().kv("a").1.is_none());
    let error = follower.client().call::<_, Empty>("Catalog.Register", &RegisterRequest::default()).await.unwrap_err();
    assert_eq!(error.to_string(), "rpc error making call: rpc error making call: Must provide node");
}

#[tokio::test]
async fn a_read_continues_with_the_next_leader() {
    let (follower, next) = (Bench::start().await, Bench::start().await);
    let led_by =
        |leader| follower.consensus.view.send_replace(ConsensusView { leader: Some(leader), ..<_>::default() });
    for (write, wanted) in [(false, true), (true, false)] {
        let dying = TcpListener::bind("127.0.0.1:0").await.unwrap();
        led_by(dying.local_addr().unwrap());
        let die = async {
            let (mut stream, _) = dying.accept().await.unwrap();
            // The call has begun.
            stream.read_exact(&mut [0; 64]).await.unwrap();
            drop((stream, dying));
            tokio::task::yield_now().await;
            led_by(next.address);
        };
        let rpc = follower.local();
        let call = async {
            match write {
                true => rpc.call::<_, bool>("KVS.Apply", &set("a", "1")).await.is_ok(),
                false => rpc.call::<_, DirEntriesReply>("KVS.Get", &key("a")).await.is_ok(),
            }
        };
        let (succeeded, ()) = tokio::join!(call, die);
        assert_eq!(succeeded, wanted, "a write that may have been carried out is not sent again");
    }
}

/// Otherwise every blocking read of a client would fail when its server restarts.
#[tokio::test]
async fn a_long_read_of_a_client_continues_with_another_server() {
    let (next, dying) = (Bench::start().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let only = |address| vec![ServerInfo { name: "s".into(), address }];
    let (news, known) = watch::channel(only(dying.local_addr().unwrap()));
    let rpc = Rpc::new(std::sync::Arc::new(Client::new(Pool::default(), known)));
    let die = async {
        let (mut stream, _) = dying.accept().await.unwrap();
        // The call has begun.
        stream.read_exact(&mut [0; 64]).await.unwrap();
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(8)).await;
        tokio::time::resume();
        news.send_replace(only(next.address));
    };
    let key = key("a");
    let (read, ()) = tokio::join!(rpc.call::<_, DirEntriesReply>("KVS.Get", &key), die);
    assert!(read.is_ok(), "{read:?}");
}

#[tokio::test]
async fn a_read_of_a_client_ends_if_its_only_server_hangs() {
    let hanging = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = ServerInfo { name: "s".into(), address: hanging.local_addr().unwrap() };
    let (_news, known) = watch::channel(vec![server]);
    let rpc = Rpc::new(std::sync::Arc::new(Client::new(Pool::default(), known)));
    let hang = async {
        for _ in 0..2 {
            let (mut stream, _) = hanging.accept().await.unwrap();
            stream.read_exact(&mut [0; 64]).await.unwrap();
            tokio::time::pause();
            tokio::time::advance(Duration::from_secs(8)).await;
            tokio::time::resume();
        }
    };
    let key = key("a");
    let calls = async { tokio::join!(rpc.call::<_, DirEntriesReply>("KVS.Get", &key), hang) };
    let (read, ()) = timeout(Duration::from_secs(30), calls).await.expect("the read ends");
    assert!(matches!(read, Err(RpcError::Broken(_))), "{read:?}");
}

/// Tests the table in `docs/reference/servers.md` on one server.
#[tokio::test(start_paused = true)]
async fn every_read_mode_does_only_the_checks_that_it_needs() {
    use std::sync::atomic::Ordering::Relaxed;
    let (server, consensus) = fake_consensus::server();
    let rpc = Rpc::new(server);
    let _: Empty = rpc.call("Catalog.Register", &web("n1", "")).await.unwrap();
    let request = |allow_stale, require_consistent| {
        let options = QueryOptions { allow_stale, require_consistent, ..QueryOptions::default() };
        KeyRequest { datacenter: "dc1".into(), key: "k".into(), options }
    };
    let asked = || (consensus.leases.swap(0, Relaxed), consensus.barriers.swap(0, Relaxed));
    let (default, consistent, stale) = (request(false, false), request(false, true), request(true, false));
    for (request, wanted) in [(&default, (1, 0)), (&consistent, (0, 1)), (&stale, (0, 0))] {
        let reply: DirEntriesReply = rpc.call("KVS.Get", request).await.unwrap();
        assert_eq!((asked(), reply.meta.known_leader, reply.meta.last_contact), (wanted, true, Nanos(0)));
    }
    // Without a leader, the server only answers stale reads, and the reply says how stale it is.
    consensus
        .view
        .send_replace(ConsensusView { last_contact: Some(Duration::from_secs(15)), ..ConsensusView::default() });
    let reply: DirEntriesReply = rpc.call("KVS.Get", &stale).await.unwrap();
    assert_eq!((reply.meta.known_leader, reply.meta.last_contact), (false, Nanos(15_000_000_000)));
    // A server that has never had contact with a leader counts as staler than any limit.
    consensus.view.send_replace(ConsensusView::default());
    let reply: DirEntriesReply = rpc.call("KVS.Get", &stale).await.unwrap();
    assert_eq!((reply.meta.known_leader, reply.meta.last_contact), (false, Nanos(i64::MAX)));
    for request in [&default, &consistent] {
        let began = tokio::time::Instant::now();
        let refused = rpc.call::<_, DirEntriesReply>("KVS.Get", request).await.unwrap_err();
        assert_eq!(refused.to_string(), "No cluster leader");
        assert!((7.0..8.0).contains(&began.elapsed().as_secs_f32()), "{:?}", began.elapsed());
    }
    assert_eq!(asked(), (0, 0));
}
