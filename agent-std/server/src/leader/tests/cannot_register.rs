//! What the leader writes about members that cannot register.

use super::*;
use crate::leader::unregistered::{GRACE_PERIOD, is_marked};

pub(super) fn board(name: &str, tag: Option<&str>) -> MemberInfo {
    let mut board = member(name, "node", MemberStatus::Alive);
    board.tags.retain(|(key, _)| key != "build");
    board.tags.push(("build".to_owned(), "1.8.7".to_owned()));
    board.tags.extend(tag.map(|value| (registration::TAG.to_owned(), value.to_owned())));
    board
}

/// Starts a leader whose pool has `members` and itself.
pub(super) fn lead(
    server: &Server,
    members: &Arc<Mutex<Vec<MemberInfo>>>,
) -> (tokio::task::JoinHandle<()>, mpsc::Sender<MemberNews>) {
    let (members, (tell, news)) = (Arc::clone(members), mpsc::channel(8));
    let own = member("s1", "consul", MemberStatus::Alive);
    let members: Members = Arc::new(move || members.lock().unwrap().iter().chain([&own]).cloned().collect());
    (tokio::spawn(run(server.clone(), "s1".into(), members, news, Arc::default())), tell)
}

/// Status and output of a node's `serfHealth`. Both are empty if there is none.
pub(super) fn health(server: &Server, node: &str) -> (String, String) {
    let state = server.store().state();
    let check = state.node(node).and_then(|entry| entry.checks.get(SERF_HEALTH));
    check.map(|check| (check.status().to_owned(), check.output().to_owned())).unwrap_or_default()
}

fn marked(server: &Server, node: &str) -> bool {
    server.store().state().node(node).is_some_and(is_marked)
}

pub(super) async fn register(server: &Server, node: &str, request: RegisterRequest) {
    let request = RegisterRequest { node: node.into(), address: "10.0.0.1".into(), ..request };
    server.propose(Command::Register(Box::new(request))).await.unwrap();
}

/// What firmware without metadata sends.
fn bare_node() -> RegisterRequest {
    RegisterRequest { node_meta: Some(Map::new()), tagged_addresses: Some(Map::new()), ..RegisterRequest::default() }
}

#[tokio::test(start_paused = true)]
async fn the_tag_makes_a_node_warn_until_it_is_removed() {
    let (server, _) = fake_consensus::server();
    register(&server, "b1", bare_node()).await;
    let members = Arc::new(Mutex::new(vec![board("b1", None)]));
    let (task, tell) = lead(&server, &members);
    for (tag, status, text) in [
        (Some("token-refused"), WARNING, "the servers refuse its ACL token"),
        (Some("from-the-future"), WARNING, "(from-the-future)"),
        (None, PASSING, ALIVE),
    ] {
        members.lock().unwrap()[0] = board("b1", tag);
        tell.send(MemberNews::Changed(board("b1", tag))).await.unwrap();
        until(|| health(&server, "b1").1.contains(text)).await;
        assert_eq!(health(&server, "b1").0, status);
        assert!(!marked(&server, "b1"));
    }
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn only_a_board_that_registers_nothing_warns_without_the_tag() {
    let (server, _) = fake_consensus::server();
    // An older leader has registered this one.
    register(&server, "earlier", RegisterRequest::default()).await;
    let mut members = ["stuck", "earlier", "bare", "serving"].map(|name| board(name, None)).to_vec();
    members.push(member("client", "node", MemberStatus::Alive));
    let members = Arc::new(Mutex::new(members));
    let began = Instant::now();
    let (task, _tell) = lead(&server, &members);
    until(|| health(&server, "client").0 == PASSING).await;
    assert_eq!(["stuck", "earlier", "client"].map(|node| marked(&server, node)), [true, true, false]);
    register(&server, "bare", bare_node()).await;
    // This one's token may write a service, but not the node.
    let service = NodeService { id: "thermo".into(), service: "thermo".into(), ..NodeService::default() };
    register(&server, "serving", RegisterRequest { service: Some(service), skip_node_update: true, ..<_>::default() })
        .await;

    let unknown = (WARNING.to_owned(), registration::UNKNOWN_PROBLEM.to_owned());
    until(|| health(&server, "stuck") == unknown && health(&server, "earlier") == unknown).await;
    assert!((GRACE_PERIOD..GRACE_PERIOD + 2 * HEALTH_INTERVAL).contains(&began.elapsed()), "{:?}", began.elapsed());
    for node in ["bare", "serving", "client"] {
        assert_eq!((health(&server, node).0.as_str(), marked(&server, node)), (PASSING, false), "{node}");
    }

    // A new leader keeps the warning, and does not write it again.
    task.abort();
    let index =
        || server.store().state().node("stuck").unwrap().checks.get(SERF_HEALTH).unwrap().to_model().modify_index;
    let before = index();
    members.lock().unwrap().push(member("last", "node", MemberStatus::Alive));
    let (task, _tell) = lead(&server, &members);
    until(|| health(&server, "last").0 == PASSING).await;
    assert_eq!(index(), before);

    register(&server, "stuck", bare_node()).await;
    let registered = Instant::now();
    until(|| health(&server, "stuck").0 == PASSING).await;
    assert!(registered.elapsed() <= 2 * HEALTH_INTERVAL);
    task.abort();
}
