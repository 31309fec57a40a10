"""The parts of an ELF file that the emulator needs. The file must be for a 32-bit little-endian processor."""

import struct
from collections import namedtuple
from pathlib import Path

Section = namedtuple("Section", "name kind flags address offset size link info alignment entry_size")
PROGBITS, SYMTAB = 1, 2
FUNCTION = 2


class Elf:
    """The symbols and sections of a ROM or of firmware."""

    def __init__(self, path: Path) -> None:
        file = path.read_bytes()
        self.entry, start, count = struct.unpack_from("<I4xI12xH", file, 24)
        sections = [Section(*fields) for fields in struct.iter_unpack("<10I", file[start : start + 40 * count])]

        def content(section: Section) -> bytes:
            return file[section.offset : section.offset + section.size]

        loaded = [section for section in sections if section.kind == PROGBITS and section.address and section.size]
        self.contents: list[tuple[int, bytes]] = [(section.address, content(section)) for section in loaded]
        self.symbols: dict[str, int] = {}
        self.functions: dict[str, range] = {}
        table = next(section for section in sections if section.kind == SYMTAB)
        names = content(sections[table.link])
        for at, address, size, info in struct.iter_unpack("<3IB3x", content(table)):
            name = names[at : names.index(0, at)].decode()
            self.symbols[name] = address
            if info & 0xF == FUNCTION:
                self.functions[name] = range(address, address + size)

    def rust_function(self, path: str) -> int:
        """Returns the address of the only function whose path contains `path`, such as `otadata::select`."""
        mangled = "".join(f"{len(name)}{name}" for name in path.split("::"))
        found = {code.start for name, code in self.functions.items() if mangled in name}
        if len(found) != 1:
            raise LookupError(f"{len(found)} functions are named {path}. If it was inlined, add #[inline(never)]")
        return found.pop()

    def function_at(self, address: int) -> str | None:
        """Returns the name of the function that contains `address`, or None."""
        return next((name for name, code in self.functions.items() if address in code), None)
