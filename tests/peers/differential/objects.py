"""Valid objects that the cases start from, and the function that changes them."""

import copy
from typing import Any

Object = dict[str, Any]

DELETE = object()


def change(base: Object, **places: Any) -> Object:
    """A copy with some places changed: `spec__containers__0__image="x"`; `DELETE` removes."""
    out = copy.deepcopy(base)
    for place, value in places.items():
        at: Any = out
        *way, last = [int(step) if step.isdigit() else step.replace("_DASH_", "-") for step in place.split("__")]
        for step in way:
            at = at.setdefault(step, {}) if isinstance(at, dict) else at[step]
        if value is DELETE:
            del at[last]
        elif isinstance(at, list) and last == len(at):
            at.append(value)
        else:
            at[last] = value
    return out


def meta(name: str, **more: Any) -> Object:
    return {"name": name, "namespace": "default", **more}


def pod() -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": meta("p", labels={"app": "x"}),
        "spec": {"containers": [{"name": "c", "image": "nginx"}]},
    }


def deployment(kind: str = "Deployment") -> Object:
    return {
        "apiVersion": "apps/v1",
        "kind": kind,
        "metadata": meta("d"),
        "spec": {
            "selector": {"matchLabels": {"app": "x"}},
            "template": {
                "metadata": {"labels": {"app": "x"}},
                "spec": {"containers": [{"name": "c", "image": "nginx:1"}]},
            },
        },
    }


def service() -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": meta("s"),
        "spec": {"selector": {"app": "x"}, "ports": [{"port": 80}]},
    }


def simple(kind: str, version: str = "v1", **more: Any) -> Object:
    return {"apiVersion": version, "kind": kind, "metadata": meta("x"), **more}


RBAC = "rbac.authorization.k8s.io/v1"


def full_pod() -> Object:
    """A pod that uses most of what has defaults."""
    return change(
        pod(),
        spec={
            "hostNetwork": True,
            "initContainers": [
                {
                    "name": "i",
                    "image": "busybox:1.36",
                    "restartPolicy": "Always",
                    "startupProbe": {"exec": {"command": ["true"]}},
                }
            ],
            "containers": [
                {
                    "name": "c",
                    "image": "nginx:latest",
                    "ports": [{"containerPort": 80, "name": "http"}],
                    "env": [
                        {"name": "A", "value": "1"},
                        {"name": "B", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
                        {"name": "C", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
                        {"name": "D", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}},
                    ],
                    "envFrom": [{"configMapRef": {"name": "m"}, "prefix": "P_"}],
                    "resources": {"limits": {"cpu": "1000m", "memory": "0.5Gi"}, "requests": {"cpu": 0.5}},
                    "livenessProbe": {"httpGet": {"port": "http"}},
                    "readinessProbe": {"tcpSocket": {"port": 80}},
                    "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
                    "volumeMounts": [
                        {"name": "e", "mountPath": "/e"},
                        {"name": "c", "mountPath": "/c", "subPath": "a/b"},
                    ],
                    "securityContext": {"runAsUser": 1000, "seccompProfile": {"type": "RuntimeDefault"}},
                }
            ],
            "volumes": [
                {"name": "e"},
                {"name": "c", "configMap": {"name": "m", "items": [{"key": "a", "path": "b"}]}},
                {"name": "s", "secret": {"secretName": "s"}},
                {"name": "h", "hostPath": {"path": "/tmp"}},
                {"name": "d", "downwardAPI": {"items": [{"path": "l", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
                {
                    "name": "p",
                    "projected": {
                        "sources": [
                            {"serviceAccountToken": {"path": "t"}},
                            {"configMap": {"name": "m"}},
                            {
                                "downwardAPI": {
                                    "items": [{"path": "n", "fieldRef": {"fieldPath": "metadata.namespace"}}]
                                }
                            },
                        ]
                    },
                },
            ],
            "tolerations": [{"key": "a", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5}],
            "affinity": {
                "nodeAffinity": {
                    "requiredDuringSchedulingIgnoredDuringExecution": {
                        "nodeSelectorTerms": [{"matchExpressions": [{"key": "a", "operator": "In", "values": ["b"]}]}]
                    }
                }
            },
            "topologySpreadConstraints": [
                {
                    "maxSkew": 1,
                    "topologyKey": "z",
                    "whenUnsatisfiable": "DoNotSchedule",
                    "labelSelector": {"matchLabels": {"a": "b"}},
                }
            ],
        },
    )
