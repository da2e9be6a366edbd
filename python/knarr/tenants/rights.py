"""Finds the bindings with which a tenant could remove its guards, or act outside its namespace. No I/O."""

from collections.abc import Iterable, Iterator
from typing import Final

from knarr.ingress.settings import GATEWAYS
from knarr.kits.objects import Object
from knarr.tenants.objects import RBAC
from knarr.tenants.settings import Tenant

_WRITES: Final = frozenset(("create", "update", "patch", "delete", "deletecollection", "*"))
_ESCALATIONS: Final = frozenset(("bind", "escalate", "*"))
_PROTECTED: Final = {
    "": ("namespaces", "resourcequotas", "limitranges", "endpoints", "bindings", "pods/binding"),
    "discovery.k8s.io": ("endpointslices",),
    GATEWAYS.group: ("gateways", "listenersets", "grpcroutes", "tlsroutes", "referencegrants", "backendtlspolicies"),
    # Only a ClusterRoleBinding can grant the following resources.
    "admissionregistration.k8s.io": ("validatingadmissionpolicies", "validatingadmissionpolicybindings"),
    "resource.k8s.io": ("deviceclasses", "devicetaintrules", "resourceslices"),
}


def excessive_rights(tenant: Tenant, bindings: Iterable[Object], roles: Iterable[Object]) -> Iterator[str]:
    """The bindings that give a tenant too many rights.

    bindings: all RoleBindings and ClusterRoleBindings. roles: the ClusterRoles, and the Roles of the tenant's
    namespace.
    """
    rules = {(role["kind"], role["metadata"]["name"]): role.get("rules") or () for role in roles}
    for binding in bindings:
        metadata, role = binding["metadata"], binding["roleRef"]
        namespace = metadata.get("namespace", "")
        prefix = f"{namespace}/" if namespace else ""
        name = f"the {binding['kind']} {prefix}{metadata['name']}"
        subjects = binding.get("subjects") or ()
        has_account = any(_is_account(tenant, each, namespace) for each in subjects)
        if has_account and namespace != tenant.namespace:
            yield f"{name} gives a ServiceAccount of {tenant.namespace} rights outside it"
        elif namespace in ("", tenant.namespace) and (has_account or any(_is_person(tenant, s) for s in subjects)):
            excesses = (*_excessive_grants(rule) for rule in rules.get((role["kind"], role["name"]), ()))
            if excess := next(excesses, ""):
                yield f"{name} lets the tenant {excess}, by the {role['kind']} {role['name']}"


def _is_account(tenant: Tenant, subject: Object, binding_namespace: str) -> bool:
    """Whether this is a ServiceAccount of the namespace.

    The tenant can act as any ServiceAccount there, and can create one that does not exist yet.
    """
    if subject["kind"] == "ServiceAccount":
        return bool((subject.get("namespace") or binding_namespace) == tenant.namespace)
    if subject["kind"] == "Group":
        return bool(subject["name"] == f"system:serviceaccounts:{tenant.namespace}")
    return bool(subject["name"].startswith(f"system:serviceaccount:{tenant.namespace}:"))


def _is_person(tenant: Tenant, subject: Object) -> bool:
    if subject["kind"] == "Group":
        return subject["name"] in (*tenant.groups, "system:authenticated", "system:serviceaccounts")
    return subject["kind"] == "User" and subject["name"] in tenant.users


def _excessive_grants(rule: Object) -> Iterator[str]:
    verbs, groups = set(rule.get("verbs") or ()), rule.get("apiGroups") or ()
    for resource in rule.get("resources") or ():
        if verbs & _WRITES and _is_protected(groups, resource):
            yield f"change {'everything' if resource == '*' else resource}"
        is_role = resource in ("roles", "clusterroles", "*") and (RBAC in groups or "*" in groups)
        if is_role and verbs & _ESCALATIONS:
            yield "grant itself more"


def _is_protected(groups: Iterable[str], resource: str) -> bool:
    if resource.endswith("/status"):
        return True
    protected = [names for group, names in _PROTECTED.items() if group in groups or "*" in groups]
    return any(resource == "*" or resource in names for names in protected)
