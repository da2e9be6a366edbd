"""Common code of `knarr server`, `controllers` and `agent`: logging, and reporting a refusal to the supervisor and
on standard error."""

import gc
import logging
import resource
import sys
from collections.abc import Callable

from knarr.cluster.refusal import HINTS, Refusal, os_error_refusal
from knarr.cluster.supervision import notify
from knarr.kits.build_stamp import BUILD
from knarr.kits.log_format import log_to_stderr, set_python_level
from knarr.kits.system.memory import use_one_arena

# GC thresholds: how many objects are created between two collections, and how rarely older generations are checked.
# A role holds tens of thousands of objects, but creates few reference cycles. With the default thresholds, GC would
# take a tenth of the role's time.
GC_THRESHOLDS = (20_000, 20, 50)


def run_role(name: str, start: Callable[[], None]) -> None:
    """Run `start` as a long-lived process: logs go to standard error, refusals are reported and raised again."""
    log_to_stderr()
    set_python_level("info")  # A forked role has inherited the supervisor's level.
    log = logging.getLogger(f"knarr.{name}")
    # The core also reports the exceptions of Python hooks through sys.excepthook.
    sys.excepthook = lambda _, error, __: log.error("uncaught exception", exc_info=error)
    log.info("starting", extra={"version": BUILD})
    use_one_arena()
    gc.set_threshold(*GC_THRESHOLDS)
    # Each connection needs a file descriptor. The soft limit exists only for users of select(2), so raise it, like Go
    # programs do. The node's containerd and its containers inherit the raised limit.
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    try:
        start()
    except Refusal as refusal:
        notify.report_refusal(refusal)
        raise
    except OSError as cause:
        if cause.errno in HINTS:  # other errors, such as a refused connection, may be temporary
            notify.report_refusal(os_error_refusal(cause))
        raise
