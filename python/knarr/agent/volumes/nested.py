"""Creates mount points inside API volumes. These volumes are read-only in the container, so the runtime cannot do it.

Source: pkg/volume/util/nested_volumes.go.
"""

import posixpath
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any

from knarr.kits import tree
from knarr.kits.system.presence import exists, is_dir

from ..pods.podspec import every_container
from ..runtime import Mount
from . import subpath
from .atomic import DIRECTORY_MODE, MOUNT_POINT_MODE

if TYPE_CHECKING:
    from ..pods import v1

RUNTIME_FILES = ("/etc/hostname", "/etc/resolv.conf")
"""The runtime mounts these by itself."""

Parts = tuple[str, ...]
"""The components of a path."""


def nested_mount_directories(pod: v1.Pod) -> dict[str, set[Parts]]:
    """The directories that lead to nested mounts, by volume."""
    host_paths = {each["name"] for each in pod["spec"].get("volumes") or () if "hostPath" in each}
    found: dict[str, set[Parts]] = {}
    for container in every_container(pod):
        mounts = {mount["mountPath"]: mount for mount in container.get("volumeMounts") or ()}
        for outer, inner, relative in _nested_paths(mounts):
            if not _has_subpath(mounts[outer]):
                may_be_file = _has_subpath(mounts[inner]) or mounts[inner]["name"] in host_paths
                found.setdefault(mounts[outer]["name"], set()).add(relative[:-1] if may_be_file else relative)
    return found


def reserve_directories(volume: Path, reserved: Iterable[Parts]) -> None:
    """Create the directories for nested mounts before the volume's files are written. Otherwise a mount point could lie
    in a versioned directory, and removing that version would detach the mount. Raises OSError."""
    for parts in reserved:
        # For a container added later, the path may already be a key's symlink. `create_mount_point` handles that.
        with suppress(NotADirectoryError):
            tree.make_directories(volume, parts, DIRECTORY_MODE)


def mount_points(mounts: Sequence[Mount]) -> dict[str, list[tuple[Parts, Path | None]]]:
    """Map each mount's container path to the mounts directly inside it, as pairs of relative path and source. The
    source is None for RUNTIME_FILES."""
    sources = dict.fromkeys(RUNTIME_FILES) | {mount.container_path: Path(mount.host_path) for mount in mounts}
    found: dict[str, list[tuple[Parts, Path | None]]] = {}
    for outer, inner, relative in _nested_paths(sources):
        found.setdefault(outer, []).append((relative, sources[inner]))
    return found


def create_mount_point(outer: Mount, relative: Parts, source: Path | None) -> None:
    """Create a directory or file in `outer`. Raises VolumeError, OSError."""
    volume = Path(outer.host_path).resolve()
    is_file = source is None or (exists(source) and not is_dir(source))
    target = subpath.resolve(volume, "/".join(relative)).relative_to(volume)
    with tree.open_directory(volume, target.parent.parts if is_file else target.parts, DIRECTORY_MODE) as parent:
        if is_file:
            with suppress(FileExistsError):
                tree.create_file(target.name, b"", MOUNT_POINT_MODE, parent)


def _nested_paths(paths: Iterable[str]) -> Iterator[tuple[str, str, Parts]]:
    """For each nested mount, yield the nearest enclosing path, its own path, and the relative path between them."""
    cleaned = {PurePosixPath(posixpath.normpath("/" + path.lstrip("/"))).parts: path for path in paths}
    enclosing: list[tuple[Parts, str]] = []
    for parts, path in sorted(cleaned.items()):
        while enclosing and parts[: len(enclosing[-1][0])] != enclosing[-1][0]:
            enclosing.pop()
        if enclosing:
            outer_parts, outer = enclosing[-1]
            yield outer, path, parts[len(outer_parts) :]
        enclosing.append((parts, path))


def _has_subpath(mount: Mapping[str, Any]) -> bool:
    return bool(mount.get("subPath") or mount.get("subPathExpr"))
