"""Goal: no object that the API accepts keeps the scheduler from placing other pods. Method: the objects of a small
cluster get odd values, chosen by a seed, and a real server decides which are accepted. Each pod is there several times:
running on the nodes, waiting, and waiting with the right to preempt."""

from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest
import yaml
from knarr import Cluster
from knarr.apiserver.local import Local
from knarr.client.protocol import Object
from knarr.scheduler import Snapshot

from tests.unit.controllers.odd_values import SEEDS, odd_objects, stored

ROUNDS, CHANGES = 10, 30
GOOD_NODE = {
    "apiVersion": "v1",
    "kind": "Node",
    "metadata": {"name": "good", "labels": {"good": "yes"}},
    "status": {"allocatable": {"cpu": "1", "memory": "1Gi", "pods": "100"}},
}
GOOD_POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "good", "namespace": "default"},
    "spec": {"nodeSelector": {"good": "yes"}, "containers": [{"name": "c", "image": "i"}]},
}


@pytest.fixture(scope="module")
def server() -> Iterator[Local]:
    with Cluster(controllers=()) as cluster:
        yield cluster._running()[0].local


def copy_of(pod: Object, suffix: str, **spec: object) -> Object:
    name = f"{pod['metadata']['name']}-{suffix}"
    return pod | {"metadata": pod["metadata"] | {"name": name, "uid": name}, "spec": pod["spec"] | spec}


def check(items: list[Object]) -> None:
    pods = [item for item in items if item["kind"] == "Pod"]
    running = [copy_of(pod, node, nodeName=node) for pod in pods for node in ("n1", "n2")]
    snapshot = Snapshot([*items, *running, *(copy_of(pod, "urgent", priority=1_000_000_000) for pod in pods)])
    snapshot.decide()
    snapshot.whatif(drain=["n1"])
    assert list(Snapshot([*items, *running, GOOD_NODE]).decide([GOOD_POD])) == ["good"]


@pytest.fixture(scope="module")
def ordinary(server: Local) -> list[Object]:
    return [
        stored(server, item) for item in yaml.safe_load(Path(__file__).with_name("ordinary_objects.yaml").read_text())
    ]


@pytest.mark.parametrize("seed", SEEDS)
def test_the_scheduler_handles_what_the_api_accepts(server: Local, ordinary: list[Object], seed: int) -> None:
    rng, items = Random(seed), ordinary
    for _ in range(ROUNDS):
        items = odd_objects(server, items, rng, CHANGES)
        check(items)


@pytest.mark.parametrize("amount", ["0", "1n", "7Ei", "9223372036854775807", "1e400"])
@pytest.mark.parametrize("kinds", [("Pod",), ("Node",), ("Pod", "Node")])
def test_extreme_amounts_are_handled(
    server: Local, ordinary: list[Object], amount: str, kinds: tuple[str, ...]
) -> None:
    amounts = dict.fromkeys(("cpu", "memory", "ephemeral-storage"), amount)
    containers = [{"name": name, "image": "i:1", "resources": {"requests": amounts}} for name in ("a", "b")]
    images = [{"names": ["i:1"], "sizeBytes": 2**63 - 1}]
    changes = {
        "Pod": lambda item: {"spec": item["spec"] | {"containers": containers, "resources": None}, "status": None},
        "Node": lambda item: {"status": {"allocatable": amounts | {"pods": "20"}, "images": images}},
    }
    check([stored(server, item | changes[item["kind"]](item)) if item["kind"] in kinds else item for item in ordinary])
