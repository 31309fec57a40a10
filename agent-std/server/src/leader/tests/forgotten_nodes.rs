//! What the leader does with nodes that gossip has forgotten.

use agent_base::{
    clock::StoredTime,
    model::{Recorded, SnapshotRequest, StoredEntry},
};
use agent_store::state::history::{FORMAT, HistoryChange, Scope, Update};
use tokio::time::sleep;

use super::{
    cannot_register::{board, health, lead, register},
    *,
};
use crate::leader::forgotten::REJOIN_TIME;

fn server(keep_dead_boards: bool) -> (Server, impl Fn() -> u64) {
    let (server, consensus) = fake_consensus::server();
    let config = ServerConfig { keep_dead_boards, ..fake_consensus::beside(&server, Arc::new(AllowAll)) };
    (Server::new(config), move || consensus.index.load(Ordering::Relaxed))
}

/// Registers a node that was alive, as in an archive or before a restart.
async fn was_alive(server: &Server, node: &str, meta: &[&str]) {
    let node_meta = Some(meta.iter().map(|key| ((*key).to_owned(), "x".to_owned())).collect());
    let check = Some(serf_health(node, PASSING, ALIVE));
    register(server, node, RegisterRequest { node_meta, check, ..RegisterRequest::default() }).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_off_during_a_restart_is_critical_until_it_returns() {
    let (server, index) = server(true);
    was_alive(&server, "off", &["board"]).await;
    was_alive(&server, "mute", &[registration::UNREGISTERED]).await;
    was_alive(&server, "slow", &["board"]).await;
    was_alive(&server, "machine", &["board", "consul-network-segment"]).await;
    let statuses = || ["off", "mute", "slow", "machine"].map(|node| health(&server, node).0);
    let members = Arc::default();
    let (task, tell) = lead(&server, &members);

    sleep(REJOIN_TIME / 2).await;
    members.lock().unwrap().push(board("slow", None));
    sleep(REJOIN_TIME / 2 + HEALTH_INTERVAL).await;
    assert_eq!(statuses(), [CRITICAL, CRITICAL, PASSING, CRITICAL]);
    assert!(!server.store().state().node("slow").unwrap().has_changed());

    sleep(2 * RECONCILE_INTERVAL).await;
    let rest = index();
    sleep(5 * RECONCILE_INTERVAL).await;
    assert_eq!(statuses(), [CRITICAL, CRITICAL, PASSING, CRITICAL]);
    assert_eq!(index(), rest);

    members.lock().unwrap().push(board("off", None));
    tell.send(MemberNews::Changed(board("off", None))).await.unwrap();
    until(|| health(&server, "off").0 == PASSING).await;

    // A restore brings back a board that has died since.
    was_alive(&server, "restored", &["board"]).await;
    until(|| health(&server, "restored").0 == CRITICAL).await;
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_session_fails_as_soon_as_gossip_has_settled() {
    let (server, _) = server(false);
    was_alive(&server, "holder", &["consul-network-segment"]).await;
    let (task, tell) = lead(&server, &Arc::default());
    let session = Session { node: "holder".into(), ..Session::default() };
    let request = SessionRequest { op: "create".into(), session, ..SessionRequest::default() };
    let _: String = Rpc::new(server.clone()).call("Session.Apply", &request).await.unwrap();

    sleep(RECONCILE_INTERVAL / 2).await;
    // After this full pass, the next one is too late.
    tell.send(MemberNews::Lagged).await.unwrap();
    sleep(RECONCILE_INTERVAL / 2 - HEALTH_INTERVAL).await;
    assert_eq!(health(&server, "holder").0, PASSING);
    sleep(3 * HEALTH_INTERVAL).await;
    assert_eq!(health(&server, "holder").0, CRITICAL);
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn a_restore_on_new_servers_does_not_show_absent_boards_as_passing() {
    let ((server, _), began) = (server(true), Instant::now());
    let (task, _tell) = lead(&server, &Arc::default());
    was_alive(&server, "off", &["board"]).await;
    server.shared.restored.notify_one();
    until(|| health(&server, "off").0 == CRITICAL).await;
    assert!(began.elapsed() < HEALTH_INTERVAL);
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn a_reaped_node_stays_unless_it_has_left() {
    for (keeps, status, wanted) in [
        (true, MemberStatus::Failed, CRITICAL),
        (true, MemberStatus::Left, ""),
        (false, MemberStatus::Failed, CRITICAL),
    ] {
        let (server, _) = server(keeps);
        was_alive(&server, "b1", &["board"]).await;
        let members = Arc::new(Mutex::new(vec![board("b1", None)]));
        let (task, tell) = lead(&server, &members);
        sleep(HEALTH_INTERVAL).await;
        members.lock().unwrap().clear();
        tell.send(MemberNews::Reaped(MemberInfo { status, ..board("b1", None) })).await.unwrap();
        for pause in [HEALTH_INTERVAL, 3 * RECONCILE_INTERVAL] {
            sleep(pause).await;
            assert_eq!(health(&server, "b1").0, wanted, "{keeps} {status:?}");
        }
        task.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_is_removed_when_its_failure_is_recorded_for_the_reconnect_timeout() {
    let (server, _) = server(true);
    was_alive(&server, "board", &["board"]).await;
    was_alive(&server, "machine", &["consul-network-segment"]).await;
    let failed = |name: &str| Update {
        scope: Scope::Node,
        name: name.to_owned(),
        open: vec![StoredEntry { check: SERF_HEALTH.to_owned(), ..StoredEntry::default() }],
        ..Update::default()
    };
    let updates = vec![failed("board"), failed("machine")];
    let change =
        HistoryChange { format: FORMAT, term: 1, gap_since: Some(StoredTime::ZERO), updates, ..<_>::default() };
    server.propose(Command::History(Box::new(change))).await.unwrap();
    let timeout = server.store().state().history().until() + server.shared.config.reconnect_timeout;
    let (task, _tell) = lead(&server, &Arc::default());

    for (until, machine) in [(timeout - Duration::from_secs(1), CRITICAL), (timeout, "")] {
        server.set_recorded(Recorded { term: 1, restored: 0, until });
        sleep(2 * RECONCILE_INTERVAL).await;
        assert_eq!(["board", "machine"].map(|node| health(&server, node).0), [CRITICAL, machine]);
    }
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn only_a_restore_removes_an_absent_server_at_once() {
    let (server, _) = server(false);
    let was_server = async |name| {
        was_alive(&server, name, &[]).await;
        let service = Some(consul_service(&member(name, CONSUL, MemberStatus::Alive)));
        register(&server, name, RegisterRequest { service, ..RegisterRequest::default() }).await;
    };
    let (task, _tell) = lead(&server, &Arc::default());
    was_server("replaced").await;
    server.shared.restored.notify_one();
    until(|| server.store().state().node("replaced").is_none()).await;
    was_server("dead").await;
    sleep(3 * RECONCILE_INTERVAL).await;
    assert_eq!(health(&server, "dead").0, CRITICAL);

    // This one is healthy in the snapshot, and has lost its vote since.
    was_server("dead-later").await;
    let request = |op| SnapshotRequest { datacenter: server.datacenter().into(), op, ..<_>::default() };
    let (_, archive) = server.snapshot(request(SnapshotRequest::SAVE), <_>::default()).await.unwrap();
    server.snapshot(request(SnapshotRequest::RESTORE), archive).await.unwrap();
    sleep(3 * RECONCILE_INTERVAL).await;
    assert_eq!(["dead", "dead-later"].map(|name| health(&server, name).0), [CRITICAL; 2]);
    task.abort();
}
