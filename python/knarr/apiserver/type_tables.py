"""Loads the generated tables of Kubernetes' types."""

from __future__ import annotations

import json
import zlib
from importlib import resources
from typing import Any


def table(name: str) -> Any:
    """A committed table: `types` or `descriptions`."""
    packed = resources.files("knarr.api").joinpath("_tables", f"{name}.json.zz").read_bytes()
    return json.loads(zlib.decompress(packed))
