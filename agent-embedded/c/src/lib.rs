//! The functions of `include/lictor.h`. That header says what their pointers must be, which is the safety contract of
//! every function here.
//!
//! ```text
//! any task ── lictor_service, lictor_report, … ── lock ──► Shared: the agent, and the callbacks
//!                                                            ▲ lock
//! one task ── lictor_poll ──► Poller: sockets and storage ───┘      callbacks run without the lock
//! ```
#![no_std]

mod arguments;
mod board_check;
mod config;
mod control;
mod crash;
mod driver;
mod error;
mod find;
mod logging;
mod memory;
mod meta;
mod names;
mod network;
#[cfg(feature = "ota")]
mod ota;
mod poll;
mod port;
mod recovery;
mod shared;
mod start;
mod store;
mod stream;
mod vitals;
mod watches;
mod wifi;

use core::{
    ffi::{c_char, c_int, c_uint, c_void},
    mem::MaybeUninit,
};

use agent_core::{
    agent::{Command, SyncProblem},
    local::{CheckDef, CheckType, ServiceDef},
    pool::MemberStatus,
};

use arguments::{NO_HEALTH, Output, check_id, interval, name, text};
use error::{Error, Result, code};
use find::FoundFn;
use shared::{Callback, CheckFn, Shared, with};

/// Runs `work` with the running agent, and returns the result as C knows it.
fn call(work: impl FnOnce(&mut Shared) -> Result<()>) -> c_int {
    code(with(work).unwrap_or_else(|| Err(Error::Stopped.log(&["the agent does not run: call lictor_start first"]))))
}

/// Like [`call`], for a registration. Firmware often ignores its result, so the cluster is told about a refusal.
fn register(work: impl FnOnce(&mut Shared) -> Result<()>) -> c_int {
    call(|shared| {
        shared.refuse_if_leaving()?;
        work(shared).inspect_err(|_| shared.agent.mark_incomplete())
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_start_v2(config: Option<&config::Config>, memory: *mut c_void, size: usize) -> c_int {
    let Some(config) = config.filter(|_| !memory.is_null()) else {
        return Error::Invalid.log(&["lictor_start: config or memory is NULL"]) as c_int;
    };
    if isize::try_from(size).is_err() || memory.addr().checked_add(size).is_none() {
        return Error::Invalid.log(&["lictor_start: no memory has that size"]) as c_int;
    }
    code(shared::launch(|| {
        // SAFETY: the header's contract. No agent runs, so nothing else of ours refers to the memory.
        unsafe { start::start(config, core::slice::from_raw_parts_mut(memory.cast(), size)) }
    }))
}

#[unsafe(no_mangle)]
extern "C" fn lictor_poll(wait_ms: c_int) -> c_int {
    poll::poll(wait_ms).unwrap_or_else(|error| error as c_int)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_service(service: *const c_char, port: u16, tags: *const c_char) -> c_int {
    register(|shared| {
        // SAFETY: the header's contract.
        let (service, tags) = unsafe { (name(service, "the name of a service")?, text(tags, "tags")?) };
        let tags = arguments::list::<8>(tags, b",");
        let tags = tags.ok_or_else(|| Error::Invalid.log(&[service, ": a service has at most 8 tags"]))?;
        shared.command(service, Command::Register(&ServiceDef { tags: &tags, ..ServiceDef::new(service, port) }))?;
        arguments::warn_unless_dns_label(service);
        Ok(())
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_check(
    service: *const c_char,
    id: *const c_char,
    seconds: c_uint,
    run: Option<CheckFn>,
    arg: *mut c_void,
) -> c_int {
    register(|shared| {
        // SAFETY: the header's contract.
        let (service_id, id) = unsafe { (text(service, "the name of a service")?, check_id(id)?) };
        let function = run.ok_or_else(|| Error::Invalid.log(&[id, ": the function of the check is NULL"]))?;
        let check = CheckDef { service_id, ..CheckDef::host(id, 0, interval(id, seconds)?) };
        shared.register_check(&check, Some(Callback { function, arg }))
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_check_ttl(service: *const c_char, id: *const c_char, seconds: c_uint) -> c_int {
    register(|shared| {
        // SAFETY: the header's contract.
        let (service_id, id) = unsafe { (text(service, "the name of a service")?, check_id(id)?) };
        let ttl = interval(id, seconds)?;
        // A registration restarts the TTL, so firmware that repeats it would hide that its reports have stopped.
        let known = shared.agent.local().check(id).filter(|known| known.check_type() == CheckType::Ttl);
        if known.is_some_and(|known| known.interval() == ttl && known.service_id() == service_id) {
            return Ok(());
        }
        shared.register_check(&CheckDef { service_id, ..CheckDef::ttl(id, ttl) }, None)
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_report(id: *const c_char, health: c_int, output: *const c_char) -> c_int {
    call(|shared| {
        // SAFETY: the header's contract.
        let (id, mut output) = unsafe { (check_id(id)?, Output::of(arguments::bytes(output))) };
        let health = arguments::health(health).ok_or_else(|| Error::Invalid.log(&[id, ": ", NO_HEALTH]))?;
        shared.command(id, Command::UpdateTtl { id, health, output: output.text() })
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_remove_service(service: *const c_char) -> c_int {
    call(|shared| {
        // SAFETY: the header's contract.
        let id = unsafe { name(service, "the name of a service") }?;
        shared.command(id, Command::Deregister { id })
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_remove_check(id: *const c_char) -> c_int {
    call(|shared| {
        // SAFETY: the header's contract.
        let id = unsafe { check_id(id) }?;
        shared.command(id, Command::DeregisterCheck { id })
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_find(service: *const c_char, found: Option<FoundFn>, arg: *mut c_void) -> c_int {
    call(|shared| {
        shared.refuse_if_leaving()?;
        // SAFETY: the header's contract.
        let service = unsafe { name(service, "the service to find") }?;
        let function = found.ok_or_else(|| Error::Invalid.log(&[service, ": the function of the search is NULL"]))?;
        let now = shared.clock.now();
        shared.searches.begin(shared.agent, now, service, Callback { function, arg })
    })
}

/// `lictor_state`.
#[repr(C)]
struct State {
    members: u16,
    servers: u16,
    room: u16,
    unsynced: u16,
    denied: u16,
}

#[unsafe(no_mangle)]
extern "C" fn lictor_status(state: Option<&mut MaybeUninit<State>>) -> c_int {
    let Some(state) = state else { return Error::Invalid.log(&["lictor_status: state is NULL"]) as c_int };
    let state = state.write(State { members: 0, servers: 0, room: 0, unsynced: 0, denied: 0 });
    // Firmware may use this function to find out whether the agent runs, so that error is not logged.
    let found = with(|shared| {
        state.room = shared.room;
        for member in shared.agent.members().filter(|member| member.status == MemberStatus::Alive) {
            state.members += 1;
            state.servers += u16::from(member.is_server());
        }
        if shared.agent.is_remote() && shared.agent.is_connected() {
            state.members += 1;
            state.servers += 1;
        }
        let local = shared.agent.local();
        let services = local.services().map(|it| (it.in_sync(), it.is_denied()));
        // Without a valid token, the agent can neither read nor write any entry of the catalog.
        let is_locked_out = matches!(shared.agent.sync_problem(), Some(SyncProblem::TokenRefused));
        state.unsynced = local.pending_removals() as u16;
        state.denied = if is_locked_out { state.unsynced } else { 0 };
        // The core also marks a denied entry as in sync, so that it is not sent again at once.
        for (in_sync, is_denied) in services.chain(local.checks().map(|it| (it.in_sync(), it.is_denied()))) {
            let is_denied = is_denied || is_locked_out;
            state.unsynced += u16::from(is_denied || !in_sync);
            state.denied += u16::from(is_denied);
        }
    });
    code(found.ok_or(Error::Stopped))
}

#[unsafe(no_mangle)]
extern "C" fn lictor_leave() -> c_int {
    call(Shared::leave)
}

/// Nothing unwinds into the firmware. The places and messages of all panics would take some 10 KB of flash.
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    loop {
        port::lictor_port_panic();
    }
}
