"""Reads Traefik's objects, and says whether it serves."""

from __future__ import annotations

from typing import Any, Final

from knarr.client.errors import NotFound
from knarr.client.protocol import Client, Object, Resource
from knarr.client.resources import CONFIG_MAPS, DAEMON_SETS, INGRESS_CLASSES, PODS, SECRETS, SERVICES
from knarr.cluster.ingress.settings import (
    ACCOUNT_SECRET,
    FAILURES,
    GATEWAY_CLASSES,
    NAME,
    NAMESPACE,
    SETTINGS,
    IngressSettings,
)

DEFAULT_CLASS: Final = "ingressclass.kubernetes.io/is-default-class"
GATEWAY_ADDRESSES_MAX: Final = 16  # The CRD's limit for a Gateway's status.


async def find(client: Client, resource: Resource, name: str) -> Object | None:
    """An object of Traefik's namespace or of the cluster, if it exists."""
    try:
        return await client.get(resource, name, NAMESPACE)
    except NotFound:
        return None


async def load_settings(client: Client) -> IngressSettings:
    return IngressSettings.parse(await find(client, CONFIG_MAPS, SETTINGS))


def is_default_class(ingress_class: Object) -> bool:
    return (ingress_class["metadata"].get("annotations") or {}).get(DEFAULT_CLASS) == "true"


def addresses_of(service: Object | None) -> list[str]:
    entries = (service or {}).get("status", {}).get("loadBalancer", {}).get("ingress") or ()
    return [each.get("ip") or each.get("hostname", "") for each in entries]


async def inspect(client: Client, settings: IngressSettings) -> dict[str, Any]:
    """The addresses, the count of ready pods, warnings, and a problem with its hint. Raises ApiError."""
    daemon_set, service = await find(client, DAEMON_SETS, NAME), await find(client, SERVICES, NAME)
    addresses, problem, hint = addresses_of(service), "", ""
    classes = (INGRESS_CLASSES, GATEWAY_CLASSES) if settings.gateway_api else (INGRESS_CLASSES,)
    parts = {DAEMON_SETS: daemon_set, SERVICES: service} | {each: await find(client, each, NAME) for each in classes}
    missing = [f"{resource.kind} {NAME}" for resource, found in parts.items() if found is None]
    if settings.acme_email and await find(client, SECRETS, ACCOUNT_SECRET) is None:
        missing.append(f"Secret {ACCOUNT_SECRET}")
    if daemon_set is None or missing:
        problem, hint = f"the {missing[0]} is missing", "run `knarr ingress enable` again"
    elif problem := rollout_problem(daemon_set):
        problem += await _waiting_reason(client)
        hint = f"see `knarr why -n {NAMESPACE} daemonset/{NAME}`"
    elif not addresses or settings.address not in ("", *addresses):
        problem = f"Traefik's Service has no address {settings.address}".rstrip()
        hint = f"see `knarr why -n {NAMESPACE} service/{NAME}`"
    failures = await find(client, CONFIG_MAPS, FAILURES) if settings.acme_email else None
    warnings = [f"certificate {each}" for each in (failures or {}).get("data", {}).get("failures", "").splitlines()]
    if settings.gateway_api and len(addresses) > GATEWAY_ADDRESSES_MAX:
        warnings.append(
            f"Gateways get no status with more than {GATEWAY_ADDRESSES_MAX} addresses;"
            " choose fewer nodes with `knarr ingress enable --node-selector`"
        )
    ready = (daemon_set or {}).get("status", {}).get("numberReady", 0)
    return {"addresses": addresses, "readyNodes": ready, "warnings": warnings, "problem": problem, "hint": hint}


def rollout_problem(daemon_set: Object) -> str:
    """Why not every chosen node has a ready pod with the current options; "" if each has one."""
    status = daemon_set.get("status", {})
    if status.get("observedGeneration") != daemon_set["metadata"]["generation"]:
        return "Traefik's pods have not been created yet"
    if not (desired := status.get("desiredNumberScheduled", 0)):
        return "no node can run Traefik, because of taints or --node-selector"
    for field, state in (("numberReady", "ready"), ("updatedNumberScheduled", "up to date")):
        if status.get(field, 0) < desired:
            return f"Traefik is {state} on {status.get(field, 0)} of {desired} nodes"
    return ""


async def _waiting_reason(client: Client) -> str:
    for pod in (await client.list(PODS, NAMESPACE, params={"limit": "100"}))["items"]:
        for container in pod["status"].get("containerStatuses") or ():
            if waiting := container["state"].get("waiting"):
                return f" ({waiting.get('reason', 'waiting')} on {pod['spec']['nodeName']})"
    return ""
