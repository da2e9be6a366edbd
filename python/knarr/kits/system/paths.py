"""Paths with special rules: unix sockets, whose length is limited, and files that are written atomically."""

import errno
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
lazy import hashlib  # loads OpenSSL

from knarr.kits.system.presence import exists

SOCKET_PATH_BYTES_MAX = 104
"""sun_path has 108 bytes including its NUL, but containerd refuses paths with more than 104 on every system."""


def short_id(*parts: str) -> str:
    """A hash of the parts, as ten hexadecimal digits."""
    return hashlib.sha256("\0".join(parts).encode()).hexdigest()[:10]


def socket_dir(preferred: Path, longest_name: str, fallback: Path) -> Path:
    """Return `preferred`, or a short directory in `fallback` if the path of a socket would be too long there."""
    if len(os.fsencode(preferred / longest_name)) <= SOCKET_PATH_BYTES_MAX:
        return preferred
    return fallback / f"knarr-{short_id(str(preferred))}"


@contextmanager
def short_socket_path(path: Path) -> Iterator[str]:
    """Yield a short path to a socket, however deep the socket's directory is.

    The path is valid only in this process. Raises OSError.
    """
    directory = os.open(path.parent, os.O_PATH | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{directory}/{path.name}"
    finally:
        os.close(directory)


def find_program(name: str, path: str | None = None) -> str | None:
    """Like `shutil.which`, for periodic checks: it is several times cheaper, because a miss raises no exception."""
    directories = (os.environ.get("PATH", os.defpath) if path is None else path).split(os.pathsep)
    candidates = [name] if "/" in name else (f"{each.rstrip('/')}/{name}" for each in directories if each)
    return next((each for each in candidates if os.access(each, os.X_OK) and not os.path.isdir(each)), None)


def read_small(path: Path) -> bytes:
    """Read a file of at most a page, for a third of the cost of `read_bytes`. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.read(descriptor, 4096)
    finally:
        os.close(descriptor)


def read_if_present(path: Path) -> bytes:
    """Read a file, or return b"" if it is missing. For polling a file that is usually missing. Raises OSError."""
    return path.read_bytes() if os.access(path, os.F_OK) else b""


def write_atomic(path: Path, data: bytes, mode: int = 0o644, *, durable: bool = True) -> None:
    """Replace the file's content atomically; readers see either the old or the new bytes.

    durable: the new content survives a power cut. Without it, a power cut may leave the file empty.
    """
    scratch = path.with_name(f".{path.name}.{threading.get_native_id()}")
    descriptor = os.open(scratch, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode)
    try:
        with os.fdopen(descriptor, "wb") as file:
            os.fchmod(descriptor, mode)
            file.write(data)
            if durable:
                file.flush()
                os.fsync(descriptor)
        os.replace(scratch, path)
    except OSError:
        scratch.unlink(missing_ok=True)
        raise
    if durable:
        sync_directory(path.parent)


def make_directory(path: Path, mode: int = 0o777) -> None:
    """Create a directory and its missing parents, so that they survive a power cut. `mode` is for `path` only."""
    missing = [each for each in (path, *path.parents) if not exists(each)]
    path.mkdir(mode, parents=True, exist_ok=True)
    for each in missing:
        sync_directory(each.parent)


def sync_directory(path: Path) -> None:
    """Write the directory's entries to disk: fsync of a new or renamed file does not persist the file's name."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno != errno.EINVAL:  # some network and shared file systems cannot sync a directory
            raise
    finally:
        os.close(descriptor)
