"""Facts about this machine: how many files may be open, and how much CPU time is free."""

from __future__ import annotations

import os
import resource
import time
from pathlib import Path
from typing import Any, Final

from knarr import _core
from knarr.cluster.refusal import Refusal

_RESERVED_FILES: Final = 128  # files that a run has open besides its connections
_STREAMS_PER_CONNECTION: Final = 100  # requests and watches per connection
_FILE_LIMIT_SHARE: Final = 0.75  # leaves room for the server's own files, as it often has the same limit
_PORTS_MAX: Final = 24_000  # Linux has 28,232 source ports for the connections to one server
_CPU_SATURATION: Final = 0.95  # of all cores


def connection_budget(nodes: int, watches: int, others: int, each: int = 1) -> int:
    """Return how many connections the nodes may use: `each` per node, or fewer if files or ports are few. Each node
    holds `watches`, and the run `others` more. Increases the open-file limit, and raises Refusal if it is too low."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    least = -(-nodes * (watches + 1) // _STREAMS_PER_CONNECTION)
    needed = _RESERVED_FILES + least + others // _STREAMS_PER_CONNECTION
    if hard != resource.RLIM_INFINITY:
        if hard < needed:
            hint = f"use ulimit -n {needed}, or fewer nodes or watches"
            raise Refusal(f"this run needs {needed} open files, but the limit is {hard}", hint)
        if soft < hard:
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        free = hard - _RESERVED_FILES - others // _STREAMS_PER_CONNECTION
    else:
        free = nodes * each
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, needed + free), hard))
    wanted = min(nodes * each, max(nodes, _PORTS_MAX))
    return max(1, least, min(wanted, int(free * _FILE_LIMIT_SHARE)))


class CpuUsage:
    """The harness's own CPU time and the machine's, since this object was created."""

    def __init__(self) -> None:
        self._began = self._sample()
        self._stalls = _core.StallMeter()

    @staticmethod
    def _sample() -> tuple[float, float, float]:
        """Seconds: wall-clock time, CPU time of this process, busy time of the whole machine."""
        fields = [int(field) for field in Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:8]]
        busy = sum(fields) - fields[3] - fields[4]  # idle, iowait
        return time.monotonic(), time.process_time(), busy / os.sysconf("SC_CLK_TCK")

    def summarize(self) -> dict[str, Any]:
        wall, own, machine = (now - then for now, then in zip(self._sample(), self._began, strict=True))
        return {
            "cores": round(own / wall, 2),  # used by the harness
            "of": os.cpu_count(),
            "share": round(min(1.0, own / max(machine, own, 0.01)), 2),  # of all CPU time used on this machine
            "tired": machine / wall > _CPU_SATURATION * (os.cpu_count() or 1),  # no core was free
            "stalled_seconds": round(self._stalls.longest, 2),  # the longest delay of its timers
        }
