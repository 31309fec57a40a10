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
        r#"0x10004028 (hang): 2 on ["b", "a"], {17}, 201-300"#,
        r#"0x10004010 (hard fault): 2 on ["b", "a"], {17}, 2-3"#,
        r#"0x10004014 (hard fault): 1 on ["a"], {17}, 100-100"#,
    ];
    assert_eq!(rows(&[("a", first), ("b", second)]), expected);
}

#[test]
fn panics_without_a_line_of_their_own_differ_by_their_callers() {
    for place in [[0; 5], Panic::new("/x/defmt-1.2.0/src/lib.rs", 385).encode()] {
        let from = |caller: u32| {
            let mut panic = crash(Cause::Panic(place), 0, 8);
            panic.set_caller(1, SLOTS[0] + caller);
            sent(&panic, 1, 1)
        };
        let boards = [("a", 601), ("b", 701), ("c", 601)].map(|(node, caller)| (node, vec![(1, from(caller))]));
        assert_eq!(rows(&boards).len(), 2);
    }
}

#[test]
fn starts_that_no_server_has_seen_count_if_the_board_has_crashed_then() {
    let crashed = vec![(1, Event::Restart("panic main.rs:7 (the last of 4 restarts)")), (2, sent(&panic(7), 1, 2))];
    let unplugged = vec![(3, Event::Restart("power-on (the last of 9 restarts)"))];
    let expected = [
        r#"main.rs:7 (panic): 2 on ["a"], {17}, 2-2"#,
        r#"unknown (possible crash, no backtrace): 2 on ["a"], {}, 1-1"#,
    ];
    assert_eq!(rows(&[("a", crashed), ("b", unplugged)]), expected);
}

#[test]
fn a_report_does_not_make_crashes_of_older_starts_and_a_claimed_count_has_a_limit() {
    let unplugged = (1, Event::Restart("power-on (the last of 5 restarts)"));
    let honest = vec![unplugged, (500, Event::Restart("software")), (501, sent(&panic(7), 1, 1))];
    let hostile = vec![(2, Event::Restart("watchdog (the last of 18446744073709551615 restarts)"))];
    assert_eq!(rows(&[("a", honest)]), [r#"main.rs:7 (panic): 1 on ["a"], {17}, 501-501"#]);
    assert!(rows(&[("b", hostile)]).iter().any(|row| row.contains("(possible crash, no backtrace): 255 ")));
}

#[test]
fn other_starts_around_a_report_count_no_crash_twice() {
    const SEVERAL: &str = "panic main.rs:7 (the last of 3 restarts)";
    let replugged = vec![
        (1, Event::Restart("panic main.rs:7")),
        (2, sent(&panic(7), 1, 1)),
        (9, Event::Restart("power-on (the last of 3 restarts)")),
    ];
    let looping =
        vec![(1, Event::Restart(SEVERAL)), (2, Event::Restart("panic main.rs:7")), (3, sent(&panic(7), 1, 4))];
    let unplugged = (1, Event::Restart("power-on (the last of 5 restarts)"));
    let early_report = vec![unplugged, (500, sent(&panic(7), 1, 3)), (501, Event::Restart(SEVERAL))];
    assert_eq!(rows(&[("c", early_report)]), [r#"main.rs:7 (panic): 3 on ["c"], {17}, 500-500"#]);
    assert_eq!(rows(&[("a", replugged)]), [r#"main.rs:7 (panic): 1 on ["a"], {17}, 2-2"#]);
    assert_eq!(rows(&[("b", looping)]), [r#"main.rs:7 (panic): 4 on ["b"], {17}, 3-3"#]);
}

#[test]
fn a_fault_without_a_report_joins_the_same_fault_of_its_board() {
    let restart = |second| (second, Event::Restart("panic 0x10004010"));
    let boards = [("a", vec![(1, sent(&crash(FAULT, 0, 16), 1, 1)), restart(200)]), ("b", vec![restart(2)])];
    let expected = [
        r#"0x10004010 (hard fault): 2 on ["a"], {17}, 1-200"#,
        r#"0x10004010 (panic or fault, no backtrace): 1 on ["b"], {}, 2-2"#,
    ];
    assert_eq!(rows(&boards), expected);
}

#[test]
fn a_frequent_bug_does_not_push_out_a_rare_one() {
    let hangs = (1..10_u32).map(|at| (u64::from(at), sent(&crash(Cause::Hang, 0, 2 * at), 1, 1)));
    let mut crashes = of_board("a", [(0, sent(&panic(7), 1, 1))].into_iter().chain(hangs));
    assert!(!keep_latest(&mut crashes, 10) && keep_latest(&mut crashes, 3));
    assert_eq!(crashes.iter().map(|crash| crash.last).collect::<Vec<_>>(), [9, 8, 0]);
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
