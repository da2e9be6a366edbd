"""The server's own metrics from /metrics, under the names that clusterloader2 uses.

The service levels are checked on the samples that the histograms gain during a run. Quantiles are estimated as in
`histogram_quantile`.
Source: perf-tests `clusterloader2/pkg/measurement/common/slos/api_responsiveness_prometheus.go`.
"""

import re
from collections import defaultdict
from collections.abc import Mapping
from typing import Any, Final

from knarr.client.errors import ApiError
from knarr.client.http import HttpClient
from knarr.load.slo import CallKind, latency_limit

_NAMES: Final = ("apiserver_request_sli_duration_seconds_bucket", "apiserver_request_duration_seconds_bucket")
_LABEL: Final = re.compile(r'(\w+)="([^"]*)"')
_VERBS: Final = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete", "GET": "get", "LIST": "list"}
_STREAMS: Final = ("log", "exec", "attach", "portforward", "proxy")
_PROCESS: Final = ("process_cpu_seconds_total", "process_resident_memory_bytes", "process_max_fds")

Histograms = dict[CallKind, dict[float, float]]
"""For each call, how many requests took at most this many seconds."""


class MetricsScrape:
    """One scrape of /metrics."""

    def __init__(self, text: str) -> None:
        wanted = next((name for name in _NAMES if f"\n{name}{{" in text), _NAMES[0])
        self.histograms: Histograms = defaultdict(lambda: defaultdict(float))
        figures = dict.fromkeys(_PROCESS, 0.0)
        for line in text.splitlines():
            name, _, rest = line.partition("{")
            if name == wanted:
                self._add_request_count(dict(_LABEL.findall(rest)), float(rest.rpartition(" ")[2]))
            elif line.startswith(_PROCESS):
                name, _, value = line.partition(" ")
                figures[name] = float(value)
        self.cpu, self.memory = figures[_PROCESS[0]], int(figures[_PROCESS[1]])
        self.files_max = int(figures[_PROCESS[2]]) or None  # the limit of open files

    def _add_request_count(self, labels: dict[str, str], value: float) -> None:
        verb, resource = _VERBS.get(labels["verb"]), labels["resource"]
        if verb is None or not resource or labels["subresource"] in _STREAMS:
            return
        if labels["subresource"]:
            resource += f"/{labels['subresource']}"
        scope = labels["scope"] if verb == "list" else "resource"
        self.histograms[CallKind(verb, resource, scope)][float(labels["le"])] += value


async def scrape(client: HttpClient) -> MetricsScrape | None:
    """Fetch /metrics. Returns None if the server has none, or refuses access."""
    try:
        return MetricsScrape((await client.request("GET", "/metrics", timeout_seconds=10)).decode())
    except ApiError:
        return None


def quantile(share: float, buckets: dict[float, float]) -> float:
    """Estimate a quantile in seconds by interpolating within its bucket. The +Inf bucket gives its lower bound."""
    bounds = sorted(buckets)
    rank, low, below = share * buckets[bounds[-1]], 0.0, 0.0
    for bound in bounds:
        if buckets[bound] >= rank and buckets[bound] > below:
            return low if bound == float("inf") else low + (bound - low) * (rank - below) / (buckets[bound] - below)
        low, below = bound, buckets[bound]
    return low


def latency_rows(
    before: MetricsScrape, after: MetricsScrape, own_limits: Mapping[str, float] | None = None
) -> list[dict[str, Any]]:
    """One row of latencies for each kind of call made between two scrapes.

    If the server has restarted in between, its counters were reset, so only the second scrape is used. The rows cover
    all clients, not only the run, so the scenario's `own_limits` can raise a limit but not lower it.
    """
    found = []
    for call, now in sorted(after.histograms.items()):
        then = before.histograms.get(call, {})
        grown = {bound: count - then.get(bound, 0.0) for bound, count in now.items()}
        if grown[max(grown)] < 0:
            grown = now
        if not grown[max(grown)]:
            continue
        most, p99 = latency_limit(call), quantile(0.99, grown)
        most = most and max(most, (own_limits or {}).get(call.name, 0))
        found.append(
            call._asdict()
            | {"count": int(grown[max(grown)]), "p50_ms": round(quantile(0.5, grown) * 1000, 2)}
            | {"p99_ms": round(p99 * 1000, 2), "limit_ms": most and most * 1000, "held": most is None or p99 <= most}
        )
    return found
