"""The CPU time of a join and of the spread of an image, beside the last release.

Nodes with their own containerd join one master at once, and then get a small and a large image. A figure is the CPU
time of all hosts, containerd included, divided by the number of nodes. Each step lasts until a moment after its command
has returned, so that work in the background counts too. The releases take turns, and each figure is a median.

usage: python -m bench.hosts NODES
"""

import argparse
import json
import os
import random
import shutil
import tarfile
import time
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median

from knarr.kits.oci import Archive, add_file

from bench.harness.main import run
from bench.harness.results import KNARR, RELEASE, Figure, Unavailable
from bench.release import compile_python, release
from tests.support import clusters
from tests.support.fleet import NODES_MAX, Fleet, cpu_seconds, run_worker

NODES, ROUNDS = 8, 3
SETTLE_SECONDS = 3.0
IMAGE_MIB = (1, 50)
RESULT = "seconds.json"


def measure(directory: Path, nodes: int = NODES) -> list[Figure]:
    if os.geteuid() != 0:
        raise Unavailable("bench.hosts needs root")
    compile_python(RELEASE)
    programs = {RELEASE: release(), KNARR: clusters.KNARR}
    for mib in IMAGE_MIB:
        write_image(directory, mib)
    values: defaultdict[tuple[str, str], list[float]] = defaultdict(list)
    for turn in range(ROUNDS):
        for name, program in programs.items():
            folder = directory.resolve() / f"{name}-{turn}"
            folder.mkdir()
            if run_worker("bench.hosts:measure_round", folder, nodes + 1, str(program), str(nodes)):
                raise Unavailable("bench.hosts failed")
            for label, seconds in json.loads((folder / RESULT).read_text()).items():
                values[label, name].append(seconds)
            shutil.rmtree(folder)
    return [Figure(label, "CPU ms/node", {name: median(each) * 1000 / nodes}) for (label, name), each in values.items()]


def image_path(directory: Path, mib: int) -> Path:
    return directory / f"image-{mib}.tar"


def write_image(directory: Path, mib: int) -> None:
    """One layer with this many files of 1 MiB. They compress to a little over half, roughly as programs do."""
    generator = random.Random(mib)

    def fill(tar: tarfile.TarFile) -> None:
        for number in range(mib):
            add_file(tar, f"file-{number}", generator.randbytes(1 << 19).hex().encode())

    archive = Archive()
    archive.image(f"knarr.dev/bench:{mib}", [archive.layer(fill)])
    archive.write(image_path(directory, mib))


def measure_round(folder: Path, program: str, nodes: str) -> None:
    fleet = Fleet(folder, 1, int(nodes), program)
    fleet.start_masters()
    join = partial(fleet.knarr_on_all, fleet.nodes, *fleet.join_command())
    time.sleep(SETTLE_SECONDS)
    seconds = {f"{nodes} nodes join at once": cpu_seconds_of(join)}
    for mib in IMAGE_MIB:
        load = partial(fleet.knarr, fleet.masters[0], "image", "load", image_path(folder.parent, mib))
        seconds[f"spread of an image of {mib} MiB"] = cpu_seconds_of(load)
    (folder / RESULT).write_text(json.dumps(seconds))
    os._exit(0)  # The kernel ends the hosts.


def cpu_seconds_of(step: Callable[[], object]) -> float:
    before = cpu_seconds()
    step()
    time.sleep(SETTLE_SECONDS)
    return cpu_seconds() - before


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.hosts")
    parser.add_argument("nodes", metavar="NODES", type=int, choices=range(2, NODES_MAX + 1))
    nodes = parser.parse_args().nodes
    return run("hosts", f"{parser.prog} {nodes}", partial(measure, nodes=nodes), record=False)


if __name__ == "__main__":
    raise SystemExit(main())
