"""The backups that lie inside a data directory. `reset` and `leave` keep them where they are.

A file lists the kept backups. That file marks the directory as knarr's, and protects the backups from the next
cluster's reset.
"""

import os
from collections.abc import Iterable
from pathlib import Path

from knarr.cluster.config import Config, write_private
from knarr.cluster.paths import Paths
from knarr.cluster.pki.prepare import read_kept_backups
from knarr.kits.system.presence import glob, is_file

_SNAPSHOTS = "knarr-*.tar*"


def find(data_dir: Path, config: Config | None) -> list[Path]:
    """The directories and files with backups or their password. config: None if the directory holds no cluster."""
    paths = Paths(data_dir)
    places = [paths.backups, *glob(data_dir, _SNAPSHOTS), *(data_dir / each for each in read_kept_backups(paths))]
    if config is not None:
        settings = (config.snapshot_dir, config.volume_backup_dir, config.volume_backup_password_file)
        places += [Path(each) for each in settings if each and os.path.isabs(each)]
    inside = {each for place in places if (each := _path_in_data_dir(data_dir, place)) and each != data_dir}
    return sorted(each for each in inside if is_file(each) or _contents(each))


def listing(data_dir: Path, config: Config | None) -> list[Path]:
    """The result of `find`, with each directory replaced by its contents."""
    return [each for place in find(data_dir, config) for each in sorted(_contents(place)) or [place]]


def other_locations(config: Config) -> list[str]:
    """The directories and buckets with backups that are outside the data directory."""
    locations = filter(None, (config.snapshot_dir, config.volume_backup_dir))
    return [
        each for each in locations if not (os.path.isabs(each) and _path_in_data_dir(config.paths.data_dir, Path(each)))
    ]


def record(data_dir: Path, places: Iterable[Path]) -> None:
    """Write the file that lists the kept backups. Raises OSError."""
    names = (os.fsencode(each.relative_to(data_dir)) for each in places)
    write_private(Paths(data_dir).kept_backups, b"\0".join(names))


def _path_in_data_dir(data_dir: Path, place: Path) -> Path | None:
    """Resolve the links in `place`, and return it as a path below `data_dir`; None if it lies outside."""
    real = place.resolve()
    directory = data_dir.resolve()
    return data_dir / real.relative_to(directory) if real.is_relative_to(directory) else None


def _contents(directory: Path) -> list[Path]:
    return [each for each in glob(directory, "*") if not each.name.startswith(".")]
