"""The cluster's list of the images that were loaded instead of pulled. Pure.

    kube-system/knarr-images
        KEY: {"name": "docker.io/library/web:1", "digest": "sha256:...", "size": 1048576, "nodes": []}     [] is all

The time of the load is in the annotation loaded.knarr.dev/KEY, because earlier releases reject an entry that has
additional fields. An image that was removed as unused leaves the annotation removed.knarr.dev/KEY, so that no node
takes its name for a registry's.
"""

import json
import logging
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

from knarr.conventions.loaded_images import LOADED_PREFIX, REMOVED_PREFIX
from knarr.kits.system.paths import short_id
from knarr.kits.text.image_references import full_name

from ..runtime.image_names import repository_of

log = logging.getLogger(__name__)


class Entry(NamedTuple):
    """An image in the list."""

    name: str
    digest: str  # the digest of the image's manifest or index
    size: int = 0  # the bytes of the image's archive
    nodes: tuple[str, ...] = ()  # Empty means all nodes.

    @property
    def key(self) -> str:
        return short_id(self.name)

    @property
    def reference(self) -> str:
        """The name with its digest, as in a Node's status."""
        return f"{self.name.rpartition(':')[0]}@{self.digest}"

    def text(self) -> str:
        return json.dumps({**self._asdict(), "nodes": list(self.nodes)})

    def is_for(self, node: str) -> bool:
        return not self.nodes or node in self.nodes


def entries(config_map: Mapping[str, Any] | None) -> list[Entry]:
    """Read the list. Entries that are not valid are left out."""
    valid = []
    for key, text in sorted(((config_map or {}).get("data") or {}).items()):
        try:
            name, digest, size, nodes = Entry(**json.loads(text))
            valid.append(Entry(str(name), str(digest), int(size), tuple(nodes)))
        except (ValueError, TypeError) as error:
            log.warning("ignoring an invalid entry of the image list", extra={"key": key, "error": error})
    return valid


def load_times(config_map: Mapping[str, Any]) -> dict[str, float]:
    """When the images of the list were loaded, by key. Earlier releases do not record it."""
    return _times(config_map, LOADED_PREFIX)


def removal_times(config_map: Mapping[str, Any]) -> dict[str, float]:
    """When images were removed as unused, by key."""
    return _times(config_map, REMOVED_PREFIX)


def _times(config_map: Mapping[str, Any], prefix: str) -> dict[str, float]:
    times = {}
    for name, text in (config_map.get("metadata", {}).get("annotations") or {}).items():
        if name.startswith(prefix):
            with suppress(ValueError):
                times[name.removeprefix(prefix)] = float(text)
    return times


@dataclass(frozen=True)
class ImageList:
    """One revision of the list."""

    entries: Mapping[str, Entry]  # by name, newest first
    keys: Collection[str]  # including those of invalid entries
    removed_keys: Collection[str]
    revision: int

    @staticmethod
    def parse(config_map: Mapping[str, Any]) -> ImageList:
        times = load_times(config_map)
        newest_first = sorted(entries(config_map), key=lambda entry: -times.get(entry.key, 0.0))
        revision = int(config_map.get("metadata", {}).get("resourceVersion", 0))
        keys = set(config_map.get("data") or ())
        return ImageList({entry.name: entry for entry in newest_first}, keys, removal_times(config_map), revision)

    def find(self, reference: str) -> Entry | None:
        """The entry for any spelling of an image's name, or for its digest.

        The result has no digest if the entry is invalid, or if the image was removed as unused.
        """
        if digest := reference.partition("@")[2]:
            pinned = f"{repository_of(reference)}@{digest}"
            return next((each for each in self.entries.values() if each.reference == pinned), None)
        name = full_name(reference)
        is_taken = short_id(name) in self.keys or short_id(name) in self.removed_keys
        return self.entries.get(name) or (Entry(name, "") if is_taken else None)
