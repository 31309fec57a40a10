"""The time of an emulated board."""

import select
import time


class Clock:
    """Counts the seconds that the emulator computes or waits on purpose.

    While a busy host does not run the emulator, the board's time stands still. So the host's load never fires a
    watchdog or ends a timeout.
    """

    def __init__(self) -> None:
        self.waited = 0.0

    def now(self) -> float:
        """Returns the seconds since some moment in the past."""
        return time.process_time() + self.waited

    def wait(self, files: list[int], seconds: float) -> list[int]:
        """Sleeps until one of `files` can be read, or for `seconds`. Returns the files that can be read."""
        start = time.monotonic()
        readable, _, _ = select.select(files, [], [], seconds)
        self.waited += min(time.monotonic() - start, seconds)
        return readable
