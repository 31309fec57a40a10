"""The inputs of the pins, with their interrupt."""

from interrupts import Interrupts
from machine import Machine

# The levels of pins that nothing is connected to, as if each had a pull-up.
ALL_HIGH = 0xFFFF_FFFF

# Offsets of registers. Each pin has its own CONFIG.
INPUT = 0x3C
STATUS = 0x44
STATUS_CLEAR = 0x4C
PROCESSOR_STATUS = 0x5C
CONFIG = 0x74
INTERRUPT_IS_ON = 1 << 13

# What a pin's interrupt waits for.
RISING_EDGE, FALLING_EDGE, ANY_EDGE, LOW_LEVEL, HIGH_LEVEL = range(1, 6)


class Pins:
    """The pins of a machine. `levels` has a bit for each."""

    def __init__(self, machine: Machine, interrupts: Interrupts, levels: int) -> None:
        base = machine.chip.gpio
        self.configs = [base + CONFIG + 4 * pin for pin in range(machine.chip.pin_count)]
        self.source = machine.chip.interrupts.pin_source
        self.get = machine.peripherals.get
        self.interrupts = interrupts
        self.levels = levels
        # A bit for each pin whose event has happened.
        self.status = 0
        machine.peripherals.readers |= {
            base + INPUT: lambda: self.levels,
            base + STATUS: lambda: self.status,
            base + PROCESSOR_STATUS: self._asking,
        }
        machine.peripherals.writers[base + STATUS_CLEAR] = self._clear
        for config in self.configs:
            machine.peripherals.writers[config] = lambda _: self.set_levels(self.levels)

    def set_levels(self, levels: int) -> None:
        """Changes the levels of all pins."""
        events = {
            RISING_EDGE: levels & ~self.levels,
            FALLING_EDGE: ~levels & self.levels,
            ANY_EDGE: levels ^ self.levels,
            LOW_LEVEL: ~levels,
            HIGH_LEVEL: levels,
        }
        self.levels = levels
        for pin, config in enumerate(self.configs):
            self.status |= events.get(self.get(config) >> 7 & 7, 0) & 1 << pin
        self.interrupts.set(self.source, bool(self._asking()))

    def _asking(self) -> int:
        enabled = sum(1 << pin for pin, config in enumerate(self.configs) if self.get(config) & INTERRUPT_IS_ON)
        return self.status & enabled

    def _clear(self, pins: int) -> None:
        self.status &= ~pins
        self.set_levels(self.levels)
