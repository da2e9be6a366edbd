"""How a service is reached: by its names, its published ports, and its host name with HTTPS."""

import re
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from knarr.cluster.address import bracket_ipv6
from knarr.compose.ipv6 import DUAL_STACK, has_ipv6, read_host_address
from knarr.compose.keys import EXTENSION, Keys
from knarr.compose.names import new_object, without_empty
from knarr.compose.service import Service
from knarr.conventions.service_names import HEALTHY_FIRST, UNDERSCORE_NAME
from knarr.kits.objects import Object

MIDDLEWARES: Final = "traefik.ingress.kubernetes.io/router.middlewares"
_LABEL: Final = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
_HOST: Final = re.compile(rf"(?=.{{,253}}$)({_LABEL}\.)+(?![0-9]+$){_LABEL}")
_SITE_EXAMPLE: Final = "write `x-knarr: {host: shop.example.com, port: 8000}`"


def is_label(text: str) -> bool:
    return re.fullmatch(_LABEL, text) is not None


def is_host_name(text: str) -> bool:
    return is_label(text) or _HOST.fullmatch(text) is not None


def name_service(service: Service, keys: Keys, key: str, name: str) -> Object | None:
    """The Service for a DNS name. It is headless, so the name works on all ports, even with no healthy container."""
    name = name.lower()
    dashed = name.replace("_", "-")
    if not is_label(dashed):
        keys.refuse(key, f"{name} cannot be a name in the cluster", "use letters, digits, - and _, at most 63")
        return None
    spec = {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": service.labels}
    spec |= DUAL_STACK if has_ipv6(service) else {}
    item = new_object("Service", dashed, service.labels, spec=spec)
    item["metadata"]["annotations"] = {HEALTHY_FIRST: "true"}
    if name != dashed:
        item["metadata"]["annotations"][UNDERSCORE_NAME] = name
        if not service.context.target.is_known:
            keys.warn(key, f"only knarr's DNS knows the name {name}; in other clusters, use {dashed}")
    return item


class Port(NamedTuple):
    target: int
    protocol: str
    published: int = 0  # 0 for any
    address: str = ""  # empty for all
    is_dual_stack: bool = False  # whether the port is also published on all IPv6 addresses


PortNames = dict[tuple[int, str], str]  # by a container's port and its protocol


def read_ports(service: Service) -> list[Port]:
    ports = []
    for each in service.keys.items("ports", "target"):
        for comment in ("mode", "name", "app_protocol"):  # Docker Compose does nothing with these keys either.
            each.get(comment)
        address = each.get("host_ip", "")
        published = int(str(each.get("published") or 0).partition("-")[0])
        if ":" in address:
            address = read_host_address(service.context, each, address)
        is_dual_stack = not address and has_ipv6(service)
        address = "" if address == "0.0.0.0" else address
        if address and not published:
            each.refuse(
                "", f"a port on {address} needs a number", f"write {bracket_ipv6(address)}:PORT:{each.get('target')}"
            )
        ports.append(Port(each.get("target"), each.get("protocol", "tcp").upper(), published, address, is_dual_stack))
    return _merge_families(ports)


def _merge_families(ports: Sequence[Port]) -> list[Port]:
    """Merge the two entries of a port that is published on both 0.0.0.0 and ::."""
    on_ipv4 = {port[:3] for port in ports if not port.address}
    on_both = {port[:3] for port in ports if port.is_dual_stack or port.address == "::"} & on_ipv4
    merged = (
        port._replace(address="", is_dual_stack=True) if port[:3] in on_both and port.address in ("", "::") else port
        for port in ports
    )
    return list(dict.fromkeys(merged))


def exposed_ports(keys: Keys) -> list[Port]:
    """The ports that `expose` lists. Ranges are left out, because `expose` only documents ports."""
    parts = (str(each).partition("/") for each in keys.get("expose", ()))
    return [Port(int(number), protocol.upper() or "TCP") for number, _, protocol in parts if number.isdigit()]


def port_names(published: Iterable[Port], site: Site | None) -> PortNames:
    """The names of a service's ports.

    A Service's `targetPort` is a name, not a number, so old and new pods both serve while a release changes a port.
    """
    names = {(site.port.target, "TCP"): "http"} if site else {}
    taken = set(names.values())
    for port in published:
        number = port.published or f"any-{port.target}"
        name = f"{port.protocol.lower()}-{number}"
        if name in taken:  # The same port on another address has the name.
            name = f"{port.protocol.lower()}-to-{port.target}"
        taken.add(names.setdefault((port.target, port.protocol), name))
    return names


def container_ports(ports: Iterable[Port], names: PortNames) -> list[Object]:
    """The container's ports.

    A port on one address, such as 127.0.0.1, is a hostPort: a load balancer would open it to the network.
    """
    entries = dict.fromkeys(port if port.address else Port(port.target, port.protocol) for port in ports)
    unused = dict(names)
    return [
        without_empty(
            name=unused.pop((port.target, port.protocol), ""),
            containerPort=port.target,
            protocol=port.protocol != "TCP" and port.protocol,
            hostIP=port.address,
            hostPort=port.published or None,
        )
        for port in entries
    ]


def published_services(service: Service, ports: Sequence[Port], names: PortNames) -> list[Object]:
    services = []
    for kind, suffix, has_number in (("LoadBalancer", "ports", True), ("NodePort", "node-ports", False)):
        chosen = [port for port in ports if not port.address and bool(port.published) == has_number]
        if entries := [_service_port(port, names) for port in chosen]:
            spec = {"type": kind, "selector": service.labels, "ports": entries}
            if all(port.is_dual_stack for port in chosen):
                spec |= DUAL_STACK
            elif any(port.is_dual_stack for port in chosen):
                service.keys.warn("ports", "are published only on IPv4, because some are; publish all on both")
            services.append(service.new_object("Service", suffix, spec=spec))
    return services


def _service_port(port: Port, names: PortNames) -> Object:
    number = port.published or port.target
    entry = {"name": f"{port.protocol.lower()}-{number}", "port": number}
    return entry | without_empty(
        targetPort=names[port.target, port.protocol], protocol=port.protocol != "TCP" and port.protocol
    )


class Site(NamedTuple):
    host: str
    port: Port


def read_site(service: Service, declared: Iterable[Port]) -> Site | None:
    keys = service.keys
    if EXTENSION not in keys.values:
        return None
    if not isinstance(keys.get(EXTENSION), dict):
        keys.refuse(EXTENSION, "must be a mapping", _SITE_EXAMPLE)
        return None
    site = keys.section(EXTENSION)
    for key in site.values.keys() - {"host", "port"}:
        site.refuse(key, "is unknown", _SITE_EXAMPLE)
    site.skip_rest()
    host = str(site.get("host", "")).lower()
    if not _HOST.fullmatch(host):
        site.refuse("host", f"{host!r} is not a host name with a domain", _SITE_EXAMPLE)
    candidates = {port.target for port in declared if port.protocol == "TCP"}
    number = str(site.get("port", min(candidates) if len(candidates) == 1 else ""))
    if not re.fullmatch("[0-9]{1,5}", number) or not 0 < int(number) < 65536:
        site.refuse("port", "must be the port on which the container serves HTTP", _SITE_EXAMPLE)
        return None
    if service.context.target.ingress is None:
        way = "run `sudo knarr ingress enable --acme-email ADDRESS` on a master"
        site.refuse("", "needs an ingress controller, and the cluster has no default one", way)
    return Site(host, Port(int(number), "TCP"))


def site_objects(service: Service, site: Site) -> list[Object]:
    ports = [{"name": "http", "port": 80, "targetPort": "http"}]
    backend = service.new_object("Service", "http", spec={"selector": service.labels, "ports": ports})
    target = {"service": {"name": backend["metadata"]["name"], "port": {"number": 80}}}
    ingress_class = service.context.target.ingress
    spec = without_empty(
        ingressClassName=ingress_class and ingress_class.name,
        tls=[{"hosts": [site.host], "secretName": f"{service.name}-tls"}],
        rules=[{"host": site.host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": target}]}}],
    )
    ingress = service.new_object("Ingress", spec=spec)
    ingress["metadata"]["annotations"] = {"kubernetes.io/tls-acme": "true"}
    if ingress_class and ingress_class.is_built_in:
        ingress["metadata"]["annotations"][MIDDLEWARES] = "redirect-to-https@file"
    elif not service.context.target.is_known:
        service.keys.warn(EXTENSION, "the Ingress does not redirect HTTP, because each controller has its own way")
    return [backend, ingress]
