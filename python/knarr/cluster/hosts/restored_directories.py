"""Puts back the manifests and the admission files of a snapshot. No file is ever overwritten or deleted."""

import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from knarr.cluster.backup.saved_directories import Directory, describe_omitted, read_directory
from knarr.cluster.config import Config, write_private
from knarr.cluster.refusal import os_error_refusal
from knarr.cluster.waiting import Say
from knarr.kits.system.paths import make_directory, short_id, write_atomic
from knarr.kits.system.presence import is_dir
from knarr.kits.text.wording import format_count, format_names


def put_back(config: Config, directories: Sequence[Directory], is_copy: bool, say: Say) -> Config:
    """Restore the directories' files. Returns the settings with the manifests directory. Raises Refusal.

    This host's own setting wins over the snapshot's.
    """
    for saved in directories:
        path = saved.path
        if not saved.is_admission:
            if not config.manifests_dir:
                config = replace(config, manifests_dir=os.path.join(config.data_dir, path))
                say(f"this master now applies the manifests in {config.manifests_dir}, as the saved one did")
            path = config.manifests_dir or ""
        for warning in describe_omitted(saved, path):
            say(warning)
        try:
            _put_back(config, saved, Path(path), is_copy, say)
        except OSError as cause:
            raise os_error_refusal(cause, path) from None
    return config


def _put_back(config: Config, saved: Directory, root: Path, is_copy: bool, say: Say) -> None:
    present = read_directory(str(root), saved.is_admission).files
    added = sorted(present.keys() - saved.files.keys())
    missing = [name for name in saved.files if not os.path.lexists(root / name)]
    changed = [name for name, content in saved.files.items() if name not in missing and present.get(name) != content]
    # A restore as a copy skips a non-empty directory, because the original cluster may use the same directory.
    # An edited admission directory is skipped too, because a policy may have moved to another file. Restoring the old
    # file would define that policy twice, and no master starts with such a duplicate.
    is_left_alone = bool(present) if is_copy else saved.is_admission and bool(added or changed)
    # If all files were omitted from the snapshot, create no directory: an empty one would disable their policies.
    if not saved.omitted or saved.files:
        _make_directories(root)
    for name in () if is_left_alone else missing:
        _make_directories((root / name).parent)
        write_atomic(root / name, saved.files[name], 0o600)
    if missing and not is_left_alone:
        say(f"{format_count(len(missing), 'file')} put back into {root}: {format_names(missing)}")
    if added:
        say(f"warning: {root} has files that the snapshot lacks. They apply at the start: {format_names(added)}")
    if differing := sorted([*changed, *(missing if is_left_alone else ())]):
        aside = config.paths.replaced / f"snapshot-files-{short_id(str(root), repr(saved.files))[:8]}"
        for name in differing:
            write_private(aside / name, saved.files[name])
        names = format_names(
            [f"{name} (a link to nothing)" if _is_broken_link(root / name) else name for name in differing]
        )
        say(
            f"warning: these files in {root} differ from the snapshot, and stay as they are: {names}."
            f" To go back to the snapshot's, copy them from {aside} before the start"
        )


def _is_broken_link(path: Path) -> bool:
    return os.path.islink(path) and not os.path.exists(path)


def _make_directories(path: Path) -> None:
    """Create a directory and its parents. Regardless of the umask, other users cannot write to the new ones."""
    for each in (*reversed(path.parents), path):
        if not is_dir(each):
            make_directory(each, 0o755)
