"""`GapRecord`: knows the periods whose audit events may be missing, and writes an event for each.

A killed server cannot say what it loses. So a file exists while a backend runs, and its modification time says until
when all events were delivered. A start that finds the file has found a gap.
"""

import json
import logging
import time
import uuid
from contextlib import suppress
from pathlib import Path
from typing import Final

from knarr.kits.system.paths import make_directory, write_atomic
from knarr.kits.system.presence import exists
from knarr.kits.text.timestamps import format_micro_time

log = logging.getLogger("knarr.apiserver")

GAP_PATH: Final = "/knarr/v1/audit/gap"  # the `requestURI` of a gap's event


class GapRecord:
    """The gaps of one backend. Without a file, it does not notice what an earlier server has lost."""

    def __init__(self, file: Path | None) -> None:
        self.before_start: dict[str, str] | None = None  # `since` and `until` of the gap that the last server has left
        self._file = file
        self._complete_until = time.time()
        self._is_count_unknown = False
        self._reported = 0  # the number of lost events that the gaps' events have named

    def start(self) -> None:
        if self._file is None:
            return
        try:
            if exists(self._file):
                self._complete_until = self._file.stat().st_mtime
                self._is_count_unknown = True
                self.before_start = self._period()
                log.warning("audit events may have been lost", extra=self.before_start)
            else:
                make_directory(self._file.parent, 0o700)
                write_atomic(self._file, b"", 0o600)
        except OSError as error:
            log.error("a crash would leave no gap in the audit log", extra={"error": str(error)})

    def stop(self, lost: int) -> None:
        """End after all waiting events were delivered or counted. An open gap is left to the next start."""
        if self._file is not None and not self.is_open(lost):
            with suppress(OSError):  # The next start then reports a gap, which is the safe error.
                self._file.unlink()

    def is_open(self, lost: int) -> bool:
        """Whether a gap lacks its event. lost: the backend's count of lost events."""
        return self._is_count_unknown or lost > self._reported

    def event(self, lost: int) -> bytes:
        """The line that records the open gap."""
        period = self._period()
        count = "unknown" if self._is_count_unknown else str(lost - self._reported)
        event = {
            "kind": "Event",
            "apiVersion": "audit.k8s.io/v1",
            "level": "Metadata",
            "auditID": str(uuid.uuid4()),
            "stage": "ResponseComplete",
            "requestURI": GAP_PATH,
            "verb": "lose",
            "user": {"username": "system:apiserver"},
            "requestReceivedTimestamp": period["since"],
            "stageTimestamp": period["until"],
            "annotations": {"knarr.dev/lost-events": count},
        }
        return f"{json.dumps(event, separators=(',', ':'))}\n".encode()

    def close(self, lost: int) -> None:
        """Note that the result of `event` was delivered."""
        self._is_count_unknown = False
        self._reported = lost

    def advance(self) -> None:
        """Note that all events until now were delivered, or are in a recorded gap."""
        self._complete_until = time.time()
        if self._file is not None:
            with suppress(OSError):  # A later gap then begins earlier than it has to.
                self._file.touch(0o600)

    def _period(self) -> dict[str, str]:
        return {"since": format_micro_time(self._complete_until), "until": format_micro_time(time.time())}
