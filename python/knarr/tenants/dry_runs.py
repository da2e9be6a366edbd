"""Uses dry runs to learn whether the server enforces a tenant's guards, and which existing objects violate them."""

from collections.abc import Iterable, Iterator
from typing import Final

from knarr.client.errors import AlreadyExists, Forbidden, Invalid
from knarr.client.http import HttpClient
from knarr.client.protocol import Resource
from knarr.client.resources import INGRESSES, PODS, SERVICES
from knarr.client.wire import finish
from knarr.kits.objects import Object
from knarr.kits.text.quantity import milli_value, quantity
from knarr.tenants.settings import NAME, Tenant

_OVER_QUOTA: Final = "exceeded quota: "
_UNGRANTED_HOST: Final = f"{NAME}-probe"  # This host name has no dot, so no grant includes it.
_ALLOCATED_FIELDS: Final = ("clusterIP", "clusterIPs", "healthCheckNodePort")


def _refusal(client: HttpClient, resource: Resource, namespace: str, body: Object) -> str:
    """Why the server would refuse to create this object; "" if it would accept it. A name conflict does not count."""
    try:
        finish(client.call("POST", resource.path(namespace), {"dryRun": "All"}, body))
    except AlreadyExists:
        return ""
    except (Forbidden, Invalid) as error:
        return error.message
    return ""


def enforces_hosts(client: HttpClient, namespace: str) -> bool:
    """Whether the server refuses a host name that this namespace's annotation does not grant."""
    ingress = {"metadata": {"generateName": f"{NAME}-"}, "spec": {"rules": [{"host": _UNGRANTED_HOST}]}}
    return _UNGRANTED_HOST in _refusal(client, INGRESSES, namespace, ingress)


def pod_enforcement_problem(client: HttpClient, tenant: Tenant, runtime_classes: Iterable[str]) -> str:
    """Test that the server enforces the restrictions on pods. Returns the first problem as a sentence, or "".

    A master's settings can switch off each restriction.
    """
    security = {
        "runAsNonRoot": True,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    container = {"name": "probe", "image": "probe", "securityContext": security}

    def refusal(**fault: object) -> str:
        pod = {"metadata": {"generateName": f"{NAME}-"}, "spec": {"containers": [container], **fault}}
        return _refusal(client, PODS, tenant.namespace, pod)

    if "violates PodSecurity" not in (reason := refusal(hostPID=True)):
        return f"cannot test Pod Security: {reason}" if reason else "the server does not enforce Pod Security there"
    # Any refusal counts, because the administrator's own policies may refuse these pods first. But the server checks
    # the quota last, so a refusal by the quota means that every policy has admitted the pod.
    for name in runtime_classes:
        if not (reason := refusal(hostPID=True, runtimeClassName=name)) or _OVER_QUOTA in reason:
            return f"its pods can use the RuntimeClass {name}, which is exempt from Pod Security"
    if not (reason := refusal(priorityClassName="system-node-critical")) or _OVER_QUOTA in reason:
        return "the server does not enforce the policy for pods"
    too_much = {"requests": {"cpu": f"{milli_value(quantity(tenant.cpu)) + 1}m"}}
    return "" if refusal(containers=[container | {"resources": too_much}]) else "the server does not enforce quotas"


def broken_rules(client: HttpClient, resource: Resource, existing: list[Object]) -> Iterator[str]:
    """The server's error message for each existing object that violates a guard.

    The guards check only changes, so each object is submitted as if it were new.
    """
    for each in existing:
        refusal = _refusal(client, resource, each["metadata"]["namespace"], _as_new(resource, each))
        if refusal and _OVER_QUOTA not in refusal:  # Ignore quota errors, because the copy counts the object twice.
            yield refusal


def _as_new(resource: Resource, existing: Object) -> Object:
    metadata = {key: value for key, value in existing["metadata"].items() if key in ("name", "labels", "annotations")}
    body = {key: value for key, value in existing.items() if key != "status"} | {"metadata": metadata}
    if resource == SERVICES:
        spec = {key: value for key, value in body["spec"].items() if key not in _ALLOCATED_FIELDS or value == "None"}
        body["spec"] = spec | {"ports": [port | {"nodePort": 0} for port in spec.get("ports") or ()]}
    if resource == PODS:
        body["spec"] = _new_pod_spec(body["spec"])
    return body


def _new_pod_spec(existing: Object) -> Object:
    """The spec of a new pod like an existing one.

    A new pod has no node yet. It cannot have ephemeral containers either, so they become ordinary containers.
    """
    spec = {key: value for key, value in existing.items() if key not in ("nodeName", "ephemeralContainers")}
    debuggers = [dict(each) for each in existing.get("ephemeralContainers") or ()]
    for each in debuggers:
        each.pop("targetContainerName", None)
    return spec | {"containers": spec["containers"] + debuggers}
