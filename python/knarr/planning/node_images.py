"""Which images a node has. A copy keeps only checksums of their names, because the lists are most of a Node's size."""

import zlib
from typing import Final

from knarr.client.protocol import Object
from knarr.kits.objects import annotations_of, at

#: An annotation of a copy's Node. It holds the checksums, separated by spaces, and `_WHOLE` if the list is complete.
IMAGES: Final = "knarr.dev/real-images"
_WHOLE: Final = "whole"
_AGENT: Final = "knarr.dev/volumes"  # Every agent sets this annotation, and no kubelet does.
#: A node lists at most this many images, and this many names for each. Source: kubelet's `nodeStatusMaxImages` and
#: `MaxNamesPerImageInNodeStatus`, and agent/node/image_status.py.
_IMAGES_MAX: Final = 50
_NAMES_MAX_OF_KUBELET: Final = 5
_NAMES_MAX_OF_KNARR: Final = 10


def summarize_images(node: Object) -> str:
    """Compute the value of the `IMAGES` annotation from a real Node."""
    images = [each.get("names") or () for each in at(node, "status", "images") or ()]
    is_knarr = _AGENT in annotations_of(node)
    names_max = _NAMES_MAX_OF_KNARR if is_knarr else _NAMES_MAX_OF_KUBELET
    is_whole = 0 < len(images) < _IMAGES_MAX and all(len(names) < names_max for names in images)
    words = [_checksum(name) for names in images for name in names]
    if is_whole:
        words.append(_WHOLE)
    return " ".join(words)


def has_image(node: Object, full_name: str) -> bool | None:
    """Whether a copy's Node has an image. None if its list is missing, or may be cut off."""
    known = annotations_of(node).get(IMAGES, "").split()
    if _checksum(full_name) in known:
        return True
    return False if _WHOLE in known else None


def _checksum(name: str) -> str:
    """The checksum of an image's name. If the name has a digest, only the digest counts."""
    return format(zlib.crc32(name.rpartition("@")[2].encode()), "x")
