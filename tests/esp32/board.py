"""A board for `test_boot.py` that is flashed, started, updated and crashed.

There is no network, so no order reaches the firmware. `begin_trial` and `confirm` stand in for that part of the
updater: they write the image and the record, and call the firmware's own function to write `otadata`. That call relies
on how the compiler passes its three arguments. If this changes, the tests of trials fail.
"""

import ctypes
import dataclasses
import re
import struct

import layout
from access_point import AccessPoint
from chips import CHIPS, POWER_ON, SOFTWARE, WATCHDOG
from clock import Clock
from defmt import Decoder
from elf import Elf
from flash import SIZE as FLASH_SIZE
from layout import Record
from machine import Machine
from radio import Radio

# States of an entry in `otadata`.
NEW, VALID = 0, 2
# Bytes before the image in a file of `lictor device sign`.
MANIFEST_SIZE = 200
# An `esp_storage::FlashStorage`: the capacity, and that the flash is still to be unlocked.
FLASH_DRIVER = struct.pack("<I?3x", FLASH_SIZE, False)
# The block and the number of the analog register with the range of the temperature sensor.
TEMPERATURE_RANGE = (0x69, 6)
# A start that needs more resets than this is a loop.
MAX_RESETS = 3


class Files:
    """What is written to a board, and the ROM of its chip."""

    def __init__(self, board, espflash, firmware, release, settings):
        self.board = board
        self.chip = CHIPS[board]
        self.rom = Elf(espflash / "resources/roms" / self.chip.rom_file)
        self.boot_loader = (espflash / f"resources/bootloaders/{self.chip.name}-bootloader.bin").read_bytes()
        self.firmware = Elf(firmware)
        self.decoder = Decoder(self.firmware)
        self.partitions = layout.read_partitions(firmware.with_suffix(".partitions.csv"))
        self.image = release.read_bytes()[MANIFEST_SIZE:]
        self.settings = settings.read_bytes()

    def address(self, partition):
        """Returns where a partition begins."""
        return self.partitions[partition][2]

    def flashed(self):
        """Returns the flash after `lictor device flash`."""
        return layout.flashed(self.boot_loader, self.partitions, self.image, self.settings)


class Board:
    """A board that is off. `flash.changes` has what the last method has changed."""

    def __init__(self, files, flash):
        self.files = files
        self.flash = flash
        self.machine = None
        self.rtc_memory = None
        # Since the last call of `start`: the output of the serial port, and the slots that the boot loader has started.
        self.output = b""
        self.booted = []

    @property
    def log(self):
        """The firmware's log lines since the last call of `start`."""
        return self.files.decoder.lines(self.output)

    @property
    def record(self):
        """The record that counts."""
        return Record.newest(self.flash, self.files.address("update"))[0]

    def start(self, cause=POWER_ON):
        """Resets the chip, and runs until the firmware starts the radio. That is after `Ota::start`."""
        self.flash.changes.clear()
        self.output = b""
        for _ in range(MAX_RESETS):
            self._reset(cause)
            self.machine.stop_at(self.files.firmware.symbols["esp_wifi_init_internal"], "radio")
            reason = self.machine.run()
            self.output += self.machine.peripherals.serial
            if reason == "radio":
                slots = [self.files.address("ota_0"), self.files.address("ota_1")]
                offsets = re.findall(rb"Loaded app from partition at offset (0x[0-9a-f]+)", self.output)
                self.booted = [slots.index(int(offset, 16)) for offset in offsets]
                return
            assert reason == "reset", (reason, self.machine.fault)
            cause = SOFTWARE
        raise AssertionError(f"the board restarts for ever: {self.log}, {self.output[-600:]}")

    def start_and_join(self):
        """Powers the chip on, and runs until the firmware tries to join a network. Returns the radio."""
        self._reset(POWER_ON)
        self.machine.stop_at(self.files.firmware.symbols["esp_wifi_connect_internal"], "join")
        radio = Radio(self.machine, self.files.firmware, AccessPoint(), Clock())
        reason = self.machine.run()
        assert reason == "join", (reason, self.files.decoder.lines(self.machine.peripherals.serial))
        return radio

    def temperature(self, dac, raw):
        """Returns the degrees Celsius that the radio's library makes of a `raw` value in the range `dac`."""
        machine, symbols = self.machine, self.files.firmware.symbols
        machine.peripherals.analog[TEMPERATURE_RANGE] = dac
        machine.peripherals.registers[self.files.chip.temperature] = raw
        # The library has not started, so it lacks its table of the ROM's functions.
        machine.call(self.files.rom.symbols["phy_get_romfuncs"])
        machine.write(symbols["g_phyFuns"], struct.pack("<I", machine.result()))
        machine.call(symbols["phy_get_tsens_value"])
        return ctypes.c_int16(machine.result()).value

    def begin_trial(self, slot, release):
        """Loads a release into `slot`, and makes the next start its trial."""
        self.flash.load(self.files.address(f"ota_{slot}"), self.files.image)
        releases = list(self.record.releases)
        releases[slot] = release
        self._write_record(releases=tuple(releases), spare=layout.TRIED, checksum=0)
        self._select(slot, NEW)

    def confirm(self, slot):
        """Confirms the release in `slot`."""
        self.confirm_record(slot)
        self._select(slot, VALID)

    def confirm_record(self, slot):
        """The first half of `confirm`."""
        previous = layout.slot_checksum(self.flash, self.files.address(f"ota_{1 - slot}"))
        self._write_record(slot=slot, spare=layout.PREVIOUS, checksum=previous)

    def restart(self):
        """Lets the firmware restart on purpose."""
        self._reset_by(self.files.firmware.rust_function("ota::restart"))

    def panic(self):
        """Lets the firmware panic. Its handler restarts the board."""
        name = b"test.rs\0"
        location = self.machine.push(struct.pack("<4I", self.machine.push(name), len(name) - 1, 1, 1))
        self._reset_by(self.files.firmware.rust_function("option::unwrap_failed"), location)

    def hang(self):
        """Resets the chip in the way that the firmware has set for its watchdog."""
        stages = self.machine.peripherals.watchdog()
        self.start(next(WATCHDOG[action] for action, _ in stages if action in WATCHDOG))

    def _reset(self, cause):
        files = self.files
        if cause == POWER_ON:
            self.rtc_memory = ctypes.create_string_buffer(b"\xa5" * files.chip.rtc_size, files.chip.rtc_size)
        self.machine = Machine(files.chip, [files.rom, files.firmware], self.flash, self.rtc_memory, cause)

    def _reset_by(self, function, *arguments):
        reason = self.machine.call(function, *arguments)
        assert reason == "reset", reason
        self.start(SOFTWARE)

    def _write_record(self, **changes):
        record, page = Record.newest(self.flash, self.files.address("update"))
        self.flash.load(page, dataclasses.replace(record, count=record.count + 1, **changes).encode())

    def _select(self, slot, state):
        self.flash.changes.clear()
        select = self.files.firmware.rust_function("otadata::select")
        reason = self.machine.call(select, self.machine.push(FLASH_DRIVER), slot, state)
        assert reason == "returned", reason
