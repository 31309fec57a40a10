"""The timers, as far as esp-hal and esp-rtos use them. Times are seconds of a `Clock`."""

import math

from clock import Clock
from interrupts import Interrupts
from machine import Machine
from peripherals import TIMER_LOW, TIMER_UPDATE

SYSTEM_TIMER_HZ = 16_000_000
TIMER_HIGH = 0x40

# Offsets in a timer group.
CONFIG = 0x00
ALARM = 0x10
LOAD_VALUE = 0x18
LOAD = 0x20
INTERRUPT_ENABLE = 0x70
INTERRUPT_RAW = 0x74
INTERRUPT_STATUS = 0x78
INTERRUPT_CLEAR = 0x7C
# Bits of CONFIG.
COUNTS = 1 << 31
ALARM_IS_ON = 1 << 10
INITIAL_CONFIG = 0x6000_2000


class SystemTimer:
    """The counter behind `Instant::now`. It has no alarms."""

    def __init__(self, machine: Machine, clock: Clock) -> None:
        self.machine = machine
        self.clock = clock
        self.zero = clock.now()
        # From this time on, reading the counter stops the processor, so that busy firmware also gets its input.
        self.pause_at = math.inf
        self.latched_at = self.zero
        self.base = machine.chip.system_timer
        del machine.peripherals.readers[self.base + TIMER_LOW]
        machine.peripherals.writers[self.base + TIMER_UPDATE[0]] = self._latch
        machine.peripherals.readers[self.base + TIMER_UPDATE[0]] = self._pause_if_due

    def _latch(self, _value: int) -> None:
        self.latched_at = self.clock.now()
        ticks = int((self.latched_at - self.zero) * SYSTEM_TIMER_HZ)
        registers = self.machine.peripherals.registers
        registers[self.base + TIMER_HIGH], registers[self.base + TIMER_LOW] = divmod(ticks, 1 << 32)

    def _pause_if_due(self) -> int:
        if self.latched_at >= self.pause_at:
            self.pause_at = math.inf
            self.machine.stop("pause")
        return 0


class Alarm:
    """The timer of the first timer group, which wakes esp-rtos. It counts up, and does not reload by itself."""

    def __init__(self, machine: Machine, clock: Clock, interrupts: Interrupts) -> None:
        self.clock = clock
        self.interrupts = interrupts
        self.chip = machine.chip
        self.base = machine.chip.timer_group
        self.registers = machine.peripherals.registers
        self.registers[self.base + CONFIG] = INITIAL_CONFIG
        self.loaded_at = clock.now()
        self.due = math.inf
        self.has_fired = False
        machine.peripherals.readers |= {
            self.base + INTERRUPT_RAW: lambda: self.has_fired,
            self.base + INTERRUPT_STATUS: self._asks,
        }
        machine.peripherals.writers |= {
            self.base + CONFIG: lambda _: self._arm(),
            self.base + LOAD: lambda _: self._load(),
            self.base + INTERRUPT_ENABLE: lambda _: self._set_fired(self.has_fired),
            self.base + INTERRUPT_CLEAR: lambda value: self._set_fired(self.has_fired and not value & 1),
        }

    def poll(self, now: float) -> None:
        """Fires the alarm if it is due."""
        if now >= self.due:
            self.due = math.inf
            self.registers[self.base + CONFIG] &= ~ALARM_IS_ON
            self._set_fired(True)

    def _get(self, offset: int) -> int:
        return self.registers.get(self.base + offset, 0)

    def _get_pair(self, offset: int) -> int:
        return self._get(offset + 4) << 32 | self._get(offset)

    def _asks(self) -> bool:
        return self.has_fired and bool(self._get(INTERRUPT_ENABLE) & 1)

    def _set_fired(self, has_fired: bool) -> None:
        self.has_fired = has_fired
        self.interrupts.set(self.chip.interrupts.timer_group_source, self._asks())

    def _load(self) -> None:
        self.loaded_at = self.clock.now()
        self._arm()

    def _arm(self) -> None:
        config = self._get(CONFIG)
        self.due = math.inf
        if config & COUNTS and config & ALARM_IS_ON:
            divider = max(config >> 13 & 0xFFFF or 0x1_0000, 2)
            selector, bit, hertz_without, hertz_with = self.chip.timer_group_clock
            hertz = (hertz_with if self.registers.get(selector, 0) & bit else hertz_without) / divider
            self.due = self.loaded_at + (self._get_pair(ALARM) - self._get_pair(LOAD_VALUE)) / hertz
