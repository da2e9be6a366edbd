"""nfs: an export of an NFS server, mounted for one pod by the host's `mount.nfs`. Source: pkg/volume/nfs/nfs.go."""

import os
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from typing import Any

from ..host import mounts
from .base import Context, Volume
from .errors import VolumeError

MOUNT_SECONDS = 120.0


class Nfs(Volume):
    managed = False

    def __init__(
        self, name: str, source: Mapping[str, Any], options: Sequence[str], read_only: bool, context: Context
    ) -> None:
        self.path, self.read_only = context.directory("nfs", name), read_only
        self._options = [*options, "ro"] if read_only else options
        server = source["server"]
        is_bare_ipv6 = ":" in server and not server.startswith("[")
        self._export = f"[{server}]:{source['path']}" if is_bare_ipv6 else f"{server}:{source['path']}"

    def setup(self) -> None:
        if mounts.is_mounted(self.path):
            return
        self.path.mkdir(0o750, parents=True, exist_ok=True)
        options = ["-o", ",".join(self._options)] if self._options else []
        command = ["mount", "-t", "nfs", *options, "--", self._export, str(self.path)]
        # Start a process group, so that a timeout ends `mount.nfs` too.
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, process_group=0) as process:
            try:
                output = process.communicate(timeout=MOUNT_SECONDS)[0].decode(errors="replace")
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                raise VolumeError(f"mount of {self._export} failed: no response within {MOUNT_SECONDS:g} s") from None
        if process.returncode != 0:
            has_helper = shutil.which("mount.nfs") or shutil.which("mount.nfs", path="/sbin:/usr/sbin")
            hint = "" if has_helper else "; install nfs-common or nfs-utils on this node"
            raise VolumeError(f"mount of {self._export} failed: {' '.join(output.split())}{hint}")
