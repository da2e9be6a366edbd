"""Facts about this machine: how many files may be open, and how much CPU time is free."""

import os
import resource
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from knarr import _core
from knarr.cluster.refusal import Refusal
from knarr.load.agents import AGENT_CONNECTIONS
from knarr.load.node_process import NodeProcess

_RESERVED_FILES: Final = 128  # files that a run has open besides its connections
_STREAMS_PER_CONNECTION: Final = 100  # requests and watches per connection
# The streams that an agent needs on a shared connection: with a feed, and with plain watches and a dozen pods.
_FEED_STREAMS: Final = 5
_KUBELET_STREAMS: Final = 48
_FILE_LIMIT_SHARE: Final = 0.75  # leaves room for other files, and for a node's second connection during failover
PORT_RANGE: Final = Path("/proc/sys/net/ipv4/ip_local_port_range")
# Use less than half of the port range, because Linux assigns even source ports first. Once all even ports are in use
# for one server, each connect() scans all of them before it takes an odd port.
_PORT_SHARE: Final = 0.45
_PROCESSES_MAX: Final = 16
_CPU_SATURATION: Final = 0.95  # the share of all cores' time above which the machine counts as saturated


class ConnectionBudget(NamedTuple):
    nodes: int
    per_node: int  # the number of connections that one node uses; they form a set
    sets: int  # Each node has a set. If there are fewer sets than nodes, they are shared, by default round-robin.
    processes: int
    group_size: int = 0  # If not 0, the first nodes keep their sets, and the others share in groups of this size.

    @property
    def connections(self) -> int:
        return self.sets * self.per_node

    @property
    def sharing_nodes(self) -> int:
        """The number of nodes that share their connections with another node."""
        excess = max(0, self.nodes - self.sets)
        size = self.group_size or 2
        return min(self.nodes, -(-excess * size // (size - 1)))


def agent_budget(nodes: int, has_feed: bool, others: int, servers: int, server_files: int | None) -> ConnectionBudget:
    """Like `connection_budget`, for nodes of the profile `agent`."""
    streams = _FEED_STREAMS if has_feed else _KUBELET_STREAMS
    budget = connection_budget(
        nodes, streams, others, per_node=AGENT_CONNECTIONS, servers=servers, server_files=server_files
    )
    return budget._replace(group_size=_STREAMS_PER_CONNECTION // (streams + 1))


def connection_budget(
    nodes: int, watches: int, others: int, *, per_node: int = 1, servers: int = 1, server_files: int | None = None
) -> ConnectionBudget:
    """Give each node its own connections, up to the servers' capacity. With several servers, assume that one is down.

    Each node holds `watches` watches, and the run holds `others` more. server_files: a server's limit of open
    files; by default, this process's limit. Increases this process's limit, and raises Refusal if it stays too low.
    """
    least = -(-nodes * (watches + 1) // _STREAMS_PER_CONNECTION)
    reserved = _RESERVED_FILES + others // _STREAMS_PER_CONNECTION
    limit = _raise_file_limit(reserved + least, reserved + int(nodes * per_node / _FILE_LIMIT_SHARE) + 1)
    per_process = max(1, int((limit - reserved) * _FILE_LIMIT_SHARE) // per_node)
    per_server = min(_usable_ports(), int(((server_files or limit) - reserved) * _FILE_LIMIT_SHARE)) // per_node
    sets = min(nodes, per_server * max(1, servers - 1), per_process * _PROCESSES_MAX)
    sets = max(1, min(nodes, least), sets)
    return ConnectionBudget(nodes, per_node, sets, processes=-(-sets // per_process))


def _usable_ports() -> int:
    """The number of source ports to use for the connections to one server."""
    first, last = map(int, PORT_RANGE.read_text().split())
    return int((last - first + 1) * _PORT_SHARE)


def _raise_file_limit(needed: int, useful: int) -> int:
    """Raise this process's limit of open files, and return it. Raises Refusal if it cannot reach `needed`."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < needed:
        hint = f"use ulimit -n {needed}, or fewer nodes or watches"
        raise Refusal(f"this run needs {needed} open files, but the limit is {hard}", hint)
    limit = max(soft, needed, useful) if hard == resource.RLIM_INFINITY else hard
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    return limit


class CpuUsage:
    """The harness's own CPU time and the machine's, since this object was created."""

    def __init__(self, children: Sequence[NodeProcess] = ()) -> None:
        self._children = children
        self._began = self._sample()
        for child in children:
            child.take_stall()
        self._stalls = _core.StallMeter()

    def _sample(self) -> tuple[float, float, float]:
        """Seconds: wall-clock time, CPU time of the harness, busy time of the whole machine."""
        fields = [int(field) for field in Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:8]]
        busy = sum(fields) - fields[3] - fields[4]  # idle, iowait
        own = time.process_time() + sum(child.cpu_seconds for child in self._children)
        return time.monotonic(), own, busy / os.sysconf("SC_CLK_TCK")

    def summarize(self) -> dict[str, Any]:
        wall, own, machine = (now - then for now, then in zip(self._sample(), self._began, strict=True))
        stalled = max([self._stalls.longest, *(child.take_stall() for child in self._children)])
        return {
            "cores": round(own / wall, 2),  # used by the harness
            "of": os.cpu_count(),
            "share": round(min(1.0, own / max(machine, own, 0.01)), 2),  # the harness's part of all used CPU time
            "tired": machine / wall > _CPU_SATURATION * (os.cpu_count() or 1),  # no core was free
            "stalled_seconds": round(stalled, 2),  # the longest delay of the harness's timers
        }
