"""The workloads of a typical cluster, and an endless series of changes to them. Pure.

The proportions are those of clusterloader2's load test (kubernetes/perf-tests, `clusterloader2/testing/load`): a
quarter of a namespace's pods are in Deployments of 250, a quarter in Deployments of 30, and half in Deployments of 5.
Each Deployment has a ConfigMap and a Secret, and every second one has a Service.
"""

import random
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import count
from typing import Final, NamedTuple

from knarr.client.protocol import Object, Resource
from knarr.client.resources import CONFIG_MAPS, DAEMON_SETS, DEPLOYMENTS, JOBS, SECRETS, SERVICES

DAEMON_SET: Final = "exporter"
_SMALL: Final = 5
_MEDIUM: Final = 30
_LARGE: Final = 250
_SCALING_STEP: Final = 2  # pods
_JOB_PODS: Final = 5
_JOB_SECONDS: Final = 5  # how long a Job's pods run, and how long the Job stays afterwards
# A Deployment is left alone for this long after a change, so that each new pod belongs to one change.
_REST_SECONDS: Final = 20.0
_PORT: Final = 8080
_SEED: Final = 1  # All runs make the same changes, so that their results can be compared.


class Deployment(NamedTuple):
    namespace: str
    name: str
    replicas: int
    has_service: bool


class Layout(NamedTuple):
    """The workloads of a cluster."""

    deployments: list[Deployment]
    daemon_pods: int  # 0 if there is no DaemonSet

    @property
    def pods(self) -> int:
        return self.daemon_pods + sum(each.replicas for each in self.deployments)


class Request(NamedTuple):
    verb: str  # create or patch
    resource: Resource
    namespace: str
    name: str
    body: Object
    subresource: str = ""


class Change(NamedTuple):
    """Requests that are sent one after the other. The last one is about a workload."""

    due: float  # seconds after the first change
    requests: Sequence[Request]
    pods_at_once: int = 0  # the new pods that the controllers can create immediately
    pods_later: int = 0  # the new pods that wait for others


def plan_layout(namespaces: Sequence[str], nodes: int, pods_per_node: int) -> Layout:
    """Divide the pods evenly among the namespaces. If a node has several pods, one of them is the DaemonSet's."""
    daemon_pods = nodes if pods_per_node > 1 else 0
    pods = (nodes * pods_per_node - daemon_pods) / len(namespaces)
    large, medium = round(pods / 4 / _LARGE), round(pods / 4 / _MEDIUM)
    small = max(1, round((pods - large * _LARGE - medium * _MEDIUM) / _SMALL))
    groups = ("large", _LARGE, large), ("medium", _MEDIUM, medium), ("small", _SMALL, small)
    deployments = [
        Deployment(namespace, f"{word}-{number}", replicas, has_service=number % 2 == 0)
        for namespace in namespaces
        for word, replicas, many in groups
        for number in range(many)
    ]
    return Layout(deployments, daemon_pods)


def creations(layout: Layout, rate: float) -> Iterator[Change]:
    """The changes that create the workloads, at `rate` pods a second. The DaemonSet is in the first namespace."""
    pods = layout.daemon_pods
    if layout.daemon_pods:
        namespace = layout.deployments[0].namespace
        objects = (SERVICES, service(DAEMON_SET)), (DAEMON_SETS, daemon_set())
        yield Change(0.0, [_creation(resource, namespace, item) for resource, item in objects])
    for each in layout.deployments:
        yield Change(pods / rate, [_creation(resource, each.namespace, item) for resource, item in objects_of(each)])
        pods += each.replicas


def changes(layout: Layout, rate: float, prefix: str) -> Iterator[Change]:
    """Scale, roll out and run Jobs in turn, so that `rate` pods start each second, and as many end.

    A large Deployment is only scaled, because its rollout would use up many seconds of that rate. While all Deployments
    rest, only Jobs are run. prefix: makes the names of Jobs and releases unique.
    """
    chance = random.Random(_SEED)
    resting = deque((0.0, each) for each in chance.sample(layout.deployments, len(layout.deployments)))
    grown: deque[tuple[float, Deployment]] = deque()  # As in `resting`, each has the time at which its rest ends.
    due = 0.0
    for number in count():
        while grown and grown[0][0] <= due:
            _, chosen = grown.popleft()
            resting.append((due + _REST_SECONDS, chosen))
            yield Change(due, [_scaling(chosen, chosen.replicas)])
        if number % 3 == 2 or not resting or resting[0][0] > due:
            request = _creation(JOBS, chance.choice(layout.deployments).namespace, job(f"{prefix}-{number}"))
            change = Change(due, [request], _JOB_PODS)
        elif (chosen := resting.popleft()[1]).replicas == _LARGE or number % 3 == 0:
            grown.append((due + _REST_SECONDS, chosen))
            change = Change(due, [_scaling(chosen, chosen.replicas + _SCALING_STEP)], _SCALING_STEP)
        else:
            resting.append((due + _REST_SECONDS, chosen))
            change = Change(due, [_rollout(chosen, f"{prefix}-{number}")], 1, chosen.replicas - 1)
        yield change
        due += (change.pods_at_once + change.pods_later) / rate


def _creation(resource: Resource, namespace: str, item: Object) -> Request:
    return Request("create", resource, namespace, item["metadata"]["name"], item)


def _scaling(deployment: Deployment, replicas: int) -> Request:
    return Request(
        "patch", DEPLOYMENTS, deployment.namespace, deployment.name, {"spec": {"replicas": replicas}}, "scale"
    )


def _rollout(deployment: Deployment, release: str) -> Request:
    patch = {"spec": {"template": {"metadata": {"annotations": {"example.com/release": release}}}}}
    return Request("patch", DEPLOYMENTS, deployment.namespace, deployment.name, patch)


def objects_of(deployment: Deployment) -> Iterator[tuple[Resource, Object]]:
    name = deployment.name
    settings = "".join(f"feature.{number}.enabled = true\n" for number in range(20))
    yield CONFIG_MAPS, _object(CONFIG_MAPS, name, data={"app.conf": settings})
    yield SECRETS, _object(SECRETS, name, stringData={"password": "not a secret, since this is a load test"})
    if deployment.has_service:
        yield SERVICES, service(name)
    template = _pod_template(name)
    template["spec"]["volumes"] = [
        {"name": "settings", "configMap": {"name": name}},
        {"name": "credentials", "secret": {"secretName": name}},
    ]
    template["spec"]["containers"][0]["volumeMounts"] = [
        {"name": "settings", "mountPath": "/etc/app", "readOnly": True},
        {"name": "credentials", "mountPath": "/run/credentials", "readOnly": True},
    ]
    spec = {"replicas": deployment.replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    yield DEPLOYMENTS, _object(DEPLOYMENTS, name, spec=spec)


def service(name: str) -> Object:
    """The Service for the pods of the workload with this name."""
    ports = [{"name": "http", "port": 80, "targetPort": "http"}]
    return _object(SERVICES, name, spec={"selector": {"app": name}, "ports": ports})


def daemon_set() -> Object:
    spec = {
        "selector": {"matchLabels": {"app": DAEMON_SET}},
        "updateStrategy": {"rollingUpdate": {"maxUnavailable": "10%"}},
        "template": _pod_template(DAEMON_SET),
    }
    return _object(DAEMON_SETS, DAEMON_SET, spec=spec)


def job(name: str) -> Object:
    template = _pod_template(name)
    template["metadata"]["annotations"] |= {"knarr.dev/exit-code": "0", "knarr.dev/exit-after": str(_JOB_SECONDS)}
    template["spec"]["restartPolicy"] = "Never"
    del template["spec"]["containers"][0]["readinessProbe"]
    spec = {"parallelism": _JOB_PODS, "completions": _JOB_PODS, "ttlSecondsAfterFinished": _JOB_SECONDS}
    return _object(JOBS, name, spec=spec | {"template": template})


def _object(resource: Resource, name: str, **fields: object) -> Object:
    metadata = {"name": name, "labels": {"app": name}}
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}


def _pod_template(name: str) -> Object:
    """A pod with the usual labels, variables and probe. With its status and managed fields, it has about 8 kB."""
    variables = [
        {"name": "LOG_LEVEL", "value": "info"},
        {"name": "LISTEN_PORT", "value": str(_PORT)},
        {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
    ]
    container = {
        "name": "app",
        "image": "registry.example.com/shop/app:1.4.2",
        "ports": [{"name": "http", "containerPort": _PORT}],
        "env": variables,
        "resources": {"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": {"memory": "128Mi"}},
        "readinessProbe": {"exec": {"command": ["/bin/ready"]}, "periodSeconds": 1},
    }
    labels = {"app": name, "app.kubernetes.io/part-of": "shop", "app.kubernetes.io/version": "1.4.2"}
    return {
        "metadata": {"labels": labels, "annotations": {"prometheus.io/port": str(_PORT)}},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]},
    }
