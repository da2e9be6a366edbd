"""Reads settings by name before they are complete or valid."""

from collections.abc import Mapping
from typing import Any

from knarr.cluster.settings.host_config import DEFAULTS, Config


def as_config(values: Mapping[str, Any]) -> Config:
    """Wrap saved or given values in a Config without validating them, so that they can be read as attributes.

    `values` is keyed by field. A missing field is empty or has its default.
    """
    required: dict[str, Any] = {"data_dir": "", "node_name": "", "node_ip": ""}
    return Config(**required | {name: value for name, value in values.items() if name in DEFAULTS})
