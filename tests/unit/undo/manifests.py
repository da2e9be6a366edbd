"""Random manifests of the common kinds. Of two with one kind and name, either can be applied over the other."""

from collections.abc import Callable
from random import Random
from typing import Any

from knarr.client.protocol import Object

DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "databases.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "databases", "kind": "Database"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
            }
        ],
    },
}
SELECTOR = {"matchLabels": {"app": "a"}}
RBAC = "rbac.authorization.k8s.io"


def some(random: Random, *choices: Any) -> list[Any]:
    return random.sample(choices, random.randint(1, len(choices)))


def words(random: Random) -> dict[str, str]:
    return {key: random.choice(("dGFu", "cmVk")) for key in some(random, "a", "b", "c")}


def template(random: Random, app: str, **spec: Any) -> Object:
    containers = [
        {
            "name": name,
            "image": f"{name}:{random.randint(1, 2)}",
            "env": [{"name": key, "value": value} for key, value in words(random).items()],
        }
        | random.choice(({}, {"readinessProbe": {"tcpSocket": {"port": 80}}}, {"args": some(random, "-a", "-b")}))
        for name in some(random, "web", "proxy")
    ]
    return {"metadata": {"labels": {"app": app}}, "spec": {"containers": containers, **spec}}


def workload(random: Random, app: str, **spec: Any) -> Object:
    return {"spec": {"selector": {"matchLabels": {"app": app}}, "template": template(random, app), **spec}}


def service(random: Random) -> Object:
    ports = [{"name": f"p{port}", "port": port, "targetPort": random.randint(1, 2)} for port in some(random, 80, 443)]
    return {"spec": {"type": random.choice(("ClusterIP", "NodePort")), "selector": words(random), "ports": ports}}


def ingress(random: Random) -> Object:
    backend = {"service": {"name": "a", "port": {"number": random.randint(1, 2)}}}
    http = {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}
    return {"spec": {"rules": [{"host": host, "http": http} for host in some(random, "a.test", "b.test")]}}


def rules(random: Random) -> Object:
    return {"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": some(random, "get", "list", "watch")}]}


def binding(random: Random) -> Object:
    subjects = [{"apiGroup": RBAC, "kind": "User", "name": name} for name in some(random, "x", "y", "z")]
    return {"roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": "view"}, "subjects": subjects}


def cron_job(random: Random) -> Object:
    job = {"spec": {"template": template(random, "cron", restartPolicy="Never")}}
    return {"spec": {"schedule": f"{random.randint(1, 2)} 0 1 1 *", "suspend": True, "jobTemplate": job}}


def autoscaler(random: Random) -> Object:
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "absent"}
    return {"spec": {"scaleTargetRef": target, "maxReplicas": random.randint(2, 4)}}


KINDS: dict[str, Callable[[Random], Object]] = {
    "v1/ConfigMap": lambda random: {"data": words(random)},
    "v1/Secret": lambda random: {"data": words(random)},
    "v1/Service": service,
    "v1/ServiceAccount": lambda random: {"imagePullSecrets": [{"name": name} for name in words(random)]},
    "v1/PersistentVolumeClaim": lambda _: {
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    },
    "v1/Pod": lambda random: {"spec": {"containers": [{"name": "c", "image": f"c:{random.randint(1, 2)}"}]}},
    "v1/LimitRange": lambda random: {
        "spec": {"limits": [{"type": "PersistentVolumeClaim", "max": {"storage": f"{random.randint(2, 4)}Gi"}}]}
    },
    "v1/ResourceQuota": lambda random: {"spec": {"hard": {"replicationcontrollers": str(random.randint(1, 3))}}},
    "apps/v1/Deployment": lambda random: workload(random, "d", replicas=random.randint(0, 1)),
    "apps/v1/StatefulSet": lambda random: workload(random, "s", replicas=random.randint(0, 1)),
    "apps/v1/DaemonSet": lambda random: workload(random, "ds"),
    "batch/v1/Job": lambda random: {
        "spec": {"parallelism": random.randint(1, 2), "template": template(Random(0), "job", restartPolicy="Never")}
    },
    "batch/v1/CronJob": cron_job,
    "autoscaling/v2/HorizontalPodAutoscaler": autoscaler,
    "policy/v1/PodDisruptionBudget": lambda random: {
        "spec": {"selector": SELECTOR, random.choice(("minAvailable", "maxUnavailable")): 1}
    },
    "networking.k8s.io/v1/Ingress": ingress,
    "networking.k8s.io/v1/NetworkPolicy": lambda random: {
        "spec": {"podSelector": {"matchLabels": words(random)}, "policyTypes": some(random, "Ingress", "Egress")}
    },
    f"{RBAC}/v1/Role": rules,
    f"{RBAC}/v1/ClusterRole": rules,
    f"{RBAC}/v1/RoleBinding": binding,
    "example.com/v1/Database": lambda random: {"spec": {"users": [{"name": key} for key in words(random)]}},
}


def manifest(kind: str, random: Random, name: str = "a") -> Object:
    api_version, _, short = kind.rpartition("/")
    metadata = {"name": name, "labels": words(random), "annotations": words(random)}
    return {"apiVersion": api_version, "kind": short, "metadata": metadata} | KINDS[kind](random)
