//! Interrupts of devices, faults, and the reset.

use agent_embedded::backtrace::{Cause, Registers};
use riscv::register::{mcause, mepc, mtval};
use shared::{port, reg, reg::Reg};

use crate::{net, uart};

/// The interrupt controller's registers (SiFive PLIC), context 0: machine mode of the only core.
const PLIC: usize = 0x0C00_0000;

reg! {
    /// Enabled lines, one bit each; all of ours are below 32.
    ENABLE = PLIC + 0x2000;
    /// Lines of this priority or lower are masked.
    THRESHOLD = PLIC + 0x20_0000;
    /// Reading it claims a pending line; writing the line's number back completes the interrupt.
    CLAIM = PLIC + 0x20_0004;
    /// A register of QEMU's own, which ends or resets the machine.
    FINISHER = 0x0010_0000;
}

/// The value of FINISHER for a reset.
const RESET: u32 = 0x7777;

/// Enables `line`, which must be below 32. Its handler must be able to run from now on.
pub fn enable(line: u32) {
    // SAFETY: the priority of one line in the controller's register map.
    let priority = unsafe { Reg::new(PLIC + 4 * line as usize) };
    priority.write(1);
    THRESHOLD.write(0);
    ENABLE.write(ENABLE.read() | 1 << line);
    // SAFETY: the handler below runs only for enabled lines, and no critical section relies on masking it.
    unsafe { riscv::register::mie::set_mext() };
}

#[riscv_rt::core_interrupt(riscv::interrupt::Interrupt::MachineExternal)]
fn on_interrupt() {
    let line = CLAIM.read();
    match line {
        uart::LINE => port::on_interrupt::<uart::Uart0>(),
        _ => net::on_interrupt(),
    }
    CLAIM.write(line);
}

/// A fault of the processor.
#[unsafe(export_name = "ExceptionHandler")]
fn on_fault(frame: &riscv_rt::TrapFrame) -> ! {
    riscv::interrupt::disable();
    let mut at = Registers::default();
    (at.pc, at.lr) = (mepc::read() as u32, frame.ra as u32);
    // The entry has pushed this frame and nothing else.
    at.sp = core::ptr::from_ref(frame).wrapping_add(1).addr() as u32;
    let cause = Cause::RiscV { cause: mcause::read().bits() as u32, value: mtval::read() as u32 };
    shared::log::faulted(cause, at, reset)
}

/// Restarts the machine.
pub fn reset() -> ! {
    FINISHER.write(RESET);
    loop {
        riscv::asm::wfi();
    }
}
