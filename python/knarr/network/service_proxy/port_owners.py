"""Decides who gets a port on an address outside the Service range. The order of precedence is:

    1. the cluster itself          4. a node port
    2. a program of this host      5. a load balancer
    3. a pod's hostPort            6. an external IP

Among equals, the oldest Service wins. Only the host itself knows its programs, so each node's proxy decides about that
node's addresses. A load balancer takes precedence over an external IP even while this node does not serve the load
balancer, for example while the Service's pod restarts.

A node port, a hostPort without an address and a listener on all addresses each count for both families.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from knarr.network.linux.listeners import Socket
from knarr.network.merging import MergedMaps
from knarr.network.services import Key, Service

Port = tuple[str, int]
"""Protocol and number."""
ASSIGNED, CHOSEN = "assigned", "chosen"
"""The ranks of claims. A port that an allocator or controller assigned wins over one that the author chose."""
PROTOCOLS = ("tcp", "udp", "sctp")
"""The key of a node port starts with one of these, and any other key with an address."""
CLUSTER, PROGRAM = "the cluster", "a program of the host"


class HostScan(NamedTuple):
    """The addresses of this host, and the ports that its programs and pods use."""

    addresses: frozenset[str] = frozenset()
    listeners: frozenset[Socket] = frozenset()
    host_ports: frozenset[Socket] = frozenset()
    servers: frozenset[Socket] = frozenset()  # the masters and etcd members; an unknown address is ""


class PortOwners:
    """Resolves conflicting claims on ports. reserved: the cluster's own ports on each host."""

    def __init__(self, node: str, reserved: frozenset[Port] = frozenset()) -> None:
        self._node = node
        self._reserved = reserved
        self._host = HostScan()
        self._public_ports: dict[Port, str] = {}
        self._nodes: dict[str, frozenset[str]] = {}
        self._node_addresses: Counter[str] = Counter()
        self._own: frozenset[str] = frozenset()
        self._claims: MergedMaps[Key] = MergedMaps()
        self._claims.take()
        self._created: dict[Key, str] = {}
        self._kept: dict[Key, set[Socket]] = {}  # the ports that each load balancer reserves on the nodes
        self._keepers: Counter[Socket] = Counter()
        self.is_excluded = False  # whether this node is excluded from load balancers

    def set_node(self, name: str, addresses: frozenset[str]) -> frozenset[str]:
        """Set a Node's addresses, or none if it was deleted. Returns the addresses that have changed."""
        before = self._nodes.pop(name, frozenset())
        if addresses:
            self._nodes[name] = addresses
        self._node_addresses.update(addresses)
        _discount(self._node_addresses, before)
        self._own = self._host.addresses.union(self._nodes.get(self._node, ()))
        return before ^ addresses

    def set_host(self, host: HostScan) -> tuple[set[str], set[Key]]:
        """Store a new scan of the host. Returns the addresses and the Services that the change affects."""
        before, self._host = self._host, host
        self._own = host.addresses.union(self._nodes.get(self._node, ()))
        users = ((host.host_ports, "a pod"), (host.listeners, PROGRAM))
        self._public_ports = {each[1:]: user for sockets, user in users for each in sockets if not each.is_loopback}
        sockets = (before.listeners ^ host.listeners) | (before.host_ports ^ host.host_ports)
        addresses = {each.address for each in before.servers ^ host.servers} | (before.addresses ^ host.addresses)
        return addresses, set(self._claimants(each._replace(address="").key for each in sockets))

    def is_other_node(self, address: str) -> bool:
        return address in self._node_addresses and address not in self._own

    def claim(self, key: Key, service: Service | None) -> set[Key]:
        """Replace the claims of a Service. Returns the other Services that gain or lose a port as a result."""
        requested = list(_requested_sockets(service)) if service else []
        if not (requested or key in self._created or key in self._kept or (service and service.kept)):
            return set()  # Most Services have only cluster IPs.
        claims: dict[str, dict[str, Key]] = {ASSIGNED: {}, CHOSEN: {}}
        for rank, socket in requested:
            claims[rank][socket.key] = key
        before = self._created.pop(key, None)
        for rank, part in claims.items():
            if before is not None and not (service and part and service.created == before):
                self._claims.put((rank, before, *key), {})
            if service and part:
                self._claims.put((rank, service.created, *key), {"": part})
                self._created[key] = service.created
        changes = self._claims.take() or []
        affected = {each for change in changes for each in (change.before, change.after) if each}
        affected.update(self._claimants(change.key for change in changes if change.key.startswith(PROTOCOLS)))
        changed = self._keep(key, {Socket(*each) for each in service.kept} if service else set())
        affected.update(self._claimants(each._replace(address="").key for each in changed))
        return affected - {key}

    def _keep(self, key: Key, sockets: set[Socket]) -> set[Socket]:
        """Replace the ports that a load balancer reserves. Returns the ports that have changed."""
        before = self._kept.pop(key, set())
        if sockets:
            self._kept[key] = sockets
        self._keepers.update(sockets)
        _discount(self._keepers, before)
        return before ^ sockets

    def _is_kept_by_another(self, key: Key, socket: Socket) -> bool:
        if self.is_excluded or socket.address not in self._nodes.get(self._node, ()):
            return False
        own = self._kept.get(key, ())
        return any(each in self._keepers and each not in own for each in (socket, socket._replace(address="")))

    def _claimants(self, node_ports: Iterable[str]) -> Iterator[Key]:
        """The Services that have these ports on any address of this host."""
        for port in node_ports:
            keys = (port, *(f"{address} . {port}" for address in self._own))
            yield from filter(None, (self._claims.get("", key) for key in keys))

    def denied(self, service: Service) -> dict[Socket, str]:
        """The ports that the Service does not get, each with its owner."""
        return {
            socket: user
            for rank, socket in _requested_sockets(service)
            if (user := self._conflicting_owner(service, rank, socket))
        }

    def _conflicting_owner(self, service: Service, rank: str, socket: Socket) -> str:
        address, protocol, port = socket
        if self._claims.get("", socket.key) != service.key:
            return "another Service"
        if not address:
            if (protocol, port) in self._reserved:
                return CLUSTER
            # A listener on the Service's health check port is no conflict, because that listener is the proxy itself.
            return "" if port == service.health_port else self._public_ports.get((protocol, port), "")
        if address in service.virtual:
            return ""
        anywhere = Socket("", protocol, port)
        if rank == ASSIGNED and not service.balanced and address not in self._node_addresses:
            # Ignore wildcard listeners such as sshd. The address belongs to the Service, even if a program such as
            # kube-vip has added it to one of the host's links.
            is_cluster = address in self._own and socket in self._host.servers
            return CLUSTER if is_cluster else PROGRAM if socket in self._host.listeners else ""
        if not self._host.servers.isdisjoint((socket, anywhere)):
            return CLUSTER
        if address not in self._own:
            return ""
        if user := self._host_owner(socket):
            return user
        if not self._host.host_ports.isdisjoint((socket, anywhere)):
            return "a pod"
        if rank == CHOSEN and self._is_kept_by_another(service.key, socket):
            return "another Service"
        return "" if self._claims.get("", anywhere.key) in (None, service.key) else "another Service"

    def _host_owner(self, socket: Socket) -> str:
        if socket[1:] in self._reserved:
            return CLUSTER
        return "" if self._host.listeners.isdisjoint((socket, socket._replace(address=""))) else PROGRAM

    def denied_host_ports(self) -> Iterator[tuple[Socket, Socket, str]]:
        """Yields (the pod's hostPort, the host's socket that it would take, the owner of that socket)."""
        used = self._reserved | {each[1:] for each in self._host.listeners}
        for wanted in sorted(each for each in self._host.host_ports if each[1:] in used):
            for address in sorted(self._own & {wanted.address} if wanted.address else self._own):
                if user := self._host_owner(socket := wanted._replace(address=address)):
                    yield wanted, socket, user


def _discount[T](counts: Counter[T], items: Iterable[T]) -> None:
    for each in items:
        counts[each] -= 1
        if not counts[each]:
            del counts[each]


def _requested_sockets(service: Service) -> Iterator[tuple[str, Socket]]:
    if not service.has_rules:
        return
    if service.health_port:
        yield ASSIGNED, Socket("", "tcp", service.health_port)
    for port in service.ports:
        if port.node_port:
            yield ASSIGNED, Socket("", port.protocol, port.node_port)
        for address in service.addresses_for(port):
            yield ASSIGNED if address in service.balancers else CHOSEN, Socket(address, port.protocol, port.port)


def denial_message(socket: Socket, user: str) -> str:
    port = f"port {socket.port}/{socket.protocol.upper()}"
    return f"{f'{port} of {socket.address}' if socket.address else f'node {port}'} is ignored: {user} uses it"
