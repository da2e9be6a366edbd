"""Chooses among the names of an image. A runtime may report any of them, even a name that only another pod uses."""

from __future__ import annotations

from knarr.containerd import full_name

from . import Image


def repository_of(image: str) -> str:
    """Return the image's name with its registry, and without tag or digest."""
    return full_name(image.partition("@")[0]).rpartition(":")[0]


def digest_name(image: Image, requested: str) -> str:
    """Return the image's REPOSITORY@DIGEST name for the repository of `requested`. Falls back to the image's id."""
    own = [name for name in image.digests if repository_of(name) == repository_of(requested)]
    exact = [name for name in own if name.partition("@")[2] == requested.partition("@")[2]]
    return (exact or own or [image.id])[0]
