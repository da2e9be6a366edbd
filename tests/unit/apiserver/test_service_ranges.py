"""Goal: a master rejects a new Service range that overlaps any range of pods or contains a node, and leaves stored
ones alone. Method: a server in this process, with a master's hook."""

import dataclasses
from functools import partial

import pytest
from knarr.apiserver import ApiServer
from knarr.apiserver.options import HostHooks
from knarr.cluster.roles import service_range
from knarr.errors import StatusError

from tests.support.composed import configure, options_of

ADDED = {"knarr.dev/pod-ranges": "10.250.0.0/16", "knarr.dev/pod-ranges-ipv6": "fd00:1::/56"}


@pytest.fixture(scope="module")
def local(tmp_path_factory):
    config = configure(str(tmp_path_factory.mktemp("ranges") / "data"), "127.0.0.1", 7443)
    hooks = HostHooks(pod_ranges=partial(service_range.pod_ranges, config))
    server = ApiServer.open(dataclasses.replace(options_of(config), host=hooks))
    server.local.create(
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kube-system", "annotations": ADDED}}
    )
    yield server.local
    server.stop()


def ranges(*cidrs):
    head = {"apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": "more"}}
    return head | {"spec": {"cidrs": list(cidrs)}}


@pytest.mark.parametrize(
    ("cidrs", "pods"),
    [
        (["10.244.8.0/24"], "10.244.0.0/16"),
        (["10.248.0.0/13"], "10.250.0.0/16"),
        (["10.97.0.0/16", "fd00:1::/112"], "fd00:1::/56"),
    ],
)
def test_a_new_range_must_not_overlap_the_pods(local, cidrs, pods):
    with pytest.raises(StatusError, match=f"overlaps the pod range {pods}"):
        local.create(ranges(*cidrs))


def test_a_new_range_must_not_contain_a_node(local):
    addresses = [{"type": "Hostname", "address": "a"}, {"type": "InternalIP", "address": "192.168.1.10"}]
    local.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a"}, "status": {"addresses": addresses}})
    with pytest.raises(StatusError, match=r"contains 192\.168\.1\.10, the address of node a"):
        local.create(ranges("192.168.1.0/24"))


def test_an_update_is_judged_only_by_the_range_that_it_adds(local):
    stored = local.create(ranges("10.97.0.0/16"))
    system = local.request("get", "", "v1", "namespaces", name="kube-system")
    system["metadata"]["annotations"]["knarr.dev/pod-ranges"] += ",10.97.0.0/16"
    local.update(system)
    stored["metadata"]["labels"] = {"a": "b"}
    stored = local.update(stored)
    stored["spec"]["cidrs"].append("fd00:1::/112")
    with pytest.raises(StatusError, match=r"is invalid: spec\.cidrs\[1\]"):
        local.update(stored)
