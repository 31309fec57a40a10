"""The RTC watchdog. Unless it is fed, it runs through four stages, and each ends with its own action."""

import math

from chips import WATCHDOG
from clock import Clock
from interrupts import Interrupts
from machine import Machine
from peripherals import WATCHDOG_STAGES

# The offset of the register for feeding from the first one. The timeouts of the stages are between them.
FEED = 0x14


class Watchdog:
    """The watchdog of a machine. Its write protection is ignored."""

    def __init__(self, machine: Machine, clock: Clock, interrupts: Interrupts) -> None:
        self.peripherals = machine.peripherals
        self.clock = clock
        self.interrupts = interrupts
        self.layout = layout = machine.chip.watchdog_interrupt
        self.stage = 0
        self.stage_began_at = clock.now()
        # When the stage ends.
        self.due = math.inf
        self.has_fired = False
        config = machine.chip.watchdog_config
        self.peripherals.readers |= {
            layout.raw: lambda: layout.bit * self.has_fired,
            layout.status: lambda: layout.bit * self._asks(),
        }
        self.peripherals.writers |= {
            **dict.fromkeys(range(config, config + FEED, 4), lambda _: self._configure()),
            config + FEED: lambda _: self._begin_stage(0),
            layout.enable: lambda _: self._set_fired(self.has_fired),
            layout.clear: lambda value: self._set_fired(self.has_fired and not value & layout.bit),
        }

    def poll(self, now: float) -> int | None:
        """Ends the stage if it is due. Returns the cause of the reset, if that is its action."""
        if now < self.due:
            return None
        action, _ = self.peripherals.watchdog()[self.stage]
        if action == "interrupt":
            self._set_fired(True)
        # The emulator may be late. The handler of the interrupt still gets the whole next stage.
        self._begin_stage((self.stage + 1) % WATCHDOG_STAGES)
        return WATCHDOG.get(action)

    def _configure(self) -> None:
        was_off = self.due == math.inf
        if was_off:
            self._begin_stage(0)
        else:
            self._arm()

    def _begin_stage(self, stage: int) -> None:
        self.stage = stage
        self.stage_began_at = self.clock.now()
        self._arm()

    def _arm(self) -> None:
        self.due = math.inf
        if stages := self.peripherals.watchdog():
            _, seconds = stages[self.stage]
            self.due = self.stage_began_at + seconds

    def _asks(self) -> bool:
        return self.has_fired and bool(self.peripherals.get(self.layout.enable) & self.layout.bit)

    def _set_fired(self, has_fired: bool) -> None:
        self.has_fired = has_fired
        self.interrupts.set(self.layout.source, self._asks())
