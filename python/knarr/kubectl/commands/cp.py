"""kubectl cp: copies files and folders to and from a container, whose own tar packs and unpacks them.

Source: kubectl `pkg/cmd/cp`.
"""

import os
import posixpath
import sys
import tarfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from knarr.client.containers.copy import Container, download, is_directory, upload
from knarr.client.containers.remote import STDOUT, CommandFailed
from knarr.client.containers.remote import Session as Remote
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError, as_command_error
from knarr.kubectl.flags import Flag, Line
from knarr.kubectl.remote.streams import check_exit_code, connect_to_container, write_unbuffered
from knarr.kubectl.session import Place, Session
from knarr.kubectl.workloads.pods import CONTAINER, container_to_use


class FileSpec(NamedTuple):
    """A local path, or a path in a container if `pod` is set."""

    path: str
    pod: str = ""
    namespace: str = ""


def parse_file_spec(text: str) -> FileSpec:
    """Parse `file`, `pod:file` or `namespace/pod:file`. Raises CommandError."""
    place, colon, path = text.partition(":")
    if not colon:
        return FileSpec(_trim_path(text))
    namespace, slash, pod = place.rpartition("/")
    if not place or "/" in namespace:
        raise CommandError("filespec must match the canonical format: [[namespace/]pod:]file/path")
    return FileSpec(_trim_path(path), pod, namespace if slash else "")


def _trim_path(path: str) -> str:
    return path[:-1] if path.endswith("/") and path != "/" else path


def _cp(session: Session, line: Line) -> None:
    if len(line.words) != 2:
        raise CommandError("source and destination are required")
    source, target = (parse_file_spec(word) for word in line.words)
    if source.pod and target.pod:
        raise CommandError("one of src or dest must be a local file specification")
    if not source.path or not target.path:
        raise CommandError("filepath can not be empty")
    if not source.pod and not target.pod:
        raise CommandError("one of src or dest must be a remote file specification")
    with as_command_error(CommandFailed):
        ended = _download(session, source, target.path) if source.pod else _upload(session, source.path, target)
    check_exit_code(session, ended)


def _start_remote_command(
    session: Session, spec: FileSpec, notify: Callable[[str], None] | None, command: Sequence[str], stdin: bool
) -> Remote:
    place = Place(session.kind("pods"), spec.namespace or session.namespace, spec.pod)
    container = container_to_use(session.get(place.path()), session.flags.container, notify)
    return connect_to_container(session, place, container, command, stdin=stdin)


def _upload(session: Session, source: str, target: FileSpec) -> Remote:
    if not os.path.exists(source):
        raise CommandError(f"{source} doesn't exist in local filesystem")

    def show(channel: int, data: bytes) -> None:
        write_unbuffered(data, sys.stdout if channel == STDOUT else sys.stderr)

    path = target.path
    if is_directory(Container(partial(_start_remote_command, session, target, None), show), path):
        path = posixpath.join(path, os.path.basename(source) or source)
    container = Container(partial(_start_remote_command, session, target, session.warn), show)
    return upload(container, Path(source), path, preserve=not session.flags.no_preserve)


def _download(session: Session, source: FileSpec, target: str) -> Remote:
    advice = f'{session.program} exec -n "{source.namespace}" "{source.pod}" -- tar cf - "{source.path}"'
    hint = f' (consider using "{advice} | tar xf -")'

    def skip(member: tarfile.TarInfo, path: str) -> None:
        nonlocal hint
        if member.issym():
            session.warn(f'warning: skipping symlink: "{path}" -> "{member.linkname}"{hint}')
            hint = ""
        else:
            session.warn(f'warning: file "{path}" is outside target destination, skipping')

    container = Container(
        partial(_start_remote_command, session, source, session.say), lambda _, data: write_unbuffered(data)
    )
    return download(container, source.path, Path(target), skip=skip, retries=session.flags.retries, report=session.say)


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
