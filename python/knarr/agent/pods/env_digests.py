"""Digests of the ConfigMaps and Secrets that a container's variables came from. `knarr why` uses the digests to tell
when the variables are out of date."""

import hashlib
import json
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from .env import ConfigError, Sources, variable_references

if TYPE_CHECKING:
    from . import v1

_ANNOTATION: Final = "knarr.dev/env-digests"
_OBJECTS_MAX: Final = 16  # This limits the annotation's size.

Lookup = Callable[[str, str], Mapping[str, Any] | None]
"""Returns the Secret or ConfigMap with this kind and name. Raises ConfigError if it is not known."""


def env_annotation(container: v1.Container, sources: Sources) -> dict[str, str]:
    """The annotation for a new container. It is empty if no variable comes from a Secret or ConfigMap."""
    objects = {"Secret": sources.secrets, "ConfigMap": sources.config_maps}
    digests = _digests(container, lambda kind, name: objects[kind].get(name))
    return {_ANNOTATION: json.dumps(digests)} if digests else {}


def changed_sources(container: v1.Container, annotations: Mapping[str, str], lookup: Lookup) -> dict[str, bool]:
    """For each source, as `Kind/name`, return whether it has changed since the container started.

    Only the keys that the container uses are compared. Sources that cannot be compared are omitted.
    """
    before = json.loads(annotations.get(_ANNOTATION) or "{}")
    now = _digests(container, lookup) if before else {}
    return {source: digest != before[source] for source, digest in now.items() if source in before}


def _digests(container: v1.Container, lookup: Lookup) -> dict[str, str]:
    used: defaultdict[tuple[str, str], set[str]] = defaultdict(set)  # The key "" stands for all keys.
    for kind, name, key in variable_references(container):
        used[kind, name].add(key)
    digests = {}
    for (kind, name), keys in list(used.items())[:_OBJECTS_MAX]:
        with suppress(ConfigError):
            data = (lookup(kind, name) or {}).get("data") or {}
            text = json.dumps(data if "" in keys else {key: data.get(key) for key in keys}, sort_keys=True)
            digests[f"{kind}/{name[:253]}"] = hashlib.sha256(text.encode()).hexdigest()[:16]
    return digests
