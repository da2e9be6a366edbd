"""What all kinds of sequences share. An author chooses each step from its seed and from the settled objects."""

import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from tests.peers.oracle.histories import manifests
from tests.peers.oracle.histories.stage import Action, Step
from tests.peers.oracle.histories.state import (
    CLAIM,
    OWN,
    SELECTED_NODE,
    Objects,
    annotation,
    is_deleted,
    name_of,
    phase,
)
from tests.peers.oracle.scenarios import Object

Move = Callable[[], Iterator[Step]]
"""Yields some steps, or none if it is not possible now. The objects settle after each."""


class Author(ABC):
    nodes = "ab"

    def __init__(self, seed: int, objects: Objects) -> None:
        self.random = random.Random(seed)
        self.objects = objects
        self.count = 0

    @abstractmethod
    def opening(self) -> Iterator[Step]: ...

    @abstractmethod
    def moves(self) -> dict[Move, float]:
        """With their weights."""

    def steps(self) -> Iterator[Step]:
        """Without end."""
        yield [["create", "Node", f"{OWN}-{name}", manifests.node(f"{OWN}-{name}")] for name in self.nodes]
        yield from filter(None, self.opening())
        while True:
            moves = self.moves()
            yield from filter(None, self.random.choices(list(moves), list(moves.values()))[0]())

    def one(self, *choices: Any) -> Any:
        return self.random.choice(choices)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def number(self) -> int:
        self.count += 1
        return self.count

    def action(self, verb: str, kind: str, item: Object, *argument: Any) -> Action:
        return [verb, kind, self.objects.label(kind, item), *argument]

    def on_any(self, verb: str, kind: str, items: Sequence[Object], *argument: Any) -> Step:
        return [self.action(verb, kind, self.random.choice(items), *argument)] if items else []

    def existing(self, kind: str) -> list[Object]:
        return [item for item in self.objects.all(kind) if not is_deleted(item)]

    def live_pods(self) -> list[Object]:
        """Those that a kubelet looks after."""
        pods = (pod for pod in self.existing("Pod") if self.objects.has_kubelet(pod))
        return [pod for pod in pods if phase(pod) in ("Pending", "Running")]

    def ending_pods(self) -> list[Object]:
        pods = (pod for pod in self.objects.all("Pod") if self.objects.has_kubelet(pod))
        return [pod for pod in pods if pod["metadata"].get("deletionGracePeriodSeconds")]

    def cordon(self) -> Iterator[Step]:
        node = self.random.choice(self.objects.all("Node"))
        yield [self.action("patch", "Node", node, {"spec": {"unschedulable": not node["spec"].get("unschedulable")}})]

    def provisionable(self) -> list[Object]:
        """The claims that an external provisioner would act on."""
        classes = {name_of(each): each for each in self.objects.all("StorageClass")}
        return [
            claim
            for claim in self.existing(CLAIM)
            if annotation(claim, "volume.kubernetes.io/storage-provisioner") == manifests.DRIVER
            and not claim["spec"].get("volumeName")
            and (its_class := classes.get(claim["spec"]["storageClassName"]))
            and (its_class["volumeBindingMode"] == "Immediate" or annotation(claim, SELECTED_NODE))
        ]

    def provision(self) -> Iterator[Step]:
        yield self.on_any("provision", CLAIM, self.provisionable(), f"{OWN}-made{self.number()}")
