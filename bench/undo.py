"""`knarr undo` of a deleted namespace with 1,000 objects, beside the last release. The nodes are hollow.

Each undo has a new master of its own release. The two take turns, and each figure is a median.
"""

from pathlib import Path
from statistics import median

from knarr import Client

from bench.harness.commands import time_command
from bench.harness.results import KNARR, RELEASE, Figure
from bench.release import compile_python, release
from tests.support import plans
from tests.support.polling import eventually
from tests.support.sides import Knarr

APPLICATIONS, ROUNDS = 200, 5
KINDS = ("deployments", "services", "configmaps", "secrets", "serviceaccounts")
LABELS = {"bench": "undo"}


def application(number: int) -> list[plans.Object]:
    """One object of each of `KINDS`. Every tenth application runs a pod."""
    name = f"app-{number}"
    objects = [
        plans.deployment(name, int(number % 10 == 0)),
        plans.service(name, clusterIP="None"),
        plans.core("ConfigMap", name, data={"setting": name}),
        plans.core("Secret", name, stringData={"password": name}),
        plans.core("ServiceAccount", name),
    ]
    return [each | {"metadata": {"name": name, "labels": LABELS}} for each in objects]


def time_undo(side: Knarr, namespace: str) -> list[float]:
    """Seconds, and the command's CPU seconds and peak MiB."""
    command = (side.command, "--kubeconfig", side.kubeconfig)
    with Client.sync(side.kubeconfig, namespace=namespace) as client:
        client.create(plans.core("Namespace", namespace))
        client.create([each for number in range(APPLICATIONS) for each in application(number)])
        eventually(lambda: len(client.list("pods", fields="status.phase=Running")) == APPLICATIONS // 10)
        time_command(*command, "delete", "namespace", namespace)
        _, usage = time_command(*command, "undo", "--yes")
        assert [len(client.list(kind, labels=LABELS)) for kind in KINDS] == [APPLICATIONS] * len(KINDS)
    return usage


def measure(directory: Path) -> list[Figure]:
    compile_python(RELEASE)
    rounds: dict[str, list[list[float]]] = {RELEASE: [], KNARR: []}
    for turn in range(ROUNDS):
        for name, measured in rounds.items():
            side = Knarr(directory / f"{name}-{turn}")
            if name == RELEASE:
                side.command = release()
            with side.running():
                measured.append(time_undo(side, "shop"))
    rows = (("the undo", "s"), ("CPU time of the command", "s"), ("peak memory of the command", "MiB"))
    return [
        Figure(label, unit, {name: median(usage[index] for usage in measured) for name, measured in rounds.items()})
        for index, (label, unit) in enumerate(rows)
    ]
