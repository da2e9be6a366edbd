"""Where a volume's files come from, as far as the examination of a running container needs to know."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple


class VolumeSource(NamedTuple):
    """A volume's source.

    host_path: set only for a directory that the administrator provides, because the node already monitors its own.
    has_own_space: whether the volume can fill up while the node's disks are fine.
    """

    claim: str = ""
    host_path: Path | None = None
    has_own_space: bool = False
