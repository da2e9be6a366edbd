"""The supervisor's side of a master's hand-over, which comes before any role stops.

A server that can hand over writes its pid to a file. The supervisor signals it, and waits until the file is gone.
"""

from __future__ import annotations

import signal
import time
from pathlib import Path

from knarr.kits.deadline import Deadline
from knarr.kits.system.process import Process

SIGNAL = signal.SIGUSR1
SECONDS_MAX = 60.0  # This exceeds the server's own limits.
SILENCE_SECONDS_MAX = 10.0  # The server touches the file while it works.
POLL_SECONDS = 0.02


def request_handover(server: Process, marker: Path) -> None:
    """Let the server pass its leadership and its nodes to other masters, and wait for that."""
    try:
        if marker.read_bytes() != b"%d" % server.pid:  # The signal would kill it.
            return
        server.signal(SIGNAL)
        silence, end = Deadline(SILENCE_SECONDS_MAX), time.monotonic() + SECONDS_MAX
        while not server.wait(POLL_SECONDS) and not silence.expired() and time.monotonic() < end:
            silence.progress(marker.stat().st_mtime_ns)
    except OSError:  # The file is gone.
        return
