"""Which ports a load balancer serves.

If a Service adds a port that is already in use, the load balancer keeps its addresses and serves only the other ports.
"""

from knarr.kits.objects import Object, at


def balancer_addresses(service: Object, port: Object) -> list[str]:
    """The external addresses of one of a Service's ports. An address that lists no ports serves all."""

    def serves(entry: Object) -> bool:
        listed = {(each["port"], each["protocol"]) for each in entry.get("ports") or () if not each.get("error")}
        return not entry.get("ports") or (port["port"], port["protocol"]) in listed

    entries = at(service, "status", "loadBalancer", "ingress") or ()
    return [each.get("ip") or each.get("hostname", "") for each in entries if serves(each)]
