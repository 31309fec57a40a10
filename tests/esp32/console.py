"""Shows the serial port of a board as lines of text, on standard output."""

import subprocess
import tempfile
from pathlib import Path
from typing import IO

from defmt import FRAME
from programs import Program

FRAME_START = b"\xff"


class Console:
    """The boot loader writes text, and the firmware writes frames of defmt. The program `decoder` decodes those."""

    def __init__(self, decoder: Path) -> None:
        self.decoder = decoder
        # The input of a decoder for each program.
        self.decoders: dict[Program, IO[bytes]] = {}

    def show(self, serial: bytearray, program: Program | None) -> None:
        """Shows the complete lines and frames in `serial`, and removes them."""
        while serial:
            if frame := FRAME.search(serial):
                text, encoded = bytes(serial[: frame.start()]), frame[1] + b"\0"
                end = frame.end()
            else:
                end = serial.partition(FRAME_START)[0].rfind(b"\n") + 1
                text, encoded = bytes(serial[:end]), b""
            if not end:
                return
            for line in filter(None, text.decode(errors="replace").splitlines()):
                say(line)
            if encoded and program:
                self._input_for(program).write(encoded)
            del serial[:end]

    def _input_for(self, program: Program) -> IO[bytes]:
        if program not in self.decoders:
            # The user may have built another program at its path since. This copy has no name, so none is left behind.
            with tempfile.TemporaryFile() as copy:
                copy.write(program.file)
                copy.flush()
                command = [str(self.decoder), f"/dev/fd/{copy.fileno()}"]
                process = subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, pass_fds=[copy.fileno()])
            assert process.stdin, "it is a pipe"
            self.decoders[program] = process.stdin
        return self.decoders[program]


def say(line: str) -> None:
    """Prints a line in one piece, because the decoders write to the same output."""
    print(line + "\n", end="", flush=True)
