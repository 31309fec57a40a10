"""A chip that runs in real time, with interrupts, timers, pins and a network."""

import ctypes
import math
import os
from dataclasses import dataclass

from unicorn import UC_HOOK_CODE
from unicorn.riscv_const import UC_RISCV_REG_PC

import radio
from access_point import AccessPoint
from chips import POWER_ON, SOFTWARE, Chip
from clock import Clock
from console import Console, say
from elf import Elf
from image import CODE
from interrupts import Interrupts
from machine import Machine
from pins import ALL_HIGH, Pins
from programs import Program, Programs
from rom_flash import RomFlash
from timers import Alarm, SystemTimer
from watchdog import Watchdog

# The longest time for which busy firmware gets no frame and no alarm, if it reads the time.
SLICE_SECONDS = 0.01


@dataclass
class Board:
    """What is around the chip, and outlasts its resets."""

    chip: Chip
    rom: Elf
    flash: RomFlash
    programs: Programs
    console: Console
    access_point: AccessPoint
    clock: Clock
    # The last byte of the MAC address.
    number: int
    levels: int = ALL_HIGH
    celsius: int = 35


class LiveChip:
    """The chip from one reset to the next. Unless the power was off, it has the memory of the one `before`."""

    def __init__(self, board: Board, cause: int = POWER_ON, before: "LiveChip | None" = None) -> None:
        self.board = board
        chip = board.chip
        self.rtc_memory: ctypes.Array[ctypes.c_char] = (
            before.rtc_memory if before else ctypes.create_string_buffer(os.urandom(chip.rtc_size), chip.rtc_size)
        )
        self.machine: Machine = Machine(chip, [board.rom], board.flash.flash, self.rtc_memory, cause)
        ram = before.machine.read(chip.ram.start, len(chip.ram)) if before else os.urandom(len(chip.ram))
        self.machine.write(chip.ram.start, ram)
        self.machine.peripherals.registers[chip.mac_address] = chip.initial[chip.mac_address] & ~0xFF | board.number
        self.machine.peripherals.noise.seed()
        board.flash.install(self.machine, board.rom.symbols)
        self.interrupts = Interrupts(self.machine)
        self.system_timer = SystemTimer(self.machine, board.clock)
        self.alarm = Alarm(self.machine, board.clock, self.interrupts)
        self.watchdog = Watchdog(self.machine, board.clock, self.interrupts)
        self.pins = Pins(self.machine, self.interrupts, board.levels)
        self.program: Program | None = None
        self.radio: radio.Radio | None = None
        self.entry_hook = self.machine.uc.hook_add(
            UC_HOOK_CODE, lambda *_: self.machine.stop("entry"), begin=CODE.start, end=CODE.stop - 1
        )

    def run_until_input(self, commands: int) -> int | None:
        """Runs until the file `commands` can be read, or until a reset. Returns the cause of that."""
        clock = self.board.clock
        while True:
            self.system_timer.pause_at = clock.now() + SLICE_SECONDS
            reason = self._make_radio_calls() or self.machine.resume()
            self.board.console.show(self.machine.peripherals.serial, self.program)
            self.board.flash.flash.changes.clear()
            if reason == "reset":
                return SOFTWARE
            if cause := self.watchdog.poll(clock.now()):
                say(f"emulator: the watchdog fires at {self.machine.place(self.machine.uc.reg_read(UC_RISCV_REG_PC))}")
                return cause
            if reason == "exception" and (fault := self.machine.fault):
                say(f"emulator: exception {fault.cause} at {self.machine.place(fault.address)}, mtval={fault.value:#x}")
            if reason == "entry":
                self._prepare_firmware()
            if reason == "interrupt":
                continue
            readable = clock.wait([commands, *self._cables()], self._seconds_to_sleep(reason))
            now = clock.now()
            self.alarm.poll(now)
            if self.radio:
                self.radio.poll(now)
            if commands in readable:
                return None

    def stop_if_watchdog_is_due(self) -> None:
        """Another thread must call this regularly, for firmware that hangs without ever reading the time."""
        if self.board.clock.now() >= self.watchdog.due:
            self.machine.stop("watchdog")

    def _prepare_firmware(self) -> None:
        """The boot loader has jumped into the flash. Hooks leave the code as it is, so its checksum stays right."""
        machine = self.machine
        machine.uc.hook_del(self.entry_hook)
        self.program = self.board.programs.running_on(machine)
        elf = self.program.elf
        machine.programs.append(elf)
        self.interrupts.deliver_to(elf.symbols["_vector_table"])
        for address in self.program.endless_loops:
            machine.stop_at(address, "loop")
        if "phy_get_tsens_value" in elf.symbols:
            machine.replace(elf.symbols["phy_get_tsens_value"], lambda *_: self.board.celsius)
        if "esp_wifi_init_internal" in elf.symbols:
            self.radio = radio.Radio(machine, elf, self.board.access_point, self.board.clock)

    def _make_radio_calls(self) -> str | None:
        """Does the work of the library's thread. Returns why the chip resets, if it does."""
        while self.radio and self.radio.calls and self.interrupts.may_preempt():
            call = self.radio.calls.popleft()
            if call.data:
                self.machine.write(radio.EVENT_DATA, call.data)
            reason = self.interrupts.preempt(radio.STACK, call.function, *call.arguments)
            if reason != "returned":
                return reason
        return None

    def _cables(self) -> list[int]:
        cable = self.board.access_point.cable
        return [cable.fileno()] if cable and self.radio and self.radio.free_buffers else []

    def _seconds_to_sleep(self, reason: str | None) -> float:
        """The host sleeps while the processor waits for an interrupt, or is in an endless loop."""
        is_waiting = reason is None and not self.interrupts.line
        is_looping = reason == "loop" and not (self.interrupts.line and self.interrupts.are_enabled())
        has_calls = self.radio and self.radio.calls and self.interrupts.may_preempt()
        if has_calls or not (is_waiting or is_looping):
            return 0
        due = min(self.alarm.due, self.watchdog.due, self.radio.due if self.radio else math.inf)
        return min(max(due - self.board.clock.now(), 0), 1)
