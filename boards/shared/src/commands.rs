//! Commands for a board, from its buttons or as words on its serial line.

use agent_core::{agent::Command, config::Traffic, wire::serf::Filters};
use agent_embedded::{Handle, Usage};
use embassy_sync::{blocking_mutex::raw::CriticalSectionRawMutex, signal::Signal};

use crate::{log, watchdog};

#[cfg(target_arch = "arm")]
macro_rules! undefined_instruction {
    () => {
        "udf #0"
    };
}
#[cfg(target_arch = "riscv32")]
macro_rules! undefined_instruction {
    () => {
        "unimp"
    };
}

static NEXT: Signal<CriticalSectionRawMutex, BoardCommand> = Signal::new();

/// A command.
#[derive(Clone, Copy)]
pub enum BoardCommand {
    /// `event`: fire a user event.
    Event,
    /// `ask`: ask all members.
    Ask,
    /// `who`: log the members that the agent knows.
    Who,
    /// `find`: log an instance of the service `mqtt`.
    #[cfg(feature = "find")]
    Find,
    /// `leave`: leave the cluster.
    Leave,
}

/// Passes a command to the agent, e.g. because a button was pressed.
pub fn give(command: BoardCommand) {
    NEXT.signal(command);
}

/// Passes on the command that a line from the serial port contains. Returns false if it contains none.
pub(crate) fn take(line: &str) -> bool {
    give(match line {
        "event" => BoardCommand::Event,
        "ask" => BoardCommand::Ask,
        "who" => BoardCommand::Who,
        #[cfg(feature = "find")]
        "find" => BoardCommand::Find,
        "leave" => BoardCommand::Leave,
        "hang" => return hang(),
        "panic" => panic!("as the serial port asked"),
        "fault" => fault(),
        _ => return false,
    });
    true
}

/// Blocks the firmware, so that a user can see whether the watchdog restarts the board. Without a watchdog, only logs
/// that there is none.
fn hang() -> bool {
    if !watchdog::is_there() {
        log!(error, "this board has no watchdog");
        return true;
    }
    log!(warn, "hangs until the watchdog restarts it");
    loop {
        core::hint::spin_loop();
    }
}

/// Runs an undefined instruction, so that a user can see what the board reports about a fault.
#[inline(never)]
fn fault() -> ! {
    // SAFETY: the handler of faults does not return.
    unsafe { core::arch::asm!(undefined_instruction!(), options(noreturn, nomem, nostack)) }
}

/// Executes the commands.
#[embassy_executor::task]
pub(crate) async fn obey(lictor: Handle) {
    loop {
        let command = match NEXT.wait().await {
            BoardCommand::Event => Command::UserEvent { name: "button", payload: b"up", coalesce: false },
            BoardCommand::Ask => {
                Command::Query { name: "button", payload: b"down", filters: Filters::NONE, ack: true, relay_factor: 0 }
            }
            BoardCommand::Who => {
                lictor.with_agent(|agent| {
                    for member in agent.members() {
                        log!(info, "knows {=str} {=str}", member.name, member.status.as_str());
                    }
                    log!(info, "knows nobody else; own incarnation {=u32}", agent.pool().local().incarnation);
                });
                let Usage { traffic: Traffic { sent, received }, wakes } = lictor.usage();
                log!(info, "so far {=u32} bytes sent, {=u32} received, {=u32} wake-ups", sent, received, wakes);
                log!(info, "{=u32} datagrams were lost because too many came at once", lictor.lost());
                continue;
            }
            #[cfg(feature = "find")]
            BoardCommand::Find => {
                match lictor.find("mqtt").await {
                    Ok(agent_embedded::Endpoint { address, is_stale, .. }) => {
                        let ([a, b, c, d], port) = (address.ip().octets(), address.port());
                        log!(
                            info,
                            "mqtt is at {=u8}.{=u8}.{=u8}.{=u8}:{=u16}, stale: {=bool}",
                            a,
                            b,
                            c,
                            d,
                            port,
                            is_stale
                        );
                    }
                    Err(why) => log!(warn, "mqtt is not found: {=str}", why.as_str()),
                }
                continue;
            }
            BoardCommand::Leave => {
                log!(info, "leaving");
                Command::Leave
            }
        };
        if lictor.command(command).is_err() {
            log!(error, "the command was refused");
        }
    }
}
