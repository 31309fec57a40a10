"""Replaces the ROM's functions for the flash. Through `spi.py`, an update would need millions of calls of Python."""

from flash import PAGE, SECTOR, Flash
from machine import Machine

BLOCK = 0x1_0000


class PowerCut(Exception):
    """The power has failed."""


class RomFlash:
    """The functions for one flash chip. Each is complete at once."""

    def __init__(self, flash: Flash) -> None:
        self.flash = flash
        # The number of bytes that can still be written before the power fails, or None.
        self.bytes_until_cut: int | None = None

    def install(self, machine: Machine, symbols: dict[str, int]) -> None:
        """Replaces the functions in a machine whose ROM has these symbols."""
        machine.replace(
            symbols["esp_rom_spiflash_read"],
            lambda address, buffer, length, _: machine.write(buffer, self.flash.read(address, length)),
        )
        machine.replace(
            symbols["esp_rom_spiflash_write"],
            lambda address, buffer, length, _: self._write(address, machine.read(buffer, length)),
        )
        machine.replace(symbols["esp_rom_spiflash_erase_sector"], lambda number, *_: self._erase(number, SECTOR))
        machine.replace(symbols["esp_rom_spiflash_erase_block"], lambda number, *_: self._erase(number, BLOCK))

    def _erase(self, number: int, size: int) -> None:
        for address in range(number * size, (number + 1) * size, SECTOR):
            self.flash.erase(address)

    def _write(self, address: int, data: bytes) -> None:
        left = self.bytes_until_cut
        if left is not None and left < len(data):
            self.bytes_until_cut = None
            self._program(address, data[:left])
            raise PowerCut(f"the power fails during a write, at {address + left:#x}")
        if left is not None:
            self.bytes_until_cut = left - len(data)
        self._program(address, data)

    def _program(self, address: int, data: bytes) -> None:
        while data:
            length = PAGE - address % PAGE
            self.flash.program(address, data[:length])
            address += length
            data = data[length:]
