"""Runs a part's command, passes interruptions on to it, and keeps two gates from running in one checkout."""

import fcntl
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, TextIO

#: With these variables, a part would select other tests, or test something other than this checkout's build.
DROPPED_VARIABLES: Final = ("PYTEST_ADDOPTS", "PYTHONOPTIMIZE", "PYTHONPATH", "TARGET_KUBECONFIG", "UNOPTIMIZED")
#: Nothing is measured, so all parts share the quickly built Go programs of the suite.
ADDED_VARIABLES: Final = {"PYTHONUNBUFFERED": "1", "QUICK_BUILD": "1"}


class Refused(Exception):
    def __init__(self, message: str, hint: str) -> None:
        super().__init__(message)
        self.hint = hint


class Runner:
    """Each command inherits the lock. So if the gate is killed, the next one cannot start beside what is left."""

    def __init__(self, checkout: Path, lock: TextIO) -> None:
        self.is_interrupted = False
        self._checkout = checkout
        self._lock = lock
        self._groups: list[int] = []
        self._groups_lock = threading.Lock()

    def run(self, command: str, log: Path) -> int:
        """Returns the exit code. Several threads may call this at once."""
        environment = {name: value for name, value in os.environ.items() if name not in DROPPED_VARIABLES}
        with log.open("wb") as output:
            process = subprocess.Popen(
                ["sh", "-c", command],
                cwd=self._checkout,
                env=environment | ADDED_VARIABLES,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                pass_fds=[self._lock.fileno()],
                start_new_session=True,
            )
        with self._listing(process.pid):
            if self.is_interrupted:  # The signal came before the group was known.
                _interrupt_group(process.pid)
            return process.wait()

    @contextmanager
    def _listing(self, group: int) -> Iterator[None]:
        """List a running part's process group, also in the lock's file."""
        with self._groups_lock:
            self._groups.append(group)
            self._write_groups()
        try:
            yield
        finally:
            with self._groups_lock:
                self._groups.remove(group)
                if not self.is_interrupted:  # The rest of an interrupted group may still hold the lock.
                    self._write_groups()

    def _write_groups(self) -> None:
        self._lock.truncate(0)
        print(*self._groups, file=self._lock, flush=True)

    def interrupt(self, *_: object) -> None:
        """Sends SIGINT, whatever the gate got: on SIGTERM, pytest would leave its clusters running."""
        self.is_interrupted = True
        for group in self._groups.copy():
            _interrupt_group(group)


def _interrupt_group(group: int) -> None:
    with suppress(ProcessLookupError):
        os.killpg(group, signal.SIGINT)


@contextmanager
def exclusive_runner(checkout: Path, lock_path: Path) -> Iterator[Runner]:
    """Raises Refused if another gate is running, or a part that it started."""
    with lock_path.open("a+") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            groups = " ".join(f"-{group}" for group in lock_path.read_text().split())
            hint = f"wait for it, or interrupt its parts with `kill -s INT -- {groups}`" if groups else "wait for it"
            raise Refused("another gate, or a part that it started, is still running", hint) from None
        lock.truncate(0)
        runner = Runner(checkout, lock)
        numbers = [signal.SIGINT, signal.SIGTERM]
        if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # nohup ignores it
            numbers.append(signal.SIGHUP)
        handlers = {number: signal.signal(number, runner.interrupt) for number in numbers}
        try:
            yield runner
        finally:
            for number, handler in handlers.items():
                signal.signal(number, handler)
        # An interrupted part may still be cleaning up. A daemon that a finished part has left must not keep the lock.
        if not runner.is_interrupted:
            fcntl.flock(lock, fcntl.LOCK_UN)
