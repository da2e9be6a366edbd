"""Whether the machine is idle. The load average cannot tell: it lags, and counts tasks that only wait."""

import time
from pathlib import Path

from tests.support.processes import TICKS
from tests.support.programs import Unavailable

STAT = Path("/proc/stat")
BUSY_CORES_MAX = 0.15
SAMPLE_SECONDS = 2
SAMPLES_MAX = 15
"""The kernel may still be cleaning up after the previous measurement."""


def busy_seconds() -> float:
    """The CPU time of the whole machine. Source: proc_stat(5)."""
    user, nice, system, _idle, _iowait, irq, softirq = map(int, STAT.read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / TICKS


def require_idle() -> None:
    """Raises Unavailable if the machine stays busy."""
    for _ in range(SAMPLES_MAX):
        before = busy_seconds()
        time.sleep(SAMPLE_SECONDS)
        cores = (busy_seconds() - before) / SAMPLE_SECONDS
        if cores <= BUSY_CORES_MAX:
            return
    raise Unavailable(
        f"the machine is not idle: {cores:.2f} cores are busy, and at most {BUSY_CORES_MAX} may be\n"
        "hint: stop the other work, or measure without --record"
    )
