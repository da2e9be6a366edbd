"""A Docker Engine for tests. It shares nothing with the machine's own: neither data, sockets, bridge nor rules.

DOCKERD_CONFIG is the text of its daemon.json.
"""

import atexit
import contextlib
import functools
import os
import shutil
import signal
import socket
import subprocess
import tempfile
from pathlib import Path

from knarr.agent.host.cgroups import Cgroups
from knarr.agent.host.mounts import unmount_below

from tests.support.polling import eventually

CGROUP = f"/knarr-dockerd-{os.getpid()}"
"""For containers that name no parent of their own."""
FOLDERS = (Path("/run/docker/plugins"), Path("/run/docker"), Path("/etc/docker"))
KEY = Path("/etc/docker/key.json")
"""The Engine creates them regardless of its settings."""


class Dockerd:
    """live_restore: containers keep running while it is stopped. netns: a network namespace in which it may have its
    bridges and rules."""

    def __init__(self, live_restore: bool = False, netns: str = "") -> None:
        self._netns = netns
        self.folder = Path(tempfile.mkdtemp(prefix="knarr-dockerd-"))
        self.socket = self.folder / "docker.sock"
        self.endpoint = f"unix://{self.socket}"
        self.live_restore = live_restore
        self._process: subprocess.Popen[bytes] | None = None
        self._new_key = not KEY.exists()

    def start(self) -> None:
        (self.folder / "daemon.json").write_text(os.environ.get("DOCKERD_CONFIG", "{}"))
        command = [
            *(("nsenter", f"--net=/run/netns/{self._netns}") if self._netns else ()),
            "dockerd",
            f"--config-file={self.folder / 'daemon.json'}",
            f"--data-root={self.folder / 'data'}",
            f"--exec-root={self.folder / 'exec'}",
            f"--pidfile={self.folder / 'docker.pid'}",
            f"--host={self.endpoint}",
            f"--containerd-namespace=knarr-{os.getpid()}",
            f"--containerd-plugins-namespace=knarr-plugins-{os.getpid()}",
            f"--cgroup-parent={CGROUP}",
            f"--live-restore={str(self.live_restore).lower()}",
            "--exec-opt=native.cgroupdriver=cgroupfs",
            *(() if self._netns else ("--bridge=none", "--iptables=false")),
            "--ip6tables=false",
        ]
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log)
        process = self._process
        eventually(lambda: process.poll() is not None or self._responds(), step=0.05)
        assert process.poll() is None, (self.folder / "log").read_text()[-3000:]

    def _responds(self) -> bool:
        with socket.socket(socket.AF_UNIX) as probe:
            try:
                probe.connect(str(self.socket))
                probe.sendall(b"GET /_ping HTTP/1.0\r\n\r\n")
                return b" 200 " in probe.recv(100)
            except OSError:
                return False

    def stop(self, number: signal.Signals = signal.SIGTERM) -> None:
        if self._process is not None:
            self._process.send_signal(number)
            self._process.wait()
            self._process = None

    def remove(self) -> None:
        self.stop()
        unmount_below(self.folder)
        shutil.rmtree(self.folder, ignore_errors=True)
        Cgroups.detect().remove(CGROUP, kill=True)
        if self._new_key:
            KEY.unlink(missing_ok=True)
        for folder in FOLDERS:
            with contextlib.suppress(OSError):  # in use by others, or missing
                folder.rmdir()


@functools.cache
def shared() -> Dockerd:
    """The one that the tests of this process use together."""
    made = Dockerd()
    atexit.register(made.remove)
    made.start()
    return made
