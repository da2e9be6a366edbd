"""CPU time and resident memory of processes, including threads and living children. Source: proc(5)."""

import os
import signal
import statistics
import sys
import time
from collections.abc import Iterable, Sequence

from knarr.kits.system.process import stat_fields

TICKS = os.sysconf("SC_CLK_TCK")
MB = 1e6
OWN_TIMES, ENDED_CHILDREN_TIMES = slice(11, 13), slice(13, 15)


def exit_on_sigterm() -> None:
    """Unwind on SIGTERM, so that everything that was started is stopped."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))


def children(pid: int) -> list[int]:
    """The direct children of a process, including those of all its threads."""
    found = []
    try:
        for task in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{task}/children") as file:
                found += [int(each) for each in file.read().split()]
    except OSError:
        return found
    return found


def with_children(pids: Iterable[int]) -> list[int]:
    """The given processes and all their descendants, each once."""
    found: dict[int, None] = {}
    todo = list(pids)
    while todo:
        pid = todo.pop()
        if pid not in found:
            found[pid] = None
            todo += children(pid)
    return list(found)


def cpu_seconds(pids: Iterable[int]) -> float:
    """User and system time used so far, with a resolution of one clock tick (10 ms)."""
    return _ticks(pids, OWN_TIMES) / TICKS


def cpu_seconds_with_children(pid: int) -> float:
    """Also that of all its descendants, whether they run or have ended."""
    while True:
        family = with_children([pid])
        ticks = _ticks(family, OWN_TIMES) + _ticks(family, ENDED_CHILDREN_TIMES)
        if set(family) <= set(with_children([pid])):  # the time of one that ends meanwhile moves to its parent
            return ticks / TICKS


def cpu_seconds_with_ended_children(pids: Sequence[int]) -> float:
    """Their own precise time, and that of the children that they have waited for."""
    return sum(map(cpu_precise, pids)) + _ticks(pids, ENDED_CHILDREN_TIMES) / TICKS


def _ticks(pids: Iterable[int], fields: slice) -> int:
    return sum(int(ticks) for pid in pids for ticks in stat_fields(f"/proc/{pid}/stat")[fields])


def cpu_precise(pid: int) -> float:
    """CPU seconds of one process, with a resolution of nanoseconds. Raises OSError if it has ended."""
    return time.clock_gettime(~pid << 3 | 2)  # the clock of clock_getcpuclockid(3), which Python lacks


def resident_bytes(pids: Iterable[int], field: str = "Pss") -> int:
    """Resident memory (smaps_rollup). Pss divides shared pages among the processes that use them; Rss counts them
    fully."""
    total = 0
    for pid in pids:
        try:
            with open(f"/proc/{pid}/smaps_rollup") as file:
                total += next((int(line.split()[1]) for line in file if line.startswith(f"{field}:")), 0)
        except OSError:
            continue
    return total * 1024


def peak_bytes(pid: int) -> int:
    """The most resident memory that a process has had."""
    return status_bytes(pid, "VmHWM")


def status_bytes(pid: int, field: str) -> int:
    with open(f"/proc/{pid}/status") as file:
        return next(int(line.split()[1]) for line in file if line.startswith(f"{field}:")) * 1024


def settled_bytes(pids: Sequence[int], seconds: float = 30.0) -> int:
    """Resident memory once it is stable: when it changes by less than 1 % within two seconds, or after `seconds`."""
    end = time.monotonic() + seconds
    last = resident_bytes(pids)
    while time.monotonic() < end:
        time.sleep(2)
        now = resident_bytes(pids)
        if abs(now - last) <= last // 100:
            return now
        last = now
    return last


def idle_share(pids: Sequence[int], seconds: float) -> float:
    """The number of CPU cores in use over a while; 0.01 is one percent of a core."""
    before, begin = sum(map(cpu_precise, pids)), time.monotonic()
    time.sleep(seconds)
    return (sum(map(cpu_precise, pids)) - before) / (time.monotonic() - begin)


def command_of(pid: int) -> list[str]:
    """The command line of a process; empty if it has ended."""
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as file:
            return [os.fsdecode(each) for each in file.read().split(b"\0")[:-1]]
    except OSError:
        return []


def median(values: Iterable[float]) -> float:
    return statistics.median(values)
