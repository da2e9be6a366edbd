"""kubectl cluster-info: the addresses of the control plane and of the cluster's services."""

from typing import Final

from knarr.kubectl.command import Command
from knarr.kubectl.flags import Line
from knarr.kubectl.session import Object, Session

_HTTPS: Final = 443


def _print_cluster_info(session: Session, _line: Line) -> None:
    server = session.connection.servers[0]
    namespace = session.flags.namespace or "kube-system"
    query = {"labelSelector": "kubernetes.io/cluster-service=true"}
    services = session.get(f"/api/v1/namespaces/{namespace}/services", query)
    session.say(f"Kubernetes control plane is running at {server}")
    for service in services["items"] or []:
        meta = service["metadata"]
        name = (meta.get("labels") or {}).get("kubernetes.io/name") or meta["name"]
        session.say(f"{name} is running at {_service_url(server, service)}")
    session.say("\nTo further debug and diagnose cluster problems, use 'kubectl cluster-info dump'.")


def _service_url(server: str, service: Object) -> str:
    """The load balancer's address, or a path through the API server."""
    ports = service["spec"].get("ports") or []
    balancers = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or []
    if balancers:
        host = balancers[0].get("ip") or balancers[0].get("hostname") or ""
        return "".join(f"http://{host}:{port['port']} " for port in ports)
    meta = service["metadata"]
    name = meta["name"]
    if ports:
        port = ports[0].get("name") or ""
        secure = port == "https" or ports[0]["port"] == _HTTPS
        name = f"https:{name}:{port}" if secure else f"{name}:{port}" if port else name
    return f"{server}/api/v1/namespaces/{meta['namespace']}/services/{name}/proxy"


COMMAND = Command(
    usage="[dump]", help="Print the addresses of the control plane and its services.", run=_print_cluster_info
)
