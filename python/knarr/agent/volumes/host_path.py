"""hostPath: a path of the node, checked or created according to its type. Source: pkg/volume/hostpath."""

import os
import stat
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from knarr.kits.system.presence import exists, is_symlink
from knarr.kits.text.gofmt import quoted

from .base import Volume
from .errors import VolumeError

_CHECKS: dict[str, tuple[Callable[[int], bool], str]] = {
    "Directory": (stat.S_ISDIR, "a directory"),
    "DirectoryOrCreate": (stat.S_ISDIR, "a directory"),
    "File": (stat.S_ISREG, "a file"),
    "FileOrCreate": (stat.S_ISREG, "a file"),
    "Socket": (stat.S_ISSOCK, "a socket file"),
    "CharDevice": (stat.S_ISCHR, "a character device"),
    "BlockDevice": (stat.S_ISBLK, "a block device"),
}


class HostPath(Volume):
    read_only, managed = False, False

    def __init__(self, spec: Mapping[str, Any]) -> None:
        self._kind = spec.get("type") or ""
        self.path = Path(spec["path"])

    def setup(self) -> None:
        if not self._kind:
            return
        if self._kind not in _CHECKS:
            raise VolumeError(f"hostPath type check failed: unknown type {self._kind}")
        if not exists(self.path) and not is_symlink(self.path):
            if self._kind == "DirectoryOrCreate":
                self.path.mkdir(mode=0o755, parents=True)
            elif self._kind == "FileOrCreate":
                os.close(os.open(self.path, os.O_CREAT | os.O_WRONLY, 0o644))
        check, what = _CHECKS[self._kind]
        try:
            mode = self.path.stat().st_mode
        except FileNotFoundError:
            why = f"path {quoted(str(self.path))} does not exist"
        else:
            if check(mode):
                return
            if actual := next((kind for kind, (matches, _) in _CHECKS.items() if matches(mode)), ""):
                raise VolumeError(f"hostPath type check failed: {self.path} is not {what}, it's a {actual}")
            why = "only recognise file, directory, socket, block device and character device"
        raise VolumeError(f"hostPath type check failed, {self.path} is not {what}, unable to determine its type: {why}")

    def verify(self) -> None:
        """Check the path before each container starts, because the runtime would create a missing path. Raises
        VolumeError."""
        if not self._kind.endswith("OrCreate"):
            self.setup()
