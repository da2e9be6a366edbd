"""How long a good release takes, beside the last release. One node runs the application of the test `releases`.

Each release changes one image. The default watching time is subtracted. Each figure is a median.
"""

import os
import shutil
from collections import defaultdict
from pathlib import Path
from statistics import median

from knarr import Client
from knarr.releasing.change import WATCH_SECONDS

from bench.harness.commands import time_command
from bench.harness.isolation import isolated
from bench.harness.results import KNARR, RELEASE, Figure, Unavailable
from bench.release import compile_python, release
from tests.chaos.releases.application import APPLY, COMPOSE, FIRST, NEXT, WAYS, Shop, Version, build_images
from tests.chaos.releases.files import release_command
from tests.support import plans
from tests.support.polling import eventually
from tests.support.programs import program
from tests.support.sides import NODE, Knarr, load_images

ROUNDS = 3
CASES = {
    "`compose up` of a web service": (COMPOSE, "web"),
    "`compose up` of a database": (COMPOSE, "db"),
    "`apply --atomic` of a web service": (APPLY, "web"),
}


def time_release(side: Knarr, shop: Shop, version: Version) -> list[float]:
    """Seconds, and the CPU seconds of the command. It returns when the old pods have gone, which is not counted."""
    words = release_command(shop, version, side.folder.with_name(shop.name))
    seconds, cpu_seconds = time_command(side.command, "--kubeconfig", side.kubeconfig, *words)[1][:2]
    with Client.sync(side.kubeconfig, namespace=shop.name) as client:
        eventually(lambda: len(client.list("pods")) == len(version.services), step=0.5)
    return [seconds - WATCH_SECONDS, cpu_seconds]


def measure_side(side: Knarr, images: Path) -> dict[str, list[list[float]]]:
    shops = {way: Shop(way, number, has_traefik=False) for number, way in enumerate(WAYS)}
    versions = {way: shop.first_version() for way, shop in shops.items()}
    measured: dict[str, list[list[float]]] = defaultdict(list)
    with side.running(node=True):
        load_images(side.folder, side.kubeconfig, NODE, side.address, images)
        with Client.sync(side.kubeconfig) as client:
            client.create(plans.core("Namespace", shops[APPLY].name))
        for way, version in versions.items():
            time_release(side, shops[way], version)
        for turn in range(ROUNDS):
            for label, (way, name) in CASES.items():
                versions[way].services[name].tag = FIRST if turn % 2 else NEXT
                measured[label].append(time_release(side, shops[way], versions[way]))
    return measured


def measure(directory: Path) -> list[Figure]:
    if not shutil.which("cc"):
        raise Unavailable("the application needs a C compiler")
    os.environ["PATH"] = f"{Path(program('docker-compose')).parent}{os.pathsep}{os.environ['PATH']}"
    compile_python(RELEASE)
    return isolated(measure_here, directory)


def measure_here(directory: Path) -> list[Figure]:
    images = build_images(directory)
    sides = {}
    for name in (RELEASE, KNARR):
        side = Knarr(directory / name)
        side.name = name
        if name == RELEASE:
            side.command = release()
        sides[name] = measure_side(side, images)
    return [
        Figure(prefix + label, "s", {name: median(x[index] for x in each[label]) for name, each in sides.items()})
        for index, prefix in enumerate(("", "CPU time of "))
        for label in CASES
    ]
