"""The interrupt controller. All of its sources are treated as levels.

esp-rtos switches threads by an interrupt, and relies on its arrival right at the end of a critical section. Unicorn
does that for the standard interrupts of RISC-V. So one of those stands for all of the chip's, and a hook on its vector
leads on to the right one.
"""

from unicorn import riscv_const as cpu

from exceptions import MIE
from machine import RETURN_ADDRESS, Machine

LINES = 32
SOFTWARE_INTERRUPTS = 4

# The supervisor's external interrupt, which Unicorn lets us raise.
CARRIER = 9
# The bit of `mcause` that marks an interrupt.
IS_INTERRUPT = 1 << 31


class Interrupts:
    """The controller of a machine."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.layout = layout = machine.chip.interrupts
        self.get = machine.peripherals.get
        # A bit for each source that asks for an interrupt.
        self.sources = 0
        # The line that the processor must serve, or 0.
        self.line = 0
        readers, writers = machine.peripherals.readers, machine.peripherals.writers
        readers[layout.source_map.stop] = lambda: self.sources & 0xFFFF_FFFF
        readers[layout.source_map.stop + 4] = lambda: self.sources >> 32
        priorities = range(layout.priority, layout.priority + 4 * LINES, 4)
        for address in [*layout.source_map, layout.enable, *priorities, layout.threshold]:
            writers[address] = lambda _: self._choose_line()
        for number in range(SOFTWARE_INTERRUPTS):
            self._add_software_interrupt(layout.from_cpu_source + number, layout.from_cpu + 4 * number)
        # The ROM's code before `main` leaves this state, and esp-hal relies on it.
        machine.peripherals.registers[layout.threshold] = 1
        machine.uc.reg_write(cpu.UC_RISCV_REG_MSTATUS, MIE)

    def deliver_to(self, vectors: int) -> None:
        """Begins to deliver interrupts to the table of vectors at this address."""
        self.machine.uc.reg_write(cpu.UC_RISCV_REG_MIE, 1 << CARRIER)
        self.machine.watch(vectors + 4 * CARRIER, lambda *_: self._enter(vectors))

    def set(self, source: int, is_raised: bool) -> None:
        """Sets the level of a source."""
        self.sources = self.sources & ~(1 << source) | is_raised << source
        self._choose_line()

    def are_enabled(self) -> bool:
        """Whether the processor is outside of critical sections."""
        return bool(self.machine.uc.reg_read(cpu.UC_RISCV_REG_MSTATUS) & MIE)

    def may_preempt(self) -> bool:
        """Whether another thread could run now. An interrupt handler raises the threshold."""
        return self.get(self.layout.threshold) <= 1 and self.are_enabled()

    def preempt(self, stack: int, function: int, *arguments: int) -> str:
        """Runs a function of the firmware without interrupts, and then restores the processor.

        Returns "returned", or "reset" or "watchdog" if the function has crashed.
        """
        uc = self.machine.uc
        context = uc.context_save()
        uc.reg_write(cpu.UC_RISCV_REG_MSTATUS, uc.reg_read(cpu.UC_RISCV_REG_MSTATUS) & ~MIE)
        uc.reg_write(cpu.UC_RISCV_REG_SP, stack)
        uc.reg_write(cpu.UC_RISCV_REG_RA, RETURN_ADDRESS)
        self.machine.jump(function, *arguments)
        reason = None
        while reason not in ("returned", "reset", "watchdog"):
            reason = self.machine.resume()
        uc.context_restore(context)
        self._tell_processor()
        return reason

    def _add_software_interrupt(self, source: int, address: int) -> None:
        def read() -> int:
            # esp-hal reads the register back, and then expects that the interrupt has come. Unicorn would only look
            # for it at the next change of a control register.
            if self.line and self.are_enabled():
                self.machine.stop("interrupt")
            return self.get(address)

        self.machine.peripherals.readers[address] = read
        self.machine.peripherals.writers[address] = lambda value: self.set(source, bool(value & 1))

    def _choose_line(self) -> None:
        """The highest priority wins, and then the lowest line."""
        layout = self.layout
        best = (0, 0)
        sources = self.sources
        while sources:
            source = sources.bit_length() - 1
            sources ^= 1 << source
            line = self.get(layout.source_map[source]) % LINES
            priority = self.get(layout.priority + 4 * line)
            if line and self.get(layout.enable) >> line & 1 and priority >= max(self.get(layout.threshold), 1):
                best = max(best, (priority, -line))
        if self.line != -best[1]:
            self.line = -best[1]
            self._tell_processor()

    def _tell_processor(self) -> None:
        self.machine.uc.reg_write(cpu.UC_RISCV_REG_MIP, bool(self.line) << CARRIER)

    def _enter(self, vectors: int) -> None:
        self.machine.uc.reg_write(cpu.UC_RISCV_REG_MCAUSE, IS_INTERRUPT | self.line)
        if self.line != CARRIER:
            self.machine.jump(vectors + 4 * self.line)
