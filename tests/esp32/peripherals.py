"""Stand-ins for the peripherals. A register that has no handler here keeps the value that was written."""

import random
from collections.abc import Callable

from chips import Chip
from flash import Flash
from spi import Spi

REGISTERS = range(0x6000_0000, 0x6010_0000)

UART_FIFO = 0x6000_0000
# The MMU maps the flash in pages of this size.
MMU_PAGE = 0x1_0000
# The bit of an MMU entry that makes it invalid on the C3, and the one that makes it valid on the C6.
C3_INVALID = 1 << 8
C6_VALID = 1 << 9

# Offsets in a timer group, which measures slow clocks against the crystal.
CALIBRATION_CONFIG = 0x68
CALIBRATION_RESULT = 0x6C
CALIBRATION_READY = 1 << 15
CRYSTAL_HZ = 40_000_000
SLOW_CLOCK_HZ = 136_000
# The clocks that it can measure: the slow RC oscillator, the fast one divided by 256, and those with 32 kHz.
MEASURED_HZ = [SLOW_CLOCK_HZ, 68_359, 32_768, SLOW_CLOCK_HZ]

# Offsets in the system timer.
TIMER_UPDATE = (0x04, 0x08)
TIMER_VALID = 1 << 29
TIMER_LOW = 0x44

# The RTC watchdog's first register has this bit, and the action of each stage. A timeout for each stage follows it.
WATCHDOG_IS_ON = 1 << 31
WATCHDOG_ACTIONS = ["off", "interrupt", "reset CPU", "reset core", "reset system"]
WATCHDOG_STAGES = 4

# An offset in the USB serial port.
USB_STATUS = 0x04
USB_HAS_ROOM = 1 << 1


class Peripherals:
    """The registers of a chip.

    `map_page(offset, data)` must show a page of the flash to the processor, and `reset()` must end the emulation.
    Further peripherals add their registers to `readers` and `writers`.
    """

    def __init__(
        self,
        chip: Chip,
        flash: Flash,
        reset_cause: int,
        map_page: Callable[[int, bytes], None],
        reset: Callable[[], None],
    ) -> None:
        self.chip = chip
        self.flash = flash
        self.map_page = map_page
        self.registers = {**chip.initial, chip.reset_cause: reset_cause}
        # The registers behind the internal I2C bus, by block and number.
        self.analog: dict[tuple[int, int], int] = {}
        self.serial = bytearray()
        # The values that were written to the register that resets the radio.
        self.modem_resets: list[int] = []
        self.ticks = 0
        self.noise = random.Random(0)
        self.mmu: dict[int, int] = {}
        self.always_set = {
            **chip.always_set,
            **{chip.system_timer + offset: TIMER_VALID for offset in TIMER_UPDATE},
            chip.timer_group + CALIBRATION_CONFIG: CALIBRATION_READY,
            chip.usb_serial + USB_STATUS: USB_HAS_ROOM,
        }
        self.readers: dict[int, Callable[[], int]] = {
            chip.timer_group + CALIBRATION_RESULT: self._calibration,
            chip.system_timer + TIMER_LOW: lambda: self.ticks,
            chip.random: lambda: self.noise.getrandbits(32),
            chip.cache_spi: lambda: 0,  # its commands are complete at once
        }
        self.writers: dict[int, Callable[[int], object]] = {
            UART_FIFO: self.print,
            chip.system_timer + TIMER_UPDATE[0]: lambda _: self.advance(160),
            chip.flash_spi: Spi(self.registers, chip.flash_spi, flash).execute,
            chip.software_reset: lambda value: reset() if value >> 31 else None,
        }
        if chip.mmu_index and chip.mmu_entry:
            index = chip.mmu_index
            self.readers[chip.mmu_entry] = lambda: self.mmu.get(self.get(index), 0)
            self.writers[chip.mmu_entry] = lambda entry: self._write_mmu_entry(self.get(index), entry)
        if chip.modem_reset:
            self.writers[chip.modem_reset] = self.modem_resets.append

    def get(self, address: int) -> int:
        """Returns the value that a register has kept."""
        return self.registers.get(address, 0)

    def read(self, _uc: object, offset: int, size: int, base: int) -> int:
        """Unicorn's callback for a load."""
        address = base + offset & ~3
        reader = self.readers.get(address)
        value = reader() if reader else self.registers.get(address, 0)
        value = (value | self.always_set.get(address, 0)) & ~self.chip.always_clear.get(address, 0)
        return value >> 8 * (offset & 3) & (1 << 8 * size) - 1

    def write(self, _uc: object, offset: int, size: int, value: int, base: int) -> None:
        """Unicorn's callback for a store."""
        address, shift = base + offset & ~3, 8 * (offset & 3)
        value = self.registers.get(address, 0) & ~((1 << 8 * size) - 1 << shift) | value << shift
        self.registers[address] = value
        if address in self.writers:
            self.writers[address](value)
        elif address in self.chip.mmu_table and not value & C3_INVALID:
            self._map((address - self.chip.mmu_table.start) // 4, value & 0xFF)

    def print(self, byte: int) -> None:
        """Sends a byte to the serial port."""
        self.serial.append(byte & 0xFF)

    def advance(self, ticks: int) -> int:
        """Advances the time, and returns it. This happens whenever a clock is read, so that every busy wait ends."""
        self.ticks = self.ticks + ticks & 0xFFFF_FFFF
        return self.ticks

    def watchdog(self) -> list[tuple[str, float]]:
        """Returns the action and the seconds of each stage of the RTC watchdog. While it is off, there are none."""
        config = self.get(self.chip.watchdog_config)
        if not config & WATCHDOG_IS_ON:
            return []
        stages = []
        for stage in range(WATCHDOG_STAGES):
            action = WATCHDOG_ACTIONS[config >> 28 - 3 * stage & 7]
            ticks = self.get(self.chip.watchdog_config + 4 + 4 * stage)
            # The hardware doubles the timeout of the first stage.
            stages.append((action, (2 * ticks if stage == 0 else ticks) / SLOW_CLOCK_HZ))
        return stages

    def _calibration(self) -> int:
        config = self.registers.get(self.chip.timer_group + CALIBRATION_CONFIG, 0)
        cycles, clock = config >> 16 & 0x7FFF, config >> 13 & 3
        return cycles * CRYSTAL_HZ // MEASURED_HZ[clock] << 7

    def _write_mmu_entry(self, index: int, entry: int) -> None:
        self.mmu[index] = entry
        if entry & C6_VALID:
            self._map(index, entry & 0x1FF)

    def _map(self, index: int, page: int) -> None:
        self.map_page(index * MMU_PAGE, self.flash.read(page * MMU_PAGE, MMU_PAGE))
