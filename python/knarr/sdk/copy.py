"""Copies files into and out of containers with the container's own tar, like `kubectl cp`."""

from __future__ import annotations

import io
import os
import tarfile
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from knarr.sdk.objects import InputError
from knarr.sdk.streams import STDERR, STDOUT
from knarr.sdk.unpack import unpack

if TYPE_CHECKING:
    from knarr.sdk.client import Client


async def copy(
    client: Client,
    source: str | os.PathLike[str],
    to: str | os.PathLike[str],
    container: str,
    namespace: str | None,
) -> None:
    """See `Client.cp`. Raises InputError, OSError."""
    here, there = _remote(source), _remote(to)
    if (here is None) == (there is None):
        raise InputError("one of the two paths must be in a pod: write it as 'POD:/PATH'")
    if there is not None:
        await _upload(client, Path(source), *there, container, namespace)
    elif here is not None:
        await _download(client, *here, Path(to), container, namespace)


def _remote(place: str | os.PathLike[str]) -> tuple[str, PurePosixPath] | None:
    pod, colon, path = str(place).partition(":")
    return (pod, PurePosixPath(path)) if colon and isinstance(place, str) else None


async def _upload(
    client: Client, source: Path, pod: str, to: PurePosixPath, container: str, namespace: str | None
) -> None:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        archive.add(source, arcname=to.name or source.name)
    folder = str(to.parent) if to.name else str(to)
    done = await client.exec(
        pod, ["tar", "-xmf", "-", "-C", folder], container, namespace=namespace, stdin=packed.getvalue()
    )
    if done.exit_code:
        raise OSError(f"{pod}:{to}: {done.stderr.strip() or done.stdout.strip()}")


async def _download(
    client: Client, pod: str, source: PurePosixPath, to: Path, container: str, namespace: str | None
) -> None:
    said = b""
    packed = io.BytesIO()
    command = ["tar", "-cf", "-", "-C", str(source.parent), source.name]
    async with client.exec(pod, command, container, namespace=namespace) as session:
        async for channel, data in session:
            if channel == STDOUT:
                packed.write(data)
            elif channel == STDERR:
                said += data
    if session.exit_code:
        raise OSError(f"{pod}:{source}: {said.decode(errors='replace').strip()}")
    packed.seek(0)
    target = to / source.name if to.is_dir() else to  # noqa: ASYNC240 - a look at a local folder
    with tarfile.open(fileobj=packed) as archive:
        unpack(archive, target)
