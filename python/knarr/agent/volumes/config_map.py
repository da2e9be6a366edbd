"""configMap and secret: one file per key. Source: MakePayload in pkg/volume/configmap and pkg/volume/secret."""

from binascii import a2b_base64
from collections.abc import Mapping
from functools import partial
from itertools import chain
from typing import Any

from ..pods.env import Sources
from .base import Budget, File, item_file_mode
from .errors import VolumeError


def payload(source: Mapping[str, Any], sources: Sources, default_mode: int, budget: Budget) -> dict[str, File]:
    """Return the files of the volume. Raises VolumeError if an object or key is missing and not optional."""
    name = source.get("name", "")
    found = sources.config_maps.get(name)
    if found is None:
        if source.get("optional"):
            return {}
        raise VolumeError(f'configmap "{name}" not found')
    texts, encoded = found.get("data") or {}, found.get("binaryData") or {}
    return select_files(texts, encoded, source, default_mode, budget, "configmap references non-existent config key")


def secret_payload(source: Mapping[str, Any], sources: Sources, default_mode: int, budget: Budget) -> dict[str, File]:
    """Like `payload`, for a Secret. A projected source has `name` instead of `secretName`."""
    name = source.get("secretName") or source.get("name", "")
    found = sources.secrets.get(name)
    if found is None:
        if source.get("optional"):
            return {}
        raise VolumeError(f'secret "{name}" not found')
    return select_files({}, found.get("data") or {}, source, default_mode, budget, "references non-existent secret key")


def select_files(
    texts: Mapping[str, str],
    encoded: Mapping[str, str],
    source: Mapping[str, Any],
    default_mode: int,
    budget: Budget,
    missing: str,
) -> dict[str, File]:
    """Return a file for each of the source's items. If the source has no items, return a file for every key.

    encoded: the keys whose values are in base64.
    """
    chosen = {}
    for item in source.get("items") or ({"key": key, "path": key} for key in chain(texts, encoded)):
        key = item["key"]
        if key in encoded or key in texts:
            convert, text = (a2b_base64, encoded[key]) if key in encoded else (_encode, texts[key])
            data = budget.content((convert, text), partial(convert, text))
            chosen[item["path"]] = budget.file(data, item_file_mode(item, default_mode))
        elif not source.get("optional"):
            raise VolumeError(f"{missing}: {key}")
    return chosen


def _encode(text: str) -> bytes:
    return text.encode(errors="surrogateescape")
