"""Deletes stale UDP flows from conntrack.

Each deletion scans all tracked connections, which takes seconds if a pod has filled the table.
"""

import logging
import threading
import time
from collections.abc import Callable, Collection
from functools import partial

from knarr.network.family import IPV4, Family
from knarr.network.linux import conntrack, kernel

log = logging.getLogger("knarr.network")

INLINE_ENTRIES_MAX = 4096
"""A conntrack table with more entries is scanned in the background, so that nftables updates do not wait."""
PAUSE_FACTOR = 3
"""The pause after a background scan, as a multiple of its CPU time."""


def delete_stale_flows(is_stale: Callable[[conntrack.Flow], bool], family: Family = IPV4) -> None:
    """Delete stale UDP flows now. A failure is only logged, because new flows still work."""
    try:
        conntrack.delete_flows(is_stale, family)
    except OSError as error:
        log.warning("could not delete stale flows: error=%s", error)


class FlowCleaner:
    """Deletes the flows to removed endpoints of Services.

    Changes that arrive during a background scan are batched into the next scan.
    """

    def __init__(self, family: Family = IPV4) -> None:
        self._family = family
        self._lock = threading.Lock()
        self._is_running = False
        self._current: dict[conntrack.Address, Collection[conntrack.Address]] = {}
        self._pending: dict[conntrack.Address, Collection[conntrack.Address]] = {}

    def clean(self, targets: conntrack.Targets) -> None:
        with self._lock:
            if not self._is_running and kernel.connection_usage()[0] <= INLINE_ENTRIES_MAX:
                delete_stale_flows(partial(conntrack.is_stale_flow, wanted=targets), self._family)
                return
            self._pending.update(targets)
            # Update the running scan too, so that it does not delete the flows to new endpoints.
            self._current.update(self._pending)
            if not self._is_running:
                threading.Thread(target=self._run, name="flow-cleaner", daemon=True).start()
                self._is_running = True

    def _run(self) -> None:
        while self._take_pending():
            start = time.thread_time()
            delete_stale_flows(partial(conntrack.is_stale_flow, wanted=self._current), self._family)
            time.sleep(PAUSE_FACTOR * (time.thread_time() - start))

    def _take_pending(self) -> bool:
        with self._lock:
            self._current, self._pending = self._pending, {}
            self._is_running = bool(self._current)
            return self._is_running
