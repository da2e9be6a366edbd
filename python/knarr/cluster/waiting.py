"""Waits with a deadline, and reports the cause of the delay."""

from collections.abc import Callable

from knarr.cluster.refusal import Refusal
from knarr.kits.deadline import Deadline
from knarr.kits.polling import Polls

POLL_SECONDS_MIN, POLL_SECONDS_MAX = 0.02, 2.0
POLL_SHARE = 0.03  # The poll interval is this share of the time waited so far, so long waits do not load a slow host.
REPORT_SECONDS = 15.0

Say = Callable[[str], None]  # Prints one line of progress.


def wait_until(what: str, pending: Callable[[], str], deadline: Deadline, hint: str, say: Say | None = None) -> None:
    """Call `pending` until it returns "". Any other result is the cause of the delay.

    what: completes "waiting for ...". say: is told the cause from time to time. Raises Refusal at the deadline.
    """

    def interval() -> float:
        return min(max(deadline.elapsed_seconds * POLL_SHARE, POLL_SECONDS_MIN), POLL_SECONDS_MAX)

    report_at = REPORT_SECONDS
    for _ in Polls(deadline, interval):
        if not (cause := pending()):
            return
        if say is not None and deadline.elapsed_seconds >= report_at and not deadline.expired():
            say(f"waiting for {what}: {cause}")
            report_at = deadline.elapsed_seconds + REPORT_SECONDS
    raise Refusal(f"gave up after {deadline.elapsed_seconds:.0f} s waiting for {what}: {cause}", hint)
