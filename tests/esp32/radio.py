"""A stand-in for Espressif's Wi-Fi library. All of its calls succeed, and it sends nothing."""

import struct

OFF, STATION = 0, 1
SSID_SIZE = 32


class Radio:
    """Replaces the library in a machine, and stops that at the first try to join."""

    def __init__(self, machine, firmware):
        self.machine = machine
        self.mode = OFF
        self.is_started = False
        self.ssid = None
        self.country = None
        handlers = {
            "esp_wifi_set_mode": self._set_mode,
            "esp_wifi_get_mode": self._get_mode,
            "esp_wifi_set_config": self._set_config,
            "esp_wifi_set_country_code": self._set_country,
            "esp_wifi_start": self._start,
        }
        for name, code in firmware.functions.items():
            if name == "esp_wifi_connect_internal":
                machine.stop_at(code.start, "join")
            elif name.startswith("esp_wifi_") or name == "esp_supplicant_init":
                machine.replace(code.start, handlers.get(name, lambda *_: None))

    def _set_mode(self, mode, *_):
        self.mode = mode

    def _get_mode(self, result, *_):
        self.machine.write(result, struct.pack("<I", self.mode))

    def _set_config(self, _interface, config, *_):
        self.ssid = self.machine.read(config, SSID_SIZE).rstrip(b"\0").decode()

    def _set_country(self, letters, *_):
        self.country = self.machine.read(letters, 2).decode()

    def _start(self, *_):
        self.is_started = self.mode == STATION
