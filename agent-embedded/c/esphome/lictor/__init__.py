"""Makes an ESPHome device a member of a Lictor or Consul cluster."""

import platform
from pathlib import Path

import esphome.codegen as cg
from esphome import automation
from esphome.components import logger, ota
from esphome.core import CORE, CoroPriority, HexInt, coroutine_with_priority

from . import filters, schema
from .schema import Config

DEPENDENCIES = ["logger", "network"]
CONFIG_SCHEMA = schema.COMPONENT

# The unpacked archive, which has the libraries.
ARCHIVE = Path(__file__).resolve().parents[2]
# The keys in `CORE.data` for the results of `schema.find_drivers` and `schema.find_filters`.
DRIVERS = "lictor_drivers"
FILTERS = "lictor_filters"
SECTOR = 0x1000


def _final_validate(config: Config) -> None:
    schema.check_other_components(config)
    if CORE.is_esp32:
        schema.check_network()
    schema.complete_max_ages(config)
    CORE.data[DRIVERS] = schema.find_drivers(config)
    CORE.data[FILTERS] = schema.find_filters(config)
    library = "esp-idf/lictor/lib" if CORE.is_esp32 else f"lib/linux-{platform.machine()}"
    schema.check_library(ARCHIVE / library / "liblictor.a")


FINAL_VALIDATE_SCHEMA = _final_validate


def _link_for_esp32(config: Config) -> None:
    from esphome.components import esp32

    esp32.add_idf_component(name="lictor", path=str(ARCHIVE / "esp-idf" / "lictor"))
    esp32.add_idf_sdkconfig_option("CONFIG_LICTOR_MEMBERS", config["members"])
    # ESPHome has its own Wi-Fi, its own logger, and its own wrapper of the panic handler.
    esp32.add_idf_sdkconfig_option("CONFIG_LICTOR_WIFI", False)
    esp32.add_idf_sdkconfig_option("CONFIG_LICTOR_COPY_LOG", False)
    esp32.add_idf_sdkconfig_option("CONFIG_LICTOR_CRASHES", False)
    if "settings" not in config and not schema.has_own_partition(CORE.config):
        esp32.add_partition(schema.PARTITION, "data", "undefined", SECTOR)


def _link_for_host(config: Config) -> None:
    cg.add_define("LICTOR_MEMBERS", config["members"])
    folders = {"-I": ["include", "port"], "-L": [f"lib/linux-{platform.machine()}"]}
    for option, names in folders.items():
        for name in names:
            cg.add_build_flag(f'{option}"{ARCHIVE / name}"')
    cg.add_build_flag("-llictor")
    cg.add_build_flag("-pthread")


async def _add_check(agent: cg.MockObj, service: str | None, check: Config) -> None:
    driver_id = CORE.data[DRIVERS].get(check["name"])
    driver = await cg.get_variable(driver_id) if driver_id else cg.nullptr
    common = (service or cg.nullptr, check["name"], int(check["interval"].total_seconds), driver)
    if "sensor" in check:
        limits = (check.get("min", cg.RawExpression("-INFINITY")), check.get("max", cg.RawExpression("INFINITY")))
        max_age = 0 if check["max_age"] == schema.NEVER else int(check["max_age"].total_seconds)
        cg.add(agent.add_sensor(*common, await cg.get_variable(check["sensor"]), *limits, max_age))
    else:
        cg.add(agent.add_binary_sensor(*common, await cg.get_variable(check["binary_sensor"]), check["critical_when"]))


async def _monitor_filters() -> None:
    for sensor_id, own in CORE.data[FILTERS].items():
        await filters.monitor(sensor_id, own)


async def to_code(config: Config) -> None:
    """Generates the C++ code."""
    if CORE.is_esp32:
        _link_for_esp32(config)
    else:
        _link_for_host(config)
    logger.request_log_listener()
    ota.request_ota_state_listeners()

    agent = cg.new_Pvariable(config["id"])
    await cg.register_component(agent, config)
    if "settings" in config:
        image = schema.read_settings(config["settings"])
        data = cg.progmem_array(config["raw_data_id"], [HexInt(byte) for byte in image])
        cg.add(agent.set_settings(data, len(image)))
    if "address" in config:
        cg.add(agent.set_address(str(config["address"])))
    for check in config["checks"]:
        await _add_check(agent, None, check)
    for service in config["services"]:
        cg.add(agent.add_service(service["name"], service["port"], ",".join(service["tags"])))
        for check in service["checks"]:
            await _add_check(agent, service["name"], check)
    CORE.add_job(coroutine_with_priority(CoroPriority.FINAL)(_monitor_filters))
    for watch in config["watches"]:
        await automation.build_automation(agent.add_watch(watch["key"]), [(cg.std_string, "x")], watch["on_value"])
    if "on_identify" in config:
        await automation.build_automation(agent.use_identify(), [(cg.uint32, "seconds")], config["on_identify"])
