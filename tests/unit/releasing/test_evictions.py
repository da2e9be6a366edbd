"""Goal: an eviction is charged to the node, and no release goes back onto nodes that take no pods.
Method: during the watch of a release, a hollow pod gets the status that an agent under pressure reports."""

import pytest
from knarr.releasing import ReleaseFailed
from knarr.releasing.crashes import CrashWatch

from tests.support.plans import skip_plans
from tests.unit.releasing import atomic
from tests.unit.releasing.atomic import image_of, web

cluster = atomic.cluster
client = atomic.client

LOW = "The node was low on resource: ephemeral-storage."
EVICTED = {
    "phase": "Failed",
    "reason": "Evicted",
    "conditions": [{"type": "DisruptionTarget", "status": "True", "reason": "TerminationByKubelet", "message": LOW}],
}


def set_cordons(client, is_cordoned):
    for node in client.list("nodes"):
        name = f"node/{node.metadata.name}"
        client.patch(name, {"spec": {"unschedulable": is_cordoned}})
        client.wait(name, lambda each: bool(each.spec.get("taints")) == is_cordoned)


@pytest.mark.parametrize(("has_room", "state", "image"), [(True, "taken-back", "app:1"), (False, "left", "app:2")])
def test_an_evicted_pod_is_named_as_such(client, monkeypatch, has_room, state, image):
    def begin_and_evict(watch):
        begin(watch)
        set_cordons(client, not has_room)
        (pod,) = client.list("pods", labels={"app": "db"})
        client.patch(f"pod/{pod.metadata.name}", {"status": EVICTED}, subresource="status")

    skip_plans(monkeypatch)
    client.apply([web(1), web(1, "db")], atomic=True, watch=0)
    begin = CrashWatch.begin
    monkeypatch.setattr(CrashWatch, "begin", begin_and_evict)
    with pytest.raises(ReleaseFailed, match=f"/db was evicted by the node .*: {LOW}") as caught:
        client.apply([web(2), web(1, "db")], atomic=True, watch=100)
    set_cordons(client, False)
    assert (caught.value.state, image_of(client)) == (state, image)
