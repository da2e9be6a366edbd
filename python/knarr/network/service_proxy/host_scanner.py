"""Finds out which addresses and ports this host uses, for `port_owners.py`."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress

from knarr.kits.objects import Object
from knarr.network.dns import LISTEN_PORTS
from knarr.network.family import IPV4, IPV6, Family, family_of
from knarr.network.linux.listeners import Socket, listeners, local_addresses
from knarr.network.pod_routes.routes import VXLAN_PORT
from knarr.network.service_proxy.health import PROXY_PORT, STATUS_PORT
from knarr.network.service_proxy.port_owners import HostScan, Port
from knarr.network.values import canonical_address
from knarr.network.watches import REASON, RecordEvent, pod_warning

log = logging.getLogger("knarr.network")

RESOLVE_SECONDS = 60.0


def reserved_ports(tcp_ports: Iterable[int] = ()) -> frozenset[Port]:
    """The cluster's own ports on each host: the given ports, and the ports that the pod network uses."""
    tcp, udp = (*tcp_ports, PROXY_PORT, STATUS_PORT, LISTEN_PORTS[0]), (VXLAN_PORT, LISTEN_PORTS[0])
    return frozenset({("tcp", port) for port in tcp if port} | {("udp", port) for port in udp})


def _normalize(host_port: Socket) -> Socket:
    """Convert a pod's hostIP to the form of the host's addresses, so that another spelling cannot evade the checks.
    Raises ValueError."""
    address = host_port.address and canonical_address(host_port.address)
    return host_port._replace(address="" if address in (IPV4.unspecified, IPV6.unspecified) else address)


def _unusable_message(host_port: Socket) -> str:
    return f"host port {host_port.port}/{host_port.protocol.upper()} is ignored: its hostIP is not an IP address"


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
        self._addresses = {"": {""}}
        for host, _ in servers:
            with suppress(ValueError):  # The server is given by a name.
                self._addresses[host] = {canonical_address(host)}
        self._names = {host for host, _ in servers if host not in self._addresses and ":" not in host}
        self._pods: dict[Socket, Object] = {}
        self._unusable: dict[Socket, Object] = {}  # the hostPorts that the agent does not pass to the runtime
        self._reported: set[str] = set()

    async def resolve_names(self) -> None:
        """Resolve the servers' host names periodically, until cancelled."""
        while self._names:
            for name in self._names:
                try:
                    resolved = await asyncio.get_running_loop().getaddrinfo(name, None)
                    self._addresses[name] = {str(address[0]) for *_, address in resolved}
                except OSError as error:
                    log.warning("could not resolve a server's name: name=%s error=%s", name, error)
            await asyncio.sleep(RESOLVE_SECONDS)

    def _read_host_ports(self, families: Sequence[Family]) -> None:
        self._pods = {}
        self._unusable = {}
        for host_port, pod in self._host_ports().items():
            try:
                normalized = _normalize(host_port)
            except ValueError:
                self._unusable[host_port] = pod
                continue
            # Skip a hostIP of an unused address family: without IPv6, `::` occupies no port at all.
            if not host_port.address or family_of(canonical_address(host_port.address)) in families:
                self._pods[normalized] = pod

    async def scan(self, has_claims: bool, families: Sequence[Family] = (IPV4,)) -> HostScan:
        """Read the host's ports. has_claims: some Service has a node port or external address. Raises OSError."""
        self._read_host_ports(families)
        servers = frozenset(
            Socket(address, "tcp", port) for host, port in self._servers for address in self._addresses.get(host, ())
        )
        if not has_claims and not self._pods:
            return HostScan(servers=servers)
        addresses, listening = await asyncio.to_thread(lambda: (local_addresses(families), listeners()))
        if not self._own_network:
            listening -= self._pods.keys()  # The runtime may listen on its pods' hostPorts to reserve them.
        return HostScan(frozenset(addresses), frozenset(listening), frozenset(self._pods), servers)

    def report(self, problems: Mapping[Socket, str], record: RecordEvent) -> None:
        """Record an Event for each pod with a new hostPort problem. `problems` has all current conflicts."""
        messages = {port: _unusable_message(port) for port in self._unusable} | dict(problems)
        pods = self._pods | self._unusable
        ports = {pods[port]["metadata"]["uid"]: port for port in messages}
        for uid in ports.keys() - self._reported:
            record(pod_warning(pods[ports[uid]], REASON, messages[ports[uid]]))
        self._reported = set(ports)
