"""How much slower this host is than usual. The load counts the threads that wait for a CPU or a disk."""

import os

LOAD_PER_CORE_TOLERATED = 3.0
"""Every timeout has room for this load."""
SLOWDOWN_MAX = 10.0
"""The factor is limited, because a program can also hang on a busy host, and pods can raise the load."""


def slowdown() -> float:
    """The factor by which the host's load extends timeouts now, from 1 to SLOWDOWN_MAX."""
    try:
        load_per_core = os.getloadavg()[0] / (os.cpu_count() or 1)
    except OSError:
        return 1.0
    return min(max(load_per_core / LOAD_PER_CORE_TOLERATED, 1.0), SLOWDOWN_MAX)


def stretch(seconds: float) -> float:
    """Multiply a timeout by the current `slowdown`. For code that cannot use `patient_timeout`."""
    return seconds * slowdown()
