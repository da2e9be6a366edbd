"""Common code of `knarr server`, `controllers` and `agent`: logging, and reporting a refusal to the supervisor and
on standard error."""

from __future__ import annotations

import gc
import json
import logging
import resource
import sys
from collections.abc import Callable

from knarr.cluster import notify
from knarr.cluster.refusal import HINTS, Refusal, refused_by_machine

# GC settings: how many objects are created between two runs, and how rarely older ones are checked. The roles create
# few reference cycles and hold tens of thousands of objects; with the defaults, GC would take a tenth of their time.
COLLECT_AFTER = (20_000, 20, 50)
STANDARD = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime", "taskName"}


class Fields(logging.Formatter):
    """A constant message followed by its fields: `watch expired resource=pods`.

    Messages, fields and exceptions may contain users' text. So control characters are escaped, and the lines of a
    traceback are indented: only a record begins at the start of a line.
    """

    def formatMessage(self, record: logging.LogRecord) -> str:
        fields = (f"{key}={quoted(value)}" for key, value in vars(record).items() if key not in STANDARD)
        return printable(" ".join([super().formatMessage(record), *fields]))

    def format(self, record: logging.LogRecord) -> str:
        return "\n  ".join(map(printable, super().format(record).split("\n")))


def printable(text: str) -> str:
    return text if text.isprintable() else "".join(c if c.isprintable() else ascii(c)[1:-1] for c in text)


def quoted(value: object) -> str:
    """A field's value, in quotes if it would not read as one word."""
    text = str(value)
    return json.dumps(text, ensure_ascii=False) if not text or any(c.isspace() or c in '"=' for c in text) else text


def as_role(name: str, start: Callable[[], None]) -> None:
    """Run `start` as a long-lived process: logs go to standard error, refusals are reported and raised again."""
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(Fields("%(asctime)s.%(msecs)03d %(levelname)s %(name)s %(message)s", "%Y-%m-%dT%H:%M:%S"))
    logging.basicConfig(level=logging.INFO, handlers=[handler])
    log = logging.getLogger(f"knarr.{name}")
    # The core reports the exceptions of hooks through this, too.
    sys.excepthook = lambda _, error, __: log.error("uncaught exception", exc_info=error)
    log.info("starting")
    gc.set_threshold(*COLLECT_AFTER)
    # Each connection needs a file descriptor. The soft limit exists only for users of select(2), so raise it, like Go
    # programs do. The node's containerd and its containers inherit it.
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    try:
        start()
    except Refusal as refusal:
        notify.refused(refusal)
        raise
    except OSError as cause:
        if cause.errno in HINTS:  # others, such as a refused connection, may be gone after a retry
            notify.refused(refused_by_machine(cause))
        raise
