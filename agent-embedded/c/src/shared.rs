//! The one agent, and the lock by which tasks share it.

use core::ffi::{c_char, c_int, c_void};

use agent_core::{
    agent::{Agent, Command, CommandError, Ticket},
    local::CheckDef,
    time::Duration,
};
use agent_embedded::report::{Reset, StartReason};

use crate::{
    control::{IdentifyFn, RestartFn},
    driver::Poller,
    error::{Error, Result},
    find::Searches,
    port::{self, Clock},
    watches::Watches,
};

/// Delays the first run of a check that another one registers, so that such checks cannot starve the network.
pub const CHAIN_DELAY: Duration = Duration::from_secs(1);

/// `lictor_check_fn`.
pub type CheckFn = unsafe extern "C" fn(*mut c_char, usize, *mut c_void) -> c_int;

/// A function of the firmware with its argument. It is never called with the lock, so it may call the library.
#[derive(Clone, Copy)]
pub struct Callback<F> {
    pub function: F,
    pub arg: *mut c_void,
}

/// What all tasks use.
pub struct Shared {
    pub agent: &'static mut Agent<'static>,
    pub clock: Clock,
    /// The functions of checks, by [`CheckId::index`](agent_core::agent::CheckId::index).
    pub checks: &'static mut [Option<Callback<CheckFn>>],
    /// The function of a check runs now.
    pub is_in_check: bool,
    pub watches: Watches,
    /// Bytes of the pairs of `lictor_meta`.
    pub meta_len: u8,
    pub restart: Option<Callback<RestartFn>>,
    pub identify: Option<Callback<IdentifyFn>>,
    pub searches: Searches,
    /// The command to leave, once it was given.
    pub leave: Option<Ticket>,
    /// How many members fit.
    pub room: u16,
    /// `None` while a task is in `lictor_poll`, which then owns it.
    pub poller: Option<&'static mut Poller>,
}

enum Phase {
    Stopped,
    Starting,
    /// `lictor_start` calls `save`. The agent accepts calls, but must not send anything before that has returned.
    Saving(&'static mut Shared),
    Running(&'static mut Shared),
}

/// The port's lock guards this, and all that it refers to.
static mut PHASE: Phase = Phase::Stopped;

fn locked<R>(work: impl FnOnce(&mut Phase) -> R) -> R {
    port::lictor_port_lock();
    let phase = &raw mut PHASE;
    // SAFETY: the lock is held. Under it run no callbacks, and the port does not call the library.
    let result = work(unsafe { &mut *phase });
    port::lictor_port_unlock();
    result
}

/// Runs `work` with the lock. `None`: no agent runs.
pub fn with<R>(work: impl FnOnce(&mut Shared) -> R) -> Option<R> {
    locked(|phase| match phase {
        Phase::Saving(shared) | Phase::Running(shared) => Some(work(shared)),
        Phase::Stopped | Phase::Starting => None,
    })
}

/// Takes the poller for a call of `lictor_poll`, which has to put it back.
pub fn take_poller() -> Result<&'static mut Poller> {
    let poller = locked(|phase| match phase {
        Phase::Running(shared) => Ok(shared.poller.take()),
        Phase::Stopped | Phase::Starting | Phase::Saving(_) => Err(Error::Stopped),
    })?;
    poller.ok_or_else(|| Error::Invalid.log(&["lictor_poll: a callback or a second task must not call it"]))
}

/// Runs `work` with the lock, and with the log. `None`: an agent runs.
#[cfg(feature = "ota")]
pub fn before_start<R>(work: impl FnOnce() -> R) -> Option<R> {
    locked(|phase| {
        matches!(phase, Phase::Stopped).then(|| {
            // SAFETY: only an agent and the updates log through the facade, and both hold the lock for that.
            unsafe { crate::logging::facade::install() };
            work()
        })
    })
}

/// Runs `start` without the lock, unless there is an agent already. Then shares its result, and saves the state.
pub fn launch(start: impl FnOnce() -> Result<&'static mut Shared>) -> Result<()> {
    locked(|phase| {
        if !matches!(phase, Phase::Stopped) {
            return Err(Error::Invalid.log(&["lictor_start: the agent has already started"]));
        }
        *phase = Phase::Starting;
        // SAFETY: only an agent logs through the facade, and there is none.
        #[cfg(feature = "log")]
        unsafe {
            crate::logging::facade::install();
        }
        Ok(())
    })?;
    let started = start();
    let mut poller = locked(|phase| {
        *phase = Phase::Stopped;
        let shared = started?;
        let poller = shared.poller.take();
        *phase = Phase::Saving(shared);
        Ok(poller)
    })?;
    let reason = poller.as_ref().map_or(StartReason::Reset(Reset::Unknown), |poller| poller.reason);
    let is_saved = poller.as_mut().is_some_and(|poller| poller.store.note_start());
    locked(|phase| {
        if let Phase::Saving(shared) = core::mem::replace(phase, Phase::Stopped) {
            shared.agent.report_start(shared.clock.now(), is_saved);
            reason.report(shared.agent);
            shared.poller = poller;
            *phase = Phase::Running(shared);
        }
    });
    Ok(())
}

/// Runs `last` with the lock, and then forgets the agent.
pub fn stop<R>(last: impl FnOnce(&mut Shared) -> Option<R>) -> Option<R> {
    locked(|phase| match core::mem::replace(phase, Phase::Stopped) {
        Phase::Running(shared) => last(shared),
        Phase::Stopped | Phase::Starting | Phase::Saving(_) => None,
    })
}

impl Shared {
    /// Gives the agent a command about the service, check or key `name`.
    #[inline(always)] // see `Agent::command`
    pub fn command(&mut self, name: &str, command: Command<'_>) -> Result<()> {
        let now = self.clock.now();
        self.agent.command(now, command).map(drop).map_err(|why| Error::of_command(name, why))
    }

    pub fn register_check(&mut self, check: &CheckDef<'_>, run: Option<Callback<CheckFn>>) -> Result<()> {
        let now = self.clock.now();
        self.agent.command(now, Command::RegisterCheck(check)).map_err(|why| {
            Error::of_command(if why == CommandError::Unknown { check.service_id } else { check.id }, why)
        })?;
        if let Some(place) = self.agent.check_id(check.id).and_then(|id| self.checks.get_mut(id.index())) {
            *place = run;
        }
        // A check is critical until its first run, which would otherwise be up to a whole interval away.
        let delay = if self.is_in_check { CHAIN_DELAY } else { Duration::ZERO };
        self.agent.run_check_by(now, check.id, now + delay);
        Ok(())
    }

    pub fn refuse_if_leaving(&self) -> Result<()> {
        if self.leave.is_some() { Err(Error::of_command("", CommandError::Leaving)) } else { Ok(()) }
    }

    pub fn leave(&mut self) -> Result<()> {
        if self.leave.is_none() {
            let now = self.clock.now();
            self.leave = Some(self.agent.command(now, Command::Leave).map_err(|why| Error::of_command("leave", why))?);
        }
        Ok(())
    }
}
