"""The images in a Node's status. Pure.

As with kubelet, the list has a limit. `knarr image` must know of every loaded image, so an annotation has a short hash
for each loaded image that does not fit.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from knarr.kits.system.paths import short_id

from ..runtime import Image

IMAGES_MAX: Final = 50
NAMES_MAX: Final = 10
MORE_IMAGES_ANNOTATION: Final = "knarr.dev/more-loaded-images"


def listed_images(images: Iterable[Image], loaded: Mapping[str, str]) -> list[dict[str, Any]]:
    """The images for the Node's status.

    Loaded images come first, then the largest. loaded: maps each tag to its name with digest, newest first.
    """
    ranks = {tag: rank for rank, tag in enumerate(loaded)}

    def rank(tag: str) -> int:
        return ranks.get(tag, len(ranks))

    def names(image: Image) -> list[str]:
        tags = sorted(image.tags, key=rank)[:NAMES_MAX]
        references = [loaded[tag] for tag in tags if tag in loaded]
        return list(dict.fromkeys([*image.digests[:NAMES_MAX], *references, *tags]))

    named = [image for image in images if image.tags or image.digests]
    named.sort(key=lambda image: (min(map(rank, image.tags), default=len(ranks)), -image.size))
    return [{"names": names(image), "sizeBytes": image.size} for image in named[:IMAGES_MAX]]


def more_loaded_images(listed: Iterable[Mapping[str, Any]], loaded: Mapping[str, str]) -> str:
    """The value of the annotation: a short hash for each loaded image that is not in `listed`."""
    shown = {name for image in listed for name in image["names"]}
    if not shown:  # The runtime is down.
        return ""
    return ",".join(sorted(short_id(tag, reference) for tag, reference in loaded.items() if tag not in shown))


def reports_image(node: Mapping[str, Any], tag: str, reference: str) -> bool:
    """Whether a Node says that it has a loaded image."""
    if any({tag, reference} <= set(image["names"]) for image in node.get("status", {}).get("images") or ()):
        return True
    return short_id(tag, reference) in (node["metadata"].get("annotations") or {}).get(MORE_IMAGES_ANNOTATION, "")
