"""Finds the pods that take a port from the built-in ingress. On a node, a hostPort wins over a load balancer."""

from typing import Final

from knarr.client.protocol import Object
from knarr.client.resources import NODES
from knarr.conventions.faults import ref_of
from knarr.diagnosis.inquiry import Cause, Inquiry
from knarr.diagnosis.pod_index import Pod
from knarr.kits.objects import at, name_of

_HTTP, _HTTPS = 80, 443
_ANY_ADDRESS: Final = ("", "0.0.0.0", "::")
_HINT: Final = "remove that hostPort, and give the pod an Ingress; or keep the pod off the nodes that run Traefik"


async def host_port_causes(inquiry: Inquiry, ingress: Object) -> list[Cause]:
    """The causes for pods whose hostPort captures an Ingress's requests.

    Finding these causes needs the pods of all namespaces, so only a diagnosis of the whole cluster reports them.
    """
    entries = at(ingress, "status", "loadBalancer", "ingress")
    if not entries or inquiry.reader.scope != "":
        return []
    holders = await inquiry.once(_find_holders)
    ports = (_HTTP, _HTTPS) if ingress["spec"].get("tls") else (_HTTP,)
    causes = []
    for address, port in ((entry.get("ip"), port) for entry in entries for port in ports):
        if pod := holders.get((address, port)):
            text = f"pod {pod.namespace}/{pod.name} gets the requests to port {port} of {address}, instead of Traefik"
            evidence = f"it has the hostPort {port} on node {pod.node}"
            causes.append(inquiry.cause("error", "TakenByHostPort", text, ref_of(pod.stub()), evidence, hint=_HINT))
    return causes


async def _find_holders(inquiry: Inquiry) -> dict[tuple[str, int], Pod]:
    """The pods whose hostPort takes one of Traefik's ports, by address and port."""
    holders: dict[tuple[str, int], Pod] = {}
    for node in await inquiry.reader.objects(NODES) or ():
        addresses = [each["address"] for each in at(node, "status", "addresses") or ()]
        for pod in await inquiry.reader.pods_on(name_of(node)) or ():
            # On the host's network, a hostPort forwards nothing.
            if pod.phase != "Running" or pod.uses_host_network:
                continue
            for host_ip, port, _, protocol in pod.host_ports:
                if protocol == "TCP" and port in (_HTTP, _HTTPS):
                    holders |= {(each, port): pod for each in addresses if host_ip in (*_ANY_ADDRESS, each)}
    return holders
