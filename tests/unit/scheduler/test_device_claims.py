"""Goal: a snapshot allocates devices, and stands in for the claim controller. Method: nodes with two GPUs each."""

from typing import Any

import pytest
from knarr.scheduler import Snapshot

SPECS = {
    "template": {"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "one"}]},
    "extended": {"containers": [{"resources": {"limits": {"deviceclass.resource.kubernetes.io/gpu": "1"}}}]},
}


def resource(kind: str, name: str, **spec: Any) -> dict[str, Any]:
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def node(name: str) -> list[dict[str, Any]]:
    pool = {"name": name, "resourceSliceCount": 1}
    return [
        {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": {"allocatable": {"pods": "9"}}},
        resource("ResourceSlice", name, driver="d", nodeName=name, pool=pool, devices=[{"name": "x"}, {"name": "y"}]),
    ]


@pytest.mark.parametrize("way", SPECS)
def test_pods_take_devices_and_get_new_ones_after_a_drain(way: str) -> None:
    claim = {"devices": {"requests": [{"name": "r", "exactly": {"deviceClassName": "gpu"}}]}}
    template = resource("ResourceClaimTemplate", "one", spec=claim)
    snapshot = Snapshot([*node("a"), resource("DeviceClass", "gpu"), template])
    plan = snapshot.decide([{"metadata": {"name": name}, "spec": SPECS[way]} for name in "pqr"])
    assert list(plan) == ["a", "a", None]
    assert "needs 1 device of class gpu, found 0: 2 in use" in plan.reasons[2]
    assert snapshot.explain("r").nodes["a"].reasons == ["cannot allocate all claims"]
    assert snapshot.explain("q").node == "a"
    assert set(snapshot.whatif(add=node("b") + node("c"), drain=["a"])) == {"b", "c"}
    assert list(snapshot.decide()) == [None]


def test_a_missing_template_is_named() -> None:
    plan = Snapshot(node("a")).decide([{"metadata": {"name": "p"}, "spec": SPECS["template"]}])
    assert plan.reasons == {0: 'resourceclaimtemplate "one" not found'}
