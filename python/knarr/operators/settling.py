"""Lets an operator finish what its own writes have started, so that even a short test detects endless writes.

`settle` follows only the keys whose last plan wrote something new. It stops following a key for good once the key
becomes idle, fails, stalls, or keeps writing without being in a write loop (a "series"; see rewrites.py). Timeouts are
counted in polls on the operator's own event loop, so a busy machine gets more time.
"""

import asyncio
import itertools
from dataclasses import dataclass
from typing import Final

from knarr.operators.rewrites import Progress
from knarr.operators.running import Operator

_POLL_SECONDS: Final = 0.005
_JOIN_POLLS: Final = 20  # Keys that write within this many polls are followed too.
_QUIET_POLLS_MAX: Final = 60  # Must be longer than the runner's delay for a woken key.
_STALLED_POLLS_MAX: Final = 1000  # the longest wait for a response or a watch event
# A key is dropped after this many plans outside a series. A series is recognized only from its third plan on.
_OTHER_PLANS_MAX: Final = 10


@dataclass(slots=True)
class _Patience:
    """How long one key has been followed."""

    plans: int = 0
    series: int = 0
    other_plans: int = 0
    stalled_polls: int = 0
    quiet_polls: int = 0

    def lasts(self, progress: Progress, is_working: bool) -> bool:
        if progress.plans != self.plans:
            self.other_plans += progress.series <= self.series
            self.plans = progress.plans
            self.series = progress.series
            self.stalled_polls = self.quiet_polls = 0
        self.stalled_polls += 1
        self.quiet_polls += not is_working
        return (
            self.other_plans <= _OTHER_PLANS_MAX
            and self.stalled_polls <= _STALLED_POLLS_MAX
            and self.quiet_polls <= _QUIET_POLLS_MAX
        )


async def settle(operator: Operator, stop: asyncio.Event) -> None:
    """Return once no key is followed any more, or `stop` is set."""
    followed: dict[tuple[str, str], _Patience] = {}
    known: set[tuple[str, str]] = set()
    for poll in itertools.count():
        is_joining = poll < _JOIN_POLLS
        if is_joining:
            writers = {(name, key) for name, each in operator.rewrites.items() for key in each.writing_keys()}
            followed |= {each: _Patience() for each in writers - known}
            known |= writers
        followed = {each: patience for each, patience in followed.items() if _goes_on(operator, *each, patience)}
        has_queued_keys = not all(queue.idle() for queue in operator.queues.values())
        if stop.is_set() or not (followed or (is_joining and has_queued_keys and not operator.has_effects)):
            return
        await asyncio.sleep(_POLL_SECONDS)


def _goes_on(operator: Operator, controller: str, key: str, patience: _Patience) -> bool:
    rewrites = operator.rewrites[controller]
    is_unseen = is_undeleted = False
    for (resource, namespace, name), revision in rewrites.last_writes(key):
        source = operator.sources.get(resource)
        if source is None or not source.informer.synced.is_set() or source.namespace not in ("", namespace):
            continue
        if revision is not None:
            is_unseen |= source.view.revision() < revision
        elif row := source.meta.get(namespace, name):
            is_undeleted |= row.deleted is None
        source.dispatch()  # Wake the keys now, because the view may have changes that are not dispatched yet.
    progress = rewrites.progress(key)
    if progress is None or not (is_unseen or is_undeleted or progress.is_woken or progress.has_unsent_plan):
        return False
    # A running `async` reconcile does not count as work, because it may wait for something that never comes.
    is_sending = progress.has_unsent_plan or not operator.has_effects
    is_busy = is_sending and not operator.queues[controller].idle()
    return patience.lasts(progress, is_unseen or is_busy or progress.is_suspicious)
