//! A board boots, gets an address, sends the first frame on its cable, and starts again when it hangs.

use agent_embedded::provision::Settings;
use agent_tests::{
    ether::Switch,
    ports,
    qemu::{BOOT_TIMEOUT, Board, Forward, LM3S6965EVB, MODELS, MPS2_AN386, Model, Network},
};

/// Starts a board without seeds, and waits for its agent.
fn boot(model: &'static Model, number: u8) -> Board {
    let to_board = Forward::new(&ports::Network::free().expect("a free network"), 1);
    let settings = Settings { node_name: "north", ..Settings::default() };
    let board = Board::start_model(model, number, Network::Forward(to_board), &settings);
    board.wait_for("agent north up", BOOT_TIMEOUT);
    board
}

#[test]
fn every_board_starts_again_after_reset() {
    for model in MODELS {
        let board = boot(model, 3);
        assert!(board.stack_high_water() < board.stack_room());
        let seen = board.lines();
        board.reset();
        board.wait_for_new(seen, "agent north up", BOOT_TIMEOUT);
    }
}

#[test]
#[ignore = "each emulator keeps a processor busy for the watchdog's 30 s"]
fn a_watchdog_restarts_a_board_that_hangs() {
    std::thread::scope(|scope| {
        for model in [&LM3S6965EVB, &MPS2_AN386] {
            scope.spawn(|| {
                let board = boot(model, 4);
                board.say("hang");
                board.wait_for("hangs until the watchdog restarts it", BOOT_TIMEOUT);
                let seen = board.lines();
                board.wait_for_new(seen, "agent north up", 3 * BOOT_TIMEOUT);
            });
        }
    });
}

#[test]
fn a_board_on_a_cable_asks_for_an_address() {
    let switch = Switch::new(1);
    let (_, cable) = switch.plug().unwrap();
    let (_, observer) = switch.plug().unwrap();
    let _board = Board::start(3, Network::Cable(cable), &Settings::default());
    observer.set_read_timeout(Some(BOOT_TIMEOUT)).unwrap();
    let mut frame = [0; 1518];
    let len = observer.recv(&mut frame).unwrap();
    assert_eq!(frame[..12], [255, 255, 255, 255, 255, 255, 2, 0, 0, 0, 0, 3], "a broadcast from the board's address");
    assert!(len > 14);
}
