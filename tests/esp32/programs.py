"""The programs that a board may run. The emulator needs the symbols of the one that the boot loader has started."""

import contextlib
import hashlib
import re
from pathlib import Path

from elf import Elf
from machine import Machine

# A jump to itself, and a `pause` with a jump back to it.
ENDLESS_LOOP = re.compile(rb"\x01\xa0|\x0f\x00\x00\x01\xf5\xbf")
# Where `lictor device sign` puts the hash of the ELF file, from the start of the application's description.
ELF_HASH = 144


class UnknownProgram(Exception):
    """No ELF file has the code that runs."""


class Program:
    """An ELF file as it was when it was read."""

    def __init__(self, path: Path) -> None:
        self.file = path.read_bytes()
        self.hash = hashlib.sha256(self.file).digest()
        self.elf = Elf(path)
        self.start, self.code = next(
            (address, data) for address, data in self.elf.contents if 0 <= self.elf.entry - address < len(data)
        )
        # A match within a longer instruction does no harm, because the processor never gets to its address.
        offsets = (found.start() for found in ENDLESS_LOOP.finditer(self.code))
        self.endless_loops = [self.start + offset for offset in offsets if offset % 2 == 0]

    def runs_on(self, machine: Machine) -> bool:
        """Whether the machine has this code."""
        return machine.read(self.start, len(self.code)) == self.code

    def is_named_by(self, machine: Machine) -> bool:
        """Whether the machine's image was signed from this very file."""
        description = self.elf.symbols.get("esp_app_desc")
        return description is not None and machine.read(description + ELF_HASH, len(self.hash)) == self.hash


class Programs:
    """Remembers each version of some ELF files, so that a board can be updated to a new build, and rolled back."""

    def __init__(self, paths: list[Path]) -> None:
        self.changed_at = {path: path.stat().st_mtime_ns for path in paths}
        self.known = [Program(path) for path in paths]

    def running_on(self, machine: Machine) -> Program:
        """Returns the program whose code the boot loader has mapped."""
        self._read_new_builds()
        # Builds that differ only in their texts have the same code, but need their own file for the log.
        if fitting := [program for program in self.known if program.runs_on(machine)]:
            return next((program for program in fitting if program.is_named_by(machine)), fitting[0])
        names = " or ".join(map(str, self.changed_at))
        raise UnknownProgram(
            f"the board has started a program that is not {names}: copy its ELF file there before an update"
        )

    def _read_new_builds(self) -> None:
        for path, before in self.changed_at.items():
            # The file is missing while it is being built.
            with contextlib.suppress(FileNotFoundError):
                now = path.stat().st_mtime_ns
                if now != before:
                    self.known.append(Program(path))
                    self.changed_at[path] = now
