"""The Wi-Fi network in reach of a board."""

import contextlib
import socket
from dataclasses import dataclass

MAX_FRAME = 1518


@dataclass
class AccessPoint:
    """An access point with WPA2, or an open one if it has no password."""

    name: bytes = b""
    password: bytes = b""
    is_on: bool = True
    # Its cable: a connected socket that does not block, with an Ethernet frame in each datagram.
    cable: socket.socket | None = None

    def send(self, frame: bytes) -> None:
        """Passes a frame on to the cable. It is lost if that has no room, or nothing is at its other end."""
        if self.cable:
            with contextlib.suppress(BlockingIOError, ConnectionRefusedError):
                self.cable.send(frame)

    def receive(self) -> bytes | None:
        """Returns the next frame from the cable, if there is one."""
        if self.cable:
            with contextlib.suppress(BlockingIOError, ConnectionRefusedError):
                return self.cable.recv(MAX_FRAME)
        return None
