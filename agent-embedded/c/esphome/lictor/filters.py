"""Puts a `FilterMonitor` around each filter that may reject the readings of a checked sensor.

Neither end of a chain of filters shows whether the sensor's value is current. Raw readings still arrive while
`filter_out` drops them all. The output is silent behind `delta` although the sensor works, and goes on behind
`heartbeat` although it does not.
"""

import esphome.codegen as cg
from esphome.components import sensor
from esphome.core import ID
from esphome.cpp_helpers import extract_registry_entry_config

from .schema import Config

# These filters hold back good readings. Any other filter that drops a reading, also an unknown one, has rejected it.
RATE_LIMITERS = (
    "exponential_moving_average",
    "heartbeat",
    "max",
    "median",
    "min",
    "quantile",
    "skip_initial",
    "sliding_window_moving_average",
    "throttle",
    "throttle_average",
    "throttle_with_priority",
)

wrap = cg.MockObj("lictor::FilterMonitor::wrap")


async def monitor(sensor_id: ID, filters: list[Config]) -> None:
    """Sets the sensor's filters again, with monitors. The sensor's own code must have been generated."""
    chain = []
    for config in filters:
        variable = await cg.get_variable(config["type_id"])
        chain.append(wrap(variable, _tolerance(config)) if _may_reject(config) else variable)
    cg.add((await cg.get_variable(sensor_id)).set_filters(chain))


def _may_reject(config: Config) -> bool:
    kind, options = extract_registry_entry_config(sensor.FILTER_REGISTRY, config)
    if kind.name == "or":
        return all(_may_reject(branch) for branch in options)
    if kind.name == "delta":
        return isinstance(options, dict) and "max_value" in options
    return kind.name not in RATE_LIMITERS


def _tolerance(config: Config) -> tuple[float, float]:
    """Returns a `FilterMonitor::Tolerance`. `delta` holds back small changes, and only rejects large ones."""
    if "delta" not in config:
        return (0.0, 0.0)
    limit = config["delta"]["max_value"]
    if isinstance(limit, str):
        return (0.0, float(limit.removesuffix("%")) / 100)
    return (limit, 0.0)
