"""Goal: a node's runtimes get RuntimeClasses, and users can have their own. Method: the controller in a small world."""

from datetime import timedelta

from knarr.client.resources import NODES, RUNTIME_CLASSES
from knarr.controllers.nodes.runtime_classes import CONTROLLER, RECREATE_SECONDS

from tests.unit.controllers.support import World


def test_missing_classes_are_created_and_those_of_users_are_left_alone():
    w = World(CONTROLLER)

    def handlers():
        w.settle()
        return {each["metadata"]["name"]: each["handler"] for each in w.of(RUNTIME_CLASSES)}

    w.put(RUNTIME_CLASSES, {"metadata": {"name": "crun"}, "handler": "mine"})
    assert handlers() == {"crun": "mine"}
    labels = {f"runtime.knarr.dev/{name}": "true" for name in ("crun", "runsc", "other")}
    w.put(NODES, {"metadata": {"name": "a", "labels": labels}})
    assert handlers() == {"crun": "mine", "gvisor": "runsc"}
    w.remove(RUNTIME_CLASSES, "", "gvisor")
    assert handlers() == {"crun": "mine"}
    assert w.plan("runtime-class", "/gvisor").requeue_after == RECREATE_SECONDS
    w.now += timedelta(seconds=RECREATE_SECONDS)
    (write,) = w.plan("runtime-class", "/gvisor").writes
    assert write.body["scheduling"] == {"nodeSelector": {"runtime.knarr.dev/runsc": "true"}}
