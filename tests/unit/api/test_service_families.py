"""Goal: Services get their IP families and addresses as in Kubernetes (`pkg/registry/core/service/storage/alloc.go`).
Method: requests to the core's machinery. A spec is written as words, such as `prefer IPv6 fd96::7`."""

from collections.abc import Iterator
from ipaddress import ip_address, ip_network
from itertools import count
from pathlib import Path

import pytest
from knarr.errors import StatusError

from tests.unit.api.allocating import NETWORKING, Api, Object, build, open_api

POLICIES = {"single": "SingleStack", "prefer": "PreferDualStack", "require": "RequireDualStack"}
NUMBERS = count()
ONE_ADDRESS = "spec.ipFamilyPolicy: .* when multiple cluster IPs are specified"
ONE_FAMILY = "spec.ipFamilyPolicy: .* when multiple IP families are specified"
NOT_DUAL = "spec.ipFamilyPolicy: .* this cluster is not configured for dual-stack services"
KEEP_ADDRESS = "spec.ipFamilyPolicy: .* must be 'SingleStack' to release the secondary cluster IP"
KEEP_FAMILY = "spec.ipFamilyPolicy: .* must be 'SingleStack' to release the secondary IP family"
TAKEN = "provided IP is already allocated"


def parse_spec(words: str) -> Object:
    spec: Object = {}
    for word in words.split():
        if word in POLICIES:
            spec["ipFamilyPolicy"] = POLICIES[word]
        elif word == "selector":
            spec["selector"] = {"app": "a"}
        elif word == "external":
            spec |= {"type": "ExternalName", "externalName": "example.org"}
        elif word.startswith("IPv"):
            spec.setdefault("ipFamilies", []).append(word)
        else:
            spec.setdefault("clusterIP", word)
            spec.setdefault("clusterIPs", []).append(word)
    return spec


def service(words: str, namespace: str = "default") -> Object:
    return build("Service", f"s{next(NUMBERS)}", {"ports": [{"port": 80}]} | parse_spec(words), namespace=namespace)


def service_cidr(*cidrs: str, name: str = "six") -> Object:
    return build("ServiceCIDR", name, {"cidrs": list(cidrs)})


def check_families(stored: Object, expected: str) -> None:
    spec, wanted = stored["spec"], parse_spec(expected)
    assert (spec["ipFamilyPolicy"], spec["ipFamilies"]) == (wanted["ipFamilyPolicy"], wanted["ipFamilies"])
    assert spec["clusterIP"] == spec["clusterIPs"][0]
    if spec["clusterIPs"] != ["None"]:
        assert [f"IPv{ip_address(each).version}" for each in spec["clusterIPs"]] == spec["ipFamilies"]


@pytest.fixture
def api(tmp_path: Path) -> Iterator[Api]:
    with open_api(tmp_path) as opened:
        yield opened


@pytest.fixture(scope="module")
def ipv4(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with open_api(tmp_path_factory.mktemp("ipv4")) as opened:
        yield opened


@pytest.fixture(scope="module")
def dual_stack(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    with open_api(tmp_path_factory.mktemp("dual")) as opened:
        opened.create(service_cidr("fd96::/108"))
        yield opened


@pytest.fixture
def dual(dual_stack: Api) -> Iterator[Api]:
    yield dual_stack
    for stored in dual_stack.list("", "v1", "services"):
        dual_stack.delete(stored | {"apiVersion": "v1", "kind": "Service"})


def check_creation(api: Api, words: str, expected: str) -> None:
    wanted = service(words)
    if expected.startswith("spec."):
        with pytest.raises(StatusError, match=expected):
            api.create(wanted)
        return
    stored = api.create(wanted)
    check_families(stored, expected)
    requested = wanted["spec"].get("clusterIPs", [])
    assert stored["spec"]["clusterIPs"][: len(requested)] == requested


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("", "single IPv4"),
        ("prefer", "prefer IPv4"),
        ("prefer None selector", "prefer IPv4"),
        ("None", "require IPv4 IPv6"),
        ("None prefer IPv6", "prefer IPv6 IPv4"),
        ("None single IPv6", "single IPv6"),
        ("require", NOT_DUAL),
        ("require None selector", NOT_DUAL),
        ("IPv4 IPv6", ONE_FAMILY),
        ("prefer IPv4 IPv6", r"spec.ipFamilies\[1\]: .* not configured on this cluster"),
        ("IPv6 None selector", r"spec.ipFamilies\[0\]: .* not configured on this cluster"),
        ("fd96::7", r"spec.clusterIPs\[0\]: .* IPv6 is not configured on this cluster"),
        ("prefer IPv4 10.96.0.7 fd96::7", r"spec.clusterIPs\[1\]: .* IPv6 is not configured on this cluster"),
    ],
)
def test_creation_without_ipv6(ipv4: Api, words: str, expected: str) -> None:
    check_creation(ipv4, words, expected)


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("", "single IPv4"),
        ("IPv6", "single IPv6"),
        ("fd96::7", "single IPv6"),
        ("fd96::f:ffff", "single IPv6"),
        ("prefer", "prefer IPv4 IPv6"),
        ("require IPv6", "require IPv6 IPv4"),
        ("require fd96::7", "require IPv6 IPv4"),
        ("prefer 10.96.0.7", "prefer IPv4 IPv6"),
        ("require fd96::7 10.96.0.7", "require IPv6 IPv4"),
        ("require IPv4 10.96.0.7 fd96::7", "require IPv4 IPv6"),
        ("require IPv4 IPv6 10.96.0.7", "require IPv4 IPv6"),
        ("None selector", "single IPv4"),
        ("None selector prefer IPv6", "prefer IPv6 IPv4"),
        ("None", "require IPv4 IPv6"),
        ("None single", "single IPv4"),
        ("None single IPv4 IPv6", ONE_FAMILY),
        ("IPv6 IPv4", ONE_FAMILY),
        ("10.96.0.7 fd96::7", ONE_ADDRESS),
        ("require IPv6 IPv6", r"spec.ipFamilies\[1\]: Duplicate value"),
        ("IPv5", r"spec.ipFamilies\[0\]: Unsupported value"),
        ("IPv6 10.96.0.7", r"spec.clusterIPs\[0\]: .* expected an IPv6 value"),
        ("require fd96::7 fd96::8", "spec.clusterIPs: .* no more than one IP for each IP family"),
        ("require None fd96::7", "spec.clusterIPs: .* 'None' must be the first and only value"),
        ("require 10.96.0.7 nonsense", r"spec.clusterIPs\[1\]: .* must be a valid IP address"),
        ("::ffff:10.96.0.7", r"spec.clusterIPs\[0\]: .* IPv4-mapped"),
        ("fd96::", "spec.clusterIPs: .* does not match the current range"),
        ("require fd96::10:0", r'spec.clusterIPs: Invalid value: \["fd96::10:0",""\]: failed to allocate IP'),
    ],
)
def test_creation_with_ipv6(dual: Api, words: str, expected: str) -> None:
    check_creation(dual, words, expected)


@pytest.mark.parametrize(
    ("before", "change", "expected"),
    [
        ("", "prefer", "prefer IPv4 IPv6"),
        ("IPv6", "require", "require IPv6 IPv4"),
        ("10.96.0.7", "require 10.96.0.7 fd96::7", "require IPv4 IPv6"),
        ("require", "prefer", "prefer IPv4 IPv6"),
        ("require IPv6", "single", "single IPv6"),
        ("prefer", "single IPv4", "single IPv4"),
        ("require 10.96.0.7", "single 10.96.0.7", "single IPv4"),
        ("external", "require", "require IPv4 IPv6"),
        ("None selector", "require", "require IPv4 IPv6"),
        ("None selector", "IPv6", "single IPv6"),
        ("None", "single", "single IPv4"),
        ("", "IPv4 IPv6", ONE_FAMILY),
        ("10.96.0.7", "10.96.0.7 fd96::7", ONE_ADDRESS),
        ("require", "IPv4", KEEP_FAMILY),
        ("prefer 10.96.0.7", "10.96.0.7", KEEP_ADDRESS),
        ("", "IPv6", r"spec.clusterIPs\[0\]: .* expected an IPv6 value"),
        ("", "IPv6 fd96::7", r"spec.clusterIPs\[0\]: .* may not change once set"),
        ("require 10.96.0.7 fd96::7", "10.96.0.7 fd96::8", r"spec.clusterIPs\[1\]: .* may not change once set"),
        ("require 10.96.0.7 fd96::7", "IPv6 IPv4 fd96::7 10.96.0.7", r"spec.clusterIPs\[0\]: .* may not change"),
        ("require 10.96.0.7 fd96::7", "single IPv6 fd96::7", r"spec.clusterIPs\[0\]: .* may not change"),
        ("10.96.0.7", "require 10.96.0.7 fd97::7", "spec.clusterIPs: .* does not match the current range"),
        ("None selector", "require fd96::7", r"spec.clusterIPs\[0\]: .* expected an IPv4 value"),
        ("None selector", "10.96.0.7", r"spec.clusterIPs\[0\]: .* may not change once set"),
    ],
)
def test_a_change(dual: Api, before: str, change: str, expected: str) -> None:
    old = dual.create(service(before))
    patch = {"spec": {"type": "ClusterIP", "externalName": None} | parse_spec(change)}
    if expected.startswith("spec."):
        with pytest.raises(StatusError, match=expected):
            dual.patch(old, patch)
        return
    new = dual.patch(old, patch)
    check_families(new, expected)
    assert old["spec"].get("clusterIP") in (None, new["spec"]["clusterIP"])


@pytest.mark.parametrize("words", ["IPv6", "prefer", "require IPv6", "None"])
def test_an_update_keeps_what_it_omits(dual: Api, words: str) -> None:
    old = dual.create(service(words))
    assert dual.update(old | {"spec": {"ports": [{"port": 80}]}})["spec"] == old["spec"]


@pytest.mark.parametrize("change", ["single", "external", "delete"])
def test_the_second_address_is_held_until_the_service_drops_it(dual: Api, change: str) -> None:
    holder = dual.create(service("require 10.96.0.7 FD96:0::7"))
    with pytest.raises(StatusError, match=TAKEN):
        dual.create(service("fd96::7"))
    if change == "delete":
        dual.delete(holder)
    else:
        dual.patch(holder, {"spec": parse_spec(change)})
    check_families(dual.create(service("fd96::7")), "single IPv6")


def test_an_ip_address_object_holds_its_address(dual: Api) -> None:
    holder = dual.create(build("IPAddress", "fd96::9", {"parentRef": {"resource": "pods", "name": "p"}}))
    with pytest.raises(StatusError, match=TAKEN):
        dual.create(service("fd96::9"))
    dual.delete(holder)
    check_families(dual.create(service("fd96::9")), "single IPv6")


def test_adding_ipv6_changes_no_service_until_it_asks(api: Api) -> None:
    old = api.create(service("prefer"))
    api.patch(api.create(service_cidr("10.96.0.0/16")), {"spec": {"cidrs": ["10.96.0.0/16", "fd96::/108"]}})
    check_families(api.patch(old, {"spec": parse_spec("selector")}), "prefer IPv4")
    check_families(api.patch(old, {"spec": parse_spec("IPv4 IPv6")}), "prefer IPv4 IPv6")


def test_a_service_stays_writable_without_its_range(api: Api) -> None:
    cidr = api.create(service_cidr("fd96::/108"))
    old = api.create(service("require"))
    api.delete(cidr)
    assert api.patch(old, {"metadata": {"labels": {"a": "b"}}})["spec"] == old["spec"]
    check_creation(api, "require", NOT_DUAL)


def test_a_copy_of_a_cluster_has_its_ranges_and_addresses(api: Api, dual: Api) -> None:
    api.machinery.load(NETWORKING, "v1", "servicecidrs", [service_cidr("fd96::/108")])
    api.machinery.load("", "v1", "services", [dual.create(service("require 10.96.0.7 fd96::7"))])
    check_creation(api, "require", "require IPv4 IPv6")
    check_creation(api, "fd96::7", f"spec.clusterIPs: .* {TAKEN}")


@pytest.mark.parametrize("cidr", ["::/0", "fd00::/8", "fd96::/64", "fd96::/112"])
def test_a_large_range_supplies_addresses(api: Api, cidr: str) -> None:
    api.create(service_cidr(cidr))
    assert ip_address(api.create(service("IPv6"))["spec"]["clusterIP"]) in ip_network(cidr)


@pytest.mark.parametrize(("prefix", "size"), [(128, 0), (127, 1), (125, 7)])
def test_a_small_range_supplies_all_but_its_first_address(api: Api, prefix: int, size: int) -> None:
    api.create(service_cidr(f"fd96::/{prefix}"))
    given = {api.create(service("IPv6"))["spec"]["clusterIP"] for _ in range(size)}
    assert given == {f"fd96::{number + 1}" for number in range(size)}
    with pytest.raises(StatusError, match="range is full"):
        api.create(service("require 10.96.0.7"))
    check_creation(api, "10.96.0.7", "single IPv4")


def test_a_namespace_leaves_ipv6_addresses_for_others(api: Api) -> None:
    api.create(service_cidr("fd96::/122"))
    for _ in range(59):
        api.create(service("require", "greedy"))
    with pytest.raises(StatusError, match="range is full for the namespace greedy"):
        api.create(service("require", "greedy"))
    check_families(api.create(service("", "greedy")), "single IPv4")
    check_creation(api, "require", "require IPv4 IPv6")
