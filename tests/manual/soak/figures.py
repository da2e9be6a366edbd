"""Counts what the cluster holds, and says what has grown.

This runs in the worker's namespaces, so /proc shows no process of another cluster, and only its earlier mounts.
"""

import json
import os
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from knarr.kits.system.log_files import LOG_BYTES_MAX

from tests.manual.soak.options import CONTAINERD_LOG
from tests.manual.soak.site import Site
from tests.support.hosts import ip
from tests.support.isolation import cgroups_below
from tests.support.processes import command_of, status_bytes

MIB = 1 << 20
EXAMPLES_MAX = 4
LOG_STORE_MIB = 32
# A figure, and the process or directory that it belongs to, or "".
Key = tuple[str, str]
# The amount of each thing that a figure counts, by its name.
Sample = dict[Key, Counter[str]]


@dataclass(frozen=True)
class Tolerance:
    amount: int = 0
    share: float = 0.0

    def limit(self, earlier: int) -> int:
        return earlier + self.amount + int(earlier * self.share)


TOLERANCES = {
    "processes": Tolerance(),
    "mounts": Tolerance(),
    "cgroups": Tolerance(),
    "links": Tolerance(),
    "threads": Tolerance(16),  # Pools start threads on demand, and Go never ends one.
    "open files": Tolerance(10),  # Pools keep idle connections.
    "files": Tolerance(5),
    "disk": Tolerance(4 * MIB),  # containerd's databases never shrink.
    "memory": Tolerance(16 * MIB, 0.25),  # Events stay for an hour, and heaps keep partly used pages.
}
# Paths that begin like these fill up to a limit of their own, so their files are not counted.
BOUNDED_PATHS = {
    "store": Tolerance(192 * MIB),  # three segments of the log
    "history": Tolerance(1024 * MIB),  # the default of history-size
    "logs": Tolerance(LOG_BYTES_MAX),
    CONTAINERD_LOG: Tolerance(3 * LOG_BYTES_MAX),  # with its rotated copy
    "agent/log-store": Tolerance(LOG_STORE_MIB * MIB),
}
TRACES_OF_WORK = {
    "processes": "^(?!node-|.*OCI runtime)",  # all but the daemons, and the filter of containerd's log
    "mounts": "/pods/|/cni-",
    "cgroups": "/pod[0-9a-f]",
    "links": " veth",
}


@dataclass(frozen=True)
class Bystanders:
    """What is not the cluster's: the test's own processes, and the mounts that were there before it."""

    pids: set[int]
    mounts: set[str]


def daemons(site: Site) -> dict[str, int]:
    """The ids of the processes that run all the time, by name."""
    found = {}
    for host in site.hosts:
        state = json.loads((host.data_dir / "run" / "state.json").read_bytes())
        for role, process in ({"supervisor": state["supervisor"]} | state["roles"]).items():
            found[f"{host.node} {role}"] = process["pid"]
        pid_file = host.data_dir / "agent" / "containerd" / "containerd.pid"
        found[f"{host.node} containerd"] = int(pid_file.read_text().split()[0])
    return found


def _processes(names: dict[int, str], ignored: set[int]) -> Iterator[str]:
    for pid in (int(name) for name in os.listdir("/proc") if name.isdigit()):
        if pid not in ignored:
            with suppress(OSError):  # It has ended.
                yield names.get(pid) or " ".join(command_of(pid))[:160] or Path(f"/proc/{pid}/comm").read_text().strip()


def _threads(pid: int) -> Iterator[str]:
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(OSError):
            yield (thread / "comm").read_text().strip()


def _open_files(pid: int) -> Iterator[str]:
    for file in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(OSError):
            yield re.sub(r":\[\d+\]$", "", os.readlink(file))


def mount_lines() -> set[str]:
    return set(Path("/proc/self/mountinfo").read_text().splitlines())


def _links(site: Site) -> Iterator[str]:
    for host in site.hosts:
        yield from (f"{host.node} {link['ifname']}" for link in json.loads(ip("-j", "-n", host.namespace, "link")))


def _disk(node: str, data_dir: Path) -> Sample:
    sample: Sample = {}
    for base, directories, files in os.walk(data_dir):
        for path in (Path(base, name) for name in (*directories, *files)):
            name = str(path.relative_to(data_dir))
            bounded = next((each for each in BOUNDED_PATHS if name.startswith(each)), "")
            with suppress(FileNotFoundError):
                sample.setdefault(("disk", f"{node} {bounded}".strip()), Counter())[name] = path.lstat().st_blocks * 512
                if not bounded:
                    sample.setdefault(("files", node), Counter())[name] = 1
    return sample


def measure(site: Site, bystanders: Bystanders) -> Sample:
    pids = daemons(site)
    sample: Sample = {
        ("processes", ""): Counter(_processes({pid: name for name, pid in pids.items()}, bystanders.pids)),
        ("mounts", ""): Counter(line.split()[4] for line in mount_lines() - bystanders.mounts),
        ("cgroups", ""): Counter(cgroups_below(site.options.cgroups)),
        ("links", ""): Counter(_links(site)),
    }
    for name, pid in pids.items():
        sample["threads", name] = Counter(_threads(pid))
        sample["open files", name] = Counter(_open_files(pid))
        sample["memory", name] = Counter(anonymous=status_bytes(pid, "RssAnon"))
    for host in site.hosts:
        sample |= _disk(host.node, host.data_dir)
    return sample


def traces_of_work(sample: Sample) -> list[str]:
    """What an idle cluster does not have. None of it may be in the sample with which the last one is compared."""
    return [
        f"still among the {figure}: {name}"
        for figure, pattern in TRACES_OF_WORK.items()
        for name in sample[figure, ""]
        if re.search(pattern, name)
    ]


def _limit(key: Key, earlier: Sample) -> int:
    figure, owner = key
    tolerance = BOUNDED_PATHS.get(owner.partition(" ")[2]) if figure == "disk" else None
    return (tolerance or TOLERANCES[figure]).limit(earlier.get(key, Counter()).total())


def _show(figure: str, amount: int) -> str:
    return f"{amount / MIB:.1f} MiB" if figure in ("disk", "memory") else str(amount)


def growth(earlier: Sample, now: Sample, *, with_memory: bool) -> list[str]:
    """One line for each figure that is above its limit, with the things that grew most."""
    lines = []
    for key, things in now.items():
        figure, owner = key
        if things.total() > _limit(key, earlier) and (with_memory or figure != "memory"):
            before = earlier.get(key, Counter())
            most = (things - before).most_common(EXAMPLES_MAX)
            examples = ", ".join(f"{name} (+{_show(figure, amount)})" for name, amount in most)
            amounts = f"from {_show(figure, before.total())} to {_show(figure, things.total())}"
            lines.append(f"{figure} of {owner or 'the cluster'} grew {amounts}: {examples}")
    return lines


def table(start: Sample, warm: Sample, end: Sample, *, with_memory: bool) -> str:
    rows = [("", "", "at the start", "warmed up", "at the end", "limit")]
    for key in sorted(end, key=lambda key: (list(TOLERANCES).index(key[0]), key[1])):
        figure = key[0]
        amounts = [_show(figure, sample.get(key, Counter()).total()) for sample in (start, warm, end)]
        limit = _show(figure, _limit(key, warm)) if with_memory or figure != "memory" else "none"
        rows.append((*key, *amounts, limit))
    return "\n".join("{:<12}{:<40}{:>14}{:>14}{:>14}{:>14}".format(*row) for row in rows)
