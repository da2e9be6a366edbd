"""What the tests of the transaction share: a control plane with hollow nodes, and objects that work or fail there."""

import itertools
from collections.abc import Iterator
from typing import Any

import pytest
from knarr.sdk.sync import SyncClient
from knarr.testing.cluster import Cluster

from tests.support import plans
from tests.support.plans import Object

_NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as started:
        started.add_nodes(2)
        yield started


@pytest.fixture
def client(cluster: Cluster) -> Iterator[SyncClient]:
    with in_new_namespace(cluster) as connected:
        yield connected
        connected.delete(f"namespace/{connected.namespace}")


def in_new_namespace(cluster: Cluster) -> SyncClient:
    connected = SyncClient(cluster.kubeconfig, namespace=f"release-{next(_NUMBERS)}")
    connected.create(plans.core("Namespace", connected.namespace))
    connected.wait("serviceaccount/default", "create")
    return connected


def exiting(workload: Object, code: int = 1, after: int = 0) -> Object:
    annotations = {"knarr.dev/exit-code": str(code), "knarr.dev/exit-after": str(after)}
    workload["spec"]["template"]["metadata"]["annotations"] = annotations
    return workload


def web(version: int, name: str = "web", **fields: Any) -> Object:
    return plans.deployment(name, image=f"app:{version}", **fields)


def settings(version: int) -> Object:
    return plans.core("ConfigMap", "settings", data={"version": str(version)})


def job(name: str, code: int) -> Object:
    spec = {"backoffLimit": 0, "template": plans.template(name, restartPolicy="Never")}
    return exiting({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}, code)


def ingress(*hosts: str, service: str = "web") -> Object:
    path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": service, "port": {"number": 80}}}}
    spec = {"rules": [{"host": each, "http": {"paths": [path]}} for each in hosts]}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "site"}, "spec": spec}


def claim(client: SyncClient, name: str) -> Object:
    """With a volume for it."""
    size = {"storage": "1Gi"}
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    volume = f"{client.namespace}-{name}"
    place = {"capacity": size, "hostPath": {"path": f"/{volume}"}}
    client.apply(plans.core("PersistentVolume", volume, spec=common | place))
    spec = common | {"resources": {"requests": size}, "volumeName": volume}
    return plans.core("PersistentVolumeClaim", name, spec=spec)


def database(version: int, *, claim: str = "data", **fields: Any) -> Object:
    return plans.deployment(
        "db",
        image=f"db:{version}",
        spec={"strategy": {"type": "Recreate"}},
        container={"volumeMounts": [{"name": "data", "mountPath": "/data"}]},
        volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
        **fields,
    )


def image_of(client: SyncClient, target: str = "deployment/web") -> str:
    return str(client.get(target).spec.template.spec.containers[0].image)
