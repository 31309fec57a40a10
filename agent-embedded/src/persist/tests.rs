//! Tests with power cuts at every word that is written and at every erasure, on a model of NOR flash.

use core::net::{Ipv4Addr, SocketAddrV4};

use agent_core::{
    rand::Rng,
    time::Duration,
    wire::{crypt::Key, push_pull::Clocks},
};

use super::*;

const PAGE: usize = 1024;
const PAGES: usize = 4;
const RANGE: Range<u32> = 0..(PAGE * PAGES) as u32;

type Model<const WORD: usize> = crate::flash_model::Model<WORD, PAGE, { PAGE * PAGES }>;
type Plain = Model<4>;

fn settings() -> Settings<'static> {
    let mut settings = Settings::default();
    settings.keys.push(&[9; 16]).unwrap();
    settings.seeds.push("10.0.0.1").unwrap();
    settings
}

fn key(byte: u8) -> Key {
    Key::new(&[byte; 32]).unwrap()
}

fn server(number: u32) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::from_bits(0x0a00_0000 + number), 8301)
}

/// A state that an agent may reach after it started with `saved`.
fn live(saved: &SavedState) -> SavedState {
    let keys = if saved.keys.is_empty() { [Key::new(&[9; 16]).unwrap()].into() } else { saved.keys.clone() };
    SavedState { keys, ..saved.clone() }
}

fn open<const WORD: usize>(model: &mut Model<WORD>) -> Result<(StateStore<&mut Model<WORD>>, SavedState), Error> {
    StateStore::open(model, RANGE, &settings())
}

/// The state that the next start would find.
fn saved<const WORD: usize>(model: &Model<WORD>) -> SavedState {
    open(&mut model.clone()).unwrap().1
}

/// Starts an agent, which then reaches the state `live`. Returns the state that it began with, if it got that far, and
/// whether everything was saved.
fn start<const WORD: usize>(model: &mut Model<WORD>, live: &SavedState) -> (Option<SavedState>, Result<(), Error>) {
    match open(model) {
        Ok((mut store, saved)) => (Some(saved), store.save(live, Instant::ZERO)),
        Err(error) => (None, Err(error)),
    }
}

/// After any power cut, the flash has the old or the new record, and no counter is lower than one in use.
fn power_cuts<const WORD: usize>() {
    // `cargo xtask test --long` sets the variable.
    let count = if std::env::var_os("LICTOR_LONG").is_some() { 10_000 } else { 2_000 };
    let mut model = Model::<WORD>::new();
    let mut rng = Rng::from_seed(&[8; 32]);
    let (mut cuts, mut in_erasure, mut twice) = (0, 0, 0);
    for number in 0.. {
        if cuts >= count {
            break;
        }
        let old = saved(&model);
        let mut new = live(&old);
        // Mostly counters change, as on a real board.
        match rng.below(5) {
            0 => new.incarnation += rng.below(300) as u32,
            1 => new.keys = (0..=number % 3).map(|more| key((number + more) as u8)).collect(),
            2 => new.servers = (0..=number % 3).map(|more| server((number + more) as u32)).collect(),
            _ => {}
        }
        new.clocks.event += rng.below(3) as u64;
        new.clocks.query += rng.below(3) as u64;

        let mut whole = model.clone();
        (whole.work, whole.erased) = (0, 0);
        let (began, done) = start(&mut whole, &new);
        assert_eq!((began.map(|it| it.epoch), done), (Some(old.epoch), Ok(())));
        let (work, erases) = (whole.work, whole.erased > 0);
        for cut in 0..work {
            let mut broken = model.clone().cut_after(cut);
            let (began, done) = start(&mut broken, &new);
            assert_eq!(done, Err(Error::Flash), "cut {cut} of {work}");
            broken.power_on();
            if cut % 2 == 0 {
                // The power fails again while the damaged flash is read.
                let mut again = broken.clone().cut_after(rng.below(40) as u32);
                twice += u32::from(open(&mut again).is_err());
                again.power_on();
                check(&again, &old, &new, began.as_ref(), 2);
            }
            check(&broken, &old, &new, began.as_ref(), 1);
            cuts += 1;
            in_erasure += u32::from(erases);
        }
        model = whole;
        let after = saved(&model);
        assert_eq!((after.clocks.event, after.clocks.query), (new.clocks.event, new.clocks.query));
        assert_eq!(live(&after).keys, new.keys);
        assert_eq!(after.servers, new.servers);
    }
    assert!(in_erasure > count / 20 && twice > count / 20, "the hard cases are among them: {in_erasure}, {twice}");
}

#[test]
fn power_cuts_of_plain_words() {
    power_cuts::<4>();
}

#[test]
fn power_cuts_of_words_with_checksums() {
    power_cuts::<32>();
}

/// Checks the flash after a power cut during the change from `old` to `new`. Up to `starts` runs have begun since.
fn check<const WORD: usize>(
    model: &Model<WORD>,
    old: &SavedState,
    new: &SavedState,
    began: Option<&SavedState>,
    starts: u64,
) {
    let found = saved(model);
    let least = old.epoch + u64::from(began.is_some());
    assert!((least..=old.epoch + starts).contains(&found.epoch), "{} after {}", found.epoch, old.epoch);
    if let Some(began) = began {
        assert!(found.incarnation > began.incarnation, "nobody remembers a higher one");
    }
    assert!(found.incarnation >= old.incarnation);
    assert!(found.clocks.event == old.clocks.event || found.clocks.event == new.clocks.event);
    // Keys are saved together with the Lamport time of the query that changed them.
    assert!(found.clocks.query == old.clocks.query || found.clocks.query == new.clocks.query);
    let keys = |keys: &[Key]| keys.iter().map(|key| key.as_bytes()[0]).collect::<std::vec::Vec<u8>>();
    let found_keys = keys(&found.keys);
    assert!(found_keys == keys(&old.keys) || found_keys == keys(&new.keys), "{found_keys:?}");
    assert!(found.servers == old.servers || found.servers == new.servers);
}

#[test]
fn a_start_continues_with_the_saved_state() {
    let mut model = Plain::new();
    let (mut store, first) = open(&mut model).unwrap();
    assert_eq!((first.epoch, first.incarnation, first.clocks), (1, 0, Clocks::default()));
    assert!(first.keys.is_empty() && first.servers.is_empty());
    assert_eq!(store.written(), 1);
    let now = SavedState {
        epoch: 0,
        incarnation: 3,
        clocks: Clocks { member: 7, event: 5, query: 2 },
        keys: [key(1), key(2)].into(),
        servers: [server(1)].into(),
    };
    store.save(&now, Instant::ZERO).unwrap();
    assert_eq!(store.written(), 2, "all at once");
    store.save(&now, Instant::ZERO).unwrap();
    assert_eq!(store.written(), 2, "nothing is new");
    let (store, second) = open(&mut model).unwrap();
    assert_eq!((second.epoch, second.incarnation, second.clocks), (2, 3 + AHEAD, now.clocks));
    assert_eq!((second.keys, second.servers, store.written()), (now.keys, now.servers, 3));
}

#[test]
fn other_settings_bring_their_own_keys_and_servers() {
    let mut model = Plain::new();
    let (mut store, first) = open(&mut model).unwrap();
    store
        .save(&SavedState { keys: [key(1)].into(), servers: [server(1)].into(), ..live(&first) }, Instant::ZERO)
        .unwrap();
    let find = |model: &Plain, settings: &Settings<'_>| {
        let (_, saved) = StateStore::open(&mut model.clone(), RANGE, settings).unwrap();
        (saved.keys.len(), saved.servers.len(), saved.epoch)
    };
    assert_eq!(find(&model, &settings()), (1, 1, 2));
    let mut other = settings();
    other.seeds.push("10.0.0.2").unwrap();
    assert_eq!(find(&model, &other), (1, 0, 2), "another cluster, perhaps");
    other.keys[0] = &[8; 16];
    assert_eq!(find(&model, &other), (0, 0, 2), "the keys of the new settings hold");
}

#[test]
fn events_in_a_flood_are_written_ahead_and_within_the_budget() {
    let mut model = Plain::new();
    let (mut store, first) = open(&mut model).unwrap();
    let mut now = live(&first);
    store.save(&now, Instant::ZERO).unwrap();
    let before = store.written();
    // One event every six seconds, for three days.
    let mut ahead = 0;
    for tick in 1..3 * 14_400 {
        now.clocks.event += 1;
        store.save(&now, Instant::ZERO + Duration::from_secs(6 * tick)).unwrap();
        ahead = ahead.max(store.record().unwrap().saved.clocks.event.saturating_sub(now.clocks.event));
        assert!(
            store.record().unwrap().saved.clocks.event + 50 >= now.clocks.event,
            "none of the last minutes' would be told again"
        );
    }
    let written = store.written() - before;
    assert!(written <= u32::from(BURST) + 3 * u32::from(PER_DAY), "{written} writes");
    assert_eq!(ahead, u64::from(AHEAD));
    assert!(model.erased <= 12, "{} erasures", model.erased);
}

#[test]
fn servers_that_come_and_go_are_written_once_an_hour() {
    let mut model = Plain::new();
    let (mut store, first) = open(&mut model).unwrap();
    let mut now = live(&first);
    let before = store.written();
    for minute in 0..180 {
        now.servers = [server(minute as u32)].into();
        store.save(&now, Instant::ZERO + Duration::from_secs(60 * minute)).unwrap();
    }
    assert_eq!(store.written() - before, 3);
    now.servers.clear();
    store.save(&now, Instant::ZERO + Duration::from_secs(90_000)).unwrap();
    assert_eq!(saved(&model).servers, [server(120)], "nobody is no news");
}

#[test]
fn any_previous_flash_content_is_accepted() {
    survive::<4>();
    survive::<32>();
}

fn survive<const WORD: usize>() {
    let mut rng = Rng::from_seed(&[1; 32]);
    for round in 0..200 {
        let mut model = Model::<WORD>::new();
        let fill = rng.next_u32() as u8;
        let first = rng.below(PAGE * PAGES);
        for byte in &mut model.bytes[first..] {
            *byte = if round % 2 == 0 { rng.next_u32() as u8 } else { fill };
        }
        let (mut store, saved) = open(&mut model).unwrap();
        let wanted = SavedState { clocks: Clocks { event: 5, ..Clocks::default() }, ..live(&saved) };
        store.save(&wanted, Instant::ZERO).unwrap();
        assert_eq!(self::saved(&model).clocks.event, 5);
    }
}

#[test]
fn broken_flash_is_reported() {
    assert_eq!(open(&mut Plain::new().cut_after(0)).err(), Some(Error::Flash));
    for range in [0..2048, 0..1000, 512..4096] {
        assert_eq!(StateStore::open(&mut Plain::new(), range, &settings()).err(), Some(Error::Range));
    }
}
