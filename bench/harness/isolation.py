"""Runs a measurement in a new network namespace, so that it leaves the machine's links, ports and firewall alone. The
namespace has no way out: install what the measurement needs first."""

import os
import pickle
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from bench.harness.results import Figure, Unavailable
from tests.support.processes import exit_on_sigterm
from tests.support.programs import ROOT

BRIDGE, NET = "bench0", "192.0.2"
SETUP = (
    f"ip link set lo up && ip link add {BRIDGE} up address 02:00:00:00:00:77 type bridge && "
    f'ip address add {NET}.77/24 dev {BRIDGE} && ip route add default via {NET}.1 && exec "$@"'
)


def isolated(measure: Callable[[Path], list[Figure]], directory: Path) -> list[Figure]:
    """Call a module's function, or a `partial` of one, in another process. Raises Unavailable."""
    if os.geteuid() != 0:
        raise Unavailable("this benchmark needs root")
    (directory / "measure").write_bytes(pickle.dumps(measure))
    command = ["unshare", "--net", "sh", "-c", SETUP, "sh", sys.executable, "-m", __name__, str(directory)]
    child = subprocess.Popen(command, cwd=ROOT)
    try:
        if child.wait():
            raise Unavailable("the benchmark failed")
    finally:
        child.terminate()
        child.wait()
    figures: list[Figure] = pickle.loads((directory / "figures").read_bytes())
    return figures


def main(directory: Path) -> None:
    exit_on_sigterm()
    measure = pickle.loads((directory / "measure").read_bytes())
    (directory / "figures").write_bytes(pickle.dumps(measure(directory)))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
