"""Starts `knarr snapshot save` whenever a backup is due. It runs as a thread of the server.

A child process makes the backup, so the server needs neither the backup's libraries nor memory for a second store.
"""

import logging
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from knarr.cluster.backup import backup_state
from knarr.cluster.backup.backup_state import BackupState
from knarr.cluster.config import Config
from knarr.cluster.settings import backup_settings
from knarr.cluster.supervision import notify
from knarr.cluster.supervision.processes import knarr_command
from knarr.kits import prometheus
from knarr.settings.parsing import parse_schedule

POLL_SECONDS: Final = 30  # Poll, because the clock may jump and users make backups too.
BACKUP_SECONDS_MAX: Final = 3 * 3600
INTERRUPT_SECONDS_MAX: Final = 2
INSPECT_SECONDS_MAX: Final = 1
OOM_SCORE: Final = 1000  # if the second store does not fit into memory, the kernel kills the backup, not the server
log = logging.getLogger(__name__)


class BackupTimer:
    """Runs the scheduled backups, and passes their metrics to `publish` in Prometheus' text format."""

    def __init__(self, config: Config, publish: Callable[[str], None]) -> None:
        self.config = config
        self.publish = publish
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._run, name="backups", daemon=True)
        self._inspection: threading.Thread | None = None
        self._missing_path = ""

    def start(self) -> None:
        if backup_settings.is_scheduled(self.config):
            self.thread.start()

    def stop(self) -> None:
        self.stopping.set()
        if self.thread.is_alive():
            self.thread.join(2 * INTERRUPT_SECONDS_MAX)

    def _run(self) -> None:
        began = time.monotonic()
        retry_at = 0.0
        failing = False
        while not self.stopping.is_set():
            state, now = backup_state.read(self.config), time.time()
            started = now - (time.monotonic() - began)
            due = backup_state.next_backup_time(self.config, state, started, now, self._is_last_missing(state))
            failing = failing and now >= due
            overdue = backup_state.is_overdue(self.config, state, started, now)
            self.publish(format_metrics(state, failing or bool(state.error), overdue))
            wait = max(due - now, retry_at - time.monotonic())
            if wait > 0:
                self.stopping.wait(min(wait, POLL_SECONDS))
            elif failing := not self._back_up():
                following = parse_schedule(self.config.snapshot_schedule_cron).after(int(time.time())) or float("inf")
                retry_at = time.monotonic() + min(backup_state.RETRY_SECONDS, following - time.time())

    def _is_last_missing(self, state: BackupState) -> bool:
        """Whether `snapshot-dir` lacks the last backup. S3 is not checked, because the server loads no S3 library."""
        last = backup_state.last_in_target(self.config, state)
        if last is None or backup_settings.bucket_prefix(self.config):
            return last is None

        def inspect() -> None:
            self._missing_path = "" if os.path.lexists(last.path) else last.path

        if self._inspection is None or not self._inspection.is_alive():  # A network file system may block forever.
            self._inspection = threading.Thread(target=inspect, name="backups-check", daemon=True)
            self._inspection.start()
            self._inspection.join(INSPECT_SECONDS_MAX)
        return self._missing_path == last.path

    def _back_up(self) -> bool:
        began = time.time()
        try:
            code, output = self._save()
        except OSError as cause:
            code, output = 1, str(cause)
        if code == 0:
            log.info("backup made", extra={"result": output})
        elif not self.stopping.is_set():
            why = f"the backup's process was killed by signal {-code}" if code < 0 else output
            log.error("the backup failed", extra={"error": why})
            state = backup_state.read(self.config)
            if state.failed < began:  # The child has not recorded its failure, so record it here.
                error, hint = why.rpartition("\n")[2], f"see {self.config.paths.log('server')}"
                with suppress(OSError):
                    backup_state.write(self.config, replace(state, error=error, hint=hint, failed=time.time()))
        return code == 0

    def _save(self) -> tuple[int, str]:
        """Run `knarr snapshot save`, and return its exit code and output. Raises OSError."""
        arguments = [*knarr_command(), "snapshot", "save", "--data-dir", self.config.data_dir]
        environment = {name: value for name, value in os.environ.items() if name != notify.FD_VARIABLE}
        end = time.monotonic() + BACKUP_SECONDS_MAX
        with subprocess.Popen(
            arguments, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        ) as child:
            with suppress(OSError):  # The child may have exited already.
                Path(f"/proc/{child.pid}/oom_score_adj").write_text(str(OOM_SCORE))
            while not self.stopping.is_set() and time.monotonic() < end:
                with suppress(subprocess.TimeoutExpired):
                    output = child.communicate(timeout=0.2)[0]
                    return child.returncode, output.decode(errors="replace").strip()
            child.send_signal(signal.SIGINT)  # On SIGINT, the child removes its partial file.
            with suppress(subprocess.TimeoutExpired):
                child.wait(INTERRUPT_SECONDS_MAX)
            child.kill()
        return 1, f"the backup did not finish in {BACKUP_SECONDS_MAX // 3600} hours"


def format_metrics(state: BackupState, failing: bool, overdue: bool) -> str:
    gauges = (
        ("last_success_timestamp_seconds", "When the last good backup was made; 0 if none.", int(state.succeeded or 0)),
        ("failing", "Whether the last backup failed.", int(failing)),
        ("overdue", "Whether a scheduled backup is more than an hour late.", int(overdue)),
    )
    return prometheus.render_text(prometheus.gauge(f"knarr_backup_{name}", text, value) for name, text, value in gauges)
