"""Runs firmware for the ESP32-C3 or C6 as a board on a network. `tests/testbed/src/esp32.rs` starts this program.

Standard output has the log. The emulator ends with its standard input, whose lines are:

    name TEXT, password TEXT   set those of the access point
    unplug, plug               switch the access point off and on
    uplink 0|1                 sets whether it passes frames on
    second NAME<tab>PASSWORD   sets a second access point; without a name, it is off
    pin NUMBER 0|1             connects a pin with ground or the supply
    celsius DEGREES            sets the temperature of the chip
    power-cycle                cuts the power, and restores it
    cut-after BYTES            does that in the middle of a write, when so many more bytes are in the flash
"""

import argparse
import gc
import os
import signal
import socket
import sys
import threading
import time
from pathlib import Path

import image
import layout
from access_point import AccessPoint
from chips import CHIPS
from clock import Clock
from console import Console, say
from elf import Elf
from live import Board, LiveChip
from machine import Stuck
from programs import Programs, UnknownProgram
from rom_flash import PowerCut, RomFlash

STANDARD_INPUT = 0


class Emulator:
    """A board, and the commands for it."""

    def __init__(self, board: Board) -> None:
        self.board = board
        self.chip = LiveChip(board)
        self.input = b""

    def run(self) -> None:
        """Runs until the end of the input."""
        threading.Thread(target=self._guard, daemon=True).start()
        while True:
            try:
                cause = self.chip.run_until_input(STANDARD_INPUT)
                if cause:
                    self._replace_chip(LiveChip(self.board, cause, self.chip))
                elif not self._read_commands():
                    return
            except PowerCut as cut:
                say(f"emulator: {cut}")
                self._replace_chip(LiveChip(self.board))

    def _guard(self) -> None:
        while True:
            time.sleep(1)
            self.chip.stop_if_watchdog_is_due()

    def _replace_chip(self, chip: LiveChip) -> None:
        self.chip = chip
        # The hooks of the old one refer to it, and Python does not know how much memory it has.
        gc.collect()

    def _read_commands(self) -> bool:
        data = os.read(STANDARD_INPUT, 4096)
        *lines, self.input = (self.input + data).split(b"\n")
        for line in lines:
            self._obey(line)
        return bool(data)

    def _obey(self, line: bytes) -> None:
        board = self.board
        match line.split(b" ", 1):
            case [b"name", name]:
                board.access_point.name = name
            case [b"password", password]:
                board.access_point.password = password
            case [b"plug" | b"unplug" as word]:
                board.access_point.is_on = word == b"plug"
            case [b"uplink", state]:
                board.access_point.has_uplink = state == b"1"
            case [b"second", network]:
                name, password = network.split(b"\t")
                board.access_point.second = (name, password)
            case [b"pin", arguments]:
                pin, level = map(int, arguments.split())
                board.levels = board.levels & ~(1 << pin) | level << pin
                self.chip.pins.set_levels(board.levels)
            case [b"celsius", degrees]:
                board.celsius = int(degrees)
            case [b"power-cycle"]:
                say("emulator: the power is cut")
                self._replace_chip(LiveChip(board))
            case [b"cut-after", count]:
                board.flash.bytes_until_cut = int(count)
            case _:
                raise ValueError(f"unknown command {line!r}")


def parse_arguments() -> argparse.Namespace:
    """Returns the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("board", choices=CHIPS)
    parser.add_argument("espflash", type=Path, help="the folder of the crate espflash")
    parser.add_argument("decoder", type=Path, help="the program lictor-defmt")
    parser.add_argument("partitions", type=Path, help="the partition table, as CSV")
    parser.add_argument("settings", type=Path, help="an image of `lictor device provision`")
    parser.add_argument("cable", type=int, help="an open UDP socket that carries Ethernet frames")
    parser.add_argument("number", type=int, help="the last byte of the MAC address")
    parser.add_argument("firmware", type=Path, nargs="+", help="the ELF file to flash, and those of later updates")
    return parser.parse_args()


def main() -> None:
    """Flashes a board, and runs it."""
    # Python's own handler would wait for the processor to stop.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    arguments = parse_arguments()
    chip = CHIPS[arguments.board]
    resources = arguments.espflash / "resources"
    programs = Programs(arguments.firmware)
    flash = layout.flashed(
        (resources / f"bootloaders/{chip.name}-bootloader.bin").read_bytes(),
        layout.read_partitions(arguments.partitions),
        image.build(chip, programs.known[0].elf),
        arguments.settings.read_bytes(),
    )
    cable = socket.socket(fileno=arguments.cable)
    cable.setblocking(False)
    board = Board(
        chip=chip,
        rom=Elf(resources / "roms" / chip.rom_file),
        flash=RomFlash(flash),
        programs=programs,
        console=Console(arguments.decoder),
        access_point=AccessPoint(cable=cable),
        clock=Clock(),
        number=arguments.number,
    )
    try:
        Emulator(board).run()
    except (Stuck, UnknownProgram) as error:
        sys.exit(f"emulator: stopped, because {error}")


if __name__ == "__main__":
    main()
