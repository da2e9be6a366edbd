"""Moves the files of an image's VOLUME from a terminating pod into the claim that its successor mounts at that path.

    agent/handovers/NAMESPACE/CLAIM-UID/files    the directory, from the end of one pod to the start of the next
    agent/handovers/NAMESPACE/CLAIM-UID/         without `files`: the move into the volume may be unfinished

The files are moved after the container has stopped, so a database's files are consistent. The pod is not deleted until
the files are saved. Only `knarr compose up` of 0.6 asks for this, so the module goes when 0.6 is no longer supported.
"""

import errno
import json
import logging
import posixpath
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from knarr.conventions.docker_habits import HAND_OVER
from knarr.kits import tree
from knarr.kits.objects import annotations_of
from knarr.kits.system.paths import make_directory, sync_directory
from knarr.kits.system.presence import glob, is_dir

from ..errors import AgentError
from .disk_queue import in_disk_thread
lazy from ..images.store import ImageStore
lazy from ..runtime import Container
lazy from . import filling

if TYPE_CHECKING:
    from ..pods import v1

log = logging.getLogger(__name__)

FILES: Final = "files"
#: Handover directories do not count against a namespace's disk share, so their number and their age are limited.
NAMESPACE_ENTRIES_MAX: Final = 32
KEPT_SECONDS: Final = 7 * 24 * 3600.0
_UID: Final = re.compile(r"[-0-9a-f]{36}")


def handovers_directory(pods_dir: Path) -> Path:
    return pods_dir.with_name("handovers")


def wanted_claims(pod: v1.Pod) -> dict[str, str]:
    """Read the pod's handover annotation: the uid of the receiving claim, by path. Invalid entries are left out."""
    with suppress(AttributeError, KeyError, TypeError, ValueError):
        return {path: uid for path, uid in json.loads(annotations_of(pod)[HAND_OVER]).items() if _UID.fullmatch(uid)}
    return {}


async def hand_over(
    pod: v1.Pod, containers: Iterable[Container], pods_dir: Path, open_store: Callable[[], ImageStore]
) -> None:
    """Hand over the files of a pod whose containers have stopped. The call can be repeated. Raises OSError."""
    claims = wanted_claims(pod)
    runs = [each for each in containers if each.name == pod["spec"]["containers"][0]["name"] and each.started_at]
    if not claims or not runs:
        return
    store = open_store()
    try:
        directories = await store.volume_directories(max(runs, key=lambda each: each.attempt).id)
    except AgentError as error:
        raise OSError(f"cannot find the directories of the image's VOLUMEs: {error.message}") from None
    finally:
        await store.close()
    parent = handovers_directory(pods_dir) / pod["metadata"]["namespace"]
    for path, source in directories.items():
        if uid := claims.get(posixpath.normpath("/" + path.lstrip("/"))):
            await in_disk_thread(partial(set_aside, source, parent / uid))


def set_aside(source: Path, entry: Path) -> None:
    """Save a directory as a handover entry, which appears with all its files or not at all. Blocks. Raises OSError."""
    partial_entry = entry.with_suffix(".new")
    make_directory(entry.parent.parent, 0o700)
    make_directory(entry.parent, 0o700)
    if is_dir(source):
        if len(set(entry.parent.iterdir()) - {entry, partial_entry}) >= NAMESPACE_ENTRIES_MAX:
            raise OSError(errno.EDQUOT, "too many of the namespace's directories wait for their claims")
        tree.remove(partial_entry)
        make_directory(partial_entry, 0o700)
        try:
            source.rename(partial_entry / FILES)
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
            (partial_entry / FILES).mkdir()
            filling.fill(partial_entry / FILES, source, "/")
        sync_directory(partial_entry)
    if is_dir(partial_entry / FILES):
        tree.remove(entry)  # The entry is from an earlier pod.
        partial_entry.rename(entry)
        sync_directory(entry.parent)


def take_over(volume: Path, entry: Path) -> None:
    """Move an entry's files into an empty volume. Blocks. Raises OSError."""
    if not is_dir(entry):
        return
    if is_dir(entry / FILES) and not filling.needs_filling(volume):
        return  # The files were already copied, or the volume has other data. The entry stays until it expires.
    filling.move_in(volume, entry / FILES)
    tree.remove(entry)


def remove_expired(directory: Path, now: float) -> None:
    """Remove the handovers that have expired. Blocks."""
    for entry in glob(directory, "*/*"):
        with suppress(OSError):
            if now - entry.stat().st_mtime > KEPT_SECONDS:
                log.warning("removing the files of an image's VOLUME, which no pod has taken", extra={"path": entry})
                tree.remove(entry)
