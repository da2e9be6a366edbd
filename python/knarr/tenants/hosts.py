"""Finds who else has the host names that a tenant asks for. No I/O."""

from collections.abc import Iterable, Iterator, Sequence

from knarr.kits.objects import Object
from knarr.tenants.settings import granted_hosts


def covers(grant: str, host: str) -> bool:
    """Whether a grant includes a name or a wildcard. `*.a.b` includes everything below a.b, but not a.b itself."""
    return grant == host or (grant.startswith("*.") and host.endswith(grant[1:]))


def conflicts(name: str, hosts: Sequence[str], namespaces: Iterable[Object], routes: Iterable[Object]) -> list[str]:
    """Why the namespace `name` cannot have these hosts. routes: the cluster's Ingresses, Gateways and their routes."""
    found = []
    for namespace in namespaces:
        owner = namespace["metadata"]["name"]
        for theirs in granted_hosts(namespace) if owner != name else ():
            overlapping = [host for host in hosts if covers(host, theirs) or covers(theirs, host)]
            found += [f"{host} overlaps {theirs} of the namespace {owner}" for host in overlapping]
    for route in routes:
        metadata = route["metadata"]
        server = f"the {route['kind']} {metadata.get('namespace')}/{metadata['name']}"
        for host in hosts if metadata.get("namespace") != name else ():
            found += [f"{host} would take {theirs} from {server}" for theirs in _names_taken(host, route)]
    return list(dict.fromkeys(found))


def _names_taken(grant: str, route: Object) -> Iterator[str]:
    spec = route.get("spec") or {}
    is_ingress = route["kind"] == "Ingress"
    routed = [rule.get("host") for rule in spec.get("rules") or ()] if is_ingress else spec.get("hostnames") or []
    offered = [listener.get("hostname") for listener in spec.get("listeners") or ()]
    offered += [host for entry in spec.get("tls") or () for host in entry.get("hosts") or ()] if is_ingress else []
    yield from (host for host in routed + offered if host and covers(grant, host))
    # A route whose wildcard covers the grant conflicts too. A listener or a certificate with such a wildcard does not,
    # because it serves nothing by itself.
    for host in routed:
        # The wildcard of an Ingress stands for one label.
        if host and covers(host, grant) and (not is_ingress or host.count(".") == grant.count(".")):
            yield grant
