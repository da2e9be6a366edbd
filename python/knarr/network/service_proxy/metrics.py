"""The service proxy's metrics, under kube-proxy's names.

Source: Kubernetes, pkg/proxy/metrics and pkg/proxy/endpointschangetracker.go.
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, Final

from knarr.kits.prometheus import Histogram, exponential_buckets
from knarr.kits.text.timestamps import parse_time
from knarr.network.family import IPV4, Family

TRIGGER_TIME: Final = "endpoints.kubernetes.io/last-change-trigger-time"

SYNC: Final = Histogram(
    "kubeproxy_sync_proxy_rules_duration_seconds",
    "Time to bring the rules of Services up to date.",
    exponential_buckets(0.001, 2, 15),
    "ip_family",
)
PROGRAMMING: Final = Histogram(
    "kubeproxy_network_programming_duration_seconds",
    "Time from the change of a pod or Service until the rules contain it.",
    (0.25, 0.5, *range(1, 60), *range(60, 120, 5), *range(120, 330, 30)),
    "ip_family",
)
ALL: Final = (SYNC, PROGRAMMING)


class SyncTimer:
    """Measures how long EndpointSlice changes take to reach the kernel. Keys are a slice's namespace and name."""

    def __init__(self) -> None:
        self._started = time.time()
        self._latest: dict[tuple[str, str], float] = {}
        self._pending: dict[tuple[str, str], tuple[float, str]] = {}  # the time and the address type

    def put(self, item: Mapping[str, Any]) -> None:
        """Record an EndpointSlice's trigger time.

        Ignores a time that was seen before, because a slice keeps its old trigger time when a pod is removed.
        """
        metadata = item["metadata"]
        if not (stamp := (metadata.get("annotations") or {}).get(TRIGGER_TIME)):
            return
        key = metadata["namespace"], metadata["name"]
        with suppress(ValueError, OverflowError):  # The annotation may be invalid, since users can write it.
            changed = parse_time(stamp).timestamp()
            if self._latest.get(key, self._started) < changed <= time.time():
                self._latest[key] = changed
                self._pending.setdefault(key, (changed, item.get("addressType", IPV4.name)))

    def remove(self, key: tuple[str, str]) -> None:
        self._latest.pop(key, None)
        self._pending.pop(key, None)

    @contextmanager
    def sync(self, families: Sequence[Family] = (IPV4,)) -> Iterator[None]:
        """Time one update of the kernel, which includes all changes so far in these families."""
        names = [family.name for family in families]
        included, self._pending = self._pending, {}
        try:
            with ExitStack() as timers:
                for name in names:
                    timers.enter_context(SYNC.time(name))
                yield
        except BaseException:
            self._pending |= included
            raise
        for name in names:
            PROGRAMMING.start(name)
        for changed, name in included.values():
            if name in names:
                PROGRAMMING.observe(time.time() - changed, name)
