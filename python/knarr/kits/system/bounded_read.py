"""Reads what a user names, up to a limit: a file, a pipe or a download. docs/reference/limits.md lists the limits."""

import errno
import os
import sys
from typing import IO, Final

#: For manifests, kubeconfigs, Compose files and the content of ConfigMaps. The largest bundles of CRDs have 10 MiB.
LARGE_FILE_BYTES_MAX: Final = 64 << 20
#: For certificates, tokens, templates, env files and the like. A bundle of all public CAs has 200 KiB.
FILE_BYTES_MAX: Final = 8 << 20


class TooLargeError(OSError):
    """The input exceeds its limit. As an OSError, it is reported like any file that cannot be read."""

    def __str__(self) -> str:
        return f"{self.filename}: {self.strerror}"


def read_file(path: str | os.PathLike[str], bytes_max: int = FILE_BYTES_MAX) -> bytes:
    """The content of a file, which may be a pipe or a device. Raises OSError, such as TooLargeError."""
    with open(path, "rb") as file:
        return read_stream(file, os.fspath(path), bytes_max)


def read_stdin(bytes_max: int = FILE_BYTES_MAX) -> bytes:
    """All of standard input. Raises OSError, such as TooLargeError."""
    return read_stream(sys.stdin.buffer, "standard input", bytes_max)


def read_stream(stream: IO[bytes], name: str, bytes_max: int = FILE_BYTES_MAX) -> bytes:
    """The rest of a buffered stream. `name` is for the error. Raises OSError, such as TooLargeError."""
    data = stream.read(bytes_max + 1)
    if len(data) > bytes_max:
        limit = f"{bytes_max >> 20} MiB" if bytes_max >> 20 else f"{bytes_max >> 10} KiB"
        raise TooLargeError(errno.EFBIG, f"it is larger than the limit of {limit}", name)
    return data
