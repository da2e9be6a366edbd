"""Kills the processes that a command started in a container. runc makes each command the leader of a new session."""

from __future__ import annotations

import os
import signal
from collections.abc import Collection

from knarr.kits.system.process import Process, stat_fields

from .files import read_or_empty

ROUNDS_MAX = 10
"""A process may fork between a search and its kill, so the search is repeated."""


def kill_session(leader: int, container_id: str, earlier: Collection[Process] = ()) -> None:
    """Kill the members of a session, and the former members in `earlier`. Blocks."""
    killed: set[Process] = set()
    for _ in range(ROUNDS_MAX):
        if not (alive := session_members(leader, container_id).union(earlier) - killed):
            return
        # Parents die first, so that a shell cannot go on to its next command.
        for process in sorted(alive, key=lambda each: (each.started, each.pid)):
            process.signal(signal.SIGKILL)
        killed |= alive


def session_members(leader: int, container_id: str) -> set[Process]:
    """The container's processes in the session of pid `leader`, and their descendants. Blocks."""
    pending: list[Process] = []
    other_children: dict[int, list[Process]] = {}
    for name in filter(str.isdecimal, os.listdir("/proc")):
        if fields := stat_fields(f"/proc/{name}/stat"):
            process = Process(int(name), int(fields[19]))
            if int(fields[3]) == leader:
                pending.append(process)
            else:
                other_children.setdefault(int(fields[1]), []).append(process)
    members = set()
    while pending:
        process = pending.pop()
        # Check that the process is in the container. A runtime with its own kernel or PID namespace reports pids that
        # belong to unrelated processes on this host.
        if container_id in read_or_empty(f"/proc/{process.pid}/cgroup"):
            members.add(process)
            pending += other_children.pop(process.pid, ())
    return members
