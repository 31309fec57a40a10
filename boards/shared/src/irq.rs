//! Interrupt lines of a Cortex-M, and its faults.

use agent_embedded::backtrace::{Registers, cortex_m_fault};
use cortex_m::{
    interrupt::InterruptNumber,
    peripheral::{NVIC, SCB},
};

/// An interrupt line, whose handler is in the board's table: [`vectors`].
#[derive(Clone, Copy)]
pub struct Irq(pub u16);

// SAFETY: a board names the lines of its chip, and the numbers never change.
unsafe impl InterruptNumber for Irq {
    fn number(self) -> u16 {
        self.0
    }
}

impl Irq {
    /// Enables the line. Its handler must be able to run from now on.
    pub fn enable(self) {
        // SAFETY: no critical section relies on masking single lines.
        unsafe { NVIC::unmask(self) }
    }
}

/// `vectors! { 43; UART0 => uart::on_interrupt, … }` defines the vector table of 43 interrupt lines, which follows that
/// of the core. A handler at the end, as in `…; WATCHDOG => entry`, is in the table itself, without a function around it.
#[macro_export]
macro_rules! vectors {
    ($count:literal; $($line:path => $handler:path),* $(,)? $(; $bare_line:path => $entry:path)?) => {
        #[unsafe(link_section = ".vector_table.interrupts")]
        #[unsafe(no_mangle)]
        static __INTERRUPTS: [unsafe extern "C" fn(); $count] = {
            unsafe extern "C" {
                fn DefaultHandler();
            }
            let mut table = [DefaultHandler as unsafe extern "C" fn(); $count];
            $({
                extern "C" fn handle() {
                    $handler();
                }
                table[$line.0 as usize] = handle;
            })*
            $(table[$bare_line.0 as usize] = $entry;)?
            table
        };
    };
}

#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    cortex_m::interrupt::disable();
    crate::log::panicked(info, SCB::sys_reset)
}

/// Handles a fault of the core: logs where the program was, then ends like a panic.
#[cortex_m_rt::exception]
unsafe fn HardFault(frame: &cortex_m_rt::ExceptionFrame) -> ! {
    // SAFETY: an `ExceptionFrame` is the eight words that the processor has pushed.
    let words = unsafe { &*core::ptr::from_ref(frame).cast() };
    crate::log::faulted(cortex_m_fault(), Registers::of_exception(words), SCB::sys_reset)
}
