use agent_base::{
    model::{Availability, DeregisterRequest},
    msgpack,
};

use super::*;
use crate::state::{Store, command::Command, tables::Indexes};

const HOUR: u64 = DAY / 24;
/// A midnight.
const BEGIN: u64 = 20_000 * DAY;

fn entry(kind: &str, effect: Effect, time: Range<u64>) -> HistoryEntry {
    let (status, start, end) = (Severity::Critical, time.start, time.end);
    HistoryEntry { kind, status, effect, name: "no answer", start, end, ..<_>::default() }.owned()
}

fn node(name: &str, ended: Vec<HistoryEntry>) -> Update {
    Update { scope: Scope::Node, name: name.to_owned(), ended, ..Update::default() }
}

fn write(store: &Store, now: u64, gap_since: Option<u64>, updates: Vec<Update>) {
    let change = HistoryChange { term: 2, gap_since, updates, ..HistoryChange::default() };
    store.apply(store.state().history().index() + 1, now, &Command::History(Box::new(change)).encode().unwrap());
}

fn availability(state: &State, name: &str, days: u64, now: u64) -> Availability {
    state.history().record(Scope::Node, name).unwrap().availability(days, now, &state.history().gaps())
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
            open: vec![HistoryEntry { end: 0, ..entry("failed", Effect::Down, at(8)..at(9)) }],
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
    assert_eq!((calm.entries().count(), calm.complete_since), (1, BEGIN));
    assert!(flaps.size() <= SHARE.1 && flaps.complete_since > BEGIN + 8 * DAY, "{}", flaps.size());
    assert_eq!(flaps.entries().filter(|entry| entry.kind == "failed").count(), 1);
    let month = availability(&state, "flaps", 30, BEGIN + 10 * DAY);
    assert_eq!((month.up, month.down, month.unknown), (9 * DAY - 5, DAY + 5, 20 * DAY));
}

#[test]
fn entries_and_removed_nodes_expire_and_many_removed_ones_take_no_room_from_others() {
    let store = Store::default();
    let removed = |name: String| {
        let open = vec![HistoryEntry { what: EntryType::Removed, start: BEGIN, ..HistoryEntry::default() }];
        Update { open, ..node(&name, Vec::new()) }
    };
    write(&store, BEGIN, None, vec![node("oven", vec![entry("failed", Effect::Down, BEGIN..BEGIN + 5)])]);
    write(&store, BEGIN, None, (0..20_000).map(|number| removed(format!("job-{number}"))).collect());
    let size: usize = store.state().history().records().map(Record::size).sum();
    assert!((REMOVED_BYTES * 9 / 10..REMOVED_BYTES + 2000).contains(&size), "{size}");
    assert_eq!(store.state().history().share(), SHARE.1);
    write(&store, BEGIN + MAX_AGE + 6, None, Vec::new());
    let state = store.state();
    let left: Vec<_> = state.history().records().map(|it| (&*it.name, it.entries().count())).collect();
    assert_eq!(left, [("", 0), ("oven", 0)]);
}

/// A store with something in every field of the history.
fn filled() -> Store {
    let store = Store::default();
    let (what, status, effect) = (EntryType::Restart, Severity::Warning, Effect::Planned);
    let [kind, name, node_name, service, check, cause] = ["k", "n", "", "web", "c", "brown-out"].map(str::to_owned);
    let full =
        HistoryEntry { what, kind, status, effect, name, node: node_name, service, check, cause, start: 7, end: 9 };
    let [start, reason, update] = ["17", "pin", "3 trial"].map(str::to_owned);
    let marks =
        BoardMarks { start, started: 5, restarts: vec![4], reason, release: Some(0), update, is_replaced: true };
    let (open, board) = (vec![HistoryEntry { end: 0, ..entry("failed", Effect::Down, 8..9) }], Some(Box::new(marks)));
    write(&store, 10, None, vec![Update { open, board, ..node("Oven", vec![full]) }]);
    write(&store, 20, Some(15), Vec::new());
    let silence = Silence { node: "oven".into(), until: 99, reason: "fuse".into(), ..Silence::default() };
    let change = HistoryChange { silence: Some(silence), ..HistoryChange::default() };
    store.apply(3, 30, &Command::History(Box::new(change)).encode().unwrap());
    store
}

#[test]
fn snapshots_and_archives_have_the_history_and_stored_ones_are_read_whole() {
    let (state, mut snapshot, mut archive) = (filled().state(), Vec::new(), Vec::new());
    state.write_snapshot(&mut snapshot).unwrap();
    state.write_consul(3, &mut archive).unwrap();
    // Never rewrite these files.
    let stored = [&include_bytes!("format-1.snapshot")[..], include_bytes!("format-1.archive")];
    for [snapshot, archive] in [[&snapshot[..], &archive[..]], stored] {
        let copy = Store::default();
        copy.restore(&mut &*snapshot).unwrap();
        assert_eq!(copy.state().history(), state.history());
        let (copy, idle) = State::read_consul(&mut &*archive, 0).unwrap();
        assert_eq!((copy.history(), idle), (state.history(), <_>::default()));
    }
    assert_eq!(state.history().silences(98)[0].since, 30);
    assert_eq!(state.history().silences(99), []);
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
    let mut restored = filled().state().recorded_until(40).history;
    restored.resume(&HistoryTable::default(), 100);
    assert_eq!(restored.gaps(), [15..20, 40..100, 0..10]);
}
