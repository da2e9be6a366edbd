"""Describes Services, endpoints, Ingresses, IP addresses and NetworkPolicies."""

from collections.abc import Sequence

from knarr.client.errors import ApiError
from knarr.kits.text.gofmt import format_value
from knarr.kubectl.describe.registry import describes
from knarr.kubectl.describe.subject import Subject, write_header, write_labels, write_names, write_reference
from knarr.kubectl.describe.text import Text
from knarr.kubectl.describe.values import (
    annotation_lines,
    format_labels,
    format_local_time,
    join_values,
    label_lines,
    parse_timestamp,
)
from knarr.kubectl.session import Object
from knarr.values import selector_text

_SERVICE_LABEL = "kubernetes.io/service-name"
_ENDPOINTS_SHOWN = 3


# ---- services ----


@describes("", "Service")
def describe_service(subject: Subject, text: Text) -> None:
    spec = subject.spec
    write_header(subject, text)
    text.field("Selector", format_labels(spec.get("selector")))
    text.field("Type", spec.get("type", ""))
    text.optional("IP Family Policy", spec.get("ipFamilyPolicy"))
    text.field("IP Families", join_values(spec.get("ipFamilies"), ",") or "<none>")
    text.field("IP", spec.get("clusterIP", ""))
    text.field("IPs", join_values(spec.get("clusterIPs"), ",") or "<none>")
    text.optional("External IPs", join_values(spec.get("externalIPs"), ","))
    text.optional("Desired LoadBalancer IP", spec.get("loadBalancerIP"))
    text.optional("External Name", spec.get("externalName"))
    load_balancers = (subject.status.get("loadBalancer") or {}).get("ingress")
    if load_balancers:
        text.field("LoadBalancer Ingress", join_values([_balancer_address(each) for each in load_balancers]))
    try:
        slices = _list_endpoint_slices(subject, subject.name)
    except ApiError:  # describe the Service without endpoints
        slices = []
    for port in spec.get("ports") or []:
        name, protocol = port.get("name") or "<unset>", port.get("protocol", "")
        text.row("Port:", name, f"{port['port']}/{protocol}")
        text.field("TargetPort", f"{port.get('targetPort', 0)}/{protocol}")
        text.if_present("AppProtocol", port, "appProtocol")
        if port.get("nodePort"):
            text.row("NodePort:", name, f"{port['nodePort']}/{protocol}")
        text.field("Endpoints", _format_endpoints(slices, port.get("name", "")))
    text.field("Session Affinity", spec.get("sessionAffinity", ""))
    text.optional("External Traffic Policy", spec.get("externalTrafficPolicy"))
    text.optional("Internal Traffic Policy", spec.get("internalTrafficPolicy"))
    text.optional("HealthCheck NodePort", spec.get("healthCheckNodePort"))
    text.optional("LoadBalancer Source Ranges", join_values(spec.get("loadBalancerSourceRanges"), ","))
    text.optional("Traffic Distribution", spec.get("trafficDistribution"))


def _balancer_address(ingress: Object) -> str:
    if not ingress.get("ip"):
        return str(ingress.get("hostname", ""))
    return f"{ingress['ip']} ({ingress['ipMode']})" if "ipMode" in ingress else str(ingress["ip"])


def _list_endpoint_slices(subject: Subject, name: str) -> list[Object]:
    """The EndpointSlices of a Service. Raises ApiError."""
    return subject.search("endpointslices", "/apis/discovery.k8s.io/v1", labelSelector=f"{_SERVICE_LABEL}={name}")


def _format_endpoints(slices: Sequence[Object], port: str) -> str:
    """The ready addresses behind a port: `10.0.0.1:80,10.0.0.2:80,10.0.0.3:80 + 2 more...`"""
    if not slices:
        return "<none>"
    found: list[str] = []
    for each in slices:
        ready = [
            endpoint["addresses"][0]
            for endpoint in each.get("endpoints") or []
            if (endpoint.get("conditions") or {}).get("ready", True)
        ]
        if not each.get("ports"):  # a headless Service may have none
            found += ready
        for known in each.get("ports") or []:
            if known.get("name", "") == port:
                found += [f"{_bracket_ipv6(address)}:{known.get('port', 0)}" for address in ready]
    more = len(found) - _ENDPOINTS_SHOWN
    return ",".join(found[:_ENDPOINTS_SHOWN]) + (f" + {more} more..." if more > 0 else "")


def _bracket_ipv6(address: str) -> str:
    return f"[{address}]" if ":" in address else address


@describes("", "Endpoints")
def describe_endpoints(subject: Subject, text: Text) -> None:
    write_header(subject, text)
    inside = text.section("Subsets")
    for subset in subject.item.get("subsets") or []:
        for title, field in (("Addresses", "addresses"), ("NotReadyAddresses", "notReadyAddresses")):
            inside.field(title, join_values([each["ip"] for each in subset.get(field) or []], ",") or "<none>")
        if subset.get("ports"):
            _describe_ports(inside.section("Ports"), subset["ports"])
        text.row()


def _describe_ports(text: Text, found: Sequence[Object]) -> None:
    rows = ((port.get("name") or "<unset>", port.get("port", "<unset>"), port.get("protocol", "")) for port in found)
    text.table(("Name", "Port", "Protocol"), rows)


@describes("discovery.k8s.io", "EndpointSlice")
def describe_endpoint_slice(subject: Subject, text: Text) -> None:
    item = subject.item
    write_header(subject, text)
    text.field("AddressType", item["addressType"])
    if item.get("ports"):
        _describe_ports(text.section("Ports"), item["ports"])
    else:
        text.row("Ports: <unset>")
    if not item.get("endpoints"):
        text.row("Endpoints: <none>")
        return
    text.row("Endpoints:")
    for each in item["endpoints"]:
        text.inside().field("- Addresses", join_values(each.get("addresses")) or "<none>")
        inside = text.inside(4)
        ready = (each.get("conditions") or {}).get("ready", "<unset>")
        inside.section("Conditions").field("Ready", ready)
        inside.field("Hostname", each.get("hostname", "<unset>"))
        if each.get("targetRef"):
            inside.field("TargetRef", f"{each['targetRef'].get('kind', '')}/{each['targetRef'].get('name', '')}")
        inside.field("NodeName", each.get("nodeName", "<unset>"))
        inside.field("Zone", each.get("zone", "<unset>"))


# ---- ingresses ----


@describes("networking.k8s.io", "Ingress")
def describe_ingress(subject: Subject, text: Text) -> None:
    spec = subject.spec
    text.field("Name", subject.name)
    text.field("Labels", *label_lines(subject.meta.get("labels")))
    text.field("Namespace", subject.namespace)
    load_balancers = (subject.status.get("loadBalancer") or {}).get("ingress") or []
    addresses = {each.get("ip") or each.get("hostname") or "" for each in load_balancers} - {""}
    text.field("Address", ",".join(sorted(addresses)))
    text.field("Ingress Class", spec.get("ingressClassName", "<none>"))
    default = _format_backend(subject, spec["defaultBackend"]) if spec.get("defaultBackend") else "<default>"
    text.field("Default backend", default)
    if spec.get("tls"):
        inside = text.section("TLS")
        for each in spec["tls"]:
            terminates = f"{each['secretName']} terminates" if each.get("secretName") else "SNI routes"
            inside.row(f"{terminates} {join_values(each.get('hosts'), ',')}")
    inside = text.section("Rules")
    inside.table(("Host", "Path", "Backends"), ())
    rules = [rule for rule in spec.get("rules") or [] if rule.get("http")]
    for rule in rules:
        inside.row(rule.get("host") or "*", "")
        for path in rule["http"].get("paths") or []:
            text.inside(4).row("", f"{path.get('path', '')} ", _format_backend(subject, path["backend"]))
    if not rules:
        inside.row("*", "*", default)
    text.field("Annotations", *annotation_lines(subject.meta.get("annotations")))


def _format_backend(subject: Subject, backend: Object) -> str:
    """Format a Service backend as `web:80 (10.0.0.1:8080)`, and a resource backend by its kind and name."""
    wanted = backend.get("service")
    if not wanted:
        other = backend.get("resource")
        if not other:
            return ""
        return f"APIGroup: {other.get('apiGroup', '<none>')}, Kind: {other['kind']}, Name: {other['name']}"
    number, name = (wanted.get("port") or {}).get("number"), (wanted.get("port") or {}).get("name", "")
    text = f"{wanted['name']}:{number or name}"
    try:
        slices = _list_endpoint_slices(subject, wanted["name"])
        found = subject.session.get(f"/api/v1/namespaces/{subject.namespace}/services/{wanted['name']}")
    except ApiError as error:
        return f"{text} (<error: {error.message}>)"
    ports = found["spec"].get("ports") or []
    matching = [port for port in ports if (port["port"] == number if number else port.get("name") == name)]
    return f"{text} ({_format_endpoints(slices, matching[-1].get('name', '') if matching else '')})"


@describes("networking.k8s.io", "IngressClass")
def describe_ingress_class(subject: Subject, text: Text) -> None:
    write_header(subject, text, with_namespace=False)
    text.field("Controller", subject.spec.get("controller", ""))
    write_reference(text, "Parameters", subject.spec.get("parameters"))


# ---- addresses ----


@describes("networking.k8s.io", "ServiceCIDR", versions=("v1", "v1beta1"))
def describe_service_cidr(subject: Subject, text: Text) -> None:
    write_header(subject, text, with_namespace=False)
    text.field("CIDRs", join_values(subject.spec.get("cidrs")))
    if subject.status.get("conditions"):
        text.row("Status:")
        describe_conditions(text, subject.status["conditions"])


def describe_conditions(text: Text, found: Sequence[Object]) -> None:
    """Write the conditions with their transition times."""
    rows = []
    for each in found:
        since = format_local_time(each.get("lastTransitionTime"))
        rows.append((each["type"], each["status"], since, each.get("reason", ""), each.get("message", "")))
    text.section("Conditions").table(("Type", "Status", "LastTransitionTime", "Reason", "Message"), rows)


@describes("networking.k8s.io", "IPAddress", versions=("v1", "v1beta1"))
def describe_ip_address(subject: Subject, text: Text) -> None:
    write_header(subject, text, with_namespace=False)
    parent = subject.spec.get("parentRef")
    if parent:
        inside = text.section("Parent Reference")
        for title in ("Group", "Resource", "Namespace", "Name"):
            inside.field(title, parent.get(title.lower(), ""))


# ---- network policies ----


@describes("networking.k8s.io", "NetworkPolicy", events=None)
def describe_network_policy(subject: Subject, text: Text) -> None:
    spec = subject.spec
    write_names(subject, text)
    text.field("Created on", f"{parse_timestamp(subject.meta['creationTimestamp']):%Y-%m-%d %H:%M:%S %z %Z}")
    write_labels(subject, text)
    inside = text.section("Spec")
    chosen = (
        selector_text(spec.get("podSelector")) or "<none> (Allowing the specific traffic to all pods in this namespace)"
    )
    inside.row(f"PodSelector:     {chosen}")
    types = spec.get("policyTypes") or []
    for direction, peers, peer_role in (("ingress", "from", "source"), ("egress", "to", "destination")):
        if direction.capitalize() in types:
            inside.row(f"Allowing {direction} traffic:")
            _describe_policy_rules(text.inside(4), spec.get(direction) or [], direction, peers, peer_role)
        else:
            inside.row(f"Not affecting {direction} traffic")
    inside.row(f"Policy Types: {join_values(types) or '<none>'}")


def _describe_policy_rules(text: Text, rules: Sequence[Object], direction: str, peers: str, peer_role: str) -> None:
    if not rules:
        text.row(f"<none> (Selected pods are isolated for {direction} connectivity)")
    for at, rule in enumerate(rules):
        if at:
            text.row("----------")
        if not rule.get("ports"):
            text.row("To Port: <any> (traffic allowed to all ports)")
        for port in rule.get("ports") or []:
            first, protocol = format_value(port.get("port")), port.get("protocol", "TCP")
            if "endPort" in port:
                text.row(f"To Port Range: {first}-{port['endPort']}/{protocol}")
            else:
                text.row(f"To Port: {first}/{protocol}")
        if not rule.get(peers):
            text.row(f"{peers.capitalize()}: <any> (traffic not restricted by {peer_role})")
        for peer in rule.get(peers) or []:
            _describe_peer(text.section(peers.capitalize()), peer)


def _describe_peer(text: Text, peer: Object) -> None:
    for title, field in (("NamespaceSelector", "namespaceSelector"), ("PodSelector", "podSelector")):
        if field in peer:
            text.row(f"{title}: {selector_text(peer[field]) or '<none>'}")
    if "ipBlock" in peer:
        inside = text.section("IPBlock")
        inside.row(f"CIDR: {peer['ipBlock']['cidr']}")
        inside.row(f"Except: {join_values(peer['ipBlock'].get('except'))}")
