"""Computes verdicts for the server's route. A child process does the work, so that the server's memory stays small."""

import json
import os
import subprocess
import sys
import threading
from typing import Final

from knarr.cluster.config import Config
from knarr.cluster.supervision import notify
from knarr.errors import StatusError
from knarr.kits.objects import Object

SECONDS_MAX: Final = 120
# The limit on concurrent requests per scope. Each request blocks a server thread, and the child process needs free
# server threads for its own API calls.
REQUESTS_MAX: Final = 3


class VerdictRunner:
    """Runs one child of each scope at a time."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._turns = {scope: threading.Lock() for scope in ("all", "host")}
        self._places = {scope: threading.Semaphore(REQUESTS_MAX) for scope in self._turns}

    def __call__(self, scope: str) -> Object:
        """Compute the verdict for a scope, `all` or `host`. Raises StatusError."""
        if not self._places[scope].acquire(blocking=False):
            raise StatusError.too_many_requests("too many verdicts are being computed", 1)
        try:
            with self._turns[scope]:
                return self._run(scope)
        finally:
            self._places[scope].release()

    def _run(self, scope: str) -> Object:
        command = [sys.executable, "-P", "-m", "knarr.cluster.status", self._config.data_dir, scope]
        environment = {name: value for name, value in os.environ.items() if name != notify.FD_VARIABLE}
        try:
            done = subprocess.run(
                command,
                env=environment,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=SECONDS_MAX,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise StatusError.unavailable(f"the verdict could not be computed: {error}") from None
        if done.returncode:
            why = done.stderr.decode(errors="replace").strip().rpartition("\n")[2] or f"exit code {done.returncode}"
            raise StatusError.unavailable(f"the verdict could not be computed: {why}")
        verdict: Object = json.loads(done.stdout)
        return verdict
