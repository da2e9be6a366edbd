"""Reads Traefik's objects, and says whether Traefik is serving."""

import json
import re
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from knarr.client.errors import NotFound
from knarr.client.protocol import Client, Object, Resource
from knarr.client.resources import CONFIG_MAPS, DAEMON_SETS, INGRESS_CLASSES, NAMESPACES, NODES, PODS, SECRETS, SERVICES
from knarr.ingress.settings import (
    ACCOUNT_SECRET,
    COPIES,
    COPIES_NAMESPACE,
    FAILURES,
    GATEWAY_CLASSES,
    IMAGE,
    MANAGER,
    NAME,
    NAMESPACE,
    SETTINGS,
    IngressSettings,
    is_own,
    own_object,
    parse_copies,
    version_of,
)
from knarr.kits.objects import is_ready
from knarr.network.family import IPV6

if TYPE_CHECKING:
    from knarr.ingress.documents import IngressStatus, Outdated

DEFAULT_CLASS: Final = "ingressclass.kubernetes.io/is-default-class"
# Matches the Secret's NAMESPACE/NAME at the start of a line of the ACME failures.
FAILED_SECRET: Final = re.compile(r"([-a-z0-9]+/[a-z0-9][-.a-z0-9]*): ")
ROUTE_FAULTS: Final = "route-faults"  # The ConfigMap that monitor.py writes.
GATEWAY_ADDRESSES_MAX: Final = 16  # The CRD's limit for a Gateway's status.


async def find(client: Client, resource: Resource, name: str) -> Object | None:
    """Get an object in Traefik's namespace, or a cluster-scoped object. None if it does not exist."""
    try:
        return await client.get(resource, name, NAMESPACE)
    except NotFound:
        return None


async def find_copies(client: Client) -> Object | None:
    try:
        return await client.get(SECRETS, COPIES, COPIES_NAMESPACE)
    except NotFound:
        return None


async def find_or_copy(client: Client, resource: Resource, name: str) -> Object | None:
    """Like `find`, but for a deleted object, return the copy that repair.py has saved."""
    found = await find(client, resource, name)
    return found or parse_copies(await find_copies(client)).get(f"{resource.kind}/{name}")


async def load_settings(client: Client) -> IngressSettings:
    return IngressSettings.parse(await find_or_copy(client, CONFIG_MAPS, SETTINGS))


async def inspect_leftovers(client: Client) -> IngressStatus:
    """Report an installation if both its settings and their saved copy are lost. Otherwise the result is empty."""
    own_class = await find(client, INGRESS_CLASSES, NAME)
    if not own_class or not is_own(own_class) or await find(client, CONFIG_MAPS, SETTINGS):
        return {}
    return {
        "problem": f"ingress was enabled, but its settings in the namespace {NAMESPACE} are gone",
        "hint": "run `knarr ingress enable` with all its options, or `knarr ingress disable`",
    }


def is_default_class(ingress_class: Object) -> bool:
    return (ingress_class["metadata"].get("annotations") or {}).get(DEFAULT_CLASS) == "true"


def addresses_of(service: Object | None) -> list[str]:
    entries = (service or {}).get("status", {}).get("loadBalancer", {}).get("ingress") or ()
    return [each.get("ip") or each.get("hostname", "") for each in entries]


async def inspect(client: Client, settings: IngressSettings) -> IngressStatus:
    """The addresses, the count of ready pods, warnings, and a problem with its hint. Raises ApiError."""
    daemon_set, service = await find(client, DAEMON_SETS, NAME), await find(client, SERVICES, NAME)
    addresses = addresses_of(service)
    problem = hint = ""
    waits_for_pods = False
    classes = (INGRESS_CLASSES, GATEWAY_CLASSES) if settings.gateway_api else (INGRESS_CLASSES,)
    parts = {DAEMON_SETS: daemon_set, SERVICES: service} | {each: await find(client, each, NAME) for each in classes}
    missing = [f"{resource.kind} {NAME}" for resource, found in parts.items() if found is None]
    if settings.acme_email and await find(client, SECRETS, ACCOUNT_SECRET) is None:
        missing.append(f"Secret {ACCOUNT_SECRET}")
    namespace = await find(client, NAMESPACES, NAMESPACE)
    if namespace and "deletionTimestamp" in namespace["metadata"]:
        problem = f"the namespace {NAMESPACE} is being deleted, so no Ingress is served"
        hint = f"knarr creates it again once it is gone; if it stays, see `knarr why namespace/{NAMESPACE}`"
    elif settings.gateway_api and (kinds := await _missing_gateway_kinds(client, settings)):
        problem, hint = f"the CRD of {kinds[0]} is missing", "run `knarr ingress enable` again"
    elif daemon_set is None or missing:
        problem = f"the {missing[0]} is missing"
        hint = "if it is not back in a minute, run `knarr ingress enable` again"
    elif node := await _only_unready_node(client, daemon_set):
        problem = f"no new pod of Traefik can start, because node {node} is not Ready"
        hint = f"see `knarr why node/{node}`"
        waits_for_pods = True
    elif problem := rollout_problem(daemon_set):
        problem += await _waiting_reason(client)
        hint = f"see `knarr why -n {NAMESPACE} daemonset/{NAME}`"
        waits_for_pods = not _has_no_node(daemon_set)
    elif (absent := [each for each in settings.addresses if each not in addresses]) or not addresses:
        problem = f"Traefik's Service has no address {', '.join(absent)}".rstrip()
        hint = f"see `knarr why -n {NAMESPACE} service/{NAME}`"
    failed = await _published(client, FAILURES) if settings.acme_email else []
    warnings = [f"certificate {each}" for each in failed]
    if settings.gateway_api and len(addresses) > GATEWAY_ADDRESSES_MAX:
        warnings.append(
            f"Gateways get no status with more than {GATEWAY_ADDRESSES_MAX} addresses;"
            " choose fewer nodes with `knarr ingress enable --node-selector`"
        )
    if daemon_set and service and IPV6.name in service["spec"].get("ipFamilies", ()):
        warnings += await _ipv6_warnings(client, daemon_set)
    ready = await _count_ready_pods(client, daemon_set) if daemon_set else 0
    status: IngressStatus = {
        "addresses": addresses,
        "readyNodes": ready,
        "warnings": warnings,
        "routeFaults": await _published(client, ROUTE_FAULTS),
        "failedSecrets": [found[1] for each in failed if (found := FAILED_SECRET.match(each))],
        "problem": problem,
        "hint": hint,
        "waitsForPods": waits_for_pods,
    }
    if daemon_set and (outdated := _find_outdated_traefik(daemon_set, settings)):
        status["outdated"] = outdated
    return status


def _find_outdated_traefik(daemon_set: Object, settings: IngressSettings) -> Outdated | None:
    installed = version_of(daemon_set["spec"]["template"]["spec"]["containers"][0]["image"])
    if not installed or installed >= version_of(IMAGE):
        return None
    old, new = (".".join(map(str, each)) for each in (installed, version_of(IMAGE)))
    message = f"Traefik {old} is older than {new}, which comes with this release of knarr"
    if settings.image:
        hint = "pass a newer image to `knarr ingress enable --image`, or `none` for the one that knarr names"
    else:
        hint = "once all masters are upgraded, run `knarr upgrade finish`; `knarr ingress enable` updates only Traefik"
    return {"message": message, "hint": hint, "isPinned": bool(settings.image)}


def nodes_without_ipv6(pods: Iterable[Object]) -> list[str]:
    """The nodes on which one of these ready pods has only IPv4."""
    lacking = (pod for pod in pods if not IPV6.select(each["ip"] for each in pod["status"].get("podIPs") or ()))
    return sorted({pod["spec"]["nodeName"] for pod in lacking})


async def _ipv6_warnings(client: Client, daemon_set: Object) -> list[str]:
    pods = [pod for pod in await _ready_pods(client, daemon_set) if "deletionTimestamp" not in pod["metadata"]]
    if not (nodes := nodes_without_ipv6(pods)):
        return []
    others = f" and {len(nodes) - 1} more" if len(nodes) > 1 else ""
    return [f"Traefik has no IPv6 on node {nodes[0]}{others}; if that lasts, see `knarr ranges`"]


async def publish(client: Client, name: str, lines: list[str]) -> None:
    """Store lines for `knarr status` in a ConfigMap. Raises ApiError."""
    body = own_object("ConfigMap", name, data={"failures": "\n".join(lines)})
    await client.apply(CONFIG_MAPS, name, body, NAMESPACE, field_manager=MANAGER, force=True)


async def _published(client: Client, name: str) -> list[str]:
    found = await find(client, CONFIG_MAPS, name)
    return str((found or {}).get("data", {}).get("failures", "")).splitlines()


async def _only_unready_node(client: Client, daemon_set: Object) -> str:
    """The name of a node that matches the DaemonSet's selector but is not Ready.

    Returns "" if there is no such node, or if the DaemonSet has any node to run on.
    """
    if daemon_set.get("status", {}).get("desiredNumberScheduled"):
        return ""
    selector = _label_selector(daemon_set["spec"]["template"]["spec"].get("nodeSelector") or {})
    nodes = await client.list(NODES, params={"labelSelector": selector, "limit": "100"})
    return next((node["metadata"]["name"] for node in nodes["items"] if not is_ready(node)), "")


async def _count_ready_pods(client: Client, daemon_set: Object) -> int:
    """Count Traefik's ready pods.

    A DaemonSet's `numberReady` leaves out misscheduled pods, whose nodes accept no new pods. Those pods may still
    serve, so they are counted too.
    """
    status = daemon_set.get("status", {})
    if not status.get("numberMisscheduled"):
        return int(status.get("numberReady", 0))
    return len(await _ready_pods(client, daemon_set))


async def _ready_pods(client: Client, daemon_set: Object) -> list[Object]:
    selector = _label_selector(daemon_set["spec"]["selector"]["matchLabels"])
    return list(filter(is_ready, (await client.list(PODS, NAMESPACE, params={"labelSelector": selector}))["items"]))


def _label_selector(labels: dict[str, str]) -> str:
    return ",".join(f"{key}={value}" for key, value in labels.items())


async def _missing_gateway_kinds(client: Client, settings: IngressSettings) -> list[str]:
    """The Gateway kinds that are not served.

    Only `knarr ingress enable` installs CRDs, because it may have to download them.
    """
    served = set()
    for version in set(settings.gateway_kinds.values()):
        with suppress(NotFound):
            listed = json.loads(await client.request("GET", f"/apis/{GATEWAY_CLASSES.group}/{version}"))
            served |= {(each["kind"], version) for each in listed["resources"]}
    return sorted(kind for kind, _ in settings.gateway_kinds.items() - served)


def _has_no_node(daemon_set: Object) -> bool:
    status = daemon_set.get("status", {})
    is_current = status.get("observedGeneration") == daemon_set["metadata"]["generation"]
    return is_current and not status.get("desiredNumberScheduled")


def rollout_problem(daemon_set: Object) -> str:
    """Why the rollout is incomplete; "" if every selected node has a ready pod with the current options."""
    status = daemon_set.get("status", {})
    if status.get("observedGeneration") != daemon_set["metadata"]["generation"]:
        return "Traefik's pods have not been created yet"
    if _has_no_node(daemon_set):
        return "no node can run Traefik, because of taints or --node-selector"
    desired = status["desiredNumberScheduled"]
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
