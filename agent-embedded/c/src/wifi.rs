//! `lictor_wifi_choose`: which of its two Wi-Fi networks a board is to be in. `agent_embedded::wifi_choice` makes the decisions.

use core::ffi::c_int;

use agent_embedded::{
    outage::Cause,
    wifi_choice::{Choice, Reach},
};

use crate::{error::Error, network::Network, port, recovery::lictor_wifi, shared};

/// Only the one task that calls `lictor_wifi_choose` uses it.
static mut RADIO: Option<Radio> = None;

struct Radio {
    choice: Choice,
    /// Whether the last call has left the board in a network.
    is_joined: bool,
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_wifi_choose(result: c_int, networks: Option<&[Network; 2]>) -> c_int {
    let Some(networks) = networks else {
        return Error::Invalid.log(&["lictor_wifi_choose: networks is NULL"]) as c_int;
    };
    let radio = &raw mut RADIO;
    // SAFETY: the header's contract.
    let radio = unsafe { &mut *radio };
    let Radio { choice, is_joined } =
        radio.get_or_insert(Radio { choice: Choice::new(networks[1].wifi[0] != 0), is_joined: false });

    let report = match result {
        0.. if choice.stays(port::lictor_port_millis(), reach()) => 0,
        0.. => Error::Unknown as c_int,
        _ if result == Error::Again as c_int => Error::Unknown as c_int,
        _ => match choice.on_failure(result == Error::Refused as c_int) {
            Cause::WrongPassword => Error::Refused as c_int,
            _ => Error::Unknown as c_int,
        },
    };
    let was_joined = core::mem::replace(is_joined, report == 0);
    if !(was_joined && *is_joined) {
        // SAFETY: by the header's contract, the name ends with a zero.
        unsafe { lictor_wifi(report, networks[choice.index()].wifi.as_ptr().cast()) };
    }
    choice.index() as c_int
}

fn reach() -> Reach {
    Reach::new(port::address().is_some(), shared::with(|shared| shared.agent.reaches_server()) == Some(true))
}
