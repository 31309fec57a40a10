"""Makes the image for a slot from an ELF file ("App Image Format" in the documentation of ESP-IDF)."""

import functools
import hashlib
import operator
import struct

from chips import Chip
from elf import Elf
from peripherals import MMU_PAGE

# Where the processor sees the flash. An ESP32-C6 also has its constants in CODE.
CONSTANTS = range(0x3C00_0000, 0x3C80_0000)
CODE = range(0x4200_0000, 0x4280_0000)

# The mark, the number of segments, the flash's mode, size and speed, and the entry point. Then: no pin protects the
# flash, the chip, its lowest and highest revision, and that a hash follows the image.
HEADER = struct.Struct("<4BIB3xHxHH4xB")
SEGMENT_HEADER = struct.Struct("<II")

# An address, and what is there.
Segment = tuple[int, bytes]


def build(chip: Chip, firmware: Elf) -> bytes:
    """Returns the image."""
    in_flash: list[Segment] = []
    in_ram: list[Segment] = []
    for address, data in segments(firmware):
        (in_flash if address in CONSTANTS or address in CODE else in_ram).append((address, data))
    placed = []
    end = HEADER.size
    for address, data in in_flash:
        # Its place in a page of the flash must be that of its address. A segment for the address 0 fills the gap.
        if (end + SEGMENT_HEADER.size - address) % MMU_PAGE:
            gap = (address - end - 2 * SEGMENT_HEADER.size) % MMU_PAGE
            placed.append((0, bytes(gap)))
            end += SEGMENT_HEADER.size + gap
        placed.append((address, data))
        end += SEGMENT_HEADER.size + len(data)
    placed += in_ram

    image = HEADER.pack(0xE9, len(placed), 2, 0x20, firmware.entry, 0xEE, *chip.image_id, 1)
    image += b"".join(SEGMENT_HEADER.pack(address, len(data)) + data for address, data in placed)
    checksum = functools.reduce(operator.xor, b"".join(data for _, data in placed), 0xEF)
    # The checksum is the last of 16 bytes.
    image = image.ljust(len(image) | 15, b"\0") + bytes([checksum])
    return image + hashlib.sha256(image).digest()


def segments(firmware: Elf) -> list[Segment]:
    """Returns the sections. Neighbours are joined, and each has whole words."""
    joined: list[Segment] = []
    for address, data in sorted(firmware.contents):
        if joined and address - joined[-1][0] <= len(padded(joined[-1][1])):
            start, before = joined.pop()
            joined.append((start, before.ljust(address - start, b"\0") + data))
        else:
            joined.append((address, data))
    return [(address, padded(data)) for address, data in joined]


def padded(data: bytes) -> bytes:
    """Fills the last word with zeros."""
    return data + bytes(-len(data) % 4)
