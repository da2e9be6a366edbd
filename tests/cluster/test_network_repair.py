"""Goal: what other programs change in the kernel is put back, and nothing is written while nothing has changed.
Method: single rounds of each part, in an empty network namespace. test_pod_network.py shows it with real pods."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import pytest
from knarr.kits import netns
from knarr.network import claim, firewall, routing
from knarr.network.dns import LISTEN_PORTS, ClusterDns
from knarr.network.elements import Elements, elements_of
from knarr.network.nft import Nft, PolicyTable, ServiceTable, probe
from knarr.network.routes import VXLAN_ID, VXLAN_PORT, Peer
from knarr.network.services import Backends, Endpoint, Service, ServicePort, Slice

PODS, DNS = "10.244.0.0/16", "10.96.0.10"
WEB = Service("d", "web", cluster_addresses=("10.96.0.5",), ports=(ServicePort("", "tcp", 80),))
BACKENDS = Backends({"a": Slice("d", "a", "web", 4, (("", "tcp", 8080),), (Endpoint("192.0.2.1"),))})


@pytest.fixture(autouse=True)
def nft() -> Iterator[Nft]:
    with netns.empty():
        shell("ip link add eth0 up type bridge; ip address add 192.0.2.1/24 dev eth0; ip route add default dev eth0")
        made = Nft()
        yield made
        made.close()


def shell(script: str) -> str:
    return subprocess.run(["sh", "-ec", script], check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.mark.parametrize(
    "damage",
    [
        "flush ruleset",
        "flush table ip knarr",
        "flush chain ip knarr pick",
        "flush map ip knarr endpoints",
        "delete element ip knarr addresses { 10.96.0.5 }",
        "insert rule ip knarr services accept",
        "add table ip knarr { flags dormant; }",
    ],
)
def test_a_changed_table_is_restored(nft: Nft, damage: str) -> None:
    table, desired = ServiceTable(nft, PODS), elements_of(WEB, BACKENDS, {})
    table.apply(desired)
    before = shell("nft list ruleset")
    shell(f"nft '{damage}'")
    table.apply(desired)
    assert shell("nft list ruleset") == before


def test_changes_of_other_tables_cause_no_reload(nft: Nft, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("knarr.network.nft_monitor.QUEUE_BYTES", 4096)  # so that our own changes overflow it
    table, desired = ServiceTable(nft, PODS), elements_of(WEB, BACKENDS, {})
    assert table.apply(desired) > 0
    shell("nft add table inet knarr")
    PolicyTable(nft, PODS).apply(Elements({"pods_a": {f"10.244.0.{n}": "" for n in range(250)}}))
    probe()
    assert table.apply(desired) == 0


@pytest.mark.parametrize(("changed", "intact"), [("ip ours", False), ("ip theirs", True)])
def test_a_concurrent_change_is_told_from_our_own(nft: Nft, changed: str, intact: bool) -> None:
    with nft.monitor.own_transaction("ip ours", replaces=True):
        nft.run("add table ip ours; add chain ip ours a")
        shell(f"nft 'add table {changed}; add chain {changed} b'")
    assert nft.monitor.is_intact("ip ours") == intact


def test_a_packet_to_a_service_keeps_its_mark(nft: Nft) -> None:
    ServiceTable(nft, PODS).apply(elements_of(WEB, BACKENDS, {}))
    nft.run("table ip vpn { chain c { type filter hook input priority 0; tcp dport 8080 mark != 0x80001 counter; }; }")
    with socket.create_server(("192.0.2.1", 8080)), socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, 0x80001)
        client.settimeout(30)
        assert client.connect_ex(("10.96.0.5", 80)) == 0
    assert "packets 0" in shell("nft list table ip vpn")


@pytest.mark.parametrize(
    "damage",
    [
        "ip route flush proto 107",
        "ip link delete knarr-vxlan",
        "ip link set knarr-vxlan down",
        "ip link set knarr-vxlan address 02:00:00:00:00:01",
        "ip neigh flush dev knarr-vxlan nud permanent",
        "bridge fdb del 0a:6b:c0:00:02:02 dev knarr-vxlan",
    ],
)
def test_a_tunnel_within_one_subnet_is_set_up_and_restored(damage: str) -> None:
    own, other = (Peer(f"n{n}", IPv4Address(f"192.0.2.{n}"), (IPv4Network(f"10.244.{n}.0/24"),)) for n in (1, 2))
    here = routing.here(own, always_tunnel=True)
    show = "ip route; ip -4 neigh; bridge fdb show dev knarr-vxlan; ip -brief link show knarr-vxlan"
    routing.apply(here, [other])
    before = shell(show)
    assert "10.244.2.0/24 via 10.244.2.0 dev knarr-vxlan" in before
    shell(damage)
    routing.apply(here, [other])
    assert shell(show) == before


def test_a_pod_cannot_send_packets_into_the_tunnel(nft: Nft) -> None:
    shell("ip address add 10.244.0.2/32 dev eth0")
    PolicyTable(nft, PODS).apply(Elements())
    with socket.socket(type=socket.SOCK_DGRAM) as pod, socket.socket(type=socket.SOCK_DGRAM) as node:
        pod.bind(("10.244.0.2", 0))
        node.bind(("192.0.2.1", VXLAN_PORT))
        node.settimeout(30)
        ours, another = (b"\x08\0\0\0" + (number << 8).to_bytes(4) for number in (VXLAN_ID, 5))
        for header in (ours, another):
            pod.sendto(header, node.getsockname())
        assert node.recv(8) == another


@pytest.mark.parametrize(
    ("default", "last"),
    [
        ("iptables -P FORWARD DROP", []),
        ("iptables -A FORWARD -j REJECT", ["REJECT"]),
        ("iptables -N ufw-after-forward; iptables -A FORWARD -j ufw-after-forward", ["ufw-after-forward"]),
    ],
)
def test_firewall_rules_go_between_the_operators_rules_and_the_default(default: str, last: list[str]) -> None:
    desired = firewall.matches(PODS, "knarr0", DNS, "10.96.0.1")
    firewall.apply(desired, PODS)
    assert shell("nft list ruleset") == "", "without a firewall nothing is added"
    shell(f"iptables -P INPUT DROP; iptables -A FORWARD -d 192.0.2.9 -j DROP; {default}")
    before = shell("iptables -S")
    for damage in ("", "iptables -D FORWARD 3"):
        shell(damage)
        firewall.apply(desired, PODS)
        targets = [rule.split(" -j ")[1].split()[0] for rule in shell("iptables -S FORWARD").splitlines()[1:]]
        assert targets == ["DROP", *["ACCEPT"] * len(desired["FORWARD"]), *last]
        assert firewall.changes(shell("iptables -S"), desired) == []
    firewall.remove()
    assert shell("iptables -S") == before


def test_dns_works_beside_a_wildcard_server_and_is_restored(nft: Nft, tmp_path: Path) -> None:
    shell("ip link add knarr-dns type bridge; ip link set knarr-dns alias 'id /data'")
    server = ClusterDns("cluster.local", tmp_path / "resolv.conf", DNS, nft)
    server.put(WEB, BACKENDS)
    with socket.create_server(("", 53)), socket.create_server(("", LISTEN_PORTS[0])):
        for damage in ("", "nft flush ruleset", "ip address flush dev knarr-dns", "ip link delete knarr-dns"):
            shell(damage)
            server.configure()
            assert "10.96.0.5" in shell(f"busybox nslookup -type=a web.d.svc.cluster.local {DNS}")
    assert claim.marked() == claim.Mark("id", "/data")
