"""Finds what other ingress controllers and programs already use, so that Traefik takes nothing from them."""

from contextlib import suppress
from typing import Final

from knarr.client.errors import NotFound
from knarr.client.pages import list_objects
from knarr.client.protocol import Client, Object
from knarr.client.resources import DAEMON_SETS, INGRESS_CLASSES, INGRESSES, NODES, SERVICES
from knarr.cluster.config import Config
from knarr.cluster.refusal import Refusal
from knarr.cluster.waiting import Say
from knarr.ingress.health import addresses_of, find, is_default_class
from knarr.ingress.objects import NODE_ADDRESSES, OWN_GATEWAY_CLASS, OWN_GATEWAY_CLASS_BY_LABEL, Scope
from knarr.ingress.settings import GATEWAY_CLASSES, NAME, IngressSettings, class_of, is_own
from knarr.network.balancer_status import recorded_ports

PORTS: Final = (80, 443)


async def choose_scope(client: Client, config: Config, settings: IngressSettings, say: Say) -> Scope:
    """Choose the classes and addresses that Traefik may use. Raises Refusal if it cannot run beside what is there."""
    for resource in (INGRESS_CLASSES, GATEWAY_CLASSES) if settings.gateway_api else (INGRESS_CLASSES,):
        if (found := await find(client, resource, NAME)) and not is_own(found):
            raise Refusal(f"the {resource.kind} {NAME} belongs to another installation", "use that one, or remove it")
    service = await find(client, SERVICES, NAME)
    has_ports = service and addresses_of(service) and NODE_ADDRESSES in service["metadata"].get("annotations", {})
    conflict = "" if has_ports or "load-balancer" in config.disable else await _port_conflict(client)
    if conflict and not config.load_balancer_pool:
        hint = (
            "move what uses it to another port, or remove that. With load-balancer-pool, Traefik gets its own address"
        )
        raise Refusal(conflict, hint)
    if conflict:
        say(f"{conflict}, so Traefik serves only on its virtual address")
    if rival := await _other_controller(client):
        say(f"{rival}, so Traefik serves only Ingresses with `ingressClassName: {NAME}`")
    if twin := await _other_traefik(client) if settings.gateway_api else "":
        say(f"{twin} may be another Traefik's, so this one serves only Gateways with `gatewayClassName: {NAME}`")
    return Scope(is_default_class=not rival, uses_node_addresses=not conflict, serves_all_gateway_classes=not twin)


async def _other_traefik(client: Client) -> str:
    """A class of another installation of Traefik, or "".

    GatewayClasses that the built-in Traefik already serves do not count.
    """
    daemon_set = await find(client, DAEMON_SETS, NAME) if await find(client, GATEWAY_CLASSES, NAME) else None
    arguments = daemon_set["spec"]["template"]["spec"]["containers"][0].get("args") if daemon_set else None
    serves_all = arguments and {OWN_GATEWAY_CLASS, OWN_GATEWAY_CLASS_BY_LABEL}.isdisjoint(arguments)
    for resource in (INGRESS_CLASSES,) if serves_all else (INGRESS_CLASSES, GATEWAY_CLASSES):
        with suppress(NotFound):
            for each in (await client.list(resource))["items"]:
                if _names_traefik(each) and not is_own(each):
                    return f"the {resource.kind} {each['metadata']['name']}"
    return ""


def _names_traefik(route_class: Object) -> bool:
    spec = route_class["spec"]
    return str(spec.get("controller") or spec.get("controllerName")).startswith("traefik.io/")


async def _other_controller(client: Client) -> str:
    """Describe the evidence that another controller serves the Ingresses without a class; "" if there is none."""
    classes = (await client.list(INGRESS_CLASSES))["items"]
    own = next(filter(is_own, classes), None)
    is_default = own is not None and is_default_class(own)
    for each in classes:
        if not is_own(each) and (not is_default or is_default_class(each) or _names_traefik(each)):
            return f"the IngressClass {each['metadata']['name']} exists"
    if not is_default:
        async for ingress in list_objects(client, INGRESSES):
            if not class_of(ingress) and addresses_of(ingress):
                return "another controller serves the Ingress {namespace}/{name}".format_map(ingress["metadata"])
    return ""


async def _port_conflict(client: Client) -> str:
    node_addresses = set()
    async for node in list_objects(client, NODES):
        node_addresses |= {each["address"] for each in node.get("status", {}).get("addresses") or ()}
        listening = node["metadata"].get("annotations", {}).get("knarr.dev/listening", "").split(",")
        if taken := [port for port in PORTS if f"TCP/{port}" in listening]:
            return f"port {taken[0]} is taken on node {node['metadata']['name']}"
    async for service in list_objects(client, SERVICES):
        # A Service's conditions record its ports. The Service keeps those ports even while it has no address.
        held = recorded_ports(service.get("status", {}).get("conditions"))
        if node_addresses.intersection(addresses_of(service)):
            held.update((each["protocol"], each["port"]) for each in service["spec"].get("ports") or ())
        if not is_own(service) and (taken := [port for port in PORTS if ("TCP", port) in held]):
            return "port {} is taken by Service {namespace}/{name}".format(taken[0], **service["metadata"])
    return ""
