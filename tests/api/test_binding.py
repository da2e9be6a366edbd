"""Goal: a pod gets its node's topology labels, and stays off a node that lacks one of its features.
Method: a server with its scheduler, and Node objects as kubelets write them."""

import re
from collections.abc import Iterator
from typing import Any

import pytest
from knarr import Cluster
from knarr.errors import Forbidden, Invalid, StatusError
from knarr.sdk.sync import SyncClient

from tests.support.polling import eventually

Object = dict[str, Any]
PODS, MERGE = "/api/v1/namespaces/default/pods", "application/strategic-merge-patch+json"
TOPOLOGY = {"topology.kubernetes.io/zone": "z", "topology.kubernetes.io/region": "r"}
CONTAINER = {"name": "c", "image": "i"}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(controllers=()) as running:
        yield running


@pytest.fixture
def api(cluster: Cluster) -> SyncClient:
    return cluster.client


def add_node(api: SyncClient, **status: Any) -> str:
    status["capacity"] = {"cpu": "8", "memory": "8Gi", "pods": "99"}
    node = {"metadata": {"generateName": "n", "labels": TOPOLOGY | {"other": "x"}}, "status": status}
    return api.http.call("POST", "/api/v1/nodes", body=node)["metadata"]["name"]


def add_pod(api: SyncClient, **spec: Any) -> str:
    spec = {"containers": [CONTAINER], "schedulerName": "none", "tolerations": [{"operator": "Exists"}]} | spec
    return api.http.call("POST", PODS, body={"metadata": {"generateName": "p"}, "spec": spec})["metadata"]["name"]


def schedule_on(api: SyncClient, node: str, **spec: Any) -> str:
    terms = [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}
    return add_pod(api, schedulerName="default-scheduler", affinity=affinity, **spec)


def bind(api: SyncClient, pod: str, node: str, **metadata: Any) -> None:
    binding = {"metadata": {"name": pod} | metadata, "target": {"kind": "Node", "name": node}}
    api.http.call("POST", f"{PODS}/{pod}/binding", body=binding)


def patch(api: SyncClient, path: str, **body: Any) -> Object:
    return api.http.call("PATCH", path, body=body, content_type=MERGE)


def wait_for_node(api: SyncClient, pod: str, node: str) -> None:
    eventually(lambda: api.get("pod", pod)["spec"].get("nodeName") == node)


def test_a_pod_gets_the_zone_and_region_of_its_node(api: SyncClient) -> None:
    node = add_node(api)
    named, scheduled, bound = add_pod(api, nodeName=node), schedule_on(api, node), add_pod(api)
    bind(api, bound, node, labels={"topology.kubernetes.io/zone": "wrong", "z": "own"})
    wait_for_node(api, scheduled, node)
    for name, labels in ((named, TOPOLOGY), (scheduled, TOPOLOGY), (bound, TOPOLOGY | {"z": "own"})):
        pod = api.http.call("GET", f"{PODS}/{name}")
        assert pod["metadata"]["labels"] == labels
        assert api.http.call("PUT", f"{PODS}/{name}", body=pod) == pod
    assert "labels" not in api.get("pod", add_pod(api, nodeName="unknown"))["metadata"]


@pytest.mark.parametrize(
    ("metadata", "message"),
    [
        ({"labels": {"bad key!": "a"}}, r'^metadata.labels: Invalid value: "bad key!"'),
        ({"labels": {"a": "bad value!"}}, r'^metadata.labels: Invalid value: "bad value!"'),
        ({"annotations": {"bad key!": "a"}}, r'^metadata.annotations: Invalid value: "bad key!"'),
        ({"labels": {"a": "!"}, "annotations": {"!": ""}}, r"^\[metadata.annotations: .*, metadata.labels: .*\]$"),
    ],
)
def test_a_binding_with_invalid_metadata_is_rejected(api: SyncClient, metadata: Object, message: str) -> None:
    pod = add_pod(api)
    with pytest.raises(StatusError) as rejected:
        bind(api, pod, "b", **metadata)
    assert rejected.value.code == 500 and re.search(message, rejected.value.message)
    assert "nodeName" not in api.get("pod", pod)["spec"]


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        ("kubernetes.io/config.mirror", "m", "may not add mirror pod annotation"),
        ("container.apparmor.security.beta.kubernetes.io/c", "unconfined", "may not add AppArmor annotations"),
        ("controller.kubernetes.io/pod-deletion-cost", "high", "must be a 32bit integer"),
        ("more", 150_000, "Too long"),
    ],
)
def test_a_binding_changes_annotations_only_as_an_update_could(
    api: SyncClient, key: str, value: str | int, message: str
) -> None:
    """value: the annotation's text, or its length."""
    pod, own = add_pod(api), {"own": "x" * 150_000}
    patch(api, f"{PODS}/{pod}", metadata={"annotations": own})
    with pytest.raises(Invalid, match=f'Binding "" is invalid: metadata.annotations.*{message}'):
        bind(api, pod, "b", annotations={key: "x" * value if isinstance(value, int) else value})
    bind(api, pod, "b", annotations={"Valid/key": "v"})
    assert api.get("pod", pod)["metadata"]["annotations"] == own | {"Valid/key": "v"}


def test_a_binding_clears_the_nominated_node(api: SyncClient) -> None:
    pod = add_pod(api)
    assert patch(api, f"{PODS}/{pod}/status", status={"nominatedNodeName": "a"})["status"]["nominatedNodeName"] == "a"
    bind(api, pod, "b")
    assert "nominatedNodeName" not in api.get("pod", pod)["status"]


def test_a_pod_that_waits_for_its_volume_shows_the_chosen_node(api: SyncClient) -> None:
    named, node = {"metadata": {"name": "late"}}, add_node(api)
    waits = {"provisioner": "a.b", "volumeBindingMode": "WaitForFirstConsumer"}
    api.create({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass"} | named | waits)
    spec = {"storageClassName": "late", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}}
    api.create({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": spec} | named)
    pod = schedule_on(api, node, volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "late"}}])
    eventually(lambda: api.get("pod", pod)["status"].get("nominatedNodeName") == node)
    api.delete("node", node)
    eventually(lambda: "nominatedNodeName" not in api.get("pod", pod)["status"])


def test_a_pod_is_scheduled_only_to_a_node_that_declares_its_features(cluster: Cluster, api: SyncClient) -> None:
    plain, [hollow] = add_node(api), cluster.add_nodes(1)
    rules = [{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [1]}}]
    containers = [CONTAINER | {"restartPolicy": "Never", "restartPolicyRules": rules}]
    wait_for_node(api, schedule_on(api, hollow, containers=containers), hollow)
    pod = schedule_on(api, plain, containers=containers)
    eventually(lambda: "1 node(s) didn't match Pod's required features" in str(api.get("pod", pod)["status"]))
    patch(api, f"/api/v1/nodes/{plain}/status", status={"declaredFeatures": ["RestartAllContainersOnContainerExits"]})
    wait_for_node(api, pod, plain)


def cpu(amount: str) -> Object:
    return {"resources": {"requests": {"cpu": amount}}}


@pytest.mark.parametrize(
    ("feature", "change"),
    [
        ("InPlacePodLevelResourcesVerticalScaling", cpu("4")),
        ("InPlacePodVerticalScalingInitContainers", {"initContainers": [{"name": "init"} | cpu("2")]}),
    ],
)
def test_a_resize_needs_a_node_that_declares_it(api: SyncClient, feature: str, change: Object) -> None:
    node, container = add_node(api), CONTAINER | cpu("1")
    pod = add_pod(api, nodeName=node, containers=[container], initContainers=[container | {"name": "init"}], **cpu("3"))
    with pytest.raises(Forbidden, match=f"pod update requires features {feature} which are not available on node"):
        patch(api, f"{PODS}/{pod}/resize", spec=change)
    patch(api, f"/api/v1/nodes/{node}/status", status={"declaredFeatures": [feature]})
    assert patch(api, f"{PODS}/{pod}/resize", spec=change)["metadata"]["generation"] == 2
