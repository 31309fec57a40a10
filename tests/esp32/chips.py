"""Where the ESP32-C3 and the ESP32-C6 have their memory and registers.

The addresses are those of the crates `esp32c3` and `esp32c6`.
"""

from dataclasses import dataclass

# Causes of a reset, as both chips number them.
POWER_ON = 0x01
SOFTWARE = 0x03
WATCHDOG = {"reset core": 0x09, "reset CPU": 0x0D, "reset system": 0x10}


@dataclass(frozen=True)
class InterruptLayout:
    """The addresses of the interrupt controller's registers, and the numbers of its sources."""

    # A register for each source connects it with one of the processor's lines. The bits of their levels follow.
    source_map: range
    enable: int
    priority: int
    threshold: int
    # The register of the first software interrupt.
    from_cpu: int
    from_cpu_source: int
    pin_source: int
    timer_group_source: int


@dataclass(frozen=True)
class WatchdogInterrupt:
    """The addresses of the registers for the RTC watchdog's interrupt, its bit in them, and its source."""

    raw: int
    status: int
    enable: int
    clear: int
    bit: int
    source: int


@dataclass(frozen=True)
class Chip:
    """What differs between the chips."""

    name: str
    rom_file: str
    # What the header of an image says: the chip's number, and its lowest and highest revision.
    image_id: tuple[int, int, int]
    # Blocks of memory: the size, and the addresses at which the processor sees it, each with an offset into it.
    memory: list[tuple[int, dict[int, int]]]
    # The RAM as data, up to the variables of the ROM.
    ram: range
    # The size of the memory that a reset leaves as it is.
    rtc_size: int
    # Where the processor sees the pages of the flash that the MMU maps.
    flash_windows: list[int]
    interrupts: InterruptLayout
    watchdog_interrupt: WatchdogInterrupt
    pin_count: int
    # The base addresses of peripherals.
    gpio: int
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
    mac_address: int
    # The register and the bit that select a timer group's clock, and the frequencies without and with that bit.
    timer_group_clock: tuple[int, int, int, int]
    # Registers that are not 0 after a reset.
    initial: dict[int, int]
    # Status bits that always read as 1, or as 0, because the emulated hardware is never busy.
    always_set: dict[int, int]
    always_clear: dict[int, int]
    # The C3's MMU is a table. That of the C6 has a register for the index, and one for the entry.
    mmu_table: range = range(0)
    mmu_index: int | None = None
    mmu_entry: int | None = None
    modem_reset: int | None = None
    # Registers that are not among those of the other peripherals.
    core_registers: range = range(0)


C3 = Chip(
    name="esp32c3",
    rom_file="esp32c3_rev300_rom.elf",
    image_id=(5, 3, 199),
    memory=[
        (0x6_0000, {0x4000_0000: 0, 0x3FF0_0000: 0x4_0000}),  # ROM
        (0x6_4000, {0x4037_C000: 0, 0x3FC8_0000: 0x4000}),  # SRAM
    ],
    ram=range(0x3FC8_0000, 0x3FCD_E710),
    rtc_size=0x2000,
    flash_windows=[0x4200_0000, 0x3C00_0000],
    interrupts=InterruptLayout(
        source_map=range(0x600C_2000, 0x600C_20F8, 4),
        enable=0x600C_2104,
        priority=0x600C_2114,
        threshold=0x600C_2194,
        from_cpu=0x600C_0028,
        from_cpu_source=50,
        pin_source=16,
        timer_group_source=32,
    ),
    watchdog_interrupt=WatchdogInterrupt(
        raw=0x6000_8044,
        status=0x6000_8048,
        enable=0x6000_8040,
        clear=0x6000_804C,
        bit=1 << 3,
        source=27,
    ),
    pin_count=22,
    gpio=0x6000_4000,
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
    mac_address=0x6000_8844,
    timer_group_clock=(0x6001_F000, 1 << 9, 80_000_000, 40_000_000),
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
    image_id=(13, 0, 99),
    memory=[
        (0x5_0000, {0x4000_0000: 0}),  # ROM
        (0x8_0000, {0x4080_0000: 0}),  # SRAM
    ],
    ram=range(0x4080_0000, 0x4087_E610),
    rtc_size=0x4000,
    flash_windows=[0x4200_0000],
    interrupts=InterruptLayout(
        source_map=range(0x6001_0000, 0x6001_0134, 4),
        enable=0x2000_1000,
        priority=0x2000_1010,
        threshold=0x2000_1090,
        from_cpu=0x600C_5090,
        from_cpu_source=22,
        pin_source=30,
        timer_group_source=51,
    ),
    watchdog_interrupt=WatchdogInterrupt(
        raw=0x600B_1C24,
        status=0x600B_1C28,
        enable=0x600B_1C2C,
        clear=0x600B_1C30,
        bit=1 << 31,
        source=18,
    ),
    pin_count=31,
    gpio=0x6009_1000,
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
    mac_address=0x600B_0844,
    timer_group_clock=(0x6009_6040, 1 << 20, 40_000_000, 80_000_000),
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
    core_registers=range(0x2000_0000, 0x2000_2000),
)

CHIPS = {"esp32-c3": C3, "esp32-c6": C6}
