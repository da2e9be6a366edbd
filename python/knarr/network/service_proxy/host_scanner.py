"""Finds out which addresses and ports this host uses, for `port_owners.py`."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Callable, Iterable, Mapping, Sequence

from knarr.kits.objects import Object
from knarr.network.dns import LISTEN_PORTS
from knarr.network.linux.listeners import Socket, listeners, local_addresses
from knarr.network.pod_routes.routes import VXLAN_PORT
from knarr.network.service_proxy.health import PROXY_PORT, STATUS_PORT
from knarr.network.service_proxy.port_owners import HostScan, Port
from knarr.network.values import CANONICAL_IPV4
from knarr.network.watches import REASON, RecordEvent, pod_warning

log = logging.getLogger("knarr.network")

RESOLVE_SECONDS = 60.0


def reserved_ports(tcp_ports: Iterable[int] = ()) -> frozenset[Port]:
    """The cluster's own ports on each host: the given ones, and those of the network."""
    tcp, udp = (*tcp_ports, PROXY_PORT, STATUS_PORT, LISTEN_PORTS[0]), (VXLAN_PORT, LISTEN_PORTS[0])
    return frozenset({("tcp", port) for port in tcp if port} | {("udp", port) for port in udp})


class HostScanner:
    def __init__(
        self,
        ports: Iterable[int] = (),  # the cluster's TCP ports on each host
        servers: Sequence[tuple[str, int]] = (),  # each (host, port) that the cluster depends on
        host_ports: Callable[[], Mapping[Socket, Object]] = dict,  # returns the Pod for each hostPort
        own_network: bool = True,  # False if the runtime provides the pod network
    ) -> None:
        self.reserved = reserved_ports(ports)
        self._servers = servers
        self._host_ports = host_ports
        self._own_network = own_network
        self._addresses = {host: {host} for host, _ in servers if not host or CANONICAL_IPV4.fullmatch(host)}
        self._names = {host for host, _ in servers if host not in self._addresses and ":" not in host}
        self._pods: Mapping[Socket, Object] = {}
        self._reported: set[str] = set()

    async def resolve_names(self) -> None:
        """Follow the addresses of the servers that are given by name, until cancelled."""
        while self._names:
            for name in self._names:
                try:
                    resolved = await asyncio.get_running_loop().getaddrinfo(name, None, family=socket.AF_INET)
                    self._addresses[name] = {str(address[0]) for *_, address in resolved}
                except OSError as error:
                    log.warning("could not resolve a server's name: name=%s error=%s", name, error)
            await asyncio.sleep(RESOLVE_SECONDS)

    async def scan(self, has_claims: bool) -> HostScan:
        """Read the host's ports. has_claims: some Service has a node port or external address. Raises OSError."""
        self._pods = self._host_ports()
        servers = frozenset(
            Socket(address, "tcp", port) for host, port in self._servers for address in self._addresses.get(host, ())
        )
        if not has_claims and not self._pods:
            return HostScan(servers=servers)
        addresses, listening = await asyncio.to_thread(lambda: (local_addresses(), listeners()))
        if not self._own_network:
            listening -= self._pods.keys()  # such a runtime may itself listen on its pods' hostPorts, to reserve them
        return HostScan(frozenset(addresses), frozenset(listening), frozenset(self._pods), servers)

    def report(self, problems: Mapping[Socket, str], record: RecordEvent) -> None:
        """Record an Event for each pod with a new hostPort conflict. `problems` has all current conflicts."""
        pods = {self._pods[port]["metadata"]["uid"]: port for port in problems}
        for uid in pods.keys() - self._reported:
            record(pod_warning(self._pods[pods[uid]], REASON, problems[pods[uid]]))
        self._reported = set(pods)
