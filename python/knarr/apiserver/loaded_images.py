"""Pins a loaded image by giving it a second tag, which is derived from its content.

A digest would not be enough: no registry has the image, and the nodes drop the image when another one is loaded under
the same tag. The second tag is an ordinary entry in the cluster's list of loaded images. So that tag is kept as long as
a workload or an earlier revision refers to it.
"""

import json
import time
from collections.abc import Mapping
from typing import NamedTuple

from knarr.apiserver.local import Local
from knarr.conventions.loaded_images import LIST, LOADED_PREFIX, NAMESPACE, pinned_name
from knarr.errors import NotFound
from knarr.kits.system.paths import short_id
from knarr.kits.text.image_references import full_name


class PinnedImage(NamedTuple):
    name: str
    source: str
    nodes: list[str]  # Empty means all nodes.


def read_list(local: Local) -> Mapping[str, str]:
    """The entries of the list of loaded images, by key."""
    try:
        return local.request("get", "", "v1", "configmaps", NAMESPACE, LIST).get("data") or {}
    except NotFound:
        return {}


def is_listed(listed: Mapping[str, str], name: str) -> bool:
    return short_id(full_name(name)) in listed


def pin_loaded_image(local: Local, listed: Mapping[str, str], name: str, *, looks_only: bool) -> PinnedImage | None:
    """Pin a loaded image. Returns None if no image was loaded under this name."""
    try:
        entry = json.loads(listed[short_id(full_name(name))])
        pinned = pinned_name(entry["name"], entry["digest"])
    except KeyError, ValueError:
        return None
    key = short_id(pinned)
    text = json.dumps(entry | {"name": pinned})
    if not looks_only and pinned != entry["name"] and listed.get(key) != text:
        patch = {"metadata": {"annotations": {LOADED_PREFIX + key: f"{time.time():.3f}"}}, "data": {key: text}}
        merge = "application/merge-patch+json"
        local.request("patch", "", "v1", "configmaps", NAMESPACE, LIST, body=patch, content_type=merge)
    # The name keeps the user's spelling of the repository.
    repository = name.removesuffix(":" + entry["name"].rpartition(":")[2])
    return PinnedImage(f"{repository}:{pinned.rpartition(':')[2]}", entry["name"], entry.get("nodes") or [])
