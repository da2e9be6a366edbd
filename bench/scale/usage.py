"""What three masters use while their nodes do only their regular work."""

import json
import re
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from bench.masters import Group, Host
from bench.scale.runs import Row
from tests.support import processes
from tests.support.polling import DEADLINE_SECONDS, eventually

MIB = 1 << 20


def pid_of(host: Host, role: str) -> int:
    return int(json.loads((host.data_dir / "run" / "state.json").read_bytes())["roles"][role]["pid"])


def _loopback_bytes() -> int:
    lines = Path("/proc/net/dev").read_text().splitlines()
    return next(int(line.partition(":")[2].split()[0]) for line in lines if line.strip().startswith("lo:"))


def _control_plane(host: Host) -> Sequence[int]:
    return [pid_of(host, role) for role in ("server", "controllers")]


def _stored_bytes(host: Host) -> float:
    """The size of all objects. The store's files would not tell: its log grows and is cut in turns."""
    with host.connect(DEADLINE_SECONDS) as connection:
        metrics = connection.request("GET", "/metrics")[1]
    [size] = re.findall(rb'^knarr_store_live_bytes{space="cluster"} (\S+)', metrics, re.MULTILINE)
    return float(size)


def _find_leader(group: Group) -> Host | None:
    """`Group.leader` would wait for a moment without lag, which is rare while nodes renew their Leases."""
    with suppress(OSError):
        return next((host for host in group.masters if host.status()["standing"]["leads"]), None)
    return None


def measure(group: Group, seconds: float, on_etcd: bool) -> list[Row]:
    """Of servers and controllers; etcd's processes are not counted."""
    leader = eventually(lambda: _find_leader(group))
    pids = {host: _control_plane(host) for host in group.masters}
    used, sent = {host: processes.cpu_seconds(each) for host, each in pids.items()}, _loopback_bytes()
    time.sleep(seconds)
    cores = {host: (processes.cpu_seconds(each) - used[host]) / seconds for host, each in pids.items()}
    megabits = (_loopback_bytes() - sent) * 8 / 1e6 / seconds
    return [
        ("quiet: CPU of the leader", "cores", cores.pop(leader)),
        ("quiet: CPU of the busier follower", "cores", max(cores.values())),
        ("quiet: memory of the largest master", "MiB", max(map(processes.resident_bytes, pids.values())) / MIB),
        *([] if on_etcd else [("quiet: stored objects", "MiB", _stored_bytes(leader) / MIB)]),
        ("quiet: network traffic of all masters", "Mbit/s", megabits),
    ]
