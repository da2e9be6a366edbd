"""Cases with ambiguous IP addresses and ranges, and with the names of Services."""

from collections.abc import Iterator

from tests.peers.differential.objects import Object, change, deployment, service, simple

NETWORKING = "networking.k8s.io/v1"
READY = {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2024-01-01T00:00:00Z"}]}
RANGE = simple("ServiceCIDR", NETWORKING, metadata={"name": "wiped"}, spec={"cidrs": ["198.51.100.0/24"]})


def addresses() -> Iterator[tuple[str, Object]]:
    for ip in ("192.000.2.1", "::ffff:192.0.2.1"):
        yield ip, simple("Endpoints", subsets=[{"addresses": [{"ip": ip}]}])
        yield ip, simple("EndpointSlice", "discovery.k8s.io/v1", addressType="IPv4", endpoints=[{"addresses": [ip]}])
        yield ip, change(deployment(), spec__template__spec__hostAliases=[{"ip": ip}])
    for cidr in ("192.0.2.1/24", "192.0.2.0/024", "2001:DB8::/64"):
        for block in ({"cidr": cidr}, {"cidr": "192.0.0.0/16", "except": [cidr]}):
            yield cidr, simple("NetworkPolicy", NETWORKING, spec={"egress": [{"to": [{"ipBlock": block}]}]})
    backend = {"service": {"name": "1a", "port": {"number": 80}}}
    yield "backend with a digit", simple("Ingress", NETWORKING, spec={"defaultBackend": backend})
    yield "prefer close", change(service(), spec__trafficDistribution="PreferClose")
    yield "with a status", change(RANGE, status=READY)


def address_updates() -> Iterator[tuple[str, Object, Object]]:
    yield "with a status", RANGE, {"status": READY}
