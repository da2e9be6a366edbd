"""Cluster DNS on this node: feeds the records of Services and endpoints to the core's DNS server, and assigns the DNS
address to the node.

The Service kube-dns has the same cluster address on all nodes, and each node answers queries itself. The address is
assigned to an unconnected link of the node, so that queries from the node and its pods are delivered locally.

The server does not bind port 53, because the host may run a DNS server that listens on all addresses, such as dnsmasq.
The two would conflict, whichever starts first. So the table `ip knarr-dns` redirects the queries to another port.

Nodes with kube-proxy use the network address of their pod range for DNS. The table also redirects the queries that are
sent to that address.
"""

import re
import socket
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address, ip_network
from pathlib import Path

from knarr import _core
from knarr.network.dns_upstreams import Server, is_public_name
from knarr.network.elements import Difference, Elements
from knarr.network.linux.conntrack import is_stale_flow
from knarr.network.linux.links import LINK, ip, ip_json, list_links
from knarr.network.nft import Nft, Table
from knarr.network.pod_routes.link_monitor import LinkMonitor
from knarr.network.pod_routes.rtnetlink import ADDRESS_GROUP, LINK_GROUP
from knarr.network.services import Backends, Key, Service
from knarr.network.stale_flows import delete_stale_flows

PORT = 53
LISTEN_PORTS = range(10053, 10063)
SPARE_ADDRESS = "169.254.53.10"
"""Beside kube-proxy the server listens here, because kube-proxy rejects packets to unknown ports of a cluster IP."""
HINT = f"cluster DNS needs nftables and a free port from {LISTEN_PORTS[0]} to {LISTEN_PORTS[-1]}; see `ss -lntup`"

StubDomains = Mapping[str, Sequence[tuple[str, int]]]
"""The addresses and ports of the servers, by domain."""


class DnsTable(Table):
    """Redirects queries to the DNS server's port. This table runs before other NAT rules, such as for hostPort 53."""

    name = "knarr-dns"

    def __init__(self, nft: Nft, address: str, port: int, others: Sequence[str] = ()) -> None:
        """Redirect a query to `port` if its destination is `address` or is in `others`."""
        super().__init__(nft)
        self._address = address
        self._port = port
        self.others = others

    def base(self) -> list[str]:
        addresses = ", ".join([self._address, *self.others])
        queries = f"ip daddr {{ {addresses} }} meta l4proto {{ tcp, udp }} th dport {PORT}"
        return self.replacement(f"""
    chain queries {{ {queries} dnat to {self._address}:{self._port}; }}
    chain prerouting {{ type nat hook prerouting priority -110; jump queries; }}
    chain output {{ type nat hook output priority -110; jump queries; }}
""")

    def changed(self, changes: Difference, replaced: bool) -> None:
        targets = {(each, PORT): {(self._address, self._port)} for each in (self._address, *self.others)}
        delete_stale_flows(lambda flow: is_stale_flow(flow, targets))


class ClusterDns:
    """Serves the names below `domain` at `address`. Implements `service_state.DnsRecords` and
    `dns_upstreams.Forwarder`."""

    def __init__(
        self, domain: str, resolv_conf: Path, address: str, nft: Nft, stub_domains: StubDomains | None = None
    ) -> None:
        self._server = _core.Dns(domain)
        self._domain = domain
        self._underscore_names: dict[Key, str] = {}
        self.resolv_conf = resolv_conf
        self._address = address
        self._nft = nft
        self._stub_domains = {name: list(servers) for name, servers in (stub_domains or {}).items()}
        self.upstreams: Mapping[str, Sequence[Server]] = {}  # by stub domain; "" for all other names
        self._namespaces: set[str] = set()
        self._table: DnsTable | None = None
        self._ports: dict[str, int] = {}
        self._alias: str | None = None
        self._links = LinkMonitor(LINK_GROUP | ADDRESS_GROUP)

    def configure(self, pod_cidrs: Iterable[str] = (), other_proxy: bool = False) -> None:
        """Read the upstream servers again, and set up whatever is missing. Raises OSError, NftError."""
        upstreams = [(each, PORT) for each in read_nameservers(self.resolv_conf) if each != self._address]
        self._server.set_upstreams(upstreams, self._stub_domains)
        self.upstreams = {"": upstreams, **self._stub_domains}
        target = SPARE_ADDRESS if other_proxy else self._address
        self._set_addresses({self._address, target})
        if target not in self._ports:
            self._ports[target] = self._listen(target)
        ranges = [ip_network(each, strict=False) for each in pod_cidrs]
        others = [str(each.network_address) for each in ranges if each.version == 4]
        others += [self._address] if other_proxy else []
        if self._table is None or self._table.others != others:
            self._table = DnsTable(self._nft, target, self._ports[target], others)
        self._table.apply(Elements())

    def _listen(self, address: str) -> int:
        for port in LISTEN_PORTS[:-1]:
            with suppress(OSError):
                self._server.listen(address, port)
                return port
        self._server.listen(address, LISTEN_PORTS[-1])
        return LISTEN_PORTS[-1]

    def withdraw(self) -> None:
        """Stop answering at the DNS address, so that a Service's pods can answer instead. `configure` undoes this.
        Raises OSError, NftError."""

        def remove_table() -> None:
            self._nft.remove(table)
            delete_stale_flows(
                lambda flow: flow.sent_to == (self._address, PORT) and flow.answered_by[1] in LISTEN_PORTS
            )

        self.upstreams = {}
        table = f"{DnsTable.family} {DnsTable.name}"
        if self._table is not None:
            remove_table()
            self._table = None
        self._nft.check_if_changed(table, remove_table)
        self._set_addresses(set())

    def _set_addresses(self, addresses: set[str]) -> None:
        self._links.check_if_changed(lambda: self._configure_link(addresses), addresses)

    def _configure_link(self, addresses: set[str]) -> None:
        """Create or repair the DNS link. A new link gets the old alias, which marks the namespace as this node's."""
        link = next(iter(ip_json("address", "show", "dev", LINK)), {})
        if not link:
            ip("link", "add", LINK, "type", "bridge")
            ip("link", "set", LINK, "alias", self._alias or "")
        elif self._alias is None:
            self._alias = next((each.get("ifalias", "") for each in list_links("show", "dev", LINK)), "")
        present = {each.get("local") for each in link.get("addr_info", ())} & {self._address, SPARE_ADDRESS}
        for address in addresses ^ present:
            ip("address", "replace" if address in addresses else "delete", f"{address}/32", "dev", LINK)
        if "UP" not in link.get("flags", ()):
            ip("link", "set", LINK, "up")

    def take_outcomes(self) -> Mapping[str, tuple[int, int, list[str]]]:
        return self._server.take_outcomes()

    def has_public_name(self, names: Collection[str]) -> bool:
        """Whether any of these forwarded names is a public name, and not a failed guess at a name in the cluster."""
        search_domains = read_search_domains(self.resolv_conf)
        outside = (name for name in names if f".{self._domain}." not in name)
        return any(is_public_name(name, search_domains, self._namespaces) for name in outside)

    def set_clients(self, namespaces: dict[str, str]) -> None:
        """Set the namespace of each local pod address, so that the server can limit queries per namespace."""
        self._server.set_clients(namespaces)

    def put(self, service: Service, backends: Backends) -> None:
        self._set_underscore_name(service.key, service.underscore_name)
        if service.external_name:
            self._server.put_external(service.namespace, service.name, service.external_name)
        elif service.is_healthy_first:
            self._server.put_healthy_first(service.namespace, service.name, *split_by_health(backends))
        elif service.headless:
            self._server.put_headless(service.namespace, service.name, named_endpoints(service, backends))
        else:
            ports = [(port.name, port.protocol, port.port) for port in service.ports]
            endpoints = named_endpoints(service, backends)
            self._server.put_cluster(service.namespace, service.name, service.cluster_addresses, ports, endpoints)

    def remove(self, key: Key) -> None:
        self._server.remove(*key)
        self._set_underscore_name(key, "")

    def _set_underscore_name(self, key: Key, alias: str) -> None:
        namespace, name = key
        if (earlier := self._underscore_names.pop(key, alias)) != alias:
            self._server.remove(namespace, earlier)
        if alias:
            self._underscore_names[key] = alias
            self._server.put_external(namespace, alias, f"{name}.{namespace}.svc.{self._domain}")

    def put_namespace(self, name: str, is_isolated: bool = False) -> None:
        """is_isolated: the searches of other namespaces' pods must skip this namespace's Services."""
        self._namespaces.add(name)
        if is_isolated:
            self._server.put_isolated_namespace(name)
        else:
            self._server.put_namespace(name)

    def remove_namespace(self, name: str) -> None:
        self._namespaces.discard(name)
        self._server.remove_namespace(name)


Ports = tuple[tuple[str, str, int], ...]
NamedEndpoint = tuple[str, str, Ports]  # address, hostname, ports


def split_by_health(backends: Backends) -> tuple[list[NamedEndpoint], list[NamedEndpoint]]:
    """The endpoints that the Service's name resolves to, and the other endpoints that are not terminating.

    The name resolves to the best endpoints, ranked first by health and then by not terminating. Health is read from
    `serving`, because a Service that publishes unready pods marks all its endpoints as `ready`.
    """
    ranked = [
        ((not endpoint.serving, endpoint.terminating), (endpoint.address, endpoint.hostname, each.ports))
        for _, each in sorted(backends.slices.items())
        for endpoint in each.endpoints
    ]
    best = min((rank for rank, _ in ranked), default=None)
    others = [named for rank, named in ranked if rank != best and not rank[1]]
    return [named for rank, named in ranked if rank == best], others


def named_endpoints(service: Service, backends: Backends) -> list[NamedEndpoint]:
    """The endpoints that get a DNS name."""
    return [
        (endpoint.address, endpoint.hostname, each.ports)
        for _, each in sorted(backends.slices.items())
        for endpoint in each.endpoints
        if endpoint.ready or service.publish_not_ready
    ]


def read_nameservers(resolv_conf: Path) -> list[str]:
    """The usable DNS servers in a resolv.conf. The zone of a link-local address becomes the index of its link."""
    servers = []
    for server in re.findall(r"^[ \t]*nameserver[ \t]+([^\s#;]+)", _read_or_empty(resolv_conf), re.MULTILINE):
        with suppress(ValueError, OSError):  # not an address, or its link is gone
            address, _, zone = str(ip_address(server)).partition("%")
            if zone:
                address += f"%{zone if zone.isdecimal() else socket.if_nametoindex(zone)}"
            servers.append(address)
    return servers


def read_search_domains(resolv_conf: Path) -> list[str]:
    lines = re.findall(r"^[ \t]*(?:search|domain)[ \t]+(.*)", _read_or_empty(resolv_conf), re.MULTILINE)
    return [each.lower().removesuffix(".") for line in lines for each in line.split()]


def _read_or_empty(resolv_conf: Path) -> str:
    try:
        return resolv_conf.read_text(errors="replace")
    except OSError:
        return ""
