"""Goal: a real kernel sends packets where the nftables elements say. Method: a node and two pods as network
namespaces on a bridge, with a web server in each pod. The table is loaded in the node's namespace, and requests come
from a pod, from the node, and from outside."""

import ctypes
import os
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from ipaddress import IPv4Interface
from pathlib import Path
from typing import Any

import pytest
from knarr.kits.system import netns
from knarr.network.attachments import Attachment
from knarr.network.elements import Elements, Numbering, service_elements
from knarr.network.linux.links import list_links
from knarr.network.nft import Nft, ServiceTable
from knarr.network.pod_routes import masquerade
from knarr.network.policy.port_guard import PortGuardTable, port_elements
from knarr.network.services import Backends, Endpoint, Service, ServicePort, Slice

from tests.support.polling import eventually
from tests.unit.network.kernel_model import merge_elements

CLONE_NEWNET = 0x40000000
NODE, PODS, OUTSIDE = "kt-node", ("kt-pod1", "kt-pod2"), "kt-out"
POD_ADDRESSES = ("10.244.9.2", "10.244.9.3")
SERVICE, NODE_ADDRESS = "10.96.9.9", "192.0.2.10"


def ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True)


def link(one: str, two: str, address_one: str, address_two: str, names: tuple[str, str]) -> None:
    ip("link", "add", names[0], "netns", one, "type", "veth", "peer", "name", names[1], "netns", two)
    for namespace, name, address in ((one, names[0], address_one), (two, names[1], address_two)):
        if address:
            ip("-n", namespace, "addr", "add", address, "dev", name)
        ip("-n", namespace, "link", "set", name, "up")


@pytest.fixture(scope="module")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    namespaces = (NODE, *PODS, OUTSIDE)
    for name in namespaces:
        subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)
        ip("netns", "add", name)
        ip("-n", name, "link", "set", "lo", "up")
    servers = []
    try:
        ip("-n", NODE, "link", "add", "br0", "type", "bridge")
        ip("-n", NODE, "addr", "add", "10.244.9.1/24", "dev", "br0")
        ip("-n", NODE, "link", "set", "br0", "up")
        sysctls = [
            "net.ipv4.ip_forward=1",
            "net.bridge.bridge-nf-call-iptables=1",
            "net.ipv4.conf.br0.route_localnet=1",
        ]
        subprocess.run(["ip", "netns", "exec", NODE, "sysctl", "-qw", *sysctls], check=True)
        for i, (pod, address) in enumerate(zip(PODS, POD_ADDRESSES, strict=True)):
            link(pod, NODE, f"{address}/24", "", ("eth0", f"veth{i}"))
            ip("-n", NODE, "link", "set", f"veth{i}", "master", "br0")
            subprocess.run(["bridge", "-n", NODE, "link", "set", "dev", f"veth{i}", "hairpin", "on"], check=True)
            ip("-n", pod, "route", "add", "default", "via", "10.244.9.1")
            folder = tmp_path_factory.mktemp(pod)
            (folder / "index.html").write_text(pod)
            command = ["ip", "netns", "exec", pod, "busybox", "httpd", "-f", "-p", "8080", "-h", str(folder)]
            servers.append(subprocess.Popen(command))
        link(OUTSIDE, NODE, "192.0.2.1/24", f"{NODE_ADDRESS}/24", ("eth0", "eth0"))
        ip("-n", NODE, "route", "add", "default", "via", "192.0.2.1")
        yield
    finally:
        for server in servers:
            server.kill()
            server.wait()
        for name in namespaces:
            subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)


@pytest.fixture(scope="module")
def in_node(hosts: None) -> Iterator[Callable[..., Any]]:
    """Runs a function on a thread in the node's namespace."""

    def enter() -> None:
        descriptor = os.open(f"/run/netns/{NODE}", os.O_RDONLY)
        if ctypes.CDLL(None, use_errno=True).setns(descriptor, CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "setns")
        os.close(descriptor)

    with ThreadPoolExecutor(1, initializer=enter) as pool:
        yield lambda function, *arguments: pool.submit(function, *arguments).result()


def fetch(namespace: str, url: str) -> str:
    """The page, or curl's exit code: 7 for refused, 28 for no response."""
    command = ["ip", "netns", "exec", namespace, "curl", "-s", "-m", "3", url]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.stdout if done.returncode == 0 else str(done.returncode)


def several(namespace: str, url: str, count: int = 24) -> set[str]:
    return {fetch(namespace, url) for _ in range(count)}


def backends(*indexes: int) -> Backends:
    endpoints = tuple(Endpoint(POD_ADDRESSES[i], local=True) for i in indexes)
    return Backends({"a": Slice("d", "a", "web", 4, (("", "tcp", 8080),), endpoints)})


def service(**changes: Any) -> Service:
    port = ServicePort("", "tcp", 80, 30080)
    return Service("d", "web", cluster_addresses=(SERVICE,), ports=(port,), **changes)


def test_packets_go_where_the_elements_say(in_node: Callable[..., Any]) -> None:
    table: ServiceTable = in_node(lambda: ServiceTable(Nft(), "10.244.0.0/16"))
    numbering: Numbering = {}

    def apply(what: Service, behind: Backends) -> int:
        touched: int = in_node(table.apply, service_elements(what, behind, numbering))
        return touched

    url, node_url = f"http://{SERVICE}/", f"http://{NODE_ADDRESS}:30080/"
    wait_for_servers()

    apply(service(), backends(0, 1))
    assert several(NODE, url) == set(PODS), "from the node, to each endpoint"
    assert several(PODS[0], url) == set(PODS), "from a pod, itself among them"
    assert several(OUTSIDE, node_url) == set(PODS), "from outside by the node's port"
    assert fetch(NODE, node_url) in PODS, "from the node by its own port"
    assert fetch(PODS[0], node_url) in PODS, "from a pod by the node's port"

    assert apply(service(), backends(0, 1)) == 0, "nothing changed, nothing is touched"
    touched = apply(service(), backends(1))
    assert touched < 12
    assert several(PODS[0], url, 6) == {PODS[1]}

    apply(service(), Backends())
    assert fetch(PODS[0], url) == "7", "without endpoints it is refused, at once"
    assert fetch(NODE, url) == "7"
    assert fetch(OUTSIDE, node_url) == "7"
    assert fetch(PODS[0], f"http://{SERVICE}:81/") == "7", "a port that the Service has not"

    apply(service(affinity_seconds=60), backends(0, 1))
    assert len(several(PODS[0], url)) == 1, "a client stays with its endpoint"
    apply(service(affinity_seconds=2), backends(0, 1))
    for _ in range(2):
        fetch(PODS[1], url)
        time.sleep(1.2)
    remembered = subprocess.run(
        ["ip", "netns", "exec", NODE, "nft", "list", "map", "ip", "knarr", "affinity_d"], capture_output=True, text=True
    )
    assert f"{POD_ADDRESSES[1]} . {SERVICE}" in remembered.stdout, "as long as it comes again in time"

    balancer = {"external_addresses": (NODE_ADDRESS,), "guarded": (NODE_ADDRESS,)}
    for sources, answer in (
        (("192.0.2.0/28", "10.9.0.0/16"), PODS[0]),
        (("10.9.0.0/16",), "28"),
        (("fd00::/8",), "28"),
    ):
        apply(service(**balancer, sources=sources), backends(0))
        assert fetch(OUTSIDE, f"http://{NODE_ADDRESS}/") == answer, sources
    assert fetch(OUTSIDE, node_url) == PODS[0], "node ports are open to everybody"

    in_node(table.remove)
    listed = subprocess.run(["ip", "netns", "exec", NODE, "nft", "list", "ruleset"], capture_output=True, text=True)
    assert "table ip knarr" not in listed.stdout


@pytest.mark.parametrize(("who", "url"), [(NODE, f"http://{SERVICE}/"), (OUTSIDE, f"http://{NODE_ADDRESS}:30080/")])
def test_a_client_with_affinity_moves_only_if_its_own_endpoint_goes(
    in_node: Callable[..., Any], who: str, url: str
) -> None:
    table: ServiceTable = in_node(lambda: ServiceTable(Nft(), "10.244.0.0/16"))
    numbering: Numbering = {}

    def reached(*indexes: int) -> set[str]:
        in_node(table.apply, service_elements(service(affinity_seconds=600), backends(*indexes), numbering))
        return several(who, url, 12)

    wait_for_servers()
    try:
        assert reached(0) == reached(0, 1) == {PODS[0]}
        assert reached(1) == {PODS[1]}, "it has taken the number of the first"
        assert reached(0, 1) == {PODS[1]}, "the client does not return to an endpoint that came back"
        numbering.clear()
        assert reached(0, 1) == {PODS[1]}, "the endpoints have swapped their numbers"
    finally:
        in_node(table.remove)


NAME = """
import socket, sys
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
    server.bind(("", 5353))
    while True:
        server.sendto(sys.argv[1].encode(), server.recvfrom(9)[1])
"""
ASK = """
import socket, sys
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
    client.bind(("", 5555))
    client.settimeout(0.2)
    for line in sys.stdin:
        try:
            client.sendto(b"?", (sys.argv[1], int(sys.argv[2])))
            print(client.recv(99).decode(), flush=True)
        except OSError:
            print("", flush=True)
"""


@pytest.mark.parametrize(
    ("who", "address", "port"), [(PODS[0], SERVICE, 53), (NODE, SERVICE, 53), (OUTSIDE, NODE_ADDRESS, 30053)]
)
def test_a_client_of_udp_leaves_an_endpoint_that_is_gone(
    in_node: Callable[..., Any], who: str, address: str, port: int
) -> None:
    """Clients that send from one port all the time, as resolvers and log senders do."""
    command = ["ip", "netns", "exec"]
    pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    started = [subprocess.Popen([*command, pod, sys.executable, "-c", NAME, pod]) for pod in PODS]
    client = subprocess.Popen([*command, who, sys.executable, "-c", ASK, address, str(port)], **pipes)
    started.append(client)

    def ask() -> str:
        assert client.stdin is not None and client.stdout is not None
        client.stdin.write("\n")
        client.stdin.flush()
        return str(client.stdout.readline().strip())

    def behind(*indexes: int) -> Backends:
        endpoints = tuple(Endpoint(POD_ADDRESSES[i], local=True) for i in indexes)
        return Backends({"a": Slice("d", "a", "dns", 4, (("", "udp", 5353),), endpoints)})

    ports = (ServicePort("", "udp", 53, 30053),)
    asked = Service("d", "dns", cluster_addresses=(SERVICE,), ports=ports)
    table: ServiceTable = in_node(lambda: ServiceTable(Nft(), "10.244.0.0/16"))
    try:
        for i, pod in enumerate(PODS):
            in_node(table.apply, service_elements(asked, behind(i), {}))
            eventually(lambda pod=pod: ask() == pod)
        in_node(table.apply, service_elements(asked, behind(0, 1), {}))
        assert {ask() for _ in range(8)} == {PODS[1]}, "what another endpoint comes to stays"
        # a newly started one knows only the current state
        table = in_node(lambda: ServiceTable(Nft(), "10.244.0.0/16"))
        in_node(table.apply, service_elements(asked, behind(0), {}))
        eventually(lambda: ask() == PODS[0])
        in_node(table.apply, service_elements(asked, Backends(), {}))
        assert {ask() for _ in range(8)} == {""}
    finally:
        in_node(table.remove)
        for process in started:
            process.kill()
            process.wait()


WHO = """
import socket
with socket.create_server(("", 9000)) as server:
    while True:
        with server.accept()[0] as peer:
            peer.sendall(peer.getpeername()[0].encode())
"""


def test_what_leaves_the_pod_network_bears_the_nodes_address(in_node: Callable[..., Any]) -> None:
    """Servers that say whom they see; the one outside knows no way back to a pod."""
    command = ["ip", "netns", "exec"]
    servers = [subprocess.Popen([*command, name, sys.executable, "-c", WHO]) for name in (OUTSIDE, PODS[1])]

    def seen(address: str) -> str:
        ask = [*command, PODS[0], "timeout", "1", "busybox", "nc", address, "9000"]
        return subprocess.run(ask, capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL).stdout

    try:
        for _ in range(2):  # loading it again changes nothing
            in_node(masquerade.load, "br0", ("10.244.9.0/24", "fd00:9::/64"), "10.244.0.0/16")
        assert eventually(lambda: seen("192.0.2.1")) == NODE_ADDRESS
        assert eventually(lambda: seen(POD_ADDRESSES[1])) == POD_ADDRESSES[0], "no masquerading among pods"
        for _ in range(2):
            in_node(masquerade.remove, "br0")
        assert seen("192.0.2.1") == ""
    finally:
        for server in servers:
            server.kill()
            server.wait()


def wait_for_servers() -> None:
    for pod, address in zip(PODS, POD_ADDRESSES, strict=True):
        eventually(lambda pod=pod, address=address: fetch(NODE, f"http://{address}:8080/") == pod)


def test_a_nodes_own_address_stays_its_own(in_node: Callable[..., Any], tmp_path: Path) -> None:
    """An external address of a Service may belong to a node. The Service then gets its own port there, and the node
    keeps all others."""
    (tmp_path / "index.html").write_text("the node")
    command = ["ip", "netns", "exec", NODE, "busybox", "httpd", "-f", "-p", "8090", "-h", str(tmp_path)]
    server = subprocess.Popen(command)
    table: ServiceTable = in_node(lambda: ServiceTable(Nft(), "10.244.0.0/16"))
    outside, url = service(external_addresses=(NODE_ADDRESS,)), f"http://{NODE_ADDRESS}"
    try:
        wait_for_servers()
        for behind, answer in ((backends(0), PODS[0]), (Backends(), "7")):
            in_node(table.apply, service_elements(outside, behind, {}))
            for client in (OUTSIDE, NODE, PODS[1]):
                assert fetch(client, f"{url}:8090/") == "the node"
                assert fetch(client, f"{url}:80/") == answer
    finally:
        in_node(table.remove)
        server.kill()
        server.wait()


def test_the_rule_of_a_host_port_does_not_get_a_port_that_the_host_owns(in_node: Callable[..., Any]) -> None:
    """Nothing listens on the node, so it refuses what it gets. From 127.0.0.1, the rules work as portmap's do."""
    table, rule = ServiceTable(Nft(), "10.244.0.0/16"), f"tcp dport 8091 dnat to {POD_ADDRESSES[0]}:8080"
    hooks = {"prerouting": rule, "output": rule, "postrouting": "ip saddr 127.0.0.1 masquerade"}
    chains = [f"chain {hook} {{ type nat hook {hook} priority -100; {text}; }};" for hook, text in hooks.items()]
    wait_for_servers()
    try:
        in_node(table.nft.run, f"table ip portmap {{ {' '.join(chains)} }}")
        for owned, answer in (({}, PODS[0]), ({f"{NODE_ADDRESS} . tcp . 8091": ""}, "7")):
            in_node(table.apply, Elements({"host_owned": owned}))
            assert {fetch(client, f"http://{NODE_ADDRESS}:8091/") for client in (OUTSIDE, NODE, PODS[1])} == {answer}
        assert fetch(NODE, "http://127.0.0.1:8091/") == PODS[0]
    finally:
        in_node(table.nft.remove, "ip portmap")
        in_node(table.remove)


def test_a_change_to_one_of_a_thousand_services_touches_only_its_elements(in_node: Callable[..., Any]) -> None:
    def thousand(ports: int) -> Any:
        parts = []
        for n in range(1000):
            one = Service(
                "d",
                f"s{n}",
                cluster_addresses=(f"10.97.{n // 250}.{n % 250 + 1}",),
                ports=(ServicePort("", "tcp", 80),),
            )
            count = 3 if n else ports
            ends = tuple(Endpoint(f"10.244.{n // 250}.{i + 1}") for i in range(count))
            behind = Backends({"a": Slice("d", "a", f"s{n}", 4, (("", "tcp", 8080),), ends)})
            parts.append(service_elements(one, behind, {}))
        return merge_elements(parts)

    table: ServiceTable = in_node(lambda: ServiceTable(Nft(), "10.244.0.0/16"))
    try:
        in_node(table.apply, thousand(3))
        touched = in_node(table.apply, thousand(2))
    finally:
        in_node(table.remove)
    assert touched <= 6


def packet_socket(namespace: str) -> socket.socket:
    with open(f"/run/netns/{namespace}") as file, netns.inside_namespace(file.fileno()):
        made = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
        made.bind(("eth0", 3))  # all protocols
    made.settimeout(30)
    return made


def ipv4_header(source: str, target: str) -> bytes:
    """The Ethernet type and header for 8 bytes of an experimental protocol."""
    header = struct.pack("!HHIBBH4s4s", 0x4500, 28, 0, 64, 253, 0, socket.inet_aton(source), socket.inet_aton(target))
    checksum = -sum(struct.unpack("!10H", header)) % 0xFFFF
    return b"\x08\x00" + header[:10] + checksum.to_bytes(2) + header[12:]


@pytest.mark.parametrize("name", ["services", "masquerading"])
def test_a_pod_does_not_reach_the_nodes_loopback(in_node: Callable[..., Any], name: str) -> None:
    """Each packet ends with its name. The last one is always allowed, and ends the wait for the others."""
    pods, own, gateway = "10.244.0.0/16", POD_ADDRESSES[0], "10.244.9.1"
    table = ServiceTable(Nft(), pods) if name == "services" else masquerade.MasqueradeTable(Nft(), "br0", pods)
    packets = {b"to local": (own, "127.0.0.1"), b"as local": ("127.0.0.2", gateway), b"ordinary": (own, gateway)}
    (bridge,) = in_node(list_links, "show", "br0")
    with packet_socket(PODS[0]) as sender, in_node(socket.socket, socket.AF_INET, socket.SOCK_RAW, 253) as receiver:
        receiver.settimeout(30)
        ethernet = bytes.fromhex(bridge["address"].replace(":", "")) + sender.getsockname()[4]

        def delivered() -> set[bytes]:
            for text, addresses in packets.items():
                sender.send(ethernet + ipv4_header(*addresses) + text)
            return set(iter(lambda: receiver.recv(99)[-8:], b"ordinary"))

        assert b"to local" in delivered()
        try:
            in_node(table.apply, Elements())
            assert not delivered()
        finally:
            in_node(table.remove)


def test_a_guarded_pod_sends_only_ipv4_from_its_own_addresses(in_node: Callable[..., Any]) -> None:
    """Each frame ends with its name. The last one is always allowed, and ends the wait for the others."""
    (own, peer), false = POD_ADDRESSES, "10.244.9.77"
    with packet_socket(PODS[0]) as sender, packet_socket(PODS[1]) as receiver:
        macs = [each.getsockname()[4] for each in (sender, receiver)]
        ethernet, link_local = macs[1] + macs[0], socket.inet_pton(socket.AF_INET6, "fe80::1")
        frames = {
            b"false ip": ethernet + ipv4_header(false, peer),
            b"falsemac": macs[1] + b"\x02false" + ipv4_header(own, peer),
            b"falsearp": ethernet
            + bytes.fromhex("08060001080006040002")
            + macs[0]
            + socket.inet_aton(false)
            + bytes(10),
            b"in ipv6 ": ethernet + bytes.fromhex("86dd600000000008fd40") + link_local * 2,
            b"in vlan ": ethernet + bytes.fromhex("81000000") + ipv4_header(own, peer),
            b"to all  ": ethernet + ipv4_header(own, "10.244.9.255"),
            b"ordinary": ethernet + ipv4_header(own, peer),
        }

        def delivered() -> set[bytes]:
            for name, frame in frames.items():
                sender.send(frame + name)
            seen: set[bytes] = set()
            while b"ordinary" not in seen:
                frame, (_, _, kind, *_) = receiver.recvfrom(2000)
                if kind != socket.PACKET_OUTGOING:
                    seen.add(frame[-8:])
            return seen & frames.keys()

        assert delivered() == frames.keys()
        table, gateway = PortGuardTable(Nft()), IPv4Interface("10.244.9.1/24")
        pods = [
            Attachment("", f"veth{i}", macs[i].hex(":"), "", POD_ADDRESSES[i], gateway, "", "", [], {}) for i in (0, 1)
        ]
        try:
            in_node(table.apply, port_elements(pods, isolated={peer}))
            assert delivered() == {b"ordinary"}
            ip("-n", PODS[0], "neigh", "flush", "all")
            wait_for_servers()
            assert fetch(PODS[0], f"http://{peer}:8080/") == PODS[1]
        finally:
            in_node(table.remove)
