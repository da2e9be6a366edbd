"""Compose's networks as NetworkPolicies: only services that share a network reach each other's unpublished ports."""

from typing import Final

from knarr.compose.ipv6 import require_ipv6
from knarr.compose.names import new_object, object_name, without_empty
from knarr.compose.ports import PortNames
from knarr.compose.service import Context, Service
from knarr.compose.unsupported import EDIT_MANIFESTS
from knarr.kits.objects import Object

_NETWORK_LABEL: Final = "network.knarr.dev/"
_DNS: Final = {"ports": [{"port": 53, "protocol": "UDP"}, {"port": 53}]}


def network_mode(service: Service) -> str:
    mode = str(service.keys.get("network_mode", ""))
    if mode not in ("", "host", "none"):
        way = "remove it" if mode == "bridge" else f"{EDIT_MANIFESTS}, and put both containers into one pod"
        service.keys.refuse("network_mode", f"{mode} is not supported", way)
    return mode


def networks_of(service: Service) -> list[str]:
    return list(service.keys.section("networks"))


def _needs_isolation(context: Context) -> bool:
    """Whether some services must not reach each other, or the outside."""
    if context.needs_isolation is None:
        services = [Service(context, title) for title in context.top.section("services")]
        memberships = {frozenset(networks_of(each)) for each in services if network_mode(each) != "host"}
        context.needs_isolation = len(memberships) > 1 or any(map(_is_internal, services))
    return context.needs_isolation


def _is_internal(service: Service) -> bool:
    declared = service.context.top.section("networks")
    is_internal = [declared.section(name).get("internal") for name in networks_of(service)]
    return network_mode(service) != "host" and all(is_internal)


def network_labels(service: Service) -> dict[str, str]:
    if not _needs_isolation(service.context):
        return {}
    return {_NETWORK_LABEL + object_name(name): "true" for name in networks_of(service)}


def project_policy_name(project: str) -> str:
    return f"{object_name(project)}-project"


def project_policy(context: Context) -> Object:
    """The policy that keeps other namespaces out.

    If the project's networks isolate some services, each service also has a policy of its own. That policy admits the
    other services on the same networks.
    """
    declared = context.top.section("networks")
    for network in map(declared.section, declared):
        if network.get("external"):
            way = "remove it. `x-knarr` replaces a shared proxy, and other projects can connect to published ports"
            network.refuse("external", "networks cannot be shared between projects", way)
        if network.get("driver", "bridge") not in ("bridge", "overlay"):
            network.refuse("driver", "only `bridge` is supported", "remove it, or use `network_mode: host`")
        if network.get("ipam"):
            network.warn("ipam", "has no effect; containers get addresses of the cluster's pod range")
        if network.get("enable_ipv6"):
            require_ipv6(context, network, "enable_ipv6")
            if network.get("enable_ipv4") is False:
                network.warn("enable_ipv4", "has no effect; containers always have an IPv4 address")
        for key in ("name", "internal", "attachable", "enable_ipv4", "labels"):
            network.get(key)
    rules: list[Object] = [] if _needs_isolation(context) else [{"from": [{"podSelector": {}}]}]
    spec = {"podSelector": {"matchLabels": context.labels}, "policyTypes": ["Ingress"]} | without_empty(ingress=rules)
    return new_object("NetworkPolicy", project_policy_name(context.project.name), context.labels, spec=spec)


def service_policies(service: Service, open_ports: PortNames) -> list[Object]:
    if network_mode(service) == "host":
        return []
    labels = network_labels(service)
    peers = [{"podSelector": {"matchLabels": service.context.labels | {label: "true"}}} for label in labels]
    ingress: list[Object] = [{"from": peers}] if peers else []
    if open_ports:
        ingress.append({"ports": [{"port": name, "protocol": protocol} for (_, protocol), name in open_ports.items()]})
    is_internal = _is_internal(service)
    if not ingress and not is_internal:
        return []
    spec = without_empty(
        podSelector={"matchLabels": service.labels},
        policyTypes=["Ingress", "Egress"] if is_internal else ["Ingress"],
        ingress=ingress,
        egress=[{"to": peers}, _DNS] if is_internal and peers else [],
    )
    return [service.new_object("NetworkPolicy", spec=spec)]
