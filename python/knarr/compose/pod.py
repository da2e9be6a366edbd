"""The pod of a service, apart from its container and volumes: names, placement and metadata."""

import re
from collections import defaultdict
from ipaddress import ip_address
from typing import Final

from knarr.compose.keys import Keys
from knarr.compose.names import without_empty
from knarr.compose.placement.constraints import ARCHITECTURE, HOSTNAME, architecture, node_affinity
from knarr.compose.ports import is_host_name, is_label
from knarr.kits.objects import Object

_ANNOTATION_NAME: Final = re.compile(r"[a-zA-Z0-9]([-._a-zA-Z0-9]{0,61}[a-zA-Z0-9])?")


def name_fields(keys: Keys, has_host_network: bool) -> Object:
    hostname = ".".join(filter(None, (keys.get("hostname"), keys.get("domainname")))).lower()
    if hostname and has_host_network:
        keys.warn("hostname", "has no effect; a container in the host's network has the host's name")
        hostname = ""
    if hostname and not (is_host_name(hostname) and len(hostname) <= 64 and keys.get("hostname")):
        keys.refuse("hostname", f"{hostname} is not a valid host name", "use letters, digits, - and dots")
    options = (each.partition(":") for each in keys.get("dns_opt", ()))
    dns = without_empty(
        searches=[each for each in keys.get("dns_search", ()) if each != "."],
        options=[without_empty(name=name, value=value) for name, _, value in options],
    )
    return without_empty(
        hostname=is_label(hostname) and hostname,
        hostnameOverride=not is_label(hostname) and hostname,
        hostAliases=_host_aliases(keys),
        hostNetwork=has_host_network,
        dnsPolicy=has_host_network and "ClusterFirstWithHostNet",
        dnsConfig=dns,
    )


def _host_aliases(keys: Keys) -> list[Object]:
    names = defaultdict(list)
    for entry in keys.get("extra_hosts", ()):
        name, address = re.split("[=:]", entry, maxsplit=1)
        try:
            names[str(ip_address(address.strip("[]")))].append(name.lower())
        except ValueError:
            keys.refuse("extra_hosts", f"{address} is not an IP address", "name the host's address in your network")
        if not is_host_name(name.lower()):
            keys.refuse("extra_hosts", f"{name} is not a valid host name", "use letters, digits, - and dots")
    return [{"ip": address, "hostnames": hostnames} for address, hostnames in names.items()]


def placement_fields(keys: Keys, node: str) -> Object:
    """The fields that place a pod. node: the only node that may run the pod, or empty."""
    selector = {HOSTNAME: node} if node else {}
    system, _, processor = keys.get("platform", "linux").partition("/")
    if system != "linux":
        keys.refuse("platform", f"{system} is not supported", "use an image for Linux")
    elif processor:
        selector[ARCHITECTURE] = architecture(processor.partition("/")[0])
    runtime = keys.get("runtime", "runc")
    if runtime != "runc":
        keys.warn("runtime", f"the cluster needs the RuntimeClass {runtime} (docs/operating/runtimes.md)")
    return without_empty(
        nodeSelector=selector, affinity=node_affinity(keys), runtimeClassName=runtime != "runc" and runtime
    )


def pod_annotations(keys: Keys) -> dict[str, str]:
    """Compose's labels become annotations, because Kubernetes' labels can hold only short words."""
    accepted = {}
    for section, key in ((keys, "labels"), (keys.section("deploy"), "labels"), (keys, "annotations")):
        for name, value in section.get(key, {}).items():
            prefix, _, last = name.rpartition("/")
            if name.startswith(("traefik.", "caddy")):
                section.warn(key, "no proxy reads them here; `x-knarr` gives a service a host name")
            elif _ANNOTATION_NAME.fullmatch(last) and (last == name or is_host_name(prefix)):
                accepted[name] = value
            else:
                section.warn(key, f"{name} has no effect; it cannot be the name of an annotation")
    return accepted
