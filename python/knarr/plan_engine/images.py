"""The images that a pod cannot pull, and whether a node has them."""

import re
from collections.abc import Iterator
from functools import cached_property
from typing import Final, NamedTuple

from knarr.client import resources
from knarr.client.protocol import Object
from knarr.kits.objects import at, name_of
from knarr.plan_engine.inventory import Inventory
from knarr.planning.node_images import has_image
lazy from knarr.agent.images.image_list import entries
lazy from knarr.containerd import full_name

#: Matches the image names that no registry serves. Podman names its local builds `localhost/...`, and `.invalid` is
#: reserved for hosts that never resolve.
_WITHOUT_REGISTRY: Final = re.compile(r"(localhost|[^/]*\.invalid)/")
LOADED_IMAGES: Final = ("kube-system", "knarr-images")


class MissingImage(NamedTuple):
    """An image that a node lacks. is_certain: False if the node does not list all of its images."""

    name: str
    why: str  # why the image cannot be pulled
    is_certain: bool


def local_images(spec: Object) -> Iterator[tuple[str, str]]:
    """The images of a pod's spec that must be on its node already, each with the reason."""
    for container in (*(spec.get("initContainers") or ()), *spec["containers"]):
        image = container.get("image", "")
        if container.get("imagePullPolicy") == "Never":
            yield image, "its pull policy is Never"
        elif _WITHOUT_REGISTRY.match(image):
            yield image, "no registry has that name"


def full_image_name(image: str) -> str:
    return full_name(image)


def loaded_images(config_map: Object | None) -> dict[str, tuple[str, ...]]:
    """Map the full name of each image from `knarr image load` to the nodes that get it. Empty means all nodes."""
    if not config_map:
        return {}
    return {name: each.nodes for each in entries(config_map) for name in (each.name, each.reference)}


class NodeImages:
    """The images on the nodes. Create this before the change, when all running pods are real."""

    def __init__(self, inventory: Inventory) -> None:
        self._inventory = inventory
        self._running = [pod for pod in inventory.state.pods.values() if pod.is_ready]

    @cached_property
    def _in_use(self) -> set[tuple[str, str]]:
        return {(pod.node, image) for pod in self._running for image in pod.images}

    @cached_property
    def _loaded(self) -> dict[str, tuple[str, ...]]:
        return loaded_images(self._inventory.get(resources.CONFIG_MAPS, LOADED_IMAGES))

    def missing(self, spec: Object, node: Object) -> MissingImage | None:
        """The first image that a pod lacks on a node. A hollow node starts any image."""
        if (at(node, "status", "nodeInfo", "containerRuntimeVersion") or "").startswith("hollow:"):
            return None
        found = []
        for image, why in local_images(spec):
            name = full_image_name(image)
            is_listed = has_image(node, name)
            is_loaded = name in self._loaded and name_of(node) in (self._loaded[name] or [name_of(node)])
            if not is_listed and not is_loaded and (name_of(node), image) not in self._in_use:
                found.append(MissingImage(image, why, is_certain=is_listed is False))
        return max(found, key=lambda each: each.is_certain, default=None)
