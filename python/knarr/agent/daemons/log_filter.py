"""Keeps the commands and variables of containers out of containerd's log.

containerd logs the error of an OCI runtime, which quotes them with their values. The filter cuts that error off; the
pod's Event has it in redacted form. The filter is a process of its own, because containerd outlives the agent.
"""

import os
import subprocess
from pathlib import Path
from typing import IO

from knarr.kits.system.process import Process

FINISH_SECONDS = 2.0
# sed exits with 4 if the disk is full. It must go on reading, or the shims would block on their logs.
_SCRIPT = r"while sed -u -E 's/(OCI runtime [a-z]+ failed).*/\1 (see the Events of the pod)/'; [ $? = 4 ]; do :; done"


class LogFilter:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._process: Process | None = None

    def start(self) -> IO[bytes]:
        """Start a filter, and return its input. It ends when all processes have closed that."""
        self.finish()
        with open(self._path, "ab") as output:
            child = subprocess.Popen(
                ["/bin/sh", "-c", _SCRIPT],
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=subprocess.DEVNULL,
                cwd="/",
                env={"PATH": os.defpath, "LC_ALL": "C"},
                start_new_session=True,
            )
        child.returncode = 0  # The Popen object is not kept, because the process may outlive this program.
        self._process = Process.of(child.pid)
        assert child.stdin is not None
        return child.stdin

    def finish(self) -> None:
        """Wait until the last lines of a containerd that has ended are in the file. Blocks briefly."""
        if self._process is not None:
            self._process.wait(FINISH_SECONDS)
            self._process.reap()
            self._process = None
