"""Cluster DNS on this node: gives the records of Services and endpoints to the core's DNS server, and assigns its
address.

The Service kube-dns has the same cluster address on all nodes, and each node answers queries itself. The address is
assigned to a link of the node that leads nowhere, so that queries from the node and its pods are delivered locally.

The server does not bind port 53: it would conflict with a server of the host that listens on all addresses, such as
dnsmasq, whichever starts first. The table `ip knarr-dns` redirects the queries to another port.
"""

from __future__ import annotations

import re
import socket
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from knarr import _core
from knarr.network.conntrack import stale
from knarr.network.elements import Difference, Elements
from knarr.network.links import LINK, ip, ip_json, links
from knarr.network.nft import Nft, Table, forget_flows
from knarr.network.services import Backends, Key, Service

PORT = 53
LISTEN_PORTS = range(10053, 10063)
HINT = f"cluster DNS needs nftables and a free port from {LISTEN_PORTS[0]} to {LISTEN_PORTS[-1]}; see `ss -lntup`"


class DnsTable(Table):
    """Redirects queries to the server's port. It comes before other NAT rules, such as those of a hostPort 53."""

    name = "knarr-dns"

    def __init__(self, nft: Nft, address: str, port: int) -> None:
        super().__init__(nft)
        self._address, self._port = address, port

    def base(self) -> list[str]:
        queries = f"ip daddr {self._address} meta l4proto {{ tcp, udp }} th dport {PORT}"
        return self.replacement(f"""
    chain queries {{ {queries} dnat to {self._address}:{self._port}; }}
    chain prerouting {{ type nat hook prerouting priority -110; jump queries; }}
    chain output {{ type nat hook output priority -110; jump queries; }}
""")

    def changed(self, changes: Difference, wanted: Elements) -> None:
        targets = {(self._address, PORT): {(self._address, self._port)}}
        forget_flows(lambda flow: stale(flow, targets))


class ClusterDns:
    """Serves the names below `domain` at `address`. Implements `proxy.Names`."""

    def __init__(self, domain: str, resolv_conf: Path, address: str, nft: Nft) -> None:
        self._server = _core.Dns(domain)
        self._resolv_conf, self._address, self._nft = resolv_conf, address, nft
        self._table: DnsTable | None = None
        self._alias: str | None = None

    def configure(self) -> None:
        """Read the upstream servers again, and set up whatever is missing. Raises OSError, NftError."""
        self._server.set_upstreams([(each, PORT) for each in nameservers(self._resolv_conf) if each != self._address])
        self._configure_link()
        if self._table is None:
            self._table = DnsTable(self._nft, self._address, self._listen())
        self._table.apply(Elements())

    def _listen(self) -> int:
        for port in LISTEN_PORTS[:-1]:
            with suppress(OSError):
                self._server.listen(self._address, port)
                return port
        self._server.listen(self._address, LISTEN_PORTS[-1])
        return LISTEN_PORTS[-1]

    def _configure_link(self) -> None:
        """The alias is the node's claim on the network namespace, so a recreated link gets it back."""
        link = next(iter(ip_json("address", "show", "dev", LINK)), {})
        if not link:
            ip("link", "add", LINK, "type", "bridge")
            ip("link", "set", LINK, "alias", self._alias or "")
        elif self._alias is None:
            self._alias = next((each.get("ifalias", "") for each in links("show", "dev", LINK)), "")
        if not any(each.get("local") == self._address for each in link.get("addr_info", ())):
            ip("address", "replace", f"{self._address}/32", "dev", LINK)
        if "UP" not in link.get("flags", ()):
            ip("link", "set", LINK, "up")

    def put(self, service: Service, backends: Backends) -> None:
        if service.external_name:
            self._server.put_external(service.namespace, service.name, service.external_name)
        elif service.headless:
            self._server.put_headless(service.namespace, service.name, headless(service, backends))
        else:
            ports = [(port.name, port.protocol, port.port) for port in service.ports]
            self._server.put_cluster(service.namespace, service.name, list(service.cluster_addresses), ports)

    def remove(self, key: Key) -> None:
        self._server.remove(*key)

    def put_namespace(self, name: str) -> None:
        self._server.put_namespace(name)

    def remove_namespace(self, name: str) -> None:
        self._server.remove_namespace(name)


Ports = list[tuple[str, str, int]]


def headless(service: Service, backends: Backends) -> list[tuple[str, str, Ports]]:
    """(address, hostname, named ports) of the endpoints that have DNS names: the ready ones, or all if the Service
    publishes not-ready addresses."""
    found: dict[tuple[str, str], Ports] = {}
    for each in backends.slices.values():
        named = [(name, protocol, number) for name, protocol, number in each.ports if name]
        for endpoint in each.endpoints:
            if endpoint.ready or service.publish_not_ready:
                found.setdefault((endpoint.address, endpoint.hostname), []).extend(named)
    return [(address, hostname, sorted(set(ports))) for (address, hostname), ports in sorted(found.items())]


def nameservers(resolv_conf: Path) -> list[str]:
    """The usable DNS servers in a resolv.conf. The zone of a link-local address becomes the index of its link."""
    try:
        text = resolv_conf.read_text(errors="replace")
    except OSError:
        return []
    found = []
    for server in re.findall(r"^[ \t]*nameserver[ \t]+([^\s#;]+)", text, re.MULTILINE):
        with suppress(ValueError, OSError):  # not an address, or its link is gone
            address, _, zone = str(ip_address(server)).partition("%")
            if zone:
                address += f"%{zone if zone.isdecimal() else socket.if_nametoindex(zone)}"
            found.append(address)
    return found
