"""Runs the MQTT integration of Home Assistant alone, without its web server.

Usage: home_assistant.py HOST PORT USER PASSWORD FOLDER

FOLDER is its config directory. Each second, FOLDER/entities.json is replaced by
{name of a device: {unique_id of an entity: whether it is available}}.
"""

import asyncio
import json
import logging
import sys
from pathlib import Path

from homeassistant import bootstrap, config_entries, core, loader
from homeassistant.helpers import device_registry, entity_registry
from homeassistant.setup import async_setup_component


async def start(folder, broker):
    (folder / "configuration.yaml").touch()
    hass = core.HomeAssistant(str(folder))
    hass.config.skip_pip = True
    loader.async_setup(hass)
    hass.config_entries = config_entries.ConfigEntries(hass, {})
    await bootstrap.async_load_base_functionality(hass)
    await async_setup_component(hass, "homeassistant", {})
    # MQTT depends on these, but only for its user interface.
    hass.config.components.update({"http", "file_upload", "repairs", "websocket_api"})
    await hass.async_start()
    flow = await config_entries._async_get_flow_handler(hass, "mqtt", {})
    entry = config_entries.ConfigEntry(
        domain="mqtt",
        title="broker",
        source="user",
        version=flow.VERSION,
        minor_version=flow.MINOR_VERSION,
        data=broker,
        options={},
        unique_id=None,
        discovery_keys={},
        subentries_data=None,
    )
    await hass.config_entries.async_add(entry)
    return hass


def availability(hass):
    devices = device_registry.async_get(hass)
    result = {}
    for entry in entity_registry.async_get(hass).entities.values():
        state = hass.states.get(entry.entity_id)
        # A restored state only stands in for an entity that is not loaded.
        if state is None or state.attributes.get("restored") or entry.device_id is None:
            continue
        name = devices.async_get(entry.device_id).name
        result.setdefault(name, {})[entry.unique_id] = state.state != "unavailable"
    return result


async def main(host, port, user, password, folder):
    folder = Path(folder)
    broker = {"broker": host, "port": int(port), "username": user, "password": password, "protocol": "3.1.1"}
    # On a busy machine, the answer to a ping waits for minutes behind other messages. Home Assistant would reconnect,
    # and take retained messages for new ones.
    broker["keepalive"] = 1800
    hass = await start(folder, broker)
    while True:
        (folder / "next.json").write_text(json.dumps(availability(hass)))
        (folder / "next.json").replace(folder / "entities.json")
        await asyncio.sleep(1)


logging.basicConfig(level=logging.ERROR)
# Thousands of announcements and messages are meant to fail.
for noisy in ["helpers.template", "components.mqtt.entity", "components.mqtt.client"]:
    logging.getLogger(f"homeassistant.{noisy}").setLevel(logging.CRITICAL)
asyncio.run(main(*sys.argv[1:]))
