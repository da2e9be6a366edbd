"""What hollow nodes need to imitate agents (the profile `agent`). rust/knarr-hollow sends their requests."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

from knarr import _core
from knarr.client.errors import ApiError
from knarr.client.http import HttpClient, transport
from knarr.client.kubeconfig import Connection
from knarr.client.protocol import Object

AGENT_CONNECTIONS: Final = 2
"""An agent has a connection to each of two masters. A kubelet and a kube-proxy have one each."""

_FEED_PATH: Final = "/knarr/v1/feed"
_OWN_NODE: Final = "/api/v1/nodes?fieldSelector=metadata.name%3D{name}"

AGENT_WATCHES: Final = (
    _OWN_NODE,
    "/api/v1/namespaces/kube-system/configmaps?fieldSelector=metadata.name%3Dknarr-images",
    "/api/v1/namespaces/kube-system/secrets?fieldSelector=metadata.name%3Dknarr-keys",
)
"""What an agent watches as its node, beside its pods and the objects that they use."""

AGENT_PROXY_WATCHES: Final = ("/api/v1/namespaces", "/apis/networking.k8s.io/v1/networkpolicies")
"""What it watches as the service proxy, beside the feed's tables and the masters' endpoints."""

_KUBELET_WATCHES: Final = (
    _OWN_NODE,
    "/api/v1/services",
    "/apis/storage.k8s.io/v1/csidrivers",
    "/apis/node.k8s.io/v1/runtimeclasses",
)
_KUBE_PROXY_WATCHES: Final = (_OWN_NODE, "/api/v1/services", "/apis/discovery.k8s.io/v1/endpointslices")

_PRESSURES: Final = {
    "MemoryPressure": ("KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
    "DiskPressure": ("KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
    "PIDPressure": ("KubeletHasSufficientPID", "kubelet has sufficient PID available"),
}
_IMAGES: Final = 10


@dataclass(frozen=True)
class AgentOptions:
    has_feed: bool  # Without a feed, a node has the watches of a kubelet and a kube-proxy.
    group_size: int = 1  # how many of the nodes without connections of their own share theirs
    # The certificates of the first nodes, in their order. Further nodes impersonate theirs.
    certificates: tuple[bytes, ...] = ()
    proxy_certificate: bytes = b""  # kube-proxy's
    key: bytes = field(default=b"", repr=False)  # of all certificates
    is_resuming: bool = False  # whether the nodes begin as if they had been running: they list only their pods

    def watches(self, name: str) -> tuple[list[str], list[str]]:
        """The paths that the node `name` watches as itself, and as the proxy."""
        both = (AGENT_WATCHES, AGENT_PROXY_WATCHES) if self.has_feed else (_KUBELET_WATCHES, _KUBE_PROXY_WATCHES)
        own, of_proxy = ([path.format(name=name) for path in paths] for paths in both)
        return own, of_proxy

    def transports(self, connection: Connection) -> list[tuple[_core.Transport, _core.Transport | None]]:
        """For each node with a certificate, its client and that of its kube-proxy."""
        anonymous = replace(connection.with_token(""), headers=(), ca_file=None)

        def with_certificate(certificate: bytes) -> _core.Transport:
            return transport(replace(anonymous, certificate=certificate, key=self.key), "knarr-load")

        proxy = b"" if self.has_feed else self.proxy_certificate
        return [(with_certificate(each), with_certificate(proxy) if proxy else None) for each in self.certificates]


async def has_feed(client: HttpClient) -> bool:
    """Whether agents could use the servers' feed. They address a master by its host and port alone."""
    if any(url.scheme != "https" or url.path.strip("/") for url in map(urlsplit, client.connection.servers)):
        return False
    try:
        await client.request("GET", _FEED_PATH)
    except ApiError as error:
        return error.code == HTTPStatus.METHOD_NOT_ALLOWED
    return False


def host_and_port(url: str) -> str:
    parts = urlsplit(url)
    return parts.netloc if parts.port else f"{parts.netloc}:443"


def with_agent_status(node: Object) -> Object:
    """Add to a hollow Node what an agent reports, which gives it a real size.

    The runtime's name gets the Node a pod range. It has no port, so no master connects to it. The addresses of a load
    test are reserved ones, to which real nodes add no route.
    """
    status = node["status"]
    [ready] = status["conditions"]
    pressures = [
        ready | {"type": kind, "status": "False", "reason": reason, "message": message}
        for kind, (reason, message) in _PRESSURES.items()
    ]
    machine: Mapping[str, str] = {
        **dict.fromkeys(("machineID", "systemUUID", "bootID"), "0" * 32),
        "containerRuntimeVersion": "hollow:agent",
        "operatingSystem": "linux",
        "architecture": "amd64",
    }
    images = [
        {"names": [f"{name}@sha256:{number:064x}", f"{name}:1.0"], "sizeBytes": 50_000_000}
        for number in range(_IMAGES)
        for name in [f"registry.example.com/shop/image-{number}"]
    ]
    addresses = [{"type": "InternalIP", "address": "$NODE_ADDRESS"}, *status["addresses"]]
    added = {"conditions": [*pressures, ready], "addresses": addresses, "nodeInfo": machine, "images": images}
    return node | {"status": status | added}
