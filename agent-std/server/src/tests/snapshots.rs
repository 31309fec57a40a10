//! Tests of snapshots that are saved and restored over RPC.

use super::*;

#[tokio::test]
async fn a_snapshot_is_saved_and_restored_over_its_own_connection() {
    let bench = Bench::start().await;
    let rpc = Rpc::new(bench.server.clone());
    let set = |key: &str| {
        let dir_ent = DirEntry { key: key.into(), ..DirEntry::default() };
        KvsRequest { datacenter: "dc1".into(), op: "set".into(), dir_ent, ..KvsRequest::default() }
    };
    let get = |key: &str, min_query_index| {
        let options = QueryOptions { min_query_index, ..QueryOptions::default() };
        KeyRequest { datacenter: "dc1".into(), key: key.into(), options }
    };
    let _: bool = rpc.call("KVS.Apply", &set("a")).await.unwrap();
    let save = SnapshotRequest { datacenter: "dc1".into(), ..SnapshotRequest::default() };
    let (meta, archive) = snapshot_call::call(&Pool::default(), None, bench.address, &save, &[]).await.unwrap();
    assert!(meta.index >= 1 && meta.known_leader);

    let _: bool = rpc.call("KVS.Apply", &set("b")).await.unwrap();
    let index = rpc.call::<_, DirEntriesReply>("KVS.Get", &get("b", 0)).await.unwrap().meta.index;
    let waiting = {
        let (rpc, request) = (rpc.clone(), get("b", index));
        tokio::spawn(async move { rpc.call::<_, DirEntriesReply>("KVS.Get", &request).await })
    };
    let restore = SnapshotRequest { op: SnapshotRequest::RESTORE, ..save.clone() };
    let half = snapshot_call::call(&Pool::default(), None, bench.address, &restore, &archive[..archive.len() / 2])
        .await
        .unwrap_err();
    assert_eq!(half.to_string(), "failed to decompress snapshot: unexpected EOF");
    bench.consensus.room.store(1 << 20, std::sync::atomic::Ordering::Relaxed);
    let full =
        snapshot_call::call(&Pool::default(), None, bench.address, &restore, &archive).await.unwrap_err().to_string();
    assert!(full.ends_with("the state needs 8 MiB on the disk and 1 MiB are free; nothing was changed"), "{full}");
    bench.consensus.room.store(u64::MAX, std::sync::atomic::Ordering::Relaxed);
    snapshot_call::call(&Pool::default(), None, bench.address, &restore, &archive).await.unwrap();
    // A client that waits for a change of a key learns that the restore has deleted the key.
    let woken = timeout(Duration::from_secs(30), waiting).await.unwrap().unwrap().unwrap();
    assert_eq!(woken.entries.unwrap_or_default(), []);
    // The same holds for a client that was between two reads during the restore. Its next read waits again.
    let between = get("b", index);
    let later = rpc.call::<_, DirEntriesReply>("KVS.Get", &between);
    let later = timeout(Duration::from_secs(30), later).await.unwrap().unwrap();
    assert!(later.meta.index > index && later.entries.unwrap_or_default().is_empty());
    let mut again = get("b", later.meta.index);
    again.options.max_query_time = Nanos(20_000_000);
    let began = tokio::time::Instant::now();
    assert_eq!(rpc.call::<_, DirEntriesReply>("KVS.Get", &again).await.unwrap().meta.index, later.meta.index);
    assert!(began.elapsed() >= Duration::from_millis(20));
    assert!(rpc.call::<_, DirEntriesReply>("KVS.Get", &get("a", 0)).await.unwrap().entries.is_some());

    let elsewhere = SnapshotRequest { datacenter: "dc9".into(), ..save };
    let error = snapshot_call::call(&Pool::default(), None, bench.address, &elsewhere, &[]).await.unwrap_err();
    assert_eq!(error.to_string(), "No path to datacenter");
}

#[tokio::test]
async fn values_that_cannot_be_compressed_are_restored() {
    let bench = Bench::start().await;
    let rpc = Rpc::new(bench.server.clone());
    let mut rng = agent_core::rand::Rng::from_seed(&[7; 32]);
    let apply = |op: &str, dir_ent| KvsRequest { op: op.into(), dir_ent, ..KvsRequest::default() };
    // Together they need several pieces.
    for key in ["a", "b", "c"] {
        let value = Some(ByteString((0..64 << 10).flat_map(|_| rng.next_u64().to_le_bytes()).collect()));
        let entry = DirEntry { key: key.into(), value, ..DirEntry::default() };
        let _: bool = rpc.call("KVS.Apply", &apply("set", entry)).await.unwrap();
    }
    let all = || async { rpc.call::<_, DirEntriesReply>("KVS.List", &KeyRequest::default()).await.unwrap().entries };
    let before = all().await.unwrap();
    let save = SnapshotRequest { datacenter: "dc1".into(), ..SnapshotRequest::default() };
    let (_, archive) = rpc.snapshot(save.clone(), bytes::Bytes::new()).await.unwrap();
    let _: bool = rpc.call("KVS.Apply", &apply("delete-tree", DirEntry::default())).await.unwrap();
    assert!(all().await.is_none());
    rpc.snapshot(SnapshotRequest { op: SnapshotRequest::RESTORE, ..save }, archive).await.unwrap();
    assert!(before.len() == 3 && all().await == Some(before));
}

/// A socket that is closed before the caller's last bytes are read resets the connection, which cuts off the archive.
#[tokio::test]
async fn a_save_ends_only_after_the_caller_has_closed_its_direction() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let bench = Bench::start().await;
    let (mut caller, stream) = tokio::io::duplex(1024);
    let server = bench.server.clone();
    let served = tokio::spawn(async move { crate::snapshot::serve(&server, stream).await });
    let save = SnapshotRequest { datacenter: "dc1".into(), ..SnapshotRequest::default() };
    caller.write_all(&agent_base::msgpack::to_vec(&save).unwrap()).await.unwrap();
    assert!(caller.read_to_end(&mut Vec::new()).await.unwrap() > 0);

    caller.write_all(b"the end of TLS").await.expect("the server still reads");
    caller.shutdown().await.unwrap();
    timeout(Duration::from_secs(30), served).await.unwrap().unwrap().unwrap();
}

#[tokio::test]
async fn a_restore_without_an_answer_says_that_its_result_is_unknown() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.unwrap();
    });
    let restore = SnapshotRequest { op: SnapshotRequest::RESTORE, ..SnapshotRequest::default() };
    let error = snapshot_call::call(&Pool::default(), None, address, &restore, b"archive").await.unwrap_err();
    assert!(error.to_string().contains("it is unknown whether the archive was restored"), "{error}");
}
