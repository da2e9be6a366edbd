"""Valid and invalid PriorityClasses and ControllerRevisions, which extend the table in `cases`."""

from collections.abc import Callable, Iterator
from typing import Any

Object = dict[str, Any]
Make = Callable[..., Object]

PRIORITY: dict[str, Object] = {
    "plain": {},
    "system": {"metadata__name": "system-gold"},
    "system value": {"metadata__name": "system-node-critical"},
    "high": {"value": 1_000_000_001},
    "policy": {"preemptionPolicy": "Sometimes"},
}
REVISION: dict[str, Object] = {
    "plain": {},
    "no data": {"data": None},
    "text": {"data": "x"},
    "negative": {"revision": -1},
}


def classes(change: Make, simple: Make) -> Iterator[tuple[str, Object]]:
    priority = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "gold"}, "value": 7}
    for name, places in PRIORITY.items():
        yield name, change(priority, **places)
    revision = simple("ControllerRevision", "apps/v1", revision=1, data={"spec": {}})
    for name, places in REVISION.items():
        yield name, change(revision, **places)
