"""The manifests directory and the directories of admission manifests, as members of a snapshot.

directories.json          a `Directory` for each
directories/N/NAME        a file of the Nth directory. A large one continues in NAME.1, NAME.2, ...
"""

import json
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from knarr.cluster.backup.snapshot_file import MEMBER_BYTES_MAX
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.settings import admission
from knarr.files import admission_manifests
from knarr.files.kube_file import KubeFileError
from knarr.manifests import directory as manifests

INDEX: Final = "directories.json"


@dataclass(slots=True)
class Directory:
    path: str  # The path is relative if this is a manifests directory inside the data directory.
    is_admission: bool
    files: dict[str, bytes] = field(default_factory=dict)  # by relative path
    omitted: dict[str, str] = field(default_factory=dict)  # why a file could not be read


def read_directory(path: str, is_admission: bool) -> Directory:
    """Read the files of a directory that a master would use. A manifest is omitted if other users could have written
    it, because the restored copy would be trusted."""
    found = Directory(path, is_admission)
    if is_admission:
        try:
            contents = admission_manifests.read_directory(path)
            found.files = {os.path.basename(name): content for name, content in contents.items()}
        except KubeFileError as error:
            found.omitted["."] = str(error)
        return found
    if not os.path.exists(path):
        found.omitted["."] = "it does not exist"
    for name in manifests.scan(Path(path)):
        try:
            found.files[name] = manifests.read_file(Path(path), name)
        except (OSError, ValueError) as error:
            found.omitted[name] = getattr(error, "strerror", None) or str(error)
    return found


def collect(config: Config) -> list[Directory]:
    found = [read_directory(path, True) for path in sorted(set(admission.manifest_directories(config)))]
    if config.manifests_dir:
        found.append(read_directory(config.manifests_dir, False))
        found[-1].path = config.manifests_dir.removeprefix(f"{config.data_dir}/")
    return found


def describe_omitted(directory: Directory, root: str) -> list[str]:
    """A warning for each file that could not be saved."""
    omitted = directory.omitted.items()
    return [f"warning: the snapshot lacks {Path(root, name)}: {why}" for name, why in omitted]


def to_members(directories: list[Directory]) -> dict[str, bytes]:
    members, index = {}, []
    for number, directory in enumerate(directories):
        parts: dict[str, list[str]] = {}
        for name, content in directory.files.items():
            for part, start in enumerate(range(0, len(content) or 1, MEMBER_BYTES_MAX)):
                member = f"directories/{number}/{name}" + (f".{part}" if part else "")
                members[member] = content[start : start + MEMBER_BYTES_MAX]
                parts.setdefault(name, []).append(member)
        described = {"path": directory.path, "admission": directory.is_admission, "omitted": directory.omitted}
        index.append(described | {"files": parts})
    return members | {INDEX: json.dumps(index, indent=1).encode()} if index else {}


def from_members(members: Mapping[str, bytes]) -> list[Directory]:
    """Read the saved directories from a snapshot's members. Raises Refusal."""
    directories = []
    try:
        for each in json.loads(members.get(INDEX, b"[]")):
            files = {name: b"".join(members[part] for part in parts) for name, parts in each["files"].items()}
            if any(os.path.isabs(name) or ".." in Path(name).parts for name in files):
                raise ValueError
            directories.append(Directory(str(each["path"]), bool(each["admission"]), files, dict(each["omitted"])))
    except ValueError, KeyError, TypeError, AttributeError:
        raise Refusal(f"the snapshot's {INDEX} is invalid", "use another copy of it, or an older snapshot") from None
    return directories
