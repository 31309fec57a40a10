"""The processor and its memory, from one reset to the next. It has no interrupts."""

import ctypes
import hashlib

from unicorn import UC_ARCH_RISCV, UC_HOOK_CODE, UC_HOOK_INTR, UC_MODE_RISCV32, UC_PROT_ALL, Uc, UcError
from unicorn.riscv_const import UC_RISCV_REG_A0, UC_RISCV_REG_PC, UC_RISCV_REG_RA, UC_RISCV_REG_SP, UC_RISCV_REG_X0

import peripherals

RTC_MEMORY = 0x5000_0000
FLASH_WINDOW_SIZE = 16 << 20
# No test gets here otherwise, because the emulation begins at the ROM's `main`.
RETURN_ADDRESS = 0x4000_0000
# A run takes seconds. This limit only ends one that hangs.
TIMEOUT_SECONDS = 120

ILLEGAL_INSTRUCTION = 2
SYSTEM_OPCODE = 0x73
CYCLE_COUNTERS = (0x7E2, 0x802)

# Functions of the ROM that only wait, or that control hardware which is not emulated.
SKIPPED = """
    ets_delay_us uart_tx_wait_idle uart_tx_flush ets_sha_enable ets_sha_disable ets_sha_starts ROM_Boot_Cache_Init
    Cache_Enable_ICache Cache_Disable_ICache Cache_Suspend_ICache Cache_Resume_ICache Cache_Invalidate_ICache_All
    Cache_Invalidate_Addr
""".split()


class Stuck(Exception):
    """The processor has crashed, or hangs."""


class Machine:
    """A chip just after a reset. `programs` are the ELF files of its ROM and of the firmware."""

    def __init__(self, chip, programs, flash, rtc_memory, reset_cause):
        self.chip = chip
        self.programs = programs
        self.stop_reason = None
        self.uc = Uc(UC_ARCH_RISCV, UC_MODE_RISCV32)
        self.peripherals = peripherals.Peripherals(chip, flash, reset_cause, self._map_page, lambda: self.stop("reset"))
        self._map_memory(rtc_memory)
        self.uc.hook_add(UC_HOOK_INTR, self._on_exception)
        rom = programs[0]
        for address, data in rom.contents:
            self.uc.mem_write(address, data)
        self._replace_rom_functions(rom.symbols)
        # The code before `main` only initializes the RAM, which the ELF file has done.
        self.uc.reg_write(UC_RISCV_REG_SP, rom.symbols["__stack"])
        self.uc.reg_write(UC_RISCV_REG_PC, rom.symbols["main"])
        self.stop_at(RETURN_ADDRESS, "returned")

    def run(self):
        """Runs until something calls `stop`, and returns the reason."""
        self.stop_reason = None
        try:
            self.uc.emu_start(self.uc.reg_read(UC_RISCV_REG_PC), 0, timeout=TIMEOUT_SECONDS * 1_000_000)
        except UcError as error:
            raise self._stuck(error) from None
        if self.stop_reason is None:
            raise self._stuck("the processor hangs")
        return self.stop_reason

    def stop(self, reason):
        """Ends `run`."""
        self.stop_reason = reason
        self.uc.emu_stop()

    def call(self, address, *arguments):
        """Runs a function of the firmware instead of the code that has stopped. Returns why it has ended."""
        for number, value in enumerate(arguments):
            self.uc.reg_write(UC_RISCV_REG_A0 + number, value)
        self.uc.reg_write(UC_RISCV_REG_RA, RETURN_ADDRESS)
        self.uc.reg_write(UC_RISCV_REG_PC, address)
        return self.run()

    def push(self, data):
        """Copies bytes to the stack, and returns their address."""
        address = self.uc.reg_read(UC_RISCV_REG_SP) - len(data) & ~15
        self.uc.reg_write(UC_RISCV_REG_SP, address)
        self.uc.mem_write(address, data)
        return address

    def read(self, address, length):
        """Returns bytes of the memory."""
        return bytes(self.uc.mem_read(address, length))

    def write(self, address, data):
        """Changes bytes of the memory."""
        self.uc.mem_write(address, data)

    def result(self):
        """Returns what the last function has returned."""
        return self.uc.reg_read(UC_RISCV_REG_A0)

    def watch(self, address, callback):
        """Calls `callback` with the first four arguments whenever the function at `address` begins."""

        def hook(*_):
            callback(*(self.uc.reg_read(UC_RISCV_REG_A0 + number) for number in range(4)))

        self.uc.hook_add(UC_HOOK_CODE, hook, begin=address, end=address)

    def stop_at(self, address, reason):
        """Ends `run` before the instruction at `address`."""
        self.watch(address, lambda *_: self.stop(reason))

    def replace(self, address, function):
        """Replaces the function at `address`. If `function` returns None, the caller gets 0."""

        def callback(*arguments):
            self.uc.reg_write(UC_RISCV_REG_A0, function(*arguments) or 0)
            self.uc.reg_write(UC_RISCV_REG_PC, self.uc.reg_read(UC_RISCV_REG_RA))

        self.watch(address, callback)

    def _map_memory(self, rtc_memory):
        # Unicorn does not keep the buffers alive.
        self.buffers = [ctypes.create_string_buffer(size) for size, _ in self.chip.memory]
        for buffer, (size, views) in zip(self.buffers, self.chip.memory):
            for address, offset in views.items():
                self.uc.mem_map_ptr(address, size - offset, UC_PROT_ALL, ctypes.addressof(buffer) + offset)
        self.uc.mem_map_ptr(RTC_MEMORY, len(rtc_memory), UC_PROT_ALL, ctypes.addressof(rtc_memory))
        for window in self.chip.flash_windows:
            self.uc.mem_map(window, FLASH_WINDOW_SIZE)
        self.uc.mmio_map(peripherals.BASE, peripherals.SIZE, self.peripherals.read, None, self.peripherals.write, None)

    def _map_page(self, offset, data):
        for window in self.chip.flash_windows:
            self.uc.mem_write(window + offset, data)

    def _replace_rom_functions(self, symbols):
        hashes, analog = {}, self.peripherals.analog
        replacements = {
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

    def _on_exception(self, uc, cause, _data):
        """Emulates an access to a control register that only Espressif's cores have. The PC is already behind it."""
        instruction = int.from_bytes(self.read(uc.reg_read(UC_RISCV_REG_PC) - 4, 4), "little")
        if cause != ILLEGAL_INSTRUCTION or instruction & 0x7F != SYSTEM_OPCODE or not instruction >> 12 & 7:
            raise self._stuck(f"exception {cause}")
        if destination := instruction >> 7 & 31:
            value = self.peripherals.advance(16_000) if instruction >> 20 in CYCLE_COUNTERS else 0
            uc.reg_write(UC_RISCV_REG_X0 + destination, value)

    def _stuck(self, what):
        def place(register):
            address = self.uc.reg_read(register)
            names = filter(None, (program.function_at(address) for program in self.programs))
            return f"{address:#x} ({next(names, 'no symbol')})"

        output = bytes(self.peripherals.serial[-600:])
        return Stuck(f"{what} at {place(UC_RISCV_REG_PC)}, called from {place(UC_RISCV_REG_RA)}, after {output}")
