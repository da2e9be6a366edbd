"""A Linux host in memory. `install` puts it behind every edge of knarr.network, so that no test reaches the real one.

The code runs on the host of its context, as it runs in the network namespace of its thread. Hosts that share a
`segment` get each other's Ethernet frames.
"""

import asyncio
import errno
import functools
import importlib
import json
import math
import pkgutil
import socket
import struct
import subprocess
import time
from contextvars import ContextVar
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import knarr.network
from knarr.network import attachments, claim, dns, firewall, nft, replacements
from knarr.network.attachments import LocalPod
from knarr.network.linux import kernel, links, listeners
from knarr.network.linux.netlink import NETFILTER, encode_attribute
from knarr.network.pacing import Pacer
from knarr.network.service_proxy.health import HealthPorts
from knarr.network.virtual import link as virtual_link

from tests.unit.network.fakes import programs
from tests.unit.network.fakes.nftables import FakeNftables
from tests.unit.network.fakes.sockets import FakeSocket, address_message, message, neighbour_message, route_message

MODULES = [
    importlib.import_module(each.name) for each in pkgutil.walk_packages(knarr.network.__path__, "knarr.network.")
]
current_host = ContextVar("current_host")


class Address(NamedTuple):
    ip: str
    prefix: int
    label: bytes
    expiry: float
    flags: int = 0


class Flow(NamedTuple):
    client: tuple
    sent_to: tuple
    answered_by: tuple
    status: int = 0x6  # replied and assured
    protocol: int = 17


@dataclass
class Link:
    name: str
    index: int
    mac: str = "02:00:00:00:00:00"
    mtu: int = 1500
    flags: set = field(default_factory=lambda: {"UP"})
    kind: int = 1  # Ethernet
    alias: str = ""
    master: str | None = None
    hairpin: bool = False
    local: str | None = None  # of a tunnel
    addresses: dict = field(default_factory=dict)

    def current_addresses(self):
        return [each for each in self.addresses.values() if each.expiry > time.monotonic()]


class FakeDnsServer:
    def __init__(self, _domain):
        self.host = current_host.get()
        self.host.dns = self
        self.listening = []
        self.records = {}
        self.namespaces = set()
        self.upstreams = self.clients = None
        self.take_outcomes = dict
        self.put_namespace = self.put_isolated_namespace = self.namespaces.add
        self.remove_namespace = self.namespaces.discard
        self.put_cluster = self.put_headless = self.put_healthy_first = self.put_external = self._put

    def listen(self, address, port):
        if port in self.host.used_ports or (address, port) in self.listening or address not in self.host.addresses():
            raise OSError(errno.EADDRINUSE, "Address already in use")
        self.listening.append((address, port))

    def set_upstreams(self, upstreams, _stub_domains):
        self.upstreams = upstreams

    def set_clients(self, clients):
        self.clients = clients

    def _put(self, _namespace, name, *data):
        self.records[name] = data

    def remove(self, _namespace, name):
        self.records.pop(name, None)


class FakeHost:
    def __init__(self, directory, number=1, segment=None):
        self.directory = directory
        self.segment = [] if segment is None else segment
        self.segment.append(self)
        self.sockets = []
        self.links = {}
        self.routes = {}  # the gateway, link and protocol of each network
        self.local_routes = []
        self.unreachable = set()
        self.neighbours = {}
        self.flows = []
        self.filter_rules = []
        self.nat_rules = []
        self.pods = []
        self.tcp_listeners = []
        self.used_ports = set()
        self.servers = {}
        self.unbindable = set()
        self.ping_bytes = {}  # the largest ping that each address answers
        self.connections = {}  # the errno of a connection to each address
        self.frames = []  # those sent
        self.commands = []
        self.changes = []  # the commands that change something
        self.failing = ""  # a part of the commands that fail
        self.missing_programs = set()
        self.iptables_version = "iptables v1.8.9 (legacy)"
        self.netlink_error = 0
        self.is_root = self.has_sock_diag = True
        self.generation = self.route_dumps = self.flow_scans = self.releases = self._last_index = 0
        self.nft = FakeNftables(self._announce_tables)
        self.add_address(self.add_link("lo", kind=772), "127.0.0.1", 8)
        self.add_address(self.add_link("eth0", mac=f"02:00:00:00:00:{number:02x}"), f"192.0.2.{number}", 24)

    def ip(self, command):
        programs.ip(self, command.split())

    def addresses(self, link=None):
        chosen = [self.links[link]] if link else self.links.values()
        return {address.ip for each in chosen for address in each.current_addresses()}

    def gateways(self):
        return {network: (route[0], self.link_at(route[1]).name) for network, route in self.routes.items()}

    def has_route(self, address):
        return any(ip_address(address) in ip_network(each) for each in self.routes)

    def set_sysctl(self, name, value):
        (self.directory / "sys" / name).parent.mkdir(parents=True, exist_ok=True)
        (self.directory / "sys" / name).write_text(f"{value}\n")

    def sysctl(self, name):
        return int((self.directory / "sys" / name).read_text())

    def set_connection_usage(self, used, size):
        self.set_sysctl("net/netfilter/nf_conntrack_count", used)
        self.set_sysctl("net/netfilter/nf_conntrack_max", size)

    def start_pod(self, item, bridge="knarr0", ports=(), result=True):
        """Do what the runtime and the CNI plugins do. Without a bridge, the pod is attached by macvlan."""
        name = item["metadata"]["name"]
        address, *ipv6 = (each["ip"] for each in item["status"]["podIPs"])
        self.pods.append(LocalPod(item, name, (address, *ipv6)))
        gateway = f"{address.rpartition('.')[0]}.1"
        interfaces = [{"name": "eth0", "mac": "02:00:00:00:01:02", "sandbox": f"/run/netns/{name}"}]
        if bridge:
            interfaces = [{"name": bridge, "mac": "02:00:00:00:01:01"}, {"name": f"veth-{name}"}, *interfaces]
            link = self.links.get(bridge) or self.add_link(bridge, mac="02:00:00:00:01:01")
            self.add_link(f"veth-{name}", master=bridge, hairpin=True)
            self.add_address(link, gateway, 24)
            self.set_route(f"{gateway[:-1]}0/24", ("0.0.0.0", link.index, 2))
        if result:
            described = {"interfaces": interfaces, "ips": [{"address": f"{address}/24", "gateway": gateway}]}
            described["ips"] += [{"address": f"{each}/64", "gateway": f"{each.rpartition(':')[0]}:1"} for each in ipv6]
            record = {"result": described, "capabilityArgs": {"portMappings": [{"hostPort": each} for each in ports]}}
            (self.directory / "results").mkdir(exist_ok=True)
            (self.directory / "results" / f"{name}.json").write_text(json.dumps(record))

    def add_link(self, name, **fields):
        self._last_index += 1
        link = self.links[name] = Link(name, self._last_index, **fields)
        self.announce_link(link)
        return link

    def delete_link(self, link):
        """Its routes and neighbours go without announcements."""
        del self.links[link.name]
        self.routes = {network: route for network, route in self.routes.items() if route[1] != link.index}
        self.neighbours = {key: each for key, each in self.neighbours.items() if each[1] != link.index}
        for port in self.links.values():
            port.master = None if port.master == link.name else port.master
        self.announce_link(link, kind=17)

    def link_at(self, index):
        for link in self.links.values():
            if link.index == index:
                return link
        raise OSError(errno.ENODEV, "No such device")

    def add_address(self, link, ip, prefix, label=b"eth0\0", seconds=math.inf):
        address = link.addresses[ip] = Address(ip, prefix, label, time.monotonic() + seconds)
        self.announce(0x10, message(20, address_message(link, address)))

    def delete_address(self, link, ip):
        self.announce(0x10, message(21, address_message(link, link.addresses.pop(ip))))

    def set_route(self, network, route):
        body = route_message(network, *route or self.routes.pop(network))
        if route:
            self.routes[network] = route
        self.announce(0x40, message(24 if route else 25, body))

    def set_neighbour(self, key, entry):
        body = neighbour_message(*entry or self.neighbours.pop(key))
        if entry:
            self.neighbours[key] = entry
        self.announce(0x4, message(28 if entry else 29, body))

    def announce_link(self, link, kind=16):
        self.announce(0x1, message(kind, struct.pack("=4xi8x", link.index)))

    def announce(self, group, data, protocol=socket.NETLINK_ROUTE):
        for each in self.sockets:
            if (each.family, each.protocol) == (socket.AF_NETLINK, protocol) and (each.address or (0, 0))[1] & group:
                each.deliver(data)

    def lose_announcements(self):
        for each in self.sockets:
            if each.family == socket.AF_NETLINK and each.address:
                each.inbox.clear()
                each.deliver(OSError(errno.ENOBUFS, "No buffer space available"))

    def _announce_tables(self, names):
        self.generation += 1
        for family, name in map(str.split, names):
            header = bytes([{"inet": 1, "ip": 2, "bridge": 7, "ip6": 10}[family], 0, 0, 0])
            self.announce(0x40, message(0xA00, header + encode_attribute(1, f"{name}\0".encode())), NETFILTER)
        self.announce(0x40, message(0xA0F, bytes(4)), NETFILTER)

    def send_frame(self, data, ethertype, destination=b"\xff" * 6, kind=socket.PACKET_BROADCAST):
        """Like a kernel, each host answers ARP requests and neighbour solicitations for its addresses."""
        self.frames.append((ethertype, data))
        source = bytes.fromhex(self.links["eth0"].mac.replace(":", ""))
        for other in self.segment:
            mac = bytes.fromhex(other.links["eth0"].mac.replace(":", ""))
            if other is self or destination not in (mac, b"\xff" * 6, *other.ipv6_groups()):
                continue
            for each in other.sockets:
                if each.address == ("eth0", ethertype):
                    each.deliver((data.ljust(46, b"\0"), ("eth0", ethertype, kind, 1, source)))
            is_question = ethertype == 0x806 and data[7] == 1 and data[14:18] != data[24:28]
            if is_question and socket.inet_ntoa(data[24:28]) in other.addresses():
                other.send_frame(data[:7] + b"\2" + mac + data[24:28] + data[8:18], ethertype, data[8:14])
            is_solicitation = ethertype == 0x86DD and data[40] == 135
            if is_solicitation and str(ip_address(target := data[48:64])) in other.addresses():
                other.send_frame(data[:8] + target + data[8:24] + b"\x88" + data[41:64], ethertype, source)

    def ipv6_groups(self):
        """The hardware addresses of all nodes, and of the solicited nodes."""
        solicited = (b"\xff" + ip_address(each).packed[-3:] for each in self.addresses() if ":" in each)
        return [b"\x33\x33" + each for each in (b"\0\0\0\1", *solicited)]

    def run(self, command, input, env, **_):
        self.commands.append(" ".join(command))
        name = Path(command[0]).name.removesuffix("-legacy")
        if name in self.missing_programs:
            raise FileNotFoundError(errno.ENOENT, "No such file or directory")
        try:
            output = getattr(programs, name.replace("-", "_"))(self, env or list(command[1:]), input)
        except programs.ProgramFailed as error:
            return subprocess.CompletedProcess(command, 1, "", f"{error}\n")
        return subprocess.CompletedProcess(command, 0, output, "")

    def link_index(self, name):
        if name not in self.links:
            raise OSError(errno.ENODEV, "No such device")
        return self.links[name].index

    def ioctl(self, _socket, request, name):
        link = self.link_at(self.link_index(name.rstrip(b"\0").decode()))
        flags = 0x40 * ("UP" in link.flags) | 0x80 * ("NOARP" in link.flags)
        number = flags if request == 0x8913 else link.kind
        return struct.pack("16xH6s", number, bytes.fromhex(link.mac.replace(":", "")))

    def unix_table(self, **_):
        return "".join(f"0: 1 @{each.address[1:]}\n" for each in self.sockets if isinstance(each.address, str))

    async def start_server(self, handler, address, port, **_):
        if port in self.used_ports or port in self.servers:
            raise OSError(errno.EADDRINUSE, "Address already in use")
        self.servers[port] = handler, address
        return SimpleNamespace(close=lambda: self.servers.pop(port))

    async def get(self, port, path="/healthz"):
        """The status and the body of a response from one of `servers`."""
        reader, written, closed = asyncio.StreamReader(), [], asyncio.Event()
        reader.feed_data(f"GET {path} HTTP/1.1\r\n\r\n".encode())

        async def flush():
            await closed.wait()
            written.append(b"")

        writer = SimpleNamespace(get_extra_info=lambda _: None, write=written.append, close=closed.set)
        writer.wait_closed = flush
        writer.transport = SimpleNamespace(abort=lambda: None)
        await self.servers[port][0](reader, writer)
        response, _flushed = written
        return int(response.split()[1]), response.partition(b"\r\n\r\n")[2].decode()


class Replaced:
    """A module with some of its names replaced."""

    def __init__(self, module, **names):
        self._module = module
        vars(self).update(names)

    def __getattr__(self, name):
        return getattr(self._module, name)


def install(patch, first):
    """Replace the edges. Files, such as sysctls, are those of the first host."""
    host = current_host.get
    fake_socket = Replaced(
        socket,
        socket=lambda family=socket.AF_INET, type=0, proto=0: FakeSocket(host(), family, type, proto),
        if_nametoindex=lambda name: host().link_index(name),
        if_indextoname=lambda index: host().link_at(index).name,
        if_nameindex=lambda: [(each.index, each.name) for each in host().links.values()],
    )
    for module in MODULES:
        if hasattr(module, "socket"):
            patch.setattr(module, "socket", fake_socket)

    def release_memory():
        host().releases += 1

    class HealthPortsInVirtualTime(HealthPorts):
        def __init__(self, port, status_port):
            super().__init__(port, time.monotonic, status_port)

    directory = first.directory
    patch.setattr(links, "subprocess", Replaced(subprocess, run=lambda *given, **named: host().run(*given, **named)))
    patch.setattr(nft, "load_libnftables", lambda: host().nft)
    patch.setattr(nft, "_reserved_contexts", {})
    patch.setattr(nft, "release_memory", release_memory)
    patch.setattr(virtual_link, "fcntl", SimpleNamespace(ioctl=lambda *given: host().ioctl(*given)))
    patch.setattr(dns, "_core", SimpleNamespace(Dns=FakeDnsServer))
    patch.setattr(claim, "Path", lambda _: SimpleNamespace(read_text=host().unix_table))
    patch.setattr(asyncio, "start_server", lambda *given, **named: host().start_server(*given, **named))
    patch.setattr(firewall, "_uses_nftables", functools.cache(firewall._uses_nftables.__wrapped__))
    patch.setattr(kernel, "SYSCTL_DIR", directory / "sys")
    usage = [directory / "sys" / each.relative_to("/proc/sys") for each in kernel.CONNECTION_USAGE]
    patch.setattr(kernel, "CONNECTION_USAGE", usage)
    patch.setattr(listeners, "TABLES", directory)
    patch.setattr(replacements, "LEGACY_TABLES", directory / "ip_tables_names")
    patch.setattr(attachments, "LIBCNI_RESULTS", directory / "libcni")
    patch.setattr("knarr.network.service_proxy.proxy.HealthPorts", HealthPortsInVirtualTime)
    patch.setattr(Pacer.__init__, "__defaults__", (lambda: time.monotonic(), lambda: 0.0))  # Computing takes no time.
    first.set_sysctl("net/ipv4/ip_forward", 0)
