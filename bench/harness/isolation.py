"""Runs a measurement in a new network namespace, so that it leaves the machine's links, ports and firewall alone. The
namespace has no way out: install what the measurement needs first."""

import os
import pickle
import pkgutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from bench.harness.results import Figure, Unavailable
from tests.support.processes import exit_on_sigterm
from tests.support.programs import ROOT

SETUP = (
    "ip link set lo up && ip link add bench0 up type bridge && ip address add 192.0.2.77/24 dev bench0 && "
    'ip route add default via 192.0.2.1 && exec "$@"'
)


def isolated(measure: Callable[[Path], list[Figure]], directory: Path) -> list[Figure]:
    """Call a module's function in another process. Raises Unavailable."""
    name = f"{measure.__module__}:{measure.__name__}"
    if os.geteuid() != 0:
        raise Unavailable(f"{measure.__module__} needs root")
    command = ["unshare", "--net", "sh", "-c", SETUP, "sh", sys.executable, "-m", __name__, name, str(directory)]
    child = subprocess.Popen(command, cwd=ROOT)
    try:
        if child.wait():
            raise Unavailable(f"{measure.__module__} failed")
    finally:
        child.terminate()
        child.wait()
    figures: list[Figure] = pickle.loads((directory / "figures").read_bytes())
    return figures


def main(name: str, directory: Path) -> None:
    exit_on_sigterm()
    (directory / "figures").write_bytes(pickle.dumps(pkgutil.resolve_name(name)(directory)))


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
