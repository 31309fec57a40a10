"""What is in the flash of a board: the work of espflash, and the records of updates."""

import csv
import hashlib
import struct
import zlib
from dataclasses import dataclass
from pathlib import Path

from flash import SECTOR, Flash

PARTITION_TABLE = 0x8000
SUBTYPES = {"ota": 0, "phy": 1, "nvs": 2, "undefined": 6, "ota_0": 16, "ota_1": 17}

# What the annex of a record says about the slot that is not confirmed.
TRIED, PREVIOUS, CRASH_LOOP = 1, 2, 3

Partitions = dict[str, tuple[str, str, int, int]]


def read_partitions(path: Path) -> Partitions:
    """Returns the type, subtype, offset and size of each partition in a CSV file, by name."""
    lines = [line for line in path.read_text().splitlines() if not line.startswith("#")]
    rows = csv.reader(lines, skipinitialspace=True)
    return {name: (kind, subtype, int(offset, 0), int(size, 0)) for name, kind, subtype, offset, size in rows}


def partition_table(partitions: Partitions) -> bytes:
    """Returns the table as the boot loader reads it."""
    table = b"".join(
        struct.pack("<HBBII16sI", 0x50AA, kind == "data", SUBTYPES[subtype], offset, size, name.encode(), 0)
        for name, (kind, subtype, offset, size) in partitions.items()
    )
    return table + b"\xeb\xeb" + b"\xff" * 14 + hashlib.md5(table).digest()


def for_4_mb(boot_loader: bytes) -> bytes:
    """Sets the size of the flash in the boot loader's header, and renews its hash, as espflash does."""
    image = bytearray(boot_loader[:-32])
    image[3] = 0x20 | image[3] & 0x0F
    return bytes(image) + hashlib.sha256(image).digest()


def flashed(boot_loader: bytes, partitions: Partitions, image: bytes, settings: bytes) -> Flash:
    """Returns the flash after `lictor device flash`."""
    flash = Flash()
    flash.load(0, for_4_mb(boot_loader))
    flash.load(PARTITION_TABLE, partition_table(partitions))
    flash.load(partitions["ota_0"][2], image)
    flash.load(partitions["settings"][2], settings)
    return flash


@dataclass(frozen=True)
class Record:
    """A record with its annex: see `record.rs` and `annex.rs` in `agent-embedded/src/update`."""

    count: int = 0
    slot: int = 0
    releases: tuple[int, ...] = (0, 0)
    spare: int = 0
    checksum: int = 0

    RECORD = struct.Struct("<4sIB3xII40x")
    ANNEX = struct.Struct("<4sI8xII36x")

    @classmethod
    def newest(cls, flash: Flash, partition: int) -> tuple["Record", int]:
        """Returns the record that counts, and the address of the page for the next one."""
        pages = [partition, partition + SECTOR]
        records = [cls._decode(flash.read(page, 128)) for page in pages]
        return (records[0], pages[1]) if records[0].count > records[1].count else (records[1], pages[0])

    def encode(self) -> bytes:
        """Returns the content of its page."""
        record = self.RECORD.pack(b"lcbt", self.count, self.slot, *self.releases)
        annex = self.ANNEX.pack(b"lcbx", self.count, self.spare, self.checksum)
        return (sealed(record) + sealed(annex)).ljust(SECTOR, b"\xff")

    @classmethod
    def _decode(cls, page: bytes) -> "Record":
        if page[:64] != sealed(page[:60]):
            return cls()
        _, count, slot, *releases = cls.RECORD.unpack_from(page)
        _, _, spare, checksum = cls.ANNEX.unpack_from(page, 64)
        return cls(count, slot, tuple(releases), spare, checksum)


def sealed(data: bytes) -> bytes:
    """Appends the CRC-32."""
    return data + struct.pack("<I", zlib.crc32(data))


def slot_checksum(flash: Flash, slot: int) -> int:
    """Returns what `checksum_of_other` in `slots.rs` does for the slot that begins at this address."""
    checksum = 0
    for chunk in range(slot, len(flash.content), SECTOR):
        for block in range(chunk, chunk + SECTOR, 256):
            rotated = (checksum << 5 | checksum >> 27) & 0xFFFF_FFFF
            checksum = (rotated ^ zlib.crc32(flash.read(block, 256))) * 0x9E37_79B1 & 0xFFFF_FFFF
        if flash.read(chunk, SECTOR) == b"\xff" * SECTOR:
            break
    return checksum
