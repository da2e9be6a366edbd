"""The ports in use on this node, for an annotation of the Node. Services of type LoadBalancer must not take them."""

import time
from collections.abc import Callable, Iterable

from knarr.network.linux.listeners import listeners
from knarr.network.service_proxy.host_scanner import reserved_ports

ANNOTATION = "knarr.dev/listening"
EPHEMERAL_PORT_MIN = 32768
EPHEMERAL_SECONDS = 5.0
"""A high UDP port counts once it has been open for this long. Most belong to clients and would churn the Node."""
PORTS_MAX = 4096
"""The annotation lists at most this many ports. The service proxy also protects unlisted ports."""


class UsedPorts:
    """Tracks the node's ports. `cluster_ports` are TCP ports that count even while nothing listens on them."""

    def __init__(self, cluster_ports: Iterable[int], clock: Callable[[], float] = time.monotonic) -> None:
        self._reserved, self._clock = reserved_ports(cluster_ports), clock
        self._first_seen: dict[tuple[str, int], float] = {}

    def annotation(self, host_ports: Iterable[tuple[str, str, int]]) -> str:
        """List `host_ports` and the ports in use in this network namespace, as `TCP/22,TCP/6443`."""
        now, found = self._clock(), {each[1:] for each in listeners() if not each.is_loopback}
        high = (each for each in found if each[0] == "udp" and each[1] >= EPHEMERAL_PORT_MIN)
        self._first_seen = {each: self._first_seen.get(each, now) for each in high}
        found -= {each for each, seen in self._first_seen.items() if now - seen < EPHEMERAL_SECONDS}
        found |= self._reserved | {(protocol.lower(), port) for _, protocol, port in host_ports}
        return ",".join(f"{protocol.upper()}/{port}" for protocol, port in sorted(found)[:PORTS_MAX])
