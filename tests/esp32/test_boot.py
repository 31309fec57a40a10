"""Starts of an ESP32: its ROM, Espressif's boot loader and our firmware, executed in Unicorn.

`tests/tests/boards/esp32_boot.rs` prepares the files and runs this program.
"""

import argparse
import struct
import sys
import unittest
from pathlib import Path

from unicorn import riscv_const as cpu

import exceptions
import layout
from board import Board, Files
from chips import C6, CHIPS, WATCHDOG
from clock import Clock
from flash import SECTOR, Flash
from interrupts import Interrupts
from machine import RTC_MEMORY
from watchdog import Watchdog

# As in `agent-embedded/src/update/crashes.rs`.
CRASH_LOOP = 5

# What the command line names.
files = None


def started(flash=None):
    """Returns a board that was just powered on. Without `flash`, this is its first start after the cable."""
    board = Board(files, Flash(flash.content) if flash else files.flashed())
    board.start()
    return board


def on_trial():
    """Returns a board that tries release 1 in the second slot."""
    board = started()
    board.begin_trial(slot=1, release=1)
    board.restart()
    return board


def updated():
    """Returns a board that has confirmed release 1 in the second slot."""
    board = on_trial()
    board.confirm(slot=1)
    board.restart()
    return board


def damage(board, slot):
    """Flips a bit in the code of an image."""
    board.flash.content[files.address(f"ota_{slot}") + len(files.image) // 2] ^= 1


class Case(unittest.TestCase):
    """Assertions about boards."""

    def assert_runs(self, board, slot, release, reset=None):
        """The boot loader and the firmware agree on what runs."""
        self.assertEqual(board.booted[-1], slot)
        self.assertIn(f"{files.board} starts release {release} in slot {slot}, reset: {reset or ''}", board.log[-1])

    def assert_stays(self, board, slot, release):
        """The next start is that of this slot, and has nothing to repair."""
        board.start()
        self.assert_runs(board, slot, release, "power-on")
        self.assertEqual((board.booted, board.flash.changes), ([slot], []))

    def power_cuts(self, board):
        """Yields a description and a board that has started again, for each cut in the last changes of the flash."""
        cuts = 0
        for where, flash in board.flash.power_cuts():
            cuts += 1
            yield where, started(flash)
        self.assertGreater(cuts, 0)
        print(f"{files.board}: {cuts} power cuts in {self.id()}")


class FirstStart(Case):
    """A board that was flashed by cable."""

    def test_the_first_slot_starts(self):
        board = started()
        self.assertEqual(board.log, [f"{files.board} starts release 0 in slot 0, reset: power-on"])
        self.assertEqual(board.booted, [0])
        self.assert_stays(board, slot=0, release=0)

    def test_main_tries_to_join_the_network_of_its_settings(self):
        board = Board(files, files.flashed())
        radio = board.start_and_join()
        self.assertEqual((radio.is_started, radio.ssid, radio.country), (True, b"workshop", b"DE"))

    def test_the_watchdog_runs_before_the_radio_starts(self):
        first_reset = "reset core" if files.chip is C6 else "reset system"
        stages = [(action, round(seconds)) for action, seconds in started().machine.peripherals.watchdog()]
        self.assertEqual(stages[:3], [("interrupt", 30), (first_reset, 1), ("reset system", 15)])

    def test_the_radio_of_a_c6_is_reset_before_its_start_and_before_a_restart(self):
        for restart in (Board.restart, Board.panic):
            board = started()
            writes = board.machine.peripherals.modem_resets
            restart(board)
            self.assertEqual([value != 0 for value in writes], [True, False] * 2 if files.chip is C6 else [])

    def test_the_temperature_follows_the_range_of_the_sensor(self):
        board = started()
        # The ranges and the formula are those of ESP-IDF's driver.
        for dac, offset, raw in [(7, -1, 150), (15, 0, 150), (15, 0, 60), (11, 1, 90)]:
            self.assertAlmostEqual(board.temperature(dac, raw), 0.4386 * raw - 27.88 * offset - 20.52, delta=1.5)


class Exceptions(Case):
    """The processor enters the firmware's handler, which writes a crash report."""

    # Free memory for a test's instruction, and an address without memory.
    CODE = RTC_MEMORY + 0x1000
    NO_MEMORY = 0xF000_0000
    # Where the report is, and its words for the format and kind, `mcause`, `mtval` and `mepc` (`agent_core::crash`).
    REPORT = RTC_MEMORY + 28
    REPORT_WORDS = struct.Struct("<8xI16x2I12xI")
    RISC_V_KIND = 0x0401

    def test_each_one_is_reported_with_its_cause_value_and_address(self):
        for name, code, cause, value, address in [
            ("c.unimp", "0000", exceptions.ILLEGAL_INSTRUCTION, 0, self.CODE),
            ("unimp", "731000c0", exceptions.ILLEGAL_INSTRUCTION, 0xC000_1073, self.CODE),
            ("c.ebreak", "0290", exceptions.BREAKPOINT, 0, self.CODE),
            ("ecall", "73000000", exceptions.MACHINE_CALL, 0, self.CODE),
            ("lw a1, 4(a0)", "4c41", exceptions.LOAD_ACCESS_FAULT, self.NO_MEMORY + 4, self.CODE),
            ("sw a1, 8(a0)", "0cc5", exceptions.STORE_ACCESS_FAULT, self.NO_MEMORY + 8, self.CODE),
            ("jr zero", "67000000", exceptions.INSTRUCTION_ACCESS_FAULT, 0, 0),
        ]:
            with self.subTest(name):
                machine = started().machine
                # The `nop` shows that the address is that of the instruction, and not that of its block.
                machine.write(self.CODE - 2, bytes.fromhex(f"0100 {code} ffff"))
                machine.uc.reg_write(cpu.UC_RISCV_REG_MSTATUS, exceptions.MIE)
                self.assertEqual(machine.call(self.CODE - 2, self.NO_MEMORY), "exception")
                self.assertEqual(machine.uc.reg_read(cpu.UC_RISCV_REG_PC), files.firmware.symbols["_vector_table"])
                self.assertEqual(machine.uc.reg_read(cpu.UC_RISCV_REG_MSTATUS), exceptions.MPIE | exceptions.MPP)
                self.assertEqual(machine.run(), "reset")
                report = self.REPORT_WORDS.unpack(machine.read(self.REPORT, self.REPORT_WORDS.size))
                self.assertEqual(report, (self.RISC_V_KIND, cause, value, address))


class Stages(Case):
    """The emulator's watchdog, with the timeouts that the firmware has set."""

    def watchdog(self, first_action):
        """Returns a watchdog whose first stage has the action with this number."""
        machine = started().machine
        watchdog = Watchdog(machine, Clock(), Interrupts(machine))
        address = files.chip.watchdog_config
        machine.write(address, struct.pack("<I", machine.peripherals.get(address) & ~(7 << 28) | first_action << 28))
        self.assertAlmostEqual(watchdog.due - watchdog.clock.now(), 30, delta=0.5)
        self.assertIsNone(watchdog.poll(watchdog.due - 0.1))
        return watchdog

    def test_an_interrupt_comes_a_second_before_the_reset(self):
        watchdog = self.watchdog(first_action=1)
        self.assertIsNone(watchdog.poll(watchdog.due))
        self.assertEqual(watchdog.interrupts.sources, 1 << files.chip.watchdog_interrupt.source)
        self.assertAlmostEqual(watchdog.due - watchdog.clock.now(), 1, delta=0.1)
        self.assertIn(watchdog.poll(watchdog.due), WATCHDOG.values())

    def test_the_first_stage_may_reset_as_in_firmware_of_0_4(self):
        watchdog = self.watchdog(first_action=4)
        self.assertEqual(watchdog.poll(watchdog.due), WATCHDOG["reset system"])


class Trial(Case):
    """A new release starts once."""

    def test_it_starts_in_the_second_slot(self):
        self.assert_runs(on_trial(), slot=1, release=1, reset="software")

    def test_every_reset_rolls_it_back(self):
        for reset, cause in [(Board.start, "power-on"), (Board.panic, "software"), (Board.hang, "watchdog")]:
            with self.subTest(cause):
                board = on_trial()
                reset(board)
                self.assert_runs(board, slot=0, release=0, reset=cause)
                self.assert_stays(board, slot=0, release=0)

    def test_it_stays_after_its_confirmation(self):
        board = updated()
        self.assert_runs(board, slot=1, release=1)
        self.assert_stays(board, slot=1, release=1)

    def test_the_next_one_is_in_the_first_slot(self):
        board = updated()
        board.begin_trial(slot=0, release=2)
        board.restart()
        self.assert_runs(board, slot=0, release=2)
        self.assert_runs(started(board.flash), slot=1, release=1)
        board.confirm(slot=0)
        self.assert_stays(board, slot=0, release=2)

    def test_a_damaged_image_does_not_start(self):
        for board, old, new in [(started(), 0, 1), (updated(), 1, 0)]:
            with self.subTest(slot=new):
                board.begin_trial(slot=new, release=2)
                damage(board, new)
                board.restart()
                self.assertIn(b"Checksum failed", board.output)
                self.assert_runs(board, slot=old, release=old)
                self.assert_stays(board, slot=old, release=old)


class CrashLoop(Case):
    """A confirmed release crashes again and again."""

    def test_the_fifth_crash_rolls_it_back(self):
        for crash in (Board.panic, Board.hang):
            with self.subTest(crash.__name__):
                board = updated()
                for _ in range(CRASH_LOOP - 1):
                    crash(board)
                    self.assertEqual((board.booted, board.flash.changes), ([1], []))
                crash(board)
                self.assertIn("crash loop: rolling back to the previous release", board.log)
                self.assertEqual((board.booted, board.record.spare), ([1, 0], layout.CRASH_LOOP))
                self.assert_stays(board, slot=0, release=0)

    def test_a_planned_restart_ends_the_count(self):
        board = updated()
        for reset in [Board.panic] * (CRASH_LOOP - 1) + [Board.restart, Board.panic]:
            reset(board)
            self.assertEqual(board.booted, [1])

    def test_a_damaged_previous_release_is_not_confirmed(self):
        board = updated()
        damage(board, slot=0)
        for _ in range(CRASH_LOOP):
            board.panic()
        self.assertIn("crash loop, and the other slot has no whole release to roll back to", board.log)
        self.assertEqual((board.booted, board.flash.changes), ([1], []))


class PowerCut(Case):
    """The power fails during and after each erase and write of the boot loader and the firmware."""

    def test_at_the_first_start(self):
        for where, board in self.power_cuts(started()):
            with self.subTest(where):
                self.assert_runs(board, slot=0, release=0)
                self.assert_stays(board, slot=0, release=0)

    def test_before_a_trial(self):
        for before, old, new in [(started(), 0, 1), (updated(), 1, 0)]:
            before.begin_trial(slot=new, release=2)
            slots = set()
            for where, board in self.power_cuts(before):
                with self.subTest(where, slot=new):
                    slots.add(board.booted[-1])
                    self.assert_stays(board, slot=old, release=old)
            self.assertEqual(slots, {old, new})

    def test_at_the_start_of_a_trial(self):
        for where, board in self.power_cuts(on_trial()):
            with self.subTest(where):
                self.assert_stays(board, slot=0, release=0)

    def test_between_record_and_otadata(self):
        board = on_trial()
        board.confirm_record(slot=1)
        board.start()
        # The old release starts, finishes the confirmation, and restarts.
        self.assertEqual(board.booted, [0, 1])
        self.assert_stays(board, slot=1, release=1)

    def test_at_a_confirmation(self):
        before = on_trial()
        before.confirm(slot=1)
        for where, board in self.power_cuts(before):
            with self.subTest(where):
                self.assert_runs(board, slot=1, release=1)
                self.assert_stays(board, slot=1, release=1)

    def test_at_the_rollback_of_a_crash_loop(self):
        before = updated()
        for _ in range(CRASH_LOOP):
            before.panic()
        written = {change.address // SECTOR * SECTOR for change in before.flash.changes}
        self.assertEqual(len(written), 2, "a record and an entry of otadata")
        slots = []
        for where, board in self.power_cuts(before):
            with self.subTest(where):
                slots.append(board.record.slot)
                self.assert_runs(board, slot=slots[-1], release=slots[-1])
                self.assert_stays(board, slot=slots[-1], release=slots[-1])
        # Up to some cut, the release stays. From then on, it is rolled back.
        self.assertEqual((slots[0], slots[-1], slots), (1, 0, sorted(slots, reverse=True)))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, epilog="Further arguments are for unittest.")
    parser.add_argument("board", choices=CHIPS)
    parser.add_argument("espflash", type=Path, help="the folder of the crate espflash")
    parser.add_argument("firmware", type=Path, help="the ELF file of `cargo xtask firmware build`")
    parser.add_argument("release", type=Path, help="what `lictor device sign` has made of it")
    parser.add_argument("settings", type=Path, help="what `lictor device provision` has made of board.json")
    arguments, rest = parser.parse_known_args()
    files = Files(**vars(arguments))
    unittest.main(argv=sys.argv[:1] + rest, verbosity=2)
