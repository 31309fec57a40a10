"""The processor and its memory, from one reset to the next. `interrupts.py` adds its interrupts."""

import ctypes
import hashlib
from collections.abc import Callable

from unicorn import (
    UC_ARCH_RISCV,
    UC_ERR_INSN_INVALID,
    UC_HOOK_CODE,
    UC_HOOK_INTR,
    UC_HOOK_MEM_UNMAPPED,
    UC_HOOK_TLB_FILL,
    UC_MEM_FETCH,
    UC_MODE_RISCV32,
    UC_PROT_ALL,
    UC_PROT_EXEC,
    UC_PROT_READ,
    UC_PROT_WRITE,
    UC_TLB_VIRTUAL,
)
from unicorn.riscv_const import UC_RISCV_REG_A0, UC_RISCV_REG_PC, UC_RISCV_REG_RA, UC_RISCV_REG_SP, UC_RISCV_REG_X0
from unicorn.unicorn_py3.unicorn import Uc, UcError, uc_tlb_entry

import exceptions
import peripherals
from chips import Chip
from elf import Elf
from exceptions import ACCESS_FAULTS, BREAKPOINT, ILLEGAL_INSTRUCTION, Fault
from flash import Flash

RTC_MEMORY = 0x5000_0000
FLASH_WINDOW_SIZE = 16 << 20
# At most so many bytes follow `Chip.ram`.
ROM_VARIABLES = 0x2000
# No test gets here otherwise, because the emulation begins at the ROM's `main`.
RETURN_ADDRESS = 0x4000_0000
# Unicorn needs an address at which to stop. No instruction has an odd one.
NOWHERE = 1
# A run takes seconds. This limit only ends one that hangs.
TIMEOUT_SECONDS = 120

SYSTEM_OPCODE = 0x73
# The long form of `unimp` is a write to a read-only control register.
UNIMP = 0xC000_1073
CYCLE_COUNTERS = (0x7E2, 0x802)

# Functions of the ROM that only wait, or that control hardware which is not emulated.
SKIPPED = [
    "ets_delay_us",
    "uart_tx_wait_idle",
    "uart_tx_flush",
    "ets_sha_enable",
    "ets_sha_disable",
    "ets_sha_starts",
    "ROM_Boot_Cache_Init",
    "Cache_Enable_ICache",
    "Cache_Disable_ICache",
    "Cache_Suspend_ICache",
    "Cache_Resume_ICache",
    "Cache_Invalidate_ICache_All",
    "Cache_Invalidate_Addr",
]

# It gets the first four arguments of a function of the chip.
Handler = Callable[[int, int, int, int], int | None]


class Stuck(Exception):
    """The processor hangs, or has no handler for an exception."""


class Machine:
    """A chip just after a reset. `programs` are the ELF files of its ROM and of the firmware."""

    def __init__(
        self, chip: Chip, programs: list[Elf], flash: Flash, rtc_memory: ctypes.Array[ctypes.c_char], reset_cause: int
    ) -> None:
        self.chip = chip
        self.programs = programs
        self.stop_reason: str | None = None
        # The exception that has ended the last run.
        self.fault: Fault | None = None
        self.uc = Uc(UC_ARCH_RISCV, UC_MODE_RISCV32)
        self.peripherals = peripherals.Peripherals(chip, flash, reset_cause, self._map_page, lambda: self.stop("reset"))
        self._map_memory(rtc_memory)
        self._speed_up_stores()
        self.uc.hook_add(UC_HOOK_INTR, self._on_exception)
        self.uc.hook_add(UC_HOOK_MEM_UNMAPPED, self._on_access_fault)
        rom = programs[0]
        for address, data in rom.contents:
            self.uc.mem_write(address, data)
        self._replace_rom_functions(rom.symbols)
        # The code before `main` only initializes the RAM, which the ELF file has done.
        self.uc.reg_write(UC_RISCV_REG_SP, rom.symbols["__stack"])
        self.uc.reg_write(UC_RISCV_REG_PC, rom.symbols["main"])
        self.stop_at(RETURN_ADDRESS, "returned")

    def run(self) -> str:
        """Runs until something calls `stop`, and returns the reason. An exception has the reason "exception"."""
        reason = self.resume(TIMEOUT_SECONDS)
        if reason is None:
            raise self._stuck("the processor hangs")
        return reason

    def resume(self, timeout_seconds: int = 0) -> str | None:
        """Like `run`, but returns None if the processor waits for an interrupt, or after a timeout other than 0."""
        self.stop_reason = None
        self.fault = None
        try:
            self.uc.emu_start(self.uc.reg_read(UC_RISCV_REG_PC), NOWHERE, timeout=timeout_seconds * 1_000_000)
        except UcError as error:
            # Unicorn reports `ebreak` with this error.
            if error.errno == UC_ERR_INSN_INVALID:
                self.fault = Fault(BREAKPOINT, self.uc.reg_read(UC_RISCV_REG_PC))
            if not self.fault:
                raise self._stuck(str(error)) from None
        if self.fault:
            self._enter_handler(self.fault)
        return self.stop_reason

    def stop(self, reason: str) -> None:
        """Ends `run`. If a load or a store has caused this, the next run repeats that instruction."""
        self.stop_reason = reason
        self.uc.emu_stop()

    def call(self, address: int, *arguments: int) -> str:
        """Runs a function of the firmware instead of the code that has stopped. Returns why it has ended."""
        self.uc.reg_write(UC_RISCV_REG_RA, RETURN_ADDRESS)
        self.jump(address, *arguments)
        return self.run()

    def jump(self, address: int, *arguments: int) -> None:
        """Continues with a function, which returns to the caller of the current one."""
        for number, value in enumerate(arguments):
            self.uc.reg_write(UC_RISCV_REG_A0 + number, value)
        self.uc.reg_write(UC_RISCV_REG_PC, address)

    def leave(self, result: int) -> None:
        """Returns from a function that has just begun."""
        self.jump(self.uc.reg_read(UC_RISCV_REG_RA), result & 0xFFFF_FFFF)

    def push(self, data: bytes) -> int:
        """Copies bytes to the stack, and returns their address."""
        address: int = self.uc.reg_read(UC_RISCV_REG_SP) - len(data) & ~15
        self.uc.reg_write(UC_RISCV_REG_SP, address)
        self.uc.mem_write(address, data)
        return address

    def read(self, address: int, length: int) -> bytes:
        """Returns bytes of the memory."""
        return bytes(self.uc.mem_read(address, length))

    def write(self, address: int, data: bytes) -> None:
        """Changes bytes of the memory."""
        self.uc.mem_write(address, data)

    def result(self) -> int:
        """Returns what the last function has returned."""
        return int(self.uc.reg_read(UC_RISCV_REG_A0))

    def watch(self, address: int, callback: Handler) -> None:
        """Calls `callback` with the first four arguments whenever the function at `address` begins."""

        def hook(*_: object) -> None:
            callback(*(self.uc.reg_read(UC_RISCV_REG_A0 + number) for number in range(4)))

        self.uc.hook_add(UC_HOOK_CODE, hook, begin=address, end=address)

    def stop_at(self, address: int, reason: str) -> None:
        """Ends `run` before the instruction at `address`."""
        self.watch(address, lambda *_: self.stop(reason))

    def replace(self, address: int, function: Handler) -> None:
        """Replaces the function at `address`. If `function` returns None, the caller gets 0."""
        self.watch(address, lambda *arguments: self.leave(function(*arguments) or 0))

    def place(self, address: int) -> str:
        """Returns an address with the name of its function."""
        names = filter(None, (program.function_at(address) for program in self.programs))
        return f"{address:#x} ({next(names, 'no symbol')})"

    def _map_memory(self, rtc_memory: ctypes.Array[ctypes.c_char]) -> None:
        # Unicorn does not keep the buffers alive.
        self.buffers = [ctypes.create_string_buffer(size) for size, _ in self.chip.memory]
        for buffer, (size, views) in zip(self.buffers, self.chip.memory):
            for address, offset in views.items():
                self.uc.mem_map_ptr(address, size - offset, UC_PROT_ALL, ctypes.addressof(buffer) + offset)
        self.buffers.append(rtc_memory)
        self.uc.mem_map_ptr(RTC_MEMORY, len(rtc_memory), UC_PROT_ALL, ctypes.addressof(rtc_memory))
        for window in self.chip.flash_windows:
            self.uc.mem_map(window, FLASH_WINDOW_SIZE)
        for block in filter(None, [peripherals.REGISTERS, self.chip.core_registers]):
            base = block.start
            self.uc.mmio_map(base, len(block), self.peripherals.read, base, self.peripherals.write, base)

    def _speed_up_stores(self) -> None:
        """At each store to an executable page, Unicorn looks for code to discard. So none is also writable."""

        def fill(_uc: object, address: int, access: int, entry: uc_tlb_entry, _data: object) -> bool:
            entry.paddr = address
            entry.perms = UC_PROT_READ | (UC_PROT_EXEC if access == UC_MEM_FETCH else UC_PROT_WRITE)
            return True

        ram = self.chip.ram
        # This also turns off Unicorn's memory protection, whose faults do not tell their address.
        self.uc.ctl_set_tlb_mode(UC_TLB_VIRTUAL)
        self.uc.hook_add(UC_HOOK_TLB_FILL, fill, begin=ram.start, end=ram.stop + ROM_VARIABLES)

    def _map_page(self, offset: int, data: bytes) -> None:
        for window in self.chip.flash_windows:
            self.uc.mem_write(window + offset, data)

    def _replace_rom_functions(self, symbols: dict[str, int]) -> None:
        hashes: dict[int, hashlib._Hash] = {}
        analog = self.peripherals.analog
        replacements: dict[str, Handler] = {
            **dict.fromkeys(SKIPPED, lambda *_: None),
            "uart_tx_one_char": lambda byte, *_: self.peripherals.print(byte),
            # The accelerator for SHA-256.
            "ets_sha_init": lambda context, *_: hashes.update({context: hashlib.sha256()}),
            "ets_sha_update": lambda context, data, length, _: hashes[context].update(self.read(data, length)),
            "ets_sha_finish": lambda context, out, *_: self.write(out, hashes[context].digest()),
            # The registers of the analog parts.
            "rom_chip_i2c_readReg": lambda block, _host, register, _: analog.get((block, register)),
            "rom_chip_i2c_writeReg": lambda block, _host, register, value: analog.update({(block, register): value}),
        }
        for name in replacements.keys() & symbols.keys():
            self.replace(symbols[name], replacements[name])

    def _enter_handler(self, fault: Fault) -> None:
        if exceptions.handler(self.uc) in (0, fault.address):
            raise self._stuck(f"exception {fault.cause} has no handler")
        fault.enter_handler(self.uc)
        self.stop_reason = "exception"

    def _on_access_fault(self, uc: Uc, access: int, address: int, *_: object) -> bool:
        self.fault = Fault(ACCESS_FAULTS[access], uc.reg_read(UC_RISCV_REG_PC), address)
        return False

    def _on_exception(self, uc: Uc, cause: int, _data: object) -> None:
        """Unicorn has added 4 to the PC, also for a compressed instruction."""
        address = uc.reg_read(UC_RISCV_REG_PC) - 4
        instruction = int.from_bytes(self.read(address, 4), "little")
        has_control_register = instruction & 0x7F == SYSTEM_OPCODE and instruction >> 12 & 7
        if cause == ILLEGAL_INSTRUCTION and has_control_register and instruction != UNIMP:
            self._access_control_register(instruction)
        else:
            self.fault = exceptions.at_instruction(cause, address, instruction)
            uc.emu_stop()

    def _access_control_register(self, instruction: int) -> None:
        """Emulates the control registers that only Espressif's cores have."""
        if destination := instruction >> 7 & 31:
            value = self.peripherals.advance(16_000) if instruction >> 20 in CYCLE_COUNTERS else 0
            self.uc.reg_write(UC_RISCV_REG_X0 + destination, value)

    def _stuck(self, what: str) -> Stuck:
        place = self.place(self.uc.reg_read(UC_RISCV_REG_PC))
        caller = self.place(self.uc.reg_read(UC_RISCV_REG_RA))
        output = bytes(self.peripherals.serial[-600:])
        return Stuck(f"{what} at {place}, called from {caller}, after {output!r}")
