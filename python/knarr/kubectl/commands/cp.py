"""kubectl cp: copies files and folders to and from a container, whose own tar packs and unpacks them.

Source: kubectl `pkg/cmd/cp`.
"""

from __future__ import annotations

import os
import posixpath
import shlex
import shutil
import stat
import tarfile
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import IO, TYPE_CHECKING, Final, NamedTuple, cast

from knarr.client.errors import ApiError
from knarr.client.wire import finish
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.remote.streams import check, connect, put, read, show
from knarr.kubectl.session import Place, Session
from knarr.kubectl.workloads.pods import CONTAINER, container_to_use
from knarr.sdk.streams import STDOUT

if TYPE_CHECKING:
    from knarr.sdk.streams import Session as Remote

_BLOCK_BYTES: Final = 32 << 10
Tell = Callable[[str], None]


class Spec(NamedTuple):
    """A file on this machine, or with `pod` in a container."""

    path: str
    pod: str = ""
    namespace: str = ""


def parse(text: str) -> Spec:
    """`file`, `pod:file` or `namespace/pod:file`. Raises CommandError."""
    place, colon, path = text.partition(":")
    if not colon:
        return Spec(_trimmed(text))
    namespace, slash, pod = place.rpartition("/")
    if not place or "/" in namespace:
        raise CommandError("filespec must match the canonical format: [[namespace/]pod:]file/path")
    return Spec(_trimmed(path), pod, namespace if slash else "")


def _trimmed(path: str) -> str:
    return path[:-1] if path.endswith("/") and path != "/" else path


def _cp(session: Session, line: Line) -> None:
    if len(line.words) != 2:
        raise CommandError("source and destination are required")
    source, target = (parse(word) for word in line.words)
    if source.pod and target.pod:
        raise CommandError("one of src or dest must be a local file specification")
    if not source.path or not target.path:
        raise CommandError("filepath can not be empty")
    if source.pod:
        _download(session, source, target.path)
    elif target.pod:
        _upload(session, source.path, target)
    else:
        raise CommandError("one of src or dest must be a remote file specification")


def _start(session: Session, spec: Spec, command: Sequence[str], tell: Tell | None, *, stdin: bool = False) -> Remote:
    place = Place(session.kind("pods"), spec.namespace or session.namespace, spec.pod)
    container = container_to_use(session.get(place.path()), session.flags.container, tell)
    return connect(session, place, container, command, stdin=stdin)


# ---- to a container ----


def _upload(session: Session, source: str, target: Spec) -> None:
    if not os.path.exists(source):
        raise CommandError(f"{source} doesn't exist in local filesystem")
    path = target.path
    if _is_folder(session, target):
        path = posixpath.join(path, os.path.basename(source) or source)
    path = posixpath.normpath(path)
    command = ["tar", "-xmf", "-", "-C", posixpath.dirname(path) or "."]
    if session.flags.no_preserve:
        command[1:1] = ["--no-same-permissions", "--no-same-owner"]
    remote = _start(session, target, command, session.warn, stdin=True)
    packing = _Packing(remote, source, posixpath.basename(path))
    packing.start()
    show(remote)
    check(session, remote)
    packing.join()
    if packing.error is not None:
        raise packing.error


def _is_folder(session: Session, spec: Spec) -> bool:
    """Any failure means no: the copy itself will report it."""
    try:
        remote = _start(session, spec, ["test", "-d", spec.path], None)
        for _ in read(remote):
            pass
    except (ApiError, CommandError):
        return False
    return remote.exit_code == 0


class _Packing(threading.Thread):
    """Sends an archive to a command, while the main thread reads what it prints."""

    def __init__(self, remote: Remote, source: str, name: str) -> None:
        super().__init__(daemon=True)
        self._remote, self._source, self._name = remote, source, name
        self.error: OSError | None = None

    def write(self, data: bytes) -> int:
        finish(self._remote.write(data))
        return len(data)

    def run(self) -> None:
        try:
            try:
                with tarfile.open(fileobj=cast(IO[bytes], self), mode="w|", bufsize=_BLOCK_BYTES) as archive:
                    for path, name in _files(Path(self._source), self._name):
                        _add(archive, path, name)
            except OSError as error:
                self.error = error
            finish(self._remote.close_stdin())
        except ApiError:
            return  # the command has ended early; its exit code says why


def _files(path: Path, name: str) -> Iterator[tuple[Path, str]]:
    """Everything below a path, with its name in the archive. Folders are created for their files."""
    inside = sorted(path.iterdir()) if path.is_dir() and not path.is_symlink() else []
    if not inside:
        yield path, name
    for each in inside:
        yield from _files(each, f"{name}/{each.name}")


def _add(archive: tarfile.TarFile, path: Path, name: str) -> None:
    status = path.lstat()
    member = tarfile.TarInfo(name)
    member.mode, member.mtime = stat.S_IMODE(status.st_mode), int(status.st_mtime)
    member.uid, member.gid = status.st_uid, status.st_gid
    if stat.S_ISDIR(status.st_mode):
        member.type = tarfile.DIRTYPE
        archive.addfile(member)
    elif stat.S_ISLNK(status.st_mode):
        member.type, member.linkname = tarfile.SYMTYPE, os.readlink(path)
        archive.addfile(member)
    else:
        member.size = status.st_size
        with path.open("rb") as file:
            archive.addfile(member, file)


# ---- from a container ----


def _download(session: Session, source: Spec, target: str) -> None:
    archive = _Archive(session, source)
    try:
        with tarfile.open(fileobj=cast(IO[bytes], archive), mode="r|", bufsize=_BLOCK_BYTES) as opened:
            _unpack(session, opened, source, target)
    except tarfile.TarError:
        archive.finish()  # raises the reason, if tar has failed
        raise CommandError("unexpected EOF") from None
    archive.finish()


class _Archive:
    """What tar writes in the container, as a file. After a failure, it continues at the same byte."""

    def __init__(self, session: Session, source: Spec) -> None:
        self._session, self._source = session, source
        self._retries = 0
        self._bytes = 0
        self._begin(0)

    def _begin(self, first: int) -> None:
        path = self._source.path
        command = ["tar", "cf", "-", path]
        if self._session.flags.retries:
            command = ["sh", "-c", f"tar cf - {shlex.quote(path)} | tail -c+{first}"]
        self._remote = _start(self._session, self._source, command, self._session.say)
        self._messages = read(self._remote)

    def read(self, size: int) -> bytes:
        """The next bytes, however many there are."""
        while True:
            lost: ApiError | None = None
            try:
                for channel, data in self._messages:
                    if channel == STDOUT:
                        self._bytes += len(data)
                        return data
                    put(data)
            except ApiError as error:
                lost = error
            if self._remote.exit_code:
                return b""
            most = self._session.flags.retries
            if most >= 0 and self._retries >= most:
                self._session.say(f"Dropping out copy after {self._retries} retries")
                if lost is not None:
                    raise lost
                return b""
            self._retries += 1
            self._session.say(f"Resuming copy at {self._bytes} bytes, retry {self._retries}/{most}")
            self._begin(self._bytes + 1)

    def finish(self) -> None:
        """Raises Exit if tar has failed. What it says after the archive is only printed then."""
        said = b"".join(data for channel, data in self._messages if channel != STDOUT)
        if self._remote.exit_code:
            put(said)
        check(self._session, self._remote)


def packed_name(path: str) -> str:
    """The name that tar gives to a path: without a leading `/` or `../`."""
    path = posixpath.normpath(path.lstrip("/\\") or ".")
    while path.startswith("../"):
        path = path[3:]
    return "" if path in (".", "..") else path


def _unpack(session: Session, archive: tarfile.TarFile, source: Spec, target: str) -> None:
    prefix, links = packed_name(source.path), 0

    def local(name: str) -> str:
        if not name.startswith(prefix):
            raise CommandError("tar contents corrupted")
        return os.path.normpath(f"{target}/{name[len(prefix) :]}")

    def is_outside(path: str) -> bool:
        return os.path.relpath(path, target).split(os.sep)[0] == os.pardir

    for member in archive:
        path = local(member.name)
        if is_outside(path) or (member.islnk() and is_outside(local(member.linkname))):
            session.warn(f'warning: file "{path}" is outside target destination, skipping')
        elif member.issym():
            advice = f'{session.program} exec -n "{source.namespace}" "{source.pod}" -- tar cf - "{source.path}"'
            hint = "" if links else f' (consider using "{advice} | tar xf -")'
            session.warn(f'warning: skipping symlink: "{path}" -> "{member.linkname}"{hint}')
            links += 1
        elif member.isdir():
            os.makedirs(path, exist_ok=True)
        else:
            os.makedirs(os.path.dirname(path) or ".", exist_ok=True)
            if member.islnk():  # the same file as an earlier one
                shutil.copyfile(local(member.linkname), path)
            else:
                _write(archive, member, path)


def _write(archive: tarfile.TarFile, member: tarfile.TarInfo, path: str) -> None:
    content = archive.extractfile(member)
    with open(path, "wb") as file:
        while content is not None and (data := content.read(_BLOCK_BYTES)):
            file.write(data)


COMMAND = Command(
    usage="SOURCE TARGET [-c CONTAINER] [flags]",
    help="Copy files and folders to and from a container. One of the two is [NAMESPACE/]POD:PATH.",
    run=_cp,
    flags=(
        CONTAINER,
        Flag("no-preserve", "Do not keep owners and permissions in the container.", default=False),
        Flag("retries", "How often to continue a copy from a container after a failure. -1: always.", default=0),
    ),
)
