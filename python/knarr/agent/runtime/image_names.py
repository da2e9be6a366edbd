"""Chooses among the names of an image. A runtime may report any of them, even a name that only another pod uses."""

from knarr.kits.text.image_references import full_name

from . import Image


def repository_of(image: str) -> str:
    """Return the image's name with its registry, and without tag or digest."""
    return full_name(image.partition("@")[0]).rpartition(":")[0]


def digest_name(image: Image, requested: str) -> str:
    """Return the image's REPOSITORY@DIGEST name for the repository of `requested`. Falls back to the image's id."""
    own = [name for name in image.digests if repository_of(name) == repository_of(requested)]
    exact = [name for name in own if name.partition("@")[2] == requested.partition("@")[2]]
    return (exact or own or [image.id])[0]


def registry_digest(image: Image, requested: str, target: str) -> str:
    """The digest under which a registry has the image that was requested; empty if no registry is known to have it.

    target: the digest that the tag pointed to when it was pulled, if that is known.
    """
    own = [name.partition("@")[2] for name in image.digests if repository_of(name) == repository_of(requested)]
    if (wanted := requested.partition("@")[2] or target) in own:
        return wanted
    # With the containerd image store, Docker lists an image's id as a digest even if the image was never pushed.
    return next((digest for digest in own if digest != image.id), "")
