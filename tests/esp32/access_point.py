"""The Wi-Fi networks in reach of a board."""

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
    # Whether it passes frames on.
    has_uplink: bool = True
    # The name and the password of a second access point on the same cable. Without a name, it is off.
    second: tuple[bytes, bytes] = (b"", b"")
    # Its cable: a connected socket that does not block, with an Ethernet frame in each datagram.
    cable: socket.socket | None = None

    def password_of(self, name: bytes) -> bytes | None:
        """Returns the password of a network, if that is in reach."""
        if self.is_on and name == self.name:
            return self.password
        return self.second[1] if name and name == self.second[0] else None

    def passes_frames(self, name: bytes) -> bool:
        """Whether the network with this name leads to the cable."""
        return self.has_uplink or name != self.name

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
