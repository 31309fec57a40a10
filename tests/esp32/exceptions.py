"""The processor's exceptions. Unicorn only reports them, and does not enter the firmware's handler.

The causes and the values of `mtval` are those of the chips' reference manuals, in their chapter on the processor. An
access fault needs an address without memory: the memory protection, the watchpoints and alignment are not emulated.
"""

from dataclasses import dataclass

from unicorn import UC_MEM_FETCH_UNMAPPED, UC_MEM_READ_UNMAPPED, UC_MEM_WRITE_UNMAPPED
from unicorn import riscv_const as cpu
from unicorn.unicorn_py3.unicorn import Uc

# Values of `mcause`.
INSTRUCTION_ACCESS_FAULT = 1
ILLEGAL_INSTRUCTION = 2
BREAKPOINT = 3
LOAD_ACCESS_FAULT = 5
STORE_ACCESS_FAULT = 7
USER_CALL = 8
MACHINE_CALL = 11

# The cause for each of Unicorn's kinds of access.
ACCESS_FAULTS = {
    UC_MEM_FETCH_UNMAPPED: INSTRUCTION_ACCESS_FAULT,
    UC_MEM_READ_UNMAPPED: LOAD_ACCESS_FAULT,
    UC_MEM_WRITE_UNMAPPED: STORE_ACCESS_FAULT,
}

# Bits of `mstatus`: interrupts are enabled, they were before the trap, and the mode before it was machine mode.
MIE = 1 << 3
MPIE = 1 << 7
MPP = 3 << 11
# The bits of `mtvec` that are no part of the address.
VECTOR_MODE = 3


@dataclass(frozen=True)
class Fault:
    """An exception: the values for `mcause`, `mepc` and `mtval`."""

    cause: int
    address: int
    value: int = 0

    def enter_handler(self, uc: Uc) -> None:
        """Does what the processor does for a trap in machine mode."""
        status = uc.reg_read(cpu.UC_RISCV_REG_MSTATUS)
        were_enabled = MPIE if status & MIE else 0
        uc.reg_write(cpu.UC_RISCV_REG_MSTATUS, status & ~(MIE | MPIE) | were_enabled | MPP)
        uc.reg_write(cpu.UC_RISCV_REG_MCAUSE, self.cause)
        uc.reg_write(cpu.UC_RISCV_REG_MEPC, self.address)
        uc.reg_write(cpu.UC_RISCV_REG_MTVAL, self.value)
        uc.reg_write(cpu.UC_RISCV_REG_PC, handler(uc))


def handler(uc: Uc) -> int:
    """Returns the address of the handler, which is the first vector. It is 0 until firmware has set it."""
    return int(uc.reg_read(cpu.UC_RISCV_REG_MTVEC)) & ~VECTOR_MODE


def at_instruction(cause: int, address: int, word: int) -> Fault:
    """Returns the exception for an instruction that Unicorn has refused. `word` is the four bytes at its `address`."""
    if cause == ILLEGAL_INSTRUCTION:
        is_compressed = word & 3 != 3
        return Fault(cause, address, word & 0xFFFF if is_compressed else word)
    # Unicorn reports this cause in every mode.
    return Fault(MACHINE_CALL if cause == USER_CALL else cause, address)
