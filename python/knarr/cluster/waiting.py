"""Waits with a deadline, and reports the cause of the delay."""

import time
from collections.abc import Callable

from knarr.cluster.refusal import Refusal
from knarr.kits.deadline import Deadline

POLL_SECONDS_MIN, POLL_SECONDS_MAX = 0.02, 2.0
POLL_SHARE = 0.03  # The poll interval is this share of the time waited so far, so long waits do not load a slow host.
REPORT_SECONDS = 15.0

Say = Callable[[str], None]  # Prints one line of progress.


def wait_until(what: str, pending: Callable[[], str], deadline: Deadline, hint: str, say: Say | None = None) -> None:
    """Call `pending` until it returns "". Any other result is the cause of the delay.

    what: completes "waiting for ...". say: is told the cause from time to time. Raises Refusal at the deadline.
    """
    report_at = REPORT_SECONDS
    while cause := pending():
        elapsed = deadline.elapsed_seconds
        if deadline.expired():
            raise Refusal(f"gave up after {elapsed:.0f} s waiting for {what}: {cause}", hint)
        if say is not None and elapsed >= report_at:
            say(f"waiting for {what}: {cause}")
            report_at = elapsed + REPORT_SECONDS
        time.sleep(min(max(elapsed * POLL_SHARE, POLL_SECONDS_MIN), POLL_SECONDS_MAX))
