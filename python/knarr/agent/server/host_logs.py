"""The files of the host's /var/log, at /logs/ as on a kubelet.

Links are not followed: a pod that may write to the directory could point one at any file of the host.
"""

import os
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import BinaryIO
from urllib.parse import quote
lazy import html

from knarr.kits import tree

from ..volumes import in_disk_thread

DIRECTORY = Path("/var/log")
CHUNK_BYTES = 1 << 16


def open_entry(root: Path, parts: Sequence[str]) -> bytes | BinaryIO:
    """The listing of a directory as HTML, or the opened file. Raises LookupError."""
    try:
        try:
            with tree.open_directory(root, parts) as descriptor:
                return _render_listing(descriptor)
        except NotADirectoryError:
            with tree.open_directory(root, parts[:-1]) as parent:
                return tree.open_file(parts[-1], parent)
    except OSError, ValueError:
        raise LookupError("404 page not found\n") from None


async def read(file: BinaryIO) -> AsyncIterator[bytes]:
    with file:
        while chunk := await in_disk_thread(lambda: file.read(CHUNK_BYTES)):
            yield chunk


def _render_listing(directory: int) -> bytes:
    with os.scandir(tree.descriptor_path(directory)) as entries:
        names = sorted(
            os.fsencode(each.name) + (b"/" if each.is_dir(follow_symlinks=False) else b"") for each in entries
        )
    links = (f'<a href="{quote(name)}">{html.escape(name.decode(errors="replace"))}</a>\n' for name in names)
    return f"<pre>\n{''.join(links)}</pre>\n".encode()
