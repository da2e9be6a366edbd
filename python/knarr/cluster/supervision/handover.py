"""The supervisor's side of a master's hand-over, which comes before any role stops.

A server that can hand over writes its pid to a file. The supervisor signals it, and waits until the file is gone.
Meanwhile the server appends lines about its progress, which `knarr down` shows.
"""

import signal
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
lazy import threading

from knarr.kits.deadline import Deadline
from knarr.kits.system.process import Process

SIGNAL = signal.SIGUSR1
SECONDS_MAX = 60.0  # This exceeds the server's own timeouts for a hand-over.
SILENCE_SECONDS_MAX = 10.0  # The server touches the file while it works.
POLL_SECONDS = 0.02
PROGRESS_POLL_SECONDS = 0.2


def request_handover(server: Process, marker: Path) -> None:
    """Let the server pass its leadership and its nodes to other masters, and wait for that."""
    try:
        # A server that has not written its pid cannot hand over, and the signal would kill it.
        if marker.read_bytes().partition(b"\n")[0] != b"%d" % server.pid:
            return
        server.signal(SIGNAL)
        silence, end = Deadline(SILENCE_SECONDS_MAX), time.monotonic() + SECONDS_MAX
        while not server.wait(POLL_SECONDS) and not silence.expired() and time.monotonic() < end:
            silence.progress(marker.stat().st_mtime_ns)
    except OSError:  # The file is gone.
        return


@contextmanager
def showing_progress(marker: Path, say: Callable[[str], None]) -> Iterator[None]:
    """Pass the server's progress lines to `say` while the `with` block stops the server.

    The marker file is kept open, so its lines can be read even after it is deleted.
    """
    try:
        file = marker.open("rb")
    except OSError:  # No server runs.
        yield
        return
    has_stopped = threading.Event()

    def follow() -> None:
        is_last = False
        while not is_last:
            is_last = has_stopped.wait(PROGRESS_POLL_SECONDS)
            for line in file.read().decode(errors="replace").splitlines():
                if line and not line.isdecimal():
                    say(line)

    thread = threading.Thread(target=follow, name="hand-over")
    with file:
        thread.start()
        try:
            yield
        finally:
            has_stopped.set()
            thread.join()
