"""A NOR flash chip that logs its changes, and what a power cut leaves of them."""

from collections.abc import Iterator
from dataclasses import dataclass

SIZE = 4 << 20
SECTOR = 4096
PAGE = 256


@dataclass(frozen=True)
class Change:
    """An erase, or a write within one page."""

    address: int
    # What the bytes at this address were, and what they became.
    before: bytes
    after: bytes

    def partial_results(self) -> Iterator[tuple[str, bytes]]:
        """Yields a description and the bytes for some ways in which this change can be cut off."""
        changed = [at for at, (old, new) in enumerate(zip(self.before, self.after)) if old != new]
        # The first and the last byte matter most, because marks and checksums are there.
        for count in sorted({1, len(changed) // 2, len(changed) - 1} & set(range(1, len(changed)))):
            end = changed[count]
            yield f"{count} of {len(changed)} bytes", self.after[:end] + self.before[end:]
        if changed:
            yield "every other bit", bytes(old & 0x55 | new & 0xAA for old, new in zip(self.before, self.after))


class Flash:
    """The content of the chip. `changes` lists what was erased and written."""

    def __init__(self, content: bytes | bytearray = b"\xff" * SIZE) -> None:
        self.content = bytearray(content)
        self.changes: list[Change] = []

    def read(self, address: int, length: int) -> bytes:
        """Returns `length` bytes."""
        return bytes(self.content[address : address + length])

    def load(self, address: int, data: bytes) -> None:
        """Replaces bytes from outside of the emulation, as a cable does. This is not logged."""
        self.content[address : address + len(data)] = data

    def erase(self, address: int) -> None:
        """Erases the sector that contains `address`."""
        self._change(address - address % SECTOR, b"\xff" * SECTOR)

    def program(self, address: int, data: bytes) -> None:
        """Clears bits. Only an erase sets them again."""
        assert address % PAGE + len(data) <= PAGE, f"a write at {address:#x} crosses the end of a page"
        self._change(address, bytes(old & new for old, new in zip(self.read(address, len(data)), data)))

    def power_cuts(self) -> Iterator[tuple[str, "Flash"]]:
        """Yields a description and a flash for each power cut during and after each of the logged changes."""
        flash = Flash(self.content)
        for change in reversed(self.changes):
            flash.load(change.address, change.before)
        for number, change in enumerate(self.changes, 1):
            if change.before == change.after:
                continue
            for part, data in [*change.partial_results(), ("complete", change.after)]:
                flash.load(change.address, data)
                yield f"change {number} at {change.address:#x}: {part}", Flash(flash.content)

    def _change(self, address: int, after: bytes) -> None:
        self.changes.append(Change(address, self.read(address, len(after)), after))
        self.load(address, after)
