"""Cases for restart rules, rolling updates, scaling to zero, suspended Jobs, and the quotas that limit them."""

from collections.abc import Iterator

from tests.peers.differential.objects import Object, change, deployment, pod, simple

TIME = "2024-01-01T00:00:00Z"
EXTERNAL = {"type": "External", "external": {"metric": {"name": "a"}, "target": {"type": "Value", "value": "1"}}}
TARGET = {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}, "maxReplicas": 2}
AUTOSCALER = simple("HorizontalPodAutoscaler", "autoscaling/v2", spec=TARGET | {"metrics": [EXTERNAL]})
JOB = simple(
    "Job", "batch/v1", spec={"suspend": True, "template": {"spec": pod()["spec"] | {"restartPolicy": "Never"}}}
)


def workloads() -> Iterator[tuple[str, Object]]:
    rule = {"action": "Restart", "exitCodes": {"operator": "In", "values": [1]}}
    rules = [change(rule, exitCodes__values=list(range(256))), *[rule] * 20]
    yield (
        "many restart rules",
        change(pod(), spec__containers__0__restartPolicy="Never", spec__containers__0__restartPolicyRules=rules),
    )
    for count in (2, 0, -1, "50%", "0%", "101%", "a"):
        yield (
            f"{count} unavailable",
            change(deployment("StatefulSet"), spec__updateStrategy__rollingUpdate__maxUnavailable=count),
        )
    for bound in ("minReplicas", "maxReplicas"):
        for replicas in (0, -1):
            yield f"{bound} {replicas}", change(AUTOSCALER, **{f"spec__{bound}": replicas})
    hard = {"cpu": "2", "limits.cpu": "1", "requests.memory": "2Gi", "limits.memory": "1Gi"}
    yield "requests above limits", simple("ResourceQuota", spec={"hard": hard})


def workload_updates() -> Iterator[tuple[str, Object, Object]]:
    resources = {"spec__template__spec__containers__0__resources": {"requests": {"cpu": "1"}}}
    yield "resources while suspended", JOB, resources
    yield "resources on resuming", JOB, {**resources, "spec__suspend": False}
    yield "resources while running", change(JOB, spec__suspend=False), resources
    yield "pod resources while suspended", JOB, {"spec__template__spec__resources": {"requests": {"cpu": "1"}}}
    yield "to zero", AUTOSCALER, {"spec__minReplicas": 0}
    old = simple("HorizontalPodAutoscaler", "autoscaling/v1", spec=TARGET)
    metrics = '[{"type":"External","external":{"metricName":"a","targetValue":"1"}}]'
    yield "generation by metrics", old, {"metadata__annotations": {"autoscaling.alpha.kubernetes.io/metrics": metrics}}
    yield "same generation", old, {"metadata__annotations": {"a": "b"}}


def workload_statuses() -> Iterator[tuple[str, Object, Object, Object]]:
    for count in (1, -1):
        for kind in ("Deployment", "ReplicaSet"):
            yield f"{count} terminating", deployment(kind), {}, {"terminatingReplicas": count}
        condition = {"type": "AbleToScale", "status": "True", "lastTransitionTime": TIME, "observedGeneration": count}
        yield f"observed generation {count}", AUTOSCALER, {}, {"conditions": [condition]}
    budget = simple("PodDisruptionBudget", "policy/v1", spec={"minAvailable": 1})
    yield "empty conditions", budget, {}, {"conditions": [{}, {"type": "A"}, {"type": "A"}]}
