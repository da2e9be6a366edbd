"""Keeps a copy of each volume's record outside the data directory, so that the volume's claim is still known after
`knarr reset`.

    VOLUMES-DIR/.records/NAME.json    the record; its extra key `original` is the record's path in the data directory

Everything here blocks.
"""

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from knarr.kits.system.paths import write_atomic

DIRECTORY: Final = ".records"


def save(volume: Path, record: Mapping[str, str], original: Path) -> None:
    """Save a copy of a volume's record. Errors are ignored, because the volume must stay usable on a full disk."""
    wanted = {**record, "original": str(original)}
    if read(volume) != wanted:
        with suppress(OSError):
            _file(volume).parent.mkdir(0o700, exist_ok=True)
            write_atomic(_file(volume), json.dumps(wanted).encode(), 0o600)


def read(volume: Path) -> dict[str, str]:
    """The copy of a volume's record; empty if there is no readable copy."""
    try:
        return dict(json.loads(_file(volume).read_bytes()))
    except OSError, ValueError, TypeError:
        return {}


def has_original(volume: Path) -> bool:
    """Whether some data directory on this host still has the volume's record."""
    return os.path.exists(read(volume).get("original", ""))


def remove(volume: Path) -> None:
    with suppress(OSError):  # A leftover copy is harmless: it is never read once its volume is gone.
        _file(volume).unlink()


def _file(volume: Path) -> Path:
    return volume.parent / DIRECTORY / f"{volume.name}.json"
