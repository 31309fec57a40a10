"""Decodes the firmware's log, as far as its lines only have texts and unsigned numbers."""

import io
import json
import re

from elf import Elf

# esp-println puts this before each frame, to tell it from the text of the boot loader. A zero ends the frame.
FRAME = re.compile(rb"\xff\x00+([^\x00]+)\x00")
PARAMETER = re.compile(r"\{(?:=(\w+))?[^}]*\}")
SIZES = {"u8": 1, "u16": 2, "u32": 4, "usize": 4, "u64": 8}


class Decoder:
    """Has the format strings of one firmware. Each is in the name of a symbol, whose address is its index."""

    def __init__(self, elf: Elf) -> None:
        entries = {index: json.loads(name) for name, index in elf.symbols.items() if name.startswith('{"')}
        self.formats = {index: entry["data"] for index, entry in entries.items()}
        self.timestamp = next((entry["data"] for entry in entries.values() if entry["tag"] == "defmt_timestamp"), "")

    def lines(self, output: bytes | bytearray) -> list[str]:
        """Returns the log lines in the output of the serial port."""
        return [self._line(io.BytesIO(unstuff(frame))) for frame in FRAME.findall(output)]

    def _line(self, frame: io.BytesIO) -> str:
        text = self.formats[number(frame, 2)]
        self._format(frame, self.timestamp)
        return self._format(frame, text)

    def _format(self, frame: io.BytesIO, text: str) -> str:
        return PARAMETER.sub(lambda match: self._argument(frame, match[1]), text)

    def _argument(self, frame: io.BytesIO, kind: str | None) -> str:
        if kind is None:
            return self._format(frame, self.formats[number(frame, 2)])
        if kind == "str":
            return frame.read(number(frame, 4)).decode()
        if kind == "__internal_Display":
            return frame.read().partition(b"\xff")[0].decode()
        return str(number(frame, SIZES[kind])) if kind in SIZES else f"<{kind}>"


def number(frame: io.BytesIO, size: int) -> int:
    """Reads an unsigned number."""
    return int.from_bytes(frame.read(size), "little")


def unstuff(frame: bytes) -> bytes:
    """Decodes rzCOBS, which is read from its end. The result may have more zeros at its end than the original."""
    rest = list(frame)
    result: list[int] = []
    while rest:
        code = rest.pop()
        if code < 0x80:
            result += [0 if code >> bit & 1 else rest.pop() for bit in reversed(range(7))]
        elif code < 0xFF:
            result += [0] + [rest.pop() for _ in range(code - 0x80 + 7)]
        else:
            result += [rest.pop() for _ in range(134)]
    return bytes(reversed(result))
