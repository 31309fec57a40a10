//! Tests of servers whose disk fails or is full.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_sync_stops_consensus_without_an_acknowledgement() {
    let disk = MemoryDisk::new(1);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let running = Running::start_with(1, Arc::new(disk.clone()), listener, |_| {});
    running.raft.bootstrap(vec![running.server.clone()]).await.expect("bootstraps");
    running.wait_for("leads", |status| status.role == Role::Leader).await;
    running.raft.read_barrier().await.expect("leads");

    let mut failure = running.raft.failure();
    assert!(failure.borrow().is_none());
    disk.set_fault(Some(Fault::SyncFails(0)));
    assert_eq!(running.raft.propose(b"a=1".to_vec()).await, Err(ProposeError::Stopped));
    let told = timeout(TIMEOUT, failure.wait_for(Option::is_some)).await.expect("in time").map(|told| told.clone());
    let why = told.expect("said before the thread ended").expect("waited for").to_string();
    assert!(why.contains("the server stops"), "{why}");
    // The disk works again, but its content is unknown.
    disk.set_fault(None);
    assert_eq!(running.raft.propose(b"b=1".to_vec()).await, Err(ProposeError::Ended));
    assert_eq!((running.value("a"), running.value("b")), (None, None));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_stops_only_writes() {
    let disk = MemoryDisk::new(5);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let only = Running::start_with(1, Arc::new(disk.clone()), listener, |_| {});
    only.raft.bootstrap(vec![only.server.clone()]).await.expect("bootstraps");
    only.wait_for("leads", |status| status.role == Role::Leader).await;
    only.raft.propose(b"a=1".to_vec()).await.expect("commits");
    disk.set_fault(Some(Fault::Full(0)));
    let refused = only.raft.propose(b"a=2".to_vec()).await.expect_err("there is no room");
    assert!(refused.to_string().contains("data_dir is full"), "{refused}");
    only.raft.read_barrier().await.expect("reads go on");
    disk.set_fault(None);
    only.raft.propose(b"a=3".to_vec()).await.expect("there is room again");
    assert_eq!(only.value("a").as_deref(), Some("3"));
    only.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_full_disk_hands_over() {
    let mut servers = Vec::new();
    let disks = [1, 2, 3].map(MemoryDisk::new);
    for (number, disk) in (1..).zip(&disks) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        servers.push(Running::start_with(number, Arc::new(disk.clone()), listener, |_| {}));
    }
    let members: Vec<Server> = servers.iter().map(|running| running.server.clone()).collect();
    servers[0].raft.bootstrap(members).await.expect("bootstraps");
    let full = leader(&servers).await;
    servers[full].raft.read_barrier().await.expect("leads");
    disks[full].set_fault(Some(Fault::Full(0)));
    // The error tells clients to look for another leader. It does not say that the disk is full.
    assert_eq!(servers[full].raft.propose(b"a=1".to_vec()).await, Err(ProposeError::NoLeader));
    let written = timeout(TIMEOUT, async {
        loop {
            let others = servers.iter().enumerate().filter(|(at, _)| *at != full);
            for (_, running) in others {
                if running.raft.propose(b"a=2".to_vec()).await.is_ok() {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    written.await.expect("in time");
    for running in servers {
        running.stop().await;
    }
}

/// Starts three servers that have reserved disk space, and returns them with their disks.
async fn with_limited_disks() -> (Vec<Running>, Vec<MemoryDisk>) {
    let (mut servers, disks) = (Vec::new(), Vec::from([1, 2, 3].map(MemoryDisk::new)));
    for (number, disk) in (1..).zip(&disks) {
        disk.set_fault(Some(Fault::Full(ROOM)));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        servers.push(Running::start_with(number, Arc::new(disk.clone()), listener, |_| {}));
    }
    let members: Vec<Server> = servers.iter().map(|running| running.server.clone()).collect();
    servers[0].raft.bootstrap(members).await.expect("bootstraps");
    until(&servers, "a write", async |raft| raft.propose(b"a=1".to_vec()).await.is_ok()).await;
    for running in &servers {
        running.wait_for("has the write", |_| running.value("a").is_some()).await;
    }
    (servers, disks)
}

/// Free bytes on a disk that is not full.
const ROOM: u64 = 64 << 20;

/// Waits until `holds` is true for one of the servers.
async fn until(servers: &[Running], what: &str, holds: impl AsyncFn(&Raft) -> bool) {
    let found = async {
        for running in servers.iter().cycle() {
            if holds(&running.raft).await {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, found).await.expect(what);
}

async fn says_full(raft: &Raft) -> bool {
    raft.propose(b"b=1".to_vec()).await.is_err_and(|error| error.to_string().contains("data_dir is full"))
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disks_on_all_servers_stop_neither_reads_nor_elections() {
    let (mut servers, disks) = with_limited_disks().await;
    disks.iter().for_each(|disk| disk.set_fault(Some(Fault::Full(0))));
    until(&servers, "a refusal", says_full).await;
    until(&servers, "a read", async |raft| raft.read_barrier().await.is_ok()).await;
    let first = leader(&servers).await;
    servers.remove(first).stop().await;
    until(&servers, "a read of the next leader", async |raft| raft.read_barrier().await.is_ok()).await;

    disks.iter().for_each(|disk| disk.set_fault(Some(Fault::Full(ROOM))));
    until(&servers, "a write", async |raft| raft.propose(b"a=2".to_vec()).await.is_ok()).await;
    for running in servers {
        running.stop().await;
    }
    let refilled = disks.iter().filter(|disk| disk.size("reserve") == crate::raft::reserve::RESERVE_BYTES);
    assert!(refilled.count() >= 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_refuses_writes_that_its_followers_have_no_room_for() {
    let (servers, disks) = with_limited_disks().await;
    let first = leader(&servers).await;
    let followers = [1, 2].map(|next| &disks[(first + next) % 3]);
    followers.iter().for_each(|disk| disk.set_fault(Some(Fault::Full(0))));
    until(&servers, "a refusal", says_full).await;
    until(&servers, "a read", async |raft| raft.read_barrier().await.is_ok()).await;
    followers[0].set_fault(None);
    until(&servers, "a write", async |raft| raft.propose(b"a=2".to_vec()).await.is_ok()).await;
    for running in servers {
        running.stop().await;
    }
}

/// A follower that has fallen behind writes that much too, because it stores many entries at once.
#[tokio::test(flavor = "multi_thread")]
async fn one_write_can_take_several_pieces_of_the_reserve() {
    let (servers, disks) = with_limited_disks().await;
    disks.iter().for_each(|disk| disk.set_fault(Some(Fault::Full(0))));
    let large = format!("u={}", "x".repeat(50_000)).into_bytes();
    until(&servers, "an urgent write", async |raft| raft.propose_urgent(large.clone()).await.is_ok()).await;
    for (running, disk) in servers.iter().zip(&disks) {
        running.wait_for("has the write", |_| running.value("u").is_some()).await;
        assert!(disk.size("reserve") > crate::raft::reserve::RESERVE_BYTES / 2);
    }
    for running in servers {
        running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn urgent_commands_use_the_reserves_but_leave_room_for_an_election() {
    let (mut servers, disks) = with_limited_disks().await;
    disks.iter().for_each(|disk| disk.set_fault(Some(Fault::Full(0))));
    until(&servers, "an urgent write", async |raft| raft.propose_urgent(b"u=1".to_vec()).await.is_ok()).await;
    let first = servers.remove(leader(&servers).await);
    let large = format!("u={}", "x".repeat(10_000)).into_bytes();
    for _ in 0..13 {
        first.raft.propose_urgent(large.clone()).await.expect("half of the reserve is left");
    }
    assert!(matches!(first.raft.propose_urgent(large).await, Err(ProposeError::DiskFull(_))));
    first.raft.propose_urgent(b"u=small".to_vec()).await.expect("a small command still fits");
    first.stop().await;
    until(&servers, "a read of the next leader", async |raft| raft.read_barrier().await.is_ok()).await;
    assert_eq!(servers[leader(&servers).await].value("u").as_deref(), Some("small"));
    for running in servers {
        running.stop().await;
    }
}
