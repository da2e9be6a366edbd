"""secret: one file per key, in memory only (tmpfs). Source: pkg/volume/secret/secret.go, MakePayload."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ..pods.env import Sources
from .base import Budget, File
from .config_map import select_files
from .errors import VolumeError


def payload(source: Mapping[str, Any], sources: Sources, default_mode: int, budget: Budget) -> dict[str, File]:
    """Return the files of the volume. A projected source has `name` instead of `secretName`. Raises VolumeError."""
    name = source.get("secretName") or source.get("name", "")
    found = sources.secrets.get(name)
    optional = bool(source.get("optional"))
    if found is None:
        if optional:
            return {}
        raise VolumeError(f'secret "{name}" not found')
    return select_files({}, found.get("data") or {}, source, default_mode, budget, "references non-existent secret key")
