"""The loop that keeps one part of the kernel's state as desired."""

import asyncio
import errno
import logging
import os
import time
from collections.abc import Awaitable, Callable

from knarr.kits.tasks import Backoff, Latch, describe_error, report_failure, report_healthy
from knarr.kits.ticks import until_tick
from knarr.network.linux.links import CannotStart
from knarr.network.nft import NftError

log = logging.getLogger("knarr.network")

CHECK_SECONDS = 5.0
"""Interval of the checks for changes by other programs."""
GATHER_SECONDS = 0.01
BUSY_SECONDS = 0.1
"""A change within this time after a round doubles the next batch's time, because more are likely to follow."""
RETRY_SECONDS_FIRST = 0.25
FAILURES_TOLERATED = 2
"""Failed rounds before the node is NotReady. A round can collide with a firewall reload or a pod's removal."""
REASON_CHARACTERS_MAX = 300
SHORTAGE_HINTS = {
    # ENFILE must come first, because its message contains the message of EMFILE.
    errno.ENFILE: "close other programs' files, or raise the sysctl fs.file-max",
    errno.EMFILE: "raise knarr's hard limit of open files, which is LimitNOFILE with systemd, and restart it",
    errno.ENOMEM: "free some memory",
}


async def reconcile(
    step: Callable[[], Awaitable[object]],
    hint: str,
    changed: Latch | None = None,
    busy_gather_seconds: float = GATHER_SECONDS,
) -> None:
    """Run `step` now, after each change and periodically, until cancelled.

    busy_gather_seconds: the longest time for which changes are batched while more keep coming.

    While `step` keeps raising OSError or NftError, the supervised task is reported as failing. The report has `hint`,
    unless the error calls for another hint.
    """
    changed = changed or Latch()
    backoff = Backoff(RETRY_SECONDS_FIRST, CHECK_SECONDS)
    failures = 0
    gather_seconds = GATHER_SECONDS
    while True:
        try:
            await step()
        except (OSError, NftError) as error:
            failures += 1
            reason = describe_error(error)[:REASON_CHARACTERS_MAX]
            log.error("could not configure the network: error=%s", reason)
            if failures > FAILURES_TOLERATED:
                report_failure(f"{reason} (hint: {_hint_for_host_error(error) or hint})")
            await asyncio.sleep(backoff.next())
            continue
        failures = 0
        backoff.reset()
        report_healthy()
        ended = time.monotonic()
        if await changed.wait(until_tick(CHECK_SECONDS)):
            is_busy = time.monotonic() - ended < max(BUSY_SECONDS, gather_seconds)
            gather_seconds = min(2 * gather_seconds, busy_gather_seconds) if is_busy else GATHER_SECONDS
            await asyncio.sleep(gather_seconds)
            changed.clear()  # the next round includes these changes
        else:
            gather_seconds = GATHER_SECONDS


def _hint_for_host_error(error: OSError | NftError) -> str:
    """The hint for an error that has nothing to do with the step, or "".

    Shortages are recognized by their message, because libraries and other programs pass on only the text of an errno.
    """
    if shortage := next((hint for number, hint in SHORTAGE_HINTS.items() if os.strerror(number) in str(error)), ""):
        return shortage
    if not isinstance(error, CannotStart):
        return ""
    if error.errno == errno.EAGAIN:
        return "end some processes, or raise their limit, which is TasksMax with systemd"
    return "check that the program is intact, and that knarr may execute it"
