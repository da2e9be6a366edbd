"""Goal: a Node gets an IPv6 range after its IPv4 range once the cluster and its host have IPv6, and keeps both.
Method: requests to the core's machinery."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from knarr.errors import StatusError

from tests.unit.api.allocating import Api, Object, build, open_api

UNCHANGEABLE = "spec.podCIDRs: Forbidden: node updates may not change podCIDR"


@pytest.fixture
def api(tmp_path: Path) -> Iterator[Api]:
    with open_api(tmp_path) as opened:
        yield opened


def set_ipv6(api: Api, ranges: str, mask_size: str = "") -> None:
    annotations = {"knarr.dev/pod-ranges-ipv6": ranges, "knarr.dev/node-cidr-mask-size-ipv6": mask_size}
    system = build("Namespace", "kube-system", {}, annotations=annotations)
    if api.get(system) is None:
        api.create(system)
    else:
        api.patch(system, system)


def register(api: Api, name: str, *requested: str, support: str = "ready") -> Object:
    node = build("Node", name, {"podCIDRs": list(requested)}, annotations={"knarr.dev/ipv6": support})
    return api.create(node | {"status": {"nodeInfo": {"containerRuntimeVersion": "containerd://2"}}})


def ranges_of(node: Object) -> list[str]:
    assert node["spec"]["podCIDR"] == node["spec"]["podCIDRs"][0]
    return list(node["spec"]["podCIDRs"])


def test_a_running_node_gets_its_range_when_both_sides_are_ready(api: Api) -> None:
    ready = register(api, "ready")
    later = register(api, "later", support="IPv6 is switched off")
    assert ranges_of(ready) == ["10.244.0.0/24"]
    set_ipv6(api, "fd44::/56")
    assert ranges_of(api.patch(ready, {})) == ["10.244.0.0/24", "fd44::/64"]
    assert ranges_of(api.get(ready) or {}) == ["10.244.0.0/24", "fd44::/64"]
    assert ranges_of(api.patch(later, {})) == ["10.244.1.0/24"]
    report = {"metadata": {"annotations": {"knarr.dev/ipv6": "ready"}}}
    assert ranges_of(api.patch(later, report, "status")) == ["10.244.1.0/24", "fd44:0:0:1::/64"]


@pytest.mark.parametrize(
    ("ranges", "mask_size", "expected"),
    [
        ("fd00::/8", "126", ["fd00::/126", "fd00::4/126"]),
        ("fd44::/64", "80", ["fd44::/80", "fd44::1:0:0:0/80"]),
        ("fd44::/64,fd45::/64", "", ["fd44::/64", "fd45::/64"]),
        ("fd44::/64", "200", ["fd44::/64"]),
        ("fc00::/7,fd44::/65,fd44::1/56,FD44::/56,10.245.0.0/16,x", "64", []),
    ],
)
def test_the_ranges_of_two_new_nodes(api: Api, ranges: str, mask_size: str, expected: list[str]) -> None:
    set_ipv6(api, ranges, mask_size)
    assert [given for name in "ab" for given in ranges_of(register(api, name))[1:]] == expected


@pytest.mark.parametrize(
    ("earlier", "mask_size", "expected"),
    [("60", "64", "fd44:0:0:10::/64"), ("80", "64", "fd44:0:0:1::/64"), ("64", "58", "fd44:0:0:40::/58")],
)
def test_ranges_of_another_size_are_avoided(api: Api, earlier: str, mask_size: str, expected: str) -> None:
    set_ipv6(api, "fd44::/56", earlier)
    register(api, "a")
    set_ipv6(api, "fd44::/56", mask_size)
    assert ranges_of(register(api, "b"))[1] == expected


def test_a_node_that_registers_again_keeps_its_ranges(api: Api) -> None:
    set_ipv6(api, "fd44::/56")
    both = ["10.244.7.0/24", "fd44::/64"]
    api.delete(register(api, "a", *both))
    assert ranges_of(register(api, "a", *both)) == both
    assert ranges_of(register(api, "b", "10.244.8.0/24")) == ["10.244.8.0/24", "fd44:0:0:1::/64"]
    with pytest.raises(StatusError, match="provided range is already allocated"):
        register(api, "c", "10.244.9.0/24", "FD44:0::/64")
    with pytest.raises(StatusError, match="not of the size that a node is given, /64"):
        register(api, "c", "10.244.9.0/24", "fd44:0:0:10::/60")


def test_no_client_changes_the_ranges(api: Api) -> None:
    set_ipv6(api, "fd44::/56")
    single = register(api, "single", support="")
    dual = register(api, "dual")
    for node, ranges in (
        (single, ["10.244.0.0/24", "fd44:0:0:7::/64"]),
        (single, ["10.244.0.0/24", "10.244.7.0/24"]),
        (dual, ["10.244.1.0/24", "fd44:0:0:7::/64"]),
        (dual, ["10.244.1.0/24"]),
        (dual, None),
    ):
        with pytest.raises(StatusError, match=UNCHANGEABLE):
            api.patch(node, {"spec": {"podCIDRs": ranges}})
    with pytest.raises(StatusError, match=UNCHANGEABLE):
        api.patch(dual, {"spec": {"podCIDR": None, "podCIDRs": None}})
