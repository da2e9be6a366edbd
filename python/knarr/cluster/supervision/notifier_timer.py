"""Starts the notifier's checks (notifications). The timer runs in the supervisor, which outlives the server.

Each check is a process of its own, so the supervisor loads none of the notifier's libraries. The check gets the
notifier's state as its standard input, and prints the seconds until the next check.
"""

import logging
import subprocess
import sys
import time
from typing import Final

from knarr.cluster.supervision import notifier_memory

FIRST_CHECK_SECONDS: Final = 3.0
START_SECONDS_MAX: Final = 120.0  # A host that takes longer to start is checked anyway.
RETRY_SECONDS: Final = 45.0
CHECK_SECONDS_MAX: Final = 300.0  # This exceeds the sum of the check's own timeouts.
INTERRUPT_SECONDS_MAX: Final = 1.0
log = logging.getLogger("knarr.supervisor")


class NotifierTimer:
    """Starts each check when it is due, and never waits for one. The supervisor calls `poll` every few seconds."""

    def __init__(self, data_dir: str) -> None:
        self.command = [sys.executable, "-P", "-m", "knarr.cluster.notifications", data_dir]
        self.memory = notifier_memory.create()
        self.child: subprocess.Popen[bytes] | None = None
        self.created_at = time.monotonic()
        self.due_at = self.created_at + FIRST_CHECK_SECONDS  # The next check's time, or the running check's deadline.

    def poll(self, has_started: bool) -> None:
        now = time.monotonic()
        if self.child is None:
            if now >= self.due_at and (has_started or now >= self.created_at + START_SECONDS_MAX):
                self._start(now)
        elif self.child.poll() is not None:
            self.due_at = now + self._read_pause(self.child)
            self.child = None
        elif now >= self.due_at:
            log.warning("the check for faults hangs, and will be repeated")
            self.interrupt()

    def interrupt(self) -> None:
        """End a running check, and put off the next check."""
        child, self.child = self.child, None
        self.due_at = time.monotonic() + RETRY_SECONDS
        if child is None:
            return
        child.terminate()  # On SIGTERM, the check ends the command that it runs.
        try:
            child.communicate(timeout=INTERRUPT_SECONDS_MAX)
        except subprocess.TimeoutExpired:
            child.kill()  # Do not wait: a process that is stuck on a disk does not exit. Python reaps it later.

    def _start(self, now: float) -> None:
        self.due_at = now + CHECK_SECONDS_MAX
        try:
            self.child = subprocess.Popen(self.command, stdin=self.memory, stdout=subprocess.PIPE, process_group=0)
        except OSError as cause:
            log.warning("the check for faults cannot start, and will be repeated", extra={"error": str(cause)})
            self.due_at = now + RETRY_SECONDS

    def _read_pause(self, ended: subprocess.Popen[bytes]) -> float:
        try:
            return float(ended.communicate(timeout=INTERRUPT_SECONDS_MAX)[0])
        except ValueError, subprocess.TimeoutExpired:
            log.warning("the check for faults failed, and will be repeated", extra={"status": ended.returncode})
            return RETRY_SECONDS
