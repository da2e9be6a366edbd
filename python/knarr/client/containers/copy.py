"""Copies files to and from a container, whose own tar packs and unpacks them. Everything here blocks.

Source: kubectl `pkg/cmd/cp`.
"""

import posixpath
import shlex
import tarfile
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final, cast

from knarr.client.containers.remote import STDOUT, CommandFailed, Session
from knarr.client.containers.unpack import OnSkip, unpack
from knarr.client.errors import ApiError
from knarr.client.wire import finish
from knarr.kits.system.presence import is_dir, is_symlink

_BLOCK_BYTES: Final = 32 << 10


@dataclass(frozen=True, slots=True)
class Container:
    """Callbacks that run a command in a container and receive its output."""

    start: Callable[[Sequence[str], bool], Session]  # start(command, has_stdin) runs a command, with a blocking wire
    output: Callable[[int, bytes], None]  # output(channel, data) receives what tar prints


def _read_messages(session: Session) -> Iterator[tuple[int, bytes]]:
    while (message := finish(session.read())) is not None:
        yield message


# ---- to a container ----


def is_directory(container: Container, path: str) -> bool:
    """Whether the path is a directory in the container. A failure gives False; the copy will report it."""
    try:
        session = container.start(["test", "-d", path], False)
        for _ in _read_messages(session):
            pass
    except ApiError:
        return False
    return session.exit_code == 0


def upload(container: Container, source: Path, path: str, *, preserve: bool = True) -> Session:
    """Copy the local `source` to `path` in the container. preserve: whether to keep owners and permissions.

    Returns tar's ended session. Raises OSError, ApiError.
    """
    path = posixpath.normpath(path)
    options = [] if preserve else ["--no-same-permissions", "--no-same-owner"]
    session = container.start(["tar", *options, "-xmf", "-", "-C", posixpath.dirname(path) or "."], True)
    packer = _ArchiveSender(session, source, posixpath.basename(path))
    packer.start()
    for message in _read_messages(session):
        container.output(*message)
    packer.join()
    if packer.error is not None:
        raise packer.error
    return session


class _ArchiveSender(threading.Thread):
    """Sends an archive to a command, while another thread reads the command's output."""

    def __init__(self, session: Session, source: Path, name: str) -> None:
        super().__init__(daemon=True)
        self._session, self._source, self._name_inside = session, source, name
        self.error: OSError | None = None

    def write(self, data: bytes) -> int:
        finish(self._session.write(data))
        return len(data)

    def run(self) -> None:
        stream = cast(IO[bytes], self)
        try:
            try:
                with tarfile.open(None, "w|", stream, _BLOCK_BYTES, format=tarfile.GNU_FORMAT) as archive:
                    for path, name in _walk_files(self._source, self._name_inside):
                        archive.add(path, name, recursive=False)
            except OSError as error:
                self.error = error
            finish(self._session.close_stdin())
        except ApiError:
            return  # the command has ended early; its exit code says why


def _walk_files(path: Path, name: str) -> Iterator[tuple[Path, str]]:
    """Yield everything below a path, with its name in the archive. Directories are left out unless they are empty, so
    that directories which exist in the container keep their permissions."""
    inside = sorted(path.iterdir()) if is_dir(path) and not is_symlink(path) else []
    if not inside:
        yield path, name
    for each in inside:
        yield from _walk_files(each, f"{name}/{each.name}")


# ---- from a container ----


def download(
    container: Container,
    path: str,
    target: Path,
    *,
    skip: OnSkip | None = None,  # see `unpack`
    retries: int = 0,  # how often to resume after a failure; -1 for no limit
    report: Callable[[str], None] = lambda _: None,  # gets a message for each retry
) -> Session:
    """Copy the container's `path` to the local `target`, and return tar's ended session. Raises OSError, ApiError."""
    archive = _RemoteArchive(container, path, retries, report)
    try:
        with tarfile.open(fileobj=cast(IO[bytes], archive), mode="r|", bufsize=_BLOCK_BYTES) as opened:
            unpack(opened, packed_name(path), target, skip)
    except tarfile.ReadError:
        if not archive.finish().exit_code:
            raise OSError("unexpected EOF") from None
    return archive.finish()


def packed_name(path: str) -> str:
    """The name that tar gives to a path: without a leading `/`, and without everything up to the last `..`."""
    steps = path.lstrip("/\\").split("/")
    while ".." in steps:
        steps = steps[steps.index("..") + 1 :]
    return "/".join(step for step in steps if step not in ("", "."))


class _RemoteArchive:
    """A file-like reader of tar's output in the container. After a failure, it resumes at the same byte."""

    def __init__(self, container: Container, path: str, retries_max: int, report: Callable[[str], None]) -> None:
        self._container, self._path, self._retries_max, self._report = container, path, retries_max, report
        self._retries = 0
        self._bytes = 0
        self._start_tar(0)

    def _start_tar(self, first: int) -> None:
        command = ["tar", "cf", "-", self._path]
        if self._retries_max:
            command = ["sh", "-c", f"{shlex.join(command)} | tail -c+{first}"]
        self._session = self._container.start(command, False)
        self._messages = _read_messages(self._session)

    def read(self, size: int) -> bytes:
        """Return the next chunk, regardless of `size`."""
        while True:
            lost: ApiError | None = None
            try:
                for channel, data in self._messages:
                    if channel == STDOUT:
                        self._bytes += len(data)
                        return data
                    self._container.output(channel, data)
            except ApiError as error:
                if isinstance(error, CommandFailed) and not self._bytes:  # tar could not be started
                    raise
                lost = error
            if self._session.exit_code:
                return b""
            if 0 <= self._retries_max <= self._retries:
                self._report(f"Dropping out copy after {self._retries} retries")
                if lost is not None:
                    raise lost
                return b""
            self._retries += 1
            self._report(f"Resuming copy at {self._bytes} bytes, retry {self._retries}/{self._retries_max}")
            self._start_tar(self._bytes + 1)

    def finish(self) -> Session:
        """Wait for tar to exit. Its messages after the archive are passed on only if tar has failed."""
        rest = [message for message in self._messages if message[0] != STDOUT]
        for message in rest if self._session.exit_code else ():
            self._container.output(*message)
        return self._session
