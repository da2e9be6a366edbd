"""Finds and ends the processes of a command in a container. runc makes each command the leader of a new session.

No signal is sent. The container's first process inherits every orphan, and PostgreSQL takes a child that died of a
signal, or with an exit code above 1, for a crashed backend (CleanupBackend in postmaster.c). So all processes of the
command are stopped with ptrace, and each is made to collect its children and to exit with 1, children first. That is
also safe for those that are orphans already, and a shell cannot go on to its next command.

All functions block.
"""

import os
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from knarr.kits.system.presence import glob
from knarr.kits.system.process import stat_fields

from .files import read_or_empty
from .tracing import Tracee

EXIT_CODE = 1
ROUND_SECONDS = 0.02
IDLE_ROUNDS_MAX = 100
"""How long to wait for a process that does not stop, as in a frozen container or on a disk that hangs."""


@dataclass(frozen=True, kw_only=True)
class _Process:
    pid: int
    parent: int
    session: int
    has_terminal: bool
    has_ended: bool  # It is a zombie, which its parent has not collected.
    started_ticks: int


def is_visible(container_id: str) -> bool:
    """Whether this host sees the container's processes. It does not if they have a kernel of their own."""
    return any(_is_in(container_id, pid) for pid in reversed(_pids()))


def command_sessions(container_id: str, since_seconds: float) -> set[int]:
    """The sessions of the commands without a terminal that the runtime has started since this CLOCK_BOOTTIME."""
    since_ticks = int(since_seconds * os.sysconf("SC_CLK_TCK"))
    return {
        each.pid
        for each in _processes()
        if each.pid == each.session and each.started_ticks >= since_ticks and not each.has_terminal
        if _is_in(container_id, each.pid) and not _is_in(container_id, each.parent)
    }


def is_running(session: int, container_id: str) -> bool:
    return any(not each.has_ended for each in _members(session, container_id))


def end_session(session: int, container_id: str) -> None:
    """End the members of a session and their descendants.

    Raises OSError if a process cannot be ended. Its ancestors then keep running too, so that it is not orphaned.
    """
    with ThreadPoolExecutor(1, "tracer") as tracer:  # The end of this thread releases the remaining processes.
        tracer.submit(_end_members, session, container_id).result()


def _end_members(session: int, container_id: str) -> None:
    tracees: dict[int, dict[int, Tracee]] = defaultdict(dict)  # by pid and thread id
    idle_rounds = 0
    while idle_rounds < IDLE_ROUNDS_MAX:
        stopped = {pid: [each for each in threads.values() if each.is_stopped()] for pid, threads in tracees.items()}
        members = _members(session, container_id)
        running = [each for each in members if not each.has_ended]
        if not running:
            return
        idle_rounds += 1
        # A process that was not seized before the search may have forked since.
        if not sum(_seize_threads(each.pid, tracees[each.pid]) for each in running):
            parents = {each.parent for each in running}
            for process in running:
                if process.pid not in parents and (threads := stopped.get(process.pid)):
                    _end_process(threads[0], zombie_count=sum(each.parent == process.pid for each in members))
                    idle_rounds = 0
        time.sleep(ROUND_SECONDS)
    raise TimeoutError("a process does not stop")


def _end_process(thread: Tracee, zombie_count: int) -> None:
    with suppress(ProcessLookupError):  # Another thread has ended the process.
        for _ in range(zombie_count):
            thread.reap_child()
        thread.exit(EXIT_CODE)


def _seize_threads(pid: int, seized: dict[int, Tracee]) -> int:
    """Add the process's threads that are not in `seized` yet. Returns their number."""
    count = 0
    for directory in glob(Path(f"/proc/{pid}/task"), "*"):
        if (thread_id := int(directory.name)) not in seized:
            try:
                seized[thread_id] = Tracee(thread_id)
                count += 1
            except OSError:
                if (fields := stat_fields(f"{directory}/stat")) and fields[0] not in "ZX":
                    raise
    return count


def _members(session: int, container_id: str) -> list[_Process]:
    """The container's processes in the session, and their descendants. `su` starts its child in another session."""
    pending: list[_Process] = []
    other_children: dict[int, list[_Process]] = defaultdict(list)
    for process in _processes():
        (pending if process.session == session else other_children[process.parent]).append(process)
    members = []
    while pending:
        process = pending.pop()
        # A runtime with its own kernel or PID namespace reports pids that belong to unrelated processes on this host.
        # With cgroups v1, a zombie names no cgroup.
        if process.has_ended or _is_in(container_id, process.pid):
            members.append(process)
            pending += other_children.pop(process.pid, ())
    return members


def _processes() -> list[_Process]:
    return [
        _Process(
            pid=pid,
            parent=int(fields[1]),
            session=int(fields[3]),
            has_terminal=fields[4] != "0",
            has_ended=fields[0] in "ZX" and int(fields[17]) <= 1,  # The main thread may have ended before the others.
            started_ticks=int(fields[19]),
        )
        for pid in _pids()
        if (fields := stat_fields(f"/proc/{pid}/stat"))
    ]


def _pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdecimal()]


def _is_in(container_id: str, pid: int) -> bool:
    return container_id in read_or_empty(f"/proc/{pid}/cgroup")
