"""`Client.cp`: reads its two paths, and turns a failure of tar into an exception."""

import os
import posixpath
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path, PurePosixPath
lazy import asyncio

from knarr.client.containers.copy import Container, download, is_directory, upload
from knarr.client.containers.remote import Session, open_session
from knarr.client.errors import InputError
from knarr.client.http import HttpClient
from knarr.client.wire import Blocking, finish
from knarr.kits.system.presence import is_dir
from knarr.sdk.kinds import Target

Location = str | os.PathLike[str]


async def copy(
    http: HttpClient, resolve: Callable[[str], Awaitable[tuple[Target, str]]], source: Location, to: Location
) -> None:
    """Copy to or from a container. `resolve` maps a name to a pod and container. Raises InputError, OSError."""
    inside = [each for each in (source, to) if isinstance(each, str) and ":" in each]
    if len(inside) != 1:
        raise InputError("one of the two paths must be in a pod: write it as 'POD:/PATH'")
    name, _, text = inside[0].partition(":")
    path, (pod, container_name) = PurePosixPath(text), await resolve(name)
    # Resolve a final `..`, because tar implementations disagree on the member names for such a path.
    if path.name == "..":
        path = PurePosixPath(posixpath.normpath(path))
    sessions: list[Session] = []
    output = bytearray()

    def start(command: Sequence[str], stdin: bool) -> Session:
        url = pod.resource.path(pod.namespace, pod.name, "exec")
        sessions.append(finish(open_session(http.blocking(), url, container_name, command, stdin=stdin, tty=False)))
        return sessions[-1]

    def run() -> None:
        container = Container(start, lambda _, data: output.extend(data))
        if inside[0] is source:
            is_inside = os.path.isdir(to) and path.name != ".."
            ended = download(container, str(path), Path(to, path.name) if is_inside else Path(to))
        else:
            local = Path(source)
            local.lstat()
            is_parent = not path.name or (not is_dir(local) and is_directory(container, str(path)))
            ended = upload(container, local, str(path / local.name if is_parent else path))
        if ended.exit_code:
            raise OSError(f"{name}:{path}: {output.decode(errors='replace').strip()}")

    try:
        if isinstance(http.wire, Blocking):
            run()
        else:
            await asyncio.to_thread(run)
    finally:
        for session in sessions:  # this also ends the thread of a cancelled copy
            finish(session.close())
