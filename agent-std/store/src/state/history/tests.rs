use agent_base::{
    clock::millis,
    model::{Availability, DeregisterRequest},
    msgpack,
};
use flate2::{Compression, write::GzEncoder};
use serde_json::json;

use super::{
    limits::{LIVE_BYTES, MAX_GAPS, MAX_RECORD, REMOVED_BYTES},
    *,
};
use crate::state::{RestorePiece, Store, command::Command, tables::Indexes};

const HOUR: u64 = DAY / 24;
/// A midnight.
const BEGIN: u64 = 20_000 * DAY;

fn entry(kind: &str, effect: Effect, time: Range<u64>) -> StoredEntry {
    let (status, start, end) = (Severity::Critical, StoredTime(time.start), StoredTime(time.end));
    StoredEntry { kind, status, effect, name: "no answer", start, end, ..<_>::default() }.owned()
}

fn node(name: &str, ended: Vec<StoredEntry>) -> Update {
    Update { scope: Scope::Node, name: name.to_owned(), ended, ..Update::default() }
}

fn apply(store: &Store, now: u64, change: HistoryChange) {
    store.apply(store.state().history().index() + 1, now, &Command::History(Box::new(change)).encode().unwrap());
}

/// Writes a batch. The first one begins a stretch, as a leader's does.
fn write(store: &Store, now: u64, gap_since: Option<u64>, updates: Vec<Update>) {
    let gap_since = gap_since.or((store.state().history().term() == 0).then_some(0)).map(StoredTime);
    apply(
        store,
        now,
        HistoryChange { format: FORMAT, term: 2, gap_since, until: StoredTime(now), updates, ..<_>::default() },
    );
}

/// Writes one as a leader of 0.2.0 does.
fn write_format_1(store: &Store, now: u64, gap_since: Option<u64>, updates: Vec<Update>) {
    apply(
        store,
        now,
        HistoryChange { term: 2, gap_since: gap_since.map(StoredTime), updates, ..HistoryChange::default() },
    );
}

fn availability(state: &State, name: &str, days: u64, unix_millis: u64) -> Availability {
    let table = state.history();
    let now = table.now(UnixTime(unix_millis));
    table.record(Scope::Node, name).unwrap().availability(days, now, now, table.timeline())
}

#[test]
fn time_before_the_recording_and_in_gaps_is_unknown_and_overlaps_count_once() {
    let (store, at) = (Store::default(), |hour: u64| BEGIN + hour * HOUR);
    write(&store, at(0), Some(0), vec![node("Oven", Vec::new())]);
    let ended = [(Effect::Down, 1..3), (Effect::Down, 2..5), (Effect::Planned, 4..6), (Effect::Up, 6..7)];
    let ended = ended.map(|(effect, hours)| entry("check", effect, at(hours.start)..at(hours.end))).into();
    write(
        &store,
        at(8),
        None,
        vec![Update {
            open: vec![StoredEntry { end: StoredTime::ZERO, ..entry("failed", Effect::Down, at(8)..at(9)) }],
            ..node("oven", ended)
        }],
    );
    write(&store, at(12), Some(at(10)), Vec::new());
    let Availability { up, down, planned, unknown, .. } = availability(&store.state(), "oven", 1, at(13));
    assert_eq!([up, down, planned, unknown].map(|it| it / HOUR), [3, 3 + 2 + 1, 2, 11 + 2]);
}

#[test]
fn a_flapping_check_pushes_out_neither_other_nodes_nor_outages_and_the_availability_stays() {
    let store = Store::default();
    write(&store, BEGIN, None, vec![node("calm", vec![entry("failed", Effect::Down, BEGIN..BEGIN + 5)])]);
    write(&store, BEGIN, None, vec![node("flaps", vec![entry("failed", Effect::Down, BEGIN..BEGIN + 5)])]);
    // For ten days, it is down for the last 6 seconds of each minute.
    for hour in 0..240 {
        let minutes = (1..=60).map(|minute| BEGIN + hour * HOUR + minute * 60_000);
        let ended = minutes.map(|end| entry("check", Effect::Down, end - 6000..end)).collect();
        write(&store, BEGIN + (hour + 1) * HOUR, None, vec![node("flaps", ended)]);
    }
    let state = store.state();
    let [calm, flaps] = ["calm", "flaps"].map(|name| state.history().record(Scope::Node, name).unwrap());
    assert_eq!((calm.entries().count(), calm.complete_since.0), (1, BEGIN));
    assert!(flaps.size() <= MAX_RECORD && flaps.complete_since.0 > BEGIN + 8 * DAY, "{}", flaps.size());
    assert_eq!(flaps.entries().filter(|entry| entry.kind == "failed").count(), 1);
    let month = availability(&state, "flaps", 30, BEGIN + 10 * DAY);
    assert_eq!((month.up, month.down, month.unknown), (9 * DAY - 5, DAY + 5, 20 * DAY));
}

#[test]
fn entries_and_removed_nodes_expire_and_many_removed_ones_take_no_room_from_others() {
    let store = Store::default();
    let removed = |name: String| {
        let open = vec![StoredEntry { what: EntryType::Removed, start: StoredTime(BEGIN), ..StoredEntry::default() }];
        Update { open, ..node(&name, Vec::new()) }
    };
    write(&store, BEGIN, None, vec![node("oven", vec![entry("failed", Effect::Down, BEGIN..BEGIN + 5)])]);
    write(&store, BEGIN, None, (0..20_000).map(|number| removed(format!("job-{number}"))).collect());
    let size: usize = store.state().history().records().map(Record::size).sum();
    assert!((REMOVED_BYTES * 9 / 10..REMOVED_BYTES).contains(&(size as u64)), "{size}");
    assert_eq!(store.state().history().share(), MAX_RECORD);
    write(&store, BEGIN + millis(MAX_AGE) + 6, None, Vec::new());
    let state = store.state();
    let left: Vec<_> = state.history().records().map(|it| (&*it.name, it.entries().count())).collect();
    assert_eq!(left, [("", 0), ("oven", 0)]);
}

/// Outages of a second, with causes of 200 bytes.
fn outages(count: u64) -> Vec<StoredEntry> {
    let outage = |n: u64| StoredEntry {
        cause: "x".repeat(200),
        ..entry("check", Effect::Down, BEGIN + n * 2000..BEGIN + n * 2000 + 1000)
    };
    (0..count).map(outage).collect()
}

/// The numbers must be the same on processors with 32 and with 64 bits, or their servers would store different entries.
#[test]
fn records_are_only_cut_to_their_share_while_the_history_is_full() {
    let store = Store::default();
    let kept =
        || store.state().history().record(Scope::Node, "oven").map(|it| (it.entries().count(), it.size())).unwrap();
    write(&store, BEGIN, None, vec![node("oven", Vec::new())]);
    write(&store, BEGIN + HOUR / 2, None, vec![node("oven", outages(300))]);
    assert_eq!(kept(), (252, 59_816));
    write(&store, BEGIN + HOUR / 2, None, (0..10_000).map(|n| node(&format!("job-{n}"), Vec::new())).collect());
    assert_eq!(kept(), (252, 59_816));
    write(&store, BEGIN + HOUR / 2, None, (0..600).map(|n| node(&format!("job-{n}"), outages(250))).collect());
    assert_eq!(kept(), (12, 3176));
    assert!(store.state().history().records().map(|it| it.size() as u64).sum::<u64>() < LIVE_BYTES);
}

#[test]
fn any_number_of_gaps_only_makes_the_shortest_times_between_them_unknown() {
    let store = Store::default();
    write(&store, BEGIN, None, vec![node("oven", Vec::new())]);
    write(&store, BEGIN + HOUR, None, vec![node("oven", outages(3))]);
    // A gap of a second follows each 10 ms of recording.
    for number in 0..2 * MAX_GAPS as u64 {
        let start = BEGIN + HOUR + number * 1010;
        write(&store, start + 1000, Some(start), Vec::new());
    }
    let state = store.state();
    assert_eq!(state.history().record(Scope::Cluster, "").unwrap().entries().count(), MAX_GAPS);
    let Availability { up, down, .. } = availability(&state, "oven", 1, state.history().until().0);
    assert_eq!((up, down), (HOUR - 3000 + 10 * (MAX_GAPS as u64 - 1), 3000));
}

#[test]
fn a_clock_that_is_years_ahead_drops_neither_entries_nor_silences() {
    let store = Store::default();
    let silence = |node: &str, now: u64| {
        let silence = Silence { node: node.into(), until: now + DAY, ..Silence::default() };
        apply(&store, now, HistoryChange { silence: Some(silence), ..HistoryChange::default() });
    };
    write(&store, BEGIN, None, vec![node("oven", Vec::new())]);
    write(&store, BEGIN + HOUR, None, vec![node("oven", outages(3))]);
    silence("oven", BEGIN + HOUR);
    write(&store, BEGIN + 4000 * DAY, Some(BEGIN + HOUR), Vec::new());
    silence("lamp", BEGIN + 4000 * DAY);
    write(&store, BEGIN + HOUR + 3000, Some(BEGIN + 4000 * DAY + 3000), Vec::new());
    let Availability { up, down, .. } = availability(&store.state(), "oven", 1, BEGIN + 2 * HOUR);
    assert_eq!((up, down), (2 * HOUR - 3000, 3000));
    assert_eq!(store.state().history().silences(BEGIN + 2 * HOUR).len(), 2);
}

#[test]
fn a_history_of_format_1_with_a_gap_in_the_future_counts_its_outages_again() {
    // Never rewrite this file. The clock of a server of 0.2.0 was a year ahead for some seconds, and then `oven` had an outage.
    let archive = include_bytes!("format-1-future-gap.archive");
    let mut table = State::read_consul(&mut &archive[..], 0).unwrap().0.history;
    let outage = table.record(Scope::Node, "oven").unwrap().entries().last().unwrap().owned();
    let now = table.until().0 + 5000;
    assert!(table.timeline().gaps().iter().any(|gap| gap.contains(&outage.start) && gap.end.0 > now + 300 * DAY));
    let count = |table: &HistoryTable| table.records().flat_map(Record::entries).count();
    let before = count(&table);

    table.apply(
        HistoryChange { format: FORMAT, term: 9, gap_since: Some(StoredTime::ZERO), ..<_>::default() },
        UnixTime(now),
    );
    assert_eq!((table.lag(), count(&table)), (0, before + 1));
    let later = StoredTime(now + 1000);
    let day = table.record(Scope::Node, "oven").unwrap().availability(1, later, later, table.timeline());
    assert_eq!(day.down, millis(outage.end.since(outage.start)));
    assert!(table.records().flat_map(Record::times).all(|time| time.0 <= now));
}

#[test]
fn a_history_of_format_1_whose_clock_is_behind_keeps_its_time() {
    let store = Store::default();
    write_format_1(&store, BEGIN, Some(0), vec![node("oven", Vec::new())]);
    write_format_1(&store, BEGIN + HOUR, None, vec![node("oven", outages(3))]);
    write_format_1(&store, 5000, Some(0), Vec::new());
    write(&store, BEGIN + 2 * HOUR, Some(0), Vec::new());
    assert_eq!(availability(&store.state(), "oven", 1, BEGIN + 2 * HOUR).down, 3000);
}

#[test]
fn a_history_of_format_1_that_began_with_a_clock_ahead_counts_its_later_outages() {
    let store = Store::default();
    write_format_1(&store, BEGIN + 365 * DAY, Some(0), vec![node("oven", Vec::new())]);
    write_format_1(&store, BEGIN + HOUR, Some(0), vec![node("oven", outages(3))]);
    write(&store, BEGIN + 2 * HOUR, Some(0), Vec::new());
    assert_eq!(availability(&store.state(), "oven", 1, BEGIN + 2 * HOUR).down, 3000);
}

/// A store with something in every field of format 1.
fn filled() -> Store {
    let store = Store::default();
    let (what, status, effect) = (EntryType::Restart, Severity::Warning, Effect::Planned);
    let [kind, name, node_name, service, check, cause] = ["k", "n", "", "web", "c", "brown-out"].map(str::to_owned);
    let full = StoredEntry {
        what,
        kind,
        status,
        effect,
        name,
        node: node_name,
        service,
        check,
        cause,
        start: StoredTime(7),
        end: StoredTime(9),
    };
    let [start, reason, update] = ["17", "pin", "3 trial"].map(str::to_owned);
    let marks = BoardMarks {
        start,
        started: StoredTime(5),
        restarts: vec![StoredTime(4)],
        reason,
        release: Some(0),
        update,
        is_replaced: true,
    };
    let (open, board) =
        (vec![StoredEntry { end: StoredTime::ZERO, ..entry("failed", Effect::Down, 8..9) }], Some(Box::new(marks)));
    write_format_1(&store, 10, None, vec![Update { open, board, ..node("Oven", vec![full]) }]);
    write_format_1(&store, 20, Some(15), Vec::new());
    let silence = Silence { node: "oven".into(), until: 99, reason: "fuse".into(), ..Silence::default() };
    let change = HistoryChange { silence: Some(silence), ..HistoryChange::default() };
    store.apply(3, 30, &Command::History(Box::new(change)).encode().unwrap());
    store
}

/// Returns the history from a snapshot, and from an archive.
fn read(snapshot: &[u8], archive: &[u8]) -> [HistoryTable; 2] {
    let copy = Store::default();
    copy.restore(&mut &*snapshot).unwrap();
    let (state, idle) = State::read_consul(&mut &*archive, 0).unwrap();
    assert_eq!(idle, <_>::default());
    [copy.state().history().clone(), state.history]
}

#[test]
fn the_files_of_format_1_are_read_whole() {
    let mut expected = filled().state().history().clone();
    // Never rewrite these files.
    for table in read(include_bytes!("format-1.snapshot"), include_bytes!("format-1.archive")) {
        let Head { index, term, until, silences, .. } = Head::clone(&table.head);
        expected.head = Arc::new(Head { index, term, until, silences, ..Head::default() });
        assert_eq!(table, expected);
        assert_eq!((index, term, until.0), (3, 2, 20));
        assert_eq!(
            table.silences(98).iter().map(|it| (&*it.node, it.since, &*it.reason)).collect::<Vec<_>>(),
            [("oven", 30, "fuse")]
        );
        assert_eq!(table.silences(99), []);
    }
}

#[test]
fn snapshots_and_archives_have_the_history_and_those_of_format_2_are_read_whole() {
    let store = filled();
    let lost = StoredEntry {
        node: "oven".into(),
        check: "c".into(),
        end: StoredTime::ZERO,
        ..entry("down", Effect::Down, 8..9)
    };
    let service = Update {
        scope: Scope::Service,
        name: "web".into(),
        since: StoredTime(6),
        open: vec![lost],
        ..Update::default()
    };
    write(&store, 2 * HOUR, Some(40), vec![service]);
    write(&store, HOUR, Some(2 * HOUR + 9), Vec::new());
    let state = store.state();
    assert_eq!((state.history().lag(), state.history().lost_services().count()), (HOUR + 10, 1));
    let mut snapshot = Vec::new();
    let mut archive = Vec::new();
    state.write_snapshot(&mut snapshot).unwrap();
    state.write_consul(5, &mut archive).unwrap();
    let expected = state.history();
    assert_eq!(read(&snapshot, &archive), [expected.clone(), expected.clone()]);
    // Never rewrite these files.
    for table in read(include_bytes!("format-2.snapshot"), include_bytes!("format-2.archive")) {
        assert_eq!(*table.head, Head { swept_bytes: table.head.swept_bytes, ..Head::clone(&expected.head) });
        assert_eq!(table.timeline, expected.timeline);
        assert!(table.records().skip(1).eq(expected.records().skip(1)), "{table:?}");
    }
}

#[test]
fn a_loss_that_no_batch_has_recorded_is_in_snapshots_and_archives() {
    let store = Store::default();
    write(&store, BEGIN, None, Vec::new());
    let web =
        json!({"Node": "pi", "Service": {"ID": "w", "Service": "Web"}, "Check": {"CheckID": "c", "ServiceID": "w"}});
    store.apply(2, BEGIN, &Command::Register(serde_json::from_value(web).unwrap()).encode().unwrap());
    let removal = DeregisterRequest { node: "pi".into(), service_id: "w".into(), ..DeregisterRequest::default() };
    store.apply(3, BEGIN + 45_000, &Command::Deregister(removal).encode().unwrap());
    let state = store.state();
    let loss = state.history().loss("web").unwrap();
    assert_eq!([&loss.node, &loss.service, &loss.check], ["pi", "Web", "c"]);

    let mut snapshot = Vec::new();
    let mut archive = Vec::new();
    state.write_snapshot(&mut snapshot).unwrap();
    state.write_consul(5, &mut archive).unwrap();
    // Never rewrite these files.
    let released = read(include_bytes!("format-2-loss.snapshot"), include_bytes!("format-2-loss.archive"));
    for table in read(&snapshot, &archive) {
        assert_eq!(table.head.losses, state.history().head.losses);
    }
    // The cause has no advice in those files.
    let cause = loss.cause.split(". ").next().unwrap().to_owned();
    for table in released {
        assert_eq!(table.loss("web"), Some(&StoredEntry { cause: cause.clone(), ..loss.clone() }));
    }

    // A leader of 0.3.0 decides by itself.
    write(&store, BEGIN + 46_000, None, Vec::new());
    assert_eq!(store.state().history().losses().count(), 0);
}

#[test]
fn a_restore_remembers_why_the_services_of_its_archive_were_removed() {
    let store = Store::default();
    let run = |index: u64, command: Command| store.apply(index, BEGIN + index * HOUR, &command.encode().unwrap());
    let remove = |name: &str, reason| {
        Command::Deregister(DeregisterRequest { node: "pi".into(), service_id: name.into(), reason, ..<_>::default() })
    };
    let record = |name: &str| Update { scope: Scope::Service, name: name.into(), ..Update::default() };
    let save = || {
        let mut backup = GzEncoder::new(Vec::new(), Compression::fast());
        store.state().write_snapshot(&mut backup).unwrap();
        RestorePiece { id: "r".into(), number: 0, last: true, octets: backup.finish().unwrap().into() }
    };
    write(&store, BEGIN, None, vec![record("lost"), record("retired")]);
    run(1, Command::Register(serde_json::from_value(json!({"Node": "pi"})).unwrap()));
    let without_services = save();
    for (index, name, status) in [(2, "lost", "passing"), (3, "retired", "critical")] {
        let check = json!({"CheckID": name, "ServiceID": name, "Status": status});
        let request = json!({"Node": "pi", "Service": {"ID": name, "Service": name}, "Check": check});
        run(index, Command::Register(serde_json::from_value(request).unwrap()));
    }
    let piece = save();
    run(4, remove("lost", RemovalReason::Critical));
    run(5, remove("retired", RemovalReason::Requested));
    for index in [6, 7] {
        run(index, Command::Restore(piece.clone()));
    }

    let mut snapshot = Vec::new();
    store.state().write_snapshot(&mut snapshot).unwrap();
    // Never rewrite this file.
    for mut snapshot in [&snapshot[..], include_bytes!("format-2-removals.snapshot")] {
        store.restore(&mut snapshot).unwrap();
        run(8, remove("lost", RemovalReason::Unknown));
        run(9, remove("retired", RemovalReason::Unknown));
        assert_eq!(Vec::from_iter(store.state().history().losses().map(|loss| &loss.service)), ["lost"]);
    }

    // An older backup is restored before the agent has removed them again.
    store.restore(&mut &snapshot[..]).unwrap();
    run(8, Command::Restore(without_services));
    assert_eq!(Vec::from_iter(store.state().history().losses().map(|loss| &loss.service)), ["lost"]);

    // A service whose check has been written since is in use again.
    store.restore(&mut &snapshot[..]).unwrap();
    let request = json!({"Node": "pi", "Check": {"CheckID": "lost", "ServiceID": "lost", "Status": "warning"}});
    run(8, Command::Register(serde_json::from_value(request).unwrap()));
    run(9, Command::Restore(piece));
    run(10, remove("lost", RemovalReason::Unknown));
    assert_eq!(store.state().history().losses().count(), 0);
}

#[test]
fn older_versions_read_the_history_as_nothing() {
    let change = HistoryChange { term: 2, updates: vec![node("oven", Vec::new())], ..HistoryChange::default() };
    let command = Command::History(Box::new(change)).encode().unwrap();
    assert_eq!(command[..2], Command::Deregister(<_>::default()).encode().unwrap()[..2]);
    assert_eq!(msgpack::from_record::<DeregisterRequest>(&command[2..]).unwrap(), DeregisterRequest::default());
    for part in filled().state().history().parts() {
        let record = msgpack::to_vec(&Carrier { key: String::new(), history: Some(part) }).unwrap();
        assert_eq!(msgpack::from_slice::<Indexes>(&record).unwrap(), Indexes::default());
    }
}

#[test]
fn the_time_between_a_backup_and_its_restore_is_unknown() {
    let mut restored = filled().state().with_recorded_until(StoredTime(40)).history;
    restored.mark_restored(UnixTime(90));
    let seen_at = |unix| restored.with_gap(StoredTime::ZERO, UnixTime(unix)).restored_at().0;
    assert_eq!([60, 95, 500].map(seen_at), [60, 90, 90]);
    restored.apply(
        HistoryChange { format: FORMAT, term: 1, gap_since: Some(StoredTime::ZERO), ..<_>::default() },
        UnixTime(100),
    );
    let gaps = restored.timeline().gaps().iter().map(|gap| gap.start.0..gap.end.0);
    assert_eq!(Vec::from_iter(gaps), [0..10, 15..20, 40..100]);
    let gap = restored.record(Scope::Cluster, "").unwrap().entries().last().unwrap();
    assert_eq!(gap.cause, "a backup of the earlier state was restored");
    assert_eq!(restored.with_gap(StoredTime(110), UnixTime(120)).restored_at(), StoredTime(90));
}

#[test]
fn the_time_of_a_restore_is_read_from_a_snapshot() {
    // Never rewrite these bytes.
    let part = b"\x81\xa4head\x82\xa5index\x07\xabrestored_at\x64";
    let mut table = HistoryTable::default();
    table.load(msgpack::from_record(part).unwrap());
    assert_eq!(table.restored_at(), StoredTime(100));
}
