"""Reports the entrances that NetworkPolicies close to all of their clients.

Policies are meant to block traffic, so a closed port is an error only if there is a sign that it should be open: the
port is published or routed, a pod's environment variable names the Service, or the policy allows the Service's port
instead of the container's port.
"""

from collections.abc import Iterator
from typing import Final

from knarr.client.protocol import Object, Resource
from knarr.client.resources import INGRESS_CLASSES, NAMESPACES, NETWORK_POLICIES, SERVICES
from knarr.conventions.faults import Severity
from knarr.diagnosis.entrances.objects import Objects, is_foreign_policy
from knarr.diagnosis.entrances.routes import BUILT_IN
from knarr.diagnosis.entrances.rows import Backend, Entrance, Obstacle
from knarr.diagnosis.entrances.table import Entrances
from knarr.diagnosis.environment import Address
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.diagnosis.object_refs import ref_to
from knarr.diagnosis.pod_index import Pod
from knarr.diagnosis.route_faults import GATEWAY_GROUP
from knarr.kits.objects import name_of, namespace_of
from knarr.kits.text.wording import command, format_names

#: These kinds are not read: they do not affect which ports a policy blocks, and other checks report their faults.
_NOT_NEEDED: Final = ("Secret", "EndpointSlice", "ReferenceGrant")
_PARENT_KINDS: Final = ("GatewayClass", "Gateway", "ListenerSet")
_EVIDENCE_BY_CODE: Final = {
    "Isolated": "no policy of these pods has an ingress rule",
    "PortNotAllowed": "the ingress rules of these pods allow only other ports or protocols",
    "ClientNotAllowed": "the ingress rules for this port match none of its clients",
    "EgressNotAllowed": "{client} would be let in, but has no egress rule for it",
    "DnsNotAllowed": "{client} would be let in, but has no egress rule for DNS",
}
_CLIENTS: Final = {
    "route": "the ingress controller's pods",
    "published": "clients outside the cluster, by a rule without `from` or with an ipBlock",
    "service": "its clients",
}


async def service_policy_causes(inquiry: Inquiry, service: Object) -> list[Cause]:
    """The causes for a Service that NetworkPolicies block.

    A Service without ports is skipped, because it only gives its pods a DNS name and promises no connection.
    """
    if not service["spec"].get("ports") or (table := await _table_for(inquiry, service)) is None:
        return []
    rows = list(table.rows_of(service))
    used = {target.port for row in rows for target in row.way.targets}
    working = {row.key.kind for row in rows if row.way.ready}
    users = (await inquiry.once(_users_by_host, namespace_of(service))).get(name_of(service), {})
    causes: dict[Backend, Cause] = {}  # Only one row is reported for each port of the Service.
    for row in sorted(rows, key=lambda each: each.key.kind != "published"):
        backend = row.backends[0]
        if backend in causes:
            continue
        if mistake := next(_port_mistakes(table, row, used), None):
            causes[backend] = _mismatch_cause(inquiry, row, mistake)
        elif not (end := _policy_obstacle(row)):
            continue
        elif row.key.kind == "service" and (user := users.get(backend.port) or (None if working else users.get(0))):
            causes[backend] = _blocked_cause(inquiry, "error", row, end, user)
        elif row.way.ready:
            causes[backend] = _blocked_cause(
                inquiry, "error", row, end, "only the connections to some of its pods fail"
            )
        elif row.key.kind not in working:  # If other ports work, this one (such as metrics) is closed on purpose.
            if row.key.kind == "published":  # A closed node port may be harmless: many charts make unused ones.
                is_certain = not working or service["spec"].get("type") != "NodePort"
            else:
                is_certain = not working and _is_contradictory(table, row, end)
            causes[backend] = _blocked_cause(inquiry, "error" if is_certain else "warning", row, end)
    return list(causes.values())


async def route_policy_causes(inquiry: Inquiry, route: Object) -> list[Cause]:
    """The causes for a route that NetworkPolicies block.

    route: an Ingress, or a route of the Gateway API.
    """
    if (table := await _table_for(inquiry, route)) is None:
        return []
    causes: dict[tuple[Backend, ...], Cause] = {}  # The first URL represents all URLs with the same backends.
    for row in table.rows_of(route):
        if not (end := _policy_obstacle(row)) or row.backends in causes:
            continue
        if _is_service_port_mistake(row, end, set()):
            causes[row.backends] = _mismatch_cause(inquiry, row, end)
        else:
            causes[row.backends] = _blocked_cause(inquiry, "error", row, end)
    return list(causes.values())


def _policy_obstacle(row: Entrance) -> Obstacle | None:
    return row.way.end if row.way.end and row.way.end.link == "policy" else None


def _port_mistakes(table: Entrances, row: Entrance, used: set[int]) -> Iterator[Obstacle]:
    """The policies that name a Service's port by mistake.

    used: the pod ports that the Service forwards to.
    """
    ends = [_policy_obstacle(row)]
    if row.key.kind == "service" and isinstance(port := row.backends[0].port, int):
        ends += (table.policies.misled_client(each, port) for each in row.way.targets)
    return (each for each in ends if each and _is_service_port_mistake(row, each, used))


def _is_service_port_mistake(row: Entrance, end: Obstacle, used: set[int]) -> bool:
    """Whether a policy names the Service's port by mistake. It is no mistake if the pods have that port number too."""
    if "servicePort" not in end.fields:
        return False
    declared = (port[1] for each in row.way.targets for port in each.replicas.sample.ports)
    number = int(end.fields["servicePort"])
    return number not in used and number not in declared


def _is_contradictory(table: Entrances, row: Entrance, end: Obstacle) -> bool:
    """Whether the ingress rules admit a client, but the client's own egress rules block the connection.

    A client counts only if a rule selects it by its labels. If all pods are admitted, the real clients are unknown.
    """
    return end.code in ("EgressNotAllowed", "DnsNotAllowed") and all(map(table.policies.names_clients, row.way.targets))


def _policies_of(end: Obstacle) -> tuple[str, list[str]]:
    return end.fields["namespace"], end.fields["policies"].split(",")


def _format_service_names(row: Entrance) -> str:
    return format_names(dict.fromkeys(each.name for each in row.backends))


def _mismatch_cause(inquiry: Inquiry, row: Entrance, end: Obstacle) -> Cause:
    namespace, (name, *_) = _policies_of(end)
    wrong, right = end.fields["servicePort"], end.fields["port"]
    services = _format_service_names(row)
    text = f"NetworkPolicy {name} allows port {wrong} of Service {services} instead of its pods' port {right}"
    evidence = f"policies see only the pod's port, so {end.fields.get('client', 'no client')} "
    evidence += "does not reach" if "client" in end.fields else "reaches"
    edit = command("knarr edit networkpolicy/{} -n {}", name, namespace)
    where = ref_to(NETWORK_POLICIES, name, namespace)
    # Suggest adding the port instead of replacing it, because other pods may need the existing one.
    hint = f"add port {right} to the rule that has port {wrong}: {edit}"
    cause = inquiry.cause("error", "PolicyPortMismatch", text, where, f"{evidence} {row.key}", hint=hint)
    cause.fields = end.fields
    return cause


def _blocked_cause(inquiry: Inquiry, severity: Severity, row: Entrance, end: Obstacle, detail: str = "") -> Cause:
    namespace, names = _policies_of(end)
    port = end.fields["port"]
    text = f"NetworkPolicy {format_names(names)} blocks {row.key}, which leads to port {port} of its pods"
    hint = f"if it should be reached, allow port {port} for {_CLIENTS[row.key.kind]}"
    if end.code in ("EgressNotAllowed", "DnsNotAllowed"):
        wanted = "port 53/UDP" if end.code == "DnsNotAllowed" else f"port {port} of these pods"
        hint = f"if {end.fields['client']} should reach it, give it an egress rule for {wanted}"
    evidence = _EVIDENCE_BY_CODE[end.code].format_map(end.fields), detail
    where = ref_to(NETWORK_POLICIES, names[0], namespace)
    cause = inquiry.cause(severity, "BlockedByPolicy", text, where, *evidence, hint=hint)
    cause.fields = {**end.fields, "entrance": str(row.key), "code": end.code}
    return cause


async def _users_by_host(inquiry: Inquiry, namespace: str) -> dict[str, dict[int | str | None, str]]:
    """Map each host and port to a sentence that says which pod has that address in an environment variable.

    The port 0 stands for any port. A Service's own pods do not count, because they may use the Service's name just to
    advertise themselves.
    """
    services = await inquiry.reader.objects(SERVICES, namespace) or ()
    selectors = {name_of(each): each["spec"].get("selector") for each in services}
    found: dict[str, dict[int | str | None, str]] = {}
    for pod in await _pods_of(inquiry, namespace) or ():
        for each in () if pod.ended else pod.environment:
            if not isinstance(each, Address):
                continue
            is_server = (selector := selectors.get(each.host)) and selector.items() <= pod.labels.items()
            if not is_server and each.port not in found.setdefault(each.host, {}):
                found[each.host][each.port] = f"the variable {each.variable} of pod {pod.name} names it"
    return found


async def _pods_of(inquiry: Inquiry, namespace: str) -> list[Pod] | None:
    index = await inquiry.reader.all_pods(namespace)
    if index is None:
        return None
    return index.by_namespace.get(namespace, []) if namespace else index.pods


async def _table_for(inquiry: Inquiry, item: Object) -> Entrances | None:
    return await inquiry.once(_read_table, "" if inquiry.reader.covers("") else namespace_of(item))


async def _read_table(inquiry: Inquiry, namespace: str) -> Entrances | None:
    """Read the table of entrances of a namespace, or of all namespaces for "".

    Returns None at once if there are no NetworkPolicies. So in most clusters this takes only one request.
    """
    reader = inquiry.reader
    if not (policies := await reader.objects(NETWORK_POLICIES, namespace)):
        return None
    pods = await _pods_of(inquiry, namespace)
    services = await reader.objects(SERVICES, namespace)
    if pods is None or services is None:
        return None
    items = [*policies, *services]
    known = [namespace]
    if namespace not in ("", BUILT_IN[0]):
        with reader.ignoring_denials():
            controllers = await _pods_of(inquiry, BUILT_IN[0])
            own = [await reader.objects(each, BUILT_IN[0]) for each in (SERVICES, NETWORK_POLICIES)]
        if controllers and None not in own:
            known.append(BUILT_IN[0])
            pods = [*pods, *controllers]
            items += (each for listed in own for each in listed or ())
    unread = set(_NOT_NEEDED)
    for resource in await _optional_resources(inquiry):
        for scope in known if resource.namespaced else [""]:
            listed = await reader.objects_if_allowed(resource, scope)
            items += listed or ()
            if listed is None:
                unread.add(resource.kind)
    return Entrances(Objects(items, pods, unread=unread, namespaces=known if namespace else None))


async def _optional_resources(inquiry: Inquiry) -> list[Resource]:
    served = [each.resource for each in await inquiry.reader.served()]
    parents = (each for each in served if each.group == GATEWAY_GROUP and each.kind in _PARENT_KINDS)
    foreign = (each for each in served if is_foreign_policy(each.group, each.kind))
    return [NAMESPACES, INGRESS_CLASSES, *parents, *foreign]
