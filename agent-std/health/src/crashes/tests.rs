use agent_core::log_ring::Code;

use super::*;

/// The slots of an RP2040.
const SLOTS: [u32; 2] = [0x1000_4000, 0x100f_f000];
const FAULT: Cause = Cause::CortexM { status: 0, address: 0 };

fn crash(cause: Cause, slot: usize, offset: u32) -> Crash {
    let mut crash = Crash::new(cause, Code::of(SLOTS[slot], [slot as u8; 1000]), Some(17), SLOTS[slot] + offset, 0);
    crash.set_caller(0, SLOTS[slot] + 501);
    crash
}

fn panic(line: u32) -> Crash {
    crash(Cause::Panic(Panic::new("src/main.rs", line).encode()), 0, 8)
}

/// A report as a board sends it.
fn sent(crash: &Crash, id: u8, count: u8) -> Event<'static> {
    let mut bytes = crash.to_bytes();
    (bytes[4], bytes[5]) = (count, id);
    Event::Report(Crash::parse(&bytes).unwrap())
}

/// One line for each group. The times of the events are seconds.
fn rows(boards: &[(&str, Vec<(u64, Event<'_>)>)]) -> Vec<String> {
    let mut crashes = Vec::new();
    for (node, events) in boards {
        crashes.extend(of_board(node, events.iter().map(|(second, event)| (1000 * second, event.clone()))));
    }
    crashes.sort_by_key(|crash| std::cmp::Reverse(crash.last));
    let line = |Group { place, cause, boards, count, releases, first, last, .. }| {
        format!("{place} ({cause}): {count} on {boards:?}, {releases:?}, {}-{}", first / 1000, last / 1000)
    };
    groups(&crashes, Place::of).into_iter().map(line).collect()
}

#[test]
fn a_restart_and_its_report_are_one_crash_in_any_order() {
    let restart = Event::Restart("panic main.rs:83");
    let events =
        vec![(10, restart.clone()), (11, sent(&panic(83), 1, 1)), (500, sent(&panic(83), 2, 1)), (502, restart)];
    assert_eq!(rows(&[("a", events)]), [r#"main.rs:83 (panic): 2 on ["a"], {17}, 11-500"#]);
}

#[test]
fn a_report_that_comes_again_only_adds_its_new_crashes() {
    let events = vec![
        (10, Event::Restart("panic main.rs:83")),
        (11, sent(&panic(83), 1, 1)),
        (20, Event::Restart("panic main.rs:83 (the last of 4 restarts)")),
        (21, sent(&panic(83), 1, 5)),
    ];
    assert_eq!(rows(&[("a", events)]), [r#"main.rs:83 (panic): 5 on ["a"], {17}, 11-21"#]);
}

#[test]
fn crashes_without_a_report_are_listed_and_other_restarts_are_not() {
    let reasons = ["panic main.rs:83", "watchdog", "power-on", "requested", "software", "panic", "panic 0x10004010"];
    let old = (1..).zip(reasons.map(Event::Restart)).collect();
    // The second crash has come while the board still had the report of the first one.
    let new = vec![(20, Event::Restart("panic udp.rs:7 (the last of 2 restarts)")), (21, sent(&panic(83), 1, 1))];
    let expected = [
        r#"main.rs:83 (panic): 2 on ["new", "old"], {17}, 1-21"#,
        r#"udp.rs:7 (panic or fault, no backtrace): 1 on ["new"], {}, 20-20"#,
        r#"0x10004010 (panic or fault, no backtrace): 1 on ["old"], {}, 7-7"#,
        r#"unknown (panic or fault, no backtrace): 1 on ["old"], {}, 6-6"#,
        r#"unknown (watchdog, no backtrace): 1 on ["old"], {}, 2-2"#,
    ];
    assert_eq!(rows(&[("old", old), ("new", new)]), expected);
}

#[test]
fn both_slots_have_the_same_places_and_a_hang_has_one() {
    let first = vec![
        (1, Event::Restart("panic 0x10004010")),
        (2, sent(&crash(FAULT, 0, 16), 1, 1)),
        (100, sent(&crash(FAULT, 0, 20), 2, 1)),
        (200, Event::Restart("watchdog")),
        (201, sent(&crash(Cause::Hang, 0, 40), 3, 1)),
    ];
    let second = vec![(3, sent(&crash(FAULT, 1, 16), 1, 1)), (300, sent(&crash(Cause::Hang, 1, 44), 2, 1))];
    let expected = [
        r#"0x100ff02c (hang): 2 on ["b", "a"], {17}, 201-300"#,
        r#"0x100ff010 (hard fault): 2 on ["b", "a"], {17}, 2-3"#,
        r#"0x10004014 (hard fault): 1 on ["a"], {17}, 100-100"#,
    ];
    assert_eq!(rows(&[("a", first), ("b", second)]), expected);
}

#[test]
fn the_registers_of_a_fault_become_words() {
    let text =
        |cause| cause_of(&BoardCrash { report: ByteString(crash(cause, 0, 0).to_bytes().into()), ..<_>::default() });
    assert_eq!(text(Cause::CortexM { status: 0x8200, address: 4 }), "bus error at 0x00000004");
    assert_eq!(text(Cause::CortexM { status: 1 << 16, address: 0xe000_ed38 }), "undefined instruction");
    assert_eq!(text(Cause::RiscV { cause: 7, value: 16 }), "store access fault at 0x00000010");
    assert_eq!(text(Cause::RiscV { cause: 99, value: 0 }), "exception 99");
}
