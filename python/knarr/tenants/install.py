"""Sets up a tenant's namespace: applies the guards, checks them, and only then grants access. Safe to repeat."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from knarr.client import resources
from knarr.client.discovery import discover
from knarr.client.errors import NotFound
from knarr.client.http import HttpClient
from knarr.client.protocol import Preconditions, Resource
from knarr.client.resources import NAMESPACES, RESOURCE_QUOTAS, ROLE_BINDINGS
from knarr.client.wire import finish
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import wait_until
from knarr.conventions.resource_claims import ADMIN_ACCESS_LABEL
from knarr.ingress.settings import GATEWAYS
from knarr.kits.deadline import Deadline
from knarr.kits.objects import Object, has_ended
from knarr.kits.text.quantity import quantity
from knarr.tenants import dry_runs, hosts, objects, rights
from knarr.tenants.settings import HOSTS, NAME, OPTIONS, Tenant
from knarr.volumes.conventions.backups import PROVISIONED_BY

_WAIT_SECONDS: Final = 60
_RESOURCES: Final = {
    each.kind: each
    for each in (
        NAMESPACES,
        RESOURCE_QUOTAS,
        ROLE_BINDINGS,
        resources.LIMIT_RANGES,
        resources.NETWORK_POLICIES,
        resources.ROLES,
        resources.VALIDATING_ADMISSION_POLICIES,
        resources.VALIDATING_ADMISSION_POLICY_BINDINGS,
    )
}


def install(client: HttpClient, name: str, changes: Mapping[str, Any]) -> tuple[Tenant, list[str]]:
    """Install a tenant. Returns the tenant, and the problems that make its namespace unsafe.

    If there are problems, nobody has gained access. If the namespace had no tenant before, the guards are removed too,
    because they would reject the namespace's existing pods and certificates.

    Options that are not in `changes` keep their values. The client must be a blocking one. Raises Refusal, ApiError.
    """
    existing = _find(client, NAMESPACES, name)
    if existing and existing["metadata"].get("deletionTimestamp"):
        raise Refusal(f"the namespace {name} is being deleted", "wait until it is gone")
    stored = Tenant.of(existing) if existing else Tenant(name)
    tenant = replace(stored, **changes)
    route_resources = _route_resources(client)
    new_hosts = [host for host in tenant.hosts if not any(hosts.covers(old, host) for old in stored.hosts)]
    if conflicts := _host_conflicts(client, name, new_hosts, route_resources):
        raise Refusal(conflicts[0], "choose other names, or free these first")
    _require_enforced_hosts(client, name, existing)
    is_safe = False
    try:
        _apply_guards(client, _without_new_people(client, tenant, stored))
        _apply(client, _without_new_subjects(client, objects.role_bindings(tenant)) if existing else [])
        problems = list(_problems(client, tenant, route_resources))
        is_safe = not problems
    finally:
        if not is_safe and existing and OPTIONS not in (existing["metadata"].get("annotations") or {}):
            _remove_guards(client, tenant, existing)
    if is_safe:
        _apply(client, [objects.namespace(tenant), *objects.role_bindings(tenant)])
    return tenant, problems


def _find(client: HttpClient, resource: Resource, name: str, namespace: str = "") -> Object | None:
    try:
        return finish(client.get(resource, name, namespace))
    except NotFound:
        return None


def _list(client: HttpClient, resource: Resource, namespace: str = "") -> list[Object]:
    identity = {"apiVersion": resource.api_version, "kind": resource.kind}
    return [each | identity for each in finish(client.list(resource, namespace))["items"]]


def _apply(client: HttpClient, wanted: Iterable[Object]) -> list[Object]:
    applied = []
    for each in wanted:
        name, namespace = each["metadata"]["name"], each["metadata"].get("namespace", "")
        request = client.apply(_RESOURCES[each["kind"]], name, each, namespace, field_manager=NAME, force=True)
        applied.append(finish(request))
    return applied


def _route_resources(client: HttpClient) -> list[Resource]:
    served, _ = finish(discover(client))
    preferred = (each.resource for each in served if each.preferred)
    return [resources.INGRESSES, *(each for each in preferred if each.group == GATEWAYS.group and each.namespaced)]


def _host_conflicts(client: HttpClient, name: str, wanted: Sequence[str], route_resources: list[Resource]) -> list[str]:
    if not wanted:
        return []
    routes = (each for resource in route_resources for each in _list(client, resource))
    return hosts.conflicts(name, wanted, _list(client, NAMESPACES), routes)


def _require_enforced_hosts(client: HttpClient, name: str, existing: Object | None) -> None:
    """Test that the server enforces a tenant's host names.

    The test creates or patches the Namespace to give it the HOSTS annotation. If the test fails, that is undone.
    """
    before = (existing["metadata"].get("annotations") or {}).get(HOSTS) if existing else None
    metadata = {"name": name, "annotations": {HOSTS: before or ""}}
    if existing:
        marked = finish(client.patch(NAMESPACES, name, {"metadata": metadata}))
    else:
        marked = finish(client.create(NAMESPACES, {"metadata": metadata}))
    if dry_runs.enforces_hosts(client, name):
        return
    if existing:
        finish(client.patch(NAMESPACES, name, {"metadata": {"annotations": {HOSTS: before}}}))
    else:
        finish(client.delete(NAMESPACES, name, preconditions=Preconditions(uid=marked["metadata"]["uid"])))
    hint = "check that the kubeconfig names a knarr cluster, and upgrade all its masters"
    raise Refusal(f"the server does not enforce the annotation {HOSTS}, so a tenant could take any host name", hint)


def _apply_guards(client: HttpClient, tenant: Tenant) -> None:
    (namespace,) = _apply(client, [objects.namespace(tenant)])
    owner = {"apiVersion": "v1", "kind": "Namespace", "name": tenant.namespace, "uid": namespace["metadata"]["uid"]}
    policies = objects.policies(tenant)
    for each in policies:
        each["metadata"]["ownerReferences"] = [owner]
    classes = _list(client, resources.STORAGE_CLASSES)
    local = [each["metadata"]["name"] for each in classes if each["provisioner"] == PROVISIONED_BY[1]]
    _apply(
        client, [*policies, objects.reach_policy(tenant), *objects.quotas(tenant, local), objects.routes_role(tenant)]
    )


def _remove_guards(client: HttpClient, tenant: Tenant, before: Object) -> None:
    """Remove a tenant's quotas, role and policies. before: the Namespace as it was without them."""
    guards = (*objects.quotas(tenant), objects.routes_role(tenant), objects.reach_policy(tenant))
    for each in (*guards, *reversed(objects.policies(tenant))):
        metadata = each["metadata"]
        with suppress(NotFound):
            finish(client.delete(_RESOURCES[each["kind"]], metadata["name"], metadata.get("namespace", "")))
    marks = objects.namespace(tenant)["metadata"]
    restored = {}
    for field in ("labels", "annotations"):
        earlier = before["metadata"].get(field) or {}
        restored[field] = {key: earlier.get(key) for key in marks[field]}
    finish(client.patch(NAMESPACES, tenant.namespace, {"metadata": restored}))


def _without_new_people(client: HttpClient, tenant: Tenant, stored: Tenant) -> Tenant:
    """The tenant without its new users and groups.

    Anybody who is listed in the Namespace's annotation can read the namespace's history. So new users and groups are
    added there only when they get access.
    """
    binding = _find(client, ROLE_BINDINGS, NAME, tenant.namespace) or {}
    bound = {(each["kind"], each["name"]) for each in binding.get("subjects") or ()}
    users = [name for name in tenant.users if name in stored.users and ("User", name) in bound]
    groups = [name for name in tenant.groups if name in stored.groups and ("Group", name) in bound]
    return replace(tenant, users=users, groups=groups)


def _without_new_subjects(client: HttpClient, bindings: list[Object]) -> Iterator[Object]:
    """The bindings without their new subjects.

    Applying these bindings grants no new access. It does revoke the access of removed users, even if the namespace
    turns out to be unsafe.
    """
    for binding in bindings:
        name, namespace = binding["metadata"]["name"], binding["metadata"]["namespace"]
        present = _find(client, ROLE_BINDINGS, name, namespace)
        # The tenant may have replaced the binding with one for another role. `roleRef` is immutable, so that binding
        # must be deleted.
        if present and present["roleRef"] != binding["roleRef"]:
            finish(client.delete(ROLE_BINDINGS, name, namespace))
        elif present:
            kept = [each for each in binding["subjects"] if each in (present.get("subjects") or ())]
            yield binding | {"subjects": kept}


def _problems(client: HttpClient, tenant: Tenant, route_resources: list[Resource]) -> Iterator[str]:
    name = tenant.namespace
    wait_until("the namespace", lambda: _why_not_ready(client, name), Deadline(_WAIT_SECONDS), "see `knarr status`")
    runtime_classes = [each["metadata"]["name"] for each in _list(client, resources.RUNTIME_CLASSES)]
    if missing := dry_runs.pod_enforcement_problem(client, tenant, runtime_classes):
        yield missing
    yield from _host_conflicts(client, name, tenant.hosts, route_resources)
    bindings = _list(client, resources.CLUSTER_ROLE_BINDINGS) + _list(client, ROLE_BINDINGS)
    roles = _list(client, resources.CLUSTER_ROLES) + _list(client, resources.ROLES, name)
    yield from rights.excessive_rights(tenant, bindings + objects.role_bindings(tenant), roles)
    status = finish(client.get(RESOURCE_QUOTAS, NAME, name))["status"]
    for resource, used in status["used"].items():
        if quantity(used) > quantity(status["hard"][resource]):
            yield f"it uses {used} of {resource}, and its quota is {status['hard'][resource]}"
    for resource in (*route_resources, resources.SERVICES):  # A certificate is checked with the route that uses it.
        yield from dry_runs.broken_rules(client, resource, _list(client, resource, name))
    if finish(client.get(NAMESPACES, name))["metadata"]["labels"].get(ADMIN_ACCESS_LABEL) == "true":
        yield f"its label {ADMIN_ACCESS_LABEL} lets the tenant use the devices of other namespaces' pods"
    yield from dry_runs.broken_rules(client, resources.RESOURCE_CLAIMS, _list(client, resources.RESOURCE_CLAIMS, name))
    pods = _list(client, resources.PODS, name)
    running = [each for each in pods if not has_ended(each)]
    yield from dry_runs.broken_rules(client, resources.PODS, running)


def _why_not_ready(client: HttpClient, name: str) -> str:
    if _find(client, resources.SERVICE_ACCOUNTS, "default", name) is None:
        return "it has no ServiceAccount `default`"
    quota = finish(client.get(RESOURCE_QUOTAS, NAME, name))
    return "" if quota.get("status", {}).get("hard") == quota["spec"]["hard"] else "its usage has not been counted"
