"""Goal: `why` names what keeps IPv6 from working, and only where it is used. Method: objects from memory."""

import pytest
from knarr.client.resources import NODES, SERVICES
from knarr.conventions import ipv6

from tests.unit.diagnosis.fake_api import FakeApi, container, node, pod, service, stored
from tests.unit.diagnosis.test_compose_habits import Node

BOTH = ["IPv4", "IPv6"]


@pytest.mark.parametrize(
    ("families", "addresses", "listener", "reasons"),
    [
        (["IPv4"], ["10.0.0.1", "fd00::1"], "0.0.0.0", set()),
        (BOTH, ["10.0.0.1", "fd00::1"], "::", set()),
        (BOTH, ["10.0.0.1", "fd00::1"], "0.0.0.0", {"ListensOnlyOnIPv4"}),
        (BOTH, ["10.0.0.1"], "0.0.0.0", {"NoIPv6Address"}),
        (["IPv6"], ["10.0.0.1"], "::", {"NoIPv6Address"}),
    ],
)
def test_a_service_needs_pods_that_have_ipv6_and_listen_on_it(families, addresses, listener, reasons):
    probed = container(readinessProbe={"tcpSocket": {"port": 80}})
    backend = pod(containers=[probed], metadata={"labels": {"app": "web"}})
    backend["status"]["podIPs"] = [{"ip": each} for each in addresses]
    backend["status"]["containerStatuses"][0]["containerID"] = "containerd://1"
    web = service("web", {"app": "web"})
    web["spec"]["ipFamilies"] = families
    api = Node([backend, web])
    api.facts["Pod-p"]["listeners"] = [["TCP", listener, 80]]
    assert {each.reason for each in api.why(SERVICES, "web").findings} - {"NoEndpoints"} == reasons


@pytest.mark.parametrize(("ranges", "reasons"), [("", []), ("fd00::/56", ["NoIPv6"])])
def test_a_node_without_ipv6_matters_only_in_a_cluster_with_it(ranges, reasons):
    host = node("n")
    host["metadata"]["annotations"] = {ipv6.SUPPORT: "the kernel has no IPv6"}
    system = stored("Namespace", "kube-system", metadata={"namespace": "", "annotations": {ipv6.POD_RANGES: ranges}})
    assert [each.reason for each in FakeApi([host, system]).why(NODES, "n").findings] == reasons
