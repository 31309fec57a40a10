"""The SPI controller by which the ROM sends commands to the flash. Both chips have the same one."""

import struct

from flash import Flash

# Offsets of registers.
COMMAND = 0x00
ADDRESS = 0x04
USER_OPCODE = 0x20
SEND_BITS = 0x24
RECEIVE_BITS = 0x28
STATUS = 0x2C
BUFFER = range(0x58, 0x98, 4)

# Opcodes of the flash.
WRITE_STATUS = 0x01
PROGRAM = 0x02
WRITE_DISABLE = 0x04
READ_STATUS = 0x05
WRITE_ENABLE = 0x06
ERASE_SECTOR = 0x20
READ_ID = 0x9F
WAKE_UP = 0xAB
READS = (0x03, 0x0B, 0x3B, 0x6B, 0xBB, 0xEB)

# The bits of COMMAND that send an opcode, and the one that sends that in USER_OPCODE.
BUILT_IN = {
    1 << 30: WRITE_ENABLE,
    1 << 29: WRITE_DISABLE,
    1 << 28: READ_ID,
    1 << 27: READ_STATUS,
    1 << 26: WRITE_STATUS,
    1 << 25: PROGRAM,
    1 << 24: ERASE_SECTOR,
    1 << 20: WAKE_UP,
}
USER = 1 << 18
# It may accompany a command, and says that this one programs or erases.
PROGRAMS_OR_ERASES = 1 << 17

# A chip of XMC with 4 MB.
ID = bytes([0x20, 0x40, 0x16])


class Spi:
    """The controller with its flash. Each command is complete at once."""

    def __init__(self, registers: dict[int, int], base: int, flash: Flash) -> None:
        self.registers = registers
        self.base = base
        self.flash = flash
        self.is_writable = False

    def execute(self, command: int) -> None:
        """Handles a write to the register COMMAND."""
        command &= ~PROGRAMS_OR_ERASES
        if command == USER:
            self._send(self._get(USER_OPCODE) & 0xFF, (self._get(SEND_BITS) + 1) // 8)
        elif command:
            # A built-in write has its length in the top byte of the address.
            self._send(BUILT_IN[command], self._get(ADDRESS) >> 24)
        self.registers[self.base + COMMAND] = 0

    def _send(self, opcode: int, length: int) -> None:
        address = self._get(ADDRESS) & 0xFF_FFFF
        if opcode in READS:
            self._receive(self.flash.read(address, (self._get(RECEIVE_BITS) + 1) // 8))
        elif opcode == READ_ID:
            self._receive(ID)
        elif opcode == READ_STATUS:
            self.registers[self.base + STATUS] = self.is_writable << 1
            self._receive(bytes([self.is_writable << 1]))
        elif opcode in (WRITE_ENABLE, WRITE_DISABLE, WRITE_STATUS):
            self.is_writable = opcode == WRITE_ENABLE
        elif opcode in (PROGRAM, ERASE_SECTOR):
            assert self.is_writable, f"the flash is changed at {address:#x} without a write enable"
            self.is_writable = False
            if opcode == PROGRAM:
                self.flash.program(address, struct.pack("<16I", *map(self._get, BUFFER))[:length])
            else:
                self.flash.erase(address)
        else:
            # Such as WAKE_UP, and reads of the other status registers.
            self._receive(b"")

    def _get(self, offset: int) -> int:
        return self.registers.get(self.base + offset, 0)

    def _receive(self, data: bytes) -> None:
        for offset, word in zip(BUFFER, struct.unpack("<16I", data.ljust(64, b"\0"))):
            self.registers[self.base + offset] = word
