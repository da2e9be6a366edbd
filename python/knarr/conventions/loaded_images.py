"""Where the cluster lists the images that were loaded instead of pulled; agent/images/image_list.py has the format."""

from typing import Final

NAMESPACE: Final = "kube-system"
LIST: Final = "knarr-images"
LOADED_PREFIX: Final = "loaded.knarr.dev/"
REMOVED_PREFIX: Final = "removed.knarr.dev/"
#: The reasons of a container that waits for a loaded image: it is on its way, or it is not expected to come.
COPY_PENDING: Final = "ImageCopyPending"
COPY_FAILED: Final = "ErrImageCopy"
_DIGITS: Final = 12
_TAG_LENGTH_MAX: Final = 128


def pinned_name(name: str, digest: str) -> str:
    """Append the start of the digest to the tag, unless it is there already: `web:1` becomes `web:1-3f2a91c07e55`."""
    suffix = "-" + digest.rpartition(":")[2][:_DIGITS]
    repository, _, tag = name.rpartition(":")
    return name if tag.endswith(suffix) else f"{repository}:{tag[: _TAG_LENGTH_MAX - len(suffix)]}{suffix}"
