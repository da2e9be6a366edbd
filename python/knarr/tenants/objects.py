"""The objects that confine a tenant, and those that give it access. No I/O.

Each tenant has its own copy of every object, so deleting one tenant's manifests does not affect another tenant.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from knarr.client.protocol import Resource
from knarr.client.resources import (
    LIMIT_RANGES,
    NAMESPACES,
    NETWORK_POLICIES,
    PERSISTENT_VOLUME_CLAIMS,
    PODS,
    RESOURCE_CLAIMS,
    RESOURCE_QUOTAS,
    ROLE_BINDINGS,
    ROLES,
    VALIDATING_ADMISSION_POLICIES,
    VALIDATING_ADMISSION_POLICY_BINDINGS,
)
from knarr.conventions.resource_claims import FINALIZER
from knarr.conventions.tenants import ISOLATED, LOCAL_VOLUMES, REACH_POLICY, REACH_SELECTOR
from knarr.ingress import settings as ingress
from knarr.ingress.settings import GATEWAYS
from knarr.kits.objects import Object
from knarr.kits.text.quantity import quantity
from knarr.tenants.settings import ALL_NAMESPACES, NAME, OPTIONS, POD_SECURITY, Tenant
from knarr.volumes.conventions.backups import PROVISIONED_BY

RBAC: Final = ROLES.group
ROUTES_ROLE: Final = f"{NAME}-routes"
ROUTE_RESOURCES: Final = ("httproutes",)
"""What a tenant may write of the Gateway API.

If two listeners, or two routes of different kinds, conflict, Traefik switches off the younger one, in any namespace.
And one TLSRoute changes the handshakes of all hosts.
"""
_VERBS: Final = ("create", "delete", "deletecollection", "get", "list", "patch", "update", "watch")
_WRITES: Final = ("CREATE", "UPDATE")
_MIB: Final = 1 << 20
_CONTAINERS_MIN: Final = 8  # This many containers with the default limits fit into any quota.
_OBJECTS_MIN, _OBJECTS_PER_POD, _REVISIONS_FACTOR = 100, 4, 3
_ROUTES_MIN: Final = 25
_COUNTED: Final = {
    "": "configmaps pods replicationcontrollers secrets serviceaccounts services",
    "apps": "daemonsets deployments statefulsets",
    "autoscaling": "horizontalpodautoscalers",
    "batch": "cronjobs jobs",
    "coordination.k8s.io": "leases",
    "networking.k8s.io": "networkpolicies",
    "policy": "poddisruptionbudgets",
    "resource.k8s.io": "resourceclaims resourceclaimtemplates",
    RBAC: "rolebindings roles",
}
_POD_RULES: Final = {
    # The policy is evaluated once for each PriorityClass, with that PriorityClass as `params`.
    "a tenant's pod may not have a PriorityClass above 0, except the default one": (
        "oldObject != null || object.spec.?priorityClassName.orValue('') != params.metadata.name"
        " || params.?value.orValue(0) <= 0 || params.?globalDefault.orValue(false)"
    ),
    "a tenant's pod may not set nodeName; use a nodeSelector": (
        "oldObject != null || object.spec.?nodeName.orValue('') == ''"
    ),
    "a tenant's pod may not tolerate all taints, or that of the masters": (
        "object.spec.?tolerations.orValue([]).all(each,"
        " !(each.?key.orValue('') in ['', 'node-role.kubernetes.io/control-plane'])"
        " || (oldObject != null && each in oldObject.spec.?tolerations.orValue([])))"
    ),
    "a tenant's pod may not require anti-affinity to other namespaces": (
        "oldObject != null"
        " || object.spec.?affinity.?podAntiAffinity.?requiredDuringSchedulingIgnoredDuringExecution.orValue([])"
        ".all(term, !has(term.namespaceSelector)"
        " && term.?namespaces.orValue([]).all(name, name == request.namespace))"
    ),
}
# Without the finalizer, a claim could vanish while its pod runs, and the device would be given to somebody else.
_CLAIM_RULES: Final = {
    "an allocated ResourceClaim keeps its finalizer; delete its pods instead": (
        "oldObject == null || !oldObject.?status.?allocation.hasValue()"
        f" || !('{FINALIZER}' in oldObject.metadata.?finalizers.orValue([]))"
        f" || '{FINALIZER}' in object.metadata.?finalizers.orValue([])"
    ),
}
_REACH_RULES: Final = {
    f"only an administrator may change the NetworkPolicy {REACH_POLICY}, with `knarr tenant --reach`": (
        f"(object == null ? oldObject : object).metadata.name != '{REACH_POLICY}'"
        " || has(namespaceObject.metadata.deletionTimestamp)"
        " || authorizer.group('').resource('namespaces').name(request.namespace).check('patch').allowed()"
    ),
}


def all_objects(tenant: Tenant) -> list[Object]:
    """The manifests of a tenant. Objects that confine the tenant come before those that grant access."""
    guards = [reach_policy(tenant), *quotas(tenant)]
    return [namespace(tenant), *policies(tenant), *guards, routes_role(tenant), *role_bindings(tenant)]


def _object(resource: Resource, name: str, tenant: Tenant, **content: Any) -> Object:
    metadata = {"name": name, "namespace": tenant.namespace} if resource.namespaced else {"name": name}
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **content}


def namespace(tenant: Tenant) -> Object:
    made = _object(NAMESPACES, tenant.namespace, tenant)
    made["metadata"]["annotations"] = tenant.annotations()
    made["metadata"]["labels"] = {
        OPTIONS: tenant.namespace,
        ISOLATED: "true",
        LOCAL_VOLUMES: str(tenant.local_volumes).lower(),
        f"{POD_SECURITY}enforce": tenant.pod_security,
        f"{POD_SECURITY}enforce-version": "latest",
        f"{POD_SECURITY}warn": tenant.pod_security,
    }
    return made


def policies(tenant: Tenant) -> list[Object]:
    """Admission policies and their bindings. They close gaps in Pod Security that endanger other users' pods."""
    name = f"{NAME}-{tenant.namespace}"
    of_pods, binding = _policy(name, tenant, PODS, _POD_RULES)
    of_pods["spec"]["paramKind"] = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass"}
    binding["spec"]["paramRef"] = {"selector": {}, "parameterNotFoundAction": "Deny"}
    of_claims = _policy(f"{name}.claims", tenant, RESOURCE_CLAIMS, _CLAIM_RULES)
    of_reach = _policy(f"{name}.network", tenant, NETWORK_POLICIES, _REACH_RULES, (*_WRITES, "DELETE"))
    return [*of_claims, *of_reach, *_volume_policy(f"{name}.volumes", tenant), of_pods, binding]


def reach_policy(tenant: Tenant) -> Object:
    """The NetworkPolicy that lists the pods which the tenant's pods may connect to."""
    rules: list[Object] = [
        {"to": [{"podSelector": {}}, *map(_pods_in, tenant.reach)]},
        {
            "to": [_pods_in(ingress.NAMESPACE, {"app.kubernetes.io/name": ingress.NAME})],
            "ports": [{"protocol": "TCP", "port": port} for port in (80, 443)],
        },
        {  # the pods of an add-on that replaces knarr's DNS server
            "to": [_pods_in("kube-system", {"k8s-app": "kube-dns"})],
            "ports": [{"protocol": protocol, "port": 53} for protocol in ("TCP", "UDP")],
        },
    ]
    egress = [{}] if ALL_NAMESPACES in tenant.reach else rules
    spec = {"podSelector": REACH_SELECTOR, "policyTypes": ["Egress"], "egress": egress}
    return _object(NETWORK_POLICIES, REACH_POLICY, tenant, spec=spec)


def _pods_in(name: str, labels: Mapping[str, str] | None = None) -> Object:
    peer = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}}
    return peer | {"podSelector": {"matchLabels": labels}} if labels else peer


def _volume_policy(name: str, tenant: Tenant) -> list[Object]:
    """A policy that forbids claims of local volumes. Unlike the quota, it also covers StorageClasses created later.

    If the tenant may use local volumes, the policy still exists but admits everything. Applying it then overwrites an
    earlier, stricter version.
    """
    expression = (
        f"params.provisioner != '{PROVISIONED_BY[1]}' || {_storage_class('object')} != params.metadata.name"
        f" || (oldObject != null && {_storage_class('oldObject')} == params.metadata.name)"
    )
    message = "a tenant's claim may not use local-path or a class like it, except with --local-volumes"
    policy, binding = _policy(
        name, tenant, PERSISTENT_VOLUME_CLAIMS, {message: "true" if tenant.local_volumes else expression}
    )
    policy["spec"]["paramKind"] = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass"}
    binding["spec"]["paramRef"] = {"selector": {}, "parameterNotFoundAction": "Allow"}
    return [policy, binding]


def _storage_class(claim: str) -> str:
    """The expression for a claim's class. The deprecated annotation overrides the field."""
    annotation = f"{claim}.metadata.?annotations[?'volume.beta.kubernetes.io/storage-class']"
    return f"{annotation}.orValue({claim}.spec.?storageClassName.orValue(''))"


def _policy(
    name: str, tenant: Tenant, resource: Resource, rules: Mapping[str, str], operations: Iterable[str] = _WRITES
) -> list[Object]:
    """An admission policy and its binding. rules: the expressions, by their messages."""
    matched = {
        "apiGroups": [resource.group],
        "apiVersions": [resource.version],
        "operations": list(operations),
        "resources": [resource.plural],
    }
    policy = {
        "matchConstraints": {
            "namespaceSelector": {"matchLabels": {OPTIONS: tenant.namespace}},
            "resourceRules": [matched],
        },
        "validations": [
            {"expression": expression, "message": message, "reason": "Forbidden"}
            for message, expression in rules.items()
        ],
    }
    binding = {"policyName": name, "validationActions": ["Deny"]}
    return [
        _object(VALIDATING_ADMISSION_POLICIES, name, tenant, spec=policy),
        _object(VALIDATING_ADMISSION_POLICY_BINDINGS, name, tenant, spec=binding),
    ]


def quotas(tenant: Tenant, local_classes: Iterable[str] = ()) -> list[Object]:
    """A tenant's quotas.

    local_classes: the StorageClasses other than `local-path` whose volumes are directories of unlimited size.
    """
    count = max(_OBJECTS_MIN, _OBJECTS_PER_POD * tenant.pods)
    hard: dict[str, str | int] = {
        "requests.cpu": tenant.cpu,
        "limits.memory": tenant.memory,
        "limits.ephemeral-storage": tenant.ephemeral_storage,
        "requests.storage": tenant.storage,
        "pods": tenant.pods,
        "persistentvolumeclaims": tenant.pods,
        "services.loadbalancers": tenant.ports,
        "services.nodeports": tenant.ports,
        # Routes are limited because they cost memory in every Traefik pod.
        "count/ingresses.networking.k8s.io": max(_ROUTES_MIN, tenant.pods),
        f"count/httproutes.{GATEWAYS.group}": max(_ROUTES_MIN, tenant.pods),
        "count/replicasets.apps": count * _REVISIONS_FACTOR,
    }
    for group, plurals in _COUNTED.items():
        hard |= {f"count/{plural}.{group}".rstrip("."): count for plural in plurals.split()}
    for name in () if tenant.local_volumes else sorted({"local-path", *local_classes}):
        hard[f"{name}.storageclass.storage.k8s.io/persistentvolumeclaims"] = 0
    limits = {
        "type": "Container",
        "default": {"memory": _share(tenant.memory, 512), "ephemeral-storage": _share(tenant.ephemeral_storage, 1024)},
        "defaultRequest": {"cpu": "10m", "memory": "16Mi", "ephemeral-storage": "16Mi"},
        # Require a minimum, because a limit of 0 would mean no limit and would cost no quota.
        "min": {"memory": "1Mi", "ephemeral-storage": "1Mi"},
    }
    return [
        _object(LIMIT_RANGES, NAME, tenant, spec={"limits": [limits]}),
        _object(RESOURCE_QUOTAS, NAME, tenant, spec={"hard": {name: str(most) for name, most in hard.items()}}),
    ]


def _share(quota: str, mebibytes_max: int) -> str:
    return f"{min(quantity(quota) // (_CONTAINERS_MIN * _MIB), mebibytes_max)}Mi"


def routes_role(tenant: Tenant) -> Object:
    rule = {"apiGroups": [GATEWAYS.group], "resources": list(ROUTE_RESOURCES), "verbs": list(_VERBS)}
    readable = {"apiGroups": [GATEWAYS.group], "resources": ["gateways"], "verbs": ["get", "list", "watch"]}
    return _object(ROLES, ROUTES_ROLE, tenant, rules=[rule, readable])


def role_bindings(tenant: Tenant) -> list[Object]:
    people = [("User", name) for name in tenant.users] + [("Group", name) for name in tenant.groups]
    subjects = [{"apiGroup": RBAC, "kind": kind, "name": name} for kind, name in people]
    roles = {NAME: {"kind": "ClusterRole", "name": "admin"}, ROUTES_ROLE: {"kind": "Role", "name": ROUTES_ROLE}}
    return [
        _object(ROLE_BINDINGS, name, tenant, roleRef={"apiGroup": RBAC, **role}, subjects=subjects)
        for name, role in roles.items()
    ]
