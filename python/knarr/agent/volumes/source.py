"""Where a volume's files come from. Has only the facts that are needed to examine a running container."""

from pathlib import Path
from typing import NamedTuple


class VolumeSource(NamedTuple):
    """A volume's source.

    host_path: set only if the administrator provides the directory. The node already monitors its own directories.
    has_own_space: whether the volume can fill up while the node's disks are fine.
    """

    claim: str = ""
    host_path: Path | None = None
    has_own_space: bool = False
