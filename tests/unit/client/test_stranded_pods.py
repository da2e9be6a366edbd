"""Goal: a drain names exactly the pods that could run on no other node, before it evicts any.
Method: an API in memory; for the command, a control plane in this process."""

import io

import pytest
from knarr import Cluster, kubectl
from knarr.client.resources import NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from knarr.client.stranded_pods import find_stranded
from knarr.kubectl.commands import drain
from knarr.volumes.conventions.backups import PROVISIONED_BY

from tests.support import plans
from tests.support.memory_api import MemoryApi, api_error, condition
from tests.support.polling import DEADLINE_SECONDS

HOSTNAME = "kubernetes.io/hostname"
OWNERS = [{"kind": "ReplicaSet", "name": "r", "uid": "1", "controller": True}]
PORT = [{"name": "c", "ports": [{"containerPort": 80, "hostPort": 80, "protocol": "TCP"}]}]
MOUNT = [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
NO_ROOM = "no other node has the free resources or host ports"


@pytest.fixture
def api():
    api = MemoryApi()
    for name in "ab":
        status = {"conditions": [condition("Ready")], "allocatable": {"pods": "9", "cpu": "2"}}
        api.put(NODES, name, metadata={"labels": {HOSTNAME: name}}, spec={}, status=status)
    api.put(PERSISTENT_VOLUME_CLAIMS, "data", "shop", spec={"volumeName": "pv"})
    on_a = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": ["a"]}]}
    api.put(PERSISTENT_VOLUMES, "pv", spec={"nodeAffinity": {"required": {"nodeSelectorTerms": [on_a]}}})
    return api


def add_pod(api, name="p", node="a", owners=OWNERS, **spec):
    api.put(PODS, name, "shop", metadata={"ownerReferences": owners}, spec={"nodeName": node, "containers": []} | spec)


async def stranded(api, drained="a"):
    return await find_stranded(api, [each for each in api.all(PODS) if each["spec"]["nodeName"] == "a"], set(drained))


async def test_pods_that_can_move_or_get_no_successor_are_not_named(api):
    add_pod(api, overhead={"cpu": "2"})
    add_pod(api, "alone", owners=[], volumes=MOUNT)
    add_pod(api, "scratch", volumes=[{"name": "v", "ephemeral": {}}])
    assert await stranded(api) == {}


@pytest.mark.parametrize("is_knarrs", [True, False])
async def test_only_a_volume_of_knarr_gets_the_command_that_moves_it(api, is_knarrs):
    api.put(PERSISTENT_VOLUMES, "pv", metadata={"annotations": dict([PROVISIONED_BY] * is_knarrs)})
    add_pod(api, volumes=MOUNT)
    cure = "knarr volume move shop/data --to b" if is_knarrs else ""
    assert await stranded(api) == {("no other node can mount the claim shop/data", cure, True): ["shop/p"]}


@pytest.mark.parametrize(
    ("other", "drained", "spec", "reason"),
    [
        ({}, "ab", {}, "ready and schedulable"),
        ({"spec": {"unschedulable": True}}, "a", {}, "ready and schedulable"),
        ({"status": {"conditions": [condition("Ready", "False")]}}, "a", {}, "ready and schedulable"),
        ({"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}}, "a", {}, "tolerations"),
        ({}, "a", {"nodeSelector": {HOSTNAME: "a"}}, "node selector"),
        ({}, "a", {"overhead": {"cpu": "2"}}, NO_ROOM),
        ({}, "a", {"containers": PORT}, NO_ROOM),
        ({}, "a", {"overhead": {"cpu": "2"}, "priority": 1, "preemptionPolicy": "Never"}, NO_ROOM),
    ],
)
async def test_a_pod_that_no_other_node_takes_is_named(api, other, drained, spec, reason):
    api.change(NODES, "b", other)
    add_pod(api, "there", "b", overhead={"cpu": "1"}, containers=PORT)
    add_pod(api, **spec)
    [(obstacle, names)] = (await stranded(api, drained)).items()
    assert reason in obstacle.reason and names == ["shop/p"]


async def test_the_evicted_pods_compete_for_room_and_may_preempt(api):
    add_pod(api, "there", "b", overhead={"cpu": "2"})
    for name in ("first", "second"):
        add_pod(api, name, overhead={"cpu": "2"}, priority=1)
    assert await stranded(api) == {(NO_ROOM, "", True): ["shop/second"]}


@pytest.mark.parametrize("plural", ["nodes", "persistentvolumes", "pods"])
async def test_a_forbidden_read_gives_no_all_clear(api, plural):
    add_pod(api, volumes=MOUNT)
    api.failures[f"GET /api/v1/{plural}.*"] = api_error(403, "forbidden")
    assert await stranded(api) == {("forbidden", "", False): ["shop/p"]}


def test_the_command_asks_on_a_terminal_and_warns_a_script(monkeypatch, capsys):
    with Cluster() as cluster:
        cluster.add_nodes(2)
        cluster.client.apply(plans.database("db"))
        cluster.client.wait("statefulset/db", timeout=DEADLINE_SECONDS)
        pod = cluster.client.get("pod/db-0")
        [other] = {each.metadata.name for each in cluster.client.list("nodes")} - {pod.spec.nodeName}
        monkeypatch.setenv("KUBECONFIG", str(cluster.kubeconfig))
        monkeypatch.setattr("sys.stdin", io.StringIO("n\n"))
        for is_terminal in (True, False):
            assert cluster.client.get("pod/db-0")["metadata"].keys().isdisjoint({"deletionTimestamp"})
            monkeypatch.setattr(drain, "is_interactive", lambda is_terminal=is_terminal: is_terminal)
            assert kubectl.main(["drain", pod.spec.nodeName], "knarr") == int(is_terminal)
            printed = capsys.readouterr()
            assert "warning: default/db-0 cannot run elsewhere" in printed.err
            assert f"`knarr volume move default/data-db-0 --to {other}`" in printed.err
            assert ("evicting" in printed.out) != is_terminal
