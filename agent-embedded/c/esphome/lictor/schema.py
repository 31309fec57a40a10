"""The options of the component, and what makes them invalid."""

import logging
import re
import struct
import zlib
from pathlib import Path
from typing import Any

import esphome.codegen as cg
import esphome.config_validation as cv
import esphome.final_validate as fv
from esphome import automation
from esphome.components import binary_sensor, sensor, socket
from esphome.const import SCHEDULER_DONT_RUN
from esphome.core import CORE, ID, TimePeriod

Config = dict[str, Any]
# The place of an option below that of the component.
Place = list[str | int]

# Limits of the library.
WATCHES = 3
KEY_BYTES = 128
TAGS = 8
TAG_BYTES = 128
SETTINGS_BYTES = 1024
# The servers register these themselves.
RESERVED = ("consul", "serfHealth")
# How an image begins: with its checksum, and the length of what follows.
HEADER = struct.Struct("<4xI2xH")
SUMMED_FROM = 8
# More entries would take too much of an ESP32's RAM.
ENTRIES = 32
CHIPS = ("ESP32C3", "ESP32C6")
# As in idf_component.yml of the component for ESP-IDF.
MIN_IDF = cv.Version(5, 5, 0)
IPV4_NETWORKS = ("wifi", "ethernet", "modem")
SOCKETS = {socket.SocketType.TCP: 6, socket.SocketType.UDP: 2, socket.SocketType.TCP_LISTEN: 1}
# By default, a sensor has failed after so many intervals without a reading, and the seconds that one may take.
SILENT_INTERVALS = 3
READING_SECONDS = 10
NEVER = "never"
PARTITION = "lictor"

_LOGGER = logging.getLogger(__name__)

Lictor = cg.esphome_ns.namespace("lictor").class_("Lictor", cg.Component)


def read_settings(path: Path) -> bytes:
    """Returns an image of `lictor device provision`."""
    with CORE.relative_config_path(path).open("rb") as file:
        image: bytes = file.read(SETTINGS_BYTES)
    if len(image) < HEADER.size or not image.startswith(b"lctr"):
        raise cv.Invalid("This is not an image of `lictor device provision`")
    checksum, length = HEADER.unpack_from(image)
    if zlib.crc32(image[SUMMED_FROM : HEADER.size + length]) != checksum:
        raise cv.Invalid("This image is damaged")
    return image


def check_library(path: Path) -> None:
    """Checks that the component is in the archive, and that this has a library for the device."""
    if not path.is_file():
        raise cv.Invalid(f"{path} is missing. The source must be the folder `esphome` of the unpacked archive lictor-c")


def _settings(value: object) -> Path:
    path: Path = cv.file_(value)
    read_settings(path)
    return path


def _service_name(value: object) -> str:
    name: str = cv.string_strict(value)
    if not re.fullmatch(r"[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?", name):
        raise cv.Invalid("A service's name is a label in DNS: use 1 to 63 letters, digits and hyphens")
    if name in RESERVED:
        raise cv.Invalid(f"The name '{name}' is reserved for the servers")
    return name


def _check_name(value: object) -> str:
    name: str = cv.string_strict(value)
    if not 1 <= len(name.encode()) <= 63:
        raise cv.Invalid("A check's name has 1 to 63 bytes")
    if name in ("board", *RESERVED):
        raise cv.Invalid(f"The name '{name}' is reserved for Lictor")
    return name


def _tags(value: object) -> list[str]:
    tags: list[str] = cv.ensure_list(cv.string)(value)
    if len(tags) > TAGS or len("".join(tags).encode()) > TAG_BYTES:
        raise cv.Invalid(f"A service has at most {TAGS} tags, with {TAG_BYTES} bytes together")
    if any(not tag or tag != tag.strip() or "," in tag for tag in tags):
        raise cv.Invalid("A tag is not empty, has no comma, and has no space at its ends")
    return tags


def _key(value: object) -> str:
    key: str = cv.string_strict(value)
    if not 1 <= len(key.encode()) <= KEY_BYTES or key.startswith("/"):
        raise cv.Invalid(f"A key has 1 to {KEY_BYTES} bytes, and does not begin with a slash")
    return key


def _max_age(value: object) -> TimePeriod | str:
    if value == NEVER:
        return NEVER
    return cv.Range(min=TimePeriod(seconds=1), max=TimePeriod(days=30))(cv.positive_time_period_seconds(value))


def _check(check: Config) -> Config:
    if "sensor" in check:
        if "critical_when" in check:
            raise cv.Invalid("This is only for a binary_sensor. Use min and max", ["critical_when"])
        if check.get("min", float("-inf")) > check.get("max", float("inf")):
            raise cv.Invalid("min is above max, so the check could never pass", ["min"])
        return check
    for limit in ("min", "max", "max_age"):
        if limit in check:
            raise cv.Invalid("This is only for a sensor. Use critical_when", [limit])
    if "critical_when" not in check:
        raise cv.Invalid("Say which state of the binary_sensor is the problem: 'critical_when: true' or 'false'")
    return check


def _refuse_repeated(entries: list[tuple[Place, Config]], option: str, what: str) -> None:
    seen: set[str] = set()
    for place, entry in entries:
        if entry[option] in seen:
            raise cv.Invalid(f"The device already has the {what} '{entry[option]}'", [*place, option])
        seen.add(entry[option])


def _listed(parent: Config, option: str, place: Place) -> list[tuple[Place, Config]]:
    return [([*place, option, index], entry) for index, entry in enumerate(parent[option])]


def _all_checks(config: Config) -> list[tuple[Place, Config]]:
    checks = _listed(config, "checks", [])
    for place, service in _listed(config, "services", []):
        checks += _listed(service, "checks", place)
    return checks


def _entries_around(sensor_id: ID) -> list[Config]:
    """Returns the entry that declares a sensor, and then those that contain it."""
    everything = fv.full_config.get()
    path = everything.get_path_for_id(sensor_id)
    entries = (everything.get_config_for_path(path[:length]) for length in range(len(path) - 1, 0, -1))
    return [entry for entry in entries if isinstance(entry, dict)]


def find_drivers(config: Config) -> dict[str, ID]:
    """Returns the components that read the sensors, by the names of their checks."""
    drivers: dict[str, ID] = {}
    for _, check in _all_checks(config):
        for entry in _entries_around(check.get("sensor") or check["binary_sensor"]):
            if isinstance(own := entry.get("id"), ID) and own.type.inherits_from(cg.Component):
                drivers.setdefault(check["name"], own)
    return drivers


def find_filters(config: Config) -> dict[ID, list[Config]]:
    """Returns the filters of each checked sensor that has any."""
    filters: dict[ID, list[Config]] = {}
    for _, check in _all_checks(config):
        if "sensor" in check and (own := _entries_around(check["sensor"])[0].get("filters")):
            filters[check["sensor"]] = own
    return filters


def has_own_partition(everything: Config) -> bool:
    """Whether the option `partitions` of `esp32` has that for the settings."""
    table = everything["esp32"].get("partitions", [])
    if isinstance(table, list):
        return any(partition["name"] == PARTITION for partition in table)
    lines = CORE.relative_config_path(table).read_text(errors="replace").splitlines()
    return any(line.split(",")[0].strip() == PARTITION for line in lines)


def check_other_components(config: Config) -> None:
    """Refuses what keeps the agent from working."""
    everything = fv.full_config.get()
    if "deep_sleep" in everything:
        raise cv.Invalid("Lictor does not work with deep_sleep: the device would count as failed whenever it sleeps")
    if not CORE.is_esp32 or "settings" in config or isinstance(everything["esp32"].get("partitions", []), list):
        return
    if not has_own_partition(everything):
        raise cv.Invalid(f"The file of the partitions needs the line '{PARTITION}, data, undefined, , 0x1000'")


def check_network() -> None:
    """Refuses an ESP32's network if the agent cannot use it, and warns about its drawbacks."""
    everything = fv.full_config.get()
    if "openthread" in everything and not any(network in everything for network in IPV4_NETWORKS):
        raise cv.Invalid("Lictor needs IPv4, and OpenThread has only IPv6. Use wifi or ethernet")
    if "wifi" not in everything:
        _LOGGER.warning(
            "Without a running radio, an ESP32 has only pseudo-random numbers for Lictor's encryption. "
            "See 'Random numbers' in reference/sdks.md"
        )
    elif everything["wifi"]["power_save_mode"] != "NONE":
        # Power saving is not forced off, because only the settings on the board say whether it gossips.
        _LOGGER.warning(
            "A radio that sleeps answers Lictor's probes late, so the device may count as failed. "
            "Unless it is a remote board, add 'power_save_mode: none' to wifi"
        )


def _update_interval(sensor_id: ID) -> TimePeriod | None:
    """Returns how often the sensor is read, if its configuration says so."""
    for entry in _entries_around(sensor_id):
        if isinstance(interval := entry.get("update_interval"), TimePeriod):
            is_idle = entry.get("platform") == "template" and "lambda" not in entry
            return None if is_idle or interval.total_milliseconds == SCHEDULER_DONT_RUN else interval
    return None


def complete_max_ages(config: Config) -> None:
    """Gives each check of a sensor its `max_age`. This needs the whole configuration."""
    for place, check in _all_checks(config):
        if "sensor" not in check or "max_age" in check:
            continue
        interval = _update_interval(check["sensor"])
        if interval is None:
            raise cv.Invalid(
                "This sensor is not read at an update_interval. Say how long it may be silent: "
                "'max_age: 10min', or 'max_age: never' if it only reports changes",
                [*place, "sensor"],
            )
        seconds = SILENT_INTERVALS * interval.total_milliseconds // 1000 + READING_SECONDS
        check["max_age"] = TimePeriod(seconds=seconds)


def _entries(config: Config) -> Config:
    services = _listed(config, "services", [])
    checks = _all_checks(config)
    _refuse_repeated(services, "name", "service")
    _refuse_repeated(checks, "name", "check")
    _refuse_repeated(_listed(config, "watches", []), "key", "watch")
    if len(services) + len(checks) > ENTRIES:
        raise cv.Invalid(f"A device has at most {ENTRIES} services and checks together")
    if len(config["watches"]) > WATCHES:
        raise cv.Invalid(f"A device watches at most {WATCHES} keys", ["watches"])
    return config


def _device(config: Config) -> Config:
    if CORE.is_esp32:
        from esphome.components import esp32

        if (chip := esp32.get_esp32_variant()) not in CHIPS:
            raise cv.Invalid(f"Lictor works on the ESP32-C3 and C6, and not on the {chip}")
        if (version := esp32.idf_version()) < MIN_IDF:
            raise cv.Invalid(f"Lictor needs ESP-IDF {MIN_IDF} or later, and this framework has {version}")
    elif "settings" not in config:
        raise cv.Invalid("The host has no partition for the settings: add 'settings' with the file of the image")
    for kind, count in SOCKETS.items():
        socket.consume_sockets(count, "lictor", kind)(config)
    return config


CHECK = cv.All(
    cv.Schema(
        {
            cv.Required("name"): _check_name,
            cv.Optional("sensor"): cv.use_id(sensor.Sensor),
            cv.Optional("min"): cv.float_,
            cv.Optional("max"): cv.float_,
            cv.Optional("max_age"): _max_age,
            cv.Optional("binary_sensor"): cv.use_id(binary_sensor.BinarySensor),
            cv.Optional("critical_when"): cv.boolean,
            cv.Optional("interval", default="5s"): cv.All(
                cv.positive_time_period_seconds, cv.Range(min=TimePeriod(seconds=1), max=TimePeriod(hours=24))
            ),
        }
    ),
    cv.has_exactly_one_key("sensor", "binary_sensor"),
    _check,
)
SERVICE = cv.Schema(
    {
        cv.Required("name"): _service_name,
        cv.Required("port"): cv.port,
        cv.Optional("tags", default=[]): _tags,
        cv.Optional("checks", default=[]): cv.ensure_list(CHECK),
    }
)
WATCH = cv.Schema(
    {
        # It is no secret, but ESPHome warns about every option of this name without the mark.
        cv.Required("key"): cv.sensitive(_key),
        cv.Required("on_value"): automation.validate_automation(single=True),
    }
)
COMPONENT = cv.All(
    cv.only_on(["esp32", "host"]),
    cv.Schema(
        {
            cv.GenerateID(): cv.declare_id(Lictor),
            cv.GenerateID("raw_data_id"): cv.declare_id(cg.uint8),
            cv.Optional("settings"): _settings,
            cv.Optional("address"): cv.ipv4address,
            cv.Optional("members", default=16): cv.int_range(4, 120),
            cv.Optional("services", default=[]): cv.ensure_list(SERVICE),
            cv.Optional("checks", default=[]): cv.ensure_list(CHECK),
            cv.Optional("watches", default=[]): cv.ensure_list(WATCH),
            cv.Optional("on_identify"): automation.validate_automation(single=True),
        }
    ).extend(cv.COMPONENT_SCHEMA),
    _entries,
    _device,
)
