"""Topology-aware routing: which zone each endpoint serves, and when there are no hints."""

from collections import Counter

import pytest
from knarr.client.resources import ENDPOINT_SLICES, NODES, PODS, SERVICES
from knarr.controllers.services import endpointslice
from knarr.controllers.services._topology import UnsafeHintsError, assign_zone_hints

from tests.unit.controllers.services.test_endpoints import pod, service
from tests.unit.controllers.support import World

THIRDS = dict.fromkeys("abc", 1 / 3)


@pytest.mark.parametrize(
    ("own", "shares", "expected"),
    [
        ("abc", THIRDS, "abc"),
        ("aaa", THIRDS, "acb"),
        ("aaabb", {"a": 0.5, "b": 0.5}, None),
        ("aaaabbb", {"a": 0.5, "b": 0.5}, "aaaabbb"),
        ("aabb", {"a": 0.75, "b": 0.25}, "aaba"),
        ("ab", THIRDS, None),
        ("aabc", THIRDS, None),
        ("aa", {"a": 1.0}, None),
        (["a", None], {"a": 0.5, "b": 0.5}, None),
    ],
)
def test_endpoints_follow_the_cpus(own: list[str | None], shares: dict[str, float], expected: str | None) -> None:
    if expected is None:
        with pytest.raises(UnsafeHintsError):
            assign_zone_hints(own, shares)
    else:
        assert "".join(assign_zone_hints(own, shares)) == expected


def test_the_annotation_gives_hints_while_all_nodes_have_zones() -> None:
    def put_node(name: str, labels: dict[str, str]) -> None:
        status = {"allocatable": {"cpu": "4"}, "conditions": [{"type": "Ready", "status": "True"}]}
        w.put(NODES, {"metadata": {"name": name, "labels": labels}, "status": status})

    def hinted() -> Counter[str]:
        w.look_again("endpointslice", "n/s")
        w.settle()
        hints = [each.get("hints") for each in w.of(ENDPOINT_SLICES)[0]["endpoints"]]
        return Counter(each["forZones"][0]["name"] for each in hints if each)

    w = World(endpointslice.CONTROLLER)
    put_node("n1", {"topology.kubernetes.io/zone": "a"})
    put_node("n2", {"topology.kubernetes.io/zone": "b"})
    put_node("master", {"node-role.kubernetes.io/control-plane": ""})
    annotated = service(trafficDistribution="PreferClose")
    annotated["metadata"]["annotations"] = {"service.kubernetes.io/topology-mode": "Auto"}
    w.put(SERVICES, annotated)
    for number in range(5):
        w.put(PODS, pod(f"p{number}", f"10.0.0.{number + 1}", "True" if number else "False"))
    assert hinted() == {"a": 2, "b": 2}
    put_node("n3", {})
    assert hinted() == {}
    assert [reason for reason, _ in w.events] == ["TopologyAwareHintsEnabled", "TopologyAwareHintsDisabled"]
    w.put(SERVICES, service(trafficDistribution="PreferClose"))
    assert hinted() == {"a": 4}
