"""A cluster's initial priority levels and FlowSchemas. Both are the same as in Kubernetes."""

from collections.abc import Iterator
from typing import Final

from knarr.kits.objects import Object

_VERSION: Final = "flowcontrol.apiserver.k8s.io/v1"

# Each level has its shares, its lendable percent, its number of queues and its hand size.
_LEVELS: Final = {
    "leader-election": (10, 0, 16, 4),
    "node-high": (40, 25, 64, 6),
    "system": (30, 33, 64, 6),
    "workload-high": (40, 50, 128, 6),
    "workload-low": (100, 90, 128, 6),
    "global-default": (20, 50, 128, 6),
}

_ALL_RESOURCES: Final = {
    "verbs": ["*"],
    "apiGroups": ["*"],
    "resources": ["*"],
    "namespaces": ["*"],
    "clusterScope": True,
}
_ANY_PATH: Final = {"verbs": ["*"], "nonResourceURLs": ["*"]}
_ALL_REQUESTS: Final = {"resourceRules": [_ALL_RESOURCES], "nonResourceRules": [_ANY_PATH]}


def _lease_rule(*verbs: str) -> Object:
    return {"verbs": list(verbs), "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "namespaces": ["*"]}


def _parse_subject(name: str) -> Object:
    """Parse `user:NAME`, `group:NAME`, or `account:NAMESPACE` (all ServiceAccounts in that namespace)."""
    kind, _, of = name.partition(":")
    if kind == "account":
        return {"kind": "ServiceAccount", "serviceAccount": {"name": "*", "namespace": of}}
    return {"kind": kind.title(), kind: {"name": of}}


_EVERYBODY: Final = ("group:system:unauthenticated", "group:system:authenticated")
_MANAGER: Final = "user:system:kube-controller-manager"
_SCHEDULER: Final = "user:system:kube-scheduler"
_SYSTEM_ACCOUNTS: Final = "account:kube-system"
_NODES: Final = "group:system:nodes"
_NODE_HEALTH: Final = {
    "resourceRules": [
        {**_ALL_RESOURCES, "apiGroups": [""], "resources": ["nodes", "nodes/status"]},
        _lease_rule("*"),
    ]
}
_PROBES: Final = {"nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}]}

# Each schema has its level, precedence, distinguisher method, subjects and rules.
_SCHEMAS: Final[dict[str, tuple[str, int, str, tuple[str, ...], Object]]] = {
    "exempt": ("exempt", 1, "", ("group:system:masters",), _ALL_REQUESTS),
    "probes": ("exempt", 2, "", _EVERYBODY, _PROBES),
    "system-leader-election": (
        "leader-election",
        100,
        "ByUser",
        (_MANAGER, _SCHEDULER, _SYSTEM_ACCOUNTS),
        {"resourceRules": [_lease_rule("get", "create", "update")]},
    ),
    "system-node-high": ("node-high", 400, "ByUser", (_NODES,), _NODE_HEALTH),
    "system-nodes": ("system", 500, "ByUser", (_NODES,), _ALL_REQUESTS),
    "kube-controller-manager": ("workload-high", 800, "ByNamespace", (_MANAGER,), _ALL_REQUESTS),
    "kube-scheduler": ("workload-high", 800, "ByNamespace", (_SCHEDULER,), _ALL_REQUESTS),
    "kube-system-service-accounts": ("workload-high", 900, "ByNamespace", (_SYSTEM_ACCOUNTS,), _ALL_REQUESTS),
    "service-accounts": ("workload-low", 9000, "ByUser", ("group:system:serviceaccounts",), _ALL_REQUESTS),
    "global-default": ("global-default", 9900, "ByUser", _EVERYBODY, _ALL_REQUESTS),
    "catch-all": ("catch-all", 10000, "ByUser", _EVERYBODY, _ALL_REQUESTS),
}


def _flow_control_object(kind: str, name: str, spec: Object) -> Object:
    metadata = {"name": name, "annotations": {"apf.kubernetes.io/autoupdate-spec": "true"}}
    return {"apiVersion": _VERSION, "kind": kind, "metadata": metadata, "spec": spec}


def _priority_levels() -> Iterator[tuple[str, Object]]:
    yield "exempt", {"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}}
    rejecting = {"nominalConcurrencyShares": 5, "lendablePercent": 0, "limitResponse": {"type": "Reject"}}
    yield "catch-all", {"type": "Limited", "limited": rejecting}
    for name, (shares, lendable, queues, hand) in _LEVELS.items():
        queuing = {"queues": queues, "handSize": hand, "queueLengthLimit": 50}
        response = {"type": "Queue", "queuing": queuing}
        limited = {"nominalConcurrencyShares": shares, "lendablePercent": lendable, "limitResponse": response}
        yield name, {"type": "Limited", "limited": limited}


def objects() -> Iterator[Object]:
    """Yield the default PriorityLevelConfigurations, then the FlowSchemas that refer to them."""
    for name, spec in _priority_levels():
        yield _flow_control_object("PriorityLevelConfiguration", name, spec)
    for name, (level, precedence, distinguisher, subjects, requests) in _SCHEMAS.items():
        distinguished = {"distinguisherMethod": {"type": distinguisher}} if distinguisher else {}
        rules = [{"subjects": [_parse_subject(each) for each in subjects], **requests}]
        reference = {"priorityLevelConfiguration": {"name": level}, "matchingPrecedence": precedence}
        yield _flow_control_object("FlowSchema", name, {**reference, **distinguished, "rules": rules})
