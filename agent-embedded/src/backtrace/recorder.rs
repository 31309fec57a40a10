//! Reads the registers, the stack and the machine code of a Cortex-M or a 32-bit RISC-V processor. Other processors have no
//! registers here, so their reports have no callers.

use core::{ops::Range, ptr};

use agent_core::{crash::MAX_CALLERS, log_ring::Code};

use super::{Cause, Crash, CrashMemory, ends_with_thumb_call, frames, release, scan};

/// On a Cortex-M, a handler's return address is at least this (`EXC_RETURN`).
const EXCEPTION_RETURN: u32 = 0xffff_ff00;
/// The entry of a trap on RISC-V saves the registers, and then calls its handler. That call ends within so many bytes: in
/// `riscv-rt` 0.16, after 80 for an exception, and after 64 for an interrupt.
const TRAP_ENTRY_BYTES: u32 = 88;

/// The registers of code that has crashed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Registers {
    /// The program counter.
    pub pc: u32,
    /// The return address register.
    pub lr: u32,
    /// The stack pointer.
    pub sp: u32,
    /// The frame pointer.
    pub fp: u32,
}

impl Registers {
    /// Those of the calling function, for a panic.
    #[inline(always)]
    pub fn here() -> Self {
        #[allow(unused_mut, reason = "other processors keep the zeros")]
        let mut at = Registers::default();
        #[cfg(all(target_arch = "arm", target_os = "none"))]
        // SAFETY: it only copies registers.
        unsafe {
            core::arch::asm!(
                "mov {}, pc", "mov {}, sp", "mov {}, r7",
                out(reg) at.pc, out(reg) at.sp, out(reg) at.fp, options(nomem, preserves_flags),
            );
        }
        #[cfg(target_arch = "riscv32")]
        // SAFETY: it only copies registers.
        unsafe {
            core::arch::asm!(
                "auipc {}, 0", "mv {}, sp", "mv {}, s0",
                out(reg) at.pc, out(reg) at.sp, out(reg) at.fp, options(nomem, preserves_flags),
            );
        }
        at
    }

    /// Those that a Cortex-M without a floating-point unit has pushed for an exception. They lack the frame pointer.
    pub fn of_exception(frame: &[u32; 8]) -> Self {
        // This bit of xPSR says that the processor has skipped a word, to align the stack.
        let padding = (frame[7] >> 9 & 1) * 4;
        Registers { pc: frame[6], lr: frame[5], sp: ptr::from_ref(frame).addr() as u32 + 32 + padding, fp: 0 }
    }
}

/// Returns the cause of the fault that a Cortex-M handles now.
pub fn cortex_m_fault() -> Cause {
    // Only the processors with these instructions have the registers: all but the Cortex-M0 and M0+.
    #[cfg(all(target_arch = "arm", target_os = "none", target_has_atomic = "32"))]
    {
        const CFSR: *const u32 = 0xe000_ed28_u32 as _;
        const MMFAR: *const u32 = 0xe000_ed34_u32 as _;
        const BFAR: *const u32 = 0xe000_ed38_u32 as _;
        const MMFAR_IS_VALID: u32 = 1 << 7;
        // SAFETY: the architecture has these registers, and reading them has no effect.
        unsafe {
            let status = CFSR.read_volatile();
            let address = if status & MMFAR_IS_VALID == 0 { BFAR } else { MMFAR }.read_volatile();
            Cause::CortexM { status, address }
        }
    }
    #[cfg(not(all(target_arch = "arm", target_os = "none", target_has_atomic = "32")))]
    Cause::CortexM { status: 0, address: 0 }
}

/// Records crashes. It takes no lock, so any handler may call it. A report takes up to about 0.1 s, for the checksum of the code.
#[derive(Clone)]
pub struct Recorder {
    memory: &'static CrashMemory,
    code: Range<u32>,
    ram: Range<u32>,
    trap_entries: [u32; 2],
}

impl Recorder {
    /// `code` is the section `.text`, which identifies the ELF file. `ram` contains all stacks.
    ///
    /// # Safety
    /// Both ranges are aligned for words, and reading any word of them is possible and has no effect.
    pub unsafe fn new(memory: &'static CrashMemory, code: Range<u32>, ram: Range<u32>) -> Self {
        Recorder { memory, code, ram, trap_entries: [0; 2] }
    }

    /// For firmware that is linked with the script of `cortex-m-rt`, and has one stack.
    #[cfg(all(target_arch = "arm", target_os = "none"))]
    pub fn for_cortex_m_rt(memory: &'static CrashMemory) -> Self {
        unsafe extern "C" {
            // Addresses only.
            static __stext: u8;
            static __etext: u8;
            static _stack_end: u8;
            static _stack_start: u8;
        }
        let code = (&raw const __stext).addr() as u32..(&raw const __etext).addr() as u32;
        let stack = (&raw const _stack_end).addr() as u32..(&raw const _stack_start).addr() as u32;
        // SAFETY: the script aligns these symbols, and they enclose the code and the stack.
        unsafe { Recorder::new(memory, code, stack) }
    }

    /// On RISC-V, [`Recorder::interrupted`] needs the addresses of the code that enters exceptions and interrupts. In `riscv-rt`,
    /// that is `_default_start_trap` and `_continue_interrupt_trap`.
    pub fn with_trap_entries(self, trap_entries: [u32; 2]) -> Self {
        Recorder { trap_entries, ..self }
    }

    /// Where the report is.
    pub fn memory(&self) -> &'static CrashMemory {
        self.memory
    }

    /// In the handler of a fault or an interrupt, returns the registers of the code that it has interrupted. It needs frame
    /// pointers. `None`: no handler runs.
    pub fn interrupted(&self) -> Option<Registers> {
        let mut own = frames(Registers::here().fp, |address| self.read(address));
        let entry = own.find(|frame| self.is_trap(frame.return_address))?;
        let mut at = Registers { fp: entry.caller_fp, ..Registers::default() };
        if cfg!(target_arch = "riscv32") {
            // The entry has saved `ra` first.
            at.lr = self.read(entry.caller_sp)?;
            #[cfg(all(target_arch = "riscv32", target_os = "none"))]
            // SAFETY: a handler runs, so the processor is in machine mode.
            unsafe {
                core::arch::asm!("csrr {}, mepc", out(reg) at.pc, options(nomem, nostack));
            }
        } else {
            // The processor has pushed r0 to r3, r12, and then these two. This bit says that it has used another stack.
            let pushed = Some(entry.caller_sp).filter(|_| entry.return_address & 4 == 0)?;
            (at.lr, at.pc) = (self.read(pushed + 20)?, self.read(pushed + 24)?);
            // The start-up code sets no frame pointer, so `fp` may still be the boot loader's. A true one is above the pushed words.
            if at.fp < pushed + 32 {
                at.fp = 0;
            }
        }
        Some(at)
    }

    /// In the handler of an exception on RISC-V, returns its cause and the registers of the code that has caused it.
    pub fn risc_v_exception(&self) -> Option<(Cause, Registers)> {
        #[cfg(all(target_arch = "riscv32", target_os = "none"))]
        {
            const IS_INTERRUPT: u32 = 1 << 31;
            let at = self.interrupted()?;
            let (cause, value): (u32, u32);
            // SAFETY: a handler runs, so the processor is in machine mode.
            unsafe {
                core::arch::asm!("csrr {}, mcause", "csrr {}, mtval", out(reg) cause, out(reg) value, options(nomem, nostack));
            }
            (cause & IS_INTERRUPT == 0).then_some((Cause::RiscV { cause, value }, at))
        }
        #[cfg(not(all(target_arch = "riscv32", target_os = "none")))]
        None
    }

    /// Records a crash of code with frame pointers. The backtrace of a handler ends with that handler.
    #[inline(never)]
    pub fn walk(&self, cause: Cause, at: Registers) {
        let mut crash = self.begin(cause, at);
        for (index, frame) in (0..MAX_CALLERS).zip(frames(at.fp, |address| self.read(address))) {
            if self.is_trap(frame.return_address) {
                break;
            }
            crash.set_caller(index, frame.return_address);
        }
        self.memory.keep(&crash);
    }

    /// Records a crash of code without frame pointers.
    #[inline(never)]
    pub fn scan(&self, cause: Cause, at: Registers) {
        let mut crash = self.begin(cause, at);
        let stack = (0..).map_while(|index: u32| self.read(at.sp.wrapping_add(4 * index)));
        scan(&mut crash, stack, |word| self.is_return_address(word));
        self.memory.keep(&crash);
    }

    fn begin(&self, cause: Cause, at: Registers) -> Crash {
        // SAFETY: `new` has the promise for these words. An ESP32 cannot read single bytes of its code.
        let word = |index: u32| unsafe { read(self.code.start + 4 * index) }.to_le_bytes();
        let bytes = (0..self.code.len() as u32).map(|index| word(index / 4)[index as usize % 4]);
        Crash::new(cause, Code::of(self.code.start, bytes), release(), at.pc, at.lr)
    }

    fn is_trap(&self, return_address: u32) -> bool {
        if cfg!(target_arch = "riscv32") {
            self.trap_entries.iter().any(|entry| return_address.wrapping_sub(*entry) < TRAP_ENTRY_BYTES)
        } else {
            return_address >= EXCEPTION_RETURN
        }
    }

    /// If the code begins at address 0, many numbers point into it. So a Cortex-M also looks for the call before the address.
    fn is_return_address(&self, word: u32) -> bool {
        if !(self.code.start + 8..self.code.end).contains(&word) {
            return false;
        }
        if cfg!(target_arch = "riscv32") {
            return word.is_multiple_of(2);
        }
        // SAFETY: `new` has the promise for the word that contains this half.
        let half = |address: u32| (unsafe { read(address & !3) } >> (address % 4 * 8)) as u16;
        !word.is_multiple_of(2) && ends_with_thumb_call([half(word - 5), half(word - 3)])
    }

    /// Returns a word of the RAM, or `None` if `address` is none.
    fn read(&self, address: u32) -> Option<u32> {
        // SAFETY: `new` has the promise for these words.
        (self.ram.contains(&address) && address.is_multiple_of(4)).then(|| unsafe { read(address) })
    }
}

/// # Safety
/// `address` is that of a readable word.
unsafe fn read(address: u32) -> u32 {
    // SAFETY: the caller's promise.
    unsafe { ptr::with_exposed_provenance::<u32>(address as usize).read_volatile() }
}
