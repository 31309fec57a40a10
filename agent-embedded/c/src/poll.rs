//! `lictor_poll`: lets the driver work with the lock, and does without it whatever may block or call the firmware.

use core::{ffi::c_int, ptr, task::Poll};

use agent_core::checks::Health;

use crate::{
    arguments::{self, NO_HEALTH, Output},
    driver::{Next, Poller},
    error::{Error, Result},
    logging, port,
    shared::{self, CHAIN_DELAY, Callback, CheckFn, with},
};

/// Inputs and callbacks for each call, so that it also returns during a flood, or if callbacks cause each other.
const BUDGET: u8 = 32;

/// Returns the milliseconds until more is due.
pub fn poll(mut wait_ms: c_int) -> Result<c_int> {
    if wait_ms < 0 {
        return Err(Error::Invalid.log(&["lictor_poll: wait_ms is negative"]));
    }
    let poller = shared::take_poller()?;
    let mut budget = BUDGET;
    loop {
        // Only the owner of the poller stops the agent, so it is always there.
        match with(|shared| poller.work(shared, &mut budget)).ok_or(Error::Stopped)? {
            Next::Check(len, callback) => {
                run_check(str::from_utf8(&poller.packet[..len]).unwrap_or_default(), callback);
            }
            Next::Value(len, Callback { function, arg }) => {
                let value = if len.is_some() { poller.packet.as_ptr() } else { ptr::null() };
                // SAFETY: the firmware has given this function for this purpose.
                unsafe { function(value.cast(), len.unwrap_or(0), arg) }
            }
            Next::Found(found) => found.deliver(),
            // SAFETY: as above.
            Next::Restart(Callback { function, arg }) => unsafe { function(arg) },
            // SAFETY: as above.
            Next::Identify(seconds, Callback { function, arg }) => unsafe { function(seconds, arg) },
            Next::Resolve(now) => {
                if let Poll::Ready((wanted, found)) = poller.names.step(now, poller.packet) {
                    with(|it| poller.on_resolved(it.agent, it.clock.now(), wanted.name(), wanted.need, found));
                }
            }
            Next::Save(now) => poller.store.save(now),
            Next::Wait(due) if due > 0 && wait_ms > 0 => {
                port::wait(&poller.interests(), due.min(core::mem::take(&mut wait_ms)));
            }
            Next::Wait(due) => {
                with(|shared| shared.poller = Some(poller));
                return Ok(due);
            }
            Next::Left => {
                stop(poller);
                return Err(Error::Stopped);
            }
        }
    }
}

#[inline(never)] // keeps the text off the caller's stack
fn run_check(name: &str, callback: Callback<CheckFn>) {
    let mut output = Output::of(&[]);
    with(|shared| shared.is_in_check = true);
    // SAFETY: the firmware has given this function for this purpose.
    let code = unsafe { (callback.function)(output.0.as_mut_ptr().cast(), output.0.len(), callback.arg) };
    with(|shared| {
        shared.is_in_check = false;
        // The function may have registered its check again, which gives it a new ID. The result still counts.
        let Some(id) = shared.agent.check_id(name) else { return };
        let Some(current) = shared.checks.get(id.index()).copied().flatten() else { return };
        let (health, text) = match arguments::health(code) {
            Some(health) => (health, output.text()),
            None => {
                // The output shows whether the last run had this error too. It is only logged once in a row.
                if shared.agent.local().check(name).is_none_or(|check| check.output() != NO_HEALTH) {
                    logging::error(&[name, ": ", NO_HEALTH]);
                }
                (Health::Critical, NO_HEALTH)
            }
        };
        let now = shared.clock.now();
        shared.agent.handle_check(now, id, health, text);
        if !ptr::fn_addr_eq(current.function, callback.function) {
            shared.agent.run_check_by(now, name, now + CHAIN_DELAY);
        }
    });
}

/// Closes all sockets, and gives the memory back to the firmware.
fn stop(poller: *mut Poller) {
    // SAFETY: the caller owns the poller, and does not use it again. It is never dropped otherwise.
    unsafe {
        (*poller).streams.fill_with(|| None);
        ptr::from_mut((*poller).names).drop_in_place();
        poller.drop_in_place();
    }
    if let Some(found) = shared::stop(|shared| shared.searches.cancel()) {
        found.deliver();
    }
}
