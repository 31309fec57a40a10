"""Explains a wrong `source` of `external_components`.

ESPHome imports this file only if the source is the archive's top folder. This folder then hides ESPHome's own component
`esphome`, and the resulting error, "Platform not found: 'ota.esphome'", does not name the cause.
"""

import logging
from pathlib import Path

logging.getLogger(__name__).error("The source of Lictor in external_components must be %s", Path(__file__).parent)
