"""The test's command: runs the steps in namespaces of their own, and removes what they leave behind."""

import argparse
import os
import shutil
import tempfile
from pathlib import Path

from tests.manual.hosts import steps
from tests.support.fleet import NODES_MAX, run_worker

NODES_MIN = 4  # so that each host has another on its own subnet
MASTER_MIB, NODE_MIB = 300, 100
KEPT_LOGS = ("logs/*", "agent/containerd/containerd.log")


def available_mib() -> int:
    lines = Path("/proc/meminfo").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("MemAvailable:")) >> 10


def parse_node_count() -> int:
    parser = argparse.ArgumentParser(prog="sh tests/manual.sh hosts")
    parser.add_argument("nodes", metavar="N", type=int, help=f"how many nodes join: {NODES_MIN} to {NODES_MAX}")
    nodes: int = parser.parse_args().nodes
    if not NODES_MIN <= nodes <= NODES_MAX:
        parser.error(f"N must be from {NODES_MIN} to {NODES_MAX}")
    needed = steps.MASTERS * MASTER_MIB + nodes * NODE_MIB
    if needed > (available := available_mib()):
        parser.error(f"{nodes} nodes need {needed:,} MiB of memory, and {available:,} are available")
    return nodes


def keep_only_logs(folder: Path) -> None:
    for data_dir in [each for each in folder.iterdir() if each.is_dir()]:
        for log in [path for pattern in KEPT_LOGS for path in data_dir.glob(pattern)]:
            log.rename(f"{data_dir}-{log.name}")
        shutil.rmtree(data_dir)


def main() -> int:
    nodes = parse_node_count()
    folder = Path(os.path.realpath(tempfile.mkdtemp(prefix="hosts-")))
    print(f"{steps.MASTERS} masters and {nodes} nodes, in {folder}", flush=True)
    code = run_worker(f"{steps.__name__}:run_all", folder, steps.MASTERS + nodes, str(nodes))
    if code == 0:
        shutil.rmtree(folder)
        return 0
    keep_only_logs(folder)
    print(f"the test {'was interrupted' if code < 0 else 'failed'}; its logs are in {folder}")
    return 1


if __name__ == "__main__":
    raise SystemExit(main())
