"""The files of `volume-backup-dir`, in a directory or in a bucket. Keys are relative paths.

Every method blocks. It raises FileNotFoundError for a missing key, and Refusal for any other failure.
"""

import fcntl
import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, Protocol

from knarr.cluster.backup import s3_versions
from knarr.cluster.backup.backup_s3 import Bucket, ObjectExists
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal, os_error_refusal
from knarr.cluster.settings import backup_s3_settings
from knarr.cluster.settings.backup_s3_settings import Url
from knarr.kits import tree
from knarr.kits.system.paths import make_directory, write_atomic
from knarr.kits.system.presence import exists, is_dir

RESERVE_FRACTION: Final = 0.05
RESERVE_BYTES_MAX: Final = 64 << 20
"""Backups leave this much space free, so that restic can still lock and prune.

On the data directory's disk only the fraction counts, because a full disk there stops the store.
"""
STALE_SECONDS: Final = 86400


class TargetFull(Refusal):
    """The disk of the directory has no room."""


class Storage(Protocol):
    def sizes(self, directory: str) -> dict[str, int]:
        """The size of each file at any depth below `directory`, by the file's base name."""

    def directories(self, directory: str) -> list[str]: ...
    def size(self, key: str) -> int: ...
    def read(self, key: str, start: int = 0, length: int | None = None) -> bytes: ...
    def write(self, key: str, data: bytes) -> None: ...
    def remove(self, key: str) -> None: ...
    def create(self, key: str, data: bytes) -> None:
        """Write a file, unless it exists. Of two writers at the same time, only one succeeds."""

    def erase(self, key: str) -> None:
        """Remove a file, if it exists, and the earlier versions that the storage keeps of it."""


def open_storage(config: Config, location: str, seconds_max: float | None = None) -> Storage:
    """Open a location.

    seconds_max: the timeout of each request to a bucket. If it is given, failed requests are not retried.
    """
    if backup_s3_settings.is_url(location):
        return BucketStorage(backup_s3_settings.parse(location), config, seconds_max)
    return DirectoryStorage(Path(location), config.paths.data_dir)


def read_or_none(storage: Storage, key: str) -> bytes | None:
    try:
        return storage.read(key)
    except FileNotFoundError:
        return None


class DirectoryStorage:
    def __init__(self, root: Path, data_dir: Path) -> None:
        self._root, self._data_dir = root, data_dir

    def sizes(self, directory: str) -> dict[str, int]:
        found, pending = {}, [self._root / directory]
        while pending:
            with self._translate_errors(), suppress(FileNotFoundError), os.scandir(pending.pop()) as entries:
                for entry in entries:
                    with suppress(FileNotFoundError):
                        if entry.is_dir():
                            pending.append(Path(entry.path))
                        elif not entry.name.startswith("."):
                            found[entry.name] = entry.stat().st_size
                        elif time.time() - entry.stat().st_mtime > STALE_SECONDS:
                            with suppress(OSError):  # Left by a killed `write`. Deleting fails on a read-only disk.
                                os.unlink(entry.path)
        return found

    def directories(self, directory: str) -> list[str]:
        with self._translate_errors(), suppress(FileNotFoundError):
            return sorted(each.name for each in (self._root / directory).iterdir() if is_dir(each))
        return []

    def size(self, key: str) -> int:
        with self._translate_errors():
            return (self._root / key).stat().st_size

    def read(self, key: str, start: int = 0, length: int | None = None) -> bytes:
        with self._translate_errors(), (self._root / key).open("rb") as file:
            file.seek(start)
            return file.read(length)

    def write(self, key: str, data: bytes) -> None:
        path = self._root / key
        with self._translate_errors():
            disk = shutil.disk_usage(self._root)  # This fails if the directory's disk was unmounted meanwhile.
            reserve = disk.total * RESERVE_FRACTION
            if self._root.stat().st_dev != self._data_dir.stat().st_dev:
                reserve = min(reserve, RESERVE_BYTES_MAX)
            is_pack = key.split("/")[2:3] == ["data"]  # NAMESPACE/CLAIM/data/...
            if disk.free < len(data) + (reserve if is_pack else 0):
                hint = "free some space there, or lower --volume-backup-retention; the earlier backups are whole"
                raise TargetFull(f"{self._root}: no space left for this backup", hint)
            make_directory(path.parent, 0o700)
            write_atomic(path, data, 0o600)

    def create(self, key: str, data: bytes) -> None:
        with self._translate_errors(), tree.open_directory(self._root.resolve()) as root:
            fcntl.flock(root, fcntl.LOCK_EX)
            if not exists(self._root / key):
                self.write(key, data)

    def remove(self, key: str) -> None:
        with self._translate_errors():
            (self._root / key).unlink()

    def erase(self, key: str) -> None:
        with suppress(FileNotFoundError):
            self.remove(key)

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except FileNotFoundError:
            raise
        except OSError as cause:
            raise os_error_refusal(cause, self._root) from None


class BucketStorage(Bucket):
    def __init__(self, prefix: Url, config: Config, seconds_max: float | None = None) -> None:
        super().__init__(prefix.bucket, backup_s3_settings.from_config(config), seconds_max)
        self._prefix = prefix

    def sizes(self, directory: str) -> dict[str, int]:
        with self._translate_errors("cannot list", url := self._url(directory)):
            found = self._store.list(url.key).collect()
        return {each["path"].rpartition("/")[2]: each["size"] for each in found}

    def directories(self, directory: str) -> list[str]:
        with self._translate_errors("cannot list", url := self._url(directory)):
            found = self._store.list_with_delimiter(url.key or None)["common_prefixes"]
        return sorted(each.rstrip("/").rpartition("/")[2] for each in found)

    def size(self, key: str) -> int:
        with self._translate_errors("cannot read", url := self._url(key)), suppress(FileNotFoundError):
            return self._store.head(url.key)["size"]
        raise FileNotFoundError(str(url))

    def read(self, key: str, start: int = 0, length: int | None = None) -> bytes:
        with self._translate_errors("cannot read", url := self._url(key)), suppress(FileNotFoundError):
            if length is None:
                return bytes(self._store.get(url.key).bytes())[start:]
            return bytes(self._store.get_range(url.key, start=start, length=length))
        raise FileNotFoundError(str(url))

    def write(self, key: str, data: bytes) -> None:
        with self._translate_errors("cannot write", url := self._url(key)):
            self._put(url.key, data, use_multipart=False)

    def create(self, key: str, data: bytes) -> None:
        with suppress(FileNotFoundError):  # Check first, because some servers ignore or lack conditional writes.
            self.size(key)
            return
        with suppress(ObjectExists):
            self._create(self._url(key), data)

    def remove(self, key: str) -> None:
        self.delete(self._url(key))

    def erase(self, key: str) -> None:
        s3_versions.erase(self._access, self._url(key))

    def _url(self, key: str) -> Url:
        return Url(self._prefix.bucket, f"{self._prefix.key}/{key}".strip("/"))
