//! Tests with damaged files, and with messages that no correct server sends.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use proptest::{collection::vec, prelude::*};
use raft::eraftpb::{Entry, Message, MessageType};
use tokio::sync::oneshot;

use super::Map;
use crate::raft::{
    codec::{HardRecord, emit_command},
    config::Config,
    disk::{Disk, StorageError, read_all},
    faulty_disk::{Fault, MemoryDisk},
    log::{Batch, Log},
    node::{Done, Node, Outbox, StateMachine},
    recovery::Survivor,
    servers::{Server, Servers, Suffrage},
    snapshot::{Meta, Snapshots},
};

fn server(number: u64) -> Server {
    Server {
        id: format!("00000000-0000-4000-8000-{number:012}"),
        name: format!("s{number}"),
        address: format!("127.0.0.1:{}", 1000 + number).parse().expect("an address"),
        suffrage: Suffrage::Voter,
    }
}

fn open(disk: &MemoryDisk) -> Result<Node<Map>, StorageError> {
    let mut config = Config::new(server(1), 1, 1);
    config.snapshot_threshold = 8;
    config.trailing_logs = 4;
    Node::open(config, Arc::new(disk.clone()), Map::default())
}

fn process<S: StateMachine>(node: &mut Node<S>) -> Result<(), StorageError> {
    let mut out = Outbox::default();
    node.process(&mut out)?;
    if let Some(job) = out.job.take() {
        node.on_snapshot_written(job.run())?;
    }
    Ok(())
}

/// The disk of a single server that has written `count` values and two snapshots.
fn written(count: u64) -> MemoryDisk {
    let disk = MemoryDisk::new(5);
    let mut node = open(&disk).expect("empty");
    node.log_mut().set_limits(300, 1 << 20);
    node.bootstrap(Servers::new([server(1)])).expect("healthy");
    process(&mut node).expect("healthy");
    for number in 0..count {
        let (reply, mut answer) = oneshot::channel();
        node.set_time(Duration::from_millis(number), 1_600_000_000_000 + number);
        node.propose(format!("k{number}=v{number}").as_bytes(), reply);
        let mut out = Outbox::default();
        node.process(&mut out).expect("healthy");
        out.answers.drain(..).for_each(Done::send);
        assert!(answer.try_recv().expect("answered").is_ok());
        if let Some(job) = out.job.take() {
            node.on_snapshot_written(job.run()).expect("healthy");
        }
    }
    drop(node);
    disk.kill();
    disk
}

fn values(disk: &MemoryDisk) -> Result<usize, StorageError> {
    let mut node = open(disk)?;
    process(&mut node)?;
    Ok(node.machine().values.len())
}

#[test]
fn every_flipped_bit_is_found_or_survived_and_never_loses_a_value() {
    let disk = written(21);
    assert_eq!(values(&disk.copy()).expect("undamaged"), 21);
    let names = disk.names();
    assert!(names.iter().filter(|name| name.starts_with("snapshot-")).count() == 2, "{names:?}");
    assert!(names.iter().filter(|name| name.starts_with("log-")).count() >= 2, "{names:?}");
    let newest = names.iter().filter(|name| name.starts_with("snapshot-")).max().expect("two");
    for name in &names {
        for bit in 0..disk.size(name) * 8 {
            let damaged = disk.copy();
            damaged.flip(name, bit);
            match values(&damaged) {
                Ok(count) => {
                    assert!(name.starts_with("snapshot-"), "{name} bit {bit}: damage went unnoticed");
                    assert_eq!(count, 21, "{name} bit {bit}: values lost");
                }
                Err(StorageError::Corrupt { file, .. }) => {
                    assert!(&file == name || name == newest, "{name} bit {bit}: blames {file}")
                }
                Err(error @ (StorageError::Newer { .. } | StorageError::Foreign { .. })) => {
                    panic!("{name} bit {bit}: {error}")
                }
                Err(error) => panic!("{name} bit {bit}: {error}"),
            }
        }
    }
}

#[test]
fn a_start_marks_the_last_frame_as_complete() {
    let (mut cuts, mut noticed) = (0, 0);
    agent_seeds::each(1..40, |seed| {
        let disk = written(3);
        disk.set_random(seed);
        disk.crash();
        // The file `mark` was not synced, so it may contain an older frame number.
        drop(open(&disk).expect("a power cut is no damage"));
        disk.kill();
        let name = disk.names().into_iter().filter(|name| name.starts_with("log-")).max().expect("a log");
        disk.flip(&name, disk.size(&name) * 8 - 1);
        cuts += 1;
        noticed += u32::from(matches!(values(&disk), Err(StorageError::Corrupt { .. })));
    });
    assert_eq!(noticed, cuts);
}

#[test]
fn a_server_with_all_entries_gets_its_vote_after_a_lost_connection_without_another_write() {
    let mut node = open(&written(0)).expect("healthy");
    process(&mut node).expect("healthy");
    node.add_server(Server { suffrage: Suffrage::NonVoter, ..server(2) }, oneshot::channel().0);
    process(&mut node).expect("healthy");
    let status = node.status();
    let answer = |kind| {
        let mut message = Message::default();
        message.set_msg_type(kind);
        message.from = server(2).raft_id();
        message.to = server(1).raft_id();
        message.term = status.term;
        message.index = status.last_log_index;
        message
    };
    let voters_after_promotion = |node: &mut Node<Map>| {
        node.replace_servers(Vec::new(), vec![server(2)], oneshot::channel().0);
        process(node).expect("healthy");
        node.servers().voters()
    };
    node.step(answer(MessageType::MsgAppendResponse));
    node.on_unreachable(server(2).raft_id());
    assert_eq!(voters_after_promotion(&mut node), 1, "it may be dead");
    node.step(answer(MessageType::MsgHeartbeatResponse));
    assert_eq!(voters_after_promotion(&mut node), 2);
}

#[test]
fn a_missing_file_is_noticed() {
    let disk = written(21);
    for name in disk.names() {
        let damaged = disk.copy();
        Disk::remove(&damaged, &name).expect("exists");
        match values(&damaged) {
            // If one snapshot is missing, the other one is used. A missing file `mark` is created again.
            Ok(count) => assert_eq!(count, 21, "without {name}"),
            Err(error) => assert!(matches!(error, StorageError::Corrupt { .. }), "without {name}: {error}"),
        }
    }
}

#[test]
fn another_servers_directory_is_refused() {
    let disk = written(3);
    let config = Config::new(server(2), 1, 1);
    let error = Node::open(config, Arc::new(disk), Map::default()).err().expect("refused");
    assert!(matches!(error, StorageError::Foreign { .. }), "{error}");
}

#[test]
fn after_a_failed_sync_or_a_full_disk_nothing_is_acknowledged() {
    for fault in [Fault::SyncFails(0), Fault::Full(10)] {
        let disk = written(3);
        let mut node = open(&disk).expect("healthy");
        process(&mut node).expect("healthy");
        disk.set_fault(Some(fault));
        let (reply, mut answer) = oneshot::channel();
        node.propose(b"lost=1", reply);
        let mut out = Outbox::default();
        let error = node.process(&mut out).expect_err("the disk fails");
        assert!(matches!(error, StorageError::Io { .. }), "{fault:?}: {error}");
        disk.set_fault(None);
        assert!(node.process(&mut out).is_err(), "{fault:?}: goes on after a failure");
        out.answers.drain(..).for_each(Done::send);
        assert!(!matches!(answer.try_recv(), Ok(Ok(_))), "{fault:?}: acknowledged after a failure");
        assert!(node.log_mut().write(&Batch::default()).is_err(), "{fault:?}: the log takes writes again");
    }
}

#[test]
fn entries_wait_while_the_disk_is_full() {
    // Test a segment that has room, and one that is full, so that a new segment has to be created.
    let full = [1 << 20, 1].map(|segment| (segment, Fault::FullFor(3)));
    // The last bytes of the disk may be enough for the entry, but not for the file `mark`.
    let nearly_full = (0..20).map(|tens| (1 << 20, Fault::FullUntilAsked(10 * tens)));
    for (segment, fault) in full.into_iter().chain(nearly_full) {
        let disk = written(3);
        let mut node = open(&disk).expect("healthy");
        process(&mut node).expect("healthy");
        node.log_mut().set_limits(segment, 1 << 20);
        disk.set_fault(Some(fault));
        let (reply, mut answer) = oneshot::channel();
        node.propose(b"last=1", reply);
        let mut out = Outbox::default();
        node.process(&mut out).unwrap_or_else(|error| panic!("{fault:?}: {error}"));
        out.answers.drain(..).for_each(Done::send);
        assert!(matches!(answer.try_recv(), Ok(Ok(_))), "it is answered");
        disk.crash();
        assert_eq!(values(&disk).expect("no damage"), 4);
    }
}

#[test]
fn entries_read_at_a_start_survive_a_power_cut() {
    agent_seeds::each(1..40, |seed| {
        let disk = written(3);
        disk.set_random(seed);
        let mut node = open(&disk).expect("healthy");
        process(&mut node).expect("healthy");
        disk.set_fault(Some(Fault::SyncFails(0)));
        let (reply, _) = oneshot::channel();
        node.propose(b"last=1", reply);
        assert!(process(&mut node).is_err(), "seed {seed}: the disk fails");
        drop(node);
        disk.kill();
        // The disk still has the fault when the server starts again.
        disk.set_fault(Some(Fault::SyncFails(0)));
        assert!(values(&disk).is_err(), "seed {seed}: the disk still fails");
        disk.kill();
        assert_eq!(values(&disk).expect("the machine still has all of it"), 4, "seed {seed}");
        disk.crash();
        assert_eq!(values(&disk).expect("a power cut is no damage"), 4, "seed {seed}");
    });
}

#[test]
fn a_damaged_snapshot_does_not_replace_a_good_one() {
    let disk = written(21);
    // Each start from the older snapshot writes a new one, which is damaged next.
    for _ in 0..3 {
        let newest = disk.names().into_iter().filter(|name| name.starts_with("snapshot-")).max().expect("two");
        disk.flip(&newest, disk.size(&newest) * 8 - 1);
        assert_eq!(values(&disk).expect("the older one is good"), 21);
        let names = disk.names();
        assert!(!names.contains(&newest), "{names:?}");
        assert_eq!(names.iter().filter(|name| name.starts_with("snapshot-")).count(), 2, "{names:?}");
    }
}

#[test]
fn the_newest_of_several_received_snapshots_is_used() {
    let servers = Servers::new((1..=3).map(server));
    let sender = Snapshots::new(Arc::new(MemoryDisk::new(3)), server(2).raft_id());
    for order in [[50, 20], [20, 50], [50, 50]] {
        let mut node = open(&MemoryDisk::new(9)).expect("empty");
        for index in order {
            let meta = Meta::new(index, 2, 0, &servers);
            sender.write(&meta, Map::default().snapshot()).expect("healthy");
            let file = sender.file(index).expect("written");
            let mut incoming = node.snapshots().receive(server(2).raft_id(), 0).expect("healthy");
            incoming.write(&read_all(&*file).expect("healthy")).expect("healthy");
            let received = node.snapshots().check(incoming).expect("whole");
            let mut message = Message { from: server(2).raft_id(), to: server(1).raft_id(), term: 2, ..<_>::default() };
            message.set_msg_type(MessageType::MsgSnapshot);
            node.step_snapshot(message, received);
        }
        process(&mut node).expect("one of them is there");
        assert_eq!(node.status().applied_index, 50, "{order:?}");
    }
}

#[test]
fn the_log_in_memory_is_bounded_by_bytes_too() {
    let mut config = Config::new(server(1), 1, 1);
    config.snapshot_octets = 10_000;
    let mut node = Node::open(config, Arc::new(MemoryDisk::new(6)), Map::default()).expect("empty");
    node.bootstrap(Servers::new([server(1)])).expect("healthy");
    process(&mut node).expect("healthy");
    let value = "v".repeat(1000);
    for _ in 0..100 {
        let (reply, _) = oneshot::channel();
        node.propose(format!("same={value}").as_bytes(), reply);
        process(&mut node).expect("healthy");
        let bytes: usize = node.store().iter().map(|entry| entry.data.len()).sum();
        assert!(bytes <= 25_000, "{bytes}");
    }
}

#[test]
fn large_entries_cause_no_snapshot_while_they_replace_the_state() {
    let disk = MemoryDisk::new(6);
    let open = || {
        let config = Config { snapshot_octets: 10_000, ..Config::new(server(1), 1, 1) };
        Node::open(config, Arc::new(disk.clone()), Map::default()).expect("whole")
    };
    // Returns the index of the newest snapshot after the command.
    let write = |node: &mut Node<Map>, command: &str| {
        node.propose(command.as_bytes(), oneshot::channel().0);
        process(node).expect("healthy");
        node.status().last_snapshot_index
    };
    let piece = format!("piece={}", "v".repeat(700 << 10));
    let mut node = open();
    node.bootstrap(Servers::new([server(1)])).expect("healthy");
    process(&mut node).expect("healthy");
    let first = write(&mut node, "restore=begun");
    assert_eq!(write(&mut node, &piece), first);

    // After a crash, the log alone has the piece.
    drop(node);
    let mut node = open();
    process(&mut node).expect("healthy");
    assert_eq!(node.machine().values["piece"].len(), 700 << 10);
    assert_eq!(node.status().last_snapshot_index, first);

    let second = write(&mut node, &format!("other={}", "v".repeat(10_000)));
    assert!(second > first, "entries in memory still count");
    assert_eq!(write(&mut node, &piece), second);
    assert!(write(&mut node, "restore=done") > second);
}

#[test]
fn a_snapshot_that_does_not_fit_is_written_later() {
    let disk = MemoryDisk::new(8);
    let mut node = open(&disk).expect("empty");
    node.bootstrap(Servers::new([server(1)])).expect("healthy");
    let write = |node: &mut Node<Map>, seconds| {
        let (reply, mut answer) = oneshot::channel();
        node.set_time(Duration::from_secs(seconds), 0);
        node.propose(format!("k{seconds}={}", "v".repeat(1000)).as_bytes(), reply);
        let mut out = Outbox::default();
        node.process(&mut out).expect("the log fits");
        out.answers.drain(..).for_each(Done::send);
        assert!(answer.try_recv().is_ok_and(|answer| answer.is_ok()), "acknowledged at {seconds} s");
        out.job.take()
    };
    process(&mut node).expect("healthy");
    let due = |second| Some((second, write(&mut node, second)?));
    let (second, job) = (0..20).find_map(due).expect("one is due");
    let before = disk.names();
    disk.set_fault(Some(Fault::Full(4000)));
    node.on_snapshot_written(job.run()).expect("the server goes on");
    assert_eq!(disk.names(), before, "nothing is left of it");
    assert!(write(&mut node, second).is_none(), "the log has room, a snapshot not yet");
    let job = write(&mut node, second + 1).expect("tried soon: a new server may wait for it");
    disk.set_fault(Some(Fault::Full(4000)));
    node.on_snapshot_written(job.run()).expect("the server goes on");
    assert!(write(&mut node, second + 2).is_none(), "then after twice as long");
    disk.set_fault(None);
    let job = write(&mut node, second + 3).expect("tried again");
    node.on_snapshot_written(job.run()).expect("healthy");
    assert_eq!(node.status().last_snapshot_index, node.status().applied_index);
}

/// A follower may have to write many entries at once, which arrived while its disk was busy.
#[test]
fn entries_for_several_frames_are_read_again() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new(4));
    let data = Bytes::from(vec![7; 1 << 20]);
    let entries: Vec<Entry> =
        (1..=70).map(|index| Entry { term: 3, index, data: data.clone(), ..Entry::default() }).collect();
    let (mut log, _) = Log::open(disk.clone(), 1).expect("empty");
    let hard = HardRecord { term: 3, vote: 2, commit: 70 };
    log.write(&Batch { reset: None, entries: &entries, hard: Some(hard) }).expect("healthy");
    let too_long = Entry { term: 3, index: 71, data: vec![7; 65 << 20].into(), ..Entry::default() };
    assert!(log.write(&Batch { reset: None, entries: &[too_long], hard: None }).is_err(), "it could not be read again");
    let (_, loaded) = Log::open(disk, 1).expect("whole");
    assert_eq!((loaded.entries.len(), loaded.hard), (70, hard.to_library()));
}

/// A change of the servers is proposed only after the one before it was committed. If a server has both in its log
/// after a crash, it must know that the first one is committed. Otherwise it could elect a second leader with the old
/// servers.
#[test]
fn a_crash_between_frames_keeps_the_commit_index() {
    let entries: Vec<Entry> = (1..=4).map(|index| Entry { term: 3, index, ..Entry::default() }).collect();
    let hard = HardRecord { term: 3, vote: 2, commit: 3 };
    let mut cut_short = 0;
    for syncs in 2..6 {
        let disk = MemoryDisk::new(4);
        let (mut log, _) = Log::open(Arc::new(disk.clone()), 1).expect("empty");
        // Write each entry in a frame of its own.
        log.set_limits(1 << 20, 1);
        disk.set_fault(Some(Fault::SyncFails(syncs)));
        let _ = log.write(&Batch { reset: None, entries: &entries, hard: Some(hard) });
        disk.crash();
        let (_, loaded) = Log::open(Arc::new(disk), 1).expect("a power cut is no damage");
        let last = loaded.entries.len() as u64;
        assert_eq!((loaded.hard.commit, loaded.hard.vote), (hard.commit.min(last), 2), "{last} entries");
        cut_short += u32::from(last < 4);
    }
    assert!(cut_short > 0);
}

/// This happens if each server has the same peers.json. One server is recovered a second time, because the power failed
/// before the file was removed.
#[test]
fn servers_recovered_with_the_same_list_form_one_cluster() {
    let after = Servers::new([server(1), server(2)]);
    let recovered = |disk: &MemoryDisk| {
        let before = Survivor::open(&server(1).id, Arc::new(disk.clone()), Map::default()).expect("healthy");
        let old = before.found().term;
        before.recover(&after).expect("healthy");
        let node = open(disk).expect("recovered");
        assert!(node.status().term > old + 1000, "what others have of before is older");
        node.servers().recovery()
    };
    let (more, less) = (written(9), written(6));
    let (first, second) = (recovered(&more), recovered(&less));
    assert!(first.id == second.id && first.index > second.index, "{first:?} {second:?}");
    assert_eq!(recovered(&more), first);
    assert_ne!(first.id, 0);
}

/// The power failed after a leader's snapshot was stored and before the log was reset. The log still contains entries
/// that the snapshot replaces, and they end at the same index as the snapshot.
#[test]
fn entries_after_void_ones_are_kept() {
    let (disk, id) = (MemoryDisk::new(4), server(1).raft_id());
    let void: Vec<Entry> = (1..=5).map(|index| Entry { term: 2, index, ..Entry::default() }).collect();
    let (mut log, _) = Log::open(Arc::new(disk.clone()), id).expect("empty");
    let hard = HardRecord { term: 2, vote: 2, commit: 0 };
    log.write(&Batch { reset: None, entries: &void, hard: Some(hard) }).expect("healthy");
    let meta = Meta::new(5, 3, 0, &Servers::new((1..=3).map(server)));
    Snapshots::new(Arc::new(disk.clone()), id).write(&meta, Map::default().snapshot()).expect("healthy");
    disk.crash();

    let mut node = open(&disk).expect("the snapshot is good");
    let entry = Entry { term: 3, index: 6, ..Entry::default() };
    let hard = HardRecord { term: 3, vote: 0, commit: 5 };
    node.log_mut().write(&Batch { reset: None, entries: &[entry], hard: Some(hard) }).expect("healthy");
    drop(node);
    disk.crash();
    assert_eq!(open(&disk).expect("the log follows the snapshot").status().last_log_index, 6);
}

/// A disk may report that data is saved and still lose it in a power cut. This is noticed unless the change of the file
/// `mark` is lost, too.
#[test]
fn lost_frames_are_noticed() {
    let mut noticed = 0;
    for seed in 1..40 {
        let disk = written(3);
        disk.set_random(seed);
        let mut node = open(&disk).expect("healthy");
        process(&mut node).expect("healthy");
        disk.set_fault(Some(Fault::SyncLies(0)));
        let (reply, _) = oneshot::channel();
        node.propose(b"last=1", reply);
        process(&mut node).expect("the disk says so");
        drop(node);
        disk.crash();
        noticed += u32::from(matches!(values(&disk), Err(StorageError::Corrupt { .. })));
    }
    assert!(noticed > 5, "{noticed} of 39");
}

fn message() -> impl Strategy<Value = Message> {
    let kinds = prop_oneof![
        Just(MessageType::MsgAppend),
        Just(MessageType::MsgAppendResponse),
        Just(MessageType::MsgRequestVote),
        Just(MessageType::MsgRequestVoteResponse),
        Just(MessageType::MsgHeartbeat),
        Just(MessageType::MsgHeartbeatResponse),
        Just(MessageType::MsgRequestPreVote),
        Just(MessageType::MsgRequestPreVoteResponse),
        Just(MessageType::MsgTimeoutNow),
        Just(MessageType::MsgSnapshot),
    ];
    let number = || prop_oneof![0..12u64, Just(u64::MAX), any::<u64>()];
    let entries = vec((0..5u64, 0..12u64, 0..3u8), 0..4);
    let context = prop_oneof![Just(Vec::new()), vec(any::<u8>(), 8..9), Just(b"CampaignTransfer".to_vec())];
    (kinds, 2..5u64, vec(number(), 7), entries, any::<bool>(), context, 0..6u64).prop_map(
        |(kind, from, numbers, entries, reject, context, term)| {
            let mut message = Message {
                from: server(from).raft_id(),
                to: server(1).raft_id(),
                term: if term == 5 { numbers[0] } else { term },
                log_term: numbers[1] % 6,
                index: numbers[2],
                commit: numbers[3],
                commit_term: numbers[4] % 6,
                reject_hint: numbers[5],
                request_snapshot: if numbers[6] > 20 { 0 } else { numbers[6] },
                reject,
                context: context.into(),
                ..Message::default()
            };
            message.set_msg_type(kind);
            let entries: Vec<Entry> = entries
                .into_iter()
                .map(|(term, index, _)| Entry { term, index, data: emit_command(1, b"a=1").into(), ..Entry::default() })
                .collect();
            message.set_entries(entries.into());
            message
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]
    /// A faulty server must not crash the other servers of its cluster. This is no protection against an attacker who
    /// controls a server, because valid messages can do more damage.
    #[test]
    fn no_sequence_of_messages_panics(messages in vec((message(), 0..3u8, any::<bool>()), 1..40)) {
        let disk = MemoryDisk::new(9);
        let mut node = open(&disk).expect("empty");
        node.bootstrap(Servers::new((1..=3).map(server))).expect("healthy");
        for _ in 0..12 {
            node.tick();
        }
        process(&mut node).expect("healthy");
        for (message, ticks, propose) in messages {
            node.step(message);
            process(&mut node).expect("healthy");
            for _ in 0..ticks * 8 {
                node.tick();
            }
            if propose {
                let (reply, _) = oneshot::channel();
                node.propose(b"b=2", reply);
            }
            process(&mut node).expect("healthy");
        }
    }
}
