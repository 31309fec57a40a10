"""A stand-in for Espressif's closed Wi-Fi library, below esp-radio. It is a station, and passes on Ethernet frames.

The calls, events and reasons are those of `src/wifi` in esp-radio 0.18, and of its bindings in esp-wifi-sys. Other
calls succeed and do nothing.
"""

import collections
import math
import struct
from typing import NamedTuple

from access_point import AccessPoint
from clock import Clock
from elf import Elf
from machine import Handler, Machine

# Modes, and the number of the station's interface.
OFF, STATION = 0, 1
STATION_INTERFACE = 0
# Events.
STARTED, STOPPED, CONNECTED, DISCONNECTED = range(2, 6)
# Reasons for DISCONNECTED.
LEFT = 8
HANDSHAKE_TIMEOUT = 15
BEACON_TIMEOUT = 200
NOT_FOUND = 201
NO_COMPATIBLE_SECURITY = 210
BELOW_SECURITY_THRESHOLD = 211
# Errors.
NOT_STARTED = 0x3002
NOT_CONNECTED = 0x300F
# Kinds of security.
OPEN, WPA2 = 0, 3

# The name, the password and the weakest accepted security in a `wifi_sta_config_t`.
CONFIG = struct.Struct("<32s64s24xI")
CONNECTED_EVENT = struct.Struct("<32sB6sBIH")
DISCONNECTED_EVENT = struct.Struct("<32sB6sBb")
BSSID = bytes([2, 0, 0, 0, 0, 1])
CHANNEL = 6
SIGNAL_DBM = -50

JOIN_SECONDS = 1
# The library's default for the time without beacons after which a station gives up.
BEACON_TIMEOUT_SECONDS = 6

# The library's memory, at an address that the chips do not use: a stack, the data of an event, and received frames.
MEMORY = 0x1000_0000
MEMORY_SIZE = 0x8000
STACK = EVENT_DATA = MEMORY + 0x4000
# As many as esp-radio's queue takes. Further frames wait in the cable, because the emulated processor is slow.
BUFFERS = range(MEMORY + 0x4800, MEMORY + 0x7000, 0x800)

# Functions that set up the analog part, or the WPA2 handshake.
SKIPPED = [
    "esp_supplicant_init",
    "register_chipv7_phy",
    "phy_wakeup_init",
    "phy_close_rf",
    "phy_xpd_tsens",
    "phy_dig_reg_backup",
    "phy_bbpll_en_usb",
]


class Call(NamedTuple):
    """A call of the firmware by the library's thread, which has `data` at EVENT_DATA."""

    function: int
    arguments: tuple[int, ...]
    data: bytes = b""


class Radio:
    """Replaces the library in a machine. Its owner makes the `calls`, on the stack STACK."""

    def __init__(self, machine: Machine, firmware: Elf, access_point: AccessPoint, clock: Clock) -> None:
        self.machine = machine
        self.access_point = access_point
        self.clock = clock
        self.calls: collections.deque[Call] = collections.deque()
        self.free_buffers = list(BUFFERS)
        self.mode = OFF
        self.is_started = False
        self.is_joined = False
        self.ssid = b""
        self.password = b""
        self.weakest_security = OPEN
        self.country = b""
        # When the try to join ends, and when the access point counts as lost.
        self.join_due = math.inf
        self.loss_due = math.inf
        # Functions of the firmware.
        self.post_event = firmware.rust_function("event_post")
        self.on_frame = 0
        self.on_sent = 0
        machine.uc.mem_map(MEMORY, MEMORY_SIZE)
        self._replace_functions(firmware)

    @property
    def due(self) -> float:
        """When `poll` has something to do, even without a frame."""
        return min(self.join_due, self.loss_due)

    def poll(self, now: float) -> None:
        """Follows the access point, and takes its frames."""
        if now >= self.join_due:
            self._end_join()
        if self._has_link() or not self.is_joined:
            self.loss_due = math.inf
        elif now >= self.loss_due:
            self._disconnect(BEACON_TIMEOUT)
        else:
            self.loss_due = min(self.loss_due, now + BEACON_TIMEOUT_SECONDS)
        while self.free_buffers and (frame := self.access_point.receive()):
            if self._has_link() and self.access_point.passes_frames(self.ssid):
                buffer = self.free_buffers.pop()
                self.machine.write(buffer, frame)
                self.calls.append(Call(self.on_frame, (buffer, len(frame), buffer)))

    def _replace_functions(self, firmware: Elf) -> None:
        handlers: dict[str, Handler] = {
            "esp_wifi_set_mode": self._set_mode,
            "esp_wifi_get_mode": lambda result, *_: self.machine.write(result, struct.pack("<I", self.mode)),
            "esp_wifi_set_config": self._set_config,
            "esp_wifi_set_country_code": self._set_country,
            "esp_wifi_connect_internal": self._begin_join,
            "esp_wifi_disconnect_internal": lambda *_: self._disconnect(LEFT),
            "esp_wifi_sta_get_rssi": self._get_signal,
            "esp_wifi_set_tx_done_cb": self._set_on_sent,
            "esp_wifi_internal_reg_rxcb": self._set_on_frame,
            "esp_wifi_internal_tx": self._send,
            "esp_wifi_internal_free_rx_buffer": lambda buffer, *_: self.free_buffers.append(buffer),
        }
        for name, code in firmware.functions.items():
            if name == "esp_wifi_start":
                self.machine.watch(code.start, lambda *_: self._set_started(self.mode == STATION))
            elif name == "esp_wifi_stop":
                self.machine.watch(code.start, lambda *_: self._set_started(False))
            elif name.startswith("esp_wifi_") or name in SKIPPED:
                self.machine.replace(code.start, handlers.get(name, lambda *_: None))

    def _set_mode(self, mode: int, *_: int) -> None:
        self.mode = mode

    def _set_config(self, _interface: int, config: int, *_: int) -> None:
        ssid, password, self.weakest_security = CONFIG.unpack(self.machine.read(config, CONFIG.size))
        self.ssid = ssid.rstrip(b"\0")
        self.password = password.rstrip(b"\0")

    def _set_country(self, letters: int, *_: int) -> None:
        self.country = self.machine.read(letters, 2)

    def _set_on_sent(self, function: int, *_: int) -> None:
        self.on_sent = function

    def _set_on_frame(self, interface: int, function: int, *_: int) -> None:
        if interface == STATION_INTERFACE:
            self.on_frame = function

    def _set_started(self, is_started: bool) -> None:
        """The event comes before the call returns. The function that posts it returns success."""
        if is_started == self.is_started:
            self.machine.leave(0)
            return
        self.is_started = is_started
        self.is_joined = False
        self.join_due = math.inf
        self.machine.jump(self.post_event, 0, STARTED if is_started else STOPPED, 0, 0, 0)

    def _begin_join(self, *_: int) -> int:
        if not self.is_started:
            return NOT_STARTED
        self.join_due = self.clock.now() + JOIN_SECONDS
        return 0

    def _obstacle(self) -> int | None:
        """Returns the reason for which the station cannot be on the network now."""
        password = self.access_point.password_of(self.ssid)
        if password is None:
            return NOT_FOUND
        if not password and self.weakest_security != OPEN:
            return BELOW_SECURITY_THRESHOLD
        if password and not self.password:
            return NO_COMPATIBLE_SECURITY
        return None if password == self.password else HANDSHAKE_TIMEOUT

    def _has_link(self) -> bool:
        return self.is_joined and self._obstacle() is None

    def _end_join(self) -> None:
        self.join_due = math.inf
        if reason := self._obstacle():
            self._disconnect(reason)
            return
        self.is_joined = True
        security = WPA2 if self.password else OPEN
        self._post(CONNECTED, CONNECTED_EVENT.pack(self.ssid, len(self.ssid), BSSID, CHANNEL, security, 1))

    def _disconnect(self, reason: int) -> None:
        self.is_joined = False
        self.join_due = math.inf
        self.loss_due = math.inf
        self._post(DISCONNECTED, DISCONNECTED_EVENT.pack(self.ssid, len(self.ssid), BSSID, reason, SIGNAL_DBM))

    def _post(self, event: int, data: bytes) -> None:
        self.calls.append(Call(self.post_event, (0, event, EVENT_DATA, len(data), 0), data))

    def _get_signal(self, result: int, *_: int) -> int:
        if not self.is_joined:
            return NOT_CONNECTED
        self.machine.write(result, struct.pack("<i", SIGNAL_DBM))
        return 0

    def _send(self, interface: int, data: int, length: int, _: int) -> int:
        if not self.is_joined:
            return NOT_CONNECTED
        is_delivered = self._has_link()
        if is_delivered and self.access_point.passes_frames(self.ssid):
            self.access_point.send(self.machine.read(data, length))
        self.calls.append(Call(self.on_sent, (interface, 0, 0, int(is_delivered))))
        return 0
