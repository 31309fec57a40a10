//! What the library knows about its way to the servers, and `lictor_wifi`. `agent_embedded::recovery` makes the decisions.

use core::ffi::{c_char, c_int};

use agent_core::{agent::Agent, wire::rpc::Text};
use agent_embedded::{
    identity::SavedState,
    outage::{Cause, Outage},
    recovery::{Action, Recovery},
};

use crate::{
    arguments,
    error::{Error, code},
    port,
};

/// It is not in the lent memory, because an outage begins before `lictor_start` succeeds. The port's lock guards it.
static mut NETWORK: Network = Network {
    recovery: Recovery::NEW,
    outage: Outage::NONE,
    wifi_failure: None,
    wifi_name: Text::EMPTY,
    is_wifi_new: false,
};

pub struct Network {
    pub recovery: Recovery,
    outage: Outage,
    /// Why the radio is in no network.
    wifi_failure: Option<Cause>,
    /// The network that it has joined last.
    wifi_name: Text<32>,
    /// The agent does not know that name yet.
    is_wifi_new: bool,
}

impl Network {
    /// Runs `work` with the lock, which must not be held yet.
    pub fn lock<R>(work: impl FnOnce(&mut Network) -> R) -> R {
        port::lictor_port_lock();
        // SAFETY: the lock is held.
        let result = work(unsafe { Network::locked() });
        port::lictor_port_unlock();
        result
    }

    /// # Safety
    /// The lock is held, and no earlier result of this function is used any more.
    pub unsafe fn locked() -> &'static mut Network {
        let network = &raw mut NETWORK;
        // SAFETY: the caller's promise.
        unsafe { &mut *network }
    }

    /// Prepares for a new agent, which continues with the `saved` state.
    pub fn resume(&mut self, agent: &mut Agent<'_>, saved: &SavedState) {
        self.recovery = Recovery::NEW;
        self.recovery.resume(agent, saved);
        self.is_wifi_new = true;
    }

    /// Notes that the agent cannot start, because there is no address.
    pub fn wait_for_address(&mut self) {
        self.outage.note(port::lictor_port_millis(), self.missing(false));
    }

    /// See [`Recovery::step`].
    pub fn step(&mut self, agent: &mut Agent<'_>, has_address: bool) -> Option<Action> {
        if core::mem::take(&mut self.is_wifi_new) {
            agent.report_wifi(self.wifi_name.as_str());
        }
        let missing = self.missing(has_address);
        self.recovery.step(agent, &mut self.outage, missing, port::lictor_port_millis())
    }

    fn missing(&self, has_address: bool) -> Option<Cause> {
        if self.wifi_failure.is_some() {
            return self.wifi_failure;
        }
        if !port::has_link() {
            return Some(if self.wifi_name.is_empty() { Cause::NoLink } else { Cause::NoWifi });
        }
        (!has_address).then_some(Cause::NoLease)
    }
}

#[unsafe(no_mangle)]
pub unsafe extern "C" fn lictor_wifi(result: c_int, name: *const c_char) -> c_int {
    // SAFETY: the header's contract.
    let name = unsafe { arguments::text(name, "the name of the Wi-Fi network") };
    code(name.map(|name| {
        Network::lock(|network| {
            network.wifi_failure = match result {
                0.. => None,
                _ if result == Error::Refused as c_int => Some(Cause::WrongPassword),
                _ => Some(Cause::NoWifi),
            };
            if network.wifi_failure.is_none() {
                network.wifi_name = Text::new(name);
                network.is_wifi_new = true;
            }
            network.outage.note(port::lictor_port_millis(), network.wifi_failure);
        });
    }))
}
