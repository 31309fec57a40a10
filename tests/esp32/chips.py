"""Where the ESP32-C3 and the ESP32-C6 have their memory and registers.

The addresses are those of the crates `esp32c3` and `esp32c6`.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Chip:
    """What differs between the chips."""

    name: str
    rom_file: str
    # Blocks of memory: the size, and the addresses at which the processor sees it, each with an offset into it.
    memory: list
    # The size of the memory that a reset leaves as it is.
    rtc_size: int
    # Where the processor sees the pages of the flash that the MMU maps.
    flash_windows: list
    # The base addresses of peripherals.
    flash_spi: int
    cache_spi: int
    timer_group: int
    system_timer: int
    usb_serial: int
    # The addresses of single registers.
    reset_cause: int
    software_reset: int
    random: int
    watchdog_config: int
    temperature: int
    # Registers that are not 0 after a reset.
    initial: dict
    # Status bits that always read as 1, or as 0, because the emulated hardware is never busy.
    always_set: dict
    always_clear: dict
    # The C3's MMU is a table. That of the C6 has a register for the index, and one for the entry.
    mmu_table: range = range(0)
    mmu_index: int | None = None
    mmu_entry: int | None = None
    modem_reset: int | None = None


C3 = Chip(
    name="esp32c3",
    rom_file="esp32c3_rev300_rom.elf",
    memory=[
        (0x6_0000, {0x4000_0000: 0, 0x3FF0_0000: 0x4_0000}),  # ROM
        (0x6_4000, {0x4037_C000: 0, 0x3FC8_0000: 0x4000}),  # SRAM
    ],
    rtc_size=0x2000,
    flash_windows=[0x4200_0000, 0x3C00_0000],
    flash_spi=0x6000_2000,
    cache_spi=0x6000_3000,
    timer_group=0x6001_F000,
    system_timer=0x6002_3000,
    usb_serial=0x6004_3000,
    reset_cause=0x6000_8038,
    software_reset=0x6000_8000,
    random=0x6002_60B0,
    watchdog_config=0x6000_8090,
    temperature=0x6004_0058,
    initial={
        0x6000_4038: 0xC,  # strapping pins: start from the flash
        0x6000_80B8: 0x0028_0028,  # the crystal has 40 MHz
        0x600C_0058: 40 << 12 | 1,  # the same in SYSTEM_SYSCLK_CONF
        0x6000_8844: 0x1122_3344,  # eFuses: the MAC address
        0x6000_8848: 0x5466,
        0x6000_8850: 4 << 18,  # eFuses: revision 0.4
    },
    always_set={
        0x6000_800C: 1 << 30,  # the RTC's time is valid
        0x6000_E040: 1 << 24,  # the PLL is calibrated
        0x600C_40B0: 1,  # the cache is idle
    },
    always_clear={
        0x6000_E000: 1 << 25,  # the internal I2C bus is busy
        0x6000_E004: 1 << 25,
        0x6000_0080: 1 << 31,  # a UART is updating its registers
        0x6001_0080: 1 << 31,
    },
    mmu_table=range(0x600C_5000, 0x600C_5200),
)

C6 = Chip(
    name="esp32c6",
    rom_file="esp32c6_rev0_rom.elf",
    memory=[
        (0x5_0000, {0x4000_0000: 0}),  # ROM
        (0x8_0000, {0x4080_0000: 0}),  # SRAM
        (0x2000, {0x2000_0000: 0}),  # the interrupt controller, which only has to keep its settings
    ],
    rtc_size=0x4000,
    flash_windows=[0x4200_0000],
    flash_spi=0x6000_3000,
    cache_spi=0x6000_2000,
    timer_group=0x6000_8000,
    system_timer=0x6000_A000,
    usb_serial=0x6000_F000,
    reset_cause=0x600B_0410,
    software_reset=0x600B_1034,
    random=0x600B_2808,
    watchdog_config=0x600B_1C00,
    temperature=0x6000_E058,
    initial={
        0x6009_1038: 0xC,  # strapping pins: start from the flash
        0x600B_0844: 0x1122_3344,  # eFuses: the MAC address
        0x600B_0848: 0x5466,
    },
    always_set={
        0x6000_2170: 1 << 31,  # the cache's SPI controller is idle
        0x6009_6110: 40 << 24,  # the crystal has 40 MHz
        0x600A_F818: 1 << 24,  # the PLL is calibrated
    },
    always_clear={
        0x600A_F800: 1 << 25,  # the internal I2C bus is busy
        0x600A_F804: 1 << 25,
        0x6000_0098: 1,  # a UART is updating its registers
        0x6000_1098: 1,
    },
    mmu_index=0x6000_2380,
    mmu_entry=0x6000_237C,
    modem_reset=0x600A_9810,
)

CHIPS = {"esp32-c3": C3, "esp32-c6": C6}
