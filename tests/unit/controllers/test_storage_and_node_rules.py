"""The single rules for claims, evictions and the endpoints of Services."""

import math

import pytest
from knarr.client.resources import (
    ENDPOINT_SLICES,
    ENDPOINTS,
    SERVICES,
)
from knarr.controllers import _pods
from knarr.controllers.nodes import _zones, pod_garbage_collector
from knarr.controllers.services import _endpoints, _topology, endpointslice_mirroring
from knarr.controllers.storage import pvc_protection

from tests.unit.controllers.rows import moment, row, stamp
from tests.unit.controllers.support import START, World


@pytest.mark.parametrize(
    ("fields", "has_ended"),
    [
        ({}, False),
        ({"phase": "Failed"}, True),
        ({"grace": 30}, True),
        ({"grace": 30, "running_since": stamp(0)}, False),
        ({"grace": 30, "init_running_since": stamp(0)}, False),
    ],
)
def test_a_deleted_pod_uses_its_claim_while_a_container_runs(fields, has_ended):
    assert row(pvc_protection.PodState, **fields).has_ended == has_ended


@pytest.mark.parametrize(
    ("ready", "key", "expected"),
    [("False", "out-of-service", True), ("True", "out-of-service", False), ("False", "other", False)],
)
def test_a_ready_node_is_never_out_of_service(ready, key, expected):
    taints = [{"key": "a"}, {"key": f"node.kubernetes.io/{key}"}]
    assert row(pod_garbage_collector.Node, ready=ready, taints=taints).out_of_service == expected


@pytest.mark.parametrize(
    ("unhealthy", "healthy", "seconds"),
    [(2, 1, 10), (3, 0, 10), (3, 3, 10), (3, 1, math.inf), (11, 9, math.inf), (49, 1, math.inf), (50, 1, 100)],
)
def test_the_pause_between_evictions_follows_the_health_of_the_zone(unhealthy, healthy, seconds):
    zones = _zones.Zones()
    nodes = [("a", False)] * unhealthy + [("a", True)] * healthy + [("a", None), ("b", True)]
    zones.refresh(nodes, _zones.EvictionRates(), START)
    zones.wait("a", START)
    assert zones.wait("a", START) == pytest.approx(seconds)
    assert zones.wait("unknown", START) == math.inf


@pytest.mark.parametrize(
    ("ready", "since", "minimum", "seconds"),
    [
        ("False", stamp(0), 0, None),
        ("True", None, 0, 0),
        ("True", None, 5, None),
        ("True", stamp(0), 5, 2),
        ("True", stamp(0), 1, 0),
    ],
)
def test_a_pod_is_available_after_it_has_been_ready_long_enough(ready, since, minimum, seconds):
    assert _pods.seconds_until_available(ready, since, minimum, moment(3)) == seconds


@pytest.mark.parametrize("fields", [{"ready": "False"}, {"control_plane": ""}, {"master": ""}])
def test_masters_and_unready_nodes_add_no_cpus_to_their_zone(fields):
    node = row(_topology.Node, zone="a", cpu="2", ready="True")
    assert _topology.zone_and_millicores(node) == ("a", 2000)
    assert _topology.zone_and_millicores(node._replace(**fields)) is None


@pytest.mark.parametrize("node", [(None, 1), ("b", 0)])
def test_zones_have_no_shares_if_a_node_lacks_a_zone_or_cpus(node):
    assert _topology.zone_cpu_shares([("a", 1), node]) == {}


@pytest.mark.parametrize(("hostname", "subdomain", "name"), [("h", "x", "h"), ("h", "other", ""), (None, "x", "")])
def test_a_pod_has_a_dns_name_only_in_the_service_of_its_subdomain(hostname, subdomain, name):
    assert (
        _endpoints.dns_hostname(row(_endpoints.Pod, hostname=hostname, subdomain=subdomain), row(_endpoints.Service))
        == name
    )


@pytest.mark.parametrize(
    ("change", "verbs"),
    [
        ({}, []),
        ({"labels": {"a": "b"}}, ["update"]),
        ({"annotations": {"a": "b"}}, ["update"]),
        ({"uid": "recreated"}, ["update"]),
        ({"annotations": {_endpoints.TRIGGER_TIME: stamp(0)}}, []),
        ({"labels": {"a": "b"}, "deletionTimestamp": stamp(0)}, []),
        ({"labels": {"endpointslice.kubernetes.io/skip-mirror": "true"}}, ["delete"]),
        ({"annotations": {"control-plane.alpha.kubernetes.io/leader": "me"}}, ["delete"]),
    ],
)
def test_a_mirrored_slice_follows_the_metadata_of_its_endpoints(change, verbs):
    world = World(endpointslice_mirroring.CONTROLLER)
    metadata = {"namespace": "ns", "name": "db"}
    subsets = [{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 1, "appProtocol": "http"}]}]
    world.put(SERVICES, {"metadata": metadata})
    world.put(ENDPOINTS, {"metadata": metadata, "subsets": subsets})
    world.settle()
    assert world.of(ENDPOINT_SLICES)[0]["ports"] == [{"name": "", "port": 1, "protocol": "TCP", "appProtocol": "http"}]
    world.put(ENDPOINTS, {"metadata": metadata | change, "subsets": subsets})
    assert [write.verb for write in world.plan("endpointslice-mirroring", "ns/db").writes] == verbs
