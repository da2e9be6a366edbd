"""The loop that keeps one part of the kernel's state as desired."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from knarr.kits.tasks import Backoff, Latch, describe_error, report_failure, report_healthy
from knarr.network.nft import NftError

log = logging.getLogger("knarr.network")

CHECK_SECONDS = 5.0
"""Interval of the checks for changes by other programs."""
GATHER_SECONDS = 0.01
RETRY_SECONDS_FIRST = 0.25
FAILURES_TOLERATED = 2
"""A round can collide with a firewall reload or with a pod that is being removed. That is no reason to be NotReady."""
REASON_CHARACTERS_MAX = 300


async def reconcile(step: Callable[[], Awaitable[object]], hint: str, changed: Latch | None = None) -> None:
    """Run `step` now, after each change and periodically, until cancelled.

    While it keeps raising OSError or NftError, the supervised task is reported as failing, with the hint.
    """
    changed = changed or Latch()
    backoff, failures = Backoff(RETRY_SECONDS_FIRST, CHECK_SECONDS), 0
    while True:
        try:
            await step()
        except (OSError, NftError) as error:
            failures += 1
            reason = describe_error(error)[:REASON_CHARACTERS_MAX]
            log.error("could not configure the network: error=%s", reason)
            if failures > FAILURES_TOLERATED:
                report_failure(f"{reason} (hint: {hint})")
            await asyncio.sleep(backoff.next())
            continue
        failures = 0
        backoff.reset()
        report_healthy()
        if await changed.wait(CHECK_SECONDS):
            await asyncio.sleep(GATHER_SECONDS)
