"""Mount points inside API volumes. These volumes are read-only in the container, so the runtime cannot create them.

Source: pkg/volume/util/nested_volumes.go.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Any

from knarr.kits import tree

from ..pods.podspec import every_container
from ..runtime import Mount
from . import subpath
from .atomic import DIRECTORY_MODE, MOUNT_POINT_MODE

RUNTIME_FILES = ("/etc/hostname", "/etc/resolv.conf")
"""The runtime mounts these by itself."""


def reserve_directories(volume: Path, name: str, pod: Mapping[str, Any]) -> None:
    """Create the directories that lead to nested mounts, before the volume's files. They are then outside of the
    versions that an update removes; the kernel would detach the mount with them. Raises OSError."""
    host_paths = {each["name"] for each in pod["spec"]["volumes"] if "hostPath" in each}
    for container in every_container(pod):
        mounts = {mount["mountPath"]: mount for mount in container.get("volumeMounts") or ()}
        for outer in (path for path, mount in mounts.items() if mount["name"] == name and not _has_subpath(mount)):
            for inner, relative in _directly_below(outer, mounts):
                may_be_file = _has_subpath(mounts[inner]) or mounts[inner]["name"] in host_paths
                parts = relative.parent.parts if may_be_file else relative.parts
                # A container that is added later may find a key's link there. `create_mount_points` resolves it.
                with suppress(NotADirectoryError):
                    tree.make_directories(volume, parts, DIRECTORY_MODE)


def create_mount_points(outer: Mount, mounts: Sequence[Mount]) -> None:
    """Create a directory or file in `outer` for each of a container's mounts inside it. Raises VolumeError, OSError."""
    volume = Path(outer.host_path).resolve()
    is_file = dict.fromkeys(RUNTIME_FILES, True)
    for mount in mounts:
        source = Path(mount.host_path)
        is_file[mount.container_path] = source.exists() and not source.is_dir()
    for inner, relative in _directly_below(outer.container_path, is_file):
        target = subpath.resolve(volume, str(relative)).relative_to(volume)
        with tree.directory(volume, target.parent.parts if is_file[inner] else target.parts, DIRECTORY_MODE) as parent:
            if is_file[inner]:
                with suppress(FileExistsError):
                    tree.create_file(target.name, b"", MOUNT_POINT_MODE, parent)


def _directly_below(outer: str, paths: Iterable[str]) -> Iterator[tuple[str, PurePosixPath]]:
    """The mount paths whose nearest enclosing mount is `outer`, each with its path from there."""
    base, cleaned = _clean(outer), {_clean(path): path for path in paths}
    for inner, path in cleaned.items():
        if next((parent for parent in inner.parents if parent in cleaned), None) == base:
            yield path, inner.relative_to(base)


def _clean(path: str) -> PurePosixPath:
    return PurePosixPath(posixpath.normpath("/" + path.lstrip("/")))


def _has_subpath(mount: Mapping[str, Any]) -> bool:
    return bool(mount.get("subPath") or mount.get("subPathExpr"))
