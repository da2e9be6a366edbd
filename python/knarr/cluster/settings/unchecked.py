"""Reads settings by name before they are complete or valid."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from knarr.cluster.settings.declarations import DEFAULTS, Config


def as_config(values: Mapping[str, Any]) -> Config:
    """Saved or given values by field, unchecked, for reading them by name. Missing ones are empty or the defaults."""
    required: dict[str, Any] = {"data_dir": "", "node_name": "", "node_ip": ""}
    return Config(**required | {name: value for name, value in values.items() if name in DEFAULTS})
