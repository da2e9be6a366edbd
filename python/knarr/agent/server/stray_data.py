"""Finds two kinds of stray data: data written outside a container's empty claims, and data that is lost with the pod.

What a container has written outside its volumes is in the upper directory of its overlay, or in the directories that
the runtime makes for the image's VOLUMEs. Programs also keep caches and generated settings there. So the verdict is
certain only for a file that is named like a database file. All functions block.
"""

import os
import re
import stat
from collections.abc import Callable, Container, Generator, Iterator, Sequence
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from knarr.conventions.container_troubles import State, Trouble
from knarr.conventions.scratch_space import DISPOSABLE_NAME, SYSTEM_DIRECTORY, is_scratch_path

from .container_mounts import RunningContainer, open_in_root

ENTRIES_MAX: Final = 2000  # the most entries per directory tree
DEPTH_MAX: Final = 12
START_UP_SECONDS: Final = 30.0  # A file written this soon after a start can be recreated by the next start.
_START_LAG_SECONDS: Final = 5.0  # The runtime's start time lags behind the process's real start.
LARGE_BYTES: Final = 1 << 20
_OPEN: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_DATABASE: Final = re.compile(
    r"(?i).*\.(sqlite3?|db|rdb|aof|ibd|wt|sst|ldb)(-wal)?|PG_VERSION|ibdata1|WiredTiger|MANIFEST-\d+"
)
_IMAGE_VOLUME: Final = re.compile(r".*/(containers/[0-9a-f]{64}/volumes/[0-9a-f]{64}|volumes/[0-9a-f]{64}/_data)")
_UPPER: Final = re.compile(r"(?:^|,)upperdir=([^,]+)")

File = tuple[PurePosixPath, os.stat_result]


class _Mount(NamedTuple):
    source: str  # the path in the mount's file system
    point: str
    options: str


def find_stray_data(container: RunningContainer, claims: Sequence[tuple[str, str]]) -> Trouble | None:
    """Find data that a container has written outside its claims, if those claims are empty.

    claims: the path and the name of each claim that the container mounts writable.
    """
    try:
        return _find(container, claims)
    except FileNotFoundError, ProcessLookupError:  # The container has ended.
        return None
    except OSError as error:
        return Trouble("unexamined", container.name, detail=error.strerror or str(error))


def _find(container: RunningContainer, claims: Sequence[tuple[str, str]]) -> Trouble | None:
    root = container.processes[0] / "root"
    if not claims:
        return None
    mounts = _read_mounts(container)
    if not all(_is_empty(root, path, {each.point for each in mounts}) for path, _ in claims):
        return None
    suspect = None
    path, claim = claims[0]
    for file, status in _written_files(root, mounts):
        is_late = status.st_mtime > container.started + START_UP_SECONDS
        # Ignore old files: they come from the image, and a chown has copied them into the container's layer.
        is_own = status.st_mtime > container.started - START_UP_SECONDS
        if is_own and _DATABASE.fullmatch(file.name):
            return Trouble("data-beside-claim", container.name, path, claim, str(file))
        if is_late or (is_own and status.st_size >= LARGE_BYTES):
            suspect = suspect or Trouble("files-beside-claim", container.name, path, claim, str(file))
    return suspect


def find_unkept_data(container: RunningContainer, paths: Sequence[str], prepared: float) -> Iterator[Trouble]:
    """Find data in the volumes that are deleted with the pod: the volumes at `paths`, and the image's VOLUMEs.

    prepared: when the init containers ended. Older files do not count, because a new pod would recreate them.
    """
    try:
        mounts = _read_mounts(container)
    except OSError:  # Reporting nothing is safe: the client then assumes that there may be data.
        return
    of_image = [each.point for each in mounts if _IMAGE_VOLUME.fullmatch(each.source)]
    since = dict.fromkeys(of_image, container.started - _START_LAG_SECONDS) | dict.fromkeys(paths, prepared)
    points = {each.point for each in mounts}
    for path in (each for each in since if not is_scratch_path(each)):
        with (
            suppress(OSError),
            open_in_root(container.processes[0] / "root", path) as (directory, point),
            closing(_walk(directory, ".", PurePosixPath(point), points.__contains__)) as entries,
        ):
            state, file = _judge_files(list(islice(entries, ENTRIES_MAX)), since[path], container.started)
            if file and path in of_image:
                yield Trouble("data-in-image-volume", container.name, path, detail=file)
            yield Trouble(state, container.name, path, detail=file)


def _judge_files(entries: Sequence[File], since: float, started: float) -> tuple[State, str]:
    """Decide whether the files written after `since` are data. Returns the state, and a file as evidence (or "")."""
    suspect = ""
    for file, status in entries:
        if stat.S_ISREG(status.st_mode) and status.st_size and status.st_mtime > since:
            if _DATABASE.fullmatch(file.name) or status.st_mtime > started + START_UP_SECONDS:
                return "unkept-data", str(file)
            suspect = suspect or str(file)
    return ("unkept-files" if suspect or len(entries) == ENTRIES_MAX else "unkept-nothing"), suspect


def _read_mounts(container: RunningContainer) -> list[_Mount]:
    lines = os.fsdecode((container.processes[0] / "mountinfo").read_bytes()).split("\n")[:-1]
    return [_Mount(fields[3], fields[4], fields[-1]) for fields in (line.split(" ") for line in lines)]


def _is_empty(root: Path, path: str, mount_points: Container[str]) -> bool:
    """Whether a claim has nothing but directories, logs and the like. Mounts below the claim are ignored."""
    try:
        with (
            open_in_root(root, path) as (directory, point),
            closing(_walk(directory, ".", PurePosixPath(point), mount_points.__contains__)) as entries,
        ):
            kinds = (stat.S_ISDIR(status.st_mode) for _, status in entries)
            return all(is_directory and count < ENTRIES_MAX for count, is_directory in enumerate(kinds))
    except OSError:  # A subPath may be a file. The examination of the mounts reports other errors.
        return False


def _written_files(root: Path, mounts: Sequence[_Mount]) -> Iterator[File]:
    for source, point, options in mounts:
        if point == "/" and (upper := _UPPER.search(options)):
            yield from _list_files(None, upper[1], point)
        elif _IMAGE_VOLUME.fullmatch(source) and not any(map(DISPOSABLE_NAME.fullmatch, point.split("/"))):
            with open_in_root(root, point) as (directory, _):
                yield from _list_files(directory, ".", point)


def _list_files(parent: int | None, name: str, point: str) -> list[File]:
    """The non-empty files among a tree's first ENTRIES_MAX entries. point: the tree's path in the container."""
    with closing(_walk(parent, name, PurePosixPath(point), SYSTEM_DIRECTORY.fullmatch)) as entries:
        first = islice(entries, ENTRIES_MAX)
        return [(file, status) for file, status in first if stat.S_ISREG(status.st_mode) and status.st_size]


def _walk(parent: int | None, name: str, path: PurePosixPath, is_skipped: Callable[[str], object]) -> Generator[File]:
    """Yield the files of a tree, without following links or changing access times."""
    directory = os.open(name, _OPEN | os.O_NOATIME, dir_fd=parent)
    try:
        with os.scandir(directory) as listing:
            for entry in listing:
                child = path / entry.name
                if DISPOSABLE_NAME.fullmatch(entry.name) or is_skipped(str(child)):
                    continue
                with suppress(FileNotFoundError, NotADirectoryError):  # The container has just changed the entry.
                    status = entry.stat(follow_symlinks=False)
                    yield child, status
                    if stat.S_ISDIR(status.st_mode) and len(child.parts) < DEPTH_MAX:
                        yield from _walk(directory, entry.name, child, is_skipped)
    finally:
        os.close(directory)
