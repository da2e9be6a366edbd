"""The current time: the machine's clock, plus the amount by which a test has moved its cluster's clock forward.

All code that depends on the time of day uses this module. `loop.time()` of a test cluster's loops is moved by the
same amount.
"""

from datetime import UTC, datetime, timedelta

_ahead = timedelta()


def now() -> datetime:
    """The current time in UTC."""
    return datetime.now(UTC) + _ahead


def offset_seconds() -> float:
    """How many seconds the clock has been advanced."""
    return _ahead.total_seconds()


def advance(seconds: float) -> None:
    """Move the clock forward for everything in this process."""
    global _ahead
    _ahead += timedelta(seconds=seconds)
