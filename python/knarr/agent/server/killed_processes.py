"""Diagnoses OOM kills of single processes in a container that keeps running.

No status shows such a kill. The container's cgroup counts the kill, and the kernel's log has the time and the victim.
"""

import os
import re
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from knarr.conventions.container_troubles import State
from knarr.kits.system.kernel_log import KernelLog, Message, clock_offset

REPLACEMENT_SECONDS: Final = 30.0  # A supervisor has this long to start the process again.
REPEATED_KILLS: Final = 3
REPEATED_SECONDS: Final = 600.0
_VICTIMS_MAX: Final = 200  # the most victims that are remembered for a container
_EPISODE_SECONDS: Final = 5.0  # Kills within this time count as one: a memory shortage often causes several.
_KILL: Final = re.compile(r"oom-kill:.*?,task_memcg=([^,]*),task=(.*),pid=\d+,uid=\d+")
_START_FIELD: Final = 19  # the index of the start time in /proc/PID/stat, counted after the name


class Process(NamedTuple):
    """A process. time: when it started, or when it ended if it was killed."""

    name: str
    time: float


def examine_kills(container_id: str, processes: Sequence[Path]) -> tuple[State, str]:
    """Examine a container whose cgroup has counted a kill.

    Returns the state and the victim's name, if that is known.
    """
    victims = _seen_victims(container_id)
    seen = {*victims, *find_victims(KernelLog().read(), container_id)}
    victims[:] = sorted(seen, key=lambda each: each.time)[-_VICTIMS_MAX:]
    offset = _clock_offset_after(victims[-1]) if victims else 0.0
    victims = [Process(each.name, each.time + offset) for each in victims]
    return judge_kills(victims, _read_processes(processes), time.monotonic())


@lru_cache(maxsize=256)
def _seen_victims(_container_id: str) -> list[Process]:
    """The cached list of a container's killed processes. The cache is needed because a busy host overwrites the
    kernel's log within minutes."""
    return []


@lru_cache(maxsize=256)
def _clock_offset_after(_victim: Process) -> float:
    """The offset from the kernel log's clock to the monotonic clock, measured after a kill.

    Each measurement writes a line to the kernel's log, so the result is cached per kill.
    """
    return clock_offset("knarr: a process of a running container was killed for memory")


def find_victims(messages: Iterable[Message], container_id: str) -> list[Process]:
    kills = ((_KILL.fullmatch(each.text), each.time) for each in messages)
    return [Process(found[2], at) for found, at in kills if found and container_id in found[1]]


def judge_kills(victims: Sequence[Process], living: Sequence[Process], now: float) -> tuple[State, str]:
    episodes: list[float] = []
    for victim in victims:
        if now - victim.time < REPEATED_SECONDS and (not episodes or victim.time - episodes[-1] > _EPISODE_SECONDS):
            episodes.append(victim.time)
    if len(episodes) >= REPEATED_KILLS:
        return "killed-often", victims[-1].name
    for name, killed in dict(victims).items():  # the last victim of each name
        is_replaced = any(each.name == name and each.time > killed - 1 for each in living)  # The clocks differ a bit.
        if not is_replaced and now - killed >= REPLACEMENT_SECONDS:
            return "killed-and-missing", name
    return "killed", victims[-1].name if victims else ""


def _read_processes(directories: Sequence[Path]) -> list[Process]:
    suspended = time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic()
    found = []
    for directory in directories:
        with suppress(FileNotFoundError, ProcessLookupError):
            head, _, fields = (directory / "stat").read_text(errors="replace").rpartition(")")
            started = int(fields.split()[_START_FIELD]) / os.sysconf("SC_CLK_TCK")
            found.append(Process(head.partition("(")[2], started - suspended))
    return found
