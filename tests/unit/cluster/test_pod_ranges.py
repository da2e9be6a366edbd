"""Goal: only a range that breaks nothing can be added, and every reader finds the same ranges. Method: tables."""

from ipaddress import IPv4Network
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner
from knarr.checks import network
from knarr.cli import confirmation
from knarr.cli.verbs import ranges as ranges_verb
from knarr.client.resources import NAMESPACES, NODES
from knarr.cluster import pod_ranges
from knarr.cluster.refusal import Refusal
from knarr.network.pod_routes.pod_ranges import ANNOTATION, added_ranges, combine_ranges

from tests.support.memory_api import MemoryApi

CONFIG: Any = SimpleNamespace(
    cluster_cidr="10.244.0.0/22",
    service_cidr="10.96.0.0/16",
    node_prefix=24,
    real=True,
    cri=None,
    api_address="",
    load_balancer_pool=(),
)
ROUTES = [{"dst": "default", "dev": "eth0"}, {"dst": "172.17.0.0/16", "dev": "docker0"}]


def node(name: str, cidr: str = "", address: str = "192.168.1.10") -> dict[str, Any]:
    return {
        "metadata": {"name": name},
        "spec": {"podCIDRs": [cidr] if cidr else None},
        "status": {"addresses": [{"address": name}, {"address": address}]},
    }


class Server(MemoryApi):
    def __init__(self, monkeypatch: pytest.MonkeyPatch, nodes: list[dict[str, Any]]) -> None:
        super().__init__()
        self.put(NAMESPACES, "kube-system", metadata={"annotations": {ANNOTATION: "10.250.0.0/24"}})
        self.responses[pod_ranges.SERVICE_CIDRS] = {"items": [{"spec": {"cidrs": ["fd00::/112", "10.100.0.0/24"]}}]}
        for each in nodes:
            self.store(NODES, each)
        monkeypatch.setattr(pod_ranges, "call", self.admin_call)
        monkeypatch.setattr(network, "read_ip_json", lambda *_: ROUTES)

    @property
    def system(self) -> dict[str, Any]:
        return self.find(NAMESPACES, "kube-system")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("fd00::/64", "is not an IPv4 range"),
        ("10.245.0.1/16", "is not an IPv4 range"),
        ("10.245.0.0/255.255.0.0", "is not written as 10.245.0.0/16"),
        ("10.0.0.0/7", "is larger than a /8"),
        ("10.245.0.0/25", "does not fit nodes that get a /24 each"),
        ("127.1.0.0/16", "overlaps the reserved range 127.0.0.0/8"),
        ("10.244.0.0/16", "overlaps the pod range 10.244.0.0/22"),
        ("10.250.0.0/24", "overlaps the pod range 10.250.0.0/24"),
        ("10.96.4.0/24", "overlaps the Service range"),
        ("10.100.0.0/16", "overlaps the Service range 10.100.0.0/24"),
        ("192.168.0.0/16", "contains 192.168.1.10, the address of node a"),
        ("172.16.0.0/16", "overlaps 172.16.3.0/25, the pod range of node a"),
    ],
)
def test_a_harmful_range_is_rejected(monkeypatch: pytest.MonkeyPatch, text: str, message: str) -> None:
    server = Server(monkeypatch, [node("a", "172.16.3.0/25")])
    with pytest.raises(Refusal, match=message):
        pod_ranges.add(CONFIG, text)
    assert server.system["metadata"]["annotations"] == {ANNOTATION: "10.250.0.0/24"}


@pytest.mark.parametrize("text", ["172.16.0.0/12", "172.17.0.0/16"])
def test_a_range_that_overlaps_a_route_of_the_host_is_rejected(monkeypatch, text):
    Server(monkeypatch, [])
    with pytest.raises(Refusal, match=r"the route to 172\.17\.0\.0/16 on docker0"):
        pod_ranges.add(CONFIG, text)


def test_a_range_within_a_wider_route_is_added_with_a_warning(monkeypatch):
    server, warnings = Server(monkeypatch, []), []
    pod_ranges.add(CONFIG, "172.17.4.0/24", warnings.append)
    assert warnings == ["warning: the range 172.17.4.0/24 hides a part of the route to 172.17.0.0/16 on docker0"]
    assert server.system["metadata"]["annotations"] == {ANNOTATION: "10.250.0.0/24,172.17.4.0/24"}


def test_a_range_that_a_node_uses_is_added_only_as_a_lost_one(monkeypatch):
    Server(monkeypatch, [node("a", "10.245.1.0/24"), node("b", "10.246.0.0/25")])
    with pytest.raises(Refusal, match="the pod range of node a") as rejected:
        pod_ranges.add(CONFIG, "10.245.0.0/23")
    assert "--restore" in rejected.value.hint
    with pytest.raises(Refusal, match="the pod range of node b"):
        pod_ranges.add(CONFIG, "10.246.0.0/23", restore=True)
    pod_ranges.add(CONFIG, "10.245.0.0/23", restore=True)
    assert pod_ranges.list_ranges(CONFIG)[-1] == (IPv4Network("10.245.0.0/23"), 1, 2)


def test_the_warning_begins_at_four_fifths_and_ends_with_a_new_range(monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = [node(f"n{n}", f"10.244.{n}.0/24", "192.168.1.10") for n in range(3)]
    server = Server(monkeypatch, [*nodes, node("hollow")])
    assert pod_ranges.range_shortage(CONFIG) is None
    server.store(NODES, node("kubelet", "10.250.0.0/24"))
    assert pod_ranges.range_shortage(CONFIG) == {"taken": 4, "capacity": 5}
    pod_ranges.add(CONFIG, "10.245.0.0/23")
    assert pod_ranges.range_shortage(CONFIG) is None
    listed = [(str(each.network), each.nodes, each.capacity) for each in pod_ranges.list_ranges(CONFIG)]
    assert listed == [("10.244.0.0/22", 3, 4), ("10.250.0.0/24", 1, 1), ("10.245.0.0/23", 0, 2)]


def test_an_edited_annotation_gives_only_valid_ranges_that_do_not_overlap() -> None:
    text, warnings = "10.0.0.0/7,10.2.0.1/23,10.3.0.0/+23,x,10.244.1.0/24,10.9.0.0/16", list[str]()
    added = added_ranges({"metadata": {"annotations": {ANNOTATION: text}}}, warnings.append)
    assert added == (IPv4Network("10.244.1.0/24"), IPv4Network("10.9.0.0/16")) and len(warnings) == 4
    assert combine_ranges("10.244.0.0/16", added) == "10.9.0.0/16,10.244.0.0/16"


@pytest.mark.parametrize(
    ("has_terminal", "flags", "answer", "is_added"),
    [(True, [], "n", False), (True, [], "y", True), (True, ["--yes"], "", True), (False, [], "", True)],
)
def test_a_terminal_is_asked_before_a_range_is_added_for_good(monkeypatch, has_terminal, flags, answer, is_added):
    server = Server(monkeypatch, [])
    monkeypatch.setattr(ranges_verb, "load", lambda _: CONFIG)
    monkeypatch.setattr(confirmation, "is_interactive", lambda: has_terminal)
    result = CliRunner().invoke(ranges_verb.command, ["add", "10.245.0.0/16", *flags], input=answer)
    assert "10.245.0.0/16 can never be removed" in result.stderr and "same addresses" not in result.stderr
    assert (result.exit_code == 0) == ("10.245" in server.system["metadata"]["annotations"][ANNOTATION]) == is_added


def test_the_risk_of_restoring_a_range_that_nodes_use_is_named(monkeypatch):
    Server(monkeypatch, [node("a", "10.245.1.0/24")])
    risks = []
    pod_ranges.add(CONFIG, "10.245.0.0/23", restore=True, confirm=risks.extend)
    assert "two nodes could get the same addresses" in risks[-1]
