//! Tests of the leader's tasks, with a consensus in memory. Most of them pause the clock.

mod cannot_register;
mod conflicts;
mod forgotten_nodes;

use std::sync::{Mutex, atomic::Ordering};

use agent_base::{
    member::MemberInfo,
    model::{Coordinate, CoordinateRequest, Empty, Session, SessionRequest},
};
use agent_rpc::{Rpc, authorizer::AllowAll};
use agent_store::state::RestorePiece;

use super::*;
use crate::{fake_consensus, server::ServerConfig, session_expiry::SESSIONS_PER_BATCH};

pub(super) fn member(name: &str, role: &str, status: MemberStatus) -> MemberInfo {
    let tags = [("role", role), ("dc", "dc1"), ("id", ""), ("port", "8300"), ("build", "1.8.7:x"), ("raft_vsn", "3")];
    MemberInfo {
        name: name.into(),
        address: ([10, 0, 0, 1], 8301).into(),
        status,
        tags: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        vsn: [1, 5, 2, 2, 5, 4],
    }
}

/// Waits until `done` returns true, for at most 100 seconds of the paused clock.
async fn until(done: impl Fn() -> bool) {
    for _ in 0..10_000 {
        if done() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("not in 100 s");
}

#[tokio::test(start_paused = true)]
async fn a_session_can_be_created_as_soon_as_there_is_a_leader() {
    for pause in (0..20).map(Duration::from_millis) {
        let (server, _) = fake_consensus::server();
        let members: Members =
            Arc::new(|| vec![member("s1", "consul", MemberStatus::Alive), member("far", "other", MemberStatus::Alive)]);
        let config = fake_consensus::beside(&server, Arc::new(AllowAll));
        let server = Server::new(ServerConfig { members: Arc::clone(&members), ..config });
        let (_tell, news) = mpsc::channel(8);
        let rpc = Rpc::new(server.clone());
        let create = async |node: &str| {
            let session = Session { node: node.into(), ..Session::default() };
            let request = SessionRequest { op: "create".into(), session, ..SessionRequest::default() };
            let began = Instant::now();
            (rpc.call::<_, String>("Session.Apply", &request).await, began.elapsed())
        };
        let leads = tokio::spawn({
            let server = server.clone();
            async move {
                tokio::time::sleep(pause).await;
                run(server, "s1".into(), members, news, Arc::default()).await;
            }
        });
        let (created, waited) = create("S1").await;
        assert!(created.is_ok(), "{created:?}");
        assert!(waited <= pause + Duration::from_millis(1), "{waited:?}");
        // Nobody waits for a node that is no member, and not for long for one that is never registered.
        let (refused, waited) = create("outside").await;
        assert_eq!(refused.unwrap_err().to_string(), "Missing node registration");
        assert_eq!(waited, Duration::ZERO);
        let (refused, waited) = create("far").await;
        assert_eq!(refused.unwrap_err().to_string(), "Missing node registration");
        assert!((2000..2100).contains(&waited.as_millis()), "{waited:?}");
        leads.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_board_that_returns_is_not_taken_for_its_spare() {
    let (server, _) = fake_consensus::server();
    let id = "0f0e0d0c-0000-4000-8000-000000000007";
    let mut oven = member("oven", "node", MemberStatus::Alive);
    oven.tags[2].1 = id.into();
    let register = async |id: &str, check| {
        let (node, address) = ("oven".into(), "10.0.0.1".into());
        let request = RegisterRequest { id: id.into(), node, address, check, ..RegisterRequest::default() };
        server.propose(Command::Register(Box::new(request))).await.unwrap();
    };
    register("", Some(Awaited::Spare.check())).await;
    let (_tell, news) = mpsc::channel(8);
    let task =
        tokio::spawn(run(server.clone(), "s1".into(), Arc::new(move || vec![oven.clone()]), news, <_>::default()));
    let waits = || is_awaited(server.store().state().node("oven").unwrap());
    tokio::time::sleep(Duration::from_secs(290)).await;
    assert!(waits());
    let registered = Instant::now();
    register(id, None).await;
    until(|| !waits()).await;
    assert!(registered.elapsed() <= 2 * HEALTH_INTERVAL);
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn the_catalog_follows_gossip_without_needless_writes() {
    let (server, consensus) = fake_consensus::server();
    let list = Arc::new(Mutex::new(vec![
        member("s1", "consul", MemberStatus::Alive),
        member("n1", "node", MemberStatus::Alive),
        member("n2", "node", MemberStatus::Alive),
        member("far", "other", MemberStatus::Alive),
    ]));
    let members: Members = Arc::new({
        let list = Arc::clone(&list);
        move || list.lock().unwrap().clone()
    });
    let (tell, news) = mpsc::channel(8);
    let task = tokio::spawn(run(server.clone(), "s1".into(), members, news, Arc::default()));
    let state = || server.store().state();
    let status =
        |name: &str| state().node(name).map(|entry| entry.checks.get(SERF_HEALTH).unwrap().status().to_owned());
    until(|| status("n1").as_deref() == Some(PASSING) && status("n2").as_deref() == Some(PASSING)).await;
    assert!(state().node("far").is_none());
    let consul = state().node("s1").unwrap().services.get(CONSUL).unwrap().to_model();
    assert_eq!((consul.port, consul.meta.as_ref().unwrap()["version"].as_str()), (8300, "1.8.7"));
    assert_eq!(consul.meta.as_ref().unwrap()["serf_protocol_current"], "2");
    // The configuration entry from the settings is written only once.
    let first = state().config_entry("service-defaults", "first").unwrap().clone();
    assert_eq!(first.create_index(), first.modify_index());

    let rest = consensus.index.load(Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(consensus.index.load(Ordering::Relaxed), rest, "five full passes wrote nothing");

    list.lock().unwrap()[1].status = MemberStatus::Failed;
    tell.send(MemberNews::Changed(member("n1", "node", MemberStatus::Failed))).await.unwrap();
    until(|| status("n1").as_deref() == Some(CRITICAL)).await;
    // Gossip forgets the member and reports that, long before the next full pass.
    let (gone, told) = (list.lock().unwrap().remove(2), Instant::now());
    tell.send(MemberNews::Reaped(gone)).await.unwrap();
    until(|| status("n2").as_deref() == Some(CRITICAL)).await;
    assert!(told.elapsed() < Duration::from_secs(5));
    // Gossip forgets all members without a report. That removes no node, and this server itself never fails.
    list.lock().unwrap().clear();
    tokio::time::sleep(2 * RECONCILE_INTERVAL).await;
    assert_eq!(["s1", "n1"].map(|name| status(name).unwrap()), [PASSING, CRITICAL]);
    task.abort();
}

#[tokio::test]
async fn a_server_that_becomes_a_client_loses_its_service() {
    let (server, _) = fake_consensus::server();
    let leader = Leader::new(server.clone(), "s1".into(), Arc::new(Vec::<MemberInfo>::new));
    for (role, is_server) in [("consul", true), ("node", false)] {
        leader.reconcile(&member("s2", role, MemberStatus::Alive)).await.unwrap();
        let state = server.store().state();
        let node = state.node("s2").unwrap();
        assert_eq!(node.services.get(CONSUL).is_some(), is_server);
        assert_eq!(node.checks.get(SERF_HEALTH).unwrap().status(), PASSING);
    }
}

#[tokio::test]
async fn nodes_that_gossip_does_not_know_are_forgotten() {
    let (server, _) = fake_consensus::server();
    for (name, check) in [("web", SERF_HEALTH), ("gone", SERF_HEALTH), ("external", "ping")] {
        let check = Some(HealthCheck { check_id: check.into(), ..<_>::default() });
        let request = RegisterRequest { node: name.into(), address: "10.0.0.1".into(), check, ..<_>::default() };
        server.propose(Command::Register(Box::new(request))).await.unwrap();
    }
    let members = [member("WEB", "node", MemberStatus::Alive), member("other", "node", MemberStatus::Alive)];
    let state = server.store().state();
    let names = forgotten::forgotten(&state, &members).into_iter().map(|entry| &entry.node.node);
    assert_eq!(Vec::from_iter(names), ["gone"]);
}

fn three_voters() -> [raft::Server; 3] {
    [1, 2, 3].map(|number: u8| {
        let address = ([10, 0, 0, number], 8300).into();
        raft::Server { id: number.to_string(), name: format!("s{number}"), address, suffrage: Suffrage::Voter }
    })
}

#[test]
fn a_leader_whose_gossip_is_cut_off_is_recognized() {
    let three = three_voters();
    let own = member("s1", "consul", MemberStatus::Alive);
    let with = |role, status| [own.clone(), member("s2", role, status)];
    assert!(is_cut_off(&three, std::slice::from_ref(&own)));
    assert!(is_cut_off(&three, &with("node", MemberStatus::Alive)));
    assert!(!is_cut_off(&three, &with("consul", MemberStatus::Alive)));
    assert!(!is_cut_off(&three, &with("consul", MemberStatus::Failed)), "gossip has found it before");
    assert!(!is_cut_off(&three[..1], &[own]), "it is the only server");
}

#[tokio::test(start_paused = true)]
async fn gossip_has_time_to_find_all_members_after_it_was_cut_off() {
    let (server, _) = fake_consensus::server();
    let members = ["s1", "s2"].map(|name| member(name, "consul", MemberStatus::Alive));
    let leader = Leader::new(server, "s1".into(), Arc::new(Vec::<MemberInfo>::new));
    tokio::time::sleep(RECONCILE_INTERVAL).await;
    assert!(!leader.notice_cut(&three_voters(), &members) && leader.is_settled());
    assert!(leader.notice_cut(&three_voters(), &members[..1]) && !leader.is_settled());
    // The first server is back, and others may follow.
    assert!(!leader.notice_cut(&three_voters(), &members) && !leader.is_settled());
    tokio::time::sleep(RECONCILE_INTERVAL).await;
    assert!(leader.is_settled());
}

#[tokio::test(start_paused = true)]
async fn no_node_is_removed_before_gossip_has_settled() {
    let (server, _) = fake_consensus::server();
    let begin = |found_after: Duration| {
        let began = Instant::now();
        let everybody = [member("s1", "consul", MemberStatus::Alive), member("n1", "node", MemberStatus::Alive)];
        let found = move || everybody[..if began.elapsed() < found_after { 1 } else { 2 }].to_vec();
        let (tell, news) = mpsc::channel(8);
        let task = tokio::spawn(run(server.clone(), "s1".into(), Arc::new(found), news, Arc::default()));
        (task, tell)
    };
    let is_there = || server.store().state().node("n1").is_some();
    let (task, _tell) = begin(Duration::ZERO);
    until(is_there).await;
    task.abort();

    // After a restart, the server knows the catalog before it knows the members.
    let (task, _tell) = begin(Duration::from_secs(50));
    for _ in 0..130 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(is_there());
    }
    task.abort();
}

/// A restored archive has the servers with their previous IDs.
#[tokio::test(start_paused = true)]
async fn a_live_member_takes_over_the_name_of_an_old_node() {
    let (server, _) = fake_consensus::server();
    let with_id = |id: &str| {
        let mut member = member("s1", "consul", MemberStatus::Alive);
        member.tags.iter_mut().filter(|(tag, _)| tag == "id").for_each(|(_, value)| *value = id.into());
        member
    };
    let id = || server.store().state().node("s1").map(|entry| entry.node.id.to_string());
    for wanted in ["aaaaaaaa-0000-4000-8000-000000000001", "aaaaaaaa-0000-4000-8000-000000000002"] {
        let (alone, (_tell, news)) = (vec![with_id(wanted)], mpsc::channel(8));
        let members: Members = Arc::new(move || alone.clone());
        let task = tokio::spawn(run(server.clone(), "s1".into(), members, news, Arc::default()));
        until(|| id().as_deref() == Some(wanted)).await;
        let passes = |entry: &agent_store::state::NodeEntry| entry.checks.get(SERF_HEALTH).unwrap().status() == PASSING;
        until(|| server.store().state().node("s1").is_some_and(passes)).await;
        task.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn refused_proposals_are_repeated_soon() {
    let (server, consensus) = fake_consensus::server();
    let list = Arc::new(Mutex::new(vec![member("n1", "node", MemberStatus::Alive)]));
    let members: Members = Arc::new({
        let list = Arc::clone(&list);
        move || list.lock().unwrap().clone()
    });
    let (tell, news) = mpsc::channel(8);
    let task = tokio::spawn(run(server.clone(), "s1".into(), members, news, Arc::default()));
    let is_there = |name: &str| server.store().state().node(name).is_some();
    until(|| is_there("n1")).await;
    let (new, began) = (member("n2", "node", MemberStatus::Alive), Instant::now());
    consensus.busy.store(1, Ordering::Relaxed);
    list.lock().unwrap().push(new.clone());
    tell.send(MemberNews::Changed(new)).await.unwrap();
    until(|| is_there("n2")).await;
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn a_flapping_member_is_held_critical_until_it_is_stable() {
    let (server, consensus) = fake_consensus::server();
    let list = Arc::new(Mutex::new(vec![
        member("s1", "consul", MemberStatus::Alive),
        member("n1", "node", MemberStatus::Alive),
    ]));
    let members: Members = Arc::new({
        let list = Arc::clone(&list);
        move || list.lock().unwrap().clone()
    });
    let (tell, news) = mpsc::channel(8);
    let task = tokio::spawn(run(server.clone(), "s1".into(), members, news, Arc::default()));
    let health = || server.store().state().node("n1").map(|entry| entry.checks.get(SERF_HEALTH).unwrap().to_model());
    let is = |status: &str| health().is_some_and(|check| check.status == status);
    until(|| is(PASSING)).await;
    for round in 1..=5 {
        for (status, shown) in [(MemberStatus::Failed, CRITICAL), (MemberStatus::Alive, PASSING)] {
            list.lock().unwrap()[1].status = status;
            tell.send(MemberNews::Changed(member("n1", "node", status))).await.unwrap();
            // After its fifth failure, the member is held critical.
            let shown = if round == 5 { CRITICAL } else { shown };
            until(|| is(shown)).await;
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
    }
    until(|| health().is_some_and(|check| check.output.contains("held critical"))).await;
    let (held, writes) = (Instant::now(), consensus.index.load(Ordering::Relaxed));
    let mut passing = is(PASSING);
    while !passing && held.elapsed() < Duration::from_secs(200) {
        tokio::time::sleep(Duration::from_secs(1)).await;
        passing = is(PASSING);
    }
    assert!((100..=150).contains(&held.elapsed().as_secs()), "{:?}", held.elapsed());
    assert_eq!(health().unwrap().output, "Agent alive and reachable");
    assert_eq!(consensus.index.load(Ordering::Relaxed), writes + 1, "one write, at the end of it");

    // A member that stays dead no longer counts as flapping.
    list.lock().unwrap()[1].status = MemberStatus::Failed;
    tell.send(MemberNews::Changed(member("n1", "node", MemberStatus::Failed))).await.unwrap();
    until(|| health().is_some_and(|check| check.output.contains("held critical"))).await;
    tokio::time::sleep(Duration::from_secs(100)).await;
    until(|| health().is_some_and(|check| check.output == UNREACHABLE)).await;
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn sessions_end_between_one_and_two_ttls_after_the_last_renewal() {
    let (server, _) = fake_consensus::server();
    let (_tell, news) = mpsc::channel(8);
    let members: Members = Arc::new(|| vec![member("s1", "consul", MemberStatus::Alive)]);
    let task = tokio::spawn(run(server.clone(), "s1".into(), members, news, Arc::default()));
    until(|| server.store().state().node("s1").is_some()).await;
    let rpc = Rpc::new(server.clone());
    let session = Session { node: "s1".into(), ttl: "10s".into(), ..<_>::default() };
    let request = SessionRequest { op: "create".into(), session, ..<_>::default() };
    let id: String = rpc.call("Session.Apply", &request).await.unwrap();
    let began = Instant::now();
    until(|| server.store().state().session(&id).is_none()).await;
    assert!((10..=21).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());

    // Create a session without its endpoint, as if the endpoint had given up before it got the answer.
    let session = Session { id: "unheard".into(), ..request.session };
    server.propose(Command::Session(SessionRequest { session, ..request })).await.unwrap();
    assert!(server.store().state().session("unheard").is_some());
    until(|| server.store().state().session("unheard").is_none()).await;
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn sessions_that_expire_together_end_together() {
    let (server, _) = fake_consensus::server();
    let (_tell, news) = mpsc::channel(8);
    let members: Members = Arc::new(|| vec![member("s1", "consul", MemberStatus::Alive)]);
    let task = tokio::spawn(run(server.clone(), "s1".into(), members, news, Arc::default()));
    until(|| server.store().state().node("s1").is_some()).await;
    for number in 0..=2 * SESSIONS_PER_BATCH {
        let session = Session { id: number.to_string(), node: "s1".into(), ttl: "10s".into(), ..<_>::default() };
        let request = SessionRequest { op: "create".into(), session, ..<_>::default() };
        server.propose(Command::Session(request)).await.unwrap();
    }
    server.sessions().restart(&server.store().state());
    let count = || server.store().state().sessions().count();
    assert_eq!(count(), 2 * SESSIONS_PER_BATCH + 1);
    let began = Instant::now();
    until(|| count() == 0).await;
    assert!(began.elapsed() <= Duration::from_secs(21), "{:?}", began.elapsed());
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn coordinates_are_written_in_batches_if_they_changed() {
    let (server, consensus) = fake_consensus::server();
    let (_tell, news) = mpsc::channel(8);
    let members: Members = Arc::new(|| vec![member("s1", "consul", MemberStatus::Alive)]);
    let task = tokio::spawn(run(server.clone(), "s1".into(), members, news, Arc::default()));
    until(|| server.store().state().node("s1").is_some()).await;
    // These are two more than one command can contain.
    let names: Vec<String> = (0..COORDINATES_PER_COMMAND + 2).map(|number| format!("n{number}")).collect();
    for node in &names {
        let request = RegisterRequest { node: node.clone(), address: "10.0.0.1".into(), ..<_>::default() };
        server.propose(Command::Register(Box::new(request))).await.unwrap();
    }
    let rpc = Rpc::new(server.clone());
    let everybody_tells = async |place: f64| {
        for node in &names {
            let coord = Coordinate { vec: Some(vec![place; 8]), error: 1.5, ..<_>::default() };
            let request = CoordinateRequest { node: node.clone(), coord: Some(coord), ..<_>::default() };
            let _: Empty = rpc.call("Coordinate.Update", &request).await.unwrap();
        }
    };
    let (before, began) = (consensus.index.load(Ordering::Relaxed), Instant::now());
    everybody_tells(0.1).await;
    until(|| server.store().state().coordinates().1.count() == names.len()).await;
    assert!(began.elapsed() < COORDINATES_INTERVAL + RETRY_INTERVAL, "{:?}", began.elapsed());
    assert_eq!(consensus.index.load(Ordering::Relaxed), before + 2);

    everybody_tells(0.101).await;
    tokio::time::sleep(2 * COORDINATES_INTERVAL).await;
    assert!(server.take_coordinates(1).is_empty(), "they were looked at");
    assert_eq!(consensus.index.load(Ordering::Relaxed), before + 2, "nobody has moved far");

    everybody_tells(0.2).await;
    until(|| consensus.index.load(Ordering::Relaxed) == before + 4).await;
    task.abort();
}

/// An agent registers itself within moments of becoming a member.
#[tokio::test]
async fn registrations_by_the_agent_are_preserved() {
    let (server, _) = fake_consensus::server();
    let member = member("n1", "node", MemberStatus::Alive);
    let late = alive_request(None, &member, None, serf_health("n1", PASSING, ""));
    let meta: Map<String> = [("rack".to_owned(), "7".to_owned())].into();
    let own = RegisterRequest {
        node: "n1".into(),
        address: "10.0.0.1".into(),
        node_meta: Some(meta.clone()),
        ..RegisterRequest::default()
    };
    for request in [own, late] {
        server.propose(Command::Register(Box::new(request))).await.unwrap();
    }
    let state = server.store().state();
    let entry = state.node("n1").unwrap();
    assert_eq!(entry.node.meta, Some(meta));
    assert!(entry.checks.contains(SERF_HEALTH));

    let moved = MemberInfo { address: ([10, 0, 0, 9], 8301).into(), ..member };
    server
        .propose(Command::Register(Box::new(alive_request(Some(entry), &moved, None, serf_health("n1", PASSING, "")))))
        .await
        .unwrap();
    let state = server.store().state();
    let node = &state.node("n1").unwrap().node;
    assert_eq!((node.address.as_str(), node.meta.is_some()), ("10.0.0.9", true));
}

fn placed(name: &str, role: &str, host: u8) -> MemberInfo {
    let mut member = member(name, role, MemberStatus::Alive);
    member.address = ([10, 0, 0, host], 8301).into();
    let id = format!("aaaaaaaa-0000-4000-8000-{host:012}");
    member.tags.iter_mut().filter(|(tag, _)| tag == "id").for_each(|(_, value)| value.clone_from(&id));
    member
}

async fn offer(server: &Server, node: &str) {
    let service = NodeService { id: "shop".into(), service: "shop".into(), port: 80, ..<_>::default() };
    let request = RegisterRequest {
        node: node.into(),
        address: "10.0.0.1".into(),
        service: Some(service),
        skip_node_update: true,
        ..<_>::default()
    };
    server.propose(Command::Register(Box::new(request))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn of_names_that_differ_in_case_the_first_keeps_the_node() {
    let (server, _) = fake_consensus::server();
    let (first, mut second) = (placed("web", "node", 2), placed("WEB", "node", 3));
    let list = Arc::new(Mutex::new(vec![placed("s1", "consul", 1), first]));
    let members: Members = Arc::new({
        let list = Arc::clone(&list);
        move || list.lock().unwrap().clone()
    });
    let (tell, news) = mpsc::channel(8);
    let task = tokio::spawn(run(server.clone(), "s1".into(), members, news, Arc::default()));
    until(|| server.store().state().node("web").is_some()).await;
    offer(&server, "web").await;
    let rpc = Rpc::new(server.clone());
    let session = Session { node: "web".into(), ..<_>::default() };
    let request = SessionRequest { op: "create".into(), session, ..<_>::default() };
    let session: String = rpc.call("Session.Apply", &request).await.unwrap();
    let is_whole = || {
        let state = server.store().state();
        let entry = state.node("WEB").unwrap();
        let health = entry.checks.get(SERF_HEALTH).unwrap().status() == PASSING;
        let (name, address) = (entry.node.node.as_str(), entry.node.address.as_str());
        (name, address) == ("web", "10.0.0.2")
            && health
            && entry.services.contains("shop")
            && state.session(&session).is_some()
    };
    assert!(is_whole());

    list.lock().unwrap().push(second.clone());
    for status in [MemberStatus::Alive, MemberStatus::Failed, MemberStatus::Alive, MemberStatus::Left] {
        second.status = status;
        list.lock().unwrap()[2].status = status;
        tell.send(MemberNews::Changed(second.clone())).await.unwrap();
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(is_whole(), "{status:?}");
        // Consul's agents remove everything from their node that they do not know.
        if status == MemberStatus::Alive {
            let removal = DeregisterRequest { node: "WEB".into(), service_id: "shop".into(), ..<_>::default() };
            let refused = rpc.call::<_, Empty>("Catalog.Deregister", &removal).await.unwrap_err().to_string();
            assert!(refused.contains("Node name WEB is reserved"), "{refused}");
        }
    }
    tokio::time::sleep(Duration::from_secs(200)).await;
    assert!(is_whole());

    // When the first member has failed, its name is free.
    list.lock().unwrap()[1].status = MemberStatus::Failed;
    list.lock().unwrap()[2].status = MemberStatus::Alive;
    until(|| server.store().state().node("web").is_some_and(|entry| entry.node.address == "10.0.0.3")).await;
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn a_renamed_node_keeps_its_services() {
    let (server, _) = fake_consensus::server();
    let start = |name: &str| {
        let (alone, (tell, news)) = (vec![placed(name, "consul", 1)], mpsc::channel(8));
        let members: Members = Arc::new(move || alone.clone());
        (tokio::spawn(run(server.clone(), name.into(), members, news, Arc::default())), tell)
    };
    let (task, _tell) = start("old");
    until(|| server.store().state().node("old").is_some()).await;
    offer(&server, "old").await;
    task.abort();

    let (began, (task, _tell)) = (Instant::now(), start("new"));
    until(|| server.store().state().node("new").is_some()).await;
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    let state = server.store().state();
    let entry = state.node("new").unwrap();
    assert!(entry.services.contains("shop") && entry.services.contains(CONSUL) && state.node("old").is_none());
    assert!(entry.checks.iter().all(|check| check.to_model().node == "new"));
    task.abort();
}

/// Raft never accepts such a command, however often it is proposed.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_too_large_to_be_renamed_delays_no_other_member() {
    let (server, _) = fake_consensus::server();
    let start = |name: &str, others: &[MemberInfo]| {
        let (alive, (tell, news)) = ([&[placed(name, "consul", 1)][..], others].concat(), mpsc::channel(8));
        let members: Members = Arc::new(move || alive.clone());
        (tokio::spawn(run(server.clone(), name.into(), members, news, Arc::default())), tell)
    };
    let (task, _tell) = start("old", &[]);
    until(|| server.store().state().node("old").is_some()).await;
    for number in 0..5 {
        let meta = Some([("text".to_owned(), "x".repeat(MAX_COMMAND / 4))].into());
        let service = NodeService { id: number.to_string(), service: "shop".into(), meta, ..<_>::default() };
        let request = RegisterRequest {
            node: "old".into(),
            address: "10.0.0.1".into(),
            service: Some(service),
            skip_node_update: true,
            ..<_>::default()
        };
        server.propose(Command::Register(Box::new(request))).await.unwrap();
    }
    task.abort();

    let (task, _tell) = start("new", &[placed("n2", "node", 2)]);
    until(|| server.store().state().node("n2").is_some()).await;
    let state = server.store().state();
    assert!(state.node("new").is_none() && state.instances("shop").1.count() == 5);
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn the_catalog_says_which_registrations_an_agent_may_not_write() {
    let (server, _) = fake_consensus::server();
    let mut blocked = member("n1", "node", MemberStatus::Alive);
    blocked.tags.push(("acl_denied".to_owned(), "service:web".to_owned()));
    let list = vec![member("s1", "consul", MemberStatus::Alive), blocked];
    let (tell, news) = mpsc::channel(8);
    let members: Members = Arc::new(move || list.clone());
    let task = tokio::spawn(run(server.clone(), "s1".into(), members, news, Arc::default()));
    let health = || server.store().state().node("n1").map(|entry| entry.checks.get(SERF_HEALTH).unwrap().to_model());
    until(|| health().is_some()).await;
    let check = health().unwrap();
    assert!(check.status == PASSING && check.output.contains("may not write service:web"), "{}", check.output);
    tell.send(MemberNews::Changed(member("n1", "node", MemberStatus::Alive))).await.unwrap();
    until(|| health().is_some_and(|check| check.output == ALIVE)).await;
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn the_pieces_of_a_restore_are_discarded_when_it_no_longer_runs() {
    let (server, _) = fake_consensus::server();
    let restoring = server.shared.restoring.read().await;
    let piece = RestorePiece { id: "restore".into(), octets: vec![0; 100].into(), ..<_>::default() };
    server.propose(Command::Restore(piece)).await.unwrap();
    let (task, _tell) = cannot_register::lead(&server, &Arc::default());
    tokio::time::sleep(5 * RECONCILE_INTERVAL).await;
    assert!(server.store().state().has_restore_pieces());
    drop(restoring);
    until(|| !server.store().state().has_restore_pieces()).await;
    task.abort();
}
